//! Remembers the records from which lags count. Abandoned groups have their offsets in cold data, and an idle broker must not
//! read that from the disk for every measurement.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp, TopicId};
use highwater_protocol::messages::{ListOffsetsPartitionResult, OffsetSpec};
use highwater_replica::key::Key;

/// A result that may change unnoticed is trusted for as long as its look-up had been in use before, but at most for this time.
const TRUSTED_MS_MAX: i64 = 60 * 60 * 1000;

type Lookup = (Key, OffsetSpec);

/// The first record from an offset or a time on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FirstRecord {
    /// `None`: there is no such record.
    pub(crate) offset: Option<Offset>,
    /// Zero if there is none, or if the look-up was by time.
    pub(crate) age: Duration,
}

impl FirstRecord {
    pub(crate) fn of(found: &ListOffsetsPartitionResult) -> Self {
        Self {
            offset: found.offset,
            age: Duration::from_millis(found.age_ms.unwrap_or_default()),
        }
    }
}

/// The results of the look-ups that the last measurement and the present one have used.
#[derive(Debug, Default)]
pub(crate) struct KnownRecords(HashMap<Lookup, Known>);

/// All times are by this broker's clock.
#[derive(Debug)]
struct Known {
    offset: Option<Offset>,
    /// When the record had the age zero.
    born_ms: Option<i64>,
    /// The end of the partition before the look-up, if more records can change the result: there was no record, or its
    /// transaction may still be aborted.
    only_at_end: Option<Offset>,
    leader_epoch: LeaderEpoch,
    first_read_ms: i64,
    read_ms: i64,
    is_valid: bool,
    is_used: bool,
}

impl Known {
    /// Retention may have removed the record, and a new leader may have another log.
    fn fits(&self, start: &ListOffsetsPartitionResult) -> bool {
        start.leader_epoch == self.leader_epoch
            && (self.offset.is_none() || start.offset <= self.offset)
    }

    fn is_recent(&self, now: Timestamp) -> bool {
        let used_ms = self.read_ms.saturating_sub(self.first_read_ms);
        (0..used_ms.min(TRUSTED_MS_MAX)).contains(&now.millis().saturating_sub(self.read_ms))
    }
}

impl KnownRecords {
    /// The look-ups whose results [`Self::review`] needs. A leader answers them from memory.
    pub(crate) fn starts_to_ask(&self) -> Vec<Lookup> {
        let keys: BTreeSet<Key> = self.0.keys().map(|(key, _)| *key).collect();
        let starts = keys.into_iter().map(|key| (key, OffsetSpec::Earliest));
        starts.collect()
    }

    /// Begins a measurement: drops the results that the last one has not used, and finds those that are outdated. `may_change`
    /// says whether results in a topic can change while the start and the leader of their partition stay the same.
    pub(crate) fn review(
        &mut self,
        starts: impl IntoIterator<Item = (Key, Option<ListOffsetsPartitionResult>)>,
        now: Timestamp,
        may_change: impl Fn(TopicId) -> bool,
    ) {
        let starts: HashMap<Key, _> = starts.into_iter().collect();
        let mut changing: HashMap<TopicId, bool> = HashMap::new();
        self.0.retain(|(key, _), known| {
            let start = starts.get(key).and_then(Option::as_ref);
            let is_changing = *changing.entry(key.0).or_insert_with(|| may_change(key.0));
            known.is_valid &= start.is_some_and(|start| known.fits(start))
                && (!is_changing || known.is_recent(now));
            std::mem::take(&mut known.is_used)
        });
    }

    /// The result of a look-up in a partition that has this end, if it is known.
    pub(crate) fn get(
        &mut self,
        lookup: &Lookup,
        end: Offset,
        now: Timestamp,
    ) -> Option<FirstRecord> {
        let known = self.0.get_mut(lookup)?;
        known.is_used = true;
        if !known.is_valid || known.only_at_end.is_some_and(|only| only != end) {
            return None;
        }
        let age_ms = known
            .born_ms
            .map_or(0, |born| now.millis().saturating_sub(born));
        Some(FirstRecord {
            offset: known.offset,
            age: Duration::from_millis(u64::try_from(age_ms).unwrap_or(0)),
        })
    }

