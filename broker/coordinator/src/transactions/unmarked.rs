//! Transactions whose result is decided, and the partitions that lack the marker. They follow from the map, so a new
//! coordinator sends the markers again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::transaction_record::{Transaction, TransactionRecord};

use super::mutant::{Mutant, mutate};
use super::request::{Markers, MarkersWritten, TopicPartition, takes_markers};
use super::rules::identity;

/// The most partitions in one response to a request for markers, except for a single larger transaction.
const PARTITIONS_AT_ONCE: usize = 10_000;

/// The transactions that lack markers.
#[derive(Debug, Default)]
pub(super) struct Unmarked {
    all: BTreeMap<Arc<str>, Lacking>,
    /// Those that were in no response yet.
    unsent: BTreeSet<Arc<str>>,
    /// Transactions that a decision both prepared and put into a response: when its records are applied, they are not
    /// unsent.
    sent_ahead: Vec<(String, u64)>,
    /// The last number given to a transaction. The upper half is the epoch of the coordinator, so that a report to an
    /// earlier coordinator is not taken for one about a transaction of this one.
    numbers: u64,
    /// The metadata in which all topics were last looked up.
    cluster_index: Option<u64>,
    /// The newest metadata that a decision had.
    newest: u64,
}

#[derive(Debug)]
struct Lacking {
    number: u64,
    partitions: BTreeSet<TopicPartition>,
    /// Whether its topics were looked up in the metadata of `cluster_index`.
    looked_up: bool,
}

fn markers(
    id: &str,
    number: u64,
    transaction: &Transaction,
    partitions: Vec<TopicPartition>,
    epoch: LeaderEpoch,
) -> Option<Markers> {
    Some(Markers {
        transactional_id: id.to_owned(),
        number,
        identity: identity(transaction),
        version: transaction.version,
        result: transaction.state.result()?,
        decided: transaction.changed,
        coordinator_epoch: epoch,
        partitions,
    })
}

impl Unmarked {
    /// Follows a change of the map.
    pub(super) fn on_applied(&mut self, id: &Arc<str>, transaction: Option<&Transaction>) {
        let Some(transaction) = transaction.filter(|transaction| transaction.state.is_prepared())
        else {
            if self.all.remove(id).is_some() {
                self.unsent.remove(id);
            }
            return;
        };
        let sent = self.sent_ahead.iter().find(|(sent, _)| **sent == **id);
        let number = match sent {
            Some((_, number)) => *number,
            None => {
                self.unsent.insert(Arc::clone(id));
                self.numbers += 1;
                self.numbers
            }
        };
        let lacking = Lacking {
            number,
            partitions: transaction.partitions().collect(),
            looked_up: false,
        };
        self.all.insert(Arc::clone(id), lacking);
    }

    /// A coordinator begins its work, or goes on after a pause. Then the numbers remain: reports about markers that were
    /// sent before the pause may still arrive.
    pub(super) fn start(&mut self, epoch: LeaderEpoch) {
        let first = u64::from(epoch.get()) << 32;
        if self.numbers < first {
            self.numbers = first;
            for lacking in self.all.values_mut() {
                self.numbers += 1;
                lacking.number = self.numbers;
            }
        }
        self.send_again();
    }

    /// A decision begins, with the metadata of this index.
    pub(super) fn on_decision(&mut self, cluster_index: u64) {
        self.newest = self.newest.max(cluster_index);
        self.sent_ahead.clear();
    }

    /// The next response has all transactions again.
    pub(super) fn send_again(&mut self) {
        self.sent_ahead.clear();
        self.unsent = self.all.keys().cloned().collect();
    }

    /// Removes partitions that have the marker.
    pub(super) fn on_written(&mut self, written: &MarkersWritten) {
        if let Some(lacking) = self.all.get_mut(written.transactional_id.as_str())
            && lacking.number == written.number
        {
            for partition in &written.partitions {
                lacking.partitions.remove(partition);
            }
            mutate!(OneMarkerSuffices => lacking.partitions.clear());
        }
    }

    /// Removes partitions of deleted topics, and those that take no markers: earlier builds let clients add them.
    ///
    /// A tick may have looked at the metadata before a request that was decided first. A topic that the request has added
    /// can be new: it is missing in the older metadata, but not deleted. So that metadata does not count.
    pub(super) fn on_cluster(&mut self, index: u64, cluster: &ClusterImage) {
        if mutate!(index < self.newest, OldMetadataCounts => false) {
            return;
        }
        let has_changed = self.cluster_index.replace(index) != Some(index);
        for lacking in self.all.values_mut() {
            if has_changed || !lacking.looked_up {
                lacking.looked_up = true;
                lacking.partitions.retain(|(topic_id, _)| {
                    let topic = cluster.topic_by_id(*topic_id);
                    topic.is_some_and(|topic| takes_markers(&topic.name))
                });
            }
        }
    }

    /// Whether all partitions of a transaction have the marker.
    pub(super) fn is_done(&self, id: &str) -> bool {
        self.all
            .get(id)
            .is_some_and(|lacking| lacking.partitions.is_empty())
    }

    /// Transactions whose partitions all have the marker.
    pub(super) fn done(&self) -> Vec<Arc<str>> {
        let done = self
            .all
            .iter()
            .filter(|(_, lacking)| lacking.partitions.is_empty());
        done.map(|(id, _)| Arc::clone(id)).collect()
    }

    /// Takes unsent transactions for a response, among them those that the records of the same decision prepare.
    pub(super) fn take<'a>(
        &mut self,
        decided: &[TransactionRecord],
        state: impl Fn(&str) -> Option<&'a Transaction>,
        epoch: LeaderEpoch,
    ) -> Vec<Markers> {
        let mut taken = Vec::new();
        let mut partitions = 0;
        // The records will change these, so they are unsent or done when they are applied.
        let mut changing = Vec::new();
        while partitions < PARTITIONS_AT_ONCE
            && let Some(id) = self.unsent.pop_first()
        {
            if decided.iter().any(|record| *record.transactional_id == *id) {
                changing.push(id);
            } else if let (Some(lacking), Some(transaction)) = (self.all.get(&id), state(&id)) {
                let left = lacking.partitions.iter().copied().collect::<Vec<_>>();
                partitions += left.len();
                taken.extend(markers(&id, lacking.number, transaction, left, epoch));
            }
        }
        self.unsent.extend(changing);
        for record in decided {
            let Some(transaction) = record
                .transaction
                .as_ref()
                .filter(|now| now.state.is_prepared())
            else {
                continue;
            };
            if partitions < PARTITIONS_AT_ONCE {
                let all = transaction.partitions().collect::<Vec<_>>();
                partitions += all.len();
                let id = &record.transactional_id;
                self.numbers += 1;
                taken.extend(markers(id, self.numbers, transaction, all, epoch));
                self.sent_ahead.push((id.clone(), self.numbers));
            }
        }
        taken
    }
}
