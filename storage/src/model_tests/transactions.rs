//! Transactions in a log: what readers of committed records are told, compared with the batches.

use highwater_protocol::record_batch::set_transactional;
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};

use super::*;
use crate::log::aborted_index;
use crate::producer::budget::ProducerBudget;
use crate::producer::state::{MarkerError, Producer, Producers};
use crate::{AbortedTransaction, Guard, Permission};

pub(super) const ABORT: TransactionResult = TransactionResult::Abort;
pub(super) const COMMIT: TransactionResult = TransactionResult::Commit;

/// A transaction that has ended: producer, first offset, offset of the marker, result.
type Ended = (ProducerId, u64, u64, TransactionResult);

/// Transactions according to some batches.
#[derive(Debug, Default)]
struct Replay {
    open: Vec<(ProducerId, u64)>,
    ended: Vec<Ended>,
}

fn replay<'a>(batches: impl IntoIterator<Item = &'a Written>) -> Replay {
    let mut replay = Replay::default();
    for written in batches {
        let header = BatchHeader::parse(&written.bytes).unwrap();
        let Some(stamp) = header.producer.filter(|_| header.is_transactional) else {
            continue;
        };
        let open = replay.open.iter().position(|(id, _)| *id == stamp.id);
        if !header.is_control {
            if open.is_none() {
                replay.open.push((stamp.id, written.base));
            }
            continue;
        }
        let marker = marker_in(&written.bytes);
        if let Some(open) = open {
            let (id, first) = replay.open.remove(open);
            replay.ended.push((id, first, written.base, marker.result));
        }
    }
    replay
}

impl Replay {
    fn last_stable(&self, high_watermark: u64) -> u64 {
        let open = self.open.iter().map(|(_, first)| *first);
        let ended = self.ended.iter();
        let undecided = ended.filter(|(_, _, marker, _)| *marker >= high_watermark);
        let undecided = undecided.map(|(_, first, ..)| *first);
        open.chain(undecided).fold(high_watermark, u64::min)
    }
}

pub(super) fn marker(id: u64, epoch: u16, result: TransactionResult) -> Marker {
    Marker {
        producer: ProducerId::new(id),
        epoch: ProducerEpoch::new(epoch),
        result,
        coordinator_epoch: LeaderEpoch::new(1),
    }
}

/// A producer's batch outside of a transaction.
fn plain(id: u64, epoch: u16, sequence: u32) -> Vec<u8> {
    batch_of(Some(producer_stamp(id, epoch, sequence)), 1, 1, 1, 1)
}

fn transactional(id: u64, epoch: u16, sequence: u32, tag: u64) -> Vec<u8> {
    let stamp = producer_stamp(id, epoch, sequence);
    let mut batch = batch_of(Some(stamp), 2, 300, i64::try_from(tag).unwrap(), tag);
    set_transactional(&mut batch);
    batch
}

impl Harness {
    /// A log that may have transactions and be compacted.
    pub(super) fn with_newest_format() -> Self {
        let harness = Self::new();
        harness.engine().allow_compaction().unwrap();
        harness
    }

    /// X4 and X9, for a high watermark that only grows.
    pub(super) fn check_transactions(&self, context: &str) {
        let log = self.log();
        let model = &self.model;
        let segments = log.segments.list();
        let first = segments.first().map_or(log.end(), |first| first.base).get();
        let most = replay(&model.batches);
        let least = replay(model.batches.iter().filter(|written| written.base >= first));
        let high_watermark = model.durable.max(model.start);
        let stable = log.last_stable(Offset::new(high_watermark)).get();
        let lowest = most.last_stable(high_watermark).max(model.start);
        let highest = least.last_stable(high_watermark).max(model.start);
        let holds = (lowest..=highest).contains(&stable);
        assert!(holds, "{context}: X4 {lowest} <= {stable} <= {highest}");

        for from in [model.start, model.start.midpoint(model.end())] {
            let range = Offset::new(from)..log.end();
            let found = aborted_index::aborted_transactions(log, range).unwrap();
            let is_sorted = found.is_sorted_by_key(|one| one.first);
            assert!(is_sorted, "{context}: {found:?}");
            let matches = |one: &AbortedTransaction, (id, first, marker, result): &Ended| {
                *result == ABORT
                    && (one.producer, one.marker.get()) == (*id, *marker)
                    && one.first.get() >= *first
            };
            for one in &found {
                let is_right = most.ended.iter().any(|ended| matches(one, ended));
                assert!(is_right, "{context}: X9 {one:?} of {:?}", most.ended);
            }
            let is_wanted = |(_, _, marker, result): &&Ended| *marker >= from && *result == ABORT;
            for ended in least.ended.iter().filter(is_wanted) {
                let mut with_marker = found.iter().filter(|one| one.marker.get() == ended.2);
                let is_there = with_marker.any(|one| one.first.get() <= ended.1);
                assert!(is_there, "{context}: X9 {ended:?} is missing in {found:?}");
            }
        }
    }

