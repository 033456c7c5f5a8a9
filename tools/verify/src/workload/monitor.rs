//! The progress of a running workload.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Shared;
use crate::event::Moment;

/// Progress of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Records acknowledged.
    pub acked: u64,
    /// Records in doubt.
    pub in_doubt: u64,
    /// Records refused.
    pub refused: u64,
    /// Records that readers got, each reader counted.
    pub read: u64,
    /// Copies that readers got, each reader counted.
    pub copied: u64,
    /// Longest time since the last acknowledgement, over all partitions.
    pub silent_for: Duration,
}

/// A member of the workload's consumer group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberState {
    /// Whether it is in the group, or tries to join.
    pub is_up: bool,
    /// The partitions that it owns.
    pub partitions: BTreeSet<u32>,
    /// Records that it has handled, in all of its lives.
    pub handled: u64,
}

/// Shows the progress of a running workload.
#[derive(Debug, Clone)]
pub struct Monitor(pub(super) Arc<Shared>);

impl Monitor {
    /// Progress so far.
    #[must_use]
    pub fn state(&self) -> Progress {
        let silent = (0..self.0.plan.partitions).map(|partition| self.silent_for(partition));
        Progress {
            acked: self.0.acked.load(Ordering::Relaxed),
            in_doubt: self.0.in_doubt.load(Ordering::Relaxed),
            refused: self.0.refused.load(Ordering::Relaxed),
            read: self.0.read.load(Ordering::Relaxed),
            copied: self.0.copied.load(Ordering::Relaxed),
            silent_for: silent.max().unwrap_or_default(),
        }
    }

    /// Records that readers in racks got from followers so far, each reader counted.
    #[must_use]
    pub fn read_from_followers(&self) -> u64 {
        self.0.read_from_followers.load(Ordering::Relaxed)
    }

    /// The members of the consumer group.
    #[must_use]
    pub fn members(&self) -> Vec<MemberState> {
        let readers = self.0.plan.group.as_ref().map_or(0, |group| group.members);
        let slots = self.0.members.iter().take(readers as usize);
        slots.map(|slot| slot.state.lock().clone()).collect()
    }

    /// Records acknowledged in a partition so far; 0 if the workload does not write to it.
    #[must_use]
    pub fn acked_in(&self, partition: u32) -> u64 {
        let acked = self.0.acked_in.get(partition as usize);
        acked.map_or(0, |acked| acked.load(Ordering::Relaxed))
    }

    /// Time since the last acknowledgement in a partition; zero if the workload does not write to
    /// it.
    #[must_use]
    pub fn silent_for(&self, partition: u32) -> Duration {
        let last = self.0.last_ack.get(partition as usize);
        let last = last.map(|at| Moment::from_ns(at.load(Ordering::Relaxed)));
        last.map_or(Duration::ZERO, |last| self.0.recorder.now().since(last))
    }
}
