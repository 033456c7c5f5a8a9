//! The connections of a client, one per broker. They are opened at the first use, and again after a
//! failure.

use std::collections::{HashMap, HashSet, VecDeque};
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::ids::{ClusterId, NodeId};
use highwater_transport::{Connection, Dialer, Holds, OnSilence, names};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::debug;

use crate::counters::Tally;
use crate::error::ConnectError;
use crate::outages::Outages;
use crate::retry::Backoff;
use crate::runtimes::{has_ended, need_runtime};

/// The next address is tried in parallel if the first one has not responded within this time.
const HEAD_START: Duration = Duration::from_millis(250);

/// Time limit for connecting to another broker while there is one that could be asked again.
const OTHERS_TIMEOUT: Duration = Duration::from_millis(500);

/// One connection per broker.
#[derive(Debug)]
pub(crate) struct Brokers {
    seeds: Vec<Arc<str>>,
    pub(crate) dialer: Dialer,
    backoff: Backoff,
    /// The cluster id of the first broker that responded. All others must have the same.
    cluster: Arc<RwLock<Option<ClusterId>>>,
    slots: Mutex<HashMap<NodeId, Arc<Slot>>>,
    /// The broker that responded last to a request that any broker can answer. By staying with one
    /// broker, a client sees its own changes.
    favourite: Mutex<Option<NodeId>>,
    asked_in_vain: Mutex<WithoutNews>,
    /// Stays empty unless the client waits for quotas.
    pub(crate) holds: Arc<Holds>,
    pub(crate) waits_for_quotas: bool,
    /// Time for the first look-up of a name, besides that of the attempt. One silent name server costs 5 s.
    pub(crate) look_up_timeout: Option<Duration>,
    pub(crate) outages: Arc<Outages>,
    pub(crate) tally: Arc<Tally>,
    /// The runtime of all connections while it lasts, if that runs by itself. Otherwise each runs where it was opened.
    pub(crate) runtime: Option<Handle>,
}

/// Brokers that had no newer leader when the metadata was requested again. Perhaps there is none
/// yet. But these brokers may also be cut off from the others and never learn of a new leader, so
/// others have to be asked, too.
#[derive(Debug, Default)]
struct WithoutNews {
    nodes: Vec<NodeId>,
}

impl WithoutNews {
    /// A newer leader ends the search. When all brokers were asked, it starts again.
    fn note(&mut self, from: NodeId, was_news: bool) {
        if was_news || self.nodes.contains(&from) {
            self.nodes.clear();
        }
        if !was_news {
            self.nodes.push(from);
        }
    }
}

/// The connection of one broker.
#[derive(Debug, Default)]
struct Slot {
    current: RwLock<Option<Arc<Connection>>>,
    /// The broker's address, according to the metadata.
    address: Mutex<Option<Arc<str>>>,
    /// Locked while connecting, so that all callers wait for the same attempt.
    attempts: tokio::sync::Mutex<Attempts>,
}

#[derive(Debug, Default)]
struct Attempts {
    failures: u32,
    not_before: Option<Instant>,
}

impl Slot {
    fn live(&self) -> Option<Arc<Connection>> {
        let current = self.current.read();
        current.as_ref().filter(|there| there.is_live()).cloned()
    }
}

impl Brokers {
    pub(crate) fn new(seeds: Vec<Arc<str>>, dialer: Dialer, backoff: Backoff) -> Self {
        Self {
            seeds,
            cluster: Arc::new(RwLock::new(dialer.cluster_id)),
            dialer,
            backoff,
            slots: Mutex::default(),
            favourite: Mutex::default(),
            asked_in_vain: Mutex::default(),
            holds: Arc::default(),
            waits_for_quotas: false,
            look_up_timeout: None,
            outages: Arc::default(),
            tally: Arc::default(),
            runtime: None,
        }
    }

    /// Further connections to the same cluster, on another runtime.
    pub(crate) fn twin(&self, runtime: Handle, on_silence: OnSilence) -> Self {
        let mut dialer = self.dialer.clone();
        dialer.on_silence = Some(on_silence);
        dialer.spins = false;
        Self {
            cluster: Arc::clone(&self.cluster),
            holds: Arc::clone(&self.holds),
            waits_for_quotas: self.waits_for_quotas,
            look_up_timeout: self.look_up_timeout,
            outages: Arc::clone(&self.outages),
            tally: Arc::clone(&self.tally),
            runtime: Some(runtime),
            ..Self::new(self.seeds.clone(), dialer, self.backoff)
        }
    }

    /// Stores the address of a broker, unless it has one.
    pub(crate) fn adopt_address(&self, node: NodeId, address: Arc<str>) {
        self.slot(node).address.lock().get_or_insert(address);
    }

