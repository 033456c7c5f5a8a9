//! What the controller does on its own initiative, step by step.
//!
//! A step works on the image that the steps before it have changed. The order matters: a broker whose session
//! ended is fenced first, and safe mode sees that before anything is moved.

use highwater_protocol::ids::{NodeId, PartitionId, TopicId, TopicName};
use highwater_protocol::metadata_record::MetadataRecord;

use super::presence::{self, Session, Standing};
use super::{ActiveController, Situation, rest};
use crate::controller::safe_mode::SafeMode;
use crate::controller::{
    ControllerError, Decision, follow_moves, grow_topics, resize_internal_topics, settle_topics,
};
use crate::placement::reassignment::{ReplicaTarget, forget_ended};

/// A round of periodic work, and its progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tick {
    began_ms: u64,
    /// When the last round ended; `None`: this node has just become the controller.
    idle_since_ms: Option<u64>,
    /// The round ends after [`Step::Sessions`] if a fencing is still deferred then.
    is_brief: bool,
    step: Step,
}

/// The steps, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Finds out whether this process was suspended, or not the controller for a while.
    Resume,
    /// Fences brokers that have failed, all in one decision.
    Sessions,
    /// Replaces leaders whose links or disks do not let them work.
    HealthySets,
    /// Settles topics that became `synced` once all their replicas have synced their logs.
    Topics,
    /// Removes nodes that joined and never registered.
    Newcomers,
    /// Records which brokers are active or absent.
    Observe,
    /// Fits topics without a number of their own to the brokers, and gives others the replicas that moves gave them.
    Grow,
    /// Rebuilds lost replicas, and empties brokers that are drained.
    Heal,
    /// Replaces leaders whose disks are full.
    FullLeaders,
    /// Moves replicas off disks that are filling.
    Relieve,
    /// Begins the next moves of the balancing.
    Balance,
    /// Gives leaderships back to the first replicas.
    Leaders,
}

impl Step {
    const fn next(self) -> Option<Self> {
        Some(match self {
            Self::Resume => Self::Sessions,
            Self::Sessions => Self::HealthySets,
            Self::HealthySets => Self::Topics,
            Self::Topics => Self::Newcomers,
            Self::Newcomers => Self::Observe,
            Self::Observe => Self::Grow,
            Self::Grow => Self::Heal,
            Self::Heal => Self::FullLeaders,
            Self::FullLeaders => Self::Relieve,
            Self::Relieve => Self::Balance,
            Self::Balance => Self::Leaders,
            Self::Leaders => return None,
        })
    }
}

impl Tick {
    /// Begins a round. `idle_since_ms`: when the last one ended; `None` for the first one after this node became
    /// the controller, also for a second time in the same term.
    #[must_use]
    pub const fn begin(idle_since_ms: Option<u64>, now_ms: u64) -> Self {
        Self {
            began_ms: now_ms,
            idle_since_ms,
            is_brief: false,
            step: Step::Resume,
        }
    }

    /// The same round, but it only looks at the sessions for as long as a fencing stays deferred.
    #[must_use]
    pub const fn brief(self) -> Self {
        Self {
            is_brief: true,
            ..self
        }
    }
}

/// The result of one decision of a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ticked {
    /// What happened, once the records of the decision are applied.
    pub events: Vec<Event>,
    /// The rest of the round, to be decided in another turn; `None`: the round is over.
    pub next: Option<Tick>,
}

