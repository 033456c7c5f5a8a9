//! What a promotion checks once the copies have reached the ends of their sources.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{Offset, OffsetSpec, PartitionName, Timestamp};
use highwater_config::MIRROR_ID;
use highwater_config::units::{parse_duration, parse_size};
use highwater_kafka::error::codes;

use super::job::Job;
use super::link::{Link, PartitionRequest};
use super::partition::Partition;
use super::target;
use super::worker::COPY_AGAIN;
use crate::exit::{Exit, Failure};
use crate::moment;
use crate::source::{DESCRIBE_CONFIGS_VERSION, Problem, explain, settings_of};

/// Adds failures and warnings to the job.
pub(super) async fn verify(job: &Job<'_>) -> Result<(), Problem> {
    let names: Vec<String> = job.topics.borrow().keys().cloned().collect();
    for name in &names {
        check_starts(job, name).await?;
    }
    check_chains(job, &names).await
}

/// A copy may start later than its source only by records that its present retention would delete.
async fn check_starts(job: &Job<'_>, topic: &str) -> Result<(), Problem> {
    let mut late = Vec::new();
    for one in job.admin.list_offsets(topic, OffsetSpec::Earliest).await? {
        let (name, start) = (
            PartitionName::new(topic, one.partition),
            one.offset.map_or(0, Offset::get),
        );
        let partition = job.partitions.borrow().get(&name).cloned();
        if let Some(partition) = &partition {
            check_deletions(job, partition, start).await?;
        }
        let partition = partition.filter(|one| one.standing.borrow().source_start < start);
        late.extend(partition.map(|partition| (partition, start)));
    }
    if late.is_empty() {
        return Ok(());
    }
    let settings = job.admin.describe_configs(topic, None).await?;
    let value = |key: &str| {
        let found = settings.iter().find(|one| one.key == key);
        found.map_or("", |one| one.value.as_str())
    };
    let deletes = value("cleanup.policy").contains("delete");
    let retention = parse_duration(value("retention.ms"))
        .ok()
        .filter(|_| deletes);
    let has_size_limit = deletes && parse_size(value("retention.bytes")).is_ok();
    let mut links = BTreeMap::new();
    for (partition, start) in late {
        let (name, leader) = (&partition.name, partition.leader.borrow().clone());
        let mut first = Some(partition.standing.borrow().source_start);
        if let Some(retention) = retention {
            let leader = leader.ok_or_else(|| Problem::Passing(format!("{name} has no leader")))?;
            let requested = PartitionRequest {
                name: name.clone(),
                topic_id: partition.topic.source_id,
                leader_epoch: leader.epoch,
            };
            let link = links.entry(leader.address.clone());
            let link = link.or_insert_with(|| Link::new(job.cluster, leader.address));
            first = link.first_since(&requested, ago(retention)).await?;
        }
        let Some(first) = first.filter(|first| *first < start) else {
            continue;
        };
        let message = format!(
            "{name}: the copy has deleted the offsets from {first} to {start}, which the source still has"
        );
        if has_size_limit {
            let warning = format!("{message}; its retention.bytes may be the cause");
            job.warnings.borrow_mut().insert(warning);
        } else {
            job.fail(Failure::new(Exit::Error, "CopyTrimmed", message).hint(COPY_AGAIN));
        }
    }
    Ok(())
}

/// Names the records that the source has deleted and the copy keeps. They stay, because the copy may be the last one.
async fn check_deletions(job: &Job<'_>, partition: &Partition, start: u64) -> Result<(), Problem> {
    let name = &partition.name;
    let source_start = partition.standing.borrow().source_start;
    let deleted = Offset::new(start)..Offset::new(source_start);
    if target::has_records(&job.admin, &partition.topic.target, name.partition, deleted).await? {
        job.surplus.borrow_mut().insert(format!(
            "{name}: the copy keeps records at the offsets from {start} to {source_start}, which the source has deleted; \
             `highwater topic trim {} -p {} --before {source_start}` deletes them while its cleanup.policy includes delete",
            name.topic, name.partition
        ));
    }
    Ok(())
}

fn ago(time: Duration) -> Timestamp {
    let millis = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    Timestamp::from_millis(moment::now().millis().saturating_sub(millis).max(0))
}

/// A source that is a mirror stands still although its own source may have more.
async fn check_chains(job: &Job<'_>, names: &[String]) -> Result<(), Problem> {
    let mut request = settings_of(names.iter().map(String::as_str));
    for resource in &mut request.resources {
        // Highwater shows it only to a request for nothing else.
        resource.configuration_keys = Some(vec![MIRROR_ID.to_owned()]);
    }
    let (mut connection, _) = job.cluster.describe(Some(names)).await?;
    let described = connection.ask(&request, DESCRIBE_CONFIGS_VERSION).await?;
    for topic in described.results {
        if topic.error_code != codes::NONE {
            job.warnings.borrow_mut().insert(format!(
                "it is not known whether the source of topic {} is a mirror itself: {}",
                topic.resource_name,
                explain(topic.error_code)
            ));
        } else if topic.configs.iter().any(|one| one.name == MIRROR_ID) {
            job.warnings.borrow_mut().insert(format!(
                "the source of topic {} is a mirror itself, and may lack records of its own source",
                topic.resource_name
            ));
        }
    }
    Ok(())
}