    pub(super) fn producer(&self, id: u64) -> Option<Producer> {
        let writer = self.log().writer.lock();
        writer.producers.state.get(ProducerId::new(id)).copied()
    }

    /// The epoch and the sequence number with which a producer goes on.
    pub(super) fn next_of(&self, id: u64) -> (u16, u32) {
        let known = self.producer(id);
        let epoch = known.map_or(0, |known| known.epoch().get());
        let last = known.and_then(|known| known.batches().last().copied());
        (epoch, last.map_or(0, |last| last.last_sequence.get() + 1))
    }

    /// Appends a batch of a producer's transaction, which may begin with it.
    pub(super) fn begin_transaction(&mut self, id: u64) -> Result<(), AppendError> {
        let (epoch, sequence) = self.next_of(id);
        self.model.tag += 1;
        self.send_in_transaction(id, epoch, sequence, self.model.tag)
    }

    /// Aborts a producer's transaction.
    pub(super) fn abort(&mut self, id: u64) -> Result<(), AppendError> {
        let (epoch, _) = self.next_of(id);
        self.end(id, epoch + 1, ABORT).map(drop)
    }

    /// Appends a batch of a transaction of one of three producers, or the end of its transaction.
    pub(super) fn transact(&mut self, choice: u64) -> Result<(), AppendError> {
        let id = 10 + choice % 3;
        let known = self.producer(id);
        match known.filter(|known| known.transaction().is_some()) {
            Some(open) if choice.is_multiple_of(5) => {
                self.end(id, open.epoch().get() + 1, COMMIT).map(drop)
            }
            Some(_) if choice % 5 == 1 => self.abort(id),
            _ => self.begin_transaction(id),
        }
    }

    fn on_appended(&mut self, batch: Vec<u8>) {
        let written = self.written(batch, self.model.end());
        self.model.batches.push(written);
    }

    fn try_send(&self, batch: &[u8], guard: Option<Guard>) -> AppendResult {
        let version = TransactionVersion::Two;
        let permission = guard.map(|guard| Permission { guard, version });
        self.log()
            .append_in_transaction(batch, self.epoch(), self.now(), permission)
    }

    /// Sends a batch that must be refused for lack of a permission, and returns the guard for one.
    #[track_caller]
    fn unverified(&self, batch: &[u8], guard: Option<Guard>) -> Guard {
        match self.try_send(batch, guard) {
            Err(AppendError::Unverified { guard, .. }) => guard,
            other => panic!("the batch needs a permission: {other:?}"),
        }
    }

    /// Appends a batch with the coordinator's permission, if it needs one.
    fn send_in_transaction(
        &mut self,
        id: u64,
        epoch: u16,
        sequence: u32,
        tag: u64,
    ) -> Result<(), AppendError> {
        let batch = transactional(id, epoch, sequence, tag);
        let appended = match self.try_send(&batch, None) {
            Err(AppendError::Unverified { guard, .. }) => self.try_send(&batch, Some(guard))?,
            other => other?,
        };
        assert!(!appended.is_duplicate());
        self.on_appended(batch);
        Ok(())
    }

    fn write_marker(&self, marker: &Marker, version: TransactionVersion) -> AppendResult {
        self.log()
            .append_marker(marker, version, self.epoch(), self.now(), self.now())
    }

    fn end(&mut self, id: u64, epoch: u16, result: TransactionResult) -> Result<bool, AppendError> {
        let marker = marker(id, epoch, result);
        let appended = self.write_marker(&marker, TransactionVersion::Two)?;
        if !appended.is_duplicate() {
            self.on_appended(marker.to_batch(self.now()));
        }
        Ok(!appended.is_duplicate())
    }

    fn forget_idle(&self, hours: i64) {
        let now = ms(hours * 3600 * 1000);
        self.log()
            .writer
            .lock()
            .producers
            .state
            .forget_idle(ExpiryTime::exact(now));
    }

