//! A cluster with Kafka's protocol, from which `import` and `mirror` read.
//!
//! The versions of requests are those of Kafka 2.4, which later brokers support as well, unless a later one is safer.

pub(crate) mod batches;
pub(crate) mod connection;
pub(crate) mod quota;
pub(crate) mod security;
pub(crate) mod stall;

use std::time::Duration;

use highwater_client::AdminError;
use highwater_client::address::parse_list;
use highwater_kafka::error::codes;
use highwater_kafka::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use highwater_kafka::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use tokio::time::{Instant, sleep};

use self::connection::Connection;
use self::security::Security;
use crate::exit::{Exit, Failure};

/// The port of an address without one.
const KAFKA_PORT: u16 = 9092;

const METADATA_VERSION: i16 = 9;
/// The first version with the ids of topics (Kafka 2.8).
const METADATA_WITH_IDS: i16 = 10;
pub(crate) const LIST_OFFSETS_VERSION: i16 = 5;
pub(crate) const FETCH_VERSION: i16 = 11;
pub(crate) const END_OF_EPOCH_VERSION: i16 = 3;
pub(crate) const DESCRIBE_CONFIGS_VERSION: i16 = 2;

/// The type of resource in `DescribeConfigs`.
const TOPIC_RESOURCE: i8 = 2;
/// All records up to the high watermark.
pub(crate) const READ_UNCOMMITTED: i8 = 0;
/// Only records of committed transactions.
pub(crate) const READ_COMMITTED: i8 = 1;
/// How long a broker waits for new records.
pub(crate) const FETCH_WAIT: Duration = Duration::from_millis(500);
/// Pause before a failed request is repeated. It doubles up to [`RETRY_AFTER_MAX`].
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(250);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(2);

/// Which end of a partition is asked for, with the timestamp that stands for it in `ListOffsets`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum End {
    /// The first offset.
    First = -2,
    /// The high watermark. The last stable offset would hide the committed records after an open transaction.
    Last = -1,
}

/// Why a request failed.
#[derive(Debug, Clone)]
pub(crate) enum Problem {
    /// Another attempt can succeed.
    Passing(String),
    /// Likewise, for a request to the cluster that takes the copy.
    OfTarget(Failure),
    /// Likewise, for a fetch that a broker holds back although it responds to other requests.
    Throttled(Failure),
    /// No broker knows this topic. One that has just started may not know it yet.
    UnknownTopic(String),
    Final(Failure),
}

impl Problem {
    /// An error code in a response about a topic.
    pub(crate) fn refused(topic: &str, code: i16) -> Self {
        if code == codes::TOPIC_AUTHORIZATION_FAILED {
            let message =
                format!("the Kafka cluster does not allow this user to read topic {topic}");
            let failure = Failure::new(Exit::Denied, "NotAuthorized", message);
            return Self::Final(failure.hint("the user needs Read on the topic there"));
        }
        Self::Passing(format!("topic {topic}: {}", explain(code)))
    }

    /// The failure of a command that gives up.
    pub(crate) fn into_failure(self) -> Failure {
        match self {
            Self::Passing(reason) => {
                let message = format!("cannot read from the Kafka cluster: {reason}");
                Failure::new(Exit::Timeout, "SourceUnavailable", message).hint(
                    "--from names a broker of the Kafka cluster, as HOST:PORT; a secured one \
                     needs --from-tls or --from-trust, and --from-user or --from-certificate",
                )
            }
            Self::UnknownTopic(topic) => {
                let message = format!("the Kafka cluster has no topic {topic}");
                Failure::new(Exit::NotFound, "UnknownTopicOrPartition", message)
            }
            Self::OfTarget(failure) | Self::Throttled(failure) | Self::Final(failure) => failure,
        }
    }
}

impl From<AdminError> for Problem {
    fn from(error: AdminError) -> Self {
        match error.is_retriable() {
            true => Self::OfTarget(error.into()),
            false => Self::Final(error.into()),
        }
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        Self::Final(failure)
    }
}

/// How to reach the cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// Brokers, as HOST:PORT.
    pub(crate) brokers: Vec<String>,
    /// Time limit for a response, and for failures in a row.
    pub(crate) retry_timeout: Duration,
    pub(crate) security: Security,
}

