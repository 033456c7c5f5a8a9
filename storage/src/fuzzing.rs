//! Properties that hold for arbitrary bytes in the files of a log: the bodies of the fuzz targets.
//!
//! Each function takes hostile bytes and panics only on a bug. The crate `fuzz` wraps them for cargo-fuzz; the test
//! `corpus` runs them on the checked-in corpus and mutations of it, without nightly tools.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{
    LeaderEpoch, Offset, PartitionId, StartNumber, Timestamp, TopicId, TopicName,
};
use highwater_protocol::record_batch::{Batches, verify_batch};

use crate::compaction::Cleaned;
use crate::data_dir::checkpoints;
use crate::data_dir::identity::{
    COMPACTION_FORMAT, ClosedLogs, DirId, Identity, NamedJournal, Stored,
};
use crate::data_dir::known_logs::KnownLogs;
use crate::data_dir::layout::{self, SegmentFileKind, segment_path};
use crate::data_dir::session::LifeRecord;
use crate::engine::Engine;
use crate::engine::options::{Background, EngineOptions, LogOptions};
use crate::io::sim_disk::SimDisk;
use crate::journal;
use crate::journal::block::{Header, PAGE_BYTES, RING_BYTES_MIN};
use crate::journal::fence::Fence;
use crate::log::aborted_index;
use crate::log::cold_read;
use crate::log::epoch_checkpoint::EpochCache;
use crate::log::partition_meta::{self, PartitionMeta};
use crate::log::transactions::AbortedTransaction;
use crate::log::{Log, checkpoint, restart};
use crate::producer::snapshot::ProducerSnapshot;
use crate::segment::seal::Seal;
use crate::segment::tail::to_usize;
use crate::segment::{SavedTime, offset_index, time_index};

