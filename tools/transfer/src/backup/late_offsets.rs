//! The offsets that transactions have committed after those of the groups were read.
//!
//! A backup that has the records of a transaction needs its offsets, or an application would write those records again. It must not have
//! the offsets of a later one, or the application would skip that work. A coordinator tells only the present offsets, so the right ones
//! come from its log.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{
    Admin, ErrorCode, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicDescription,
};
use highwater_protocol::group_record::{
    GroupRecord, OffsetValue, PendingOffsetValue, TopicPartition,
};
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::record::records_ref;

use super::cut::Committed;
use super::{AT_ONCE, ends};
use crate::exit::Failure;

pub(super) const LOG: &str = InternalTopic::Offsets.name();

/// A group, and a partition that it reads.
type Key = (String, TopicPartition);

/// The ends of the coordinators' logs, by partition. `None` if the user may not know them.
pub(super) type LogEnds = Option<Vec<u64>>;

/// The ends of the coordinators' logs at three moments of a round.
#[derive(Debug)]
pub(super) struct Window {
    /// Before the wait for open transactions. An offset that was pending then is settled before the groups are read.
    pub(super) start: LogEnds,
    /// Before the groups are read.
    pub(super) read: LogEnds,
    /// After the ends of the partitions were looked up. Each transaction in the backup has sent its offsets before.
    pub(super) end: LogEnds,
}

/// The offsets of the transactions that a backup has.
#[derive(Debug, Default)]
pub(super) struct Late {
    pub(super) offsets: BTreeMap<Key, OffsetValue>,
    /// The groups for which no offsets are known to fit the records.
    pub(super) doubtful: BTreeSet<String>,
}

/// An offset that a transaction has committed.
#[derive(Debug)]
struct Commit {
    key: Key,
    producer: ProducerId,
    epoch: ProducerEpoch,
    value: OffsetValue,
    /// The position of its batch in the log, which tells transactions apart.
    batch: u64,
    /// The timestamp of that batch, which is that of the transaction's markers.
    decided: Timestamp,
}

/// Follows the log of one coordinator.
#[derive(Debug, Default)]
struct Shard {
    pending: HashMap<(Key, ProducerId), PendingOffsetValue>,
    commits: Vec<Commit>,
}

fn unless_denied<T>(outcome: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match outcome {
        Err(failure) if failure.code == ErrorCode::NotAuthorized.name() => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// No ends if no group was used yet.
pub(super) async fn log_ends(admin: &Admin) -> Result<LogEnds, Failure> {
    let look_up = async {
        let log = match admin.describe_topic(LOG).await {
            Err(error) if error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Ok(Vec::new());
            }
            log => log?,
        };
        let partitions = log.partitions.iter().map(|one| one.partition);
        let ranges = ends::of_partitions(admin, LOG, partitions).await?;
        Ok::<_, Failure>(ranges.iter().map(|range| range.end).collect())
    };
    unless_denied(look_up.await)
}

/// Reads the logs in a window.
pub(super) struct Search<'a, F> {
    pub(super) admin: &'a Admin,
    /// The last transaction of each producer in the backup.
    pub(super) last: &'a HashMap<ProducerId, Committed>,
    /// Whether the backup has the offsets of a group in a partition.
    pub(super) is_wanted: F,
    /// The time to wait for the end of a transaction.
    pub(super) retry_timeout: Duration,
}

