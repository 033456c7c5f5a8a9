//! Finds the leaders of the partitions that are read: in the metadata cache, and by asking for newer
//! metadata and connecting where that is necessary.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, TopicName};
use tokio::time::{Instant, timeout};

use super::fetch::{ReaderCore, refused};
use super::positions::lookup_failed;
use super::state::State;
use crate::error::{ReadError, RequestError};
use crate::metadata::{LookupError, Metadata, Topic};

/// Longest wait for a connection to a follower. The attempt goes on after it, while the leaders are read.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_secs(1);

/// The leader of a partition.
pub(super) struct Route {
    pub(super) node: NodeId,
    pub(super) epoch: LeaderEpoch,
    /// Generation of the metadata that says so.
    pub(super) generation: u64,
}

/// Looks up leaders in the metadata cache. Partitions are visited topic by topic, so the last topic is kept.
pub(super) struct Leaders<'a> {
    metadata: &'a Metadata,
    last: Option<(TopicName, Option<Arc<Topic>>)>,
}

impl<'a> Leaders<'a> {
    pub(super) const fn new(metadata: &'a Metadata) -> Self {
        Self {
            metadata,
            last: None,
        }
    }

    fn topic(&mut self, name: &TopicName) -> Option<&Topic> {
        if self.last.as_ref().is_none_or(|(last, _)| last != name) {
            self.last = Some((name.clone(), self.metadata.topic(name.as_str())));
        }
        self.last.as_ref().and_then(|(_, topic)| topic.as_deref())
    }

    pub(super) fn generation(&mut self, name: &TopicName) -> Option<u64> {
        self.topic(name).map(|topic| topic.generation)
    }

    /// `None` if newer metadata is needed.
    pub(super) fn route(&mut self, name: &TopicName, partition: PartitionId) -> Option<Route> {
        route(self.topic(name)?, partition)
    }
}

fn route(topic: &Topic, partition: PartitionId) -> Option<Route> {
    let leader = topic.leader(partition)?;
    Some(Route {
        node: leader.node?,
        epoch: leader.epoch,
        generation: topic.generation,
    })
}

impl ReaderCore {
    /// Opens a connection to the broker. Only one attempt runs at a time.
    pub(super) fn connect(self: &Arc<Self>, node: NodeId) {
        let topics = {
            let mut state = self.state.lock();
            if !state.connecting.insert(node) {
                return;
            }
            let mut topics: Vec<TopicName> = Vec::new();
            let mut leaders = Leaders::new(&self.client.metadata);
            for (key, partition) in state.iter_mut() {
                let route = leaders.route(&partition.topic, key.1);
                if route.is_some_and(|to| to.node == node)
                    && topics.last() != Some(&partition.topic)
                {
                    topics.push(partition.topic.clone());
                }
            }
            topics
        };
        let core = Arc::clone(self);
        self.client
            .spawn(move || Arc::clone(&core).connecting(node, topics.clone()));
    }

    async fn connecting(self: Arc<Self>, node: NodeId, topics: Vec<TopicName>) {
        let told = || {
            self.pump();
            self.arrived.give();
        };
        let mut connecting = pin!(self.client.connect_or_learn(node, &topics, told));
        let result = loop {
            if let Ok(result) = timeout(FOLLOWER_WAIT_MAX, &mut connecting).await {
                break result;
            }
            self.leave_follower(node);
            told();
        };
        if result.is_err() {
            self.leave_follower(node);
        }
        {
            let mut state = self.state.lock();
            state.connecting.remove(&node);
            if let Err(error) = result {
                self.cannot_connect(&mut state, node, &error.into());
            }
        }
        told();
    }

    /// Gives up a follower to which there is no connection. It may be new or have another address, which the metadata tells.
    fn leave_follower(self: &Arc<Self>, node: NodeId) {
        let topic = self.state.lock().leave_follower(node);
        if let Some(topic) = topic {
            self.ask(topic);
        }
    }

    /// Marks the partitions of a broker as unreachable.
    fn cannot_connect(&self, state: &mut State, node: NodeId, error: &RequestError) {
        let now = Instant::now();
        let mut leaders = Leaders::new(&self.client.metadata);
        // The leader may have changed. But if there is no other broker to ask, reconnect first.
        let others = self.client.brokers.has_live();
        for (key, partition) in state.iter_mut() {
            if let Some(route) = leaders.route(&partition.topic, key.1)
                && route.node == node
                && partition.source.follower().is_none()
                && partition.may_fetch()
            {
                let error = ReadError::request(&partition.topic, error.clone());
                let newer = others.then_some(route.generation);
                partition.on_failure(error, newer, &self.client.backoff, now);
            }
        }
    }

    /// Requests a topic's metadata. Only one request for a topic runs at a time.
    pub(super) fn ask(self: &Arc<Self>, topic: TopicName) {
        if !self.state.lock().asking.insert(topic.clone()) {
            return;
        }
        let core = Arc::clone(self);
        self.client
            .spawn(move || Arc::clone(&core).asking(topic.clone()));
    }

    async fn asking(self: Arc<Self>, topic: TopicName) {
        let result = self.client.refresh_cached(&topic).await;
        {
            let mut state = self.state.lock();
            state.asking.remove(&topic);
            if let Ok(topic) = &result {
                state.add_new_partitions(topic);
            }
            self.on_metadata(&mut state, &topic, &result);
        }
        self.pump();
        self.arrived.give();
    }

    fn on_metadata(
        &self,
        state: &mut State,
        name: &TopicName,
        result: &Result<Arc<Topic>, LookupError>,
    ) {
        let (now, backoff) = (Instant::now(), &self.client.backoff);
        for (key, partition) in state.iter_mut() {
            if partition.topic != *name {
                continue;
            }
            match result {
                // Elections take a moment, so partitions without a leader wait.
                Ok(topic) if topic.id == key.0 => {
                    if route(topic, key.1).is_none() {
                        let message = Some("it has no leader now".to_owned());
                        let error = refused(name, *key, ErrorCode::NotLeader, message);
                        partition.on_failure(error, Some(topic.generation), backoff, now);
                    }
                }
                Ok(_) => {
                    let error = lookup_failed(name, LookupError::Unknown, true);
                    partition.on_failure(error, None, backoff, now);
                }
                // A partition that is being served does not need the metadata.
                Err(_) if partition.fetching => {}
                Err(error) => {
                    let error = lookup_failed(name, error.clone(), true);
                    partition.on_failure(error, None, backoff, now);
                }
            }
        }
    }
}