/// A fuzz target: its name, which is also the name of its corpus directory, and its function.
pub type Target = (&'static str, fn(&[u8]));

/// Every target of this crate.
pub const TARGETS: &[Target] = &[
    ("segment_recovery", segment_recovery),
    ("storage_index", storage_index),
    ("storage_journal", storage_journal),
    ("storage_small_file", storage_small_file),
];

const DATA: &str = "/data";

fn meta() -> PartitionMeta {
    PartitionMeta {
        topic_id: TopicId::from_bytes([1; 16]),
        topic: TopicName::new("fuzz").expect("a valid name"),
        partition: PartitionId::new(0),
    }
}

fn identity() -> Identity {
    Identity {
        dir: DirId::from_bytes([0; 16]),
        session: [0; 16],
        start: StartNumber::FIRST,
        format: COMPACTION_FORMAT,
    }
}

/// The input encodes files of one log, one after the other: a byte that selects the file (its lowest three bits, and the
/// fifth), the length of the content as two big-endian bytes, and the content. Truncated content is used as it is.
///
/// The log opens or is refused. If it opens, everything in it is readable and valid, it accepts appends, and opening it
/// again gives the same result.
///
/// # Panics
/// On a bug.
pub fn segment_recovery(data: &[u8]) {
    let disk = SimDisk::new();
    let dir = Path::new(DATA).join(meta().dir_name());
    let text = partition_meta::encode(&meta());
    disk.plant(&dir.join(layout::PARTITION_META), text.as_bytes());
    let mut rest = data;
    while let [which, high, low, content @ ..] = rest {
        let length = usize::from(u16::from_be_bytes([*high, *low])).min(content.len());
        let base = Offset::new(if which & 8 == 0 { 0 } else { 3 });
        let path = match which & 0b1_0111 {
            0 | 1 => segment_path(&dir, base, SegmentFileKind::Log),
            2 => segment_path(&dir, base, SegmentFileKind::Index),
            3 => segment_path(&dir, base, SegmentFileKind::TimeIndex),
            4 => segment_path(&dir, base, SegmentFileKind::Seal),
            5 => dir.join(layout::CHECKPOINT),
            6 => dir.join(layout::LEADER_EPOCHS),
            7 => dir.join(layout::POISONED),
            16 => dir.join(layout::CLEANED),
            _ => segment_path(&dir, base, SegmentFileKind::Aborted),
        };
        disk.plant(&path, &content[..length]);
        rest = &content[length..];
    }
    let Some((engine, log)) = open(&disk) else {
        return;
    };
    let end = log.end();
    let readable = read_through(&log);
    let mut batch = BatchBuilder::new(Compression::None, None);
    batch.push(Timestamp::from_millis(1), None, Some(b"after"), &[]);
    let epoch = log.latest_epoch().unwrap_or(LeaderEpoch::new(1));
    let appended = log.append(&batch.build(), epoch, Timestamp::from_millis(1));
    let appended = match appended {
        Ok(appended) => {
            assert_eq!(appended.base_offset, end);
            appended.end_offset
        }
        Err(crate::AppendError::OffsetsExhausted) => end,
        Err(error) => panic!("{error}"),
    };
    log.flush().expect("the disk works");
    drop((engine, log));
    disk.restart();
    match open(&disk) {
        Some((_, log)) => assert_eq!(log.end(), appended),
        // Damage that a seal hides when a log is opened may be found when it is read.
        None => assert!(!readable, "a log that was read through opens again"),
    }
}

fn open(disk: &SimDisk) -> Option<(Arc<Engine>, Arc<Log>)> {
    let options = EngineOptions {
        disk: Arc::new(disk.clone()),
        background: Background::Manual,
        ..EngineOptions::default()
    };
    let engine = Engine::open(Path::new(DATA), options).expect("the directory is in order");
    engine.allow_compaction().expect("the disk works");
    let log_options = LogOptions {
        segment_bytes: 1 << 20,
        ..LogOptions::default()
    };
    let mut opened = engine.open_logs(&|_| Some(log_options.clone()), &|_| {});
    let log = opened.pop().expect("there is one directory").result.ok()?.0;
    Some((engine, log))
}

/// Reads a log from its start. Returns `false` if it found damage, which is a valid result.
fn read_through(log: &Log) -> bool {
    let mut from = log.log_start();
    while from < log.end() {
        let Ok(slice) = log.read(from, log.end(), 1 << 16) else {
            return false;
        };
        if cold_read::bring_in(log, &slice).is_err() {
            return false;
        }
        for item in Batches::new(&slice.records) {
            let Ok((header, batch)) = item else {
                return false;
            };
            if verify_batch(batch).is_err() || header.next_offset() <= from {
                return false;
            }
        }
        assert!(slice.next > from, "a read goes on");
        from = slice.next;
    }
    let _ = log.offset_at_time(Timestamp::from_millis(0), log.end());
    aborted_index::aborted_transactions(log, log.log_start()..log.end()).is_ok()
}

/// The input encodes the entries of an offset index and of a time index.
///
/// # Panics
/// On a bug.
pub fn storage_index(data: &[u8]) {
    let Some((first, bytes)) = data.split_first_chunk::<4>() else {
        return;
    };
    let wanted = u32::from_le_bytes(*first);
    let sane = offset_index::sane_entries(bytes, u64::from(u32::MAX));
    let sane_bytes = &bytes[..sane * offset_index::ENTRY_BYTES];
    let by_offset = offset_index::floor_of_offset(sane_bytes, wanted);
    assert!(by_offset.relative_offset <= wanted);
    let by_position = offset_index::floor_of_position(sane_bytes, wanted);
    assert!(by_position.position <= wanted);
    let entries = offset_index::entries(sane_bytes).iter();
    for entry in entries.map(offset_index::decode) {
        let offset = entry.relative_offset;
        assert!(offset > wanted || offset <= by_offset.relative_offset);
        assert!(entry.position > wanted || entry.position <= by_position.position);
    }
    let _ = offset_index::floor_of_offset(bytes, wanted);
    let sane = time_index::sane_entries(bytes);
    let _ = time_index::scan_start(&bytes[..sane * time_index::ENTRY_BYTES], i64::from(wanted));
    let _ = time_index::scan_start(bytes, i64::from(wanted));
}

/// The input encodes blocks of a journal of eight pages, one after the other: a byte with its position in pages, one with the
/// number of pages back to its tail, one with flags, the length of its entries as two big-endian bytes, and the entries. The
/// checksums are added. With the lowest flag the block is torn; with the next one, the log has a fence at its position. The
/// other bits are the number of pages that were in flight before it.
///
/// Replay succeeds, creates no file, changes only the segment, and writes no more than the journal has.
///
/// # Panics
/// On a bug.
pub fn storage_journal(data: &[u8]) {
    const SEGMENT_BYTES: usize = 1000;
    let (disk, id) = (SimDisk::new(), [7; 16]);
    let (data_dir, mut ring) = (Path::new(DATA), vec![0u8; to_usize(RING_BYTES_MIN)]);
    let dir = data_dir.join(meta().dir_name());
    let mut rest = data;
    while let [page, back, flags, high, low, content @ ..] = rest {
        let length = usize::from(u16::from_be_bytes([*high, *low])).min(content.len());
        let position = u64::from(*page) * PAGE_BYTES;
        let header = Header {
            id,
            position,
            tail: position.wrapping_sub(u64::from(*back) * PAGE_BYTES),
            synced_to: position.saturating_sub(u64::from(*flags >> 2) * PAGE_BYTES),
            ring_bytes: RING_BYTES_MIN,
            entries_bytes: length as u32,
            entries_crc: crc32fast::hash(&content[..length]) ^ u32::from(flags & 1),
        };
        for (at, byte) in (position..).zip(header.encode().iter().chain(&content[..length])) {
            ring[to_usize(at % RING_BYTES_MIN)] = *byte;
        }
        if flags & 2 != 0 {
            let fence = Fence { id, position };
            disk.plant(&dir.join(layout::JOURNAL_FENCE), &fence.encode());
        }
        rest = &content[length..];
    }
    let logs = BTreeSet::new();
    let stored = Stored {
        identity: identity(),
        journal: Some(NamedJournal {
            id,
            logs,
            may_overlap: true,
        }),
    };
    disk.plant(&data_dir.join(layout::IDENTITY), &stored.encode());
    disk.plant(&data_dir.join(layout::JOURNAL), &ring);
    let segment = segment_path(&dir, Offset::ZERO, SegmentFileKind::Log);
    disk.plant(&segment, &[0; SEGMENT_BYTES]);
    let others = || -> Vec<_> {
        let files = disk.files().into_iter().filter(|path| *path != segment);
        files.map(|path| (disk.content(&path).ok(), path)).collect()
    };
    let before = others();
    let replayed = journal::replay(&disk, data_dir).expect("the disk works");
    let replayed = replayed.expect("there is a journal");
    assert!(replayed.failures.is_empty() && replayed.bytes < RING_BYTES_MIN);
    assert!(others() == before, "only the segment changes");
    let bytes = disk.content(&segment).expect("the segment stays").len();
    assert!(bytes <= SEGMENT_BYTES + to_usize(replayed.bytes), "no hole");
}

/// Decodes the input as every kind of small file. If that succeeds, encoding and decoding the result again changes
/// nothing.
///
/// # Panics
/// On a bug.
pub fn storage_small_file(data: &[u8]) {
    if let Ok(epochs) = EpochCache::decode(data) {
        assert_eq!(EpochCache::decode(&epochs.encode()), Ok(epochs));
    }
    if let Ok(seal) = Seal::decode(data) {
        assert_eq!(Seal::decode(&seal.encode()), Ok(seal));
    }
    if let Ok(checkpoint) = checkpoint::parse(data) {
        assert!(checkpoint.log_start <= checkpoint.recovery_point.offset);
    }
    for (log, shared) in checkpoints::parse(data).0 {
        let again = checkpoints::parse(&checkpoints::encode(&log, Some(&shared)));
        assert_eq!(again, ([(log, shared)].into(), 0));
    }
    if let Ok(producers) = ProducerSnapshot::decode(data) {
        assert_eq!(ProducerSnapshot::decode(&producers.encode()), Ok(producers));
    }
    if let Ok(stored) = Stored::decode(data) {
        assert_eq!(Stored::decode(&stored.encode()), Ok(stored));
    }
    if let Ok(fence) = Fence::decode(data) {
        assert_eq!(Fence::decode(&fence.encode()), Ok(fence));
    }
    let known = identity();
    if let Ok(closed) = ClosedLogs::decode(data, &known) {
        let bytes = closed.encode(&known);
        assert_eq!(ClosedLogs::decode(&bytes, &known), Ok(closed));
    }
    if let Ok(record) = LifeRecord::decode(data) {
        assert_eq!(LifeRecord::decode(&record.encode()), Ok(record));
    }
    if let Ok(known) = KnownLogs::decode(data) {
        assert_eq!(KnownLogs::decode(&known.encode()), Ok(known));
    }
    if let Ok(cleaned) = Cleaned::decode(data) {
        assert_eq!(Cleaned::decode(&cleaned.encode()), Ok(cleaned));
    }
    if let Ok(time) = SavedTime::decode(data) {
        assert_eq!(SavedTime::decode(&time.encode()), Ok(time));
    }
    if let Some(aborted) = AbortedTransaction::decode(data) {
        assert_eq!(AbortedTransaction::encode(&aborted), data);
    }
    if let Ok(start) = restart::decode(data) {
        assert_eq!(restart::decode(&restart::encode(&start)), Ok(start));
    }
    if let Ok(meta) = partition_meta::decode(data) {
        let text = partition_meta::encode(&meta);
        assert_eq!(partition_meta::decode(text.as_bytes()), Ok(meta));
    }
    let _ = layout::parse_segment_name(&String::from_utf8_lossy(data));
    let _ = layout::parse_producer_snapshot_name(&String::from_utf8_lossy(data));
    let _ = layout::parse_partition_dir_name(&String::from_utf8_lossy(data));
}
