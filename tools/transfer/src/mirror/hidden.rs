//! Checks that the source's access rules hide nothing that a pattern selects. Its lists would leave that out without an error.

use highwater_kafka::error::codes;
use highwater_kafka::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use highwater_kafka::messages::offset_fetch::OffsetFetchRequest;

use super::groups::OFFSET_FETCH_VERSION;
use crate::exit::{Exit, Failure};
use crate::pattern::Pattern;
use crate::source::{Cluster, Problem};

/// A version of `Metadata` that has the user's permissions on the cluster and on topics.
pub(super) const METADATA_WITH_PERMISSIONS: i16 = 9;
/// Kafka reports permissions as one bit for each operation, and a negative number if it does not tell them.
pub(super) const NO_PERMISSIONS: i32 = 0;

pub(crate) async fn check(
    cluster: &Cluster,
    topics: &[Pattern],
    groups: Option<&Pattern>,
) -> Result<(), Problem> {
    let patterns = || topics.iter().filter(|one| one.name().is_none());
    let requested = patterns().map(|one| MetadataRequestTopic {
        name: Some(one.covering_name()),
        ..MetadataRequestTopic::default()
    });
    let request = MetadataRequest {
        topics: Some(requested.collect()),
        allow_auto_topic_creation: false,
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: false,
    };
    let (mut connection, _) = cluster.describe(Some(&[])).await?;
    let source = connection.ask(&request, METADATA_WITH_PERMISSIONS).await?;
    for pattern in patterns() {
        let name = Some(pattern.covering_name());
        let mut found = source.topics.iter().filter(|one| one.name == name);
        if found.any(|one| one.error_code == codes::TOPIC_AUTHORIZATION_FAILED) {
            return Err(hidden("topics", pattern, "or name the topics in full"));
        }
    }
    // With Describe on the cluster, the list of groups has every name.
    let Some(pattern) = groups.filter(|_| source.cluster_authorized_operations == NO_PERMISSIONS)
    else {
        return Ok(());
    };
    let request = OffsetFetchRequest {
        group_id: pattern.covering_name(),
        topics: None,
        ..OffsetFetchRequest::default()
    };
    let offsets = connection.ask(&request, OFFSET_FETCH_VERSION).await?;
    if offsets.error_code == codes::GROUP_AUTHORIZATION_FAILED {
        let other = "or leave groups out with --groups=PATTERN or --no-groups";
        return Err(hidden("groups", pattern, other));
    }
    Ok(())
}

fn hidden(kind: &str, pattern: &Pattern, other_remedy: &str) -> Problem {
    let message = format!("the rules of the source may hide {kind} that fit '{pattern}'");
    let hint = format!(
        "give the user Describe on all of them there, and no rule that denies it; {other_remedy}"
    );
    let failure = Failure::new(Exit::Denied, "NotAuthorized", message);
    failure.hint(hint).into()
}