impl Cluster {
    /// Checks the addresses of `--from`.
    pub(crate) fn new(
        from: &[String],
        retry_timeout: Duration,
        security: Security,
    ) -> Result<Self, Failure> {
        let brokers = parse_list(&from.join(","), KAFKA_PORT, security.tls.is_some());
        Ok(Self {
            brokers: brokers.map_err(|error| Failure::usage(format!("--from: {error}")))?,
            retry_timeout,
            security,
        })
    }

    pub(crate) async fn connect(&self, address: &str) -> Result<Connection, Problem> {
        let tls = self.security.tls.as_ref();
        let mut connection = Connection::open(address, tls, self.retry_timeout).await?;
        self.security.log_in(&mut connection).await?;
        connection.learn_versions().await?;
        Ok(connection)
    }

    /// The brokers and some topics, or all, as one broker knows them.
    pub(crate) async fn describe_at(
        &self,
        broker: &str,
        topics: Option<&[String]>,
    ) -> Result<(Connection, MetadataResponse), Problem> {
        let named = |name: &String| MetadataRequestTopic {
            name: Some(name.clone()),
            ..MetadataRequestTopic::default()
        };
        let request = MetadataRequest {
            topics: topics.map(|names| names.iter().map(named).collect()),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let mut connection = self.connect(broker).await?;
        let version = match connection.supports::<MetadataRequest>(METADATA_WITH_IDS) {
            true => METADATA_WITH_IDS,
            false => METADATA_VERSION,
        };
        let described = connection.ask(&request, version).await?;
        Ok((connection, described))
    }

    /// Like [`Self::describe_at`], from the first broker that responds.
    pub(crate) async fn describe(
        &self,
        topics: Option<&[String]>,
    ) -> Result<(Connection, MetadataResponse), Problem> {
        let mut problem = Problem::Passing("no broker is named".to_owned());
        for broker in &self.brokers {
            match self.describe_at(broker, topics).await {
                Err(passing @ Problem::Passing(_)) => problem = passing,
                result => return result,
            }
        }
        Err(problem)
    }

    /// Repeats an operation while that can help, and for `unknown_for` if the topic is unknown.
    pub(crate) async fn with_retries<T>(
        &self,
        unknown_for: Duration,
        mut operation: impl AsyncFnMut() -> Result<T, Problem>,
    ) -> Result<T, Failure> {
        let (began, mut pause) = (Instant::now(), RETRY_AFTER);
        loop {
            let problem = match operation().await {
                Ok(done) => return Ok(done),
                Err(problem) => problem,
            };
            let limit = match &problem {
                Problem::Passing(_) | Problem::OfTarget(_) | Problem::Throttled(_) => {
                    self.retry_timeout
                }
                Problem::UnknownTopic(_) => unknown_for,
                Problem::Final(_) => Duration::ZERO,
            };
            if began.elapsed() >= limit {
                return Err(problem.into_failure());
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_AFTER_MAX);
        }
    }
}

/// An error code that may pass, in words.
pub(crate) fn explain(code: i16) -> String {
    let reason = match code {
        codes::FENCED_LEADER_EPOCH
        | codes::UNKNOWN_LEADER_EPOCH
        | codes::NOT_LEADER_OR_FOLLOWER => "a leader has changed or restarted",
        codes::LEADER_NOT_AVAILABLE | codes::OFFSET_NOT_AVAILABLE => "a leader is not ready",
        codes::UNKNOWN_TOPIC_OR_PARTITION | codes::UNKNOWN_TOPIC_ID => {
            "a broker does not know the topic"
        }
        codes::OFFSET_OUT_OF_RANGE => "a leader does not have the next offset",
        codes::KAFKA_STORAGE_ERROR => "a disk has failed",
        codes::COORDINATOR_NOT_AVAILABLE | codes::NOT_COORDINATOR => {
            "the coordinator has changed or is offline"
        }
        code => return format!("Kafka's error code {code}"),
    };
    reason.to_owned()
}

/// The address of a broker, if it is alive.
pub(crate) fn address_of(cluster: &MetadataResponse, node_id: i32) -> Option<String> {
    let broker = cluster.brokers.iter().rfind(|one| one.node_id == node_id)?;
    Some(format!("{}:{}", broker.host, broker.port))
}

/// A request for all settings of these topics.
pub(crate) fn settings_of<'a>(topics: impl IntoIterator<Item = &'a str>) -> DescribeConfigsRequest {
    let resources = topics.into_iter().map(|topic| DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.to_owned(),
        configuration_keys: None,
    });
    DescribeConfigsRequest {
        resources: resources.collect(),
        ..DescribeConfigsRequest::default()
    }
}
