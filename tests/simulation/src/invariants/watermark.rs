//! Changes of the high watermark.
//!
//! - R6: the high watermark of a leader moves only while |isr| >= `min.insync.replicas`, according to the leader's own
//!   metadata. It never decreases within an incarnation, except when the log is recreated empty or in a declared
//!   unclean election. It is never past the log end.

use highwater_cluster::replication::leader::PartitionLeader;
use highwater_replica::key::Key;

use super::Oracle;

impl Oracle {
    /// Checks the current high watermark of a replica. `leader`: its state if it leads; `isr_min`: the value that the
    /// leader knows.
    pub(crate) fn on_high_watermark(
        &mut self,
        node: usize,
        key: Key,
        now: u64,
        leader: Option<&PartitionLeader>,
        isr_min: usize,
    ) {
        let shadow = self.shadows.entry((node, key)).or_default();
        let in_sync_before = shadow.in_sync;
        shadow.in_sync = leader.map_or(0, |leader| leader.isr().len());
        let before = shadow.high_watermark;
        let (start, end) = (shadow.start, shadow.end());
        shadow.high_watermark = now;
        if now == before {
            return;
        }
        if now > end.max(start) {
            let what = format!("broker {node}: high watermark {now} past the end {end}");
            self.broken("R6", what);
        } else if now < before && !self.is_unclean(key) {
            let what = format!("broker {node}: high watermark went back from {before} to {now}");
            self.broken("R6", what);
        }
        if now <= before {
            return;
        }
        self.on_committed_up_to(node, key, before, now);
        let Some(leader) = leader else {
            return;
        };
        // A leader that takes over knows that the stored records are committed.
        if now <= self.truth(key).stored.reached {
            return;
        }
        // The first check after a start sees the stored high watermark, which has not moved.
        if before == 0 && now == leader.high_watermark().get() && !leader.high_watermark_is_known()
        {
            return;
        }
        // A single step of a broker may consist of several steps of its leader, so use the larger ISR of the two
        // checks.
        let in_sync = leader.isr().len().max(in_sync_before);
        if in_sync < isr_min && before > 0 {
            let what = format!(
                "broker {node} moved the high watermark from {before} to {now} with {in_sync} of {isr_min} in sync"
            );
            self.broken("R6", what);
        }
        if before > 0 {
            self.check_holders(node, key, now, isr_min);
        }
    }
}
