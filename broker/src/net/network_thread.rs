//! A network thread: a single-threaded runtime that serves a part of the connections.
//!
//! A connection stays on one thread, so reading, appending and responding need no hand-over between
//! cores: a wake-up across cores costs more than an append.

mod wake_queue;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;
use std::time::Duration;

use highwater_config::{BrokerConfig, Switch};
use highwater_transport::{Activity, Pending, build_runtime};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};

use self::wake_queue::WakeQueue;
use crate::net::connection::{self, Dialect};
use crate::net::connection_limits::Slot;
use crate::resources::machine::cores;
use crate::resources::spawn::{self, NETWORK_BLOCKING_THREADS, RequestClass, WorkerPool};
use crate::shared::Shared;

/// Maximum number of connections that wait for their thread.
const HANDOVERS_MAX: usize = 1024;

/// Time limit for blocking work when the thread stops.
const BLOCKING_WORK_MAX: Duration = Duration::from_secs(5);

/// How long the thread waits awake for the next request (`network.spin`).
const SPIN: Duration = Duration::from_micros(50);

/// Shorter than the usual long poll of followers and consumers, which is 500 ms.
const NEAR_TIMER: Duration = Duration::from_millis(250);

type Handover = (std::net::TcpStream, SocketAddr, Dialect, Slot);

/// A running network thread.
#[derive(Debug)]
pub(crate) struct NetworkThread {
    connections: mpsc::Sender<(Handover, Arc<()>)>,
    /// Every connection holds a clone, so the number of references counts them.
    open: Arc<()>,
    thread: JoinHandle<()>,
}

impl NetworkThread {
    /// How many threads a broker has. In a cluster it leaves one core to its fetchers. With two cores, producers and followers
    /// then share a thread, which saves two wake-ups for each append.
    pub(crate) fn count(config: &BrokerConfig, cores: usize) -> usize {
        config.network.threads.unwrap_or(own_cores(config, cores))
    }

    /// Starts a thread that serves connections until `stop` is cancelled.
    pub(crate) fn start(
        index: usize,
        shared: Arc<Shared>,
        stop: CancellationToken,
    ) -> io::Result<Self> {
        // Full worker pools and consumers' cold reads together must leave threads for followers. Threads start only on demand.
        let for_requests = RequestClass::COUNT * WorkerPool::threads_max();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder
            .enable_all()
            .max_blocking_threads(NETWORK_BLOCKING_THREADS + for_requests)
            .thread_name(format!("hw-net-{index}-block"));
        let runtime = build_runtime(&mut builder, 0)?;
        shared
            .membership
            .peer_leases
            .add_network_thread(runtime.handle().clone());
        let (connections, mut accepted) = mpsc::channel(HANDOVERS_MAX);
        let builder = std::thread::Builder::new().name(format!("hw-net-{index}"));
        let thread = builder.spawn(move || {
            runtime.block_on(serve_all(&shared, &mut accepted, &stop));
            // Ends the remaining connections. A read that hangs on a failing disk must not
            // prevent the broker from stopping.
            runtime.shutdown_timeout(BLOCKING_WORK_MAX);
        })?;
        Ok(Self {
            connections,
            open: Arc::default(),
            thread,
        })
    }

    pub(crate) fn open_connections(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }

    /// Passes a connection to the thread. If the thread is overloaded, the connection is closed,
    /// and the client tries again.
    pub(crate) fn serve(&self, handover: Handover) {
        let (_, address, ..) = handover;
        let open = Arc::clone(&self.open);
        if self.connections.try_send((handover, open)).is_err() {
            debug!(%address, "connection closed: the network thread is overloaded");
        }
    }

    /// Waits for the end of the thread, after `stop` was cancelled.
    pub(crate) fn join(self) {
        drop(self.connections);
        if self.thread.join().is_err() {
            error!("a network thread panicked");
        }
    }
}

/// The cores besides the one that fetchers need in a cluster; at least one.
fn own_cores(config: &BrokerConfig, cores: usize) -> usize {
    cores - usize::from(cores > 1 && config.seeds.len() > 1)
}

/// Starts a task for each connection that is handed over, until `stop` is cancelled.
async fn serve_all(
    shared: &Arc<Shared>,
    accepted: &mut mpsc::Receiver<(Handover, Arc<()>)>,
    stop: &CancellationToken,
) {
    let (wake_queue, activity) = (WakeQueue::new(), Arc::<Activity>::default());
    tokio::spawn(Arc::clone(&wake_queue).run());
    let turns = Arc::new(Notify::new());
    spawn::here(keep_near_timer(Arc::clone(&turns)));
    if shared.config.network.spin == Switch::On && own_cores(&shared.config, cores()) > 1 {
        let activity = Arc::clone(&activity);
        tokio::spawn(async move { activity.spin(SPIN).await });
    }
    loop {
        let handover = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            handover = accepted.recv() => handover,
        };
        let Some(((stream, address, dialect, slot), open)) = handover else {
            break;
        };
        match TcpStream::from_std(stream) {
            Ok(stream) => {
                let (shared, turns) = (Arc::clone(shared), Arc::clone(&turns));
                let (wake_queue, activity) = (Arc::clone(&wake_queue), Arc::clone(&activity));
                tokio::spawn(async move {
                    let is_consumer = AtomicBool::new(false);
                    let (stalls, mut latest) = (Arc::clone(shared.metrics.stalls()), "handshake");
                    let mut served =
                        pin!(serve(shared, stream, address, dialect, slot, &is_consumer));
                    let noted = pin!(poll_fn(|context| {
                        activity.note();
                        turns.notify_one();
                        stalls.time_poll(&mut latest, || served.as_mut().poll(context))
                    }));
                    wake_queue.relay(noted, &is_consumer).await;
                    drop(open);
                });
            }
            Err(error) => debug!(%address, %error, "connection lost"),
        }
    }
}

/// Keeps a timer pending while connections have turns. tokio wakes the thread for a new timer that is due before all others,
/// even if the thread has set it itself. So each long poll would cost a write to the eventfd and another `epoll_wait`.
async fn keep_near_timer(turns: Arc<Notify>) {
    loop {
        turns.notified().await;
        tokio::time::sleep(NEAR_TIMER).await;
    }
}

async fn serve(
    shared: Arc<Shared>,
    stream: TcpStream,
    address: SocketAddr,
    dialect: Dialect,
    slot: Slot,
    is_consumer: &AtomicBool,
) {
    let own = Arc::clone(&shared);
    let mut served = pin!(connection::serve(
        own,
        stream,
        address,
        dialect,
        &slot,
        is_consumer
    ));
    let Some(close) = slot.pending().map(Pending::close) else {
        return served.await;
    };
    tokio::select! {
        () = &mut served => {}
        () = close.cancelled() => {
            debug!(%address, "connection closed: too many connections, and it is not a broker's");
            shared.metrics.connection_refused();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_threads_default_to_cores_minus_one_if_several_seeds_are_configured() {
        let counts = |config: &_| [1, 2, 8].map(|cores| NetworkThread::count(config, cores));
        let mut config = BrokerConfig::default();
        assert_eq!(counts(&config), [1, 2, 8]);
        config.seeds = vec!["a:1".to_owned(), "b:1".to_owned()];
        assert_eq!(counts(&config), [1, 1, 7]);
        config.network.threads = Some(2);
        assert_eq!(counts(&config), [2; 3]);
    }
}
