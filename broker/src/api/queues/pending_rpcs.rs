//! The task of a queue on a partition leader. It runs on the network thread of the first worker: passing each verdict to
//! another thread would cost more than its write.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::SecurityMode;
use highwater_coordinator::groups::limits::ID_BYTES_MAX;
use highwater_coordinator::queues::Time;
use highwater_coordinator::queues::host::{DeadLetters, LedQueue, PendingRpc, Served};
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{NodeId, PartitionId, TopicId, TopicName};
use highwater_protocol::internal_topics::partition_of_id;
use highwater_protocol::limits::DEAD_LETTER_HEADERS_BYTES;
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;
use highwater_transport::RequestError;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{MissedTickBehavior, interval};

use crate::api::{Call, Handle, Peer, Reply, Response, ServedApi};
use crate::cluster::lease;
use crate::resources::clock::Clock;
use crate::resources::spawn;
use crate::service::eventual::Eventual;
use crate::service::produce::{PartitionBatches, ProduceError, ProduceParams, Producer, produce};
use crate::service::time_slice::TimeSlice;
use crate::service::topics::TopicPartitions;
use crate::shared::Shared;
use crate::shared::coordinators::Coordinators;
use crate::shared::topic_ref::TopicRef;

/// Leases and waits end at most this much late.
const TICK: Duration = Duration::from_millis(100);

/// Time limit for a response of another broker.
const TIMEOUT: Duration = Duration::from_secs(8);

pub(super) fn time(clock: &Clock) -> Time {
    let expiry = clock.expiry();
    Time {
        now: lease::now(),
        expiry,
    }
}

/// Reads records on a thread that may block. Only a few do so at once, because a batch may decompress to 128 MiB.
pub(super) async fn read<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    static PERMITS: Semaphore = Semaphore::const_new(4);
    let permit = PERMITS.acquire().await;
    let done = spawn::blocking(move || {
        let _permit = permit;
        work()
    });
    done.await
        .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))
}

/// The queue with this name. If it is new on this broker, its task starts on the current thread.
pub(super) fn open(shared: &Arc<Shared>, name: &str) -> Result<Arc<LedQueue>, ApiError> {
    if !(1..=ID_BYTES_MAX).contains(&name.len()) {
        return Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!("the name of a queue must have 1 to {ID_BYTES_MAX} bytes"),
        ));
    }
    let (queue, is_new) = shared.coordinators.queues.open(name)?;
    if is_new {
        spawn::here(run(Arc::clone(shared), Arc::clone(&queue)));
    }
    Ok(queue)
}

/// Runs the pending RPCs of a queue until it is no longer used.
async fn run(shared: Arc<Shared>, queue: Arc<LedQueue>) {
    let mut in_flight = FuturesUnordered::new();
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_tick = tokio::select! {
            biased;
            _ = ticks.tick() => true,
            Some(()) = in_flight.next() => false,
            () = queue.marks().marked() => false,
        };
        if is_tick && in_flight.is_empty() && shared.coordinators.queues.retire(&queue) {
            return;
        }
        for pending_rpc in queue.due(is_tick, time(&shared.clock)) {
            in_flight.push(carry_out(&shared, &queue, pending_rpc));
        }
        tokio::task::coop::consume_budget().await;
    }
}

async fn carry_out(shared: &Arc<Shared>, queue: &LedQueue, pending_rpc: PendingRpc) {
    let coordinator = |image: &ClusterImage| {
        let topic = image.topic(m::CoordinatorKind::Group.topic())?;
        topic
            .partition(partition_of_id(queue.name(), topic.partitions.len() as u32))?
            .leader
    };
    match pending_rpc {
        PendingRpc::Load(served, request) => {
            let loaded = Box::pin(load(shared, coordinator, request)).await;
            queue.on_loaded(
                &shared.replicas.fetches(),
                &served,
                loaded,
                time(&shared.clock),
            );
        }
        PendingRpc::Store(request) => {
            let stored = ask(shared, coordinator, request).await;
            queue.on_stored(stored.ok(), lease::now());
        }
        PendingRpc::DeadLetters(served, topic) => {
            let appended = Box::pin(append(shared, &served, &topic)).await;
            queue.on_dead_letters(&served, appended, lease::now());
        }
    }
}

