//! Waits until a cluster reaches a state, as seen by a client.

use std::time::{Duration, Instant};

use highwater_client::{Admin, NodeId, QuorumDescription, TopicDescription};
use thiserror::Error;

/// Interval between two requests: describing a topic with thousands of partitions is expensive.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Polls a cluster for a limited time.
#[derive(Debug, Clone)]
pub struct Observer {
    admin: Admin,
    within: Duration,
}

/// The cluster did not reach the expected state in time.
#[derive(Debug, Error)]
#[error("waited {within:?} in vain until {what}; last seen: {seen}")]
pub struct NotReached {
    what: String,
    within: Duration,
    seen: String,
}

impl Observer {
    /// Polls through `admin`. Each state must be reached `within` this time.
    #[must_use]
    pub fn new(admin: Admin, within: Duration) -> Self {
        Self { admin, within }
    }

    /// Waits until every partition of a topic has a leader and `replicas` replicas, all in sync.
    ///
    /// # Errors
    /// [`NotReached`] when that takes too long; the same holds for the other methods.
    pub async fn whole(
        &self,
        topic: &str,
        replicas: usize,
    ) -> Result<TopicDescription, NotReached> {
        let what = "all replicas are in sync";
        let is_whole = |topic: &TopicDescription| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|partition| {
                partition.leader.is_some()
                    && partition.replicas.len() == replicas
                    && partition.isr.len() == replicas
            })
        };
        self.topic(topic, what, is_whole).await
    }

    /// Waits until `is_so` holds for a topic.
    ///
    /// # Errors
    /// See [`Self::whole`].
    pub async fn topic(
        &self,
        topic: &str,
        what: &str,
        is_so: impl Fn(&TopicDescription) -> bool,
    ) -> Result<TopicDescription, NotReached> {
        let ask = || self.admin.describe_topic(topic);
        self.until(what, ask, is_so).await
    }

    /// Waits until `count` nodes vote: at first, the only voter of a new cluster is its first node.
    ///
    /// # Errors
    /// See [`Self::whole`].
    pub async fn voters(&self, count: usize) -> Result<(), NotReached> {
        let what = format!("{count} nodes vote");
        let ask = || self.admin.describe_quorum();
        let enough = |quorum: &QuorumDescription| {
            quorum.members.iter().filter(|member| member.voter).count() >= count
        };
        self.until(&what, ask, enough).await.map(|_| ())
    }

    /// Waits until `is_so` holds for the quorum.
    ///
    /// # Errors
    /// See [`Self::whole`].
    pub async fn quorum(
        &self,
        what: &str,
        is_so: impl Fn(&QuorumDescription) -> bool,
    ) -> Result<QuorumDescription, NotReached> {
        let ask = || self.admin.describe_quorum();
        self.until(what, ask, is_so).await
    }

    /// Waits until there is an active controller.
    ///
    /// # Errors
    /// See [`Self::whole`].
    pub async fn controller(&self) -> Result<NodeId, NotReached> {
        let ask = || self.admin.describe_quorum();
        let quorum = self.until("there is a controller", ask, |_| true).await?;
        Ok(quorum.leader_id)
    }

    async fn until<T: std::fmt::Debug, E: std::fmt::Display, F: Future<Output = Result<T, E>>>(
        &self,
        what: &str,
        ask: impl Fn() -> F,
        is_so: impl Fn(&T) -> bool,
    ) -> Result<T, NotReached> {
        let began = Instant::now();
        let seen = loop {
            // Requests may fail while brokers are down.
            match ask().await {
                Ok(response) if is_so(&response) => return Ok(response),
                Ok(response) if began.elapsed() > self.within => break format!("{response:?}"),
                Err(error) if began.elapsed() > self.within => break error.to_string(),
                Ok(_) | Err(_) => {}
            }
            tokio::time::sleep(LOOK_EVERY).await;
        };
        let (what, within) = (what.to_owned(), self.within);
        Err(NotReached { what, within, seen })
    }
}