    pub(super) fn aborted(&self) -> Vec<AbortedTransaction> {
        let log = self.log();
        aborted_index::aborted_transactions(log, log.log_start()..log.end()).unwrap()
    }
}

/// A log that begins with a transaction of producer 7.
fn with_open_transaction() -> Harness {
    let mut harness = Harness::with_newest_format();
    harness.send_in_transaction(7, 0, 0, 1).unwrap();
    harness
}

/// The snapshot at a roll belongs to the next segment. If it had only that one's aborted transactions, a crash before the
/// seal would make those of the finished segment readable.
#[test]
fn the_list_of_aborted_transactions_survives_a_crash_right_after_a_segment_roll() {
    for (seed, seals) in (0..20).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut harness = Harness::with_newest_format();
        for epoch in 0..3 {
            harness.send_in_transaction(7, epoch, 0, 1).unwrap();
            let result = if epoch == 1 { COMMIT } else { ABORT };
            harness.end(7, epoch + 1, result).unwrap();
        }
        harness.log().roll().unwrap();
        harness.append_flushed(1, 1, 10);
        if seals {
            harness.engine().run_pending();
        }
        let aborted = harness.aborted();
        assert_eq!(aborted.len(), 2);
        harness.crash_and_recover(seed, "after the crash");
        assert_eq!(harness.aborted(), aborted);
        harness.engine().run_pending();
        harness.restart();
        assert_eq!(harness.aborted(), aborted);
    }
}

#[test]
fn a_lost_index_of_aborted_transactions_is_rebuilt_from_the_log() {
    for lost in [SegmentFileKind::Aborted, SegmentFileKind::Seal] {
        let mut harness = Harness::with_newest_format();
        for epoch in 0..60 {
            harness.send_in_transaction(7, epoch, 0, 1).unwrap();
            harness.send_in_transaction(8, epoch, 0, 1).unwrap();
            harness.end(7, epoch + 1, ABORT).unwrap();
            harness.end(8, epoch + 1, COMMIT).unwrap();
            harness.flush().unwrap();
            harness.engine().run_pending();
        }
        let aborted = harness.aborted();
        assert_eq!(aborted.len(), 60);
        assert!(harness.log().segment_count() > 3);
        let segments = harness.log().segments.list();
        let sealed = segments.iter().filter(|segment| segment.is_sealed());
        for (n, segment) in sealed.enumerate() {
            let path = segment.path(lost);
            if n % 2 == 0 {
                harness.disk.lose_file(&path);
            } else {
                harness.disk.corrupt(&path, 20, 1).unwrap();
            }
        }
        drop(segments);
        harness.restart();
        assert_eq!(harness.aborted(), aborted, "{lost:?}");
        harness.check("with lost files");
    }
}

#[test]
fn truncating_away_a_transaction_marker_reopens_the_transaction() {
    let stable = |harness: &Harness| harness.log().last_stable(harness.log().end());
    for seals in [false, true] {
        let mut harness = Harness::with_newest_format();
        harness.append(1, 1, 10).unwrap();
        harness.send_in_transaction(7, 0, 0, 1).unwrap();
        harness.end(7, 1, ABORT).unwrap();
        let marker = harness.model.end() - 1;
        harness.append_flushed(1, 1, 10);
        assert_eq!(stable(&harness), harness.log().end());
        if seals {
            harness.seal();
        }
        harness.truncate(marker).unwrap();
        for _ in 0..2 {
            assert!(harness.aborted().is_empty());
            assert_eq!(stable(&harness).get(), 1);
            harness.restart();
        }
        // Another leader has decided otherwise.
        harness.end(7, 1, COMMIT).unwrap();
        assert!(harness.aborted().is_empty());
        assert_eq!(stable(&harness), harness.log().end());
    }
}

/// X3: a batch is appended only while the coordinator knows that its transaction is open here.
#[test]
fn a_batch_that_comes_after_the_end_of_its_transaction_is_refused() {
    let mut harness = Harness::with_newest_format();
    let batch = transactional(7, 0, 0, 1);
    let guard = harness.unverified(&batch, None);
    // The coordinator has added the partition, and then the transaction timed out.
    assert!(harness.end(7, 1, ABORT).unwrap());
    harness.forget_idle(0);
    let day = ms(2 * 24 * 3600 * 1000);
    for hours in 0..5 {
        harness.forget_idle(hours * 11);
    }
    assert_eq!(harness.log().producer_count(), 0, "forgotten by {day}");
    harness.unverified(&batch, Some(guard));
}

