//! The client, which creates producers, readers and the administration interface.

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::api::{AnsweredBy, Api, Repeat, Request};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{ClusterId, NodeId, TopicName};
use highwater_protocol::limits::{FRAME_BYTES_MAX_LIMIT, PORT_DEFAULT};
use highwater_protocol::messages::{BrokerEndpoint, MetadataRequest, MetadataResponse};
use highwater_security::tls::ClientTls;
use highwater_transport::{Connection, Credentials, Dialer, Holds, Stretch};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Instant, timeout};

use crate::address::{explain, parse_list};
use crate::admin::{Admin, leaves_doubt};
use crate::brokers::Brokers;
use crate::config::ClientConfig;
use crate::consumer::ConsumerBuilder;
use crate::coordinators::Coordinators;
use crate::counters::{Counters, Tally};
use crate::error::{CallFault, ConnectError, RequestError};
use crate::metadata::{LookupError, Metadata, Topic};
use crate::producer::{ProducerBuilder, TransactionalProducerBuilder};
use crate::queue::JobsBuilder;
use crate::reader::ReaderBuilder;
use crate::retry::{Backoff, bounded};
use crate::runtimes::{OwnThread, need_runtime};
use crate::successor;

/// The default of [`ClientBuilder::request_timeout`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The default of [`ClientBuilder::connect_timeout`].
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// After this time without a response, a request that any broker can answer is sent to another one.
const ANY_BROKER_TIMEOUT: Duration = Duration::from_secs(3);
/// A broker that cannot be connected to within this time may have lost its leaderships.
pub(crate) const CONNECT_DELAY_MAX: Duration = Duration::from_millis(100);

/// A connection on which nothing arrives is closed after this time, even if no other broker has become leader.
const SILENCE_MAX: Duration = Duration::from_secs(6);

/// A client of one cluster. Clones share its connections and metadata.
///
/// ```no_run
/// # async fn f() -> Result<(), Box<dyn std::error::Error>> {
/// use highwater_client::Client;
///
/// let client = Client::builder().seeds(["127.0.0.1:7171"]).client_name("billing").connect().await?;
/// println!("connected to cluster {}", client.cluster_id());
/// # Ok(()) }
/// ```
///
/// Records are sent and fetched on the runtime on which the client was connected. Heartbeats run on
/// [a thread of its own](ClientBuilder::own_thread), which also stands in for that runtime when it has ended. The connections
/// are closed when the last clone, producer and reader is dropped.
#[derive(Clone)]
pub struct Client {
    core: Arc<ClientCore>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("cluster_id", &self.cluster_id())
            .finish_non_exhaustive()
    }
}

/// Configures a [`Client`]: see [`Client::builder`].
#[derive(Debug, Clone)]
#[must_use]
pub struct ClientBuilder {
    seeds: Vec<String>,
    client_name: String,
    connect_timeout: Option<Duration>,
    request_timeout: Duration,
    backoff: Backoff,
    spins: bool,
    has_own_thread: bool,
    holds: Option<Arc<Holds>>,
    cluster: Option<ClusterId>,
    config: ClientConfig,
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            seeds: Vec::new(),
            client_name: "highwater-client".to_owned(),
            connect_timeout: None,
            request_timeout: REQUEST_TIMEOUT,
            backoff: Backoff::default(),
            spins: true,
            has_own_thread: true,
            holds: None,
            cluster: None,
            config: ClientConfig::installed(),
        }
    }
}

impl ClientBuilder {
    /// Adds addresses in the form `HOST:PORT`, or in another that [`parse_list`] understands. The first one that responds
    /// is enough to find the others.
    pub fn seeds<I>(mut self, seeds: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        self.seeds.extend(seeds.into_iter().map(Into::into));
        self
    }

    /// Adds one address.
    pub fn seed(self, seed: impl Into<String>) -> Self {
        self.seeds([seed])
    }

