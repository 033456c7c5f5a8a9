//! Deleting groups and offsets: on request, when a topic is deleted, and when nobody has used a group for long.
//!
//! A consumer without an offset skips or repeats records. So the offsets of an unused group expire only when the logs have
//! moved past all of them, or when the coordinator needs the capacity that they use.
//!
//! - A group is *unused* when it has had no member and no commit for `offsets.retention`. Only the shard's uptime counts
//!   (`shard::uptime`). An offset whose leader does not tell its log start is kept.
//! - A coordinator needs capacity when it has more than 37,500 groups, or they use more than three eighths of their memory. It then
//!   deletes unused groups wherever their offsets point, the oldest first, and logs a warning for each.
//! - Nothing expires for 10 minutes after the cluster's time has jumped or the coordinator has changed, which leaves time to
//!   correct a wrong clock.
//! - A group without members and offsets is forgotten 10 to 11 minutes after its last member has left. Until then its generation
//!   goes on. A coordinator keeps at most 5,000 such groups, and forgets further ones within a minute.
//! - A group cannot be deleted while it has members or pending offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::{GroupRecord, OffsetValue, TopicPartition};
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::messages::DeletedGroup;

use super::effects::{Effects, GroupId, rejection};
use super::limits::GROUPS_MAX;
use super::offsets::group_not_found;
use super::stored::StoredGroup;
use super::{Group, GroupReply, Groups};
use crate::long_ids;
use crate::shard::grace::Grace;
use crate::shard::uptime::Uptime;
use crate::shard::{Expired, ShardError, Ticket};

/// Time between two rounds through all groups, in ms.
const ROUND_INTERVAL_MS: u64 = 60_000;
/// Most groups and offsets that a tick looks at.
const LOOKED_AT_MAX: usize = 20_000;
/// A group without members and offsets stays this long, in ms. Kafka Connect ignores a worker whose generation is lower than
/// that of its predecessor.
const EMPTY_KEPT_MS: i64 = 10 * 60_000;
/// Most such groups that stay, so that they cannot use up the capacity for others. One with a long id counts as several.
pub(super) const EMPTY_KEPT_MAX: usize = 5_000;

/// A round through all groups, a part of them in each tick.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// The last group of this round that was looked at.
    last: Option<GroupId>,
    is_running: bool,
    /// The weight of the recently emptied groups that this round has met.
    emptied: usize,
    /// When the next round begins.
    next: Moment,
    /// What the present or the last round has seen; `None` if a group has changed since its beginning, or is about to.
    calm: Option<Calm>,
    /// The groups that the round has found unused and has kept for their offsets, by their last use.
    unused: BTreeSet<(Timestamp, GroupId)>,
    /// The partitions of those offsets.
    unused_partitions: BTreeSet<TopicPartition>,
    /// What the host has found out about them.
    log_starts: BTreeMap<TopicPartition, Offset>,
    grace: Grace,
    pub(super) uptime: Uptime,
    /// The number of groups that all rounds have looked at.
    #[cfg(test)]
    pub(super) looked_at: usize,
}

/// What a round has seen that had nothing to delete. It has the times from which groups age, and no deadlines, because those
/// move with the retention, the uptime and the clocks.
#[derive(Debug, Default)]
struct Calm {
    /// The metadata at the beginning of the round.
    cluster_index: u64,
    with_members: Vec<GroupId>,
    /// The earliest last use of a group with offsets that does not count as unused yet.
    used: Option<Timestamp>,
    /// The earliest time at which a group without offsets has lost its last member.
    emptied: Option<Timestamp>,
}

impl Calm {
    /// Adds a group that stays. Returns `None` if the next round has to run in any case.
    fn with(mut self, group_id: &GroupId, Group { stored, live }: &Group) -> Option<Self> {
        if !stored.members.is_empty() {
            self.with_members.push(Arc::clone(group_id));
            // They are all visited in one tick.
            return (self.with_members.len() <= LOOKED_AT_MAX).then_some(self);
        }
        // Clients that are about to join can give up without a record.
        if live.has_members(stored) {
            return None;
        }
        if stored.pending.is_empty() {
            let (earliest, time) = match stored.last_use() {
                Some(last_use) => (&mut self.used, last_use),
                None => (&mut self.emptied, stored.value.as_ref()?.empty_since?),
            };
            *earliest = Some(earliest.map_or(time, |earliest| earliest.min(time)));
        }
        Some(self)
    }

    /// Whether another round would have nothing to delete either.
    fn lasts(&self, horizon: Option<Timestamp>, effects: &Effects<'_>) -> bool {
        self.cluster_index == effects.at.cluster_index
            && self
                .used
                .is_none_or(|at| !has_expired(at, horizon, effects))
            && self
                .emptied
                .is_none_or(|at| is_recently_emptied(at, effects))
    }
}

impl Rounds {
    /// Must be called for every record of a group.
    pub(super) fn on_change(&mut self) {
        self.calm = None;
    }

    /// Begins a round at the next tick, after the present one if there is one.
    pub(super) fn hurry(&mut self) {
        self.next = Moment::default();
        self.calm = None;
    }

