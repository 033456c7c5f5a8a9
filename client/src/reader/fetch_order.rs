//! Decides which partitions a fetch names, and in which order.
//!
//! A broker fills a response in the order of the request, so the partitions of each broker take turns at its start. The
//! work of both sides grows with the partitions that are named, even if the first few fill the response. So a reader with
//! a backlog in many partitions names only some of them.

use highwater_protocol::ids::NodeId;

use super::state::Key;

/// Maximum number of fetches in flight in one fetch group, so that partitions without new records do not delay others.
const IN_FLIGHT_MAX: usize = 8;

/// A fetch names this many partitions with a backlog, or more if their backlogs are too small to fill a response.
const BACKLOGS: usize = 64;

/// What the partitions of one fetch have in common. A request names the rack for all of its partitions, or for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct FetchGroup {
    pub(super) node: NodeId,
    pub(super) hides_rack: bool,
}

/// The fetches of a reader in one fetch group.
#[derive(Debug, Default)]
pub(super) struct FetchOrder {
    in_flight: usize,
    /// The next fetch begins with this partition, or with the first one after it.
    next: Option<Key>,
    /// A partial fetch is in flight. Its response comes at once, and the omitted partitions wait for it: in fetches of
    /// their own they would exceed the limit of prefetched bytes.
    is_partial: bool,
    /// How often [`BACKLOGS`] is doubled.
    doublings: u32,
}

/// Whether a fetch names all partitions that are due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Whole,
    Partial { first_omitted: Key },
}

/// A partition that is due to be fetched.
pub(super) trait Due {
    fn key(&self) -> Key;
    /// Whether the last response left records of it behind.
    fn has_backlog(&self) -> bool;
}

impl FetchOrder {
    pub(super) const fn may_fetch(&self) -> bool {
        self.in_flight < IN_FLIGHT_MAX && !self.is_partial
    }

    /// Begins a fetch: brings `due`, which is sorted by key, into the order of the request, and removes the partitions
    /// that it omits.
    pub(super) fn begin(&mut self, due: &mut Vec<impl Due>) -> Extent {
        let before = due.partition_point(|one| Some(one.key()) < self.next);
        due.rotate_left(before);
        let mut backlogs = due.iter().enumerate().filter(|(_, one)| one.has_backlog());
        self.in_flight += 1;
        let Some((at, omitted)) = backlogs.nth(BACKLOGS << self.doublings) else {
            return Extent::Whole;
        };
        let first_omitted = omitted.key();
        due.truncate(at);
        self.is_partial = true;
        Extent::Partial { first_omitted }
    }

    /// Ends a fetch. `left_out` is the first partition after the leading one whose records did not all fit into the response.
    pub(super) fn end(&mut self, extent: Extent, left_out: Option<Key>) {
        self.in_flight -= 1;
        if let Extent::Partial { first_omitted } = extent {
            self.is_partial = false;
            self.next = Some(first_omitted);
        }
        if left_out.is_some() {
            self.next = left_out;
            self.doublings = self.doublings.saturating_sub(1);
        } else if extent != Extent::Whole {
            self.doublings += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{PartitionId, TopicId};

    use super::*;

    fn key(partition: u32) -> Key {
        (TopicId::from_bytes([7; 16]), PartitionId::new(partition))
    }

    impl Due for (u32, bool) {
        fn key(&self) -> Key {
            key(self.0)
        }

        fn has_backlog(&self) -> bool {
            self.1
        }
    }

    fn begin(
        turns: &mut FetchOrder,
        due: impl IntoIterator<Item = (u32, bool)>,
    ) -> (Vec<u32>, Extent) {
        let mut due: Vec<_> = due.into_iter().collect();
        let extent = turns.begin(&mut due);
        (due.iter().map(|one| one.0).collect(), extent)
    }

    #[test]
    fn the_next_fetch_starts_at_the_partition_that_did_not_fit_the_last_response() {
        let mut turns = FetchOrder::default();
        let (named, extent) = begin(&mut turns, [0, 1, 2, 3].map(|one| (one, true)));
        assert_eq!((named, extent), (vec![0, 1, 2, 3], Extent::Whole));
        turns.end(extent, Some(key(2)));
        let mut named = |due: &[u32]| begin(&mut turns, due.iter().map(|one| (*one, true))).0;
        assert_eq!(named(&[0, 1, 2, 3]), [2, 3, 0, 1]);
        assert_eq!(named(&[0, 1, 3]), [3, 0, 1]);
        assert_eq!(named(&[0, 1]), [0, 1]);
    }

    #[test]
    fn a_reader_fetches_a_large_set_of_partitions_in_round_robin_subsets() {
        let mut turns = FetchOrder::default();
        let due = || (0..300).map(|one| (one, one % 2 == 0));
        let (named, extent) = begin(&mut turns, due());
        assert_eq!(named, Vec::from_iter(0..128));
        assert!(!turns.may_fetch());
        turns.end(extent, None);
        assert!(turns.may_fetch());
        let (named, extent) = begin(&mut turns, due());
        assert_eq!(named, Vec::from_iter((128..300).chain(0..84)));
        turns.end(extent, Some(key(140)));
        assert_eq!(begin(&mut turns, due()).0, Vec::from_iter(140..268));
    }

    #[test]
    fn a_fetch_includes_every_partition_when_only_a_few_have_a_backlog() {
        let (named, extent) = begin(
            &mut FetchOrder::default(),
            (0..1000).map(|one| (one, one < 64)),
        );
        assert_eq!((named.len(), extent), (1000, Extent::Whole));
    }
}
