//! The replication counters.

use highwater_coordination::partition_health::LeaderEvents;
use prometheus_client::metrics::counter::Counter;

/// Counters of replication; only atomics.
#[derive(Debug, Default)]
pub(crate) struct ReplicationCounters {
    bytes_in: Counter,
    bytes_out: Counter,
    catchup_waits: Counter,
    leaders_elected: Counter,
    unclean_elections: Counter,
    isr_shrinks: Counter,
    isr_expands: Counter,
    isr_proposals_failed: Counter,
}

impl ReplicationCounters {
    /// Creates each counter with `counter`, which registers it with a name and a help text.
    pub(super) fn new(counter: &mut impl FnMut(&str, &str) -> Counter) -> Self {
        Self {
            bytes_in: counter(
                "replication_received_bytes",
                "Bytes of record batches fetched from leaders",
            ),
            bytes_out: counter(
                "replication_sent_bytes",
                "Bytes of record batches sent to followers",
            ),
            catchup_waits: counter(
                "replication_catchup_waits",
                "Fetches that omitted replicas because replication.catchup.rate was used up",
            ),
            leaders_elected: counter("leaders_elected", "Leaderships that this broker took over"),
            unclean_elections: counter(
                "unclean_elections",
                "Leaderships that this broker got by an unclean election",
            ),
            isr_shrinks: counter(
                "isr_shrinks",
                "Replicas that left the ISR of a partition that this broker leads",
            ),
            isr_expands: counter(
                "isr_expands",
                "Replicas that joined the ISR of a partition that this broker leads",
            ),
            isr_proposals_failed: counter(
                "isr_proposals_failed",
                "ISR proposals that the controller rejected or did not answer",
            ),
        }
    }

    /// Bytes from leaders, and to followers.
    pub(super) fn bytes(&self) -> (u64, u64) {
        (self.bytes_in.get(), self.bytes_out.get())
    }

    /// Counts records from a leader.
    pub(crate) fn received(&self, bytes: usize) {
        self.bytes_in.inc_by(bytes as u64);
    }

    /// Counts records that are sent to a follower.
    pub(crate) fn sent(&self, bytes: usize) {
        self.bytes_out.inc_by(bytes as u64);
    }

    /// Counts a fetch that omitted replicas that are not in sync, to save bandwidth for others.
    pub(crate) fn catchup_waits(&self) {
        self.catchup_waits.inc();
    }

    /// Counts the changes of leaderships and ISRs in new metadata.
    pub(crate) fn leader_events(&self, events: LeaderEvents) {
        self.leaders_elected.inc_by(events.elected);
        self.unclean_elections.inc_by(events.elected_unclean);
        self.isr_shrinks.inc_by(events.isr_shrinks);
        self.isr_expands.inc_by(events.isr_expands);
    }

    /// Counts proposals that were rejected or not answered.
    pub(crate) fn isr_proposals_failed(&self, proposals: usize) {
        self.isr_proposals_failed.inc_by(proposals as u64);
    }
}