async fn load(
    shared: &Arc<Shared>,
    coordinator: impl Fn(&ClusterImage) -> Option<NodeId> + Copy,
    request: m::LoadQueueRequest,
) -> Result<m::LoadQueueResponse, ApiError> {
    let topic = m::CoordinatorKind::Group.topic();
    if shared.cluster.metadata.image().topic(topic).is_none() {
        return Err(unavailable("the cluster has no groups or queues yet"));
    }
    let loaded = ask(shared, coordinator, request.clone()).await?;
    let Some(start) = loaded.start_time else {
        return Ok(loaded);
    };
    let TopicPartition {
        topic_id,
        partition,
    } = request.at;
    let partitions = vec![m::ListOffsetsPartition {
        partition,
        leader_epoch: Some(request.leader_epoch),
        spec: m::OffsetSpec::At(start),
    }];
    let found = ask_here(
        shared,
        m::ListOffsetsRequest {
            topics: vec![m::ListOffsetsTopic {
                topic_id,
                partitions,
            }],
        },
    )
    .await?;
    let found = &found.topics[0].partitions[0];
    check(found.error, found.message.as_deref())?;
    ask(
        shared,
        coordinator,
        m::LoadQueueRequest {
            by_time: Some(found.offset.unwrap_or(request.latest)),
            ..request
        },
    )
    .await
}

async fn append(
    shared: &Arc<Shared>,
    served: &Arc<Served>,
    name: &TopicName,
) -> Result<DeadLetters, ApiError> {
    // With security on, nobody's permission to create the topic, or to see its records, has been checked.
    if shared.security.mode == SecurityMode::Off
        && shared
            .cluster
            .metadata
            .image()
            .topic(name.as_str())
            .is_none()
        && served.is_of_share_group()
    {
        create_dead_letter_topic(shared, name, served.key().0).await?;
    }
    let topic = shared
        .cluster
        .metadata
        .image()
        .topic(name.as_str())
        .cloned();
    let topic = topic.ok_or_else(|| {
        ApiError::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("there is no topic {name}"),
        )
    })?;
    let bytes_max = shared
        .replicas
        .topic_settings()
        .in_force(&topic.configs)
        .max_message_bytes
        .min(shared.config.network.batch_bytes_max());
    let partition = PartitionId::new(served.dead_letter_partition(topic.partitions.len() as u32));
    let reading = {
        let (shared, served) = (Arc::clone(shared), Arc::clone(served));
        read(move || {
            served.dead_letters(
                &shared.replicas.fetches(),
                bytes_max as usize,
                shared.clock.stamp(),
            )
        })
    };
    let letters = reading.await??;
    if !letters.records.is_empty() {
        let request = m::AppendDeadLettersRequest {
            at: TopicPartition {
                topic_id: topic.id,
                partition,
            },
            records: letters.records.clone(),
        };
        ask(
            shared,
            |image| image.topic_by_id(topic.id)?.partition(partition)?.leader,
            request,
        )
        .await?;
    }
    Ok(letters)
}

/// Kafka's clients do not create it. It gets capacity for the largest record of `source` with a letter's headers, if frames and
/// segments allow that.
async fn create_dead_letter_topic(
    shared: &Arc<Shared>,
    name: &TopicName,
    source: TopicId,
) -> Result<(), ApiError> {
    let largest = shared
        .cluster
        .metadata
        .image()
        .topic_by_id(source)
        .map(|topic| {
            let config = shared.replicas.topic_settings().in_force(&topic.configs);
            u64::from(config.max_message_bytes)
        });
    let mut size = largest.map(|bytes| m::ConfigEntry {
        key: "max.message.bytes".to_owned(),
        value: format!("{}B", bytes + DEAD_LETTER_HEADERS_BYTES),
    });
    loop {
        let request = m::CreateTopicsRequest {
            topics: vec![m::NewTopic {
                name: name.to_string(),
                partitions: Some(1),
                replicas: None,
                configs: Vec::from_iter(size.clone()),
                assigned: Vec::new(),
            }],
            validate_only: false,
        };
        let response = ask_here(shared, request).await?;
        let created = &response.topics[0];
        if created.error != ErrorCode::InvalidConfig || size.take().is_none() {
            return check(created.error, created.message.as_deref());
        }
    }
}

