//! Producer snapshots: the producer state at an offset, in a file, so that recovery need not read the whole log.
//!
//! A snapshot at an offset is the state after all batches before that offset. It is written only when those batches are
//! durable, so it never includes more than the log that a crash leaves. Only a truncation removes such batches, and it
//! removes the snapshot first. Any snapshot may be missing or damaged: then recovery reads more, starting from an older
//! snapshot or from the log itself.

use std::path::Path;

use highwater_protocol::ids::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp,
};

use crate::data_dir::layout;
use crate::error::IoError;
use crate::io::disk::Disk;
use crate::io::small_file::{self, Fields, Kind, SmallFileError, require};
use crate::log::transactions::{AbortedTransaction, SavedTransactions};
use crate::log::trim::remove_if_there;
use crate::producer::state::{BATCHES_KEPT, KnownBatch, Producer, Producers};

const KIND: Kind = *b"HWps";
/// Version 2 has transactions. It is written only for logs that have had some, so that earlier builds can read the rest.
const VERSION: u16 = 2;
/// A second envelope, if the state lacks a producer that may still retry: the time until which unknown producers wait.
const UNCERTAINTY_KIND: Kind = *b"HWpd";
const UNCERTAINTY_VERSION: u16 = 1;
/// No open transaction.
const NONE: u64 = u64::MAX;
/// Snapshots kept: the newest, and a fallback in case it is damaged or the log is truncated before it.
pub(crate) const KEPT: usize = 3;

/// The producer state at a position in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProducerSnapshot {
    /// The state includes all batches before this offset.
    pub(crate) offset: Offset,
    /// Base offset of the segment that contains the offset, or will.
    pub(crate) segment: Offset,
    /// Position of the offset in that segment.
    pub(crate) position: u64,
    pub(crate) producers: Producers,
    /// `None` if the log has never had transactions.
    pub(crate) transactions: Option<SavedTransactions>,
}

impl ProducerSnapshot {
    /// Encodes the file. Equal states have equal bytes.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.encode_state();
        if let Some(until) = self.producers.uncertain_until() {
            let payload = until.millis().to_le_bytes();
            bytes.extend(small_file::wrap(
                UNCERTAINTY_KIND,
                UNCERTAINTY_VERSION,
                &payload,
            ));
        }
        bytes
    }

    fn encode_state(&self) -> Vec<u8> {
        let sorted = self.producers.sorted();
        let mut payload = Vec::with_capacity(28 + sorted.len() * 240);
        for number in [self.offset.get(), self.segment.get(), self.position] {
            payload.extend_from_slice(&number.to_le_bytes());
        }
        let count = u32::try_from(sorted.len()).expect("producers are bounded");
        payload.extend_from_slice(&count.to_le_bytes());
        for (id, producer) in &sorted {
            let batches = producer.batches();
            payload.extend_from_slice(&id.get().to_le_bytes());
            payload.extend_from_slice(&u32::from(producer.epoch.get()).to_le_bytes());
            payload.extend_from_slice(&producer.accepted.to_le_bytes());
            payload.extend_from_slice(&producer.last_offset.get().to_le_bytes());
            payload.extend_from_slice(&(batches.len() as u32).to_le_bytes());
            for batch in batches {
                payload.extend_from_slice(&batch.first_sequence.get().to_le_bytes());
                payload.extend_from_slice(&batch.last_sequence.get().to_le_bytes());
                payload.extend_from_slice(&batch.first_offset.get().to_le_bytes());
                payload.extend_from_slice(&batch.last_offset.get().to_le_bytes());
                payload.extend_from_slice(&batch.timestamp.millis().to_le_bytes());
                let crc = batch.records_crc;
                payload.extend_from_slice(&u32::from(crc.is_some()).to_le_bytes());
                payload.extend_from_slice(&crc.unwrap_or_default().to_le_bytes());
            }
            if self.transactions.is_some() {
                let first = producer.transaction.map_or(NONE, Offset::get);
                payload.extend_from_slice(&first.to_le_bytes());
                payload.extend_from_slice(&producer.coordinator_epoch.get().to_le_bytes());
                payload.extend_from_slice(&u32::from(producer.is_transactional).to_le_bytes());
            }
        }
        let Some(transactions) = &self.transactions else {
            return small_file::wrap(KIND, 1, &payload);
        };
        payload.extend_from_slice(&transactions.complete_from.get().to_le_bytes());
        let decided = u32::try_from(transactions.decided.len()).expect("as many as producers");
        payload.extend_from_slice(&decided.to_le_bytes());
        for (first, marker) in &transactions.decided {
            payload.extend_from_slice(&first.get().to_le_bytes());
            payload.extend_from_slice(&marker.get().to_le_bytes());
        }
        payload.extend_from_slice(&AbortedTransaction::encode(&transactions.aborted));
        small_file::wrap(KIND, VERSION, &payload)
    }

    /// Decodes the file.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let (version, payload) = small_file::unwrap_versioned(KIND, VERSION, bytes)?;
        // Release 07874dc wrote version 1 without the checksums of the records. A layout must use up the payload.
        let mut snapshot = match Self::decode_payload(payload, version, true) {
            Err(_) if version == 1 => Self::decode_payload(payload, version, false),
            decoded => decoded,
        }?;
        snapshot.producers.saved_uncertain_until =
            decode_uncertain_until(small_file::after(bytes, payload));
        Ok(snapshot)
    }

    fn decode_payload(
        payload: &[u8],
        version: u16,
        has_checksums: bool,
    ) -> Result<Self, SmallFileError> {
        let mut fields = Fields::new(payload);
        let offset = fields.offset()?;
        let mut snapshot = Self {
            offset,
            segment: fields.offset()?,
            position: fields.u64()?,
            producers: Producers::default(),
            transactions: None,
        };
        require(snapshot.segment <= offset)?;
        let count = fields.u32()?;
        let mut previous = None;
        // Every entry consumes bytes that exist: no memory is reserved for a false count.
        for _ in 0..count {
            let (id, producer) = decode_producer(&mut fields, version, has_checksums)?;
            require(previous < Some(id) && producer.last_offset < offset)?;
            previous = Some(id);
            snapshot.producers.insert(id, producer);
        }
        if version >= 2 {
            snapshot.transactions = Some(decode_transactions(&mut fields, offset)?);
        }
        fields.finish()?;
        Ok(snapshot)
    }

    /// Writes the file, durably.
    pub(crate) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), IoError> {
        let path = layout::producer_snapshot_path(dir, self.offset);
        small_file::replace(disk, &path, &self.encode())
    }
}

