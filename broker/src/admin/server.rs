//! Accepts connections to one of the HTTP listeners, and limits their number (`net/connection_limits.rs`), size and time.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use futures_util::TryFutureExt;
use highwater_config::AdminConfig;
use highwater_schemas::rest::Failure;
use highwater_transport::TimedStream;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::produce::{self, Gateway, Session};
use super::routes;
use super::schemas::Registry;
use super::slots::Slots;
use super::tls_listener::TlsListener;
use super::{AdminBackend, AdminError, Visitor};
use crate::auth::certificates::Certificates;
use crate::net::port::ReservedPort;

/// Maximum size of a request head.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// Maximum number of header fields in a request.
const HEADERS_MAX: usize = 64;
/// Receive and send buffer of a connection. The head must fit into it.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// Pause after a failed accept, which means that file descriptors or memory ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time limit for the head of a request, which fits into one packet.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that requests in flight have to complete when the server stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// What a server answers.
pub(crate) enum Site {
    Admin(Router),
    Schemas(Arc<Registry>),
    Produce(Arc<Gateway>),
}

/// A [`Site`], with what it keeps for one connection.
#[derive(Clone)]
enum Opened {
    Admin(Router),
    Schemas(Arc<Registry>),
    Produce(Arc<Session>),
}

impl Site {
    pub(crate) fn admin(backend: Arc<dyn AdminBackend>, config: &AdminConfig, at: IpAddr) -> Self {
        Self::Admin(routes::router(backend, config, at))
    }

    fn open(&self, address: IpAddr) -> Opened {
        match self {
            Self::Admin(router) => Opened::Admin(router.clone()),
            Self::Schemas(registry) => Opened::Schemas(Arc::clone(registry)),
            Self::Produce(gateway) => {
                Opened::Produce(Arc::new(Session::open(Arc::clone(gateway), address)))
            }
        }
    }
}

impl Opened {
    async fn serve(
        self,
        mut request: Request<Incoming>,
        (visitor, admitted): (Visitor, Result<(), AdminError>),
        has_slot: impl Future<Output = bool>,
        timeout: Duration,
    ) -> Result<Response, !> {
        match self {
            Self::Admin(router) => {
                let is_health_check = routes::is_health_check(request.uri().path());
                if !is_health_check && let Err(refused) = admitted {
                    return Ok(refused.into_response());
                }
                if !is_health_check && !has_slot.await {
                    return Ok(routes::no_free_slot());
                }
                request.extensions_mut().insert(visitor);
                TowerToHyperService::new(router).call(request).await
            }
            Self::Schemas(registry) => {
                let admitted = admit(visitor, admitted, has_slot).await;
                let request = request.map(Body::new);
                Ok(registry.serve(request, admitted, timeout).await)
            }
            Self::Produce(session) => {
                let has_slot = async { session.take_turn(timeout).await && has_slot.await };
                let admitted = admit(visitor, admitted, has_slot).await;
                let request = request.map(Body::new);
                Ok(Box::pin(produce::serve(&session, request, admitted, timeout)).await)
            }
        }
    }
}

/// Whether the connection of an application may make a request.
async fn admit(
    visitor: Visitor,
    admitted: Result<(), AdminError>,
    has_slot: impl Future<Output = bool>,
) -> Result<Visitor, Failure> {
    match admitted {
        Ok(()) if has_slot.await => Ok(visitor),
        Ok(()) => Err(Failure::new(50301, "too many connections; try again")),
        Err(refused) => Err(refused.into()),
    }
}

/// A [`Site`], listening.
#[derive(Debug)]
pub(crate) struct AdminServer {
    address: SocketAddr,
    stop: CancellationToken,
    running: JoinHandle<()>,
}

impl AdminServer {
    /// Serves the connections of a port on the current runtime, whenever the port is open.
    pub(crate) fn start(
        port: Arc<ReservedPort>,
        site: Site,
        config: &AdminConfig,
        certificates: Option<Arc<Certificates>>,
    ) -> Self {
        let address = port.address();
        let acceptor = Acceptor {
            port,
            site,
            slots: Slots::new(config.connections_max),
            timeout: config.request_timeout,
            certificates,
            stop: CancellationToken::new(),
        };
        let stop = acceptor.stop.clone();
        let running = tokio::spawn(acceptor.run());
        Self {
            address,
            stop,
            running,
        }
    }

