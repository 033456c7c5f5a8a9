//! Limits of what groups accept, so that everything that has to change at once fits into one batch of the shard's log.
//!
//! # One group
//!
//! - The subscriptions of all members may have 5 MiB together, and so may the assignments of a classic group.
//! - A group assigns at most 130,000 partitions, and each topic counts as two more. Topics are taken in the order of their names,
//!   and those that no longer fit are left out. `DescribeGroups` says when that has happened.
//! - Every record repeats the group's id, so an id of more than 455 bytes lowers the limit of 5,000 members. The limit is then
//!   1,000,000 divided by the number of bytes by which the id exceeds 255, which makes 30 members with the longest id. The id also
//!   counts towards the size of a commit, once for each partition.
//!
//! # One coordinator
//!
//! - It holds at most 100,000 groups. A group counts once for every 255 bytes of its id, rounded up.
//! - The members, assignments and offsets of its groups share a part of the broker's memory (`docs/operating/SIZING.md`).
//!
//! Commits without a member may use only half of these two limits, because anybody can invent groups. Offsets in transactions may
//! exceed the limit on memory by an eighth.
//!
//! When a coordinator is full, any request that would add to its groups gets `Busy`. Existing members go on, and still take over
//! the partitions of members that have left. Commits still replace existing offsets. New partitions are assigned only when there is
//! capacity again.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::{GroupRecord, MemberValue, OffsetValue, PendingOffsetValue};
use highwater_protocol::limits::{PARTITIONS_PER_TOPIC_MAX, REQUEST_ELEMENTS_MAX};

use super::effects::rejection;
use crate::long_ids;
use crate::shard::{DECISION_BYTES_MAX, ShardError};

/// Longest id of a member or an instance, and longest name of a rack, in bytes. A group with a longer id has lower limits.
pub const ID_BYTES_MAX: usize = 255;
/// Most groups of a coordinator; one with a long id counts as several. Each needs memory until it is deleted or expires.
pub const GROUPS_MAX: usize = 100_000;
/// Most members of a group.
pub const MEMBERS_MAX: usize = 5_000;
/// Most partitions that a group assigns, with [`TOPIC_COUNTS_AS`] for each topic. A single member has to report all of them.
pub const PARTITIONS_MAX: usize = 130_000;
/// A topic counts as so many partitions: a heartbeat names it among the subscribed topics, and among the owned partitions.
pub const TOPIC_COUNTS_AS: usize = 2;
/// Most partitions in one commit. Kafka's clients do not divide their commits, so only the size limits theirs.
pub const COMMIT_PARTITIONS_MAX: usize = 10_000;
/// Longest text that is committed with an offset, in bytes.
pub const METADATA_BYTES_MAX: usize = 4096;
/// Most different patterns among the subscriptions of a group: each is matched against every topic.
pub const PATTERNS_MAX: usize = 10;
/// Maximum size of all members' descriptions of themselves, such as subscriptions and protocols, in bytes.
pub const PROFILES_BYTES_MAX: usize = 5 << 20;
/// Maximum size of all assignments of a classic group, in bytes.
pub const ASSIGNMENTS_BYTES_MAX: usize = 5 << 20;
/// Shortest session and rebalance timeout, in ms.
pub const TIMEOUT_MS_MIN: u32 = 1_000;
/// Longest session and rebalance timeout, in ms.
pub const TIMEOUT_MS_MAX: u32 = 60 * 60 * 1_000;

/// A decision that has reached this size takes no further step. The rest is due at the next tick.
pub(super) const STEP_BYTES_MAX: usize = 4 << 20;
/// Maximum size of one step.
pub(super) const LARGEST_STEP_BYTES: usize = DECISION_BYTES_MAX - STEP_BYTES_MAX;

/// The key of every member repeats the group id. Maximum of [`excess_bytes`] over all members of a group.
const EXCESS_BYTES_MAX: usize = 1_000_000;

/// Fields of fixed size in a key and its value, with space for later fields.
const FIXED_BYTES: usize = 80;
/// Memory of a name beyond its text: a pointer, counts of references, and the allocator's share.
const NAME_OVERHEAD_BYTES: usize = 48;
const PARTITION_BYTES: usize = 20;
const OWNED_BYTES: usize = PARTITION_BYTES + 4;
/// Size of a partition in the target of a member, and among those that it owns, in bytes.
pub(super) const ASSIGNED_BYTES: usize = PARTITION_BYTES + OWNED_BYTES;

