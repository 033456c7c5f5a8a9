//! The transactions of a log, as far as they concern readers of committed records.
//!
//! Such readers get the records before the *last stable offset*, which no open transaction precedes, and a list of the
//! aborted transactions among them. All of this follows from the log, so it is the same on every replica:
//!
//! - X4: the last stable offset is at most the high watermark and the first offset of any open transaction. A transaction
//!   is open until its marker is committed. While a broker leads, the offset never falls.
//! - X9: the aborted transactions that a log reports equal those that a scan of its batches finds.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_protocol::ids::{Offset, ProducerId};
use highwater_protocol::transaction_record::TransactionResult;
use parking_lot::Mutex;

use crate::mutant::{Mutant, mutate};
use crate::producer::state::{EndedTransaction, Producers};

/// An aborted transaction: readers leave out the batches of its producer from `first` on, until the marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer.
    pub producer: ProducerId,
    /// Offset of its first record.
    pub first: Offset,
    /// Offset of the marker.
    pub marker: Offset,
    /// All transactions with records before this offset had ended when the marker was written: markers after this one
    /// do not concern those records.
    pub stable: Offset,
}

impl AbortedTransaction {
    /// Bytes of an entry in a file.
    pub(crate) const BYTES: usize = 32;

    /// The entry for an ended transaction, if it was aborted.
    pub(crate) fn of(ended: &EndedTransaction) -> Option<Self> {
        (ended.result == TransactionResult::Abort).then_some(Self {
            producer: ended.producer,
            first: ended.first,
            marker: ended.marker,
            stable: ended.stable,
        })
    }

    /// Encodes entries.
    pub(crate) fn encode(entries: &[Self]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(entries.len() * Self::BYTES);
        for entry in entries {
            let offsets = [entry.first, entry.marker, entry.stable].map(Offset::get);
            bytes.extend_from_slice(&entry.producer.get().to_le_bytes());
            for offset in offsets {
                bytes.extend_from_slice(&offset.to_le_bytes());
            }
        }
        bytes
    }

    /// Decodes entries. `None`: the bytes are none, or are not in the order of the markers.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<Self>> {
        let (entries, rest) = bytes.as_chunks::<{ Self::BYTES }>();
        let decode = |entry: &[u8; Self::BYTES]| {
            let number = |at: usize| u64::from_le_bytes(entry.as_chunks::<8>().0[at]);
            Self {
                producer: ProducerId::new(number(0)),
                first: Offset::new(number(1)),
                marker: Offset::new(number(2)),
                stable: Offset::new(number(3)),
            }
        };
        let entries: Vec<_> = entries.iter().map(decode).collect();
        let is_valid = |entry: &Self| entry.first < entry.marker && entry.marker < Offset::MAX;
        let in_order = entries.is_sorted_by(|a, b| a.marker < b.marker);
        (rest.is_empty() && in_order && entries.iter().all(is_valid)).then_some(entries)
    }
}

/// The aborted transactions with records in a range.
#[derive(Debug)]
pub(crate) struct Overlap {
    pub(crate) range: Range<Offset>,
    pub(crate) found: Vec<AbortedTransaction>,
    /// Later markers concern no record of the range.
    pub(crate) is_complete: bool,
}

impl Overlap {
    pub(crate) const fn of(range: Range<Offset>) -> Self {
        Self {
            range,
            found: Vec::new(),
            is_complete: false,
        }
    }

    /// Looks at entries in the order of their markers.
    pub(crate) fn look_at<'a>(
        &mut self,
        entries: impl IntoIterator<Item = &'a AbortedTransaction>,
    ) {
        for one in entries {
            if one.first < self.range.end && one.marker >= self.range.start {
                self.found.push(*one);
            }
            if one.stable >= self.range.end {
                self.is_complete = true;
                return;
            }
        }
    }
}

/// The first and the marker's offset of a transaction that has ended.
pub(crate) type Decided = (Offset, Offset);

/// What readers need to know about the transactions of the unsealed part of a log, and of open ones.
///
/// An append updates it before it publishes the log end, so no high watermark ever includes a transaction that is missing
/// here.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// Whether a transaction holds back the last stable offset. Most logs have no transactions, and their readers need
    /// nothing but these two.
    is_unstable: AtomicBool,
    has_aborted: AtomicBool,
    /// Whether the log has ever had transactions.
    is_used: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// First offset of the oldest open transaction.
    open: Option<Offset>,
    /// Ended transactions whose markers may not be committed, in the order of the markers.
    decided: VecDeque<Decided>,
    /// Aborted transactions whose markers are in segments without a seal, in the order of the markers.
    aborted: VecDeque<AbortedTransaction>,
}

impl State {
    /// The number of aborted transactions whose markers are before an offset.
    fn aborted_before(&self, offset: Offset) -> usize {
        self.aborted.partition_point(|one| one.marker < offset)
    }
}

/// The part of the state that does not follow from the producers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct SavedTransactions {
    /// All aborted transactions whose markers are from here on are in `aborted`.
    pub(crate) complete_from: Offset,
    pub(crate) decided: Vec<Decided>,
    pub(crate) aborted: Vec<AbortedTransaction>,
}

impl SavedTransactions {
    /// Follows the end of a transaction.
    pub(crate) fn on_ended(&mut self, ended: &EndedTransaction) {
        self.decided.push((ended.first, ended.marker));
        self.aborted.extend(AbortedTransaction::of(ended));
    }
}

