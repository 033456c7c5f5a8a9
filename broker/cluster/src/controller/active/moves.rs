//! Moves of replicas and leaderships: healing, draining, balancing.
//!
//! A plan of healing is made and carried out in the same turn. All its changes are one decision, so a partition changes in
//! it at most once. A plan of balancing takes too long for a turn. It is made on a copy of the policy, and carried out in waves.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::ids::{NodeId, PartitionId, TopicId};
use highwater_protocol::messages::{BalanceResponse, MoveReason, PlannedMove};
use highwater_protocol::metadata_record::MetadataRecord;

use super::{ActiveController, Event, Situation};
use crate::controller::{ControllerError, Decision, cancel_move, elect_nodes, set_replicas};
use crate::liveness::timers::LEADERSHIPS_RETURN_MS;
use crate::metadata::image::ClusterImage;
use crate::placement::balance::{BalancePlan, next_wave, plan_balance, preferred_leaders};
use crate::placement::healing::{HealingPlan, LEADERS_PER_PLAN_MAX, plan_healing};
use crate::placement::reassignment::{LeaderTarget, ReplicaTarget, under_way};

impl ActiveController {
    /// What healing has to do now.
    #[must_use]
    pub fn healing_plan(&self, now: &Situation<'_>) -> HealingPlan {
        plan_healing(
            now.image,
            &self.loads(now),
            &self.memory.begun,
            &self.settings.healing,
            now.now_ms,
            self.safe_mode_reason().as_deref(),
            self.memory.regular.holds(now, &self.settings),
        )
    }

    pub(super) fn heal(
        &mut self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        self.memory.disks.review_arrivals(now);
        let plan = self.healing_plan(now);
        let (leaders, mut records) = hand_leaderships(now.image, &plan.leaders, events);
        for (topic, partition) in plan.cancel {
            let cancelled = cancel_move(now.image, topic, partition);
            // The move cannot be cancelled because its new replicas are needed, so do not try again.
            self.memory.begun.remove(&(topic, partition));
            events.push(match cancelled {
                Ok(decision) => {
                    records.extend(decision.records);
                    Event::MoveCancelled { topic, partition }
                }
                Err(error) => Event::MoveRefused {
                    topic,
                    partition,
                    error,
                },
            });
        }
        // The leadership moves first, and the replicas at the next tick.
        let mut begin = plan.begin;
        begin.retain(|target| !leaders.contains_key(&(target.topic_id, target.partition)));
        records.extend(self.begin_moves(now.image, begin, events));
        if plan.paused != self.memory.healing_paused
            && let Some(reason) = plan.paused.clone()
        {
            events.push(Event::HealingPaused { reason });
        }
        self.memory.healing_paused = plan.paused;
        self.memory.has_absent = !plan.absent.is_empty();
        records
    }

    pub(super) fn begin_moves(
        &mut self,
        image: &ClusterImage,
        targets: Vec<ReplicaTarget>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for target in targets {
            let (topic, partition) = (target.topic_id, target.partition);
            match set_replicas(image, topic, partition, &target.replicas) {
                Ok(decision) if decision.records.is_empty() => {}
                Ok(decision) => {
                    records.extend(decision.records);
                    self.move_begun(topic, partition, Some(target.reason));
                    self.memory.disks.on_move_begun(image, &target);
                    events.push(Event::MoveBegun(target));
                }
                Err(error) => events.push(Event::MoveRefused {
                    topic,
                    partition,
                    error,
                }),
            }
        }
        records
    }

    /// Remembers the reason for a move, or forgets a move that was cancelled.
    pub fn move_begun(
        &mut self,
        topic: TopicId,
        partition: PartitionId,
        reason: Option<MoveReason>,
    ) {
        if reason.is_none() {
            self.memory.disks.on_cancelled(topic, partition);
        }
        match reason {
            Some(reason) => self.memory.begun.insert((topic, partition), reason),
            None => self.memory.begun.remove(&(topic, partition)),
        };
    }