// A request of a member has a few other elements, too. A group can read the largest topic.
const _: () = assert!(PARTITIONS_MAX + 1_000 <= REQUEST_ELEMENTS_MAX);
const _: () = assert!(PARTITIONS_PER_TOPIC_MAX as usize + TOPIC_COUNTS_AS <= PARTITIONS_MAX);

// The largest steps: the targets of all members; the assignments of all classic members; the first member of a group,
// which gets all partitions at once.
const KEYS_BYTES: usize = MEMBERS_MAX * (FIXED_BYTES + 2 * ID_BYTES_MAX) + EXCESS_BYTES_MAX;
const _: () = assert!(KEYS_BYTES + PARTITIONS_MAX * PARTITION_BYTES < LARGEST_STEP_BYTES);
const _: () =
    assert!(PROFILES_BYTES_MAX + ASSIGNMENTS_BYTES_MAX + EXCESS_BYTES_MAX < LARGEST_STEP_BYTES);
const _: () = assert!(PARTITIONS_MAX * ASSIGNED_BYTES + (1 << 20) < LARGEST_STEP_BYTES);

/// Size of a record's key and value, in bytes; never too low.
pub(super) fn record_bytes(record: &GroupRecord) -> usize {
    let value = match record {
        GroupRecord::Group { value, .. } => value.as_ref().map_or(0, |value| {
            value.assignor.len() + value.protocol_type.len() + value.leader.len()
        }),
        GroupRecord::Member {
            member_id, value, ..
        } => value
            .as_ref()
            .map_or(member_id.len(), |value| member_bytes(member_id, value)),
        GroupRecord::Target {
            member_id, value, ..
        } => {
            let partitions = value.as_ref().map_or(0, |value| value.partitions.len());
            target_bytes(member_id, partitions)
        }
        GroupRecord::Offset { value, .. } => value.as_ref().map_or(0, metadata_bytes),
        GroupRecord::PendingOffset {
            group_id, value, ..
        } => {
            let pending = value.as_ref().map(|value| pending_bytes(group_id, value));
            return pending.unwrap_or(FIXED_BYTES + PARTITION_BYTES + group_id.len());
        }
    };
    FIXED_BYTES + PARTITION_BYTES + record.group_id().len() + value
}

/// What a record adds to the stored state, in bytes. Tombstones add nothing.
pub(super) fn stored_bytes(record: &GroupRecord) -> usize {
    match record {
        GroupRecord::Group { value: None, .. }
        | GroupRecord::Member { value: None, .. }
        | GroupRecord::Target { value: None, .. }
        | GroupRecord::Offset { value: None, .. }
        | GroupRecord::PendingOffset { value: None, .. } => 0,
        GroupRecord::Member {
            value: Some(member),
            ..
        } => {
            record_bytes(record)
                + (member.topics.len() + member.protocols.len()) * NAME_OVERHEAD_BYTES
        }
        _ => record_bytes(record),
    }
}

/// Size of a member's record, in bytes; never too low.
pub(super) fn member_bytes(member_id: &str, member: &MemberValue) -> usize {
    let partitions = member.assigned.len() + member.revoking.len();
    profile_bytes(member_id, member) + member.assignment.len() + partitions * OWNED_BYTES
}

/// Size of the record of a member's target, in bytes; never too low.
pub(super) const fn target_bytes(member_id: &str, partitions: usize) -> usize {
    FIXED_BYTES + ID_BYTES_MAX + member_id.len() + partitions * PARTITION_BYTES
}

/// Size of the record of an offset in an open transaction, in bytes; never too low.
pub(super) fn pending_bytes(group_id: &str, pending: &PendingOffsetValue) -> usize {
    offset_bytes(group_id, &pending.committed)
}

/// Size of the record of an offset, in bytes; never too low.
pub(super) fn offset_bytes(group_id: &str, offset: &OffsetValue) -> usize {
    FIXED_BYTES + PARTITION_BYTES + group_id.len() + metadata_bytes(offset)
}

