//! What the oracle allows the broker whose disk is wrong.
//!
//! Its logs may be anything after a start, and may be in the ELR although they lack records. All other rules hold: such a
//! log neither leads nor joins an ISR (R31, checked as R1 and R2).

use highwater_replica::key::Key;
use highwater_storage::Log;
use highwater_storage::log::cold_read;

use super::Oracle;

impl Oracle {
    /// The disk of a broker was damaged while it was down.
    pub(crate) fn on_disk_damaged(&mut self, node: usize) {
        self.damaged_disk = Some(node);
        let keys = self.shadows.keys().filter(|(of, _)| *of == node);
        self.doubtful.extend(keys);
    }

    /// Whether the disk of a broker has ever been damaged.
    pub(crate) fn has_damaged_disk(&self, node: usize) -> bool {
        self.damaged_disk == Some(node)
    }

    /// Whether a log was on a damaged disk, and has not been in sync since.
    pub(crate) fn is_doubtful(&self, node: usize, key: Key) -> bool {
        self.doubtful.contains(&(node, key))
    }

    /// The damage in a doubtful log that its start did not find. Reads it as a broker does before it serves it, which
    /// takes it offline once it has a role. The oracle's other reads verify nothing, and would take damage for records.
    pub(crate) fn find_damage(&self, node: usize, key: Key, log: &Log) -> Option<String> {
        let mut at = log.log_start();
        while self.is_doubtful(node, key) && at < log.end() {
            let read = log.read(at, log.end(), 1 << 20);
            match read.and_then(|slice| cold_read::bring_in(log, &slice).map(|()| slice.next)) {
                Ok(next) if next > at => at = next,
                read => return Some(format!("{read:?} at {at}")),
            }
        }
        None
    }

    /// A running replica is in the ISR, so it must be complete from now on.
    pub(crate) fn on_in_sync(&mut self, node: usize, key: Key) {
        self.doubtful.remove(&(node, key));
    }

    /// Whether a doubtful log lacks committed records.
    pub(crate) fn lacks_records_by_damage(&self, node: usize, key: Key) -> bool {
        self.is_doubtful(node, key) && self.lack_of(key, node).is_some()
    }

    /// Ends the run without a violation, because more has failed than the promise covers.
    pub(crate) fn excuse(&mut self) {
        self.is_excused = self.violation.is_none();
    }
}