impl Transactions {
    fn change(&self, producers: &Producers, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let oldest = producers.open_transactions().next();
        state.open = oldest.map(|(first, _)| first);
        self.publish(&state);
    }

    fn publish(&self, state: &State) {
        let is_unstable = state.open.is_some() || !state.decided.is_empty();
        self.is_unstable.store(is_unstable, Ordering::Release);
        let has_aborted = !state.aborted.is_empty();
        self.has_aborted.store(has_aborted, Ordering::Release);
    }

    /// The state after recovery, a truncation or a restart.
    pub(crate) fn replace(&self, producers: &Producers, with: Option<SavedTransactions>) {
        self.is_used.store(with.is_some(), Ordering::Release);
        let with = with.unwrap_or_default();
        self.change(producers, |state| {
            state.decided = with.decided.into();
            state.aborted = with.aborted.into();
        });
    }

    /// Whether the log has ever had transactions.
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    /// Whether a transaction may hold back the last stable offset.
    pub(crate) fn is_unstable(&self) -> bool {
        self.is_unstable.load(Ordering::Acquire)
    }

    /// Follows an append of transactional batches or markers.
    pub(crate) fn on_appended(&self, producers: &Producers, ended: &[EndedTransaction]) {
        self.is_used.store(true, Ordering::Release);
        self.change(producers, |state| {
            for ended in ended {
                mutate!(
                    state.decided.push_back((ended.first, ended.marker)),
                    DecidedIsStable => ()
                );
                state.aborted.extend(AbortedTransaction::of(ended));
            }
        });
    }

    /// The last stable offset for a high watermark. Forgets transactions that ended before it.
    pub(crate) fn last_stable(&self, high_watermark: Offset) -> Offset {
        if !self.is_unstable() {
            return high_watermark;
        }
        let mut state = self.state.lock();
        while let Some((_, marker)) = state.decided.front()
            && *marker < high_watermark
        {
            state.decided.pop_front();
        }
        self.publish(&state);
        // A producer begins its next transaction only when the marker of the last one is committed, so there are at most
        // as many of these as producers.
        let decided = state.decided.iter().map(|(first, _)| *first);
        let first = decided.chain(state.open).min();
        first.map_or(high_watermark, |first| first.min(high_watermark))
    }

    /// The state for a snapshot; `None` if the log has never had transactions. `complete_from` is called after the rest
    /// was copied: segments that were sealed in the meantime may be missing.
    pub(crate) fn save(&self, complete_from: impl FnOnce() -> Offset) -> Option<SavedTransactions> {
        if !self.is_used() {
            return None;
        }
        let state = self.state.lock();
        let decided = state.decided.iter().copied().collect();
        let aborted = state.aborted.iter().copied().collect();
        drop(state);
        Some(SavedTransactions {
            complete_from: complete_from(),
            decided,
            aborted,
        })
    }

    /// Looks at the aborted transactions whose markers are in the part of the log without seals.
    pub(crate) fn find_aborted(&self, overlap: &mut Overlap) {
        if self.has_aborted.load(Ordering::Acquire) {
            let state = self.state.lock();
            let first = state.aborted_before(overlap.range.start);
            overlap.look_at(state.aborted.range(first..));
        }
    }

    /// Aborted transactions whose markers are in this range of a part of the log without seals.
    pub(crate) fn aborted(&self, range: Range<Offset>) -> Vec<AbortedTransaction> {
        if !self.has_aborted.load(Ordering::Acquire) {
            return Vec::new();
        }
        let state = self.state.lock();
        let from = state.aborted_before(range.start);
        let to = state.aborted_before(range.end);
        state.aborted.range(from..to.max(from)).copied().collect()
    }

    /// The number of aborted transactions in the unsealed part of the log whose markers are from an offset on.
    pub(crate) fn aborted_since(&self, from: Offset) -> usize {
        let state = self.state.lock();
        state.aborted.len() - state.aborted_before(from)
    }

    /// The segment with these offsets is sealed: its file has its aborted transactions.
    pub(crate) fn on_sealed(&self, range: Range<Offset>) {
        if self.has_aborted.load(Ordering::Acquire) {
            let mut state = self.state.lock();
            state.aborted.retain(|one| !range.contains(&one.marker));
            self.publish(&state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aborted_transactions_round_trip_and_invalid_entries_are_refused() {
        let entry = |first: u64, marker: u64| AbortedTransaction {
            producer: ProducerId::new(7),
            first: Offset::new(first),
            marker: Offset::new(marker),
            stable: Offset::new(first + 1),
        };
        let entries = vec![entry(5, 9), entry(1, 10)];
        let bytes = AbortedTransaction::encode(&entries);
        assert_eq!(AbortedTransaction::decode(&bytes), Some(entries));
        assert_eq!(AbortedTransaction::decode(&[]), Some(Vec::new()));
        assert_eq!(AbortedTransaction::decode(&bytes[1..]), None);
        for nonsense in [[entry(5, 9), entry(1, 9)], [entry(5, 5), entry(1, 9)]] {
            let bytes = AbortedTransaction::encode(&nonsense);
            assert_eq!(AbortedTransaction::decode(&bytes), None);
        }
    }
}
