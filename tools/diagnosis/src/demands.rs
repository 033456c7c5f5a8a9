//! Topics that demand a schema, and whether the registry has one for them.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use highwater_client::{Admin, AdminError, ErrorCode};
use highwater_protocol::messages::DescribeConfigsRequest;

use crate::condition::TOPICS_AT_ONCE;

const PARTS: [&str; 2] = ["key", "value"];
const SETTING_END: &str = ".schema.validation";

/// A topic takes only keys or values that have a version of a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Demand {
    /// The topic.
    pub topic: String,
    /// `TOPIC-key` or `TOPIC-value`.
    pub subject: String,
    /// The setting with its value.
    pub setting: String,
}

/// Says what follows if the subject is missing.
impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            topic,
            subject,
            setting,
        } = self;
        write!(
            f,
            "{topic} has {setting}, and refuses records until the subject {subject} has a version"
        )
    }
}

impl Demand {
    /// The demands of these topics, as far as they exist and the client may read their settings.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn of(admin: &Admin, topics: &[String]) -> Result<Vec<Self>, AdminError> {
        let mut all = Vec::new();
        for names in topics.chunks(TOPICS_AT_ONCE) {
            let request = DescribeConfigsRequest {
                topics: names.to_vec(),
                keys: Some(PARTS.map(|part| format!("{part}{SETTING_END}")).to_vec()),
            };
            for topic in admin.ask_any_broker(&request).await?.topics {
                for setting in &topic.configs {
                    if let Some(part) = setting.key.strip_suffix(SETTING_END)
                        && setting.value != "none"
                    {
                        all.push(Self {
                            topic: topic.name.clone(),
                            subject: format!("{}-{part}", topic.name),
                            setting: format!("{}={}", setting.key, setting.value),
                        });
                    }
                }
            }
        }
        Ok(all)
    }

    /// Those of [`Self::of`] whose subjects have no version.
    ///
    /// # Errors
    /// No broker responds, or the registry does not say whether it has a subject.
    pub async fn unmet(admin: &Admin, topics: &[String]) -> Result<Vec<Self>, AdminError> {
        let (all, mut unmet) = (Self::of(admin, topics).await?, Vec::new());
        if all.is_empty() {
            return Ok(unmet);
        }
        let (_, body) = admin
            .call_registry("GET", "/subjects", Bytes::new())
            .await?;
        let listed: BTreeSet<String> = serde_json::from_slice(&body).unwrap_or_default();
        for demand in all {
            if listed.contains(&demand.subject) {
                continue;
            }
            // The list lacks what the client may not read. The name of a topic needs no escapes.
            let target = format!("/subjects/{}/versions", demand.subject);
            match admin.call_registry("GET", &target, Bytes::new()).await?.0 {
                404 => unmet.push(demand),
                200 | 403 => {}
                status => {
                    return Err(AdminError::Refused {
                        subject: demand.subject,
                        code: ErrorCode::Internal,
                        message: format!("the registry answers with the status {status}"),
                    });
                }
            }
        }
        Ok(unmet)
    }
}
