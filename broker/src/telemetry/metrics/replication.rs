//! The replication counters.

use highwater_cluster::metadata::partition_health::LeaderEvents;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Counters of replication; only atomics.
#[derive(Debug, Default)]
pub(crate) struct ReplicationCounters {
    bytes_in: Counter,
    bytes_out: Counter,
    catchup_waits: Counter,
    falling_behind: Gauge,
    leaders_elected: Counter,
    unclean_elections: Counter,
    uncompared_elections: Counter,
    isr_shrinks: Counter,
    isr_expands: Counter,
    isr_proposals_failed: Counter,
    lease_lapses: Counter,
}

impl ReplicationCounters {
    /// Registers the metrics with `registry`.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let this = Self::default();
        let help =
            "Replicas of this broker that are not in sync, and whose gap to the leader grows";
        registry.register("replicas_falling_behind", help, this.falling_behind.clone());
        let mut add =
            |name, help, counter: &Counter| registry.register(name, help, counter.clone());
        let help = "Bytes of record batches fetched from leaders";
        add("replication_received_bytes", help, &this.bytes_in);
        let help = "Bytes of record batches sent to followers";
        add("replication_sent_bytes", help, &this.bytes_out);
        let help = "Fetches that omitted replicas because replication.catchup.rate was used up";
        add("replication_catchup_waits", help, &this.catchup_waits);
        let help = "Leaderships that this broker took over";
        add("leaders_elected", help, &this.leaders_elected);
        let help = "Leaderships that this broker got by an unclean election";
        add("unclean_elections", help, &this.unclean_elections);
        let help = "Leaders that this broker elected as the controller when the wait for the other eligible replicas had run out";
        add("uncompared_elections", help, &this.uncompared_elections);
        let help = "Replicas that fell out of sync in a partition that this broker leads";
        add("isr_shrinks", help, &this.isr_shrinks);
        let help = "Replicas that joined the ISR of a partition that this broker leads";
        add("isr_expands", help, &this.isr_expands);
        let help = "ISR proposals that the controller rejected or did not answer";
        add("isr_proposals_failed", help, &this.isr_proposals_failed);
        let help = "Times that this broker stopped serving because no other broker had vouched for it lately";
        add("lease_lapses", help, &this.lease_lapses);
        this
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

    /// Counts leaders that were elected although no other log confirmed theirs.
    pub(crate) fn elected_uncompared(&self, partitions: usize) {
        self.uncompared_elections.inc_by(partitions as u64);
    }

    /// The number of replicas that fall further behind one leader has changed.
    pub(crate) fn falling_behind(&self, before: usize, now: usize) {
        self.falling_behind.inc_by(now as i64 - before as i64);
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

    /// Counts a lease that has ended before the session.
    pub(crate) fn lease_lapsed(&self) {
        self.lease_lapses.inc();
    }
}
