//! The product's HTTP client, and the transport of the library `object_store`: HTTP/1.1 with keep-alive, without redirections.
//!
//! Each response for the library is read to its end here. So it has a size limit, and the library's retries cover a body that is cut off.
//!
//! HTTP itself is hyper's. reqwest 0.13 does not let us wrap its sockets in [`Watched`], and its `read_timeout` runs from the start
//! of a request to the head of the response, so it would end a slow upload that still makes progress.

use std::error::Error as StdError;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_security::tls::{ClientTls, explain};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{CONTENT_RANGE, HOST, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::{Method, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::buffer::{Buffer, Expected, MAPPED_BYTES_MIN};
use crate::error::{Error, causes};
use crate::proxy::Route;
use crate::response::{self, PAGE_BYTES_MAX, Rejection, RequestKind};
use crate::stall::Watched;

/// For responses other than objects. The largest is a page of a listing.
const RESPONSE_BYTES_MAX: u64 = 8 << 20;

/// For requests without retries. Servers close idle connections after a few seconds, which a blocked runtime does not notice.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// The extension of a request for an object.
#[derive(Clone, Copy)]
pub(crate) struct BytesMax(pub(crate) u64);

/// The extension of a request that reads an object back. The body is compared, and not kept.
#[derive(Clone)]
pub(crate) struct Comparison {
    pub(crate) expected: Expected,
    pub(crate) is_same: Arc<AtomicBool>,
}

type Sender = SendRequest<HttpRequestBody>;

/// An [`Error`] is final, and a [`Rejection`] says whether it is. Anything else is a fault of the connection, and worth a retry.
pub(crate) type Fault = Box<dyn StdError + Send + Sync>;

/// With or without TLS, so that hyper's client is compiled once.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// An HTTP client without retries and redirections.
#[derive(Debug, Clone)]
pub struct Http {
    /// Replaced as a whole, so that no connection is used again once its authority may have lost our trust.
    pool: Arc<Mutex<Arc<Pool>>>,
    time_limit: Duration,
    route: Option<Arc<Route>>,
}

/// The trusted authorities, and the connections that were made with them.
#[derive(Debug)]
struct Pool {
    tls: Option<Arc<ClientConfig>>,
    /// The most recent is last.
    idle: Mutex<Vec<Idle>>,
}

#[derive(Debug)]
struct Idle {
    origin: String,
    sender: Sender,
    since: Instant,
}

impl Pool {
    fn take_idle(&self, origin: &str) -> Option<Sender> {
        let mut idle = self.idle.lock();
        let at = idle.iter().rposition(|one| one.origin == origin)?;
        Some(idle.remove(at).sender)
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.respond(RequestKind::of(&request), request).await
    }
}

fn for_library(origin: &str, fault: &Fault) -> HttpError {
    // `Request` is the kind that is retried for every method: all our requests can be repeated.
    let (kind, error) = match (
        fault.downcast_ref::<Rejection>(),
        fault.downcast_ref::<Error>(),
    ) {
        (Some(Rejection::Passing(error)), _) => (HttpErrorKind::Request, error.clone()),
        (Some(Rejection::Final(error)), _) | (None, Some(error)) => {
            (HttpErrorKind::Unknown, error.clone())
        }
        (None, None) => {
            let cause = causes(&**fault).last().map(ToString::to_string);
            let message = format!("{origin}: {}", cause.unwrap_or_default());
            (HttpErrorKind::Request, Error::Failed(message))
        }
    };
    HttpError::new(kind, error)
}

impl Http {
    /// The arguments are those of [`Options`](crate::Options).
    pub fn new(trust_file: Option<&Path>, time_limit: Duration) -> Result<Self, Error> {
        let tls = trust_file.map(|path| ClientTls::from_files(path, None));
        let tls = tls.transpose();
        let tls = tls.map_err(|error| Error::Invalid(format!("the trust file {error}")))?;
        Ok(Self::with_tls(tls.as_ref(), time_limit))
    }

    /// Without `tls`, HTTPS is refused. A connection fails when no byte moves for `time_limit`, which may be [`Duration::MAX`].
    pub fn with_tls(tls: Option<&ClientTls>, time_limit: Duration) -> Self {
        let pool = Pool {
            tls: tls.map(ClientTls::config),
            idle: Mutex::default(),
        };
        Self {
            pool: Arc::new(Mutex::new(Arc::new(pool))),
            time_limit,
            route: None,
        }
    }

    pub(crate) fn through(mut self, route: Option<Route>) -> Self {
        self.route = route.map(Arc::new);
        self
    }

    /// Replaces the authorities of this client and its clones, unless the file is refused.
    pub(crate) fn trust(&self, trust_file: Option<&Path>) -> Result<(), Error> {
        let pool = Self::new(trust_file, self.time_limit)?.pool();
        *self.pool.lock() = pool;
        Ok(())
    }

    fn pool(&self) -> Arc<Pool> {
        Arc::clone(&self.pool.lock())
    }

    fn route_to(&self, uri: &Uri) -> Option<&Route> {
        self.route.as_deref().filter(|route| route.carries(uri))
    }

    /// Sends a request over a connection of its own. Returns any status, and the first `bytes_max` of the body.
    ///
    /// Errors of the socket and of hyper keep their types, so that callers can word them.
    pub async fn send_once(
        &self,
        request: hyper::Request<()>,
        bytes_max: usize,
    ) -> Result<(StatusCode, Vec<u8>), Fault> {
        let mut request = request.map(|()| HttpRequestBody::empty());
        let uri = move_host_to_header(&mut request)?;
        let mut sender = self.new_sender(&uri).await?;
        let (head, mut body) = sender.send_request(request).await?.into_parts();
        let mut bytes = Vec::new();
        while bytes.len() < bytes_max
            && let Some(frame) = body.frame().await
        {
            bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        bytes.truncate(bytes_max);
        Ok((head.status, bytes))
    }

    /// A request to another service than a store. Returns the status, and a body of at most 32 MiB.
    pub async fn send(&self, mut request: hyper::Request<Bytes>) -> Result<(u16, Bytes), Fault> {
        self.pool()
            .idle
            .lock()
            .retain(|one| one.since.elapsed() < IDLE_MAX);
        request.extensions_mut().insert(BytesMax(32 << 20));
        let (head, body) = self
            .respond(None, request.map(Into::into))
            .await?
            .into_parts();
        Ok((head.status.as_u16(), body.bytes().await?))
    }

    async fn respond(
        &self,
        requested: Option<RequestKind>,
        request: HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let scheme = request.uri().scheme_str().unwrap_or_default();
        let origin = format!("{scheme}://{}", host_and_port(request.uri()));
        let response = self.exchange(&origin, requested, request).await;
        response.map_err(|fault| for_library(&origin, &fault))
    }

    async fn exchange(
        &self,
        origin: &str,
        requested: Option<RequestKind>,
        mut request: HttpRequest,
    ) -> Result<HttpResponse, Fault> {
        let uri = move_host_to_header(&mut request)?;
        // Plain HTTP needs no tunnel: the proxy takes the server from the request.
        if uri.scheme_str() == Some("http")
            && let Some(route) = self.route_to(&uri)
        {
            *request.uri_mut() = uri.clone();
            if let Some(login) = &route.login {
                request
                    .headers_mut()
                    .insert(PROXY_AUTHORIZATION, HeaderValue::from_str(login)?);
            }
        }
        let bytes_max = request.extensions().get::<BytesMax>().copied();
        let comparison = request.extensions_mut().remove::<Comparison>();
        let is_get = request.method() == Method::GET;

        let pool = self.pool();
        let mut sender = self.sender(&pool, origin, &uri).await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        if head.status.is_redirection() && requested.is_none() {
            let message =
                format!("{origin} redirects the request; check the region and the endpoint");
            return Err(Error::Failed(message).into());
        }
        // The library adds 1 to the end of a range without a check.
        let range = head
            .headers
            .get(CONTENT_RANGE)
            .and_then(|range| range.to_str().ok());
        if range.is_some_and(|range| range.contains(&u64::MAX.to_string())) {
            return Err(Error::bad_response().into());
        }
        let (bytes_max, excess) = match (bytes_max.filter(|_| head.status.is_success()), requested)
        {
            (Some(BytesMax(bytes)), Some(RequestKind::Range { .. })) => {
                (bytes, Error::range_ignored())
            }
            (Some(BytesMax(bytes)), _) => (bytes, Error::TooLarge),
            (None, _) => (RESPONSE_BYTES_MAX, Error::bad_response()),
        };
        let body = match comparison.filter(|_| head.status.is_success()) {
            Some(comparison) => compare(body, comparison).await?,
            None => read(body, bytes_max.max(PAGE_BYTES_MAX))
                .await?
                .ok_or_else(|| excess.clone())?,
        };
        let is_too_long = body.len() as u64 > bytes_max;
        let evaluated = match requested {
            Some(requested) => response::evaluate(requested, &head, body),
            None => Ok(body),
        };
        // After an error response, the server may not have read all of a request's body. A retry may find a better server on a new
        // connection.
        let is_reusable = match &evaluated {
            Ok(_) => head.status.is_success(),
            Err(Rejection::Final(_)) => is_get,
            Err(Rejection::Passing(_)) => false,
        };
        if is_reusable {
            pool.idle.lock().push(Idle {
                origin: origin.to_owned(),
                sender,
                since: Instant::now(),
            });
        }
        let body = evaluated?;
        if is_too_long {
            return Err(excess.into());
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    /// An idle connection that is still open, or else a new one.
    async fn sender(&self, pool: &Pool, origin: &str, uri: &Uri) -> Result<Sender, Fault> {
        while let Some(mut sender) = pool.take_idle(origin) {
            if sender.ready().await.is_ok() {
                return Ok(sender);
            }
        }
        self.new_sender(uri).await
    }

    async fn new_sender(&self, uri: &Uri) -> Result<Sender, Fault> {
        let stream = TokioIo::new(self.open(uri).await?);
        let mut builder = Builder::new();
        // Otherwise hyper copies each body into its own buffer.
        builder.writev(true);
        let (sender, connection) = builder.handshake::<_, HttpRequestBody>(stream).await?;
        // Its errors reach the request, and it ends with the sender.
        tokio::spawn(connection);
        Ok(sender)
    }

    async fn open(&self, uri: &Uri) -> Result<Box<dyn Stream>, Fault> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16();
        if uri.scheme_str() == Some("http") {
            let socket = match self.route_to(uri) {
                Some(route) => route.connect(self.time_limit).await?,
                None => Watched::connect(host, port.unwrap_or(80), self.time_limit).await?,
            };
            return Ok(Box::new(socket));
        }
        let pool = self.pool();
        let Some(tls) = &pool.tls else {
            return Err(Error::invalid("HTTPS needs a trust file, and there is none").into());
        };
        let name = ServerName::try_from(host.to_owned())?;
        let socket = match self.route_to(uri) {
            Some(route) => route.tunnel(uri, self.time_limit).await?,
            None => Watched::connect(host, port.unwrap_or(443), self.time_limit).await?,
        };
        let stream = TlsConnector::from(Arc::clone(tls))
            .connect(name, socket)
            .await;
        let stream = stream.map_err(|error| handshake_fault(host, error))?;
        Ok(Box::new(stream))
    }
}

/// Gives a request the form in which a server expects it. Returns the whole URI that it had.
fn move_host_to_header(request: &mut HttpRequest) -> Result<Uri, Fault> {
    let uri = request.uri().clone();
    *request.uri_mut() = uri
        .path_and_query()
        .cloned()
        .map(Uri::from)
        .unwrap_or_default();
    let headers = request.headers_mut();
    headers.insert(HOST, HeaderValue::from_str(&host_and_port(&uri))?);
    headers.insert(USER_AGENT, HeaderValue::from_static("highwater"));
    Ok(uri)
}

fn handshake_fault(host: &str, error: io::Error) -> Fault {
    let cause = error.get_ref();
    let words = match cause.and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(cause @ rustls::Error::InvalidCertificate(_)) => explain(cause),
        Some(cause) => cause.to_string(),
        None => return error.into(),
    };
    Error::Failed(format!("TLS with {host} fails: {words}")).into()
}

fn host_and_port(uri: &Uri) -> String {
    let host = uri.host().unwrap_or_default();
    match uri.port_u16() {
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    }
}

/// Returns the first bytes that differ, if any do, because they may be a gateway's page.
async fn compare(mut body: Incoming, mut with: Comparison) -> Result<Bytes, Fault> {
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        if !with.expected.take(&data) {
            // The connection can be used again if the rest is short enough to read.
            read(body, RESPONSE_BYTES_MAX)
                .await?
                .ok_or(Error::Differs)?;
            return Ok(data);
        }
    }
    with.is_same
        .store(with.expected.is_empty(), Ordering::Relaxed);
    Ok(Bytes::new())
}

/// `None` if the body has, or announces, more than `bytes_max`.
async fn read(mut body: Incoming, bytes_max: u64) -> hyper::Result<Option<Bytes>> {
    let announced = body.size_hint().lower();
    if (MAPPED_BYTES_MIN..=bytes_max).contains(&announced)
        && let Ok(mut buffer) = Buffer::take(announced)
    {
        let mut length = 0;
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            let Some(space) = buffer.as_mut().get_mut(length..length + data.len()) else {
                return Ok(None);
            };
            space.copy_from_slice(&data);
            length += data.len();
        }
        return Ok(Some(Bytes::from_owner(buffer).slice(..length)));
    }
    let mut bytes = Vec::new();
    if announced > bytes_max || bytes.try_reserve_exact(announced as usize).is_err() {
        return Ok(None);
    }
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        if (bytes.len() + data.len()) as u64 > bytes_max {
            return Ok(None);
        }
        bytes.extend_from_slice(&data);
    }
    Ok(Some(bytes.into()))
}
