//! Finds the transactions that a partition has open, and that no coordinator will end.
//!
//! The leaders are asked, then the coordinators, then the leaders again. Most transactions end meanwhile. One that both rounds
//! have found was open when the coordinators were asked, so either they knew it, or nobody does.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::Serialize;

use crate::error_code::ErrorCode;
use crate::ids::{NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId};
use crate::messages as m;

type Key = (TopicId, PartitionId);

/// What one round of requests to the leaders has found.
#[derive(Debug, Default)]
pub struct OpenInPartitions {
    open: BTreeMap<Key, Vec<m::OpenTransaction>>,
    /// Partitions without a leader, or whose leader did not respond or refused.
    pub unavailable: Vec<Key>,
    /// Whether a leader refused for lack of a permission.
    pub lacks_right: bool,
}

impl OpenInPartitions {
    /// A leader names at most this many transactions of a partition, the oldest ones.
    pub const OF_PARTITION_MAX: usize = 1000;

    /// Whether a partition may have more transactions than its leader has named.
    #[must_use]
    pub fn has_more(&self) -> bool {
        let mut all = self.open.values();
        all.any(|named| named.len() >= Self::OF_PARTITION_MAX)
    }

    /// The request for each leader. The partitions of a topic must follow each other.
    pub fn requests(
        &mut self,
        partitions: impl Iterator<Item = (Key, Option<NodeId>)>,
    ) -> Vec<(NodeId, m::OpenTransactionsRequest)> {
        let mut leaders: BTreeMap<NodeId, Vec<m::PartitionsOfTopic>> = BTreeMap::new();
        for ((topic_id, partition), leader) in partitions {
            let Some(leader) = leader else {
                self.unavailable.push((topic_id, partition));
                continue;
            };
            let led = leaders.entry(leader).or_default();
            match led.last_mut().filter(|led| led.topic_id == topic_id) {
                Some(led) => led.partitions.push(partition),
                None => led.push(m::PartitionsOfTopic {
                    topic_id,
                    partitions: vec![partition],
                }),
            }
        }
        let request = |(leader, topics)| (leader, m::OpenTransactionsRequest { topics });
        leaders.into_iter().map(request).collect()
    }

    /// Adds the response of a leader, or notes that there was none.
    pub fn add(
        &mut self,
        request: m::OpenTransactionsRequest,
        response: Option<m::OpenTransactionsResponse>,
    ) {
        let mut found = HashMap::new();
        for topic in response.into_iter().flat_map(|response| response.topics) {
            for one in topic.partitions {
                self.lacks_right |= one.error == ErrorCode::NotAuthorized;
                if one.error == ErrorCode::None {
                    found.insert((topic.topic_id, one.partition), one.transactions);
                }
            }
        }
        for topic in request.topics {
            for partition in topic.partitions {
                let key = (topic.topic_id, partition);
                match found.remove(&key) {
                    Some(transactions) => self.open.entry(key).or_default().extend(transactions),
                    None => self.unavailable.push(key),
                }
            }
        }
    }

    /// The producers that have a transaction open.
    #[must_use]
    pub fn producers(&self) -> BTreeSet<ProducerId> {
        let open = self.open.values().flatten();
        open.map(|open| open.identity.producer_id).collect()
    }

    /// The transactions that the round `before` has found, too, each with the transactional id whose coordinator will end it.
    /// One without such an id hangs. `known` is what the coordinators have said between the rounds.
    #[must_use]
    pub fn still_open(
        &self,
        before: &Self,
        known: &HashMap<ProducerId, m::TransactionDescription>,
    ) -> Vec<(Key, m::OpenTransaction, Option<String>)> {
        let mut all = Vec::new();
        for (key, transactions) in &self.open {
            let before = before.open.get(key).map_or(&[][..], Vec::as_slice);
            for one in transactions.iter().filter(|one| before.contains(one)) {
                let known = known.get(&one.identity.producer_id).filter(|known| {
                    let mut topics = known.topics.iter();
                    topics.any(|topic| topic.topic_id == key.0 && topic.partitions.contains(&key.1))
                });
                let id = known.map(|known| known.transactional_id.clone());
                all.push((*key, one.clone(), id));
            }
        }
        all
    }
}

/// An open transaction that no coordinator will end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HangingTransaction {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// Its producer.
    pub producer_id: ProducerId,
    /// The epoch of its producer.
    pub producer_epoch: ProducerEpoch,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// Time of its last record, in ms since 1970.
    pub last_written_at: i64,
}