    /// Looks at the next groups. Returns those whose topics have to be compared with their assignment.
    pub(super) fn go_on(
        &mut self,
        groups: &BTreeMap<GroupId, Group>,
        effects: &mut Effects<'_>,
    ) -> Vec<GroupId> {
        let may_expire = self.grace.is_over(effects.at.now);
        let retention_ms = effects.settings.offsets_retention_ms;
        effects.uptime = self.uptime.tick(effects.at, retention_ms);
        let horizon = |uptime: &Uptime| uptime.horizon(retention_ms).filter(|_| may_expire);
        if !self.is_running {
            if effects.at.now < self.next {
                return Vec::new();
            }
            self.next = effects.after(ROUND_INTERVAL_MS);
            if let Some(calm) = &self.calm
                && calm.lasts(horizon(&self.uptime), effects)
            {
                return calm.with_members.clone();
            }
            self.is_running = true;
            self.last = None;
            self.emptied = 0;
            self.unused.clear();
            self.unused_partitions.clear();
            self.calm = Some(Calm {
                cluster_index: effects.at.cluster_index,
                ..Calm::default()
            });
        }
        let horizon = horizon(&self.uptime);
        let from = self.last.clone().map_or(Bound::Unbounded, Bound::Excluded);
        let mut seen = 0;
        let mut with_members = Vec::new();
        for (group_id, group) in groups.range::<GroupId, _>((from, Bound::Unbounded)) {
            if seen >= LOOKED_AT_MAX || effects.is_full(0) {
                return with_members;
            }
            seen += 1 + group.stored.offsets.len();
            #[cfg(test)]
            {
                self.looked_at += 1;
            }
            let written = effects.records.len();
            if !group.stored.members.is_empty() {
                with_members.push(Arc::clone(group_id));
            }
            let stored = &group.stored;
            let is_unused = is_unused(group, horizon, effects);
            let is_needed = |(at, value): (_, &OffsetValue)| {
                let start = self.log_starts.get(at);
                start.is_none_or(|start| value.offset >= *start)
            };
            let is_kept = is_unused && stored.offsets.iter().any(is_needed);
            if is_unused && !is_kept && !self.keeps_generation(group_id, stored, effects) {
                delete(group_id, stored, effects);
                if !stored.offsets.is_empty() {
                    effects.expired.push(Expired::Offsets(group_id.to_string()));
                }
            } else {
                forget_deleted_topics(group_id, stored, effects);
            }
            // The log may refuse the records, and then the next round has to write them again.
            self.calm = self
                .calm
                .take()
                .filter(|_| effects.records.len() == written);
            if is_kept && let Some(last_use) = stored.last_use() {
                self.unused.insert((last_use, Arc::clone(group_id)));
                self.unused_partitions.extend(stored.offsets.keys());
            } else {
                self.calm = self.calm.take().and_then(|calm| calm.with(group_id, group));
            }
            self.last = Some(Arc::clone(group_id));
        }
        self.is_running = false;
        with_members
    }

    /// Deletes unused groups, the oldest first, while the groups take more than three quarters of what commits without a
    /// member may fill. `weight` and `bytes` are those of all groups.
    pub(super) fn free_capacity(
        &mut self,
        groups: &BTreeMap<GroupId, Group>,
        (mut weight, mut bytes): (usize, usize),
        effects: &mut Effects<'_>,
    ) {
        // Only a complete round knows the oldest, and what this decision deletes already may be enough.
        if self.is_running || !effects.records.is_empty() || !self.grace.is_over(effects.at.now) {
            return;
        }
        let horizon = self.uptime.horizon(effects.settings.offsets_retention_ms);
        let mut outdated = Vec::new();
        for entry @ (_, group_id) in self.unused.iter().take(LOOKED_AT_MAX) {
            let has_capacity =
                weight <= GROUPS_MAX / 8 * 3 && bytes <= effects.settings.bytes_max / 8 * 3;
            if has_capacity || effects.is_full(0) {
                break;
            }
            // The log may refuse the records, so an entry stays until its group is gone.
            let Some(group) = groups
                .get(group_id)
                .filter(|it| is_unused(it, horizon, effects))
            else {
                outdated.push(entry.clone());
                continue;
            };
            if delete(group_id, &group.stored, effects) {
                effects
                    .expired
                    .push(Expired::Displaced(group_id.to_string()));
            }
            weight = weight.saturating_sub(long_ids::weight(group_id));
            bytes = bytes.saturating_sub(group.stored.bytes());
        }
        for entry in outdated {
            self.unused.remove(&entry);
        }
    }

    /// Whether an unused group stays for members that may be restarting.
    fn keeps_generation(
        &mut self,
        group_id: &str,
        stored: &StoredGroup,
        effects: &Effects<'_>,
    ) -> bool {
        let since = stored.value.as_ref().and_then(|value| value.empty_since);
        let is_recent = |since| is_recently_emptied(since, effects);
        if !stored.offsets.is_empty() || !since.is_some_and(is_recent) {
            return false;
        }
        self.emptied += long_ids::weight(group_id);
        self.emptied <= EMPTY_KEPT_MAX
    }
}

