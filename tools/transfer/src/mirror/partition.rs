//! What the tasks of a job know about a topic and its partitions. No I/O.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use highwater_client::{LeaderEpoch, PartitionName, Timestamp, TopicDescription};
use tokio::time::Instant;
use uuid::Uuid;

use super::checkpoint::{Checkpoint, Stored};
use super::settings::{Applied, SourceSettings};
use crate::exit::Failure;

#[derive(Debug)]
pub(super) struct Topic {
    /// The copy, with the partitions that it had at first.
    pub(super) target: TopicDescription,
    pub(super) mirror_id: u64,
    /// Nil before Kafka 2.8.
    pub(super) source_id: Uuid,
    pub(super) adopted: Instant,
    /// The settings of the source that the copy has got, or has refused.
    pub(super) settings: RefCell<SourceSettings>,
    /// `None` if the checkpoints of the last run have expired.
    pub(super) applied: RefCell<Option<Applied>>,
    /// How many partitions the copy is known to have.
    pub(super) partitions: Cell<usize>,
}

impl Topic {
    /// How requests name the copy.
    pub(super) const fn copy(&self) -> (&TopicDescription, u64) {
        (&self.target, self.mirror_id)
    }

    pub(super) fn stored(&self, checkpoint: Checkpoint) -> Stored {
        let applied = self.applied.borrow().clone();
        Stored {
            checkpoint,
            applied,
        }
    }
}

/// The leader of a partition in the source.
#[derive(Debug, Clone)]
pub(super) struct Leader {
    pub(super) address: String,
    pub(super) epoch: i32,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) name: PartitionName,
    pub(super) topic: Rc<Topic>,
    pub(super) leader: RefCell<Option<Leader>>,
    pub(super) standing: RefCell<Standing>,
}

/// How far a copy is.
#[derive(Debug, Default)]
pub(super) struct Standing {
    /// The end of the copy, once the source has confirmed it.
    pub(super) copied: Option<u64>,
    /// The high watermark of the source when the job first asked for it.
    pub(super) goal: Option<u64>,
    pub(super) source_start: u64,
    /// The highest high watermark that the source has reported.
    pub(super) source_end: u64,
    pub(super) checkpoint: Option<Checkpoint>,
    /// A last stable offset of the source that the copy has yet to reach, and when it was seen.
    milestone: Option<(u64, Timestamp)>,
    /// Why the copy does not advance, and since when.
    pub(super) obstacle: Option<(Failure, Instant)>,
    /// A job that ends has waited for too long.
    pub(super) is_given_up: bool,
}

impl Standing {
    pub(super) fn new(checkpoint: Option<Checkpoint>) -> Self {
        Self {
            checkpoint,
            ..Self::default()
        }
    }

    pub(super) fn has_reached_goal(&self) -> bool {
        self.goal.is_some() && self.copied >= self.goal
    }

    /// The offsets of the source that are not copied.
    pub(super) fn lag(&self) -> u64 {
        let next = self.copied.unwrap_or(0).max(self.source_start);
        self.source_end.saturating_sub(next)
    }

    /// An obstacle with the same code as the last one continues it.
    pub(super) fn hinder(&mut self, failure: Failure) {
        let last = self.obstacle.take();
        let last = last.filter(|(last, _)| last.code == failure.code);
        self.obstacle = Some((failure, last.map_or_else(Instant::now, |(_, since)| since)));
    }

    /// The copy has reached `end`, with a response for which the source was at `seen`.
    pub(super) fn on_copied(
        &mut self,
        end: u64,
        epoch: Option<LeaderEpoch>,
        seen: (u64, Timestamp),
    ) {
        self.copied = Some(end);
        let Some(checkpoint) = &mut self.checkpoint else {
            return;
        };
        checkpoint.stop = None;
        if epoch.is_some() {
            (checkpoint.offset, checkpoint.epoch) = (end, epoch);
        }
        for (offset, at) in self.milestone.take().into_iter().chain([seen]) {
            if end >= offset {
                checkpoint.current_at = at;
            } else if self.milestone.is_none() {
                self.milestone = Some((offset, at));
            }
        }
    }

    /// Whether the source may have removed tombstones that the copy needs.
    pub(super) fn may_miss_tombstones(&self, retention: Duration, now: Timestamp) -> bool {
        self.checkpoint.is_some_and(|checkpoint| {
            let age = now.millis().saturating_sub(checkpoint.current_at.millis());
            u64::try_from(age).is_ok_and(|age| Duration::from_millis(age) > retention)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_detects_that_it_lags_far_enough_behind_its_source_to_miss_tombstones() {
        let at = Timestamp::from_millis;
        let mut standing = Standing::new(Some(Checkpoint {
            offset: 0,
            epoch: None,
            current_at: at(0),
            stop: None,
        }));
        let is_late = |standing: &Standing, now| {
            standing.may_miss_tombstones(Duration::from_millis(100), at(now))
        };
        standing.on_copied(5, None, (10, at(50)));
        standing.on_copied(9, None, (20, at(90)));
        assert!(!is_late(&standing, 100) && is_late(&standing, 101));
        standing.on_copied(10, None, (30, at(95)));
        assert!(!is_late(&standing, 150) && is_late(&standing, 151));
        standing.on_copied(40, None, (40, at(120)));
        assert!(!is_late(&standing, 220) && is_late(&standing, 221));
    }
}
