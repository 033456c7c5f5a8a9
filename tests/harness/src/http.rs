//! The HTTP client of the tests. Every request has a connection of its own.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use highwater_client::ClientTls;
use hyper::body::Body as _;
use hyper::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, HeaderValue};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::secured::client_tls;

/// No response takes this long unless its server hangs. The slowest are those of a browser's driver.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The header of a request with JSON.
pub const JSON: (&str, &str) = ("content-type", "application/json");

/// A whole response.
#[derive(Debug)]
pub struct Response {
    /// The status.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: String,
}

/// Sends a request such as `GET /metrics` to `HOST:PORT`, without TLS. `Host` is `localhost` unless `headers` has one.
///
/// # Errors
/// If the connection fails, or there is no whole response in time.
pub fn request(
    address: &str,
    line: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> io::Result<Response> {
    block_on(send(address, None, line, headers, body))
}

/// Sends a GET request to an admin endpoint, with TLS if the [switch](crate::secured) is on. Returns the status and the
/// body.
///
/// # Panics
/// When there is no response.
pub async fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let response = get_from(address, path, "localhost").await;
    response.expect("the broker answers")
}

/// Like [`get`], with this `Host`.
///
/// # Errors
/// If the connection fails, or there is no whole response in time.
pub fn get_blocking(address: SocketAddr, path: &str, host: &str) -> io::Result<(u16, String)> {
    block_on(get_from(address, path, host))
}

/// The value of a metric, by its name and labels after `highwater_`; `None` if the broker does not have it.
///
/// # Panics
/// When there is no response, or the value is not a `T`.
pub async fn metric<T: std::str::FromStr>(admin: SocketAddr, name: &str) -> Option<T> {
    let (_, text) = get(admin, "/metrics").await;
    let start = format!("highwater_{name} ");
    let value = text.lines().find_map(|line| line.strip_prefix(&start))?;
    let parsed = value.parse();
    Some(parsed.unwrap_or_else(|_| panic!("{name} is {value}")))
}

async fn get_from(address: SocketAddr, path: &str, host: &str) -> io::Result<(u16, String)> {
    let (address, line) = (address.to_string(), format!("GET {path}"));
    let response = send(&address, client_tls(), &line, &[("host", host)], "").await?;
    Ok((response.status, response.body))
}

/// Runs on another thread, because the caller's may be in a runtime.
fn block_on<T: Send>(future: impl Future<Output = io::Result<T>> + Send) -> io::Result<T> {
    let run = || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build()?.block_on(future)
    };
    std::thread::scope(|scope| scope.spawn(run).join()).expect("the client does not panic")
}

async fn send(
    address: &str,
    tls: Option<ClientTls>,
    line: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> io::Result<Response> {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let request = Request::builder().method(method).uri(path);
    let mut request = request.header(CONNECTION, "close");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let mut request = request.body(body.to_owned()).map_err(io::Error::other)?;
    if request.method() != Method::GET {
        let length = body.len().into();
        request.headers_mut().insert(CONTENT_LENGTH, length);
    }
    let host = request.headers_mut().entry(HOST);
    host.or_insert(HeaderValue::from_static("localhost"));
    let exchanged = async {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let response = match tls {
            Some(tls) => {
                let host = stream.peer_addr()?.ip().into();
                let stream = TlsConnector::from(tls.config()).connect(host, stream);
                exchange(stream.await?, request).await
            }
            None => exchange(stream, request).await,
        };
        response.map_err(io::Error::other)
    };
    tokio::time::timeout(TIMEOUT, exchanged).await?
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<String>,
) -> hyper::Result<Response> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await?;
    tokio::spawn(connection);
    let (head, mut frames) = sender.send_request(request).await?.into_parts();
    let mut body = Vec::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut frames).poll_frame(context)).await {
        body.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    Ok(Response {
        status: head.status.as_u16(),
        headers: head.headers,
        body: String::from_utf8(body).expect("the body is text"),
    })
}