impl Groups {
    /// The partitions in which unused groups have offsets. The host asks their leaders, and calls [`Self::note_log_starts`].
    #[must_use]
    pub fn unused_partitions(&self) -> Vec<TopicPartition> {
        self.rounds.unused_partitions.iter().copied().collect()
    }

    /// Takes the log starts that are known. An offset in any other partition counts as pointing at a kept record.
    pub fn note_log_starts(&mut self, starts: BTreeMap<TopicPartition, Offset>) {
        if starts != self.rounds.log_starts {
            self.rounds.log_starts = starts;
            self.rounds.hurry();
        }
    }
}

fn is_recently_emptied(since: Timestamp, effects: &Effects<'_>) -> bool {
    effects.at.expiry.age_ms(since) < Some(EMPTY_KEPT_MS)
}

/// Whether nobody has used the group for the retention time. All its offsets expire together: a partition without new
/// records has an old commit, and is still in use. Without offsets nothing is in use. A group that was used
/// after the `horizon` stays.
fn is_unused(
    Group { stored, live }: &Group,
    horizon: Option<Timestamp>,
    effects: &Effects<'_>,
) -> bool {
    let is_old = |last_use| has_expired(last_use, horizon, effects);
    !live.has_members(stored) && stored.pending.is_empty() && stored.last_use().is_none_or(is_old)
}

fn has_expired(last_use: Timestamp, horizon: Option<Timestamp>, effects: &Effects<'_>) -> bool {
    if horizon < Some(last_use) {
        return false;
    }
    let retention = i64::try_from(effects.settings.offsets_retention_ms).unwrap_or(i64::MAX);
    effects.at.expiry.age_ms(last_use) > Some(retention)
}

/// Deletes the offsets of topics that were deleted. A topic that this broker merely does not know keeps them.
fn forget_deleted_topics(group_id: &GroupId, stored: &StoredGroup, effects: &mut Effects<'_>) {
    let cluster: &ClusterImage = effects.at.cluster;
    let mut last = None;
    for at in stored.offsets.keys() {
        let was_deleted = match last {
            Some((topic_id, was_deleted)) if topic_id == at.topic_id => was_deleted,
            _ => cluster.was_deleted(at.topic_id),
        };
        last = Some((at.topic_id, was_deleted));
        if was_deleted && !stored.is_pending(*at) && !effects.is_full(0) {
            effects.write(GroupRecord::Offset {
                group_id: group_id.to_string(),
                at: *at,
                value: None,
            });
        }
    }
}

/// Deletes a group without members, as far as the decision has capacity. The group itself goes last. Returns whether nothing
/// is left.
fn delete(group_id: &GroupId, stored: &StoredGroup, effects: &mut Effects<'_>) -> bool {
    let group_id = group_id.to_string();
    for at in stored.offsets.keys() {
        if effects.is_full(0) {
            return false;
        }
        effects.write(GroupRecord::Offset {
            group_id: group_id.clone(),
            at: *at,
            value: None,
        });
    }
    if stored.value.is_some() {
        let value = None;
        effects.write(GroupRecord::Group { group_id, value });
    }
    true
}

/// Groups that are being deleted on request. Those with many offsets take several decisions.
#[derive(Debug, Default)]
pub(super) struct Deletions(Vec<(Ticket, GroupId)>);

impl Deletions {
    pub(super) fn add(&mut self, ticket: Ticket, group_id: GroupId) {
        self.0.push((ticket, group_id));
    }

    pub(super) fn forget(&mut self, ticket: Ticket) {
        self.0.retain(|(waiting, _)| *waiting != ticket);
    }

    /// Goes on deleting, and answers the requests whose group is gone.
    pub(super) fn go_on(&mut self, groups: &BTreeMap<GroupId, Group>, effects: &mut Effects<'_>) {
        self.0.retain(|(ticket, group_id)| {
            if effects.is_full(0) {
                return true;
            }
            let result = match groups.get(group_id) {
                Some(group) => may_delete(group),
                None => Err(group_not_found()),
            };
            let (error, message) = match result {
                Ok(()) => {
                    let stored = &groups[group_id].stored;
                    if !delete(group_id, stored, effects) {
                        return true;
                    }
                    (ErrorCode::None, None)
                }
                Err(rejection) => (rejection.code, Some(rejection.message)),
            };
            let group_id = group_id.to_string();
            let deleted = DeletedGroup {
                group_id,
                error,
                message,
            };
            effects.respond(*ticket, GroupReply::Delete(deleted));
            false
        });
    }
}

fn may_delete(Group { stored, live }: &Group) -> Result<(), ShardError> {
    if live.has_members(stored) {
        return Err(rejection(
            ErrorCode::GroupNotEmpty,
            "the group has members: stop them first",
        ));
    }
    if !stored.pending.is_empty() {
        return Err(rejection(
            ErrorCode::UnstableOffset,
            "offsets of the group are part of a transaction that has not ended",
        ));
    }
    match stored.is_empty() {
        true => Err(group_not_found()),
        false => Ok(()),
    }
}
