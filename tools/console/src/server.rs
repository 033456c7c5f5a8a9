//! Accepts connections, and limits their number, size and time.
//!
//! When all places are taken, a new connection closes the oldest one of the address that has the most. So a flood from one
//! address closes only its own connections, and a browser opens a closed one again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use highwater_security::failures::origin;
use highwater_security::tls::FIRST_BYTE;
use highwater_transport::{ConnectionStage, Pending, PendingConnections, TimedStream};
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::COOKIE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tracing::{debug, warn};

use crate::dispatch::{self, Peer, State};
use crate::owner;

/// Maximum size of a request head. It includes the cookies of all other servers on the same host.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// Receive and send buffer of a connection. The head must fit into it.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// Time limit for TLS, for the head of a request, and for an idle connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a write that the browser does not read.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failed accept, which means that file descriptors or memory ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves until the console stops. The connections end with the runtime.
pub(crate) async fn run(listener: TcpListener, state: Arc<State>) {
    let open = PendingConnections::new(state.options.connections_max.max(1));
    let sweeping = Arc::clone(&state);
    tokio::spawn(async move { sweeping.sweep().await });
    while let Some(accepted) = state.stop.run_until_cancelled(listener.accept()).await {
        let (stream, remote) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(%error, "the console cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if let Some(pending) = open.register(origin(remote.ip())) {
            let close = pending.close();
            let serving = serve(stream, remote, Arc::clone(&state), pending);
            tokio::spawn(close.run_until_cancelled_owned(serving));
        }
        // Read its request before the next accept. In a burst, connections would otherwise be closed unread.
        tokio::task::yield_now().await;
    }
}

async fn serve(stream: TcpStream, remote: SocketAddr, state: Arc<State>, pending: Pending) {
    let Ok(local) = stream.local_addr() else {
        return;
    };
    let Ok(Some(stream)) = timeout(HEAD_TIMEOUT, open(stream, &state, &pending)).await else {
        return;
    };
    let peer = Peer {
        address: remote.ip().to_canonical(),
        is_encrypted: matches!(stream, Either::Right(_)),
        owner: None,
    };
    let known_owner = Arc::new(OnceCell::<u32>::new());
    let service = service_fn(move |request: Request<Incoming>| {
        let (state, known_owner) = (Arc::clone(&state), Arc::clone(&known_owner));
        let has_session =
            request.headers().contains_key(COOKIE) || request.uri().path() == "/login";
        async move {
            let mut peer = peer;
            if has_session && peer.address.is_loopback() {
                let find = move || async move {
                    let found = spawn_blocking(move || owner::of(remote, local)).await;
                    found.ok().flatten().ok_or(())
                };
                peer.owner = known_owner.get_or_try_init(find).await.ok().copied();
            }
            Ok::<_, !>(dispatch::serve(state, peer, request.map(Body::new)).await)
        }
    });
    let stream = TokioIo::new(TimedStream::new(stream, WRITE_TIMEOUT));
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_header_size(HEAD_BYTES_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(stream, service);
    if let Err(error) = served.await {
        debug!(%error, %remote, "console connection ended");
    }
}

/// Completes TLS if the connection begins with it. `None` if the connection has ended.
async fn open(
    stream: TcpStream,
    state: &State,
    pending: &Pending,
) -> Option<Either<TcpStream, Box<TlsStream<TcpStream>>>> {
    stream.set_nodelay(true).ok()?;
    let mut first = [0];
    stream.peek(&mut first).await.ok()?;
    match &state.options.tls {
        Some(tls) if first[0] == FIRST_BYTE => {
            let config = tls.config(|error| {
                warn!(%error, "the console cannot use its new certificate files, and keeps the earlier ones");
            });
            pending.reach(ConnectionStage::Handshake);
            let stream = TlsAcceptor::from(config).accept(stream).await.ok()?;
            pending.reach(ConnectionStage::Encrypted);
            Some(Either::Right(Box::new(stream)))
        }
        _ => {
            pending.reach(ConnectionStage::Plain);
            Some(Either::Left(stream))
        }
    }
}
