//! One decision in the making: its records and responses, and what has to be remembered about it.

use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::GroupRecord;
use highwater_protocol::queue_record::QueueRecord;
use highwater_protocol::uptime_record::UptimeRecord;

use super::limits::{STEP_BYTES_MAX, record_bytes};
use super::rebalances::RebalanceReason;
use super::sight::MemberUser;
use super::{GroupReply, GroupSettings};
use crate::shard::{At, Expired, ShardError, Ticket};

/// The id of a group.
pub(super) type GroupId = Arc<str>;
/// The id of a member.
pub(super) type MemberId = Arc<str>;

/// A tick that has assigned so many members and partitions does not begin with another group.
const ASSIGNED_MAX: usize = 20_000;

/// Offsets in transactions may exceed the limit of all groups by this fraction (1/n).
const PENDING_SHARE: usize = 8;

/// A decision in the making.
#[derive(Debug)]
pub(super) struct Effects<'a> {
    pub(super) at: &'a At<'a>,
    pub(super) settings: GroupSettings,
    /// Identifies the topics of the cluster and their partitions.
    pub(super) topics_hash: u64,
    /// The user that has sent the request, if it is a heartbeat.
    pub(super) user: Option<MemberUser>,
    pub(super) records: Vec<GroupRecord>,
    pub(super) queue_records: Vec<QueueRecord>,
    pub(super) replies: Vec<(Ticket, GroupReply)>,
    pub(super) expired: Vec<Expired>,
    pub(super) uptime: Option<UptimeRecord>,
    /// Requests that are held from now on, and their senders.
    pub(super) held: Vec<(Ticket, MemberId)>,
    /// The group has to be looked at again at this time.
    pub(super) wake: Option<Moment>,
    /// Groups that need a new assignment, and did not before.
    pub(super) rebalances: Vec<(GroupId, RebalanceReason)>,
    /// Size of all groups of the shard, in bytes.
    stored_bytes: usize,
    /// Size of the records, in bytes.
    bytes: usize,
    /// Members and partitions that were assigned.
    pub(super) assigned: usize,
}

impl<'a> Effects<'a> {
    pub(super) const fn new(
        at: &'a At<'a>,
        settings: GroupSettings,
        topics_hash: u64,
        stored_bytes: usize,
    ) -> Self {
        Self {
            at,
            settings,
            topics_hash,
            user: None,
            records: Vec::new(),
            queue_records: Vec::new(),
            replies: Vec::new(),
            expired: Vec::new(),
            uptime: None,
            held: Vec::new(),
            wake: None,
            rebalances: Vec::new(),
            stored_bytes,
            bytes: 0,
            assigned: 0,
        }
    }

    /// Whether the decision has taken so long that other groups have to wait for the next tick.
    pub(super) const fn is_long(&self) -> bool {
        self.assigned >= ASSIGNED_MAX
    }

    /// Whether further steps have to wait for the next tick, when so many bytes are about to be written.
    pub(super) const fn is_full(&self, drafted: usize) -> bool {
        self.bytes + drafted >= STEP_BYTES_MAX
    }

    /// Checks that a group may grow by so many bytes. What only replaces other state always fits.
    ///
    /// # Errors
    /// `Busy`
    pub(super) fn check_capacity(&self, growth: usize) -> Result<(), ShardError> {
        self.check_limit(growth, self.settings.bytes_max)
    }

    /// Like [`Self::check_capacity`], for offsets in a transaction. They are gone when it ends, and usually replace others
    /// then. So they have some capacity of their own, and transactions go on when the groups use the rest.
    pub(super) fn check_capacity_for_pending(&self, growth: usize) -> Result<(), ShardError> {
        let bytes_max = self.settings.bytes_max;
        self.check_limit(growth, bytes_max + bytes_max / PENDING_SHARE)
    }

    /// Like [`Self::check_capacity`], for offsets that no member commits: anybody can invent groups. Half of the memory is left
    /// to groups with members.
    pub(super) fn check_capacity_for_strangers(&self, growth: usize) -> Result<(), ShardError> {
        self.check_limit(growth, self.settings.bytes_max / 2)
    }

    /// So many bytes may be added to the groups.
    pub(super) const fn capacity(&self) -> usize {
        let bytes_max = self.settings.bytes_max;
        bytes_max.saturating_sub(self.stored_bytes + self.bytes)
    }

    fn check_limit(&self, growth: usize, bytes_max: usize) -> Result<(), ShardError> {
        if growth == 0 || self.stored_bytes + self.bytes + growth <= bytes_max {
            return Ok(());
        }
        Err(no_capacity(bytes_max))
    }

    pub(super) fn write(&mut self, record: GroupRecord) {
        self.bytes += record_bytes(&record);
        self.records.push(record);
    }

    pub(super) fn respond(&mut self, ticket: Ticket, reply: GroupReply) {
        self.replies.push((ticket, reply));
    }

    /// The group is looked at again at this time, or earlier.
    pub(super) fn wake_at(&mut self, moment: Moment) {
        self.wake = Some(self.wake.map_or(moment, |wake| wake.min(moment)));
    }

    /// The moment in this many milliseconds.
    pub(super) const fn after(&self, millis: u64) -> Moment {
        Moment::from_millis(self.at.now.millis().saturating_add(millis))
    }
}

/// The error for whatever needs more memory than the groups may use.
pub(super) fn no_capacity(bytes_max: usize) -> ShardError {
    let message = format!(
        "the groups of the coordinator would exceed their share of its memory, which is {bytes_max} bytes for this request: \
         delete those that are not needed, or give the brokers more memory"
    );
    rejection(ErrorCode::Busy, message)
}

pub(super) fn rejection(code: ErrorCode, message: impl Into<String>) -> ShardError {
    ShardError {
        code,
        message: message.into(),
    }
}