    pub(super) fn balance(
        &mut self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        self.spare_filling_disks();
        let is_held = self.safe_mode_reason().is_some();
        let Some(plan) = self.memory.balancing.as_ref().filter(|_| !is_held) else {
            return Vec::new();
        };
        let wave = next_wave(plan, now.image, self.settings.healing.moves_max);
        if wave.begin.is_empty() && wave.waiting == 0 && wave.under_way == 0 {
            self.memory.balancing = None;
            events.push(Event::BalancingDone);
            return Vec::new();
        }
        let begin = self.keep_moves_with_space(now, wave.begin);
        self.begin_moves(now.image, begin, events)
    }

    /// Returns leaderships once in each interval, and when a broker has been active for one. A decision moves a limited number,
    /// so that brokers go on serving while they apply it, and the next round of periodic work continues.
    pub(super) fn give_leaders_back(
        &mut self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        let Some(interval_ms) = self.settings.leader_balance_ms else {
            return Vec::new();
        };
        let last_ms = self.memory.leaders_balanced_ms;
        let is_due = |since_ms: &u64| {
            let due_ms = since_ms.saturating_add(interval_ms);
            last_ms < due_ms && due_ms <= now.now_ms
        };
        let mut starts = self.memory.active_since.values().chain([&last_ms]);
        if !starts.any(is_due) || self.safe_mode_reason().is_some() {
            return Vec::new();
        }
        let wait_ms = LEADERSHIPS_RETURN_MS.min(interval_ms);
        let full = self.too_full_to_lead(now);
        let may_lead_again = |node: NodeId| {
            let since = self.memory.active_since.get(&node);
            since.is_some_and(|since| now.now_ms.saturating_sub(*since) >= wait_ms)
                && !full.contains(&node)
        };
        let mut leaders = preferred_leaders(now.image, may_lead_again, usize::MAX);
        self.keep_sound_healthy_sets(now.image, &mut leaders);
        let has_more = leaders.len() > LEADERS_PER_PLAN_MAX;
        leaders.truncate(LEADERS_PER_PLAN_MAX);
        let records = hand_leaderships(now.image, &leaders, events).1;
        if !has_more || records.is_empty() {
            self.memory.leaders_balanced_ms = now.now_ms;
        }
        records
    }

    // ---- on request ----

    /// Plans balancing. Returns the response for the operator, and the plan. This takes long, so ask a copy of the policy.
    #[must_use]
    pub fn plan_balancing(&mut self, now: &Situation<'_>) -> (BalanceResponse, BalancePlan) {
        let disk_percent_max = self.settings.healing.disk_percent_max;
        let mut loads = self.loads_for_balancing(now);
        let plan = plan_balance(now.image, &loads, disk_percent_max);
        let has_relief = loads.values().any(|load| load.space_until_relief.is_some());
        let mut without_capacity = 0;
        // An empty plan must not pass for a balanced cluster if only the disks are in the way.
        if plan.moves.is_empty() {
            for load in loads.values_mut() {
                (load.disk_free_bytes, load.disk_total_bytes) = (u64::MAX, u64::MAX);
                (load.disk, load.space_until_relief) = (None, None);
            }
            without_capacity = plan_balance(now.image, &loads, 100).moves.len();
        }
        let full = (without_capacity > 0).then(|| {
            let limit = match self.settings.balance_disk_percent {
                Some(percent) if has_relief && percent < disk_percent_max => {
                    format!("balance.disk.percent = {percent}")
                }
                _ => format!("heal.disk.max.percent = {disk_percent_max}"),
            };
            format!(
                "the disks of the brokers that could take replicas are too full, or not yet \
                 reported ({limit})"
            )
        });
        let healing = self.healing_plan(now);
        let moves = plan.moves.iter().map(|planned| PlannedMove {
            topic: planned.target.topic.as_str().to_owned(),
            partition: planned.target.partition,
            from: planned.from.clone(),
            to: planned.target.replicas.clone(),
            reason: planned.target.reason,
            progress: None,
        });
        let paused = match (healing.paused, full) {
            (Some(first), Some(second)) => Some(format!("{first}; {second}")),
            (first, second) => first.or(second),
        };
        let response = BalanceResponse {
            moves: moves.collect(),
            waiting: u32::try_from(without_capacity).unwrap_or(u32::MAX),
            paused,
            absent: healing.absent,
        };
        (response, plan)
    }