    /// Takes over the addresses of brokers for which there is none yet.
    pub(crate) fn adopt_addresses(&self, other: &Self) {
        let slots = other.slots.lock().clone();
        for (node, slot) in slots {
            let address = slot.address.lock().clone();
            if let Some(address) = address {
                self.adopt_address(node, address);
            }
        }
    }

    /// With `holds`, the connections add to it the time for which quotas hold them back.
    pub(crate) fn with_holds(mut self, holds: Option<Arc<Holds>>) -> Self {
        self.waits_for_quotas = holds.is_some();
        self.holds = holds.unwrap_or_default();
        self
    }

    /// Records a broker's response to a repeated metadata request.
    pub(crate) fn note_response(&self, from: NodeId, was_news: bool) {
        self.asked_in_vain.lock().note(from, was_news);
    }

    /// The brokers that should be asked for leaders after all others.
    pub(crate) fn asked_in_vain(&self) -> Vec<NodeId> {
        self.asked_in_vain.lock().nodes.clone()
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        *self.cluster.read()
    }

    fn slot(&self, node: NodeId) -> Arc<Slot> {
        Arc::clone(self.slots.lock().entry(node).or_default())
    }

    /// The broker's connection, if it is open.
    pub(crate) fn live(&self, node: NodeId) -> Option<Arc<Connection>> {
        let slot = self.slots.lock().get(&node).cloned()?;
        slot.live()
    }

    /// Whether any connection is open.
    pub(crate) fn has_live(&self) -> bool {
        self.slots.lock().values().any(|slot| slot.live().is_some())
    }

    /// The temporary failure that keeps the client from all brokers, if no connection is open.
    pub(crate) fn outage(&self) -> Option<ConnectError> {
        let last = self.outages.last_failure();
        last.filter(|error| error.is_retriable() && !self.has_live())
    }

    /// Whether more than one broker is known.
    pub(crate) fn has_several(&self) -> bool {
        self.slots.lock().len() > 1
    }

    /// An open connection, to none of `avoid`.
    pub(crate) fn live_besides(&self, avoid: &[NodeId]) -> Option<Arc<Connection>> {
        let favourite = *self.favourite.lock();
        let slots = self.slots.lock();
        let first = favourite.and_then(|node| slots.get_key_value(&node));
        let all = first.into_iter().chain(slots.iter());
        let mut others = all.filter(|(node, _)| !avoid.contains(node));
        others.find_map(|(_, slot)| slot.live())
    }

    /// Stores the addresses of the brokers. Brokers that are no longer in the list are forgotten
    /// when their connection has ended.
    pub(crate) fn set_addresses(&self, brokers: impl Iterator<Item = (NodeId, Arc<str>)>) {
        let mut named = HashSet::new();
        for (node, address) in brokers {
            self.set_address(node, address);
            named.insert(node);
        }
        if named.is_empty() {
            // The broker does not even know itself, so its response is ignored.
            return;
        }
        let mut slots = self.slots.lock();
        slots.retain(|node, slot| named.contains(node) || slot.live().is_some());
    }

    /// Stores the address of one broker.
    pub(crate) fn set_address(&self, node: NodeId, address: Arc<str>) {
        *self.slot(node).address.lock() = Some(address);
    }