impl<F: Fn(&str, TopicPartition) -> bool> Search<'_, F> {
    /// `None` if the user may not read the logs, or if compaction has removed a part of the window.
    pub(super) async fn run(&self, window: &Window) -> Result<Option<Late>, Failure> {
        let (Some(start), Some(read), Some(end)) = (&window.start, &window.read, &window.end)
        else {
            return Ok(None);
        };
        let of = |ends: &[u64], at: usize| ends.get(at).copied().unwrap_or_default();
        let mut late = Late::default();
        if start == end {
            return Ok(Some(late));
        }
        let log = &self.admin.describe_topic(LOG).await?;
        let reads = stream::iter(log.partitions.iter().enumerate()).map(|(at, one)| {
            self.read(log, one.partition, of(start, at)..of(end, at), of(read, at))
        });
        let shards = reads.buffer_unordered(AT_ONCE).try_collect::<Vec<_>>();
        let Some(shards) = unless_denied(shards.await)? else {
            return Ok(None);
        };
        for shard in shards {
            let Some(shard) = shard else {
                return Ok(None);
            };
            shard.evaluate(self.last, &mut late);
        }
        Ok(Some(late))
    }

    /// Reads on after the span until the transactions that may be in the backup have ended. Those that end before `from` do not count.
    async fn read(
        &self,
        log: &TopicDescription,
        partition: PartitionId,
        span: std::ops::Range<u64>,
        from: u64,
    ) -> Result<Option<Shard>, Failure> {
        let (mut shard, mut next, mut advanced) = (Shard::default(), span.start, Instant::now());
        while next < span.end || shard.awaited(self.last).next().is_some() {
            if advanced.elapsed() > self.retry_timeout {
                return Ok((next >= span.end).then_some(shard));
            }
            let Some(batches) = ends::batches_at(self.admin, log, partition, next).await? else {
                return Ok(None);
            };
            for (header, batch) in batches {
                let base = header.base_offset.get();
                let Some(mut records) = decode(&batch).filter(|_| header.has_every_offset()) else {
                    return Ok(None);
                };
                records.retain(|record| match record {
                    GroupRecord::PendingOffset { value: Some(_), .. } if base >= span.end => false,
                    GroupRecord::PendingOffset { group_id, at, .. }
                    | GroupRecord::Offset { group_id, at, .. } => (self.is_wanted)(group_id, *at),
                    _ => false,
                });
                shard.add(records, base, header.max_timestamp);
                if base < from {
                    shard.commits.clear();
                }
                if base < span.end {
                    advanced = Instant::now();
                }
                next = header.next_offset().get();
            }
        }
        Ok(Some(shard))
    }
}

/// The records of groups in a batch. It can also have those of queues.
fn decode(batch: &Bytes) -> Option<Vec<GroupRecord>> {
    let mut records = Vec::new();
    for record in records_ref(batch).ok()? {
        let record = record.ok()?;
        let key = Bytes::copy_from_slice(record.key.unwrap_or_default());
        let value = record.value.map(Bytes::copy_from_slice);
        records.extend(GroupRecord::decode(&key, value.as_ref()).ok());
    }
    Some(records)
}

impl Shard {
    /// Takes a batch into account. The one that commits a transaction has a copy of each pending offset, and then its tombstone.
    fn add(&mut self, records: Vec<GroupRecord>, batch: u64, decided: Timestamp) {
        let mut copy = None;
        for record in records {
            match record {
                GroupRecord::Offset { value, .. } => copy = value,
                GroupRecord::PendingOffset {
                    group_id,
                    producer_id,
                    at,
                    value,
                } => {
                    let place = ((group_id, at), producer_id);
                    if let Some(value) = value {
                        self.pending.insert(place, value);
                    } else if let Some(pending) = self.pending.remove(&place)
                        && copy.take().as_ref() == Some(&pending.committed)
                    {
                        self.commits.push(Commit {
                            key: place.0,
                            producer: producer_id,
                            epoch: pending.producer_epoch,
                            value: pending.committed,
                            batch,
                            decided,
                        });
                    }
                }
                _ => {}
            }
        }
    }

    /// The groups with a pending offset whose transaction may be in the backup.
    fn awaited(&self, last: &HashMap<ProducerId, Committed>) -> impl Iterator<Item = &String> {
        let awaited = self.pending.iter().filter(move |((_, producer), pending)| {
            let last = last.get(producer);
            last.is_some_and(|last| pending.producer_epoch <= last.epoch)
        });
        awaited.map(|(((group, _), _), _)| group)
    }

    fn evaluate(self, last: &HashMap<ProducerId, Committed>, late: &mut Late) {
        late.doubtful.extend(self.awaited(last).cloned());
        // In Kafka's first protocol, the batches that have the time of their producer's last marker in the backup.
        let mut matches = HashMap::<ProducerId, BTreeSet<u64>>::new();
        for one in &self.commits {
            let last = last.get(&one.producer);
            if last.is_some_and(|it| (it.epoch, it.shared_until) == (one.epoch, Some(one.decided)))
            {
                matches.entry(one.producer).or_default().insert(one.batch);
            }
        }
        let mut left_out = BTreeSet::new();
        for one in self.commits {
            match one.is_included(last.get(&one.producer), matches.get(&one.producer)) {
                Some(false) => {
                    left_out.insert(one.key);
                }
                // After a rebalance, its offset would also pass the work of a transaction that is left out.
                Some(true) if !left_out.contains(&one.key) => {
                    late.offsets.insert(one.key, one.value);
                }
                _ => {
                    late.doubtful.insert(one.key.0);
                }
            }
        }
    }
}