    /// The address on which it listens.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting, gives requests in flight a short time to complete, and closes all
    /// connections.
    pub(crate) async fn shutdown(mut self) {
        self.stop.cancel();
        // An error means that the task panicked, so it has ended, too.
        let _ = (&mut self.running).await;
    }
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        self.stop.cancel();
        self.running.abort();
    }
}

struct Acceptor {
    port: Arc<ReservedPort>,
    site: Site,
    slots: Arc<Slots>,
    certificates: Option<Arc<Certificates>>,
    timeout: Duration,
    stop: CancellationToken,
}

impl Acceptor {
    async fn run(self) {
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                () = self.stop.cancelled() => break,
                accepted = self.accept() => accepted,
            };
            // Remove ended connections. Open ones are limited by the slots and the pending
            // connections.
            while connections.try_join_next().is_some() {}
            match accepted {
                Ok((stream, address)) => {
                    if let Some(connection) = self.connection(stream, address) {
                        connections.spawn(connection);
                    }
                    // Read its request before accepting the next connection. In a burst, pending
                    // connections with health checks would otherwise be closed unread.
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    warn!(%error, "cannot accept an admin connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        self.port.close();
        let all = async { while connections.join_next().await.is_some() {} };
        if tokio::time::timeout(STOP_TIMEOUT, all).await.is_err() {
            let left = connections.len();
            debug!(left, "admin connections did not finish and are closed");
            connections.shutdown().await;
        }
    }

    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, address) = poll_fn(|context| self.port.poll_accept(context)).await?;
        stream.set_nodelay(true)?;
        Ok((stream, address))
    }

    fn connection(
        &self,
        stream: TcpStream,
        address: SocketAddr,
    ) -> Option<impl Future<Output = ()> + Send + 'static> {
        let (stop, timeout) = (self.stop.clone(), self.timeout);
        let (slot, close) = self.slots.register(address.ip())?;
        let slots = Arc::clone(&self.slots);
        let port = Arc::clone(&self.port);
        let site = self.site.open(address.ip());
        let certificates = self.certificates.clone();
        let opening = TlsListener::open(stream, address, certificates, Arc::clone(&slot));
        let serve = move |tls_listener: &TlsListener, request: Request<Incoming>| {
            let (slots, slot) = (Arc::clone(&slots), Arc::clone(&slot));
            let has_slot = async move { slots.take(&slot, timeout).await };
            let caller = (tls_listener.visitor.clone(), tls_listener.admit());
            let port = Arc::clone(&port);
            let served = site.clone().serve(request, caller, has_slot, timeout);
            served.map_ok(move |mut response| {
                // A client that kept its connection would never try another broker.
                if !port.is_open() {
                    let close = HeaderValue::from_static("close");
                    response.headers_mut().insert(header::CONNECTION, close);
                }
                response
            })
        };
        Some(async move {
            let (stream, tls_listener) = tokio::select! {
                biased;
                opened = tokio::time::timeout(timeout.min(HEAD_TIMEOUT), opening) => match opened {
                    Ok(Some(opened)) => opened,
                    Ok(None) | Err(_) => return,
                },
                () = stop.cancelled() => return,
                () = close.cancelled() => return,
            };
            let service = service_fn(move |request| serve(&tls_listener, request));
            let stream = TokioIo::new(TimedStream::new(stream, timeout));
            let mut connection = pin!(
                http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(timeout.min(HEAD_TIMEOUT))
                    .max_header_size(HEAD_BYTES_MAX)
                    .max_headers(HEADERS_MAX)
                    .max_buf_size(BUFFER_BYTES_MAX)
                    // A client that closes its side after the request still gets the response.
                    .half_close(true)
                    .serve_connection(stream, service)
            );
            let served = tokio::select! {
                served = connection.as_mut() => served,
                () = stop.cancelled() => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
                () = close.cancelled() => {
                    debug!("idle admin connection closed to admit a new one");
                    return;
                }
            };
            if let Err(error) = served {
                debug!(%error, "admin connection ended");
            }
        })
    }
}
