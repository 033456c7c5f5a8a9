//! The host of a coordinator, as small as possible: a log that can refuse appends, commits later, and loses what is not
//! committed when the coordinator changes.

use std::collections::BTreeSet;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, ProducerId, Timestamp};
use highwater_protocol::transaction_record::TransactionRecord;

use super::Random;
use crate::shard::{At, Decision, Machine, Ticket};
use crate::transactions::{Reply, Request, Settings, Transactions};

pub(super) struct Host {
    settings: Settings,
    pub(super) machine: Transactions,
    /// Each element is the batch of one decision.
    pub(super) log: Vec<Vec<TransactionRecord>>,
    pub(super) committed: usize,
    epoch: u32,
    /// Responses that wait for the next commit.
    parked: Vec<(Ticket, Reply)>,
    tickets: u64,
    ids: u64,
    /// Appends are refused.
    pub(super) refuses: bool,
    pub(super) now_ms: u64,
    pub(super) cluster: ClusterImage,
    pub(super) cluster_index: u64,
    /// The metadata before its last change.
    pub(super) cluster_before: Option<ClusterImage>,
    ticks: u64,
    /// Requests that got an error in place of a response.
    pub(super) failed: Vec<Ticket>,
}

impl Host {
    pub(super) fn new(settings: Settings, cluster: ClusterImage) -> Self {
        Self {
            settings,
            machine: Transactions::new(&settings),
            log: Vec::new(),
            committed: 0,
            epoch: 1,
            parked: Vec::new(),
            tickets: 0,
            ids: 0,
            refuses: false,
            now_ms: 1_000,
            cluster,
            cluster_index: 1,
            cluster_before: None,
            ticks: 0,
            failed: Vec::new(),
        }
    }

    fn with_at<T>(&mut self, act: impl FnOnce(&mut Transactions, &At<'_>) -> T) -> T {
        let now = Moment::from_millis(self.now_ms);
        let wall = Timestamp::from_millis(self.now_ms as i64 + 1_000_000);
        let at = At {
            now,
            wall,
            expiry: ExpiryTime::exact(wall),
            cluster: &self.cluster,
            cluster_index: self.cluster_index,
            epoch: LeaderEpoch::new(self.epoch),
            fresh_id: Some(ProducerId::new(self.ids)),
        };
        act(&mut self.machine, &at)
    }

    fn carry_out(&mut self, decision: Decision<Transactions>) {
        if decision.records.is_empty() {
            assert!(!decision.took_fresh_id, "an id is used in a record");
        } else if self.refuses {
            let tickets: Vec<_> = decision.replies.iter().map(|(ticket, _)| *ticket).collect();
            self.with_at(|machine, at| machine.refused(&tickets, at));
            self.failed.extend(tickets);
            return;
        } else {
            let ids: BTreeSet<_> = decision
                .records
                .iter()
                .map(|one| &one.transactional_id)
                .collect();
            assert_eq!(ids.len(), decision.records.len(), "one record for each id");
            self.ids += u64::from(decision.took_fresh_id);
            self.log.push(decision.records.clone());
            for record in decision.records {
                self.machine.apply(record);
            }
        }
        self.parked.extend(decision.replies);
    }

    pub(super) fn ask(&mut self, request: Request) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let decision = self.with_at(|machine, at| machine.decide(ticket, request, at));
        self.carry_out(decision);
        ticket
    }

    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        let newest = (self.cluster.clone(), self.cluster_index);
        // Some ticks have looked at the metadata before a request that was decided first.
        if self.ticks.is_multiple_of(3)
            && let Some(before) = &self.cluster_before
        {
            self.cluster = before.clone();
            self.cluster_index -= 1;
        }
        let decision = self.with_at(Transactions::tick);
        (self.cluster, self.cluster_index) = newest;
        self.carry_out(decision);
    }

    /// Commits the log, and returns the responses that waited for it.
    pub(super) fn commit(&mut self) -> Vec<(Ticket, Reply)> {
        self.committed = self.log.len();
        std::mem::take(&mut self.parked)
    }

    /// Another broker becomes the coordinator. What was not committed may be lost; the log may be compacted.
    pub(super) fn change_coordinator(&mut self, random: &mut Random) {
        let keep = self.committed + random.below(self.log.len() - self.committed + 1);
        self.log.truncate(keep);
        self.parked.clear();
        self.epoch += 1;
        self.machine = Transactions::new(&self.settings);
        // Compaction has removed any part of the records that newer ones replace.
        let mut newer = BTreeSet::new();
        let mut left = Vec::new();
        for record in self.log.iter().flatten().rev() {
            if newer.insert(record.transactional_id.clone()) || random.one_in(2) {
                left.push((record.key(), record.value()));
            }
        }
        for (key, value) in left.iter().rev() {
            let record = TransactionRecord::decode(key, value.as_ref()).unwrap();
            self.machine.apply(record);
        }
        self.with_at(Transactions::loaded);
    }
}
