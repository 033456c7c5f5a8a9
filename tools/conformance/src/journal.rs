//! The behaviour of the client under test, as far as brokers can observe it.

use std::time::{Duration, Instant};

use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset, TopicId};
use highwater_protocol::messages::Acks;
use highwater_protocol::record_batch::ProducerStamp;

/// Most requests of a client in one scenario; a client with more does not pause.
pub(super) const REQUESTS_MAX: usize = 20_000;

/// A batch for the topic `numbers`.
#[derive(Debug, Clone)]
pub(super) struct SentBatch {
    /// Checksum of the batch as the producer wrote it.
    pub(super) crc: u32,
    pub(super) producer: Option<ProducerStamp>,
    pub(super) values: Vec<String>,
}

/// Outcome of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// Appended, whether or not the client got a response.
    Appended,
    /// Refused with an error in the response.
    Refused,
    /// Neither appended nor answered.
    Unanswered,
}

/// One attempt to append to the topic `numbers`.
#[derive(Debug, Clone)]
pub(super) struct Sent {
    /// The broker that received it.
    pub(super) to: NodeId,
    pub(super) acks: Acks,
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) batches: Vec<SentBatch>,
    pub(super) fate: Fate,
}

impl Sent {
    /// The values of all batches.
    pub(super) fn values(&self) -> impl Iterator<Item = &str> {
        let batches = self.batches.iter();
        batches.flat_map(|batch| batch.values.iter().map(String::as_str))
    }

    /// Whether it has a record with this number or a later one.
    pub(super) fn reaches(&self, number: u32) -> bool {
        self.values()
            .any(|value| value.parse::<u32>().is_ok_and(|value| value >= number))
    }
}

/// A fetch from the topic `numbers`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fetched {
    pub(super) topic_id: TopicId,
    pub(super) offset: Offset,
}

#[derive(Debug)]
pub(super) struct Journal {
    started: Instant,
    /// Time of each connection.
    pub(super) connections: Vec<Duration>,
    /// Number of open connections.
    pub(super) open: usize,
    pub(super) requests: usize,
    /// Time of each request that was refused completely or partly.
    pub(super) errors: Vec<Duration>,
    pub(super) sent: Vec<Sent>,
    pub(super) fetched: Vec<Fetched>,
    /// Violations of the protocol, which no scenario allows.
    pub(super) breaches: Vec<String>,
}

impl Journal {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            connections: Vec::new(),
            open: 0,
            requests: 0,
            errors: Vec::new(),
            sent: Vec::new(),
            fetched: Vec::new(),
            breaches: Vec::new(),
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn connected(&mut self) {
        self.connections.push(self.elapsed());
        self.open += 1;
    }

    pub(super) fn refused(&mut self) {
        self.errors.push(self.elapsed());
    }

    /// Records a violation, once for each kind.
    pub(super) fn breach(&mut self, what: impl Into<String>) {
        let what = what.into();
        if !self.breaches.contains(&what) && self.breaches.len() < 20 {
            self.breaches.push(what);
        }
    }

    /// Whether the client sends requests without pausing.
    pub(super) fn is_flooded(&self) -> bool {
        self.requests + self.connections.len() > REQUESTS_MAX
    }
}

/// The maximum number of events within one second.
pub(super) fn most_in_a_second(events: &[Duration]) -> usize {
    let mut first = 0;
    let mut most = 0;
    for (last, event) in events.iter().enumerate() {
        while *event - events[first] > Duration::from_secs(1) {
            first += 1;
        }
        most = most.max(last - first + 1);
    }
    most
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_in_a_second_returns_the_peak_event_count_of_any_one_second_window() {
        let events = [0, 10, 900, 1500, 1600, 1700, 1850, 9000].map(Duration::from_millis);
        assert_eq!(most_in_a_second(&events), 5);
        assert_eq!(most_in_a_second(&[]), 0);
    }
}
