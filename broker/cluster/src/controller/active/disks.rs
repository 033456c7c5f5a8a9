//! What the controller does about disks: it moves replicas off those that fill, and leaderships off those that are full.
//!
//! Both rest on the brokers' reports, which may be old or wrong. No rule of safety depends on them: the moves and elections
//! are the ordinary ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::ids::{BrokerEpoch, NodeId, PartitionId, TopicId};
use highwater_protocol::messages::{DiskReport, MoveReason};
use highwater_protocol::metadata_record::MetadataRecord;

use super::moves::hand_leaderships;
use super::presence::{self, Contact};
use super::{ActiveController, Event, Situation};
use crate::controller::cancel_move;
use crate::metadata::image::ClusterImage;
use crate::placement::balance::split_by_space;
use crate::placement::candidates;
use crate::placement::disk_relief::{Disks, may_be_filling};
use crate::placement::healing::LEADERS_PER_PLAN_MAX;
use crate::placement::node_loads::NodeLoads;
use crate::placement::reassignment::{LeaderTarget, ReplicaTarget, partitions_of};

/// An older report does not count, in ms. Brokers report at least every 10 s.
pub(super) const REPORT_AGE_MS_MAX: u64 = 30_000;

/// A report that arrives this long after the end of a move was measured after it, in ms.
const REPORT_DELAY_MS: u64 = 3000;

/// For this long after an operator has cancelled the balancing or a move off a disk, no such move begins, in ms.
pub(super) const CANCELLED_MS: u64 = 600_000;

/// The disks are looked at this often per session: once a second by default.
const LOOKS_PER_SESSION: u64 = 6;

/// With less free space a disk is full, even if `storage.min.free.bytes` is lower.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// A broker gets leaderships only if it has this part of its minimum to spare. It would soon lose them again otherwise.
const SPARE_PART: u64 = 4;

#[derive(Debug, Clone)]
struct Heard {
    epoch: BrokerEpoch,
    at_ms: u64,
    report: Arc<DiskReport>,
}

/// What the controller remembers about disks.
#[derive(Debug, Clone, Default)]
pub(super) struct DiskMemory {
    heard: BTreeMap<NodeId, Heard>,
    looked_at_ms: u64,
    /// Since when the disk of each broker has been above the threshold.
    filling_since_ms: BTreeMap<NodeId, u64>,
    stuck: BTreeSet<NodeId>,
    /// The moves under way that relieve a disk.
    begun: BTreeSet<(TopicId, PartitionId)>,
    paused_until_ms: u64,
    /// The new replicas that the free space of their brokers may not show yet, each with the time at which its move ended.
    arrivals: BTreeMap<(NodeId, TopicId, PartitionId), Option<u64>>,
}

impl DiskMemory {
    /// `image` is from before the move.
    pub(super) fn on_move_begun(&mut self, image: &ClusterImage, target: &ReplicaTarget) {
        let (topic, index) = (target.topic_id, target.partition);
        let before = image.partition_of(topic, index);
        for node in &target.replicas {
            if before.is_some_and(|before| !before.replicas.contains(node)) {
                self.arrivals.insert((*node, topic, index), None);
            }
        }
    }

    /// Forgets the arrivals that were measured. Many waves of small moves can end between two measurements.
    pub(super) fn review_arrivals(&mut self, now: &Situation<'_>) {
        let heard = &self.heard;
        self.arrivals.retain(|(node, topic, index), ended_ms| {
            let partition = now.image.partition_of(*topic, *index);
            if partition.is_some_and(|partition| partition.adding.contains(node)) {
                *ended_ms = None;
                return true;
            }
            let ended_ms = *ended_ms.get_or_insert(now.now_ms);
            let heard_ms = heard.get(node).map_or(0, |heard| heard.at_ms);
            heard_ms.saturating_sub(ended_ms) < REPORT_DELAY_MS
                && now.now_ms.saturating_sub(ended_ms) < REPORT_AGE_MS_MAX
        });
    }

    pub(super) fn arrivals_at(&self, node: NodeId) -> BTreeSet<(TopicId, PartitionId)> {
        let own = self.arrivals.keys().filter(|(to, _, _)| *to == node);
        own.map(|(_, topic, index)| (*topic, *index)).collect()
    }

    /// An operator has cancelled this move. If it relieves a disk, the next look must not begin it again.
    pub(super) fn on_cancelled(&mut self, topic: TopicId, partition: PartitionId) {
        if self.begun.remove(&(topic, partition)) {
            self.pause(self.looked_at_ms);
        }
    }

    pub(super) fn pause(&mut self, now_ms: u64) {
        self.paused_until_ms = now_ms.saturating_add(CANCELLED_MS);
    }
}