impl Handle for m::AppendDeadLettersRequest {
    fn handle(self, mut call: Call<'_, Self>) -> Eventual<Response> {
        call.held = self.records.len();
        let topics = vec![TopicPartitions {
            topic: TopicRef::Id(self.at.topic_id),
            partitions: vec![PartitionBatches {
                partition: self.at.partition,
                leader_epoch: None,
                records: self.records,
            }],
        }];
        let timeout = call
            .shared
            .cluster
            .peers
            .stretched(TIMEOUT)
            .saturating_sub(Duration::from_secs(1));
        let producer = Producer {
            is_this_broker: true,
            ..Producer::default()
        };
        let shared = Arc::clone(call.shared);
        call.later(async move {
            let params = ProduceParams::new(m::Acks::All, timeout, topics);
            let produced = produce(&shared, producer, params, &mut TimeSlice::default())
                .wait()
                .await?;
            let result = produced.topics[0].partitions[0].result.as_ref();
            let written = result.map_err(ProduceError::to_api_error)?;
            Ok(m::AppendDeadLettersResponse {
                base_offset: Some(written.base_offset),
            })
        })
    }
}

fn check(error: ErrorCode, message: Option<&str>) -> Result<(), ApiError> {
    match error {
        ErrorCode::None => Ok(()),
        code => Err(ApiError::new(code, message.unwrap_or_default())),
    }
}

/// Asks the leader that `find` names. One that is paused never responds, so the request fails as soon as it is replaced.
async fn ask<R>(
    shared: &Arc<Shared>,
    find: impl Fn(&ClusterImage) -> Option<NodeId>,
    request: R,
) -> Result<R::Response, ApiError>
where
    R: ServedApi + Request<Response: Send> + Sync,
{
    let node = find(&shared.cluster.metadata.image())
        .ok_or_else(|| unavailable("its partition has no leader"))?;
    if node == shared.cluster.node_id {
        return ask_here(shared, request).await;
    }
    tokio::select! {
        biased;
        response = ask_broker(&shared.coordinators, node, &request) => response,
        () = shared.cluster.metadata.until(|image| find(image) != Some(node)) => Err(unavailable("its leader has changed")),
    }
}

/// Asks over the link between brokers.
pub(crate) async fn ask_broker<R: Request + Sync>(
    coordinators: &Coordinators,
    node: NodeId,
    request: &R,
) -> Result<R::Response, ApiError> {
    let links = coordinators.peers()?;
    let response = links.call(node, request, links.stretched(TIMEOUT)).await;
    response.map_err(|error| match error {
        RequestError::Refused { code, message } => ApiError { code, message },
        error => unavailable(&format!("broker {node} does not respond: {error}")),
    })
}

fn unavailable(message: &str) -> ApiError {
    ApiError::new(ErrorCode::CoordinatorUnavailable, message)
}

/// Passes a request of this broker's own to its handler. It has no caller, so no rule of access applies.
async fn ask_here<R: ServedApi + Request<Response: Send>>(
    shared: &Arc<Shared>,
    request: R,
) -> Result<R::Response, ApiError> {
    let (done, outcome) = oneshot::channel();
    let reply = Reply::translated(move |_, result| {
        let _ = done.send(result);
        Response::none()
    });
    let response = request.serve(Call {
        shared,
        peer: &mut Peer::default(),
        reply,
        held: 0,
    });
    response.await;
    outcome.await.unwrap_or_else(|_| {
        Err(ApiError::new(
            ErrorCode::Internal,
            "the request was not answered",
        ))
    })
}
