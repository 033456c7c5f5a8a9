//! Transactions: their producers, and those that nobody ends.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId};
use highwater_protocol::messages as m;
use highwater_protocol::messages::{CoordinatorKind, ListedTransaction, ProducerIdentity};
use highwater_protocol::views::{OpenInPartitions, TransactionDescription, TransactionPages};

use super::groups::error_of;
use super::handovers::Leaders;
use super::offsets::topic_name;
use super::{Admin, PartitionName, check, only};
use crate::admin::handovers;
use crate::coordinators::Coordinated;
use crate::error::AdminError;

/// The transactional ids of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionList {
    /// The transactional ids, in the order of their bytes.
    pub transactions: Vec<ListedTransaction>,
    /// Coordinators that are moving, or reading their log. Their transactional ids are missing.
    pub loading: u32,
}

/// The open transactions of partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransactions {
    /// The transactions, by partition.
    pub transactions: Vec<OpenTransaction>,
    /// Partitions whose leader did not respond, or refused. Their transactions are missing.
    pub unavailable: Vec<PartitionName>,
    /// Whether a leader refused because the client lacks the permission Read on a topic.
    pub lacks_right: bool,
    /// Whether a partition may have more transactions than the oldest 1,000, which are listed.
    pub has_more: bool,
}

