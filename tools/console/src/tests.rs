//! The console over HTTP, against real brokers.

mod guards;
mod http;
mod logins;
mod pages;
mod queues;
mod reading;
mod schemas;
mod shares;

use std::net::SocketAddr;

use axum::body::Body;
use axum::http::{HeaderMap, Request};
use bytes::Bytes;
use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
use highwater_client::{Client, NewTopic};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpStream;

use crate::{Cluster, Console, Options, address};

pub(crate) async fn one_broker() -> (EmbeddedBroker, Client) {
    let broker = EmbeddedBroker::start().await.unwrap();
    let client = Client::connect(broker.address().to_string()).await.unwrap();
    (broker, client)
}

pub(crate) async fn three_brokers() -> (EmbeddedCluster, Client) {
    let cluster = EmbeddedCluster::start(3).await.unwrap();
    let connecting = Client::builder().seeds(cluster.addresses()).connect();
    let client = connecting.await.unwrap();
    (cluster, client)
}

pub(crate) async fn create(client: &Client, topic: NewTopic) {
    client.admin().create_topic(topic).await.unwrap();
}

pub(crate) fn options() -> Options {
    Options::new(SocketAddr::from(([127, 0, 0, 1], 0)))
}

pub(crate) fn console_of(addresses: impl IntoIterator<Item = impl ToString>) -> Console {
    let seeds = addresses.into_iter().map(|at| at.to_string());
    console_with(options(), Cluster::open(seeds))
}

pub(crate) fn console_with(options: Options, cluster: Cluster) -> Console {
    let console = Console::start(options).unwrap();
    console.connect_to(cluster);
    console
}

/// Keeps one cookie, and does not follow redirections.
#[derive(Debug)]
pub(crate) struct Browser {
    address: SocketAddr,
    cookie: Mutex<Option<String>>,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Reply {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |value| value.to_str().unwrap())
    }
}

impl Browser {
    pub(crate) fn new(console: &Console) -> Self {
        Self {
            address: console.address(),
            cookie: Mutex::default(),
        }
    }

    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, &[("accept", "text/html")], "").await
    }

    /// The status of a request without headers and body, as a script sends it.
    pub(crate) async fn status(&self, method: &str, path: &str) -> u16 {
        self.send(method, path, &[], "").await.status
    }

    pub(crate) async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Reply {
        let field = |(name, value): &(&str, &str)| format!("{name}={}", address::encode(value));
        let body = crate::look::joined(fields.iter().map(field), "&");
        let headers = [("accept", "text/html")];
        self.send("POST", path, &headers, body).await
    }

    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Body>,
    ) -> Reply {
        let mut request = Request::builder().method(method).uri(path);
        let mut names = headers.iter().map(|(name, _)| name);
        if !names.any(|name| name.eq_ignore_ascii_case("host")) {
            request = request.header("host", self.address.to_string());
        }
        let cookie = self.cookie.lock().clone();
        let cookie = cookie.as_deref().map(|cookie| ("cookie", cookie));
        for (name, value) in headers.iter().copied().chain(cookie) {
            request = request.header(name, value);
        }
        let stream = TokioIo::new(TcpStream::connect(self.address).await.unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let request = request.body(body.into()).unwrap();
        let response = sender.send_request(request).await;
        let (head, body) = response.unwrap().into_parts();
        let body = axum::body::to_bytes(Body::new(body), usize::MAX).await;
        let reply = Reply {
            status: head.status.as_u16(),
            headers: head.headers,
            body: body.unwrap(),
        };
        if let Some((cookie, _)) = reply.header("set-cookie").split_once(';') {
            *self.cookie.lock() = Some(cookie.to_owned());
        }
        reply
    }
}