/// The producer has its next epoch as soon as the result is decided, before the markers are written.
#[test]
fn a_producer_cannot_append_to_a_new_transaction_until_its_previous_one_has_a_marker() {
    let mut harness = with_open_transaction();
    let next = transactional(7, 1, 0, 2);
    // It is another transaction.
    let guard = harness.unverified(&next, None);
    harness.unverified(&next, Some(guard));
    // The marker belongs to the last transaction, so the guard of the next one stays.
    assert!(harness.end(7, 1, COMMIT).unwrap());
    assert!(!harness.end(7, 1, COMMIT).unwrap(), "once");
    assert!(!harness.try_send(&next, Some(guard)).unwrap().is_duplicate());
    harness.on_appended(next);
    // A marker that was sent twice must not end the next transaction (KAFKA-19446).
    let late = harness.end(7, 1, COMMIT).unwrap_err();
    let is_outdated = matches!(late, AppendError::Marker(MarkerError::Outdated { .. }));
    assert!(is_outdated, "{late}");
    harness.check("one transaction is open");
    // Batches outside of a transaction cannot be told from those inside.
    let plain = harness.try_send(&plain(7, 1, 2), None).unwrap_err();
    let producer = ProducerId::new(7);
    let in_transaction = crate::SequenceError::InTransaction { producer };
    let is_refused = matches!(plain, AppendError::Sequence(error) if error == in_transaction);
    assert!(is_refused, "{plain}");
}

#[test]
fn a_transaction_marker_with_a_stale_coordinator_epoch_is_refused() {
    let harness = with_open_transaction();
    let write = |harness: &Harness, epoch, coordinator| {
        let marker = Marker {
            coordinator_epoch: LeaderEpoch::new(coordinator),
            ..marker(7, epoch, ABORT)
        };
        harness.write_marker(&marker, TransactionVersion::Two)
    };
    write(&harness, 1, 5).unwrap();
    match write(&harness, 2, 4).unwrap_err() {
        AppendError::Marker(MarkerError::CoordinatorFenced { .. }) => {}
        other => panic!("{other}"),
    }
    write(&harness, 2, 5).unwrap();
}

/// Another client may use the producer's id with the last epoch before the transaction begins here. If the marker were
/// refused, the producer could neither go on nor start again.
#[test]
fn a_marker_without_an_open_transaction_is_accepted_but_not_appended() {
    let mut harness = Harness::with_newest_format();
    let batch = transactional(7, 3, 0, 1);
    let guard = harness.unverified(&batch, None);
    harness.try_send(&plain(7, 32_767, 0), None).unwrap();
    assert!(!harness.end(7, 4, ABORT).unwrap(), "nothing was appended");
    // The marker has voided the guard, so the batch cannot come after it, even if the other epoch is forgotten.
    harness.log().writer.lock().producers.state = Producers::default();
    harness.unverified(&batch, Some(guard));
}

/// A plain batch with the producer's id and the last epoch must not lock the producer out of the partition.
#[test]
fn a_non_transactional_batch_with_a_forged_epoch_does_not_fence_a_transactional_producer() {
    let mut harness = Harness::with_newest_format();
    let invent = |harness: &mut Harness| {
        let batch = plain(7, 32_767, 0);
        let appended = harness.try_send(&batch, None);
        if appended.is_ok() {
            harness.on_appended(batch);
        }
        appended
    };
    invent(&mut harness).unwrap();
    // Only the coordinator knows the epoch in force.
    harness.unverified(&transactional(7, 3, 0, 1), None);
    harness.send_in_transaction(7, 3, 0, 1).unwrap();
    harness.send_in_transaction(7, 3, 2, 2).unwrap();
    invent(&mut harness).unwrap_err();
    let fenced = harness.try_send(&transactional(7, 2, 0, 1), None);
    let is_fenced = matches!(fenced, Err(AppendError::Sequence(_)));
    assert!(is_fenced, "while a transaction is open: {fenced:?}");
    harness.check("a transaction in a lower epoch");
    // A follower and a restarted leader read the same from the log.
    for _ in 0..2 {
        assert_eq!(harness.producer(7).unwrap().epoch().get(), 3);
        harness.flush().unwrap();
        harness.restart();
    }
    assert!(harness.end(7, 4, ABORT).unwrap());
    assert_eq!(harness.aborted().len(), 1);
    harness.check("the transaction has ended");
}

