//! Committed offsets: written by the owner of a partition, or while the group has no members.
//!
//! A request stores all of its offsets, or none. An acknowledged commit is not undone by one that arrives late (`origin`).
//!
//! # Who may commit
//!
//! - A member may commit for a partition that it owns, even a revoked one, if it has owned it since the epoch that the commit
//!   names. A client that repeats a commit must name the same epoch again. It may have lost the partition and got it back, and with
//!   the newer epoch it would undo what the owner in between has committed.
//! - In a classic group, any member of the present generation may commit for any partition.
//! - While a group has no members, anybody can commit for it. This is how offsets are reset.
//! - Kafka's older clients name no member when they commit in a transaction. As in Kafka, such offsets are accepted although the
//!   group has members. Only the transactional id then keeps a former owner out, so all successive owners of a partition must use
//!   the same id.
//!
//! # Negative offsets
//!
//! Kafka's clients can commit a negative number and read it back. `KafkaJS`, for example, resets a group by committing -2. For
//! Highwater's own clients, the lag and backups, that partition has no offset.
//!
//! # Deletion
//!
//! `deletion` says when offsets expire, when a coordinator deletes unused groups to free capacity, and when it forgets an empty group.

use std::collections::BTreeSet;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::{
    GroupRecord, MemberValue, OffsetValue, PendingOffsetValue, TopicPartition,
};
use highwater_protocol::ids::{GroupEpoch, Offset, TopicId};
use highwater_protocol::messages::{
    CommittedOffset, GroupEngine, GroupPartitionResult, GroupTopicResult, OffsetCommitPartition,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchGroup, OffsetFetchGroupResult, OffsetFetchPartition, OffsetFetchTopic,
};

use super::classic::{self, Classic, ClassicState};
use super::draft::Draft;
use super::effects::{Effects, GroupId, rejection};
use super::hand_over::{by_topic, partitions_of};
use super::limits::{
    COMMIT_PARTITIONS_MAX, LARGEST_STEP_BYTES, METADATA_BYTES_MAX, check_keys, offset_bytes,
    record_bytes,
};
use super::live::LiveGroup;
use super::mutant::{Mutant, mutate};
use super::origin::{Origin, without_pending};
use super::stored::{StoredGroup, find};
use super::{assignment, heartbeat};
use crate::shard::ShardError;

/// Why an offset is not stored.
type Problem = (ErrorCode, String);

/// The protocol of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Own,
    Kafka,
}

/// Turns a commit that may only advance offsets, which has an empty member id, into an ordinary one without a member.
pub(super) fn resolve_advance(request: &mut OffsetCommitRequest, stored: Option<&StoredGroup>) {
    if request.transaction.is_some() {
        return;
    }
    let nobody = request.member.take_if(|one| one.member_id.is_empty());
    let Some(stored) = nobody.and(stored) else {
        return;
    };
    // A commit would discard these, and their transaction may be committed already.
    let pending: BTreeSet<TopicPartition> = stored.pending.keys().map(|(_, at)| *at).collect();
    for topic in &mut request.topics {
        let topic_id = topic.topic_id;
        topic.partitions.retain(|one| {
            let at = TopicPartition {
                topic_id,
                partition: one.partition,
            };
            let is_behind = |own: &OffsetValue| {
                // Progress can be in the metadata alone. That of a member may be newer than the request's.
                let is_outdated =
                    own.offset == one.offset && own.committer == 0 && own.metadata != one.metadata;
                // A negative number is no position.
                own.offset < one.offset || own.offset > Offset::MAX || is_outdated
            };
            !pending.contains(&at) && stored.offsets.get(&at).is_none_or(is_behind)
        });
    }
}

