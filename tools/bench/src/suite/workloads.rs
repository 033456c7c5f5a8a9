//! The fixed set of workloads, and which of them a run takes.

use std::time::Duration;

use anyhow::{Result, ensure};
use highwater_protocol::compression::Compression;
use highwater_terminal::output::count;

/// The length of a key: a partition and an offset.
const KEY_BYTES: u64 = 16;

/// How a producer fills its requests.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) partitions: usize,
    /// Most batches in a request, each for another partition.
    pub(super) request_batches: usize,
    pub(super) batch_records: u64,
    pub(super) value_bytes: u64,
    pub(super) has_keys: bool,
    /// Most requests in flight to one broker.
    pub(super) in_flight: usize,
}

impl Shape {
    /// The bytes of key and value.
    pub(super) const fn record_bytes(&self) -> u64 {
        self.value_bytes + if self.has_keys { KEY_BYTES } else { 0 }
    }
}

/// librdkafka with `batch.size=16384`. It sends each batch in a request of its own.
const SMALL: Shape = Shape {
    partitions: 6,
    request_batches: 1,
    batch_records: 15,
    value_bytes: 1024,
    has_keys: false,
    in_flight: 5,
};
/// Just below Kafka's default for `max.message.bytes`.
pub(super) const LARGE: Shape = Shape {
    batch_records: 1000,
    ..SMALL
};
const MANY: Shape = Shape {
    partitions: 100,
    request_batches: 100,
    batch_records: 1,
    ..SMALL
};
/// Java's producer with its defaults: keys fill a batch of 16 KiB for every partition, and a request takes them all.
const KEYED: Shape = Shape {
    partitions: 24,
    request_batches: 24,
    batch_records: 128,
    value_bytes: 100,
    has_keys: true,
    ..SMALL
};
pub(super) const LONE: Shape = Shape {
    partitions: 1,
    batch_records: 1,
    in_flight: 1,
    ..SMALL
};

/// What the senders of a crowd do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    Produce,
    /// They produce, first without the readers and then with them.
    FanOut,
    /// Each commits offsets for a group of its own.
    Commit,
    /// They send one request when the run is over.
    Idle,
}

/// Many clients, each with a connection of its own.
#[derive(Debug, Clone, Copy)]
pub(super) struct Crowd {
    pub(super) activity: Activity,
    pub(super) senders: usize,
    /// The time between two requests of a sender. Without one, it sends as fast as it is answered.
    pub(super) interval: Option<Duration>,
    /// At most as many as there are senders.
    pub(super) partitions: usize,
    /// The readers of each partition.
    pub(super) readers: usize,
    pub(super) batch_records: u64,
    pub(super) compression: Compression,
}

impl Crowd {
    pub(super) const fn connections(&self) -> usize {
        self.senders + self.readers * self.partitions
    }

    /// Applies `--clients`.
    pub(super) fn resize(&mut self, clients: usize) {
        match self.activity {
            Activity::FanOut => self.readers = clients,
            _ => self.senders = clients,
        }
        self.partitions = self.partitions.min(self.senders);
    }
}

const FLEET: Crowd = Crowd {
    activity: Activity::Produce,
    senders: 2000,
    interval: Some(Duration::from_millis(400)),
    partitions: 24,
    readers: 1,
    batch_records: 1,
    compression: Compression::None,
};
const FAN_OUT: Crowd = Crowd {
    activity: Activity::FanOut,
    senders: 1,
    interval: Some(Duration::from_millis(20)),
    partitions: 1,
    readers: 500,
    ..FLEET
};
const GROUPS: Crowd = Crowd {
    activity: Activity::Commit,
    senders: 1000,
    interval: Some(Duration::from_millis(200)),
    partitions: 1,
    readers: 0,
    ..FLEET
};
const LZ4: Crowd = Crowd {
    activity: Activity::Produce,
    senders: 24,
    interval: None,
    partitions: 6,
    readers: 0,
    batch_records: 128,
    compression: Compression::Lz4,
};
const ZSTD: Crowd = Crowd {
    compression: Compression::Zstd,
    ..LZ4
};
const IDLE: Crowd = Crowd {
    activity: Activity::Idle,
    senders: 10_000,
    interval: None,
    ..GROUPS
};

