//! The consumers of the demo's group: who reads what, and who takes over from one that is killed.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

use highwater_verify::MemberState;

/// The consumers of a group.
#[derive(Debug, Default)]
pub(crate) struct Consumers {
    now: Vec<MemberState>,
    /// The last time that every partition had a consumer.
    shared: Option<Vec<MemberState>>,
    killed: Option<KilledConsumer>,
}

/// A consumer that was killed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KilledConsumer {
    /// Its number, from 1 on.
    pub(crate) number: usize,
    /// The partitions that it had.
    pub(crate) partitions: BTreeSet<u32>,
    at: Instant,
    /// Time until others had all of them.
    pub(crate) replaced: Option<Duration>,
}

impl Consumers {
    /// Updates the consumers. Returns whether they share the partitions in another way than before.
    pub(crate) fn take(&mut self, now: Vec<MemberState>, partitions: u32) -> bool {
        self.now = now;
        let owned = self.now.iter().map(|consumer| consumer.partitions.len());
        if owned.sum::<usize>() != partitions as usize {
            return false;
        }
        let shares = |consumers: &[MemberState]| -> Vec<(bool, BTreeSet<u32>)> {
            let consumers = consumers.iter();
            consumers.map(|c| (c.is_up, c.partitions.clone())).collect()
        };
        let before = self.shared.replace(self.now.clone());
        if before.is_some_and(|before| shares(&before) == shares(&self.now)) {
            return false;
        }
        if let Some(killed) = &mut self.killed
            && !self.now[killed.number - 1].is_up
        {
            killed.replaced.get_or_insert(killed.at.elapsed());
        }
        true
    }

    /// Whether each consumer has had a share of the partitions. The first one may have all of them for a moment.
    pub(crate) fn have_shared(&self) -> bool {
        let shared = self.shared.as_ref();
        shared.is_some_and(|all| all.iter().all(|one| !one.partitions.is_empty()))
    }

    /// The consumer with this number, from 1 on, is killed.
    pub(crate) fn kill(&mut self, number: usize) -> &KilledConsumer {
        let consumer = self.now.get(number - 1);
        self.killed.insert(KilledConsumer {
            number,
            partitions: consumer.map_or_else(BTreeSet::new, |c| c.partitions.clone()),
            at: Instant::now(),
            replaced: None,
        })
    }

    /// The consumer that was killed.
    pub(crate) fn killed(&self) -> Option<&KilledConsumer> {
        self.killed.as_ref()
    }
}

/// For example `1 reads 0,3; 2 is dead; 3 reads 1,2`.
impl fmt::Display for Consumers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, consumer) in (1..).zip(&self.now) {
            let separator = if number == 1 { "" } else { "; " };
            write!(f, "{separator}{number} ")?;
            let partitions = consumer.partitions.iter().map(ToString::to_string);
            let partitions: Vec<_> = partitions.collect();
            match (consumer.is_up, partitions.is_empty()) {
                (false, _) => write!(f, "is dead")?,
                (true, true) => write!(f, "waits")?,
                (true, false) => write!(f, "reads {}", partitions.join(","))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumer(is_up: bool, partitions: &[u32]) -> MemberState {
        MemberState {
            is_up,
            partitions: partitions.iter().copied().collect(),
            handled: 0,
        }
    }

    #[test]
    fn the_demo_detects_when_the_partitions_of_a_killed_consumer_are_reassigned() {
        let mut consumers = Consumers::default();
        assert!(!consumers.take(vec![consumer(true, &[0]), consumer(true, &[])], 2));
        assert!(!consumers.have_shared());
        assert!(consumers.take(vec![consumer(true, &[0, 1]), consumer(true, &[])], 2));
        assert!(!consumers.have_shared());
        assert!(consumers.take(vec![consumer(true, &[0]), consumer(true, &[1])], 2));
        assert!(consumers.have_shared());
        assert_eq!(consumers.to_string(), "1 reads 0; 2 reads 1");
        assert_eq!(consumers.kill(2).partitions, BTreeSet::from([1]));
        // Its end is noticed a little later.
        assert!(!consumers.take(vec![consumer(true, &[0]), consumer(true, &[1])], 2));
        assert!(!consumers.take(vec![consumer(true, &[0]), consumer(false, &[])], 2));
        assert_eq!(consumers.killed().unwrap().replaced, None);
        assert_eq!(consumers.to_string(), "1 reads 0; 2 is dead");
        assert!(consumers.take(vec![consumer(true, &[0, 1]), consumer(false, &[])], 2));
        assert!(consumers.killed().unwrap().replaced.is_some());
    }
}
