//! Refuses to begin an import whose topic would keep fewer records than its source, or whose consumers would lose their positions.

use std::time::Duration;

use highwater_client::{Admin, ConfigSource};
use highwater_config::kafka::from_native;
use highwater_kafka::error::codes;

use super::reader::Source;
use crate::client_failure::if_allowed;
use crate::exit::{Exit, Failure};
use crate::mirror::{check_nothing_hidden, reader_of};
use crate::pattern::Pattern;
use crate::source::{DESCRIBE_CONFIGS_VERSION, Problem, settings_of};

const POLICY: &str = "cleanup.policy";
/// Kafka's value of a retention without a limit.
const UNLIMITED: &str = "-1";

/// Fails if a default of this cluster deletes records that the source keeps. A value of the topic itself is the user's choice.
pub(super) async fn check_retention(
    source: &Source,
    admin: &Admin,
    to: &str,
) -> Result<(), Failure> {
    let Some(own) = if_allowed(admin.describe_configs(to, None).await)? else {
        return Ok(());
    };
    if !own
        .iter()
        .any(|one| one.key == POLICY && one.value.contains("delete"))
    {
        return Ok(());
    }
    let ask = async || -> Result<_, Problem> {
        let (mut connection, _) = source.cluster.describe(Some(&[])).await?;
        let request = settings_of([source.topic.as_str()]);
        connection.ask(&request, DESCRIBE_CONFIGS_VERSION).await
    };
    let results = source
        .cluster
        .with_retries(Duration::ZERO, ask)
        .await?
        .results;
    let value = |key: &str| {
        let mut settings = results.iter().flat_map(|result| &result.configs);
        settings.find(|one| one.name == key)?.value.as_deref()
    };
    let is_unknown = results.iter().any(|one| one.error_code != codes::NONE);
    let keeps_all = is_unknown || value(POLICY).is_some_and(|policy| !policy.contains("delete"));
    let limit = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
    for one in own.iter().filter(|one| one.source != ConfigSource::Topic) {
        let key = one.key.as_str();
        let there = if keeps_all {
            Some(UNLIMITED)
        } else {
            value(key)
        };
        if matches!(key, "retention.ms" | "retention.bytes")
            && there.is_some_and(|there| limit(there) > limit(&from_native(key, &one.value)))
        {
            let theirs = if is_unknown {
                "the user may not read the settings of the source".to_owned()
            } else {
                let [policy, limit] = [POLICY, key].map(|key| value(key).unwrap_or_default());
                format!("the source has {POLICY}={policy} and {key}={limit}")
            };
            let message = format!(
                "topic {to} would delete records by this cluster's default {key}={}, and {theirs}",
                one.value
            );
            let hint = format!("choose a value with `highwater topic config {to} set {key}=VALUE`");
            return Err(Failure::new(Exit::Error, "SettingsDiffer", message).hint(hint));
        }
    }
    Ok(())
}

/// Fails if a group or a queue reads the source, or if rules may hide one. Here it would have no position, and by default it would skip all records.
pub(super) async fn check_readers(source: &Source) -> Result<(), Failure> {
    let find = async || reader_of(&source.cluster, &source.topic).await;
    let Some(name) = source.cluster.with_retries(Duration::ZERO, find).await? else {
        let all = "*".parse::<Pattern>().ok();
        let check = async || check_nothing_hidden(&source.cluster, &[], all.as_ref()).await;
        let checked = source.cluster.with_retries(Duration::ZERO, check).await;
        return checked.map_err(|failure| match failure.exit {
            Exit::Denied => {
                failure.hint("give the user Describe on all groups there, or add --no-groups")
            }
            _ => failure,
        });
    };
    let message = format!(
        "group {name:?} has a position in the source, which an import cannot copy because offsets change"
    );
    let hint = "`highwater mirror` copies positions; --no-groups leaves them out, and `highwater group reset` sets them by time";
    Err(Failure::new(Exit::Error, "GroupsMissing", message).hint(hint))
}
