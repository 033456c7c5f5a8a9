//! The plans with a queue.

use highwater_protocol::messages::ConfigChange;
use highwater_storage::io::sim_disk::Dice;

use super::tiers::pick;
use super::{Cleaning, Coordinated, Plan, TopicPlan};
use crate::cluster::topic_name;

/// What removes jobs from the log faster than the workers finish them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remover {
    Retention,
    Compaction,
}

/// A queue that reads the first topic. The second one takes its dead letters.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueuePlan {
    pub(crate) workers: usize,
    pub(crate) attempts: u16,
    pub(crate) is_ordered: bool,
    pub(crate) reads_committed: bool,
    pub(crate) has_dead_letters: bool,
    /// Batches have many small records, so that the state has several pages.
    pub(crate) is_wide: bool,
    /// The coordinator has capacity for only a few dozen unfinished records.
    pub(crate) is_cramped: bool,
    /// Operators also give up records of the coordinator.
    pub(crate) loses_state: bool,
    /// With one, the workers also take breaks.
    pub(crate) remover: Option<Remover>,
    /// The brokers' default retention is shorter than a job may wait.
    pub(crate) has_holds: bool,
    lease: &'static str,
    backoff: &'static str,
    delay: &'static str,
    leased_max: &'static str,
}

impl QueuePlan {
    pub(crate) fn settings(&self) -> Vec<ConfigChange> {
        let (attempts, dead_letters) = (self.attempts.to_string(), topic_name(1));
        let entries = [
            ("lease", Some(self.lease)),
            ("backoff", Some(self.backoff)),
            ("delay", Some(self.delay)),
            ("leased.max", Some(self.leased_max)),
            ("attempts", Some(attempts.as_str())),
            ("order", self.is_ordered.then_some("key")),
            (
                "isolation",
                (!self.reads_committed).then_some("uncommitted"),
            ),
            (
                "dead.letters",
                self.has_dead_letters.then_some(dead_letters.as_str()),
            ),
        ];
        let change = |(key, value): (&str, Option<&str>)| ConfigChange {
            key: key.to_owned(),
            value: value.map(str::to_owned),
        };
        entries.map(change).into()
    }
}

impl Plan {
    /// The `retention.bytes` of the queue's topic. A tier has its own retention.
    pub(crate) fn retention_bytes(&self) -> Option<u64> {
        (self.queue?.remover == Some(Remover::Retention) && self.tiering.is_none()).then_some(3000)
    }

    pub(crate) fn has_holds(&self) -> bool {
        self.queue.is_some_and(|queue| queue.has_holds)
    }

    pub(super) fn add_queue(&mut self, seed: u64, dice: &mut Dice) {
        // These are not drawn, so that any eight seeds in a row have each remover. A plain run has dead letters, and nothing
        // that keeps the oracle from checking the totals or from telling which remover was at work.
        let (remover, is_plain) = match seed % 8 {
            2 => (Some(Remover::Retention), true),
            3 => (Some(Remover::Compaction), true),
            5 => (Some(Remover::Retention), false),
            7 => (Some(Remover::Compaction), false),
            _ => (None, false),
        };
        if dice.one_in(4) && !is_plain {
            self.add_tiers(dice);
        }
        let has_transactions = dice.one_in(3);
        (self.coordinated, self.coordinated_clients) = match has_transactions {
            true => (Coordinated::Transactions, 2),
            false => (Coordinated::Groups, 0),
        };
        (self.shards, self.readers) = (1, 0);
        self.produce_pause_ms = self.produce_pause_ms.clamp(20, 40);
        let is_unclean = dice.one_in(3) && !is_plain;
        self.add_queue_faults(dice, is_unclean);
        if let Some(remover) = remover {
            self.add_remover(remover, is_plain);
        }
        let is_ordered = dice.one_in(2);
        let is_wide =
            remover.is_none() && !is_ordered && !self.topics[0].is_compacted && dice.one_in(3);
        let queue = QueuePlan {
            workers: pick(dice, &[2, 3, 4]),
            attempts: pick(dice, &[2, 3, 5]),
            is_ordered,
            reads_committed: !dice.one_in(4),
            has_dead_letters: !dice.one_in(4) || is_plain,
            is_wide,
            is_cramped: !has_transactions && !is_wide && dice.one_in(3),
            loses_state: !has_transactions && is_unclean && dice.one_in(3),
            remover,
            has_holds: seed % 8 == 4 && self.tiering.is_none(),
            lease: pick(dice, &["150ms", "400ms"]),
            backoff: pick(dice, &["none", "none", "10ms..100ms"]),
            delay: pick(dice, &["none", "none", "header", "1s"]),
            leased_max: if is_wide {
                "2000"
            } else {
                pick(dice, &["8", "2000"])
            },
        };
        if queue.has_holds {
            self.segment_bytes = self.segment_bytes.min(4096);
        }
        self.topics.truncate(1);
        if queue.has_dead_letters {
            self.topics.push(TopicPlan {
                partitions: 1,
                is_compacted: false,
                ..self.topics[0]
            });
        }
        self.queue = Some(queue);
    }

    fn add_remover(&mut self, remover: Remover, is_plain: bool) {
        self.topics[0].is_compacted = remover == Remover::Compaction;
        match remover {
            Remover::Retention => self.segment_bytes = 4096,
            Remover::Compaction => {
                self.cleaning = Cleaning {
                    pause_ms: self.cleaning.pause_ms.min(10),
                    step_bytes: 1 << 20,
                    lag_max_ms: 50,
                    ..self.cleaning
                };
            }
        }
        let faults = &mut self.faults;
        if is_plain {
            (faults.trim_every, faults.give_up_every, faults.delete_every) = (0, 0, 0);
        } else {
            faults.trim_every = 300;
        }
    }

    /// A verdict needs a leader and a coordinator at once. So brokers fail less often than in other plans, and messages and
    /// leaderships more often.
    fn add_queue_faults(&mut self, dice: &mut Dice, is_unclean: bool) {
        let faults = &mut self.faults;
        faults.delay_ms = faults.delay_ms.min(6);
        faults.sync_ms = faults.sync_ms.min(10);
        faults.metadata_ms = faults.metadata_ms.min(60);
        faults.lost_proposals /= 2;
        let rarer = pick(dice, &[1, 3, 10]);
        for every in [
            &mut faults.crash_every,
            &mut faults.power_every,
            &mut faults.pause_every,
            &mut faults.cut_every,
            &mut faults.delete_every,
        ] {
            *every *= rarer;
        }
        faults.loss = pick(dice, &[2, 10, 20]);
        faults.stale = pick(dice, &[2, 10, 20]);
        faults.duplicates = pick(dice, &[10, 100]);
        faults.election_every = pick(dice, &[60, 200, 600]);
        if is_unclean {
            (faults.strand_every, faults.give_up_every) = (200, 50);
            (self.topics[0].replicas, self.topics[0].isr_min) = (2, 1);
            self.lag_ms = 100;
            self.faulty_ms = 5000;
        }
    }
}