impl Commit {
    /// Whether its transaction is the producer's last one in the backup, or an earlier one. `None` if that is not known.
    fn is_included(
        &self,
        last: Option<&Committed>,
        matches: Option<&BTreeSet<u64>>,
    ) -> Option<bool> {
        let Some(last) = last else {
            return Some(false);
        };
        let Some(marker) = last.shared_until.filter(|_| last.epoch == self.epoch) else {
            return Some(self.epoch <= last.epoch);
        };
        match matches {
            Some(batches) if batches.len() == 1 => batches.first().map(|it| self.batch <= *it),
            // Brokers before release 0.5 give the batch their own time, so it can be later than the markers.
            _ => (self.decided.min(self.value.committed_at) > marker).then_some(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_client::Offset;
    use highwater_protocol::ids::TopicId;

    use super::*;

    const AT: TopicPartition = TopicPartition {
        topic_id: TopicId::from_bytes([1; 16]),
        partition: PartitionId::ZERO,
    };

    /// The offset that fits, and whether it is in doubt. Transactions have a producer, an epoch and the time of their decision, and
    /// commit the offsets 1, 2 and so on. `last` is that of producer 1.
    fn evaluated(
        transactions: &[(u64, u16, i64)],
        last: (u16, Option<i64>),
    ) -> (Option<u64>, bool) {
        let mut shard = Shard::default();
        for (&(producer, epoch, decided), number) in transactions.iter().zip(1..) {
            let committed = OffsetValue {
                offset: Offset::new(number),
                leader_epoch: None,
                metadata: None,
                committed_at: Timestamp::from_millis(decided - 2),
                committer: 0,
                number: 0,
            };
            let pending = |value| GroupRecord::PendingOffset {
                group_id: "g".to_owned(),
                producer_id: ProducerId::new(producer),
                at: AT,
                value,
            };
            let copy = GroupRecord::Offset {
                group_id: "g".to_owned(),
                at: AT,
                value: Some(committed.clone()),
            };
            let sent = pending(Some(PendingOffsetValue {
                producer_epoch: ProducerEpoch::new(epoch),
                committed,
            }));
            let time = Timestamp::from_millis(decided);
            shard.add(vec![sent], 2 * number, time);
            shard.add(vec![copy, pending(None)], 2 * number + 1, time);
        }
        let last = Committed {
            epoch: ProducerEpoch::new(last.0),
            shared_until: last.1.map(Timestamp::from_millis),
        };
        let mut late = Late::default();
        shard.evaluate(&HashMap::from([(ProducerId::new(1), last)]), &mut late);
        let offset = late.offsets.values().next().map(|one| one.offset.get());
        (offset, !late.doubtful.is_empty())
    }

    #[test]
    fn a_backup_takes_the_offset_of_the_last_transaction_whose_records_it_has() {
        let second = [(1, 4, 10), (1, 5, 20), (1, 6, 30)];
        assert_eq!(evaluated(&second, (5, None)), (Some(2), false));
        assert_eq!(evaluated(&second, (3, None)), (None, false));
        let first = [(1, 4, 10), (1, 4, 20), (1, 4, 30)];
        assert_eq!(evaluated(&first, (4, Some(20))), (Some(2), false));
        assert_eq!(evaluated(&first, (4, Some(5))), (None, false));
    }

    #[test]
    fn offsets_are_in_doubt_if_times_do_not_identify_a_transaction_or_an_earlier_one_is_left_out() {
        assert!(evaluated(&[(1, 4, 20), (1, 4, 20)], (4, Some(20))).1);
        assert!(evaluated(&[(1, 4, 21)], (4, Some(20))).1);
        assert_eq!(
            evaluated(&[(2, 0, 10), (1, 5, 20)], (5, None)),
            (None, true)
        );
    }
}
