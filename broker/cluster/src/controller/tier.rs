//! Pointers to the tier: leaders move them, and turning tiered storage off empties them.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset, PartitionId};
use highwater_protocol::messages::{
    CommitTierRequest, CommitTierResponse, ConfigChange, DropTierRequest, DropTierResponse,
    TierChange, TierCommit, TierDecision, TierPointer,
};
use highwater_protocol::metadata_record::MetadataRecord;

use super::quorum_recovery::EPOCHS_SKIPPED;
use super::{ControllerError, Decision, protection, registered_broker, topic_by_id};
use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::mutant::{Mutant, mutate};

const TIERED: &str = "tiered";

/// Leaves enough numbers for all later rounds.
const ROUND_MAX: u64 = 1 << 62;

/// What a topic has in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Use {
    Nothing,
    Records,
    Copy,
}

impl Use {
    fn of(configs: &BTreeMap<String, String>) -> Self {
        let compacts = |policy: &String| policy.to_lowercase().contains("compact");
        if configs.get(TIERED).is_none_or(|value| value == "off") {
            Self::Nothing
        } else if configs.get("cleanup.policy").is_some_and(compacts) {
            Self::Copy
        } else {
            Self::Records
        }
    }
}

impl TopicImage {
    /// Whether `tiered` is `on` or `paused`.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        Use::of(&self.configs) != Use::Nothing
    }

    /// Whether the store may have objects of the topic.
    #[must_use]
    pub fn was_tiered(&self) -> bool {
        self.is_tiered() || self.partitions.iter().any(|one| one.tier.is_some())
    }
}