fn decode_uncertain_until(bytes: &[u8]) -> Option<Timestamp> {
    let payload = small_file::unwrap(UNCERTAINTY_KIND, UNCERTAINTY_VERSION, bytes).ok()?;
    Fields::new(payload).i64().ok().map(Timestamp::from_millis)
}

fn sequence(fields: &mut Fields<'_>) -> Result<Sequence, SmallFileError> {
    let number = fields.u32()?;
    i32::try_from(number).map_err(|_| SmallFileError::Content)?;
    Ok(Sequence::new(number))
}

fn records_crc(fields: &mut Fields<'_>) -> Result<Option<u32>, SmallFileError> {
    match (fields.u32()?, fields.u32()?) {
        (0, 0) => Ok(None),
        (1, crc) => Ok(Some(crc)),
        _ => Err(SmallFileError::Content),
    }
}

fn decode_transactions(
    fields: &mut Fields<'_>,
    end: Offset,
) -> Result<SavedTransactions, SmallFileError> {
    let mut transactions = SavedTransactions {
        complete_from: fields.offset()?,
        ..SavedTransactions::default()
    };
    let count = fields.u32()?;
    for _ in 0..count {
        let (first, marker) = (fields.offset()?, fields.offset()?);
        transactions.decided.push((first, marker));
    }
    let aborted = AbortedTransaction::decode(fields.rest());
    transactions.aborted = aborted.ok_or(SmallFileError::Content)?;
    let decided = &transactions.decided;
    require(decided.is_sorted_by(|(_, a), (_, b)| a < b))?;
    let is_valid = |(first, marker): &(Offset, Offset)| first < marker && *marker < end;
    require(decided.iter().all(is_valid))?;
    let last = transactions.aborted.last();
    require(last.is_none_or(|last| last.marker < end))?;
    Ok(transactions)
}