/// Stores offsets: all of them, or none. Those of the partitions in `removed` are deleted instead, or stored as negative
/// numbers. `is_allowed`: the sender may commit for every partition.
///
/// # Errors
/// The reason why the sender may not commit at all.
pub(super) fn commit(
    group: Option<(&StoredGroup, &mut LiveGroup)>,
    request: OffsetCommitRequest,
    removed: &BTreeSet<TopicPartition>,
    is_allowed: bool,
    dialect: Dialect,
    effects: &mut Effects<'_>,
) -> Result<OffsetCommitResponse, ShardError> {
    let removed = to_delete(&request, removed);
    if request.transaction.is_some() && !removed.is_empty() {
        return Err(rejection(
            ErrorCode::InvalidRequest,
            "a transaction commits offsets, and cannot remove them",
        ));
    }
    let count: usize = request
        .topics
        .iter()
        .map(|topic| topic.partitions.len())
        .sum();
    if dialect == Dialect::Own && count > COMMIT_PARTITIONS_MAX {
        let message =
            format!("the request has {count} partitions; the limit is {COMMIT_PARTITIONS_MAX}");
        return Err(rejection(ErrorCode::InvalidRequest, message));
    }
    check_keys(&request.group_id, count)?;
    let stored = group.as_ref().map(|(stored, _)| *stored);
    let committer = match is_allowed {
        true => Committer::Anybody,
        false => committer(group, &request, dialect)?,
    };
    let partitions = request.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| TopicPartition {
            topic_id: topic.topic_id,
            partition: partition.partition,
        })
    });
    let partitions: BTreeSet<TopicPartition> = partitions.collect();
    let origin = Origin::of(&request, &partitions, stored);
    if mutate!(origin.is_overtaken(), LateCommitCounts => false) {
        return Err(rejection(
            ErrorCode::RequestTimedOut,
            "a later commit of this member has arrived",
        ));
    }

    let mut records = Vec::with_capacity(count);
    let mut is_refused = false;
    let topics = request.topics.into_iter().map(|topic| {
        let topic_id = topic.topic_id;
        let partitions = topic.partitions.into_iter().map(|partition| {
            let at = TopicPartition {
                topic_id,
                partition: partition.partition,
            };
            let checked = check_partition(at, effects.at.cluster)
                .and_then(|()| committer.check(at))
                .and_then(|()| check_metadata(&partition));
            let (error, message) = match checked {
                Ok(()) => (ErrorCode::None, None),
                Err((error, message)) => (error, Some(message)),
            };
            is_refused |= error != ErrorCode::None;
            let value = OffsetValue {
                offset: partition.offset,
                leader_epoch: partition.leader_epoch,
                metadata: partition.metadata.filter(|text| !text.is_empty()),
                committed_at: effects.at.wall,
                committer: origin.committer,
                number: origin.number(at),
            };
            records.push((at, value));
            GroupPartitionResult {
                partition: at.partition,
                error,
                message,
            }
        });
        GroupTopicResult {
            topic_id,
            partitions: partitions.collect(),
        }
    });
    let topics = topics.collect();
    if is_refused {
        return Ok(OffsetCommitResponse { topics });
    }

    let is_stored =
        |at: &TopicPartition| stored.is_some_and(|stored| stored.offsets.contains_key(at));
    let records: Vec<GroupRecord> = records
        .into_iter()
        .filter(|(at, _)| !removed.contains(at) || is_stored(at))
        .map(|(at, committed)| {
            let group_id = request.group_id.clone();
            match &request.transaction {
                None => GroupRecord::Offset {
                    group_id,
                    at,
                    value: (!removed.contains(&at)).then_some(committed),
                },
                Some(transaction) => GroupRecord::PendingOffset {
                    group_id,
                    producer_id: transaction.producer_id,
                    at,
                    value: Some(PendingOffsetValue {
                        producer_epoch: transaction.producer_epoch,
                        committed,
                    }),
                },
            }
        })
        .collect();
    let replaced_pending = match (&request.transaction, stored) {
        (None, Some(stored)) => without_pending(stored, &partitions, &request.group_id),
        _ => Vec::new(),
    };
    let bytes: usize = records
        .iter()
        .chain(&replaced_pending)
        .map(record_bytes)
        .sum();
    if bytes > LARGEST_STEP_BYTES {
        let message = format!(
            "the offsets and their metadata have about {bytes} bytes; the limit is {LARGEST_STEP_BYTES}"
        );
        return Err(rejection(ErrorCode::InvalidRequest, message));
    }
    let replaced = |record: &GroupRecord| {
        let replaced = match (record, stored?) {
            (GroupRecord::Offset { at, .. }, stored) => stored.offsets.get(at)?,
            (
                GroupRecord::PendingOffset {
                    producer_id, at, ..
                },
                stored,
            ) => &stored.pending.get(&(*producer_id, *at))?.committed,
            _ => return None,
        };
        Some(offset_bytes(record.group_id(), replaced))
    };
    let growth = records
        .iter()
        .map(|record| record_bytes(record).saturating_sub(replaced(record).unwrap_or(0)));
    match (&request.transaction, &request.member) {
        (Some(_), _) => effects.check_capacity_for_pending(growth.sum())?,
        (None, Some(_)) => effects.check_capacity(growth.sum())?,
        (None, None) => effects.check_capacity_for_strangers(growth.sum())?,
    }
    for record in records.into_iter().chain(replaced_pending) {
        effects.write(record);
    }
    Ok(OffsetCommitResponse { topics })
}