    /// Name of this client in the brokers' logs. Default: `highwater-client`.
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.client_name = name.into();
        self
    }

    /// What every connection logs in with. Default: none.
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.config.credentials = Some(credentials);
        self
    }

    /// Time limit for one attempt to connect, including the handshake. Default: 5 s, or a sixth of
    /// [`Self::request_timeout`] if that is more. Unless this is set, the first look-up of a host name may take a request
    /// timeout in addition.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(bounded(timeout));
        self
    }

    /// Time limit for the response to a request. Default: 30 s.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = bounded(timeout);
        self
    }

    /// Makes the client slow down under a quota instead of failing, which suits work in bulk. The time for which a broker
    /// holds its requests back then does not count towards the time limits of requests, of deliveries, and of closing a
    /// producer or a consumer. Default: it counts.
    ///
    /// `on_wait` gets the sum of these times whenever a broker announces one. It must be short and must not block.
    pub fn wait_for_quotas(mut self, on_wait: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        self.holds = Some(Arc::new(Holds::new(on_wait)));
        self
    }

    /// Pauses between attempts to connect and between retries. Default: 50 ms to 1 s.
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Whether the client waits awake for up to 100 µs for the next response, which saves the time to wake its core. It
    /// does so only on a single-threaded runtime, for a connection with one request at a time, while responses follow each
    /// other that quickly. It offers the core to other threads meanwhile; if one takes it, the runtime's tasks wait for
    /// that thread's time slice, and the client stops spinning for up to 1,024 responses. Default: yes.
    pub fn spin(mut self, spins: bool) -> Self {
        self.spins = spins;
        self
    }

    /// Whether the client may start one thread, with connections of its own. It does so for its first consumer or worker of a
    /// queue, whose heartbeats then go on while a handler blocks. It also does so when the runtime on which it was connected
    /// has ended, or is single-threaded and not the caller's, and for a caller without a runtime. Without the thread, everything
    /// depends on that runtime. Default: yes.
    pub fn own_thread(mut self, has_own_thread: bool) -> Self {
        self.has_own_thread = has_own_thread;
        self
    }

    /// Uses TLS. Default: plain text.
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.config.tls = Some(tls);
        self
    }

    /// Takes everything that a `client.toml` says, in place of an earlier [`Self::tls`] and [`Self::credentials`]. Default: the configuration of
    /// [`ClientConfig::install`], if there is one.
    pub fn config(mut self, config: ClientConfig) -> Self {
        self.config = config;
        self
    }

    /// Rejects any other cluster. Default: the cluster of the seed that responds first.
    pub fn expect_cluster(mut self, cluster: ClusterId) -> Self {
        self.cluster = Some(cluster);
        self
    }

    /// Connects to the first seed that responds.
    ///
    /// # Errors
    /// [`ConnectError`] of the first seed, if none responds.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the attempt without side effects.
    pub async fn connect(self) -> Result<Client, ConnectError> {
        self.connecting().await
    }

    fn connecting(self) -> BoxFuture<'static, Result<Client, ConnectError>> {
        Box::pin(async move {
            let client = self.connect_lazily()?;
            client.core.brokers.any(&[]).await.map_err(explain)?;
            Ok(client)
        })
    }

    /// Creates the client without waiting for a broker, so that a service can start before its cluster. The client connects
    /// when it is first used, as it does after an outage. A wrong address or password is only noticed then.
    ///
    /// # Errors
    /// [`ConnectError`] if there is no seed, a seed is not an address, or the caller is outside of a tokio runtime.
    pub fn connect_lazily(mut self) -> Result<Client, ConnectError> {
        if self.seeds.is_empty() {
            self.seeds = self.config.bootstrap;
        }
        if self.seeds.is_empty() {
            return Err(ConnectError::NoSeeds);
        }
        let mut seeds = Vec::new();
        for list in &self.seeds {
            let addresses = parse_list(list, PORT_DEFAULT, self.config.tls.is_some())?;
            seeds.extend(addresses.into_iter().map(Arc::<str>::from));
        }
        let runtime = need_runtime()?;
        let core = Arc::new_cyclic(|core| {
            let tls = self.config.tls;
            let stretch = Stretch::new(self.request_timeout, REQUEST_TIMEOUT);
            let dialer = Dialer {
                name: self.client_name.into(),
                node_id: None,
                credentials: self.config.credentials,
                cluster_id: self.cluster,
                connect_timeout: self.connect_timeout.unwrap_or(stretch.of(CONNECT_TIMEOUT)),
                frame_bytes_max: FRAME_BYTES_MAX_LIMIT,
                silence_max: stretch.of(SILENCE_MAX).min(self.request_timeout),
                on_silence: Some(successor::search(Weak::clone(core))),
                spins: self.spins,
                tls: tls.map(|tls| Arc::new(move || tls.config()) as _),
            };
            let mut brokers = Brokers::new(seeds, dialer, self.backoff).with_holds(self.holds);
            if runtime.runtime_flavor() != RuntimeFlavor::CurrentThread {
                brokers.runtime = Some(runtime.clone());
            }
            if self.connect_timeout.is_none() {
                brokers.look_up_timeout = Some(self.request_timeout);
            }
            ClientCore {
                brokers,
                metadata: Metadata::default(),
                coordinators: Arc::default(),
                request_timeout: self.request_timeout,
                backoff: self.backoff,
                runtime,
                twin: if self.has_own_thread {
                    OnceLock::new()
                } else {
                    OnceLock::from(None)
                },
                thread: None,
            }
        });
        Ok(Client { core })
    }
}