fn decode_producer(
    fields: &mut Fields<'_>,
    version: u16,
    has_checksums: bool,
) -> Result<(ProducerId, Producer), SmallFileError> {
    let id = fields.u64()?;
    let epoch = fields.u32()?;
    let in_range = i64::try_from(id).is_ok() && i16::try_from(epoch).is_ok();
    let accepted = fields.u64()?;
    let last_offset = fields.offset()?;
    let kept = fields.u32()?;
    require(in_range && kept as usize <= BATCHES_KEPT)?;
    let mut batches = [KnownBatch::default(); BATCHES_KEPT];
    for n in 0..kept as usize {
        let batch = KnownBatch {
            first_sequence: sequence(fields)?,
            last_sequence: sequence(fields)?,
            first_offset: fields.offset()?,
            last_offset: fields.offset()?,
            timestamp: Timestamp::from_millis(fields.i64()?),
            records_crc: if has_checksums {
                records_crc(fields)?
            } else {
                None
            },
        };
        let follows = n == 0 || batches[n - 1].last_offset < batch.first_offset;
        require(follows && batch.first_offset <= batch.last_offset)?;
        require(batch.last_offset <= last_offset)?;
        batches[n] = batch;
    }
    let mut producer = Producer {
        batches,
        kept: kept as u8,
        accepted,
        last_offset,
        ..Producer::new(ProducerEpoch::new(epoch as u16))
    };
    if version >= 2 {
        let first = fields.u64()?;
        producer.transaction = (first != NONE).then_some(Offset::new(first));
        producer.coordinator_epoch = LeaderEpoch::new(fields.u32()?);
        producer.is_transactional = fields.flag()?;
        require(producer.transaction <= Some(last_offset))?;
    }
    Ok((ProducerId::new(id), producer))
}

/// The offsets of the snapshots in a log's directory, in order.
pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<Offset>, IoError> {
    let names = disk.names_in(dir)?;
    let parse = |name: &String| layout::parse_producer_snapshot_name(name);
    let mut offsets: Vec<_> = names.iter().filter_map(parse).collect();
    offsets.sort_unstable();
    Ok(offsets)
}

/// Removes the snapshots at certain offsets. The caller syncs the directory if they must not reappear.
pub(crate) fn remove(
    disk: &dyn Disk,
    dir: &Path,
    unwanted: impl Fn(Offset) -> bool,
) -> Result<(), IoError> {
    for offset in list(disk, dir)?.into_iter().filter(|at| unwanted(*at)) {
        remove_if_there(disk, &layout::producer_snapshot_path(dir, offset))?;
    }
    Ok(())
}