/// Those of the partitions without a position for which no negative number is committed.
fn to_delete(
    request: &OffsetCommitRequest,
    removed: &BTreeSet<TopicPartition>,
) -> BTreeSet<TopicPartition> {
    let mut deleted = removed.clone();
    for topic in &request.topics {
        for negative in topic
            .partitions
            .iter()
            .filter(|one| one.offset > Offset::MAX)
        {
            deleted.remove(&TopicPartition {
                topic_id: topic.topic_id,
                partition: negative.partition,
            });
        }
    }
    deleted
}

/// The sender of a commit, and what it may commit.
enum Committer<'a> {
    /// The group has no members, so nobody owns its partitions.
    Anybody,
    /// A member, in the epoch that it knows, and the error for a partition that it does not own.
    Member(&'a MemberValue, GroupEpoch, ErrorCode),
}

impl Committer<'_> {
    /// A member may commit for a partition if it has owned it since the epoch that it knows, or longer. So a commit does
    /// not fail because the epoch has risen since the records were read, and a former owner is refused (KIP-1251).
    fn check(&self, at: TopicPartition) -> Result<(), Problem> {
        let Self::Member(member, epoch, not_owner) = self else {
            return Ok(());
        };
        let owned = find(&member.assigned, at).or_else(|| find(&member.revoking, at));
        match owned {
            Some(owned) if owned.since <= *epoch => Ok(()),
            Some(owned) => Err((
                ErrorCode::StaleMemberEpoch,
                format!(
                    "the member owns the partition since epoch {}; the request has epoch {epoch}",
                    owned.since
                ),
            )),
            None => Err((
                *not_owner,
                "the member does not own the partition".to_owned(),
            )),
        }
    }
}

/// Finds out who commits.
fn committer<'a>(
    group: Option<(&'a StoredGroup, &mut LiveGroup)>,
    request: &OffsetCommitRequest,
    dialect: Dialect,
) -> Result<Committer<'a>, ShardError> {
    let Some(sender) = &request.member else {
        let has_members = group.is_some_and(|(stored, live)| live.has_members(stored));
        return match has_members {
            true => Err(rejection(
                ErrorCode::GroupNotEmpty,
                "the group has members: only they may commit its offsets",
            )),
            false => Ok(Committer::Anybody),
        };
    };
    let (stored, _) = group.ok_or_else(heartbeat::unknown_member)?;
    let id = sender.member_id.as_str();
    let member = stored
        .members
        .get(id)
        .ok_or_else(heartbeat::unknown_member)?;
    if classic::is_classic(member) {
        return classic_committer(member, sender.member_epoch, request.transaction.is_some());
    }
    if sender.member_epoch > member.epoch {
        let message = format!(
            "the member is in epoch {}, not in {}",
            member.epoch, sender.member_epoch
        );
        return Err(rejection(ErrorCode::FencedMemberEpoch, message));
    }
    // librdkafka repeats a stale commit before it gives up partitions: in the present epoch, for ever. After
    // `UnknownMember`, Kafka's clients report a failed commit and stay in the group.
    let is_final = dialect == Dialect::Kafka
        && request.transaction.is_none()
        && sender.member_epoch == member.epoch;
    let not_owner = match is_final {
        true => ErrorCode::UnknownMember,
        false => ErrorCode::StaleMemberEpoch,
    };
    Ok(Committer::Member(member, sender.member_epoch, not_owner))
}

