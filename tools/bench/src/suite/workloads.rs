//! The fixed set of workloads, and which of them a run takes.

use anyhow::{Result, ensure};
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
const LONE: Shape = Shape {
    partitions: 1,
    batch_records: 1,
    in_flight: 1,
    ..SMALL
};

#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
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

pub(super) const WORKLOADS: [Workload; 12] = [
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
];

/// The named workloads, or else all that suit the cluster. `brokers` is the size of the user's cluster, which gets
/// thousands of topics only on request.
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
        let is_intrusive = brokers.is_some() && matches!(workload.kind, Kind::Topics { .. });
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
        assert_eq!([None, Some(3), Some(1)].map(chosen), [12, 10, 7]);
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