    /// Remembers a result that has just arrived. Before the look-up, the partition had this end and this last stable offset.
    pub(crate) fn insert(
        &mut self,
        lookup: Lookup,
        end: Offset,
        stable: Offset,
        found: &ListOffsetsPartitionResult,
        now: Timestamp,
    ) {
        let read_ms = now.millis();
        let born_ms = match found.age_ms {
            // The record may be from the future.
            Some(0) => found.timestamp.map(|time| time.millis().max(read_ms)),
            Some(age_ms) => Some(read_ms.saturating_sub_unsigned(age_ms)),
            None => None,
        };
        let before = self.0.get(&lookup);
        let known = Known {
            offset: found.offset,
            born_ms,
            only_at_end: found
                .offset
                .is_none_or(|offset| offset >= stable)
                .then_some(end),
            leader_epoch: found.leader_epoch,
            first_read_ms: before.map_or(read_ms, |before| before.first_read_ms),
            read_ms,
            is_valid: true,
            is_used: true,
        };
        self.0.insert(lookup, known);
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::ids::PartitionId;

    use super::*;

    /// A partition in which a group has committed the offset 5.
    struct Scene {
        known: KnownRecords,
        start: u64,
        end: u64,
        stable: u64,
        epoch: u32,
        /// The offset and the timestamp of the first record from 5 on.
        record: Option<(u64, i64)>,
        is_compacted: bool,
        now_ms: i64,
        reads: usize,
    }

    impl Scene {
        fn new() -> Self {
            Self {
                known: KnownRecords::default(),
                start: 0,
                end: 9,
                stable: 9,
                epoch: 1,
                record: Some((5, 0)),
                is_compacted: false,
                now_ms: 0,
                reads: 0,
            }
        }

        fn result(&self, offset: Option<u64>, time: Option<i64>) -> ListOffsetsPartitionResult {
            ListOffsetsPartitionResult {
                partition: PartitionId::ZERO,
                error: ErrorCode::None,
                message: None,
                offset: offset.map(Offset::new),
                timestamp: time.map(Timestamp::from_millis),
                leader_epoch: LeaderEpoch::new(self.epoch),
                age_ms: time.map(|time| u64::try_from(self.now_ms - time).unwrap_or(0)),
            }
        }

        /// Begins the next measurement, 10 s after the last.
        fn review(&mut self) -> Timestamp {
            self.now_ms += 10_000;
            let now = Timestamp::from_millis(self.now_ms);
            let start = self.result(Some(self.start), None);
            let requested = self.known.starts_to_ask().into_iter();
            let starts = requested.map(|(key, _)| (key, Some(start.clone())));
            let is_compacted = self.is_compacted;
            self.known.review(starts, now, |_| is_compacted);
            now
        }

        /// Measures so many times, and checks that each has the result of a look-up. Returns the number of all reads so far.
        fn measure(&mut self, times: usize) -> usize {
            let key = (TopicId::from_bytes([7; 16]), PartitionId::ZERO);
            let lookup = (key, OffsetSpec::FromOffset(Offset::new(5)));
            for _ in 0..times {
                let (now, end) = (self.review(), Offset::new(self.end));
                let (offset, time) = self.record.unzip();
                let found = self.result(offset, time);
                if let Some(known) = self.known.get(&lookup, end, now) {
                    assert_eq!(known, FirstRecord::of(&found), "at {}", self.now_ms);
                } else {
                    let stable = Offset::new(self.stable);
                    self.known.insert(lookup, end, stable, &found, now);
                    self.reads += 1;
                }
            }
            self.reads
        }
    }

    #[test]
    fn the_record_at_an_offset_that_does_not_move_is_read_once_and_goes_on_ageing() {
        for timestamp in [0, 10_000, 55_000] {
            let mut scene = Scene::new();
            scene.record = Some((5, timestamp));
            assert_eq!(scene.measure(1000), 1);
            (scene.start, scene.end) = (5, 100);
            assert_eq!(scene.measure(1000), 1);
        }
    }

    #[test]
    fn the_first_unread_record_is_read_again_after_retention_or_a_change_of_the_leader() {
        let mut scene = Scene::new();
        assert_eq!(scene.measure(3), 1);
        (scene.start, scene.record) = (6, Some((6, 100)));
        assert_eq!(scene.measure(3), 2);
        (scene.epoch, scene.record) = (2, Some((6, 200)));
        assert_eq!(scene.measure(3), 3);
    }

    #[test]
    fn a_look_up_that_found_no_record_is_repeated_when_the_partition_has_grown() {
        let mut scene = Scene::new();
        scene.record = None;
        assert_eq!(scene.measure(3), 1);
        (scene.end, scene.record) = (10, Some((9, 100)));
        assert_eq!(scene.measure(3), 2);
    }

    #[test]
    fn a_record_of_an_open_transaction_no_longer_counts_as_unread_after_the_abort() {
        let mut scene = Scene::new();
        scene.stable = 5;
        assert_eq!(scene.measure(3), 1);
        (scene.end, scene.stable, scene.record) = (10, 10, None);
        assert_eq!(scene.measure(3), 2);
    }

    #[test]
    fn the_first_unread_record_of_a_compacted_topic_is_read_ever_less_often_down_to_once_an_hour() {
        let mut scene = Scene::new();
        scene.is_compacted = true;
        assert_eq!(scene.measure(3), 3);
        assert_eq!(scene.measure(510), 11);
        assert_eq!(scene.measure(3600), 21);
    }

    #[test]
    fn a_record_that_a_measurement_has_not_needed_is_forgotten() {
        let mut scene = Scene::new();
        scene.measure(1);
        scene.review();
        scene.review();
        assert!(scene.known.starts_to_ask().is_empty());
    }
}