impl Client {
    /// Creates a builder for a client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Connects to one address with the defaults.
    ///
    /// # Errors
    /// [`ConnectError`] if there is no response.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the attempt without side effects.
    pub async fn connect(seed: impl Into<String>) -> Result<Self, ConnectError> {
        Self::builder().seed(seed).connect().await
    }

    /// The id of the cluster. It is all zeros until a client that [connects lazily](ClientBuilder::connect_lazily) has
    /// reached a broker.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        let unknown = ClusterId::from_bytes([0; 16]);
        self.core.brokers.cluster().unwrap_or(unknown)
    }

    /// What the client, its clones and all their handles have done so far.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.core.tally().read()
    }

    /// Succeeds if a connection to some broker is open or can be opened. Sends no request on an open one.
    ///
    /// # Errors
    /// [`ConnectError`]. If it is not retriable, the client is of no more use: for example, its password was changed.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the attempt without side effects.
    pub async fn check_connection(&self) -> Result<(), ConnectError> {
        self.core.for_caller().brokers.any(&[]).await.map(drop)
    }

    /// Creates a builder for a producer.
    pub fn producer(&self) -> ProducerBuilder {
        ProducerBuilder::new(self.core.for_caller())
    }

    /// Creates a builder for a transactional producer. Its transactional id names the part of the application's work that
    /// only one instance may do at a time, and stays the same after a restart. For other settings of the producer, use
    /// [`ProducerBuilder::transactional`].
    pub fn transactional(
        &self,
        transactional_id: impl Into<String>,
    ) -> TransactionalProducerBuilder {
        self.producer().transactional(transactional_id)
    }

    /// Creates a builder for a reader of a topic.
    pub fn reader(&self, topic: impl Into<String>) -> ReaderBuilder {
        ReaderBuilder::new(self.core.for_caller(), topic.into())
    }

    /// Creates a builder for a member of a consumer group.
    pub fn consumer(&self, group: impl Into<String>) -> ConsumerBuilder {
        ConsumerBuilder::new(self.core.for_caller(), group.into())
    }

    /// Creates a builder for a worker of a queue.
    pub fn queue(&self, name: impl Into<String>) -> JobsBuilder {
        JobsBuilder::new(Arc::clone(&self.core), name.into())
    }

    /// The administration interface.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.core.for_caller())
    }
}

/// State that all parts of a client share.
#[derive(Debug)]
pub(crate) struct ClientCore {
    pub(crate) brokers: Brokers,
    pub(crate) metadata: Metadata,
    /// Shared with the twin, so that neither returns to a coordinator whose successor the other has found.
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) request_timeout: Duration,
    pub(crate) backoff: Backoff,
    /// Runs tasks that are started by calls from any thread.
    pub(crate) runtime: Handle,
    /// The core on the client's own thread. It is `None` in that core itself, and in a client without the thread.
    pub(crate) twin: OnceLock<Option<Arc<Self>>>,
    /// The thread of `runtime`, if that is the client's own.
    pub(crate) thread: Option<OwnThread>,
}