fn metadata_bytes(offset: &OffsetValue) -> usize {
    offset.metadata.as_ref().map_or(0, String::len)
}

/// Size of a member's description of itself, in bytes; never too low.
pub(super) fn profile_bytes(member_id: &str, member: &MemberValue) -> usize {
    let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    let topics = member.topics.iter().map(|topic| topic.as_str().len() + 2);
    let protocols = member.protocols.iter();
    let protocols = protocols.map(|protocol| protocol.name.len() + protocol.metadata.len() + 6);
    // A group id of the usual limit is counted here, so that the sum over all members has the size of all their records.
    FIXED_BYTES
        + PARTITION_BYTES
        + ID_BYTES_MAX
        + member_id.len()
        + text(&member.instance_id)
        + text(&member.rack)
        + text(&member.pattern)
        + text(&member.assignor)
        + member.client_name.len()
        + member.client_host.len()
        + topics.sum::<usize>()
        + protocols.sum::<usize>()
}

/// Checks the id of a group.
pub(super) fn check_group_id(group_id: &str) -> Result<(), ShardError> {
    long_ids::check("group id", group_id)
        .map_err(|message| rejection(ErrorCode::InvalidGroupId, message))
}

/// What a long group id adds to each record beyond [`profile_bytes`] and [`target_bytes`].
pub(super) const fn excess_bytes(group_id: &str) -> usize {
    group_id.len().saturating_sub(ID_BYTES_MAX)
}

/// Checks that a group with so many members has capacity for another one.
pub(super) fn check_members(group_id: &str, members: usize) -> Result<(), ShardError> {
    let max = MEMBERS_MAX.min(EXCESS_BYTES_MAX / excess_bytes(group_id).max(1));
    let message = match max {
        _ if members < max => return Ok(()),
        MEMBERS_MAX => format!("the group has {max} members, which is the limit"),
        _ => format!("the group has {max} members, which is the limit with an id of this length"),
    };
    Err(rejection(ErrorCode::GroupFull, message))
}

/// Checks the size of all members' descriptions of themselves.
pub(super) fn check_profiles(bytes: usize) -> Result<(), ShardError> {
    if bytes <= PROFILES_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the subscriptions and protocols of the group's members would exceed {PROFILES_BYTES_MAX} bytes together, which leaves {} \
         to each of {MEMBERS_MAX} members: name fewer topics, or divide the group",
        PROFILES_BYTES_MAX / MEMBERS_MAX
    );
    Err(rejection(ErrorCode::GroupFull, message))
}

/// Checks that the keys of so many offsets fit into a batch, before memory is allocated for them.
pub(super) fn check_keys(group_id: &str, offsets: usize) -> Result<(), ShardError> {
    if offsets.saturating_mul(group_id.len()) <= DECISION_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "{offsets} offsets of a group whose id has {} bytes do not fit into a batch: send several requests",
        group_id.len()
    );
    Err(rejection(ErrorCode::InvalidRequest, message))
}

/// Checks the length of another id or name.
pub(crate) fn check_name(what: &str, name: &str) -> Result<(), ShardError> {
    match name.len() {
        1..=ID_BYTES_MAX => Ok(()),
        length => Err(rejection(
            ErrorCode::InvalidRequest,
            format!("the {what} has {length} bytes; it must have 1 to {ID_BYTES_MAX}"),
        )),
    }
}

/// Checks the timeouts of a member.
pub(super) fn check_timeouts(session_ms: u32, rebalance_ms: u32) -> Result<(), ShardError> {
    let range = TIMEOUT_MS_MIN..=TIMEOUT_MS_MAX;
    if !range.contains(&session_ms) {
        let message = format!(
            "the session timeout is {session_ms} ms; it must be between {TIMEOUT_MS_MIN} and {TIMEOUT_MS_MAX}"
        );
        return Err(rejection(ErrorCode::InvalidSessionTimeout, message));
    }
    if !range.contains(&rebalance_ms) {
        let message = format!(
            "the rebalance timeout is {rebalance_ms} ms; it must be between {TIMEOUT_MS_MIN} and {TIMEOUT_MS_MAX}"
        );
        return Err(rejection(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

/// At most this much of a text, cut between two characters.
pub(crate) fn shorten(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}