/// Something that an operator may want to know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// This process was suspended for this long, so all sessions are extended.
    Suspended {
        /// The time in ms.
        gap_ms: u64,
    },
    /// A broker was fenced because it sent no heartbeat for a whole session, or its process has ended.
    Fenced {
        /// The broker.
        node: NodeId,
    },
    /// A broker has lost leaderships, because other replicas have better links or disks.
    LeaderReplaced {
        /// The broker.
        node: NodeId,
        /// Number of partitions.
        partitions: usize,
    },
    /// Topics that became `synced` have all their records on disk.
    TopicsSettled {
        /// Number of topics.
        topics: usize,
    },
    /// A topic gets another number of replicas, or needs another number of them to be in sync.
    TopicGrows {
        /// The topic.
        topic: TopicName,
    },
    /// A node was removed that joined and never registered.
    NewcomerRemoved {
        /// The node.
        node: NodeId,
    },
    /// Safe mode began, or it ended.
    SafeMode {
        /// Why nothing is moved; `None`: safe mode ended.
        reason: Option<String>,
    },
    /// Leaderships were moved.
    LeadersMoved {
        /// Number of partitions.
        leaders: usize,
    },
    /// A move of a partition began.
    MoveBegun(ReplicaTarget),
    /// A rebuild was cancelled, because the broker is back.
    MoveCancelled {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: PartitionId,
    },
    /// A planned move, or the cancelling of one, is not possible now.
    MoveRefused {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: PartitionId,
        /// The reason.
        error: ControllerError,
    },
    /// Nothing is healed or moved, for another reason than at the last tick.
    HealingPaused {
        /// The reason.
        reason: String,
    },
    /// Brokers without replicas get their share.
    BalancingBegun {
        /// The brokers.
        added: Vec<NodeId>,
        /// Number of planned moves.
        moves: usize,
    },
    /// The balancing is done.
    BalancingDone,
    /// Replicas are moved off disks that are above the threshold.
    DisksFilling {
        /// The brokers of these disks.
        nodes: Vec<NodeId>,
    },
    /// A disk is above the threshold, and no other disk can take any of its replicas.
    DiskStuck {
        /// Its broker.
        node: NodeId,
    },
    /// A move off a disk was cancelled, because the broker of its new replica is full or gone.
    ReliefCancelled {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: PartitionId,
    },
    /// Leaderships were taken from brokers that refuse writes.
    DisksFull {
        /// The brokers whose disks are full.
        nodes: Vec<NodeId>,
    },
}

impl ActiveController {
    /// Takes the next step of the periodic work. In a turn. Every round ends, because each step is taken once.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`]; others are faults of the policy.
    pub fn on_tick(
        &mut self,
        now: &Situation<'_>,
        tick: Tick,
    ) -> Result<Decision<Ticked>, ControllerError> {
        self.take_turn(now)?;
        let mut events = Vec::new();
        let mut step = Some(tick.step);
        while let Some(current) = step {
            let records = self.take_step(now, tick, current, &mut events)?;
            let is_last = tick.is_brief && current == Step::Sessions && self.is_deferring_fencing();
            step = current.next().filter(|_| !is_last);
            if !records.is_empty() || !events.is_empty() {
                let next = step.map(|step| Tick { step, ..tick });
                return Ok(Decision::new(records, Ticked { events, next }));
            }
        }
        Ok(Decision::nothing(Ticked { events, next: None }))
    }

    fn take_step(
        &mut self,
        now: &Situation<'_>,
        tick: Tick,
        step: Step,
        events: &mut Vec<Event>,
    ) -> Result<Vec<MetadataRecord>, ControllerError> {
        if matches!(step, Step::Topics | Step::Grow | Step::Heal) {
            self.memory.regular.review(now, &self.settings);
        }
        Ok(match step {
            Step::Resume => {
                self.resume(now, tick, events);
                Vec::new()
            }
            Step::Sessions => self.end_sessions(now, tick, events),
            Step::HealthySets => self.follow_healthy_sets(now, events),
            Step::Topics
                if rest::is_at_rest(self, now)
                    || self.memory.regular.holds(now, &self.settings) =>
            {
                Vec::new()
            }
            Step::Topics => self.settle_topics(now, events),
            Step::Newcomers => self.memory.newcomers.remove_old(now, events),
            Step::Observe => {
                self.observe(now, events);
                Vec::new()
            }
            Step::Grow => self.grow_topics(now, events),
            Step::Heal if rest::is_at_rest(self, now) => {
                self.memory.disks.review_arrivals(now);
                Vec::new()
            }
            Step::Heal => {
                let records = self.heal(now, events);
                rest::review(self, now);
                records
            }
            Step::FullLeaders => self.replace_full_leaders(now, events),
            Step::Relieve => self.relieve_disks(now, events),
            Step::Balance => self.balance(now, events),
            Step::Leaders => self.give_leaders_back(now, events),
        })
    }

