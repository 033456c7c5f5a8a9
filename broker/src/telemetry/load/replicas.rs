//! Sizes, offsets and rates of the topics and replicas on this broker.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{FollowerLag, LoadDetail, ReplicaLoad, TopicLoad};
use highwater_replica::key::Key;
use highwater_replica::partition::{Partition, Traffic};

/// The traffic of replicas at one moment. Replicas without any are left out.
#[derive(Debug, Default)]
pub(super) struct Marks(HashMap<Key, Traffic>);

impl Marks {
    fn since(&self, partition: &Partition, now: Traffic) -> Traffic {
        now.since(self.0.get(&partition.key()).copied().unwrap_or_default())
    }
}

/// Sums over all replicas.
#[derive(Debug, Default)]
pub(super) struct Census {
    pub(super) leaders: u32,
    pub(super) log_bytes: u64,
    /// Since the marks, and without the internal topics, which only coordinators write.
    pub(super) produced_records: u64,
    pub(super) produced_batches: u64,
}

impl Census {
    pub(super) fn take(online: &[Arc<Partition>], marks: &Marks) -> Self {
        let mut census = Self::default();
        for partition in online {
            census.add(partition, marks);
        }
        census
    }

    /// Also returns the marks of this moment, so that every append is counted in exactly one step.
    pub(super) fn with_marks(online: &[Arc<Partition>], marks: &Marks) -> (Self, Marks) {
        let (mut census, mut next) = (Self::default(), Marks::default());
        for partition in online {
            let traffic = census.add(partition, marks);
            if traffic != Traffic::default() {
                next.0.insert(partition.key(), traffic);
            }
        }
        (census, next)
    }

    fn add(&mut self, partition: &Partition, marks: &Marks) -> Traffic {
        let now = partition.traffic();
        self.leaders += u32::from(partition.leads_in().is_some());
        self.log_bytes += partition.log().size_bytes();
        if now.produced_batches > 0 && !is_internal(partition.topic().as_str()) {
            let new = marks.since(partition, now);
            self.produced_records += new.produced_records;
            self.produced_batches += new.produced_batches;
        }
        now
    }
}

/// The topics of these replicas by name, with their rates since marks of this age.
pub(super) fn topics(
    mut online: Vec<Arc<Partition>>,
    (marks, age): (&Marks, Duration),
    detail: LoadDetail,
    only: Option<&[String]>,
) -> Vec<TopicLoad> {
    if let Some(only) = only {
        let only: HashSet<&str> = only.iter().map(String::as_str).collect();
        online.retain(|partition| only.contains(partition.topic().as_str()));
    }
    online.sort_unstable_by(|a, b| (a.topic(), a.partition()).cmp(&(b.topic(), b.partition())));
    let rate = |count: u64| (count as f64 / age.as_secs_f64().max(0.001)).ceil() as u64;
    let topics = online.chunk_by(|a, b| a.topic() == b.topic());
    let topics = topics.map(|partitions| {
        let mut topic = TopicLoad {
            name: partitions[0].topic().as_str().to_owned(),
            size_bytes: 0,
            leaders: 0,
            led_bytes: 0,
            led_records: 0,
            produced_bytes_per_second: 0,
            produced_records_per_second: 0,
            produced_batches_per_second: 0,
            replicas: Vec::new(),
        };
        let (mut bytes, mut records, mut batches) = (0, 0, 0);
        for partition in partitions {
            let new = marks.since(partition, partition.traffic());
            bytes += new.produced_bytes;
            records += new.produced_records;
            batches += new.produced_batches;
            let log = partition.log();
            // In this order, so that appends in between cannot put the high watermark beyond the end.
            let (log_start, high_watermark, log_end) =
                (partition.log_start(), partition.high_watermark(), log.end());
            let (size_bytes, is_leader) = (log.size_bytes(), partition.leads_in().is_some());
            topic.size_bytes += size_bytes;
            if is_leader {
                topic.leaders += 1;
                topic.led_bytes += partition.retained_bytes();
                topic.led_records += high_watermark.records_since(log_start);
            }
            if detail == LoadDetail::Replicas {
                topic.replicas.push(ReplicaLoad {
                    partition: partition.partition(),
                    is_leader,
                    log_start,
                    high_watermark,
                    log_end,
                    size_bytes,
                    written_bytes_per_second: rate(new.produced_bytes + new.replicated_bytes),
                    produced_records_per_second: rate(new.produced_records),
                    followers: followers(partition),
                });
            }
        }
        topic.produced_bytes_per_second = rate(bytes);
        topic.produced_records_per_second = rate(records);
        topic.produced_batches_per_second = rate(batches);
        topic
    });
    topics.collect()
}

fn followers(partition: &Partition) -> Vec<FollowerLag> {
    let lags = partition.follower_lags().into_iter();
    let lags = lags.map(|(node_id, lag_records)| FollowerLag {
        node_id,
        lag_records,
    });
    lags.collect()
}