    /// Returns the broker's connection, and opens one if necessary. After failed attempts it waits
    /// for the backoff.
    ///
    /// Cancel safe: an attempt in progress is aborted.
    pub(crate) fn connection(
        &self,
        node: NodeId,
    ) -> BoxFuture<'_, Result<Arc<Connection>, ConnectError>> {
        Box::pin(async move {
            let slot = self.slot(node);
            if let Some(connection) = slot.live() {
                return Ok(connection);
            }
            let mut attempts = slot.attempts.lock().await;
            if let Some(connection) = slot.live() {
                return Ok(connection);
            }
            if let Some(not_before) = attempts.not_before {
                sleep_until(not_before).await;
            }
            let result = self.connect_to(node, &slot).await;
            match &result {
                Ok(_) => *attempts = Attempts::default(),
                Err(error) => {
                    attempts.failures += 1;
                    let wait = self.backoff.wait(attempts.failures);
                    attempts.not_before = Some(Instant::now() + wait);
                    debug!(%node, %error, failures = attempts.failures, "cannot connect");
                }
            }
            result
        })
    }

    /// Tries the broker's known address, then the seeds: one of them may be the same broker under
    /// an address that this client can reach.
    async fn connect_to(&self, node: NodeId, slot: &Slot) -> Result<Arc<Connection>, ConnectError> {
        let advertised = slot.address.lock().clone();
        let mut first_error = None;
        let others = self.seeds_besides(advertised.as_ref());
        for address in advertised.clone().into_iter().chain(others) {
            let expected = (advertised.as_ref() == Some(&address)).then_some(node);
            match self.open(&address, expected).await {
                Ok(connection) if connection.node_id() == node => return Ok(self.keep(connection)),
                Ok(connection) => {
                    // Another broker than expected. Keep the connection for later.
                    self.keep(connection);
                }
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }
        Err(first_error.unwrap_or(ConnectError::UnknownBroker { node_id: node }))
    }

    /// The seeds to which there is no connection yet, without `besides`.
    fn seeds_besides(&self, besides: Option<&Arc<str>>) -> Vec<Arc<str>> {
        let slots = self.slots.lock();
        let live = slots.values().filter_map(|slot| slot.live());
        let taken: HashSet<Arc<str>> = live.map(|live| Arc::clone(live.address())).collect();
        drop(slots);
        let is_other = |seed: &&Arc<str>| Some(*seed) != besides && !taken.contains(*seed);
        self.seeds.iter().filter(is_other).cloned().collect()
    }

    /// Returns any connection: an open one, otherwise one to the first seed or known broker that
    /// responds. Brokers in `avoid` come last.
    ///
    /// Cancel safe: an attempt in progress is aborted.
    pub(crate) fn any<'a>(
        &'a self,
        avoid: &'a [NodeId],
    ) -> BoxFuture<'a, Result<Arc<Connection>, ConnectError>> {
        Box::pin(async move {
            if let Some(connection) = self.live_besides(avoid) {
                return Ok(self.prefer(connection));
            }
            need_runtime()?;
            let mut addresses = self.seeds_besides(None);
            for (node, slot) in &*self.slots.lock() {
                let address = slot.address.lock().clone();
                if let Some(address) = address
                    && slot.live().is_none()
                    && !avoid.contains(node)
                    && !addresses.contains(&address)
                {
                    addresses.push(address);
                }
            }
            let connection = self.open_or_stay(addresses).await?;
            if avoid.contains(&connection.node_id())
                && let Some(other) = self.live_besides(avoid)
            {
                // Another task has connected to it meanwhile.
                return Ok(self.prefer(other));
            }
            Ok(connection)
        })
    }

    /// Opens a connection to one of `addresses`, or returns an open one if that fails or is slow.
    /// Without an open one, all seeds are tried first.
    async fn open_or_stay(
        &self,
        mut addresses: Vec<Arc<str>>,
    ) -> Result<Arc<Connection>, ConnectError> {
        let Some(avoided) = self.live_besides(&[]) else {
            // The list lacks the seeds whose connections have ended since it was made. An empty
            // one would give `NoSeeds`, which callers do not retry.
            addresses.retain(|address| !self.seeds.contains(address));
            let all = self.seeds.iter().cloned().chain(addresses).collect();
            let connection = self.open_first(all, false).await?;
            return Ok(self.prefer(self.keep(connection)));
        };
        match timeout(OTHERS_TIMEOUT, self.open_first(addresses, true)).await {
            Ok(Ok(connection)) => Ok(self.prefer(self.keep(connection))),
            Ok(Err(_)) | Err(_) => Ok(avoided),
        }
    }

    /// Requests that any broker can answer go to this one from now on.
    pub(crate) fn prefer(&self, connection: Arc<Connection>) -> Arc<Connection> {
        *self.favourite.lock() = Some(connection.node_id());
        connection
    }

    /// Opens a connection to the first address that responds. The next address is tried as soon as
    /// one fails, and in parallel to slow ones. With `wants_another`, a broker that has an open connection does not count: a seed
    /// may be a second name of the very broker that is to be avoided.
    async fn open_first(
        &self,
        addresses: Vec<Arc<str>>,
        wants_another: bool,
    ) -> Result<Connection, ConnectError> {
        type Attempt<'a> = BoxFuture<'a, (usize, Result<Connection, ConnectError>)>;
        let mut waiting: VecDeque<(usize, Arc<str>)> = addresses.into_iter().enumerate().collect();
        let mut running: Vec<Attempt<'_>> = Vec::new();
        let mut errors: Vec<(usize, ConnectError)> = Vec::new();
        loop {
            if let Some((place, address)) = waiting.pop_front() {
                running.push(Box::pin(
                    async move { (place, self.open(&address, None).await) },
                ));
            } else if running.is_empty() {
                let first = errors.into_iter().min_by_key(|(place, _)| *place);
                return Err(first.map_or(ConnectError::NoSeeds, |(_, error)| error));
            }
            let any_done = poll_fn(|cx| {
                for (index, attempt) in running.iter_mut().enumerate() {
                    if let Poll::Ready(done) = attempt.as_mut().poll(cx) {
                        return Poll::Ready((index, done));
                    }
                }
                Poll::Pending
            });
            let done = if waiting.is_empty() {
                Some(any_done.await)
            } else {
                timeout(HEAD_START, any_done).await.ok()
            };
            match done {
                Some((index, (_, Ok(connection)))) => {
                    if !wants_another || self.live(connection.node_id()).is_none() {
                        return Ok(connection);
                    }
                    drop(running.swap_remove(index));
                }
                Some((index, (place, Err(error)))) => {
                    drop(running.swap_remove(index));
                    errors.push((place, error));
                }
                None => {}
            }
        }
    }

    async fn open(
        &self,
        address: &Arc<str>,
        node: Option<NodeId>,
    ) -> Result<Connection, ConnectError> {
        let result = self.dial(address, node).await;
        match &result {
            Ok(_) => {
                self.tally.connections_opened.add(1);
                self.outages.on_connected(address);
            }
            Err(error) => {
                self.tally.connections_failed.add(1);
                self.outages.on_failure(address, error);
            }
        }
        result
    }

    async fn dial(
        &self,
        address: &Arc<str>,
        node: Option<NodeId>,
    ) -> Result<Connection, ConnectError> {
        if let Some(limit) = self.look_up_timeout
            && let Err(error) = names::resolve(address, limit).await
        {
            let (address, source) = (Arc::clone(address), Arc::new(error));
            return Err(ConnectError::Io { address, source });
        }
        let mut dialer = self.dialer.clone();
        dialer.cluster_id = self.cluster();
        let holds = self.waits_for_quotas.then(|| Arc::clone(&self.holds));
        let is_elsewhere =
            |runtime: &&Handle| Handle::current().id() != runtime.id() && !has_ended(runtime);
        let connection = match self.runtime.as_ref().filter(is_elsewhere) {
            None => dialer.open_to(address, node, holds).await?,
            Some(runtime) => {
                // The set aborts the attempt when it is dropped.
                let (mut attempt, to) = (JoinSet::new(), Arc::clone(address));
                attempt.spawn_on(
                    async move { dialer.open_to(&to, node, holds).await },
                    runtime,
                );
                let opened = attempt.join_next().await.and_then(Result::ok);
                opened.ok_or_else(|| ConnectError::Io {
                    address: Arc::clone(address),
                    source: Arc::new(io::Error::other("its runtime was shut down")),
                })??
            }
        };
        let mut cluster = self.cluster.write();
        let expected = *cluster.get_or_insert(connection.cluster_id());
        if expected != connection.cluster_id() {
            let address = Arc::clone(address);
            return Err(ConnectError::WrongCluster { address, expected });
        }
        Ok(connection)
    }

    /// Stores a new connection for its broker. An existing open connection takes precedence.
    fn keep(&self, connection: Connection) -> Arc<Connection> {
        let slot = self.slot(connection.node_id());
        let mut current = slot.current.write();
        match current.as_ref().filter(|there| there.is_live()) {
            Some(there) => Arc::clone(there),
            None => Arc::clone(current.insert(Arc::new(connection))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two brokers without a newer leader do not keep a client from asking others.
    #[test]
    fn metadata_refresh_tries_other_brokers_before_retrying_one_that_returned_nothing_new() {
        let [a, b, c] = [1, 2, 3].map(NodeId::new);
        let mut queried = WithoutNews::default();
        queried.note(a, false);
        queried.note(b, false);
        assert_eq!(queried.nodes, [a, b]);
        queried.note(c, true);
        assert_eq!(queried.nodes, []);
        queried.note(c, false);
        queried.note(b, false);
        queried.note(a, false);
        // No other broker was reachable.
        queried.note(c, false);
        assert_eq!(queried.nodes, [c]);
    }

    /// The only connection was open when `any` listed the addresses, so it listed none.
    #[tokio::test]
    async fn the_client_falls_back_to_bootstrap_addresses_when_its_only_connection_closes() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let seed: Arc<str> = silent.local_addr().unwrap().to_string().into();
        let dialer = Dialer {
            name: "test".into(),
            node_id: None,
            credentials: None,
            cluster_id: None,
            connect_timeout: Duration::from_millis(50),
            frame_bytes_max: 1 << 20,
            silence_max: Duration::from_secs(1),
            on_silence: None,
            spins: false,
            tls: None,
        };
        let brokers = Brokers::new(vec![Arc::clone(&seed)], dialer, Backoff::default());
        let error = brokers.open_or_stay(Vec::new()).await.unwrap_err();
        assert!(error.is_retriable(), "{error}");
        assert!(error.to_string().contains(&*seed), "{error}");
    }
}
