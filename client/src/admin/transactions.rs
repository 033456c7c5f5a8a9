//! Transactions: their producers, and those that nobody ends.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId,
};
use highwater_protocol::messages as m;
use highwater_protocol::messages::{
    CoordinatorKind, ListedTransaction, PartitionsOfTopic, ProducerIdentity,
};
use highwater_protocol::transaction_record::{TransactionState, TransactionTopic};

use super::groups::{error_of, named};
use super::{Admin, PartitionName, check, only};
use crate::coordinators::Coordinated;
use crate::error::AdminError;

/// The transactional ids of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionList {
    /// The transactional ids, in the order of their bytes.
    pub transactions: Vec<ListedTransaction>,
    /// Coordinators that are reading their log. Their transactional ids are missing.
    pub loading: u32,
}

/// A transactional id, with its open transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The transactional id.
    pub transactional_id: String,
    /// The broker that coordinates it.
    pub coordinator: Option<NodeId>,
    /// The id of its producer.
    pub producer_id: ProducerId,
    /// The epoch of its producer.
    pub producer_epoch: ProducerEpoch,
    /// Its state.
    pub state: TransactionState,
    /// The coordinator aborts a transaction that has not ended after this time.
    pub timeout: Duration,
    /// When the transaction began; `None` if there is none.
    pub begun: Option<Timestamp>,
    /// The partitions of the transaction, except those of deleted topics. The topic `__offsets` has the committed offsets of
    /// groups.
    pub partitions: Vec<PartitionName>,
}

/// The open transactions of partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransactions {
    /// The transactions, by partition.
    pub transactions: Vec<OpenTransaction>,
    /// Partitions whose leader did not respond, or refused. Their transactions are missing.
    pub unavailable: Vec<PartitionName>,
    /// Whether a leader refused because the client lacks the right Read on a topic.
    pub lacks_right: bool,
}

/// An open transaction of a partition. It holds back all readers of committed records.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransaction {
    /// The partition.
    pub partition: PartitionName,
    /// The id of its producer.
    pub producer_id: ProducerId,
    /// The epoch of its producer.
    pub producer_epoch: ProducerEpoch,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// Time of its last record.
    pub last_written: Timestamp,
    /// The transactional id whose coordinator will end the transaction. `None`: no coordinator knows it, so it remains open
    /// until [`Admin::abort_open_transaction`] ends it.
    pub transactional_id: Option<String>,
}

impl OpenTransaction {
    /// Whether no coordinator will ever end the transaction.
    #[must_use]
    pub const fn is_hanging(&self) -> bool {
        self.transactional_id.is_none()
    }

    const fn identity(&self) -> ProducerIdentity {
        ProducerIdentity {
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
        }
    }
}

/// The partitions of a topic that one broker leads.
struct Led {
    topic: String,
    topic_id: TopicId,
    partitions: Vec<PartitionId>,
}

