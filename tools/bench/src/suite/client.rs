//! A cluster as Kafka's clients see it: its leaders, its topics, and retries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use highwater_kafka::api::Request;
use highwater_kafka::error::codes::{
    TOPIC_ALREADY_EXISTS, TOPIC_DELETION_DISABLED, UNKNOWN_TOPIC_OR_PARTITION,
};
use highwater_kafka::messages::create_topics::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use highwater_kafka::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use highwater_kafka::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use highwater_kafka::messages::init_producer_id::InitProducerIdRequest;
use highwater_kafka::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use highwater_protocol::ids::{ProducerEpoch, ProducerId};
use highwater_protocol::messages::PROTECTED;
use highwater_terminal::exit::{Exit, Failure};
use highwater_terminal::output::{note, short_duration};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::connection::{Connection, REQUEST_TIMEOUT_MS, Retriable, check, retriable};
use crate::latency::Latencies;

/// The default of `retry.backoff.ms`.
const BACKOFF: Duration = Duration::from_millis(100);
/// Failures of one operation before a note explains the delay.
const QUIET_FAILURES: u64 = 50;

#[derive(Debug)]
pub(super) struct Client {
    seeds: Vec<String>,
    /// The number of retries, and the reason for the last one.
    retried: Mutex<(u64, Option<String>)>,
}

impl Client {
    pub(super) fn new(seeds: Vec<String>) -> Client {
        let retried = Mutex::default();
        Client { seeds, retried }
    }

    pub(super) fn retries(&self) -> u64 {
        self.retried.lock().0
    }

    /// Limits the time of `work`. Nothing else ends its retries.
    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        what: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        timeout(limit, work).await.unwrap_or_else(|_| {
            let mut message = format!("{what} did not end within {}", short_duration(limit));
            if let Some(reason) = &self.retried.lock().1 {
                message.push_str(&format!("; the last retry was after: {reason}"));
            }
            let failure = Failure::new(Exit::Timeout, "timeout", message);
            Err(failure.hint("--timeout allows more time").into())
        })
    }

    pub(super) async fn retry<T, F: Future<Output = Result<T>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T> {
        let mut failures = 0;
        loop {
            let reason = match attempt().await {
                Err(error) if error.is::<Retriable>() => format!("{error:#}"),
                outcome => return outcome,
            };
            failures += 1;
            if failures == QUIET_FAILURES {
                note(format!("Still retrying after: {reason}"));
            }
            self.count_retry(reason);
            sleep(BACKOFF).await;
        }
    }

    fn count_retry(&self, reason: String) {
        let mut retried = self.retried.lock();
        *retried = (retried.0 + 1, Some(reason));
    }

    /// A connection to the first seed that responds.
    pub(super) async fn seed(&self) -> Result<Connection> {
        let mut failure = anyhow!("there is no address of a broker");
        for seed in &self.seeds {
            match Connection::open(seed).await {
                Ok(connection) => return Ok(connection),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    pub(super) async fn metadata(&self, topics: &[String]) -> Result<MetadataResponse> {
        let topics = topics.iter().map(|name| MetadataRequestTopic {
            name: Some(name.clone()),
            ..MetadataRequestTopic::default()
        });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        self.seed().await?.ask(&request).await
    }

    /// The number of brokers. Does not retry, so that a wrong address fails at once.
    pub(super) async fn brokers(&self) -> Result<usize> {
        Ok(self.metadata(&[]).await?.brokers.len())
    }

    /// Waits until the cluster has `brokers` brokers, and every partition of the topics a leader and as many replicas in sync.
    pub(super) async fn until_ready(&self, brokers: u16, topics: &[String]) -> Result<()> {
        self.retry(|| async { ready(&self.metadata(topics).await?, brokers.into()) })
            .await
    }

    /// Registers an idempotent producer.
    pub(super) async fn new_producer(&self) -> Result<(ProducerId, ProducerEpoch)> {
        let request = InitProducerIdRequest {
            transaction_timeout_ms: i32::MAX,
            ..InitProducerIdRequest::default()
        };
        let attempt = || async {
            let response = self.seed().await?.ask(&request).await?;
            check(response.error_code, None).context("asking for a producer id")?;
            let id = ProducerId::new(u64::try_from(response.producer_id)?);
            let epoch = ProducerEpoch::new(u16::try_from(response.producer_epoch)?);
            anyhow::Ok((id, epoch))
        };
        self.retry(attempt).await
    }

    /// Creates topics like `model`, one in each request. Returns the latencies of the requests.
    pub(super) async fn create(
        &self,
        names: &[String],
        model: &CreatableTopic,
    ) -> Result<Latencies> {
        let request = |name: &str| CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.to_owned(),
                ..model.clone()
            }],
            timeout_ms: REQUEST_TIMEOUT_MS,
            validate_only: false,
        };
        let outcome = |response: CreateTopicsResponse| -> Result<()> {
            let topic = response.topics.first().context("the response is empty")?;
            match topic.error_code {
                // The name is random, so an earlier attempt has created it.
                TOPIC_ALREADY_EXISTS => Ok(()),
                code => check(code, topic.error_message.as_deref()),
            }
        };
        self.for_each_topic(names, request, outcome).await
    }

    /// Deletes those of the topics that exist.
    pub(super) async fn delete(&self, names: &[String]) -> Result<()> {
        let request = |name: &str| DeleteTopicsRequest {
            topic_names: vec![name.to_owned()],
            timeout_ms: REQUEST_TIMEOUT_MS,
            ..DeleteTopicsRequest::default()
        };
        let is_protected = Cell::new(false);
        let outcome = |response: DeleteTopicsResponse| -> Result<()> {
            let topic = response.responses.first();
            let topic = topic.context("the response is empty")?;
            is_protected.set(topic.error_code == TOPIC_DELETION_DISABLED);
            match topic.error_code {
                UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
                code => check(code, topic.error_message.as_deref()),
            }
        };
        let mut deleted = self.for_each_topic(names, request, outcome).await;
        if is_protected.get() {
            self.lift_protection(names).await?;
            deleted = self.for_each_topic(names, request, outcome).await;
        }
        deleted.map(drop)
    }

    /// The topics cannot be created unprotected, because Kafka refuses the setting. If it is refused here, the next deletion
    /// reports the cause.
    async fn lift_protection(&self, names: &[String]) -> Result<()> {
        const TOPIC: i8 = 2;
        const SET: i8 = 0;
        let request = |name: &str| IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: TOPIC,
                resource_name: name.to_owned(),
                configs: vec![AlterableConfig {
                    name: PROTECTED.to_owned(),
                    config_operation: SET,
                    value: Some("off".to_owned()),
                }],
            }],
            validate_only: false,
        };
        self.for_each_topic(names, request, |_| Ok(())).await?;
        Ok(())
    }

    /// Sends a request for each topic to the controller, one at a time.
    async fn for_each_topic<R: Request>(
        &self,
        names: &[String],
        request: impl Fn(&str) -> R,
        outcome: impl Fn(R::Response) -> Result<()>,
    ) -> Result<Latencies> {
        let latencies = RefCell::new(Latencies::new());
        let attempt = || async {
            let metadata = self.metadata(&[]).await?;
            let controller = address_of(&metadata, metadata.controller_id);
            let controller = controller.context("looking for the controller")?;
            let mut connection = Connection::open(&controller).await?;
            let done = latencies.borrow().count() as usize;
            for name in &names[done..] {
                let sent = Instant::now();
                let response = connection.ask(&request(name.as_str())).await?;
                outcome(response).with_context(|| format!("{} for {name}", R::KEY.name()))?;
                latencies.borrow_mut().record(sent.elapsed());
            }
            anyhow::Ok(())
        };
        self.retry(attempt).await?;
        Ok(latencies.into_inner())
    }

    /// Runs `work` for all leaders of a topic at once, with a connection and the partitions of each. After a retriable
    /// error it cancels them all, and begins again with the current leaders.
    pub(super) async fn on_leaders<F: Future<Output = Result<()>>>(
        &self,
        topic: &str,
        partitions: usize,
        work: impl Fn(Connection, Vec<usize>) -> F,
    ) -> Result<()> {
        let topics = [topic.to_owned()];
        let attempt = || async {
            let metadata = self.metadata(&topics).await?;
            let mut working = Vec::new();
            for (address, led) in leaders(&metadata, partitions)? {
                working.push(work(Connection::open(&address).await?, led));
            }
            try_join_all(working).await
        };
        self.retry(attempt).await
    }
}