impl ClientCore {
    /// A core for the same cluster, with connections that run on this thread.
    pub(crate) fn twin(&self, thread: OwnThread) -> Arc<Self> {
        let runtime = thread.runtime.clone();
        Arc::new_cyclic(|core| Self {
            brokers: self
                .brokers
                .twin(runtime.clone(), successor::search(Weak::clone(core))),
            metadata: Metadata::default(),
            coordinators: Arc::clone(&self.coordinators),
            request_timeout: self.request_timeout,
            backoff: self.backoff,
            runtime,
            twin: OnceLock::from(None),
            thread: Some(thread),
        })
    }

    pub(crate) fn tally(&self) -> &Tally {
        &self.brokers.tally
    }

    /// Sends one request to a broker.
    pub(crate) async fn ask<R: Request>(
        &self,
        node: NodeId,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        self.ask_within(node, request, self.request_timeout).await
    }

    async fn ask_within<R: Request>(
        &self,
        node: NodeId,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        need_runtime()?;
        let connection = self.brokers.connection(node).await?;
        connection.call(request, timeout).await
    }

    /// Connects to a broker. While that takes long, asks other brokers whether the topics' leaders
    /// have changed, and reports every response.
    pub(crate) async fn connect_or_learn(
        &self,
        node: NodeId,
        topics: &[TopicName],
        told: impl Fn(),
    ) -> Result<(), ConnectError> {
        let mut connecting = self.brokers.connection(node);
        loop {
            if let Ok(result) = tokio::time::timeout(CONNECT_DELAY_MAX, &mut connecting).await {
                return result.map(|_| ());
            }
            for name in topics {
                if !self.brokers.has_live() {
                    break;
                }
                tokio::select! {
                    result = &mut connecting => return result.map(|_| ()),
                    _ = self.refresh_cached(name) => told(),
                }
            }
        }
    }

    /// Sends a request that any broker can answer. Retries after a pause while that is useful and
    /// harmless, for at most one request timeout.
    pub(crate) async fn ask_any<R: Request>(
        &self,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        let (_, response) = self.ask_until(request, |_| false, Vec::new()).await?;
        Ok(response)
    }

    /// Like [`Self::ask_any`], but also retries temporary errors inside the response. Brokers in
    /// `last` are asked after the others. Also returns the broker that responded.
    pub(crate) async fn ask_until<R: Request>(
        &self,
        request: &R,
        refused: impl Fn(&R::Response) -> bool,
        last: Vec<NodeId>,
    ) -> Result<(NodeId, R::Response), RequestError> {
        need_runtime()?;
        let mut attempts = Attempts::new(self, R::API, last);
        loop {
            let result = match attempts.connection().await {
                Ok(connection) => {
                    let response = connection.call(request, attempts.time_limit()).await;
                    response.map(|response| (connection.node_id(), response))
                }
                Err(error) => Err(error.into()),
            };
            if !attempts.goes_on(result.as_ref().map(|(_, response)| refused(response))) {
                return result.map_err(|last| attempts.failure(last));
            }
        }
    }

    /// Time limit for one broker. A request that another broker can answer is not worth a long
    /// wait.
    fn wait_timeout(&self, api: Api) -> Duration {
        if api.repeat() == Repeat::Freely && self.brokers.has_several() {
            self.request_timeout
                .min(ANY_BROKER_TIMEOUT.max(self.request_timeout / 10))
        } else {
            self.request_timeout
        }
    }

    /// The topic, from the cache or from a broker.
    pub(crate) async fn topic(&self, name: &TopicName) -> Result<Arc<Topic>, LookupError> {
        match self.metadata.topic(name.as_str()) {
            Some(topic) => Ok(topic),
            None => self.refresh(name, None).await,
        }
    }

    /// The topic as it is now. Unlike a refresh, this never takes the response to a request that was sent before the call.
    pub(crate) async fn present_topic(&self, name: &TopicName) -> Result<Arc<Topic>, LookupError> {
        self.look_up(name.as_str()).await?;
        self.metadata
            .topic(name.as_str())
            .ok_or(LookupError::Unknown)
    }