impl ActiveController {
    /// Takes the report from a heartbeat that was accepted.
    pub fn on_disk_report(
        &mut self,
        now: &Situation<'_>,
        node: NodeId,
        epoch: BrokerEpoch,
        report: DiskReport,
    ) {
        let heard = &mut self.memory.disks.heard;
        let (at_ms, report) = (now.now_ms, Arc::new(report));
        heard.insert(
            node,
            Heard {
                epoch,
                at_ms,
                report,
            },
        );
        heard.retain(|node, _| now.image.broker(*node).is_some());
    }

    /// The last report of a broker, unless it is old, or from an earlier process, which may have had another disk.
    pub(super) fn disk_report(
        &self,
        now: &Situation<'_>,
        node: NodeId,
    ) -> Option<&Arc<DiskReport>> {
        let heard = self.memory.disks.heard.get(&node)?;
        let is_current = now.image.broker(node)?.epoch() == Some(heard.epoch)
            && now.now_ms.saturating_sub(heard.at_ms) <= REPORT_AGE_MS_MAX;
        is_current.then_some(&heard.report)
    }

    /// The number of brokers whose disks are above the threshold, and will be after the moves under way.
    #[must_use]
    pub fn disks_filling(&self) -> usize {
        self.memory.disks.filling_since_ms.len()
    }

    /// Whether a broker is one of those, and no other disk has space for its replicas.
    #[must_use]
    pub fn is_disk_stuck(&self, node: NodeId) -> bool {
        self.memory.disks.stuck.contains(&node)
    }

    /// The brokers that [`Self::disks_filling`] counts.
    #[must_use]
    pub fn filling_brokers(&self) -> Vec<NodeId> {
        self.memory.disks.filling_since_ms.keys().copied().collect()
    }

    /// Ends the pause that follows an operator's cancellation.
    pub fn resume_relief(&mut self) {
        self.memory.disks.paused_until_ms = 0;
    }

    /// A balancing may take hours. Drops its moves to disks that have passed the threshold since it was planned.
    pub(super) fn spare_filling_disks(&mut self) {
        let filling = self.filling_brokers();
        if !filling.is_empty()
            && let Some(plan) = &mut self.memory.balancing
        {
            Arc::make_mut(plan).moves.retain(|one| {
                let mut target = one.target.replicas.iter();
                target.all(|node| one.from.contains(node) || !filling.contains(node))
            });
        }
    }

    /// The moves of a wave for which there is disk space. The others leave the plan, but not while an arrival may be counted twice.
    pub(super) fn keep_moves_with_space(
        &mut self,
        now: &Situation<'_>,
        wave: Vec<ReplicaTarget>,
    ) -> Vec<ReplicaTarget> {
        if wave.is_empty() {
            return wave;
        }
        let percent_max = self.settings.healing.disk_percent_max;
        let (fitting, others) = split_by_space(wave, now.image, &self.loads(now), percent_max);
        if !others.is_empty()
            && self.memory.disks.arrivals.is_empty()
            && let Some(plan) = &mut self.memory.balancing
        {
            Arc::make_mut(plan)
                .moves
                .retain(|one| !others.contains(&one.target));
        }
        fitting
    }

    /// The loads for balancing, which must not bring back what has just been moved off a disk.
    pub(super) fn loads_for_balancing(&self, now: &Situation<'_>) -> NodeLoads {
        let measured = self.loads(now);
        let mut loads = measured.clone();
        if let Some(percent) = self.settings.balance_disk_percent {
            let disks = Disks::of(now.image, &measured, percent);
            for (node, load) in &mut loads {
                load.space_until_relief = disks.space(*node);
            }
        }
        loads
    }

    /// Begins moves off the disks that have been above the threshold for a session. A shorter excess may be the copy that
    /// compaction writes, or a log that is being deleted.
    pub(super) fn relieve_disks(
        &mut self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        let session_ms = self.settings.session_ms;
        let has_lasted = |since_ms: u64, ms: u64| now.now_ms.saturating_sub(since_ms) >= ms;
        let is_due = has_lasted(
            self.memory.disks.looked_at_ms,
            session_ms / LOOKS_PER_SESSION,
        );
        let Some(percent) = self.settings.balance_disk_percent.filter(|_| is_due) else {
            return Vec::new();
        };
        let loads = self.loads(now);
        let is_held = self.safe_mode_reason().is_some();
        let (memory, reasons) = (&mut self.memory.disks, &self.memory.begun);
        memory.looked_at_ms = now.now_ms;
        memory
            .begun
            .retain(|key| reasons.get(key) == Some(&MoveReason::Balance));
        let filling_before = std::mem::take(&mut memory.filling_since_ms);
        let stuck_before = std::mem::take(&mut memory.stuck);
        if memory.begun.is_empty() && !may_be_filling(&loads, percent) {
            return Vec::new();
        }
        let disks = Disks::of(now.image, &loads, percent);
        let mut lasting = BTreeSet::new();
        for node in disks.filling() {
            let since_ms = filling_before.get(&node).copied().unwrap_or(now.now_ms);
            memory.filling_since_ms.insert(node, since_ms);
            if has_lasted(since_ms, session_ms) {
                lasting.insert(node);
            }
        }
        self.adopt_relief(now, &disks);
        if is_held {
            return Vec::new();
        }
        let mut records = self.give_up_relief(now, &disks, events);
        let plan = disks.plan_relief(&lasting, &self.settings.healing);
        let memory = &mut self.memory.disks;
        let newly_stuck = plan.stuck.difference(&stuck_before);
        events.extend(newly_stuck.map(|node| Event::DiskStuck { node: *node }));
        memory.stuck = plan.stuck;
        if !plan.begin.is_empty() && now.now_ms >= memory.paused_until_ms {
            memory
                .begun
                .extend(plan.begin.iter().map(|one| (one.topic_id, one.partition)));
            let nodes = lasting.into_iter().collect();
            events.push(Event::DisksFilling { nodes });
            records.extend(self.begin_moves(now.image, plan.begin, events));
        }
        records
    }