impl Admin {
    /// The transactional ids of the cluster. With `open_for`, only those with a transaction that has been open for at least
    /// this time.
    ///
    /// # Errors
    /// [`AdminError`] if a broker does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn list_transactions(
        &self,
        open_for: Option<Duration>,
    ) -> Result<TransactionList, AdminError> {
        let cluster = self.core.look_up_topics(Some(Vec::new())).await?;
        // A transactional id that moves between two responses is in both.
        let mut transactions = BTreeMap::new();
        let mut loading = 0;
        for broker in cluster.brokers {
            let mut after: Option<String> = None;
            loop {
                let request = m::ListTransactionsRequest {
                    producer_id: None,
                    open_ms_min: open_for
                        .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
                    after: after.clone(),
                };
                let answer = self.core.ask(broker.node_id, &request).await?;
                let last = answer.transactions.last();
                let last = last.map(|last| last.transactional_id.clone());
                let listed = answer.transactions.into_iter();
                transactions.extend(listed.map(|one| (one.transactional_id.clone(), one)));
                if !answer.has_more || last <= after {
                    loading += answer.unavailable;
                    break;
                }
                after = last;
            }
        }
        Ok(TransactionList {
            transactions: transactions.into_values().collect(),
            loading,
        })
    }

    /// A transactional id, with its open transaction.
    ///
    /// # Errors
    /// [`AdminError`] if there is no such transactional id, or its coordinator does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_transaction(
        &self,
        transactional_id: &str,
    ) -> Result<TransactionDescription, AdminError> {
        let subject = Coordinated::transaction(transactional_id);
        let found = self.transaction(&subject).await?;
        let topics = found.topics.into_iter();
        let topics = topics.map(|topic| PartitionsOfTopic {
            topic_id: topic.topic_id,
            partitions: topic.partitions,
        });
        let topics: Vec<_> = topics.collect();
        let ids: BTreeSet<TopicId> = topics.iter().map(|topic| topic.topic_id).collect();
        if self.core.metadata.names(&ids).len() < ids.len() {
            // Brokers name internal topics only if they are asked for them.
            let offsets = CoordinatorKind::Group.topic().to_owned();
            self.core.look_up_topics(Some(vec![offsets])).await?;
        }
        let names = self.names(ids).await?;
        Ok(TransactionDescription {
            coordinator: self.core.coordinators.node(&subject),
            transactional_id: found.transactional_id,
            producer_id: found.identity.producer_id,
            producer_epoch: found.identity.producer_epoch,
            state: found.state,
            timeout: Duration::from_millis(found.timeout_ms.into()),
            begun: found.begun,
            partitions: named(&topics, &names),
        })
    }

    async fn transaction(
        &self,
        subject: &Coordinated,
    ) -> Result<m::TransactionDescription, AdminError> {
        let request = || m::DescribeTransactionsRequest {
            transactional_ids: vec![subject.id().to_string()],
        };
        let refused =
            |answer: &m::DescribeTransactionsResponse| error_of(answer.transactions.first()?.error);
        let answer = self.core.ask_coordinator(subject, request, refused).await?;
        let found = only(answer.transactions, subject.id())?;
        check(subject.id(), found.error, found.message.clone())?;
        Ok(found)
    }

    /// Aborts the open transaction of a transactional id. Its producer learns of it when it writes or commits, and can begin
    /// the next transaction.
    ///
    /// # Errors
    /// [`AdminError`] if there is no open transaction, or the coordinator does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the transaction may be aborted nevertheless.
    pub async fn abort_transaction(&self, transactional_id: &str) -> Result<(), AdminError> {
        let subject = Coordinated::transaction(transactional_id);
        let identity = self.transaction(&subject).await?.identity;
        self.abort_by_coordinator(&subject, identity).await
    }

    async fn abort_by_coordinator(
        &self,
        subject: &Coordinated,
        identity: ProducerIdentity,
    ) -> Result<(), AdminError> {
        let request = || m::AbortTransactionRequest {
            transactional_id: subject.id().to_string(),
            identity: identity.clone(),
        };
        let answer = self.core.ask_coordinator(subject, request, |_| None);
        answer.await?;
        Ok(())
    }

    /// The open transactions in all partitions of a topic, or of all topics, and who will end them.
    ///
    /// # Errors
    /// [`AdminError`] if the topic does not exist, or a coordinator does not respond. Leaders that do not respond are no
    /// error.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn open_transactions(
        &self,
        topic: Option<&str>,
    ) -> Result<OpenTransactions, AdminError> {
        let before = self.look_at_partitions(topic).await?;
        if before.transactions.is_empty() {
            return Ok(before);
        }
        let listed = self.list_transactions(Some(Duration::ZERO)).await?;
        if listed.loading > 0 {
            let message = "some coordinators are reading their log: try again".to_owned();
            let code = ErrorCode::CoordinatorLoading;
            return Err(AdminError::refused("transactions", code, Some(message)));
        }
        let producers: BTreeSet<ProducerId> =
            before.transactions.iter().map(|t| t.producer_id).collect();
        let mut known: HashMap<ProducerId, (String, Vec<TransactionTopic>)> = HashMap::new();
        for one in listed.transactions {
            if producers.contains(&one.producer_id) {
                let subject = Coordinated::transaction(&one.transactional_id);
                let topics = self.transaction(&subject).await?.topics;
                known.insert(one.producer_id, (one.transactional_id, topics));
            }
        }
        // Most transactions end while this method looks for their coordinators. Those that are still open were open at the
        // time at which the coordinators were asked, so these knew them, or nobody does.
        let mut open = self.look_at_partitions(topic).await?;
        let was_open = |now: &OpenTransaction| {
            let mut before = before.transactions.iter();
            before.any(|before| before == now)
        };
        open.transactions.retain(was_open);
        for transaction in &mut open.transactions {
            let Some((id, topics)) = known.get(&transaction.producer_id) else {
                continue;
            };
            let name = &transaction.partition;
            let topic_id = self.core.metadata.topic(&name.topic).map(|topic| topic.id);
            let mut topics = topics.iter();
            let is_known = topics.any(|topic| {
                Some(topic.topic_id) == topic_id && topic.partitions.contains(&name.partition)
            });
            transaction.transactional_id = is_known.then(|| id.clone());
        }
        Ok(open)
    }

    /// Asks the leaders of partitions for their open transactions.
    async fn look_at_partitions(
        &self,
        topic: Option<&str>,
    ) -> Result<OpenTransactions, AdminError> {
        let asked = topic.map(|topic| vec![topic.to_owned()]);
        let metadata = self.core.look_up_topics(asked).await?;
        let mut open = OpenTransactions {
            transactions: Vec::new(),
            unavailable: Vec::new(),
            lacks_right: false,
        };
        let mut leaders: BTreeMap<NodeId, Vec<Led>> = BTreeMap::new();
        for topic in metadata.topics {
            check(&topic.name, topic.error, None)?;
            let Some(topic_id) = topic.topic_id else {
                continue;
            };
            for partition in topic.partitions {
                let number = partition.partition;
                let Some(leader) = partition.leader else {
                    let name = PartitionName::new(&*topic.name, number);
                    open.unavailable.push(name);
                    continue;
                };
                let led = leaders.entry(leader).or_default();
                match led.last_mut().filter(|led| led.topic_id == topic_id) {
                    Some(led) => led.partitions.push(number),
                    None => led.push(Led {
                        topic: topic.name.clone(),
                        topic_id,
                        partitions: vec![number],
                    }),
                }
            }
        }
        for (leader, led) in leaders {
            self.look_at_leader(leader, &led, &mut open).await;
        }
        open.transactions
            .sort_by(|a, b| (&a.partition, a.first_offset).cmp(&(&b.partition, b.first_offset)));
        open.unavailable.sort();
        Ok(open)
    }

    async fn look_at_leader(&self, leader: NodeId, led: &[Led], open: &mut OpenTransactions) {
        let request = m::OpenTransactionsRequest {
            topics: led
                .iter()
                .map(|led| PartitionsOfTopic {
                    topic_id: led.topic_id,
                    partitions: led.partitions.clone(),
                })
                .collect(),
        };
        let mut found = HashMap::new();
        if let Ok(answer) = self.core.ask(leader, &request).await {
            for topic in answer.topics {
                let topic_id = topic.topic_id;
                open.lacks_right |= topic
                    .partitions
                    .iter()
                    .any(|p| p.error == ErrorCode::NotAuthorized);
                let partitions = topic.partitions.into_iter();
                let sound = partitions.filter(|partition| partition.error == ErrorCode::None);
                found.extend(sound.map(|p| ((topic_id, p.partition), p.transactions)));
            }
        }
        for led in led {
            for partition in &led.partitions {
                let name = PartitionName::new(&*led.topic, *partition);
                let Some(transactions) = found.remove(&(led.topic_id, *partition)) else {
                    open.unavailable.push(name);
                    continue;
                };
                let transactions = transactions.into_iter().map(|one| OpenTransaction {
                    partition: name.clone(),
                    producer_id: one.identity.producer_id,
                    producer_epoch: one.identity.producer_epoch,
                    first_offset: one.first_offset,
                    last_written: one.last_written,
                    transactional_id: None,
                });
                open.transactions.extend(transactions);
            }
        }
    }

    /// Aborts an open transaction: its coordinator does so in all of its partitions, or, if none knows it, the leader in this
    /// partition.
    ///
    /// # Errors
    /// [`AdminError`] if the transaction has ended, or a broker does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the transaction may be aborted nevertheless.
    pub async fn abort_open_transaction(
        &self,
        transaction: &OpenTransaction,
    ) -> Result<(), AdminError> {
        let identity = transaction.identity();
        if let Some(transactional_id) = &transaction.transactional_id {
            let subject = Coordinated::transaction(transactional_id);
            return self.abort_by_coordinator(&subject, identity).await;
        }
        let PartitionName { topic, partition } = &transaction.partition;
        self.core
            .abort_hanging_transaction(topic, *partition, identity)
            .await
    }
}
