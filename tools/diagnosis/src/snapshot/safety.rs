//! The settings of topics on which the promises of `docs/operating/OPERATIONS.md` depend.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{Admin, TopicDescription};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::DescribeConfigsRequest;

use super::{Part, within};
use crate::condition::TOPICS_AT_ONCE;

const ISR_MIN: &str = "min.insync.replicas";
const DURABILITY: &str = "durability";

/// The values in force for one topic.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Safety {
    /// `None`: `auto`.
    pub(crate) isr_min: Option<u16>,
    /// Whether records are acknowledged before they are on disk.
    pub(crate) is_unsynced: bool,
}

impl Safety {
    /// Whether a topic could spare a replica, but its minimum does not let it.
    pub(crate) fn needs_all(self, replicas: u16) -> bool {
        replicas >= 3 && self.isr_min.is_some_and(|least| least >= replicas)
    }
}

/// Leaves out the internal topics, which the controller looks after.
pub(super) async fn ask(
    admin: &Admin,
    topics: &[TopicDescription],
    deadline: Duration,
) -> Part<BTreeMap<String, Safety>> {
    let mut names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    names.retain(|name| !is_internal(name));
    let mut all = BTreeMap::new();
    for names in names.chunks(TOPICS_AT_ONCE) {
        let request = DescribeConfigsRequest {
            topics: names.to_vec(),
            keys: Some(vec![ISR_MIN.to_owned(), DURABILITY.to_owned()]),
        };
        let described = within(deadline, admin.ask_any_broker(&request)).await?;
        for topic in described.topics {
            let mut safety = Safety::default();
            for setting in topic.configs {
                match setting.key.as_str() {
                    ISR_MIN => safety.isr_min = setting.value.parse().ok(),
                    DURABILITY => safety.is_unsynced = setting.value == "replicated",
                    _ => {}
                }
            }
            all.insert(topic.name, safety);
        }
    }
    Ok(all)
}
