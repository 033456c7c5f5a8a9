//! Configuration of a reader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::ids::{PartitionId, TopicId, TopicName};
use highwater_protocol::messages::TopicPartition;

use super::Reader;
use super::added::Added;
use super::fetch::ReaderCore;
use super::options::{OutOfRange, ReaderOptions, reading_options};
use super::positions::{Bounds, Start, Until, lookup_failed};
use super::selector::PartitionSelector;
use super::state::Assigned;
use crate::client::ClientCore;
use crate::error::ReadError;

/// Configures a [`Reader`]: see [`Client::reader`](crate::Client::reader).
#[derive(Debug, Clone)]
#[must_use]
pub struct ReaderBuilder {
    client: Arc<ClientCore>,
    /// The first is the one that was given to `Client::reader`.
    topics: Vec<String>,
    partitions: Option<Vec<PartitionId>>,
    known_topic: Option<TopicId>,
    start: Start,
    /// Partitions with another start.
    starts: BTreeMap<TopicPartition, Start>,
    until: Until,
    reads_added: bool,
    rack: Option<String>,
    options: ReaderOptions,
}

impl ReaderBuilder {
    pub(crate) fn new(client: Arc<ClientCore>, topic: String) -> Self {
        Self {
            options: ReaderOptions::new(client.request_timeout),
            client,
            topics: vec![topic],
            partitions: None,
            known_topic: None,
            start: Start::Beginning,
            starts: BTreeMap::new(),
            until: Until::Never,
            reads_added: true,
            rack: None,
        }
    }

    /// Reads further topics, too.
    pub fn topics<I>(mut self, topics: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        self.topics.extend(topics.into_iter().map(Into::into));
        self
    }

    /// The partitions to read, of every topic. Default: all, also [those that are added](Self::added_partitions).
    pub fn partitions(mut self, partitions: impl IntoIterator<Item = PartitionId>) -> Self {
        self.partitions = Some(partitions.into_iter().collect());
        self
    }

    /// The id of a topic that the caller has just looked up. A reader of [some partitions](Self::partitions) of it then starts
    /// with the client's cached metadata, which matters if many short readers follow each other in a large topic. Default: each
    /// reader looks its topics up.
    pub fn known_topic(mut self, id: TopicId) -> Self {
        self.known_topic = Some(id);
        self
    }

    /// Whether to read partitions that are added later, too, from their beginning. The reader finds them within a few seconds.
    /// This has no effect together with [`Self::partitions`] or [`Self::until`]. Default: yes. Otherwise they are logged
    /// as a warning.
    pub fn added_partitions(mut self, are_read: bool) -> Self {
        self.reads_added = are_read;
        self
    }

    /// The first position. Default: [`Start::Beginning`].
    pub fn start(mut self, start: Start) -> Self {
        self.start = start;
        self
    }

    /// The first position in one partition, for example the last position of an earlier reader.
    #[allow(clippy::needless_pass_by_value)] // Callers pass numbers, names and references to them.
    pub fn start_at(mut self, partition: impl PartitionSelector, start: Start) -> Self {
        let (topic, partition) = partition.selected();
        let name = TopicPartition::new(topic.unwrap_or(&self.topics[0]), partition);
        self.starts.insert(name, start);
        self
    }

    /// The end. Default: [`Until::Never`].
    pub fn until(mut self, until: Until) -> Self {
        self.until = until;
        self
    }

    /// The rack of this machine, as the brokers' setting `rack` names it. If the brokers have `follower.reads=on`, the reader
    /// fetches from in-sync replicas in this rack. While there is none, or it fails, the reader fetches from the leader.
    /// Default: none, so only leaders are read.
    pub fn rack(mut self, rack: impl Into<String>) -> Self {
        self.rack = Some(rack.into());
        self
    }

    reading_options!();

    /// Looks up the first and last offsets, and starts to fetch.
    ///
    /// # Errors
    /// [`ReadError`] if the topic or a partition does not exist, or the brokers do not respond.
    ///
    /// # Cancel safety
    /// Dropping the future has no side effects.
    pub async fn build(self) -> Result<Reader, ReadError> {
        let names = self.topics.iter().map(|topic| TopicName::new(topic));
        let names = names.collect::<Result<BTreeSet<_>, _>>()?;
        let first = TopicName::new(&self.topics[0])?;
        let mut assigned = Vec::new();
        for name in &names {
            let limit = self.options.retry_timeout;
            let found = self
                .client
                .persist(limit, ReadError::is_retriable, || self.find(name));
            assigned.extend(found.await?);
        }
        let topics = assigned.iter().map(|at| (at.key.0, at.topic.clone()));
        let topics = topics.collect();
        let may_grow = self.partitions.is_none() && self.until == Until::Never;
        let timeout = self.client.request_timeout;
        let added = may_grow.then(|| Added::new(&assigned, self.reads_added, timeout));
        let core = ReaderCore::new(self.client, self.options, self.rack);
        core.state.lock().added = added;
        core.add(assigned);
        Ok(Reader::new(core, first, topics))
    }

    /// The partitions of a topic, with their first and last offsets.
    fn find<'a>(&'a self, name: &'a TopicName) -> BoxFuture<'a, Result<Vec<Assigned>, ReadError>> {
        Box::pin(async move {
            // The cache may be of any age, and lack partitions or have a deleted topic of this name. So it is used only if
            // the caller has named the topic's id and the partitions, and it has them.
            let cached = self.client.metadata.topic(name.as_str()).filter(|topic| {
                let has_all =
                    |wanted: &[PartitionId]| wanted.iter().all(|id| topic.leader(*id).is_some());
                self.known_topic == Some(topic.id)
                    && self.partitions.as_deref().is_some_and(has_all)
            });
            let topic = match cached {
                Some(topic) => Ok(topic),
                None => self.client.present_topic(name).await,
            };
            let topic = topic.map_err(|error| lookup_failed(name, error, false))?;
            let all = || (0..topic.partition_count()).map(PartitionId::new).collect();
            let mut partitions = self.partitions.clone().unwrap_or_else(all);
            partitions.sort_unstable();
            partitions.dedup();
            if let Some(missing) = partitions.iter().find(|id| topic.leader(**id).is_none()) {
                return Err(ReadError::UnknownPartition {
                    topic: name.clone(),
                    partition: *missing,
                    partitions: topic.partition_count(),
                });
            }
            let starts = self.starts.iter();
            let starts = starts.filter(|(partition, _)| partition.topic == name.as_str());
            let bounds = Bounds {
                start: self.start,
                starts: starts.map(|(at, start)| (at.partition, *start)).collect(),
                until: self.until,
            };
            let end = self.options.end();
            bounds.find(&self.client, end, &topic, &partitions).await
        })
    }
}