/// Polls the futures on this task until all have succeeded or one has failed.
async fn try_join_all<F: Future<Output = Result<()>>>(futures: Vec<F>) -> Result<()> {
    let mut pending: Vec<_> = futures.into_iter().map(Box::pin).collect();
    let all = poll_fn(|context| -> Poll<Result<()>> {
        for at in (0..pending.len()).rev() {
            match pending[at].as_mut().poll(context) {
                Poll::Ready(Ok(())) => drop(pending.swap_remove(at)),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => {}
            }
        }
        match pending.is_empty() {
            true => Poll::Ready(Ok(())),
            false => Poll::Pending,
        }
    });
    all.await
}

pub(super) fn address_of(metadata: &MetadataResponse, node: i32) -> Result<String> {
    let broker = metadata.brokers.iter().find(|one| one.node_id == node);
    let broker = broker.ok_or_else(|| retriable("no available broker has this role".to_owned()))?;
    Ok(match broker.host.contains(':') {
        true => format!("[{}]:{}", broker.host.trim_matches(['[', ']']), broker.port),
        false => format!("{}:{}", broker.host, broker.port),
    })
}

/// The partitions of the only topic in the response, by the address of their leader.
pub(super) fn leaders(
    metadata: &MetadataResponse,
    partitions: usize,
) -> Result<BTreeMap<String, Vec<usize>>> {
    let topic = metadata.topics.first().context("Metadata has no topic")?;
    check(topic.error_code, None).context("looking for the topic")?;
    let mut leaders = BTreeMap::<String, Vec<usize>>::new();
    for index in 0..partitions {
        let mut described = topic.partitions.iter();
        let partition = described.find(|one| one.partition_index == index as i32);
        let address = address_of(metadata, partition.map_or(-1, |one| one.leader_id))
            .with_context(|| format!("looking for the leader of partition {index}"))?;
        leaders.entry(address).or_default().push(index);
    }
    Ok(leaders)
}

fn ready(metadata: &MetadataResponse, brokers: usize) -> Result<()> {
    if metadata.brokers.len() < brokers {
        return Err(retriable(format!("fewer than {brokers} brokers are up")));
    }
    for topic in &metadata.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        check(topic.error_code, None).with_context(|| format!("looking for {name}"))?;
        let mut partitions = topic.partitions.iter();
        if partitions.any(|one| one.leader_id < 0 || one.isr_nodes.len() < brokers) {
            return Err(retriable(format!("{name} is not in sync")));
        }
    }
    Ok(())
}