    /// Metadata of a topic that is newer than what the cache has now.
    pub(crate) fn refresh_cached<'a>(
        &'a self,
        name: &'a TopicName,
    ) -> BoxFuture<'a, Result<Arc<Topic>, LookupError>> {
        let cached = self.metadata.topic(name.as_str());
        self.refresh(name, cached.map(|topic| topic.generation))
    }

    /// Requests the topic's metadata again, unless another task has done so since generation
    /// `seen`.
    pub(crate) fn refresh<'a>(
        &'a self,
        name: &'a TopicName,
        seen: Option<u64>,
    ) -> BoxFuture<'a, Result<Arc<Topic>, LookupError>> {
        Box::pin(async move {
            need_runtime().map_err(RequestError::from)?;
            // During an outage each look-up takes a request timeout, which must not add up for those that wait in line.
            let asking = timeout(self.request_timeout, self.metadata.asking.lock()).await;
            let asking =
                asking.map_err(|_| self.no_response(Api::Metadata, self.request_timeout))?;
            if let Some(topic) = self.metadata.topic(name.as_str())
                && seen.is_none_or(|seen| topic.generation > seen)
            {
                return Ok(topic);
            }
            let before = self.metadata.topic(name.as_str());
            let last = self.brokers.asked_in_vain();
            let (node, _) = self.look_up_at(name.as_str(), last).await?;
            let after = self.metadata.topic(name.as_str());
            let both = before.as_ref().zip(after.as_ref());
            let was_news = both.is_none_or(|(a, b)| a.id != b.id || a.partitions != b.partitions);
            self.brokers.note_response(node, was_news);
            drop(asking);
            after.ok_or(LookupError::Unknown)
        })
    }

    /// The error of a caller that has waited this long for a request that it shares with others.
    pub(crate) fn no_response(&self, api: Api, after: Duration) -> RequestError {
        let timed_out =
            || RequestError::of_call(Arc::from("the cluster"), api, CallFault::TimedOut(after));
        self.brokers.outage().map_or_else(timed_out, Into::into)
    }

    /// Requests the topic's metadata and stores it. If a broker does not know the topic, the
    /// controller decides: other brokers may not know a new topic yet.
    pub(crate) async fn look_up(&self, name: &str) -> Result<MetadataResponse, RequestError> {
        let (_, response) = self.look_up_at(name, Vec::new()).await?;
        Ok(response)
    }

    /// Like [`Self::look_up`]. Brokers in `last` are asked after the others. Also returns the
    /// broker that responded.
    fn look_up_at<'a>(
        &'a self,
        name: &'a str,
        last: Vec<NodeId>,
    ) -> BoxFuture<'a, Result<(NodeId, MetadataResponse), RequestError>> {
        Box::pin(async move {
            let request = Metadata::request(name);
            let (node, mut response) = self.ask_for_metadata(&request, last).await?;
            let unknown = |response: &MetadataResponse| {
                let mut topics = response.topics.iter();
                topics.any(|topic| topic.error == ErrorCode::UnknownTopicOrPartition)
            };
            self.take_over_addresses(&response);
            if let Some(controller) = response.controller.filter(|controller| *controller != node)
                && unknown(&response)
                && let Ok(last_word) = self
                    .ask_within(controller, &request, self.wait_timeout(Api::Metadata))
                    .await
            {
                response = last_word;
            }
            self.take_over(&response);
            Ok((node, response))
        })
    }

    /// Requests the metadata of several topics, or of all, and stores it.
    pub(crate) fn look_up_topics(
        &self,
        topics: Option<Vec<String>>,
    ) -> BoxFuture<'_, Result<MetadataResponse, RequestError>> {
        Box::pin(async move {
            let request = MetadataRequest { topics };
            let (_, response) = self.ask_for_metadata(&request, Vec::new()).await?;
            self.take_over(&response);
            Ok(response)
        })
    }

    /// Stores metadata from another request.
    pub(crate) fn take_over(&self, response: &MetadataResponse) {
        self.take_over_addresses(response);
        self.metadata.apply(response);
    }

    pub(crate) fn take_over_addresses(&self, response: &MetadataResponse) {
        let brokers = response.brokers.iter();
        self.brokers
            .set_addresses(brokers.map(|broker| (broker.node_id, address_of(broker))));
    }
}

/// The attempts of a request that any broker can answer: the part of [`ClientCore::ask_until`] that is not generic.
struct Attempts<'a> {
    core: &'a ClientCore,
    api: Api,
    avoid: Vec<NodeId>,
    deadline: Instant,
    failures: u32,
    /// The number of attempts that have reached their time limit.
    timeouts: u32,
    pause: Option<Duration>,
    /// The failure of an attempt that may have made a change.
    doubt: Option<RequestError>,
}

