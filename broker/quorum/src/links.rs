//! The leader's links to the other nodes: time limits and sizes of its messages, and the warning about a slow link.
//!
//! Everything to a node shares one connection, so a message that takes long holds up the heartbeats after it. Entries
//! and snapshots are therefore sent in parts whose size follows the speed of the link.
//!
//! A single entry, which has at most 8 MiB, is never split. If it takes longer than an election timeout to reach a majority, the
//! leader may be replaced. A response counts from the time at which its request was sent, so a slow link never extends a lease.
//!
//! `docs/operating/FORMING.md` has the limit on the round trip between voters.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol::ids::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::timers;

/// Size of the first part, and of the part after a failure.
pub(super) const PART_BYTES_MIN: usize = 8 << 10;
const PART_BYTES_MAX: usize = 1 << 20;

/// The growth from one part to the next is limited, because a traffic shaper lets a short burst pass at full speed.
const GROWTH_MAX: u128 = 4;

/// Time limits allow for a link as narrow as this. A broker closes connections that are slower.
const BYTES_PER_SECOND_MIN: u64 = 16 << 10;

/// A link is slow after this many long round trips in a row. A single one may have waited for a disk.
const SLOW_IN_A_ROW: u32 = 10;

/// Shortest time between two warnings about a node.
const WARNING_PAUSE: Duration = Duration::from_secs(600);

/// What the leader knows about its links.
#[derive(Debug)]
pub(super) struct Links {
    election_timeout: Duration,
    /// In order, so that a seed of the simulation repeats its run.
    by_node: Mutex<BTreeMap<NodeId, Link>>,
}

#[derive(Debug, Default)]
struct Link {
    /// Messages that wait for a response, and when the latest message was sent.
    in_flight: usize,
    sent: Option<Instant>,
    slow_in_a_row: u32,
    warned: Option<Instant>,
}

/// Counts a message as waiting for its response, until it is dropped.
pub(super) struct InFlight<'a> {
    links: &'a Links,
    node: NodeId,
    was_first: bool,
}

impl InFlight<'_> {
    /// Whether no earlier message awaited its response. Only then does the time of this one measure the link.
    pub(super) const fn was_first(&self) -> bool {
        self.was_first
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some(link) = self.links.by_node.lock().get_mut(&self.node) {
            link.in_flight -= 1;
        }
    }
}

impl Links {
    pub(super) fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            by_node: Mutex::default(),
        }
    }

    /// The time limit of a message with this much payload. It is generous, because sending again is never faster: the
    /// copy would queue after the original. The transport closes a connection that has fallen silent.
    pub(super) fn time_limit(&self, bytes: usize) -> Duration {
        let transfer = Duration::from_millis(bytes as u64 * 1000 / BYTES_PER_SECOND_MIN);
        timers::message_limit(self.election_timeout) + transfer
    }

    /// The size of the next part, after one of `bytes` was answered in `took`.
    pub(super) fn next_part_bytes(&self, bytes: usize, took: Duration) -> usize {
        let (bytes, wanted) = (bytes as u128, timers::part_time(self.election_timeout));
        let fitting = bytes * wanted.as_micros() / took.as_micros().max(1);
        let next = fitting.min(bytes * GROWTH_MAX);
        next.clamp(PART_BYTES_MIN as u128, PART_BYTES_MAX as u128) as usize
    }

    /// Records that a message is sent to a node now.
    pub(super) fn send(&self, node: NodeId) -> InFlight<'_> {
        let mut by_node = self.by_node.lock();
        let link = by_node.entry(node).or_default();
        link.in_flight += 1;
        link.sent = Some(Instant::now());
        InFlight {
            links: self,
            node,
            was_first: link.in_flight == 1,
        }
    }

    /// The nodes that owe a response, and to which nothing was sent within `time`.
    pub(super) fn awaited_for(&self, time: Duration) -> Vec<NodeId> {
        let is_awaited = |link: &Link| {
            link.in_flight > 0 && link.sent.is_some_and(|sent| sent.elapsed() >= time)
        };
        let by_node = self.by_node.lock();
        let awaited = by_node.iter().filter(|(_, link)| is_awaited(link));
        awaited.map(|(node, _)| *node).collect()
    }

    /// Records the round trip of a message without payload, and warns if the link is near the limit.
    pub(super) fn note_round_trip(&self, node: NodeId, took: Duration) {
        let limit = timers::round_trip_max(self.election_timeout);
        let mut by_node = self.by_node.lock();
        let link = by_node.entry(node).or_default();
        let is_due = link.is_warning_due(took, limit, Instant::now());
        drop(by_node);
        if is_due {
            warn!(
                %node,
                round_trip_ms = took.as_millis() as u64,
                limit_ms = limit.as_millis() as u64,
                "slow link: the round trip to this node is near or above the limit for elections of the metadata quorum, \
                 which is half of `cluster.election.timeout`; raise that setting on all brokers"
            );
        }
    }
}