    /// After the process or the machine was suspended, all brokers seem silent for that time, so their
    /// sessions must be extended. Only the time between two rounds counts: a slow round, such as one that
    /// waits for a slow quorum, must not keep sessions alive for ever.
    ///
    /// A node that was not the controller for a while, although the term is the same, refused heartbeats in that time.
    /// Its memory starts empty, as in a new term.
    fn resume(&mut self, now: &Situation<'_>, tick: Tick, events: &mut Vec<Event>) {
        let Some(idle_since_ms) = tick.idle_since_ms else {
            self.activate(self.term, now);
            return;
        };
        let gap_ms = tick.began_ms.saturating_sub(idle_since_ms);
        if gap_ms > self.timers().suspended_ms() {
            self.memory.registry.stood_still(tick.began_ms);
            // A deferred fencing has to outlast the extended sessions.
            self.memory.deferred_since_ms = None;
            // Brokers that seem absent may be back already, and need time to send a heartbeat.
            self.memory.safe_mode = SafeMode::at_activation(now.now_ms, self.settings.session_ms);
            events.push(Event::Suspended { gap_ms });
        }
    }

    /// Fences the brokers that were silent for a whole session when the round began, and still are, and those whose fencing
    /// was deferred. A session that ends during a round counts in the next one: this process may have been suspended in
    /// between.
    fn end_sessions(
        &mut self,
        now: &Situation<'_>,
        tick: Tick,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        self.memory.round_began_ms = tick.began_ms;
        let failed = self.failed_brokers(now);
        if self.defers_fencing(now, &failed) {
            return Vec::new();
        }
        events.extend(failed.iter().map(|node| Event::Fenced { node: *node }));
        self.fence_together(now, &failed)
    }

    fn settle_topics(
        &mut self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        let registry = &mut self.memory.registry;
        registry.forget_deleted_topics(now.image);
        let settled = settle_topics(now.image, |topic| {
            registry.holders_have_applied(topic, now.index)
        });
        if settled.reply > 0 {
            events.push(Event::TopicsSettled {
                topics: settled.reply,
            });
        }
        settled.records
    }

    fn grow_topics(&self, now: &Situation<'_>, events: &mut Vec<Event>) -> Vec<MetadataRecord> {
        if self.safe_mode_reason().is_some() {
            return Vec::new();
        }
        let mut records = Vec::new();
        let mut of_users =
            if rest::is_at_rest(self, now) || self.memory.regular.holds(now, &self.settings) {
                Decision::nothing(Vec::new())
            } else {
                follow_moves(now.image, self.settings.isr_min_default)
            };
        // Not in one decision, because both may change the same topic.
        if of_users.records.is_empty() && !rest::is_at_rest(self, now) {
            of_users = grow_topics(now.image);
        }
        for grown in [resize_internal_topics(now.image), of_users] {
            let topics = grown.reply.into_iter();
            events.extend(topics.map(|topic| Event::TopicGrows { topic }));
            records.extend(grown.records);
        }
        records
    }

    fn observe(&mut self, now: &Situation<'_>, events: &mut Vec<Event>) {
        let now_ms = now.now_ms;
        for (node, _) in now.image.brokers() {
            let presence = presence::of(self, now, node);
            let memory = &mut self.memory;
            if presence.standing == Standing::Active {
                memory.active_since.entry(node).or_insert(now_ms);
            } else {
                memory.active_since.remove(&node);
            }
            if presence.standing == Standing::Fenced && presence.session == Session::Ended {
                memory.absent_since.entry(node).or_insert(now_ms);
            } else {
                memory.absent_since.remove(&node);
            }
        }
        let memory = &mut self.memory;
        let is_member = |node: &NodeId| now.image.broker(*node).is_some();
        memory.active_since.retain(|node, _| is_member(node));
        memory.absent_since.retain(|node, _| is_member(node));
        forget_ended(&mut memory.begun, now.image);
        let loads = self.loads(now);
        let safe_mode = &mut self.memory.safe_mode;
        let before = safe_mode.reason();
        safe_mode.observe(now.image, &loads, now_ms);
        let reason = safe_mode.reason();
        if before.is_some() != reason.is_some() {
            events.push(Event::SafeMode { reason });
        }
    }
}
