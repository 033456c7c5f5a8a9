//! Records damage that was found while a log was in use, for later starts.
//!
//! Recovery reads nothing before the recovery point. Without the file `damaged`, a broker that is restarted before the
//! replica is rebuilt would use the damaged log again, and could lead with it.

use std::path::Path;
use std::sync::Arc;

use crate::disk::Disk;
use crate::error::{Damage, OfflineReason, OpenError};
use crate::layout;
use crate::log::Log;
use crate::mutant::{Mutant, mutate};
use crate::seal::Seal;
use crate::segment::Segment;
use crate::small_file;

impl Log {
    /// Takes the log offline because of damage.
    pub(crate) fn go_damaged(&self, damage: Damage) -> Arc<OfflineReason> {
        self.keep_damage(&damage);
        self.go_offline(OfflineReason::Damaged(damage))
    }

    /// Takes the log offline because a sealed segment is damaged. `None`: the segment was replaced or truncated in the
    /// meantime, or the log is offline already.
    pub(crate) fn on_damaged_segment(
        &self,
        segment: &Arc<Segment>,
        seal: &Seal,
        damage: Damage,
    ) -> Option<Arc<OfflineReason>> {
        // Holds the lock of trimming and truncation, so that neither happens between the check and the verdict.
        let sync = self.lock_sync();
        if !self.has_sealed(segment, seal) || self.check_online().is_err() {
            return None;
        }
        self.keep_damage(&damage);
        let (reason, is_first) = self.set_offline(OfflineReason::Damaged(damage));
        drop(sync);
        if is_first {
            self.note_io_failure();
            self.notify_durable();
        }
        Some(reason)
    }

    /// Records the damage for later starts. Only while the log is online: once it is offline, another log may take its
    /// directory.
    pub(crate) fn keep_damage(&self, damage: &Damage) {
        mutate!(DamageForgotten => return);
        if self.check_online().is_err() {
            return;
        }
        let path = self.dir.join(layout::DAMAGED);
        if let Err(error) = small_file::leave_note(self.shared.disk(), &path, &damage.to_string()) {
            tracing::warn!(%error, "the next start will not know that the log is damaged");
        }
    }
}

/// Refuses a log in which damage was found earlier.
pub(crate) fn check(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    let path = dir.join(layout::DAMAGED);
    match small_file::read_all(disk, &path)? {
        None => Ok(()),
        Some(text) => Err(OpenError::KnownDamage {
            found: String::from_utf8_lossy(&text).into_owned(),
            path,
        }),
    }
}
