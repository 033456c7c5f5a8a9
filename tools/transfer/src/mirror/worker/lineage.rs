//! Tells compaction from a loss of records, if the source no longer shows the last records of the copy.
//!
//! Compaction removes a record only for a later one with its key. So the newest record that the source has before the end of the
//! copy must be the same in the copy, and each key that the copy has after it must appear again in the source. This needs no
//! leader epochs, which a source that is restored or created again uses a second time.

use std::collections::HashSet;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Range;

use highwater_client::{Offset, OffsetSpec, PartitionName};
use highwater_protocol::record::{RecordError, RecordLimits, RecordRef, UnpackedBatch};

use super::{PartitionCopy, formats, truncated, unreadable};
use crate::mirror::cursor::{Discrepancy, hash_of};
use crate::mirror::job::Job;
use crate::mirror::link::{Link, PartitionRequest};
use crate::mirror::target;
use crate::source::{FETCH_WAIT, Problem};

const FETCH_BYTES: i32 = 1 << 20;
/// Bounds the memory of a check. One lost key among these is enough to show a loss.
const KEYS_MAX: usize = 1 << 20;
/// The number of offsets that the first step back reads. Each further step reads twice as many.
const FIRST_STEP: u64 = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Summary {
    offset: u64,
    hash: u64,
    /// A hash. Compaction drops the records without a key.
    key: Option<u64>,
    is_tombstone: bool,
}

impl Summary {
    fn of(record: &RecordRef<'_>) -> Self {
        let hash_key = |key: &[u8]| {
            let mut hasher = DefaultHasher::new();
            hasher.write(key);
            hasher.finish()
        };
        Self {
            offset: record.offset.get(),
            hash: hash_of(record),
            key: record.key.map(hash_key),
            is_tombstone: record.value.is_none(),
        }
    }
}

/// The keys whose newest value only one side has.
#[derive(Default)]
struct Unexplained(HashSet<u64>);

impl Unexplained {
    /// A tombstone needs no later record, because it expires.
    fn add(&mut self, record: Summary) {
        if record.is_tombstone {
            self.explain(record);
        } else if self.0.len() < KEYS_MAX {
            self.0.extend(record.key);
        }
    }

    fn explain(&mut self, later: Summary) {
        if let Some(key) = later.key {
            self.0.remove(&key);
        }
    }
}

pub(super) async fn check(
    job: &Job<'_>,
    link: &mut Link<'_>,
    partition_copy: &PartitionCopy,
    discrepancy: Discrepancy,
) -> Result<(), Problem> {
    let (requested, name) = (&partition_copy.requested, &partition_copy.requested.name);
    let starts = job.admin.list_offsets(&name.topic, OffsetSpec::Earliest);
    let mut starts = starts.await?.into_iter();
    let own_start = starts.find(|one| one.partition == name.partition);
    let own_start = own_start.and_then(|one| one.offset).map_or(0, Offset::get);
    let start = own_start.max(partition_copy.partition.standing.borrow().source_start);

    let (mut newest, mut before, mut step) = (None::<Summary>, discrepancy.end, FIRST_STEP);
    while newest.is_none() && before > start {
        let from = before.saturating_sub(step).max(start);
        let keep = |record: Summary| {
            newest = Some(record);
            false
        };
        read_source(link, requested, discrepancy, from..before, keep).await?;
        (before, step) = (from, step.saturating_mul(2));
    }

    // The copy may lack that record too, because of its own compaction or that of another replica of the source.
    let mut keys = Unexplained::default();
    if let Some(newest) = newest {
        keys.add(newest);
    }
    let offsets = newest.map_or(start, |newest| newest.offset)..discrepancy.end;
    let mut differs = |own: Summary| {
        let Some(newest) = newest.filter(|newest| newest.offset == own.offset) else {
            keys.add(own);
            return false;
        };
        keys.explain(own);
        newest != own
    };
    // Records that cannot be read show nothing.
    let visit = |batch: &[u8]| any_record(batch, &offsets, &mut differs).unwrap_or(false);
    let (copy, range) = (
        &partition_copy.partition.topic.target,
        Offset::new(offsets.start)..Offset::new(offsets.end),
    );
    if target::any_batch(&job.admin, copy, name.partition, range, visit).await? {
        let finding = format!("the source has another record at offset {}", offsets.start);
        return Err(truncated(name, &finding).into());
    }

    if !keys.0.is_empty() {
        let explain = |later: Summary| {
            keys.explain(later);
            keys.0.is_empty()
        };
        read_source(
            link,
            requested,
            discrepancy,
            discrepancy.end..u64::MAX,
            explain,
        )
        .await?;
    }
    if keys.0.is_empty() {
        return Ok(());
    }
    let finding = format!(
        "the source has other keys at the offsets from {} to {}, and no later records or tombstones replace them",
        offsets.start, offsets.end
    );
    Err(truncated(name, &finding).into())
}

/// Visits the committed records of the source at these offsets, until one is the last that is wanted.
async fn read_source(
    link: &mut Link<'_>,
    requested: &PartitionRequest,
    discrepancy: Discrepancy,
    mut offsets: Range<u64>,
    mut is_last: impl FnMut(Summary) -> bool,
) -> Result<(), Problem> {
    let name = &requested.name;
    while !offsets.is_empty() {
        let position = offsets.start;
        let wanted = [(requested.clone(), position)];
        let fetching = link.fetch(&wanted, FETCH_BYTES, FETCH_WAIT, |_: &str| {});
        let Some(results) = fetching.await? else {
            continue;
        };
        let fetched = results.get(name)?;
        let batches = formats::batches(fetched, position);
        let batches = batches.map_err(|error| not_read(name, position, &error))?;
        for batch in batches.iter().filter(|batch| batch.is_visible) {
            let found = any_record(&batch.bytes, &offsets, &mut is_last);
            if found.map_err(|error| not_read(name, position, &error))? {
                return Ok(());
            }
        }
        let next = batches.last().map(|last| last.header.next_offset().get());
        if let Some(next) = next.filter(|next| *next > position) {
            offsets.start = next;
        } else if discrepancy.ends_in_gap || position.cast_signed() >= fetched.last_stable_offset {
            break;
        } else {
            let reason = format!("{name} sends no records from offset {position} on");
            return Err(Problem::Passing(reason));
        }
    }
    Ok(())
}

/// Whether a record of the batch at one of these offsets meets the condition.
fn any_record(
    batch: &[u8],
    offsets: &Range<u64>,
    condition: &mut impl FnMut(Summary) -> bool,
) -> Result<bool, RecordError> {
    let unpacked = UnpackedBatch::open(batch, RecordLimits::default())?;
    let mut records = unpacked.iter();
    while let Some(record) = records.next().transpose()? {
        if offsets.contains(&record.offset.get()) && condition(Summary::of(&record)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn not_read(name: &PartitionName, position: u64, error: &impl Display) -> Problem {
    unreadable(name, position, &error.to_string()).into()
}