    /// Takes over the moves off disks that an earlier controller has begun, so that they can be cancelled like its own.
    fn adopt_relief(&mut self, now: &Situation<'_>, disks: &Disks<'_>) {
        for (topic, index, partition) in partitions_of(now.image) {
            if disks.is_relief(partition) && !self.memory.begun.contains_key(&(topic.id, index)) {
                self.move_begun(topic.id, index, Some(MoveReason::Balance));
                self.memory.disks.begun.insert((topic.id, index));
            }
        }
    }

    /// Cancels the moves off disks that cannot end, so that their replicas can go elsewhere.
    fn give_up_relief(
        &mut self,
        now: &Situation<'_>,
        disks: &Disks<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for (topic, partition) in self.memory.disks.begun.clone() {
            let moving = now.image.partition_of(topic, partition);
            if moving.is_some_and(|moving| !disks.can_end(moving))
                && let Ok(cancelled) = cancel_move(now.image, topic, partition)
            {
                records.extend(cancelled.records);
                self.memory.disks.begun.remove(&(topic, partition));
                events.push(Event::ReliefCancelled { topic, partition });
            }
        }
        records
    }

    /// The free bytes of a broker's disk by the last heartbeats, and the fewest with which it takes writes.
    fn space_of(&self, now: &Situation<'_>, node: NodeId) -> Option<(u64, u64)> {
        let own = self.disk_report(now, node)?;
        // Brokers that share a disk measure it at different moments, and the later ones must not look like a way out.
        let free = self.memory.disks.heard.keys().filter_map(|other| {
            let shares = self.disk_report(now, *other)?.file_system == own.file_system;
            let free = self.memory.registry.vitals(*other)?.disk_free_bytes;
            free.filter(|_| shares)
        });
        Some((free.min()?, own.free_bytes_min.max(FREE_BYTES_MIN)))
    }

    /// Whether a broker has the space to get leaderships; `None` if that is not known.
    fn has_space_to_lead(&self, now: &Situation<'_>, node: NodeId) -> Option<bool> {
        let (free, least) = self.space_of(now, node)?;
        Some(free >= least.saturating_add(least / SPARE_PART))
    }

    /// The brokers that must not get their leaderships back yet.
    pub(super) fn too_full_to_lead(&self, now: &Situation<'_>) -> Vec<NodeId> {
        let mut nodes = candidates(now.image);
        nodes.retain(|node| self.has_space_to_lead(now, *node) == Some(false));
        nodes
    }

    /// Gives the leaderships of brokers that refuse writes to in-sync replicas that have space. This copies nothing, so safe
    /// mode does not hold it back.
    pub(super) fn replace_full_leaders(
        &self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        let is_full = |node: &NodeId| {
            self.space_of(now, *node)
                .is_some_and(|(free, least)| free < least)
        };
        let heard = self.memory.disks.heard.keys().copied();
        let full: BTreeSet<NodeId> = heard.filter(is_full).collect();
        if full.is_empty() {
            return Vec::new();
        }
        let mut successors = candidates(now.image);
        successors.retain(|node| {
            self.has_space_to_lead(now, *node) == Some(true)
                && presence::of(self, now, *node).contact == Contact::Recent
        });
        let mut targets: Vec<LeaderTarget> = Vec::new();
        for (topic, index, partition) in partitions_of(now.image) {
            if partition
                .leader
                .is_none_or(|leader| !full.contains(&leader))
            {
                continue;
            }
            let mut able = partition.target();
            able.retain(|node| partition.isr.contains(node) && successors.contains(node));
            targets.extend(able.into_iter().map(|to| LeaderTarget {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partition: index,
                from: partition.leader,
                to,
            }));
        }
        self.keep_sound_healthy_sets(now.image, &mut targets);
        targets.dedup_by_key(|target| (target.topic_id, target.partition));
        targets.truncate(LEADERS_PER_PLAN_MAX);
        let records = hand_leaderships(now.image, &targets, events).1;
        if !records.is_empty() {
            let nodes = full.into_iter().collect();
            events.push(Event::DisksFull { nodes });
        }
        records
    }
}