/// A classic member of a consumer group gets only errors that its protocol has.
fn classic_committer(
    member: &MemberValue,
    generation: GroupEpoch,
    in_transaction: bool,
) -> Result<Committer<'_>, ShardError> {
    if generation != member.epoch {
        let message = format!(
            "the member is in generation {}, not in {generation}",
            member.epoch
        );
        return Err(rejection(ErrorCode::IllegalGeneration, message));
    }
    // `IllegalGeneration` makes a consumer drop all its partitions, but a transactional producer knows no milder error.
    let not_owner = match in_transaction {
        true => ErrorCode::IllegalGeneration,
        false => ErrorCode::RebalanceInProgress,
    };
    Ok(Committer::Member(member, generation, not_owner))
}

/// Offsets are accepted only for partitions that this broker knows. Only then does a topic that is missing later mean a
/// deleted one.
fn check_partition(at: TopicPartition, cluster: &ClusterImage) -> Result<(), Problem> {
    let topic = cluster.topic_by_id(at.topic_id).ok_or_else(|| {
        let message = format!("the coordinator knows no topic with id {}", at.topic_id);
        (ErrorCode::UnknownTopicId, message)
    })?;
    match (at.partition.get() as usize) < topic.partitions.len() {
        true => Ok(()),
        false => {
            let message = format!("topic {} has no partition {}", topic.name, at.partition);
            Err((ErrorCode::UnknownTopicOrPartition, message))
        }
    }
}

fn check_metadata(partition: &OffsetCommitPartition) -> Result<(), Problem> {
    match partition.metadata.as_ref().map_or(0, String::len) {
        0..=METADATA_BYTES_MAX => Ok(()),
        length => {
            let message =
                format!("the metadata has {length} bytes; the limit is {METADATA_BYTES_MAX}");
            Err((ErrorCode::InvalidRequest, message))
        }
    }
}

/// Reads the committed offsets of a group. A group that does not exist has none. Only Kafka's clients see negative ones.
pub(super) fn fetch(
    stored: Option<&StoredGroup>,
    request: OffsetFetchGroup,
    stable_only: bool,
    dialect: Dialect,
) -> OffsetFetchGroupResult {
    let is_shown = |value: &OffsetValue| dialect == Dialect::Kafka || value.position().is_some();
    let pending: BTreeSet<TopicPartition> = match stored.filter(|_| stable_only) {
        Some(stored) => stored.pending.keys().map(|(_, at)| *at).collect(),
        None => BTreeSet::new(),
    };
    let requested = request.topics.map(|topics| {
        // A partition that is named many times is answered once: each response has the text of its commit.
        let once: BTreeSet<TopicPartition> = topics.iter().flat_map(partitions_of).collect();
        let count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
        if once.len() == count {
            topics
        } else {
            by_topic(once.into_iter())
        }
    });
    let topics = requested.unwrap_or_else(|| {
        let committed = stored.into_iter().flat_map(|stored| &stored.offsets);
        let committed = committed.filter_map(|(at, value)| is_shown(value).then_some(at));
        // A partition whose first offset is in an open transaction has to be noticed, too.
        let all: BTreeSet<TopicPartition> = committed.chain(&pending).copied().collect();
        by_topic(all.into_iter())
    });
    let read = |at: TopicPartition| {
        let is_unstable = pending.contains(&at);
        let committed = stored.and_then(|stored| stored.offsets.get(&at));
        OffsetFetchPartition {
            partition: at.partition,
            error: match is_unstable {
                true => ErrorCode::UnstableOffset,
                false => ErrorCode::None,
            },
            committed: committed
                .filter(|value| !is_unstable && is_shown(value))
                .map(|value| CommittedOffset {
                    offset: value.offset,
                    leader_epoch: value.leader_epoch,
                    metadata: value.metadata.clone(),
                    committed_at: value.committed_at,
                }),
        }
    };
    let topics = topics.into_iter().map(|topic| OffsetFetchTopic {
        topic_id: topic.topic_id,
        partitions: partitions_of(&topic).map(read).collect(),
    });
    OffsetFetchGroupResult {
        group_id: request.group_id,
        error: ErrorCode::None,
        message: None,
        topics: topics.collect(),
    }
}