impl Link {
    fn is_warning_due(&mut self, took: Duration, limit: Duration, now: Instant) -> bool {
        let is_slow = took >= limit * 2 / 3;
        self.slow_in_a_row = match is_slow {
            true => self.slow_in_a_row.saturating_add(1),
            false => 0,
        };
        let is_due = self.slow_in_a_row >= SLOW_IN_A_ROW
            && self.warned.is_none_or(|at| now - at >= WARNING_PAUSE);
        if is_due {
            self.warned = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The times that the parts of 4 MiB take over a link, with the default election timeout.
    fn transfer(round_trip_ms: u64, bytes_per_second: u64) -> Vec<Duration> {
        let links = Links::new(SECOND);
        let (mut times, mut sent, mut part) = (Vec::new(), 0, PART_BYTES_MIN);
        while sent < 4 << 20 {
            let took = Duration::from_millis(round_trip_ms + part as u64 * 1000 / bytes_per_second);
            assert!(took < links.time_limit(part));
            times.push(took);
            sent += part;
            part = links.next_part_bytes(part, took);
        }
        times
    }

    #[test]
    fn raft_data_is_sent_in_chunks_small_enough_to_arrive_within_an_election_timeout() {
        for round_trip_ms in [0, 1, 160, 300, 499] {
            for bytes_per_second in [32 << 10, 64 << 10, 1 << 20, 1 << 30] {
                let times = transfer(round_trip_ms, bytes_per_second);
                let longest = times.into_iter().max().unwrap();
                assert!(longest <= SECOND * 3 / 4, "{longest:?}");
            }
        }
    }

    #[test]
    fn the_replication_chunk_size_adapts_to_the_bandwidth_of_the_link() {
        assert_eq!(transfer(1, 1 << 30).len(), 8);
        assert!(transfer(300, 1 << 30).len() <= 11);
        let links = Links::new(SECOND);
        assert_eq!(links.next_part_bytes(1_000_000, SECOND * 6), 100_000);
        assert_eq!(links.next_part_bytes(0, Duration::ZERO), PART_BYTES_MIN);
    }

    #[test]
    fn slow_link_warnings_need_consecutive_slow_round_trips_and_are_rate_limited() {
        let (mut link, now) = (Link::default(), Instant::now());
        let mut warnings = |round_trip_ms, count, at| {
            let took = Duration::from_millis(round_trip_ms);
            let due = (0..count)
                .filter(|_| link.is_warning_due(took, timers::round_trip_max(SECOND), at));
            due.count()
        };
        assert_eq!(warnings(5_000, SLOW_IN_A_ROW - 1, now), 0);
        assert_eq!(warnings(330, 100, now), 0);
        assert_eq!(warnings(340, SLOW_IN_A_ROW - 1, now), 0);
        assert_eq!(warnings(340, 100, now), 1);
        assert_eq!(warnings(340, 100, now + WARNING_PAUSE), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_is_reported_as_unresponsive_only_while_a_response_from_it_is_overdue() {
        let (links, node) = (Links::new(SECOND), NodeId::new(2));
        let in_flight = links.send(node);
        assert!(links.awaited_for(SECOND).is_empty());
        tokio::time::advance(SECOND).await;
        assert_eq!(links.awaited_for(SECOND), [node]);
        drop(in_flight);
        assert!(links.awaited_for(SECOND).is_empty());
    }
}
