//! The product's HTTP client, and the transport of the library `object_store`: HTTP/1.1 with keep-alive, without proxies and
//! redirections.
//!
//! Each answer for the library is read to its end here. So it has a size limit, and the library's retries cover a body that is cut off.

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
use hyper::header::{CONTENT_RANGE, HOST, HeaderValue, USER_AGENT};
use hyper::{StatusCode, Uri};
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
use crate::stall::Watched;

/// For answers other than objects. The largest is a page of a listing.
const ANSWER_BYTES_MAX: u64 = 8 << 20;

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

/// The extension of a request for a page of a listing.
#[derive(Clone, Copy)]
pub(crate) struct Page;

type Sender = SendRequest<HttpRequestBody>;

/// An [`Error`] is final. Anything else is a fault of the connection, and worth a retry.
type Fault = Box<dyn StdError + Send + Sync>;

/// With or without TLS, so that hyper's client is compiled once.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// An HTTP client without retries, proxies and redirections.
#[derive(Debug, Clone)]
pub struct Http {
    tls: Option<Arc<ClientConfig>>,
    patience: Duration,
    /// Connections with their origins and their last use, the most recent last.
    idle: Arc<Mutex<Vec<(String, Sender, Instant)>>>,
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let scheme = request.uri().scheme_str().unwrap_or_default();
        let origin = format!("{scheme}://{}", host_and_port(request.uri()));
        let response = self.exchange(&origin, request).await;
        response.map_err(|fault| match fault.downcast::<Error>() {
            Ok(error) => HttpError::new(HttpErrorKind::Unknown, *error),
            Err(fault) => {
                let cause = causes(&*fault).last().map(ToString::to_string);
                let message = format!("{origin}: {}", cause.unwrap_or_default());
                // The kind that is retried for every method: all our requests can be repeated.
                HttpError::new(HttpErrorKind::Request, Error::Failed(message))
            }
        })
    }
}

impl Http {
    /// The arguments are those of [`Options`](crate::Options).
    pub fn new(trust_file: Option<&Path>, patience: Duration) -> Result<Self, Error> {
        let tls = trust_file.map(|path| ClientTls::from_files(path, None));
        let tls = tls.transpose();
        let tls = tls.map_err(|error| Error::Invalid(format!("the trust file {error}")))?;
        Ok(Self::with_tls(tls.as_ref(), patience))
    }

    /// Without `tls`, HTTPS is refused. A connection fails when no byte moves for `patience`, which may be [`Duration::MAX`].
    pub fn with_tls(tls: Option<&ClientTls>, patience: Duration) -> Self {
        Self {
            tls: tls.map(ClientTls::config),
            patience,
            idle: Arc::default(),
        }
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
        self.idle.lock().retain(|(.., at)| at.elapsed() < IDLE_MAX);
        request.extensions_mut().insert(BytesMax(32 << 20));
        let (head, body) = self.call(request.map(Into::into)).await?.into_parts();
        Ok((head.status.as_u16(), body.bytes().await?))
    }

    async fn exchange(
        &self,
        origin: &str,
        mut request: HttpRequest,
    ) -> Result<HttpResponse, Fault> {
        let uri = move_host_to_header(&mut request)?;
        let bytes_max = request.extensions().get::<BytesMax>().copied();
        let is_page = request.extensions().get::<Page>().is_some();
        let comparison = request.extensions_mut().remove::<Comparison>();

        let mut sender = self.sender(origin, &uri).await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        if head.status.is_redirection() {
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
            return Err(Error::bad_answer().into());
        }
        let (bytes_max, excess) = match bytes_max {
            Some(BytesMax(bytes)) if head.status.is_success() => (bytes, Error::TooLarge),
            _ => (ANSWER_BYTES_MAX, Error::bad_answer()),
        };
        let body = match comparison.filter(|_| head.status.is_success()) {
            Some(comparison) => compare(body, comparison).await.map(|()| Bytes::new())?,
            None => read(body, bytes_max).await?.ok_or(excess)?,
        };
        let body = if is_page { escape_keys(&body) } else { body };
        // After a refusal, the server may not have read all of the request.
        if head.status.is_success() {
            self.idle
                .lock()
                .push((origin.to_owned(), sender, Instant::now()));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    fn take_idle(&self, origin: &str) -> Option<Sender> {
        let mut idle = self.idle.lock();
        let at = idle.iter().rposition(|(of, ..)| of == origin)?;
        Some(idle.remove(at).1)
    }

    /// An idle connection that is still open, or else a new one.
    async fn sender(&self, origin: &str, uri: &Uri) -> Result<Sender, Fault> {
        while let Some(mut sender) = self.take_idle(origin) {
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
            let socket = Watched::connect(host, port.unwrap_or(80), self.patience).await?;
            return Ok(Box::new(socket));
        }
        let Some(tls) = &self.tls else {
            return Err(Error::invalid("HTTPS needs a trust file, and there is none").into());
        };
        let name = ServerName::try_from(host.to_owned())?;
        let socket = Watched::connect(host, port.unwrap_or(443), self.patience).await?;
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

/// The library refuses a whole page if one key has a part that is empty, `.` or `..`, so such parts are percent-encoded.
fn escape_keys(page: &[u8]) -> Bytes {
    let mut escaped = String::with_capacity(page.len());
    for text in String::from_utf8_lossy(page).split_inclusive("<Key>") {
        let (key, rest) = text.split_at(text.find("</Key>").unwrap_or(0));
        for part in key.split_inclusive('/') {
            if matches!(part.trim_end_matches('/'), "" | "." | "..") {
                escaped.push_str(&part.replace('.', "%2E").replace('/', "%2F"));
            } else {
                escaped.push_str(part);
            }
        }
        escaped.push_str(rest);
    }
    escaped.into()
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

async fn compare(mut body: Incoming, mut with: Comparison) -> Result<(), Fault> {
    while let Some(frame) = body.frame().await {
        if !with.expected.take(&frame?.into_data().unwrap_or_default()) {
            // The connection can be used again if the rest is short enough to read.
            read(body, ANSWER_BYTES_MAX).await?.ok_or(Error::Differs)?;
            return Ok(());
        }
    }
    with.is_same
        .store(with.expected.is_empty(), Ordering::Relaxed);
    Ok(())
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
            let Some(room) = buffer.as_mut().get_mut(length..length + data.len()) else {
                return Ok(None);
            };
            room.copy_from_slice(&data);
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