/// Reads the newest readable snapshot among those at the given offsets, which are sorted. Removes damaged ones on the way.
pub(crate) fn newest(
    disk: &dyn Disk,
    dir: &Path,
    offsets: &[Offset],
) -> Result<Option<ProducerSnapshot>, IoError> {
    for offset in offsets.iter().rev() {
        let path = layout::producer_snapshot_path(dir, *offset);
        let Some(bytes) = small_file::read_all(disk, &path)? else {
            continue;
        };
        match ProducerSnapshot::decode(&bytes) {
            Ok(snapshot) if snapshot.offset == *offset => return Ok(Some(snapshot)),
            Ok(_) => {
                tracing::warn!(path = %path.display(), "producer snapshot has another's name; ignored");
            }
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "producer snapshot is unreadable; reading more of the log");
                // The log has the same, and nothing would replace this file before retention reaches it.
                if !matches!(error, SmallFileError::Version(_))
                    && let Err(error) = remove_if_there(disk, &path)
                {
                    tracing::warn!(%error, "an unreadable producer snapshot stays on the disk");
                }
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot() -> ProducerSnapshot {
        let mut producers = Producers::default();
        for id in 0..7u64 {
            let mut batches = [KnownBatch::default(); BATCHES_KEPT];
            let kept = (id as usize).min(BATCHES_KEPT);
            for (n, batch) in batches.iter_mut().enumerate().take(kept) {
                let at = id * 100 + n as u64 * 10;
                *batch = KnownBatch {
                    first_sequence: Sequence::new(n as u32 * 10),
                    last_sequence: Sequence::new(n as u32 * 10 + 9),
                    first_offset: Offset::new(at),
                    last_offset: Offset::new(at + 9),
                    timestamp: Timestamp::from_millis(n as i64 - 2),
                    records_crc: (n > 0).then_some(n as u32),
                };
            }
            let producer = Producer {
                epoch: ProducerEpoch::new(id as u16),
                batches,
                kept: kept as u8,
                accepted: id * 10,
                is_transactional: id == 3,
                last_offset: Offset::new(id * 100 + 60),
                transaction: (id == 3).then_some(Offset::new(320)),
                coordinator_epoch: LeaderEpoch::new(id as u32),
            };
            producers.insert(ProducerId::new(id), producer);
        }
        ProducerSnapshot {
            offset: Offset::new(1000),
            segment: Offset::new(800),
            position: 12_345,
            producers,
            transactions: Some(SavedTransactions {
                complete_from: Offset::new(800),
                decided: vec![(Offset::new(500), Offset::new(980))],
                aborted: vec![AbortedTransaction {
                    producer: ProducerId::new(4),
                    first: Offset::new(500),
                    marker: Offset::new(980),
                    stable: Offset::new(320),
                }],
            }),
        }
    }

    /// Earlier builds can read the snapshots of logs without transactions.
    #[test]
    fn a_producer_snapshot_without_transactions_is_encoded_in_format_version_1() {
        let mut snapshot = snapshot();
        let with = snapshot.encode();
        snapshot.transactions = None;
        let producers = snapshot.producers.sorted();
        snapshot.producers = Producers::default();
        for (id, producer) in producers {
            let producer = Producer {
                is_transactional: false,
                transaction: None,
                coordinator_epoch: LeaderEpoch::ZERO,
                ..producer
            };
            snapshot.producers.insert(id, producer);
        }
        let without = snapshot.encode();
        assert_eq!((with[4], without[4]), (2, 1), "the version");
        assert_eq!(ProducerSnapshot::decode(&without), Ok(snapshot));
    }

    #[test]
    fn a_producer_snapshot_is_read_back() {
        let snapshot = snapshot();
        let bytes = snapshot.encode();
        assert_eq!(ProducerSnapshot::decode(&bytes), Ok(snapshot.clone()));
        assert_eq!(snapshot.clone().encode(), bytes, "the same bytes each time");
    }

    #[test]
    fn the_wait_of_unknown_producers_follows_the_state_in_an_envelope_of_its_own() {
        let (mut waiting, until) = (snapshot(), Some(Timestamp::from_millis(0x0102)));
        waiting.producers.saved_uncertain_until = until;
        let wait = small_file::wrap(*b"HWpd", 1, &[2, 1, 0, 0, 0, 0, 0, 0]);
        let bytes = [snapshot().encode(), wait].concat();
        assert_eq!(waiting.encode(), bytes);
        let read = ProducerSnapshot::decode(&bytes).unwrap();
        assert_eq!(read.producers.uncertain_until(), until);
    }

    #[test]
    fn an_inconsistent_producer_snapshot_is_refused() {
        let good = snapshot();
        let refused = |change: &dyn Fn(&mut ProducerSnapshot)| {
            let mut bad = good.clone();
            change(&mut bad);
            let decoded = ProducerSnapshot::decode(&bad.encode());
            assert_eq!(decoded, Err(SmallFileError::Content));
        };
        refused(&|bad| bad.segment = Offset::new(1001));
        refused(&|bad| bad.offset = Offset::new(600));
        refused(&|bad| {
            let mut one = *bad.producers.get(ProducerId::new(5)).unwrap();
            one.batches.swap(0, 1);
            bad.producers.insert(ProducerId::new(5), one);
        });
        refused(&|bad| {
            let mut one = *bad.producers.get(ProducerId::new(5)).unwrap();
            one.batches[0].last_sequence = Sequence::new(1 << 31);
            bad.producers.insert(ProducerId::new(5), one);
        });
    }

    #[test]
    fn a_version_1_snapshot_without_record_checksums_can_be_decoded() {
        let long = |n: u64| n.to_le_bytes().to_vec();
        let short = |n: u32| n.to_le_bytes().to_vec();
        let mut fields = vec![long(20), long(0), long(900), short(1)];
        fields.extend([long(4), short(0), long(20), long(19), short(2)]);
        for first in [0u32, 10] {
            let last = first + 9;
            fields.extend([first, last].map(short));
            fields.extend([first.into(), last.into(), 77].map(long));
        }
        let bytes = small_file::wrap(KIND, 1, &fields.concat());
        let snapshot = ProducerSnapshot::decode(&bytes).unwrap();
        let producer = snapshot.producers.get(ProducerId::new(4)).unwrap();
        let end_and_crc = |batch: &KnownBatch| (batch.last_offset.get(), batch.records_crc);
        let found: Vec<_> = producer.batches().iter().map(end_and_crc).collect();
        assert_eq!(found, [(9, None), (19, None)]);
    }
}