impl OpenTransactions {
    fn new(
        round: &OpenInPartitions,
        mut transactions: Vec<OpenTransaction>,
        names: &BTreeMap<TopicId, String>,
    ) -> Self {
        transactions
            .sort_by(|a, b| (&a.partition, a.first_offset).cmp(&(&b.partition, b.first_offset)));
        let name = |(topic, at): &(TopicId, PartitionId)| PartitionName::new(&names[topic], *at);
        let mut unavailable: Vec<_> = round.unavailable.iter().map(name).collect();
        unavailable.sort();
        Self {
            transactions,
            unavailable,
            lacks_right: round.lacks_right,
            has_more: round.has_more(),
        }
    }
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
        handovers::collect_list(self, || self.listing_transactions(open_for)).await
    }

    fn listing_transactions(
        &self,
        open_for: Option<Duration>,
    ) -> BoxFuture<'_, Result<TransactionList, AdminError>> {
        Box::pin(async move {
            let cluster = self.core().look_up_topics(Some(Vec::new())).await?;
            let (mut pages, mut leaders) = (TransactionPages::default(), Leaders::default());
            let kind = m::CoordinatorKind::Transaction;
            for m::BrokerEndpoint { node_id, .. } in cluster.brokers {
                handovers::note_leaders(self, kind, node_id, &mut leaders).await?;
                let mut request = m::ListTransactionsRequest {
                    producer_id: None,
                    open_ms_min: open_for
                        .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
                    after: None,
                };
                loop {
                    let page = self.core().ask(node_id, &request).await?;
                    if !pages.add(&mut request, page) {
                        break;
                    }
                }
                handovers::note_leaders(self, kind, node_id, &mut leaders).await?;
            }
            Ok(TransactionList {
                transactions: pages.transactions.into_values().collect(),
                loading: pages.loading.max(leaders.unsettled()),
            })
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
        let ids: BTreeSet<TopicId> = found.topics.iter().map(|topic| topic.topic_id).collect();
        let mut names = self.names(ids.clone()).await?;
        if names.len() < ids.len() {
            // Brokers name internal topics only if they are asked for them. Without the permission, that is audited as a denial.
            let offsets = CoordinatorKind::Group.topic().to_owned();
            self.core().look_up_topics(Some(vec![offsets])).await?;
            names.extend(self.core().metadata.names(&ids));
        }
        let coordinator = self.core().coordinators.node(&subject);
        let name_of = |id| names.get(&id).cloned();
        Ok(TransactionDescription::new(found, coordinator, &name_of))
    }

    fn transaction<'a>(
        &'a self,
        subject: &'a Coordinated,
    ) -> BoxFuture<'a, Result<m::TransactionDescription, AdminError>> {
        Box::pin(async move {
            let request = || m::DescribeTransactionsRequest {
                transactional_ids: vec![subject.id().to_string()],
            };
            let refused = |response: &m::DescribeTransactionsResponse| {
                error_of(response.transactions.first()?.error)
            };
            let response = self
                .core()
                .ask_coordinator(subject, request, refused)
                .await?;
            let found = only(response.transactions, subject.id())?;
            check(subject.id(), found.error, found.message.clone())?;
            Ok(found)
        })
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

    fn abort_by_coordinator<'a>(
        &'a self,
        subject: &'a Coordinated,
        identity: ProducerIdentity,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let request = || m::AbortTransactionRequest {
                transactional_id: subject.id().to_string(),
                identity: identity.clone(),
            };
            let response = self.core().ask_coordinator(subject, request, |_| None);
            Ok(response.await.map(drop)?)
        })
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
        self.finding_open_transactions(topic).await
    }

    fn finding_open_transactions<'a>(
        &'a self,
        topic: Option<&'a str>,
    ) -> BoxFuture<'a, Result<OpenTransactions, AdminError>> {
        Box::pin(async move {
            let (before, names) = self.look_at_partitions(topic).await?;
            let (producers, mut known) = (before.producers(), HashMap::new());
            if producers.is_empty() {
                return Ok(OpenTransactions::new(&before, Vec::new(), &names));
            }
            let listed = self.list_transactions(Some(Duration::ZERO)).await?;
            if listed.loading > 0 {
                let message =
                    "some coordinators are offline or reading their log: try again".to_owned();
                let code = ErrorCode::CoordinatorLoading;
                return Err(AdminError::refused("transactions", code, Some(message)));
            }
            for one in listed.transactions {
                if producers.contains(&one.producer_id) {
                    let subject = Coordinated::transaction(&one.transactional_id);
                    known.insert(one.producer_id, self.transaction(&subject).await?);
                }
            }
            let (after, names) = self.look_at_partitions(topic).await?;
            let open = after.still_open(&before, &known).into_iter();
            let open = open.map(|((topic, at), one, transactional_id)| OpenTransaction {
                partition: PartitionName::new(&names[&topic], at),
                producer_id: one.identity.producer_id,
                producer_epoch: one.identity.producer_epoch,
                first_offset: one.first_offset,
                last_written: one.last_written,
                transactional_id,
            });
            Ok(OpenTransactions::new(&after, open.collect(), &names))
        })
    }

    /// Asks the leaders of partitions for their open transactions. Also returns the names of all topics in the result.
    async fn look_at_partitions(
        &self,
        topic: Option<&str>,
    ) -> Result<(OpenInPartitions, BTreeMap<TopicId, String>), AdminError> {
        let requested = topic.map(|topic| vec![topic.to_owned()]);
        let (mut names, mut partitions) = (BTreeMap::new(), Vec::new());
        for topic in self.core().look_up_topics(requested).await?.topics {
            check(&topic.name, topic.error, None)?;
            if let Some(id) = topic.topic_id {
                names.insert(id, topic.name);
                let of_topic = topic.partitions.iter();
                partitions.extend(of_topic.map(|at| ((id, at.partition), at.leader)));
            }
        }
        let mut open = OpenInPartitions::default();
        for (leader, request) in open.requests(partitions.into_iter()) {
            let response = self.core().ask(leader, &request).await;
            open.add(request, response.ok());
        }
        Ok((open, names))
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
        self.abort_by_leader(topic, *partition, identity).await
    }

    /// Writes the abort marker of a transaction that no coordinator knows.
    fn abort_by_leader<'a>(
        &'a self,
        topic: &'a str,
        partition: PartitionId,
        identity: ProducerIdentity,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let name = topic_name(topic)?;
            let topic_id = self.present_id(&name).await?;
            let request = m::AbortHangingTransactionRequest {
                topic_id,
                partition,
                identity,
            };
            let at = (topic_id, partition);
            self.core()
                .ask_leader(&name, at, &request, |_| Ok(()))
                .await
        })
    }
}
