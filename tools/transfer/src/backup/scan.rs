//! Verifies a partition of a backup, and finds out what a restore of it writes.

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{Timestamp, TransactionResult};
use highwater_protocol::compacted_batch::Remains;
use highwater_protocol::control_batch::Control;
use highwater_protocol::record_batch::{BatchHeader, clear_producer, verify_batch};
use highwater_protocol::restored_batch::verify_restored_batch;

use super::AT_ONCE;
use super::archive::Archive;
use super::cut::{Ledger, up_to};
use super::manifest::{Partition, PartitionIndex};
use crate::exit::Failure;
use crate::progress::Progress;

/// Ten times the open transactions that a partition can have.
const OPEN_MAX: usize = 100_000;

/// A verified partition, up to a point in time.
#[derive(Debug, Default)]
pub(super) struct Scanned {
    pub(super) start: u64,
    pub(super) end: u64,
    /// The point in time lies within the partition.
    pub(super) is_cut: bool,
    /// Offsets before the cut have no records.
    pub(super) has_gaps: bool,
    /// Records behind the cut whose batches are not after the point in time.
    pub(super) stragglers: u64,
    /// Transactions that were committed at the point in time, but whose markers are after the cut.
    pub(super) cut_commits: u64,
    pub(super) committed_below: u64,
    pub(super) ledger: Ledger,
    /// The time of the oldest batch that has one.
    pub(super) oldest: Option<Timestamp>,
}

impl Scanned {
    /// The records that a restore writes.
    pub(super) fn records(&self) -> u64 {
        self.ledger.records(self.committed_below)
    }

    /// Whether a restore writes the records of this batch.
    pub(super) fn counts(&self, header: &BatchHeader) -> bool {
        self.ledger.counts(header, self.committed_below)
    }

    fn add(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        until: Option<Timestamp>,
    ) -> Result<(), String> {
        if self.is_cut {
            if !header.is_control && Some(header.max_timestamp) <= until {
                self.stragglers += u64::from(header.record_count);
            }
            if header.is_control
                && Some(header.max_timestamp) <= until
                && let Ok(Control::Marker(marker)) = Control::parse(batch)
            {
                self.cut_commits += u64::from(marker.result == TransactionResult::Commit);
            }
            return Ok(());
        }
        let remains = up_to(until, header, batch);
        if remains != Remains::Everything {
            (self.is_cut, self.committed_below) = (true, 0);
        }
        self.has_gaps |= !header.has_every_offset();
        let header = match remains {
            Remains::Everything => *header,
            Remains::Some(thinned) => verify_batch(&thinned).map_err(|error| error.to_string())?,
            Remains::Nothing => return Ok(()),
        };
        self.ledger.add(&header);
        if self.ledger.open_count() > OPEN_MAX {
            return Err(format!("more than {OPEN_MAX} transactions are open"));
        }
        self.end = self.end.max(header.next_offset().get());
        let time = header.newest_timestamp().filter(|time| time.millis() >= 0);
        self.oldest = self.oldest.into_iter().chain(time).min();
        Ok(())
    }
}

/// Reads all files of a partition, also those behind the point in time.
pub(super) async fn scan(
    archive: &Archive,
    place: PartitionIndex,
    until: Option<Timestamp>,
    progress: &Progress,
) -> Result<Scanned, Failure> {
    let partition: &Partition = &archive.manifest.topics[place.0].partitions[place.1];
    let mut scanned = Scanned {
        start: partition.start,
        end: partition.start,
        committed_below: partition.committed_below,
        ..Scanned::default()
    };
    let first = partition.files.first();
    let mut next = first.map_or(partition.start, |file| file.base.min(partition.start));
    let mut plain = Vec::new();
    let reads = stream::iter(&partition.files).map(|file| archive.read(place, file));
    let mut reads = reads.buffered(AT_ONCE);
    while let Some(bytes) = reads.try_next().await? {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let damaged = |problem: String| {
                archive.damaged(place, format_args!("at offset {next}: {problem}"))
            };
            let header = verify_batch(rest).map_err(|error| damaged(error.to_string()))?;
            let batch;
            (batch, rest) = rest.split_at(header.batch_bytes as usize);
            if header.base_offset.get() != next || header.next_offset().get() > partition.end {
                let (first, last) = (header.base_offset, header.last_offset());
                return Err(damaged(format!("the batch has offsets {first} to {last}")));
            }
            if !header.is_control {
                // The check that the leader will make, so that a verified backup can be restored.
                batch.clone_into(&mut plain);
                clear_producer(&mut plain);
                verify_restored_batch(&plain, u32::MAX)
                    .map_err(|error| damaged(error.to_string()))?;
            }
            scanned.add(&header, batch, until).map_err(damaged)?;
            next = header.next_offset().get();
        }
        progress.add_bytes(bytes.len() as u64);
    }
    if next != partition.end || !scanned.is_cut && scanned.records() != partition.records {
        let problem = "the files do not have the records that the manifest lists";
        return Err(archive.damaged(place, problem));
    }
    Ok(scanned)
}