/// They cannot be forgotten, so they have to fit into the broker's budget.
#[test]
fn a_new_transaction_is_refused_when_the_limit_of_tracked_producers_is_reached() {
    let mut harness = Harness::with_newest_format();
    let budget = Arc::new(ProducerBudget::new(2));
    harness.log().writer.lock().producers.state = Producers::default().paid_from(&budget);
    let begin = |harness: &mut Harness, id| harness.send_in_transaction(id, 0, 0, id);
    for id in 0..2 {
        begin(&mut harness, id).unwrap();
    }
    let refused = begin(&mut harness, 2).unwrap_err();
    let are_too_many = matches!(refused, AppendError::TooManyProducers { known: 2 });
    assert!(are_too_many, "{refused}");
    harness.end(0, 1, COMMIT).unwrap();
    harness.send_in_transaction(0, 1, 0, 9).unwrap();
    assert_eq!(budget.held(), 2, "a known producer goes on");
}

/// Without it, the transaction would be open for ever to all readers.
#[test]
fn a_producer_with_an_open_transaction_is_not_forgotten() {
    let mut harness = with_open_transaction();
    harness.append(8, 1, 10).unwrap();
    let forget = |harness: &Harness| {
        for hours in 0..10 {
            harness.forget_idle(hours * 11);
        }
        harness.log().producer_count()
    };
    assert_eq!(forget(&harness), 1);
    let began = harness.log().oldest_transaction().unwrap();
    assert_eq!(began, ms(0), "by the broker's clock");
    harness.end(7, 1, COMMIT).unwrap();
    assert_eq!(harness.log().oldest_transaction(), None);
    assert_eq!(forget(&harness), 0);
}

#[test]
fn the_last_stable_offset_advances_once_the_high_watermark_passes_the_marker() {
    let mut harness = Harness::with_newest_format();
    harness.append(1, 1, 10).unwrap();
    harness.send_in_transaction(7, 0, 0, 1).unwrap();
    harness.send_in_transaction(8, 0, 0, 1).unwrap();
    harness.end(7, 1, COMMIT).unwrap();
    harness.end(8, 1, ABORT).unwrap();
    let log = harness.log();
    let stable = |high_watermark: u64| log.last_stable(Offset::new(high_watermark)).get();
    assert_eq!([0, 1, 3, 5, 6, 7].map(stable), [0, 1, 1, 1, 3, 7]);
}

/// An older build would take their records for committed ones.
#[test]
fn transactional_appends_are_refused_until_the_data_directory_format_is_upgraded() {
    let mut harness = Harness::new();
    let refused = harness.send_in_transaction(7, 0, 0, 1);
    let refused = refused.unwrap_err();
    assert!(matches!(refused, AppendError::FormatNotAllowed));
    harness.engine().allow_compaction().unwrap();
    harness.send_in_transaction(7, 0, 0, 1).unwrap();
}

/// A leader that was replaced lacks the producer's next transaction, which has the same epoch. It must not acknowledge the
/// marker of that one on the strength of the last marker.
#[test]
fn with_transaction_version_1_a_marker_is_appended_even_without_an_open_transaction() {
    let mut harness = Harness::with_newest_format();
    harness.send_in_transaction(7, 1, 0, 1).unwrap();
    let is_written = |epoch, version| {
        let appended = harness.write_marker(&marker(7, epoch, ABORT), version);
        !appended.unwrap().is_duplicate()
    };
    assert!(is_written(1, TransactionVersion::One));
    assert!(is_written(1, TransactionVersion::One), "again");
    // The log itself shows that these transactions are over.
    assert!(!is_written(0, TransactionVersion::One));
    assert!(!is_written(1, TransactionVersion::Two));
    assert_eq!(harness.aborted().len(), 1);
}

/// Otherwise the leader calls the transaction ended below a high watermark that does not include its marker, and a follower
/// that is being filled starts again each time it reaches that offset.
#[test]
fn the_high_watermark_checkpoint_advances_when_the_last_stable_offset_passes_an_abort_marker() {
    let mut harness = with_open_transaction();
    harness.end(7, 1, ABORT).unwrap();
    let end = harness.log().end();
    assert_eq!(harness.log().last_stable(end), end);
    assert_eq!(harness.log().high_watermark_checkpoint(), end);
}
