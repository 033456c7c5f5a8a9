//! A consumer's fetch in a session: the request names only the partitions that have changed, and the result only those with news.
//!
//! The request waits here, for the marks of its session. Then the pending partitions are read by a fetch that does not wait.
//! Everything in the result comes from that read, which checks permissions, leadership and the lease.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::moment::Moment;
use highwater_config::BrokerConfig;
use highwater_protocol::api::Api;

use highwater_protocol::messages::FetchPartition;
use highwater_replica::fetch::Fetches;
use tokio::time::Instant;

use super::long_poll::pause;
use super::{FetchCaller, FetchError, FetchLimits, FetchParams, FetchResult, SessionParams, read};
use crate::access::Permissions;
use crate::cluster::lease;
use crate::resources::spawn::RequestClass;
use crate::shared::cluster::Cluster;

use crate::service::eventual::Eventual;
use crate::service::topics::{TopicPartitions, readable};
use crate::shared::Shared;
use crate::shared::consumer_sessions::{Circumstances, Claim, Session, SessionError, Size};
use crate::shared::replicas::Replicas;
use crate::shared::topic_ref::TopicRef;

/// Begins or continues a session. A request that is refused a new session is answered without one.
pub(super) fn fetch(
    shared: &Arc<Shared>,
    reader: FetchCaller,
    params: FetchParams,
    named: SessionParams,
) -> Eventual<FetchResult> {
    let now = lease::now();
    let session = match take(&shared.replicas, &reader, &params, &named, now) {
        Ok(Some(session)) => session,
        Ok(None) => return read(shared, reader, params, None),
        Err(error) => return Eventual::Ready(Err(FetchError::Session(error))),
    };
    let request = InSession {
        reader,
        limits: params.limits,
        rack: params.rack,
        session,
    };
    let outlook = request.session.outlook(
        || request.circumstances(&shared.cluster, &shared.config),
        now,
    );
    Eventual::in_session(shared, RequestClass::Consumers, outlook, move |shared| {
        let mut request = request;
        match request.update(shared, params.topics, named, now) {
            Ok(()) => request.read_when_due(shared, now),
            Err(error) => Eventual::Ready(Err(FetchError::Session(error))),
        }
    })
}

fn take(
    replicas: &Replicas,
    reader: &FetchCaller,
    params: &FetchParams,
    named: &SessionParams,
    now: Moment,
) -> Result<Option<Box<Session>>, SessionError> {
    let sessions = &replicas.consumer_sessions;
    let claim = Claim {
        principal: &reader.origin.caller.principal,
        uses_topic_ids: named.uses_topic_ids,
        until: Moment::from_millis(now.millis() + u64::from(params.limits.wait_ms_max)),
    };
    if named.epoch != 0 {
        return sessions.resume(claim, named.id, named.epoch).map(Some);
    }
    sessions.close(named.id, claim.principal);
    let mut size = Size::default();
    for topic in &params.topics {
        size.add(&topic.topic, topic.partitions.len());
    }
    Ok(match size.partitions {
        0 => None,
        _ => sessions.begin(claim, size),
    })
}

/// A request that has its session.
struct InSession {
    reader: FetchCaller,
    limits: FetchLimits,
    rack: String,
    session: Box<Session>,
}

impl InSession {
    /// Call this before reading the metadata and the permissions, so that no change is missed.
    fn circumstances(&self, cluster: &Cluster, config: &BrokerConfig) -> Circumstances {
        Circumstances {
            topics: cluster.metadata.index(),
            rules: cluster.quorum.applied().index,
            caller: Arc::clone(&self.reader.origin.caller),
            isolation: self.limits.isolation,
            locality: self.reader.locality(cluster, config, &self.rack),
        }
    }

    /// Applies the request to its session.
    fn update(
        &mut self,
        shared: &Shared,
        topics: Vec<TopicPartitions<FetchPartition>>,
        named: SessionParams,
        now: Moment,
    ) -> Result<(), SessionError> {
        let (before, circumstances) = (
            self.session.size(),
            self.circumstances(&shared.cluster, &shared.config),
        );
        for TopicPartitions { topic, partitions } in named.forgotten {
            self.session.forget(&Arc::new(topic), &partitions);
        }
        let image = shared.cluster.metadata.published().load();
        let permissions = Permissions::of(shared, &self.reader.origin, Api::Fetch.name());
        let readable = |topic: &TopicRef| readable(&image, &permissions, topic);
        self.session.review(circumstances, now, readable);
        for TopicPartitions { topic, partitions } in topics {
            let (id, topic) = (readable(&topic), Arc::new(topic));
            for wanted in partitions {
                self.session
                    .ask(&topic, id, wanted, named.reports_all_named);
            }
        }
        // Most requests only move offsets, and need not lock the table of all sessions for that.
        match self.session.size() == before {
            true => Ok(()),
            false => shared.replicas.consumer_sessions.resize(&self.session),
        }
    }

    fn read_when_due(mut self, shared: &Arc<Shared>, now: Moment) -> Eventual<FetchResult> {
        if self.is_due(shared, now) || self.limits.wait_ms_max == 0 {
            return self.read(shared);
        }
        let (shared, held_bytes) = (
            Arc::clone(shared),
            self.session.size().bytes + self.rack.len(),
        );
        let work = async move {
            self.wait(&shared).await;
            self.read(&shared).wait().await.map_err(FetchError::Other)?
        };
        Eventual::pending(work, held_bytes)
    }

    /// Whether the result need not wait.
    fn is_due(&mut self, shared: &Shared, now: Moment) -> bool {
        let bytes_min = self.limits.bytes_min.min(self.limits.bytes_max);
        // A look that gives up counts as enough, and the read that follows locates the records.
        let fetches = Fetches {
            reader: self.reader.connection,
            may_block: false,
            ..shared.replicas.fetches()
        };
        self.session
            .is_due(&fetches, self.limits.isolation, bytes_min, now)
    }

    /// Waits until the result is due, the time is over, or other connections need the memory.
    async fn wait(&mut self, shared: &Shared) {
        let deadline = Instant::now() + Duration::from_millis(self.limits.wait_ms_max.into());
        let mut timeout = pin!(tokio::time::sleep_until(deadline));
        loop {
            let is_over = tokio::select! {
                biased;
                () = shared.draining.cancelled() => true,
                () = self.reader.hurried.notified() => true,
                () = &mut timeout => true,
                () = self.session.progressed() => false,
            };
            let began = Instant::now();
            if self.is_due(shared, lease::now()) || is_over {
                return;
            }
            pause(began, deadline).await;
        }
    }

    /// Reads the pending partitions. It does not wait, not even for the tier: records in other partitions would not wake it.
    fn read(mut self, shared: &Arc<Shared>) -> Eventual<FetchResult> {
        // Another broker may lead any of the partitions by now, so each gets a result.
        if !shared.cluster.lease.is_valid() {
            self.session.make_all_pending();
        }
        let topics = self
            .session
            .pending()
            .into_iter()
            .map(|(topic, partitions)| TopicPartitions {
                topic: TopicRef::clone(&topic),
                partitions,
            });
        let params = FetchParams {
            limits: FetchLimits {
                wait_ms_max: 0,
                bytes_min: 0,
                ..self.limits
            },
            rack: self.rack,
            topics: topics.collect(),
            session: None,
            closes_session: None,
        };
        read(shared, self.reader, params, Some(self.session))
    }
}