impl<'a> Attempts<'a> {
    fn new(core: &'a ClientCore, api: Api, avoid: Vec<NodeId>) -> Self {
        Self {
            core,
            api,
            avoid,
            deadline: Instant::now() + core.request_timeout,
            failures: 0,
            timeouts: 0,
            pause: None,
            doubt: None,
        }
    }

    /// Waits for the next attempt, and chooses its broker.
    fn connection(&mut self) -> BoxFuture<'_, Result<Arc<Connection>, ConnectError>> {
        Box::pin(async move {
            if let Some(pause) = self.pause {
                tokio::time::sleep(pause).await;
            }
            if self.failures == 0
                && self.api.answered_by() == AnsweredBy::Controller
                && self.api.repeat() != Repeat::Freely
            {
                // The only seed may be the controller, and die during the change.
                let seed = self.core.brokers.any(&self.avoid).await?;
                self.core.learn_brokers(&seed).await;
            }
            let mut connection = self.core.brokers.any(&self.avoid).await?;
            if self.avoid.contains(&connection.node_id())
                && self.api != Api::Metadata
                && self.core.learn_brokers(&connection).await
            {
                connection = self.core.brokers.any(&self.avoid).await?;
            }
            if self.avoid.contains(&connection.node_id()) {
                // All brokers were asked.
                self.avoid.clear();
            }
            self.avoid.push(connection.node_id());
            Ok(connection)
        })
    }

    /// The time for the response to the present attempt.
    fn time_limit(&self) -> Duration {
        let left = self.deadline.saturating_duration_since(Instant::now());
        lengthened(self.core.wait_timeout(self.api), self.timeouts, left)
    }

    /// The error of the whole request. It must not say that nothing was changed if an earlier attempt is in doubt.
    fn failure(&mut self, last: RequestError) -> RequestError {
        let doubt = self
            .doubt
            .take()
            .filter(|_| leaves_doubt(last.broker_code()));
        doubt.unwrap_or(last)
    }

    /// Whether another attempt follows. `Ok(true)` stands for a response with a temporary error.
    fn goes_on(&mut self, outcome: Result<bool, &RequestError>) -> bool {
        if let Err(error) = outcome
            && error.may_have_committed()
            && self.api.repeat() == Repeat::Harmless
        {
            self.doubt = Some(error.clone());
        }
        self.failures += 1;
        self.timeouts += u32::from(outcome.is_err_and(RequestError::is_timed_out));
        let pause = *self.pause.insert(self.core.backoff.wait(self.failures));
        let may_repeat = self.api.repeat() != Repeat::Never;
        Instant::now() + pause < self.deadline
            && outcome.unwrap_or_else(|error| {
                error.is_retriable() && (may_repeat || !error.may_have_committed())
            })
    }
}

/// The time limit of an attempt doubles with each one that has timed out, within the time that is `left`. Otherwise a response
/// that takes every broker a little longer than the `first` limit would never arrive.
fn lengthened(first: Duration, timeouts: u32, left: Duration) -> Duration {
    let doubled = first.saturating_mul(2_u32.saturating_pow(timeouts));
    doubled.min(left).max(first)
}

/// The address of a broker, to connect to.
pub(crate) fn address_of(broker: &BrokerEndpoint) -> Arc<str> {
    address(&broker.host, broker.port)
}

/// `HOST:PORT`, with brackets around an IPv6 address.
pub(crate) fn address(host: &str, port: u16) -> Arc<str> {
    match host.contains(':') {
        true => format!("[{host}]:{port}").into(),
        false => format!("{host}:{port}").into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_limit_of_an_attempt_doubles_within_the_time_that_is_left() {
        let seconds = Duration::from_secs;
        let cases = [(0, 30), (1, 27), (2, 21), (3, 9), (4, 1), (99, 30)];
        let limits = cases.map(|(timeouts, left)| lengthened(seconds(3), timeouts, seconds(left)));
        assert_eq!(limits, [3, 6, 12, 9, 3, 30].map(seconds));
    }
}