#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    /// Runs many clients against a bare server, and then against the brokers.
    Crowd(Crowd),
    /// Writes as fast as the brokers acknowledge.
    Produce(Shape),
    /// Reads a topic that was filled with [`LARGE`] batches.
    Consume,
    /// Writes [`LARGE`] batches at a fixed rate, with retention and a reader far behind.
    Sustained,
    /// Creates `--topics` topics, divided by this.
    Topics { divisor: u32 },
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) replicas: u16,
    pub(super) kind: Kind,
}

const fn workload(name: &'static str, replicas: u16, kind: Kind) -> Workload {
    Workload {
        name,
        replicas,
        kind,
    }
}

pub(super) const FEW_TOPICS: &str = "few-topics";
pub(super) const MANY_TOPICS: &str = "many-topics";

pub(super) const WORKLOADS: [Workload; 18] = [
    workload("small-batches", 1, Kind::Produce(SMALL)),
    workload("large-batches", 1, Kind::Produce(LARGE)),
    workload("many-partitions", 1, Kind::Produce(MANY)),
    workload("keyed", 1, Kind::Produce(KEYED)),
    workload("lone", 1, Kind::Produce(LONE)),
    workload("consume", 1, Kind::Consume),
    workload("small-batches-r3", 3, Kind::Produce(SMALL)),
    workload("large-batches-r3", 3, Kind::Produce(LARGE)),
    workload("lone-r3", 3, Kind::Produce(LONE)),
    workload("sustained", 1, Kind::Sustained),
    workload(FEW_TOPICS, 1, Kind::Topics { divisor: 10 }),
    workload(MANY_TOPICS, 1, Kind::Topics { divisor: 1 }),
    workload("fleet", 1, Kind::Crowd(FLEET)),
    workload("fan-out", 1, Kind::Crowd(FAN_OUT)),
    workload("many-groups", 1, Kind::Crowd(GROUPS)),
    workload("compressed-lz4", 1, Kind::Crowd(LZ4)),
    workload("compressed-zstd", 1, Kind::Crowd(ZSTD)),
    workload("idle-connections", 1, Kind::Crowd(IDLE)),
];

/// The named workloads, or else all that suit the cluster. `brokers` is the size of the user's cluster, which gets
/// crowds and thousands of topics only on request.
pub(super) fn choose(names: &[String], brokers: Option<usize>) -> Result<Vec<Workload>> {
    let mut chosen = Vec::new();
    for workload in WORKLOADS {
        let is_named = names.iter().any(|name| name == workload.name);
        let fits = brokers.is_none_or(|brokers| brokers >= usize::from(workload.replicas));
        ensure!(
            fits || !is_named,
            "{} needs {} brokers, but the cluster has {}",
            workload.name,
            workload.replicas,
            count(brokers.unwrap_or(0) as u64, "broker")
        );
        let is_intrusive =
            brokers.is_some() && matches!(workload.kind, Kind::Topics { .. } | Kind::Crowd(_));
        if is_named || (names.is_empty() && fits && !is_intrusive) {
            chosen.push(workload);
        }
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_workloads_depend_on_the_number_of_brokers() {
        let chosen = |brokers| choose(&[], brokers).unwrap().len();
        assert_eq!([None, Some(3), Some(1)].map(chosen), [18, 10, 7]);
    }

    #[test]
    fn a_benchmark_workload_is_refused_if_it_needs_more_brokers_than_the_cluster_has() {
        let chosen = choose(&[MANY_TOPICS.to_owned()], Some(1)).unwrap();
        assert_eq!((chosen.len(), chosen[0].name), (1, MANY_TOPICS));
        let refused = choose(&["lone-r3".to_owned()], Some(1)).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "lone-r3 needs 3 brokers, but the cluster has 1 broker"
        );
    }
}