    /// Balances by this plan from the next tick on.
    pub fn run_balancing(&mut self, plan: BalancePlan) {
        self.memory.balancing = Some(Arc::new(plan));
    }

    /// The moves under way, and how many wait for their turn.
    #[must_use]
    pub fn moves_under_way(&self, now: &Situation<'_>) -> BalanceResponse {
        let healing = self.healing_plan(now);
        let waiting_balance = self.memory.balancing.as_ref().map_or(0, |plan| {
            let wave = next_wave(plan, now.image, usize::MAX);
            wave.begin.len() + wave.waiting
        });
        let moves = under_way(now.image, &self.memory.begun)
            .into_iter()
            .map(|moving| PlannedMove {
                topic: moving.topic.as_str().to_owned(),
                partition: moving.partition,
                from: moving.from,
                to: moving.to,
                reason: moving.reason,
                progress: None,
            });
        let waiting = healing.begin.len() + healing.waiting + waiting_balance;
        BalanceResponse {
            moves: moves.collect(),
            waiting: u32::try_from(waiting).unwrap_or(u32::MAX),
            paused: healing.paused,
            absent: healing.absent,
        }
    }

    /// Ends the balancing, and cancels those of its moves that can be cancelled. In a turn.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`].
    pub fn decide_end_of_balancing(
        &mut self,
        now: &Situation<'_>,
    ) -> Result<Decision<()>, ControllerError> {
        self.take_turn(now)?;
        self.memory.balancing = None;
        let mut records = Vec::new();
        // This includes the moves that an earlier controller has begun.
        for moving in under_way(now.image, &self.memory.begun) {
            if moving.reason == MoveReason::Balance {
                self.move_begun(moving.topic_id, moving.partition, Some(moving.reason));
            }
        }
        self.memory.begun.retain(|(topic, partition), reason| {
            if *reason != MoveReason::Balance {
                return true;
            }
            self.memory.disks.on_cancelled(*topic, *partition);
            // The move may just have ended, or its partition may need the new replicas.
            let Ok(cancelled) = cancel_move(now.image, *topic, *partition) else {
                return true;
            };
            records.extend(cancelled.records);
            false
        });
        // Also if nothing was cancelled: the request may come between two moves, or be repeated for a new controller.
        self.memory.disks.pause(now.now_ms);
        Ok(Decision { records, reply: () })
    }

    /// The moves of an earlier controller that may be an operator's or swaps of a balancing, each as `TOPIC/N`.
    #[must_use]
    pub fn moves_in_doubt(&self, now: &Situation<'_>) -> Vec<String> {
        let begun = &self.memory.begun;
        let mut moves = under_way(now.image, begun);
        moves.retain(|one| {
            one.reason == MoveReason::Operator
                && one.from.len() == one.to.len()
                && !begun.contains_key(&(one.topic_id, one.partition))
        });
        let names = moves
            .iter()
            .map(|one| format!("{}/{}", one.topic, one.partition));
        names.collect()
    }
}

/// Moves leaderships. Returns the wanted leaders, and the records.
pub(super) fn hand_leaderships(
    image: &ClusterImage,
    targets: &[LeaderTarget],
    events: &mut Vec<Event>,
) -> (
    BTreeMap<(TopicId, PartitionId), NodeId>,
    Vec<MetadataRecord>,
) {
    let wanted: BTreeMap<_, _> = targets
        .iter()
        .map(|target| ((target.topic_id, target.partition), target.to))
        .collect();
    let elected = elect_nodes(image, &wanted);
    if elected.reply > 0 {
        events.push(Event::LeadersMoved {
            leaders: elected.reply,
        });
    }
    (wanted, elected.records)
}
