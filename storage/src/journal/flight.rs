//! A block on its way to the disk. Several may be in flight, and they count in the order of their positions.
//!
//! An entry continues the one before it, which may still be in flight. So a commit waits for all earlier ones before it advances
//! any durable end, and fails with them.
//!
//! Commits overlap only on a *distant* disk, whose least latency is 0.4 ms or more (`io::scheduler::pace`). There, up to three
//! blocks are in flight, so that a request does not wait out the commit before it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_protocol::ids::Offset;
use parking_lot::MutexGuard;

use super::block::{Block, JournalId, Lsn};
use super::ring::Ring;
use crate::engine::background::Shared;
use crate::error::IoError;
use crate::io::disk::DiskFile;
use crate::log::Log;
use crate::mutant::{Mutant, mutate};
use crate::segment::tail::to_usize;

/// The most commits in flight. They begin evenly spaced, so a request waits for a sixth of a write on average. More would use up
/// the operations that a volume allows.
pub(crate) const COMMIT_SLOTS: usize = 3;

/// What one commit at a time needs.
pub(super) struct CommitSlot {
    /// A descriptor of its own, because the kernel reports a failed write only to the first sync through a descriptor.
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) block: Block,
}

/// A block that has its place in the ring.
pub(super) struct Flight {
    pub(super) commit_slot: CommitSlot,
    pub(super) path: Arc<Path>,
    pub(super) id: JournalId,
    pub(super) ring_bytes: u64,
    pub(super) place: std::ops::Range<Lsn>,
    pub(super) tail: Lsn,
    pub(super) synced_to: Lsn,
}

impl Flight {
    /// Writes and syncs the block. Returns how long that took.
    pub(super) fn write(&mut self, shared: &Shared) -> Result<Duration, IoError> {
        let (file, position) = (&*self.commit_slot.file, self.place.start);
        let synced_to = mutate!(self.synced_to, FlightsNotNamed => position);
        let block = &mut self.commit_slot.block;
        let bytes = block.finish_beside(synced_to, self.id, position, self.tail);
        let _turn = shared.scheduler.commit(bytes.len() as u64);
        let began = Instant::now();
        let written = write_wrapping(file, bytes, position % self.ring_bytes, self.ring_bytes);
        block.clear();
        written.map_err(IoError::on("write", &self.path))?;
        let synced = mutate!(
            file.sync_data(),
            JournalNotSynced => Ok(()),
            FailedCommitRepeated => wrong::sync_with_retry(file)
        );
        synced.map_err(IoError::on("sync", &self.path))?;
        Ok(began.elapsed())
    }
}

/// A log that has an entry in a block.
pub(super) struct Taken<'a> {
    pub(super) log: &'a Log,
    pub(super) end: Offset,
}

impl Taken<'_> {
    /// Records that the block is synced. Returns whether the durable end of the log has moved.
    fn advance_durable_end(&self) -> bool {
        self.log.health.is_online() && self.log.offsets.advance_durable(self.end)
    }
}

/// Makes the logs durable, or passes them on. Returns `false` if the journal does not run, or has just failed: then all of them
/// need a direct sync. The caller has a share of `Journal::flights`, and has found an idle commit slot.
pub(super) fn commit(
    shared: &Shared,
    mut locked: MutexGuard<'_, Option<Ring>>,
    logs: &[Arc<Log>],
) -> bool {
    let journal = &shared.journal;
    let Some(ring) = locked.as_mut() else {
        return false;
    };
    let Some((mut flight, mut taken)) = ring.fill_block(shared, logs) else {
        return ring.is_running();
    };
    let overlaps = ring.commit_slots_in_use(shared) > 1;
    let spacing = shared.scheduler.least_latency() / COMMIT_SLOTS as u32;
    journal.requests.on_begun(overlaps.then_some(spacing));
    let written = MutexGuard::unlocked(&mut locked, || flight.write(shared));
    let is_early = |ring: &Ring| mutate!(ring.is_ahead(&flight), CommitOvertakes => false);
    while written.is_ok() && locked.as_ref().is_some_and(is_early) {
        journal.landed.wait(&mut locked);
    }
    let is_committed = locked
        .as_mut()
        .is_some_and(|ring| ring.land(shared, flight, written));
    taken.retain(|one| is_committed && one.advance_durable_end());
    drop(locked);
    journal.landed.notify_all();
    // After all ends have moved, so that a request over many logs wakes up once.
    for moved in taken {
        moved.log.notify_durable();
    }
    is_committed
}

/// Writes a block at an offset, and what does not fit there at the start of the file.
fn write_wrapping(
    file: &dyn DiskFile,
    block: &[u8],
    offset: u64,
    file_bytes: u64,
) -> io::Result<()> {
    let (first, rest) = block.split_at(block.len().min(to_usize(file_bytes - offset)));
    file.write_all_at(first, offset)?;
    if rest.is_empty() {
        return Ok(());
    }
    file.write_all_at(rest, 0)
}

/// What mutants do in place of the code above.
mod wrong {
    use super::{DiskFile, io};

    pub(super) fn sync_with_retry(file: &dyn DiskFile) -> io::Result<()> {
        file.sync_data().or_else(|_| file.sync_data())
    }
}