type Refused = (ErrorCode, &'static str);

/// Decides about the commits of one leader, each by itself.
///
/// # Errors
/// [`ControllerError::UnknownNode`], [`ControllerError::StaleBrokerEpoch`]: no commit was examined.
pub fn commit_tier(
    image: &ClusterImage,
    request: &CommitTierRequest,
) -> Result<Decision<CommitTierResponse>, ControllerError> {
    registered_broker(image, request.node_id, request.broker_epoch)?;
    let purged: BTreeSet<_> = request.purged.iter().copied().collect();
    let mut records: Vec<_> = purged
        .into_iter()
        .filter(|id| image.has_tier_purge(*id))
        .map(|topic_id| MetadataRecord::TierPurged {
            topic_id,
            is_done: true,
        })
        .collect();
    // A round and a trim of one partition may come together.
    let mut changed = BTreeMap::new();
    let mut decide = |commit: &TierCommit| -> Result<TierPointer, Refused> {
        let (topic_id, partition) = (commit.topic_id, commit.partition);
        let unknown = (ErrorCode::UnknownTopicId, "the partition does not exist");
        let topic = image.topic_by_id(topic_id).ok_or(unknown)?;
        let before = topic.partition(partition).ok_or(unknown)?;
        let now = changed
            .entry((topic_id, partition))
            .or_insert_with(|| before.clone());
        check_leader(now, request.node_id, commit.leader_epoch)?;
        let old = pointer_of(now);
        let mut pointer = moved(&old, commit, Use::of(&topic.configs))?;
        if pointer == old {
            return Ok(pointer);
        }
        if commit.change == TierChange::Override && !pointer.is_copy {
            give_up_logs(now, &mut pointer)?;
            records.push(now.record(topic_id, partition));
        }
        now.tier = Some(pointer.clone().into());
        records.push(MetadataRecord::TierChanged {
            topic_id,
            partition,
            pointer: pointer.clone(),
        });
        Ok(pointer)
    };
    let decisions = request.commits.iter().map(|commit| match decide(commit) {
        Ok(pointer) => TierDecision {
            error: ErrorCode::None,
            message: None,
            pointer: Some(pointer),
        },
        Err((error, message)) => TierDecision {
            error,
            message: Some(message.to_owned()),
            pointer: None,
        },
    });
    let decisions = decisions.collect();
    Ok(Decision::new(records, CommitTierResponse { decisions }))
}

fn pointer_of(partition: &PartitionImage) -> TierPointer {
    partition.tier.as_deref().cloned().unwrap_or_default()
}

fn check_leader(now: &PartitionImage, node: NodeId, epoch: LeaderEpoch) -> Result<(), Refused> {
    let leads = (now.leader, now.leader_epoch) == (Some(node), epoch);
    if mutate!(leads, TierCommitUnfenced => true) {
        return Ok(());
    }
    Err((ErrorCode::NotLeader, "the leader epoch is over"))
}

/// The pointer after a commit. Only in a copy do start and end ever go back.
fn moved(old: &TierPointer, commit: &TierCommit, used: Use) -> Result<TierPointer, Refused> {
    let (new, is_trim) = (&commit.pointer, commit.change == TierChange::Trim);
    let meant = if new.is_copy && !is_trim {
        Use::Copy
    } else {
        Use::Records
    };
    if used != meant {
        return Err((ErrorCode::Busy, "the topic's settings have changed"));
    }
    if is_trim {
        let is_counted = new.round == old.round && new.start > old.start;
        let bytes = if is_counted { new.bytes } else { old.bytes };
        return Ok(trimmed(
            TierPointer {
                bytes,
                ..old.clone()
            },
            new.start,
        ));
    }
    if new.manifest.is_none() || new.start > new.end {
        return Err((ErrorCode::InvalidRequest, "the pointer is not valid"));
    }
    // A repetition. Another attempt of the same round has another manifest.
    if new.manifest == old.manifest {
        return Ok(old.clone());
    }
    if new.round <= old.round || (commit.change == TierChange::Round && new.round - old.round > 1) {
        return Err((ErrorCode::PreconditionFailed, "another round was committed"));
    }
    if old.has_records() && new.end < old.end {
        return Err((
            ErrorCode::PreconditionFailed,
            "the manifest lacks stored records",
        ));
    }
    Ok(if new.is_copy {
        new.clone()
    } else {
        trimmed(new.clone(), old.start)
    })
}

fn trimmed(mut pointer: TierPointer, start: Offset) -> TierPointer {
    pointer.start = pointer.start.max(start);
    if pointer.start >= pointer.end {
        (pointer.end, pointer.last_epoch, pointer.bytes) = (pointer.start, None, 0);
    }
    pointer
}

/// Begins an unclean leader epoch. No log has the end of the tier in that epoch, so all restart there.
fn give_up_logs(now: &mut PartitionImage, pointer: &mut TierPointer) -> Result<(), Refused> {
    let used = now.leader_epoch.max(pointer.last_epoch.unwrap_or_default());
    let epoch = used.get().saturating_add(EPOCHS_SKIPPED);
    // A batch has 31 bits for it.
    if i32::try_from(epoch).is_err() {
        return Err((
            ErrorCode::InvalidRequest,
            "the manifest's leader epoch is too high",
        ));
    }
    now.leader_epoch = LeaderEpoch::new(epoch);
    now.partition_epoch += 1;
    now.recovering = true;
    now.isr = now.leader.into_iter().collect();
    now.elr.clear();
    now.unproven.clear();
    now.last_known_elr.clear();
    pointer.last_epoch = Some(now.leader_epoch);
    Ok(())
}

/// An empty pointer in a new round: late commits fail, and the sweep removes all objects. Deleted records stay deleted.
fn emptied(
    topic: &TopicImage,
    partition: PartitionId,
    start: Offset,
    round_min: u64,
) -> MetadataRecord {
    let old = topic
        .partition(partition)
        .map(pointer_of)
        .unwrap_or_default();
    let start = if old.is_copy {
        Offset::ZERO
    } else {
        start.min(old.end).max(old.start)
    };
    let pointer = TierPointer::empty(old.round.saturating_add(1).max(round_min), start);
    MetadataRecord::TierChanged {
        topic_id: topic.id,
        partition,
        pointer,
    }
}

/// What a change of settings does to the pointers. The controller cannot know what replicas have evicted.
pub(super) fn with_settings(
    topic: &TopicImage,
    changes: &[ConfigChange],
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let mut after = topic.configs.clone();
    for change in changes {
        match &change.value {
            Some(value) => after.insert(change.key.clone(), value.clone()),
            None => after.remove(&change.key),
        };
    }
    if !topic.is_tiered() || Use::of(&after) == Use::of(&topic.configs) {
        return Ok(Vec::new());
    }
    check_recovered(topic)?;
    let has_records = topic
        .partitions
        .iter()
        .any(|one| pointer_of(one).has_records());
    if has_records {
        let name = &topic.name;
        return Err(refused(format!(
            "topic {name} may have records that exist only in the store, so it must stay tiered and cannot be compacted: \
             `highwater tier drop {name}` gives them up"
        )));
    }
    Ok(topic
        .numbered()
        .map(|(index, _)| emptied(topic, index, Offset::ZERO, 0))
        .collect())
}

/// Turns tiered storage off, and deletes the records that some replica has evicted.
///
/// # Errors
/// The topic does not exist, protects its records or is not paused, or the request does not name each partition once.
pub fn drop_tier(
    image: &ClusterImage,
    request: &DropTierRequest,
) -> Result<Decision<DropTierResponse>, ControllerError> {
    let topic = topic_by_id(image, request.topic_id)?;
    protection::check_records(topic, "dropping its tier")?;
    check_recovered(topic)?;
    if request
        .partitions
        .iter()
        .any(|one| one.round_min > ROUND_MAX)
    {
        return Err(refused(format!("no round is above {ROUND_MAX}")));
    }
    let name = &topic.name;
    if topic
        .configs
        .get(TIERED)
        .is_none_or(|value| value != "paused")
    {
        return Err(refused(format!("topic {name} does not have tiered=paused")));
    }
    let named: BTreeSet<_> = request.partitions.iter().map(|one| one.partition).collect();
    if named.len() != request.partitions.len()
        || !topic.numbered().map(|(index, _)| index).eq(named)
    {
        return Err(refused(format!(
            "topic {name} has other partitions than the request"
        )));
    }
    let keys = [
        TIERED,
        "kafka.remote.storage.enable",
        "kafka.remote.log.copy.disable",
    ];
    let changes = keys
        .map(|key| ConfigChange {
            key: key.to_owned(),
            value: None,
        })
        .into();
    let mut records = vec![MetadataRecord::TopicConfigChanged {
        id: topic.id,
        isr_min: topic.isr_min,
        changes,
    }];
    records.extend(
        request
            .partitions
            .iter()
            .map(|one| emptied(topic, one.partition, one.start, one.round_min)),
    );
    // Cannot truncate: at most PARTITIONS_PER_TOPIC_MAX.
    let partitions = request.partitions.len() as u32;
    Ok(Decision::new(records, DropTierResponse { partitions }))
}

/// The error for tiered topics on several brokers, while the store is in the data directory of one.
#[must_use]
pub fn private_store() -> ControllerError {
    refused(
        "tiered topics on several brokers need a store that all can reach, but this one is the folder `tier` of a data \
         directory: stop that broker, copy the folder's content to a bucket, and set `tier.store` on all brokers"
            .to_owned(),
    )
}

/// Until a recovery is complete, the copy of a compacted topic has records that no log has.
fn check_recovered(topic: &TopicImage) -> Result<(), ControllerError> {
    if !topic.is_being_recovered() {
        return Ok(());
    }
    let name = &topic.name;
    Err(refused(format!(
        "topic {name} is being recovered: complete `highwater tier recover` first"
    )))
}

fn refused(problem: String) -> ControllerError {
    ControllerError::Tier { problem }
}

#[cfg(test)]
mod tests;
