//! Decides who gets the next I/O permit. It is pure.
//!
//! The kinds of work that wait share the bytes by their weights, however many threads each has. Within a kind, the first to come
//! is served first. A kind that does not wait saves nothing up.

use std::collections::VecDeque;

use super::Work;

/// Two kinds must keep pace with the producers. Otherwise the journal fills up, or a replica never catches up.
const KEEPING_PACE_WEIGHT: u64 = 4;

/// The waiters, by kind of work.
#[derive(Debug)]
pub(super) struct Shares<T> {
    kinds: [Kind<T>; Work::ALL.len()],
    /// The value of [`Kind::served`] at which the latest permit was granted.
    served: u64,
}

#[derive(Debug)]
struct Kind<T> {
    waiters: VecDeque<T>,
    /// Its bytes so far, divided by its weight. The kind with the least is next.
    served: u64,
}

impl<T> Default for Shares<T> {
    fn default() -> Self {
        Self {
            kinds: Work::ALL.map(|_| Kind {
                waiters: VecDeque::new(),
                served: 0,
            }),
            served: 0,
        }
    }
}

impl<T> Shares<T> {
    pub(super) fn join(&mut self, work: Work, waiter: T) {
        let kind = &mut self.kinds[work as usize];
        kind.served = kind.served.max(self.served);
        kind.waiters.push_back(waiter);
    }

    pub(super) fn of(&self, work: Work) -> impl Iterator<Item = &T> {
        self.kinds[work as usize].waiters.iter()
    }

    /// The number of waiters.
    pub(super) fn len(&self) -> usize {
        self.kinds.iter().map(|kind| kind.waiters.len()).sum()
    }

    pub(super) fn next(&self) -> Option<&T> {
        let waiting = self.kinds.iter().filter(|kind| !kind.waiters.is_empty());
        waiting.min_by_key(|kind| kind.served)?.waiters.front()
    }

    /// A waiter gets a permit for so many bytes.
    pub(super) fn leave(&mut self, work: Work, is_it: impl Fn(&T) -> bool, bytes: u64) {
        let kind = &mut self.kinds[work as usize];
        if let Some(place) = kind.waiters.iter().position(is_it) {
            kind.waiters.remove(place);
        }
        self.served = self.served.max(kind.served);
        let weight = if matches!(work, Work::WriteBack | Work::CatchUp) {
            KEEPING_PACE_WEIGHT
        } else {
            1
        };
        kind.served += bytes / weight;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Grants permits of these sizes to waiters that always come back. Returns the bytes of each kind.
    fn served(shares: &mut Shares<(Work, u64)>, turns: usize) -> [u64; Work::ALL.len()] {
        let mut bytes = [0; Work::ALL.len()];
        for _ in 0..turns {
            let next = *shares.next().unwrap();
            shares.leave(next.0, |one| *one == next, next.1);
            bytes[next.0 as usize] += next.1;
            shares.join(next.0, next);
        }
        bytes
    }

    #[test]
    fn kinds_of_work_get_equal_bytes_whatever_their_number_of_threads_and_size_of_turns() {
        let mut shares = Shares::default();
        for _ in 0..100 {
            shares.join(Work::History, (Work::History, 400));
        }
        shares.join(Work::Upload, (Work::Upload, 100));
        let bytes = served(&mut shares, 500);
        assert_eq!(bytes[Work::History as usize], 40_000);
        assert_eq!(bytes[Work::Upload as usize], 40_000);
    }

    #[test]
    fn write_back_and_catching_up_get_four_shares_and_starve_no_other_kind() {
        let mut shares = Shares::default();
        let paced = Work::ALL.into_iter().filter(|work| !work.is_urgent());
        for work in paced.clone() {
            shares.join(work, (work, 100));
        }
        let bytes = served(&mut shares, 130);
        for work in paced {
            let keeps_pace = [Work::WriteBack, Work::CatchUp].contains(&work);
            let expected = if keeps_pace { 4000 } else { 1000 };
            assert_eq!(bytes[work as usize], expected, "{work:?}");
        }
    }

    #[test]
    fn a_kind_of_work_that_was_idle_has_saved_nothing_up() {
        let mut shares = Shares::default();
        shares.join(Work::History, (Work::History, 100));
        served(&mut shares, 1000);
        shares.join(Work::Scrub, (Work::Scrub, 100));
        assert_eq!(served(&mut shares, 10)[Work::Scrub as usize], 500);
    }
}