/// Deletes offsets, except in topics that members subscribe to.
///
/// # Errors
/// `GroupNotFound`, or `GroupNotEmpty` for a classic group whose members are not consumers. Highwater's protocol also gets
/// that error if classic members subscribe to one of the topics.
pub(super) fn delete(
    group: Option<(&GroupId, &StoredGroup, &mut LiveGroup)>,
    request: &OffsetDeleteRequest,
    dialect: Dialect,
    effects: &mut Effects<'_>,
) -> Result<OffsetDeleteResponse, ShardError> {
    let (group_id, stored, live) = group.ok_or_else(group_not_found)?;
    let is_classic = stored.engine() == Some(GroupEngine::Classic);
    let is_joining = classic::state(stored, live) == ClassicState::Preparing;
    // `None`: any topic may be in use.
    let subscribed: Option<BTreeSet<TopicId>> = match dialect {
        Dialect::Kafka if is_classic || is_joining => {
            Classic::new((group_id, stored, live), effects).subscribed()?
        }
        Dialect::Own if is_classic => {
            let subscribed = Classic::new((group_id, stored, live), effects).subscribed()?;
            let is_in_use = |id| subscribed.as_ref().is_none_or(|ids| ids.contains(&id));
            if request.topics.iter().any(|topic| is_in_use(topic.topic_id)) {
                return Err(rejection(
                    ErrorCode::GroupNotEmpty,
                    "members of the classic protocol may read the topic: stop them first",
                ));
            }
            subscribed
        }
        Dialect::Own | Dialect::Kafka => {
            let draft = Draft::new(group_id, stored);
            let subscriptions = assignment::subscriptions(&draft, live, effects);
            Some(subscriptions.topics.iter().map(|topic| topic.id).collect())
        }
    };
    let mut deleted = BTreeSet::<TopicPartition>::new();
    let topics = request.topics.iter().map(|topic| {
        let is_subscribed = subscribed
            .as_ref()
            .is_none_or(|ids| ids.contains(&topic.topic_id));
        let delete = |at: TopicPartition| {
            if !is_subscribed {
                deleted.insert(at);
            }
            GroupPartitionResult {
                partition: at.partition,
                error: match is_subscribed {
                    true => ErrorCode::GroupSubscribed,
                    false => ErrorCode::None,
                },
                message: is_subscribed.then(|| "members subscribe to the topic".to_owned()),
            }
        };
        GroupTopicResult {
            topic_id: topic.topic_id,
            partitions: partitions_of(topic).map(delete).collect(),
        }
    });
    let topics = topics.collect();
    let committed = || deleted.iter().filter(|at| stored.offsets.contains_key(at));
    let pending = without_pending(stored, &deleted, &request.group_id);
    check_keys(&request.group_id, committed().count() + pending.len())?;
    for at in committed() {
        effects.write(GroupRecord::Offset {
            group_id: request.group_id.clone(),
            at: *at,
            value: None,
        });
    }
    for record in pending {
        effects.write(record);
    }
    Ok(OffsetDeleteResponse { topics })
}

pub(super) fn group_not_found() -> ShardError {
    rejection(ErrorCode::GroupNotFound, "there is no such group")
}
