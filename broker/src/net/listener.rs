//! Accepting connections and dealing them out to the network threads.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;
use tracing::{debug, warn};

use crate::net::connection::Dialect;
use crate::net::connection_limits::Slots;
use crate::net::network_thread::NetworkThread;
use crate::net::port::ReservedPort;
use crate::resources::seldom::Seldom;
use crate::shared::Shared;

/// Pause after a failed accept, which means that file descriptors or memory ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The kernel closes a connection if the client accepts no data for this time. Short responses wait in the
/// kernel's buffer, where the connection's task does not notice that they are not read.
const UNREAD_MAX: Duration = Duration::from_secs(60);

/// A port, and the protocol of its connections.
pub(crate) type Door = (Arc<ReservedPort>, Dialect);

/// Accepts until shutdown begins.
pub(crate) async fn accept(
    shared: Arc<Shared>,
    doors: Vec<Door>,
    threads: Vec<NetworkThread>,
) -> Vec<NetworkThread> {
    let slots = Slots::new(&shared);
    let warning = Seldom::<10>::default();
    let mut turn = 0;
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.draining.cancelled() => return threads,
            accepted = next(&doors) => accepted,
        };
        let (stream, address, dialect) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                if warning.is_due() {
                    warn!(%error, "cannot accept a connection");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(slot) = slots.take(address.ip(), &dialect) else {
            debug!(%address, "connection refused: too many connections, in total or from this address");
            shared.metrics.connection_refused();
            continue;
        };
        match prepare(stream) {
            Ok(stream) => {
                let is_kafka = matches!(dialect, Dialect::Kafka(_));
                turn = next_thread(turn, threads.len(), is_kafka, |at| {
                    threads[at].open_connections()
                });
                threads[turn].serve((stream, address, dialect, slot));
            }
            Err(error) => debug!(%address, %error, "connection lost while it was accepted"),
        }
    }
}

/// The thread with the fewest connections; in a tie, the next one after `last`. But Kafka's clients open one connection for
/// metadata and then one for records, so with strict turns half of an even number of threads would stay idle.
fn next_thread(
    last: usize,
    threads: usize,
    is_kafka: bool,
    connections: impl Fn(usize) -> usize,
) -> usize {
    let repeats = is_kafka && threads.is_multiple_of(2);
    let first = last + usize::from(!repeats);
    let order = (first..first + threads).map(|at| at % threads);
    order.min_by_key(|at| connections(*at)).unwrap_or(last)
}

/// The next connection at any door.
///
/// Cancel safety: no connection is lost.
async fn next(doors: &[Door]) -> io::Result<(TcpStream, SocketAddr, Dialect)> {
    poll_fn(|context| {
        for (port, dialect) in doors {
            if let Poll::Ready(accepted) = port.poll_accept(context) {
                let (stream, address) = accepted?;
                return Poll::Ready(Ok((stream, address, dialect.clone())));
            }
        }
        Poll::Pending
    })
    .await
}

fn prepare(stream: TcpStream) -> io::Result<std::net::TcpStream> {
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_user_timeout(Some(UNREAD_MAX))?;
    stream.into_std()
}

#[cfg(test)]
mod tests {
    #[test]
    fn network_threads_get_equal_load_when_idle_and_busy_connections_arrive_alternately() {
        for threads in 1..9 {
            let (mut open, mut busy, mut last) = (vec![0; threads], vec![0; threads], 0);
            for connection in 0..2 * threads {
                last = super::next_thread(last, threads, true, |at| open[at]);
                open[last] += 1;
                busy[last] += connection % 2;
            }
            assert_eq!(busy, vec![1; threads]);
        }
        assert_eq!(super::next_thread(1, 4, false, |at| [4, 1, 4, 1][at]), 3);
    }
}
