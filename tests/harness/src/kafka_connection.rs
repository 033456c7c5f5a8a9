//! A client of Kafka's protocol that sends what a test wants.

use std::fmt::Debug;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use highwater_client::ClientTls;
use highwater_kafka::api::Request;
use highwater_kafka::client::Connection;
use rustls::{ClientConnection, StreamOwned};

/// Time limit for every response.
const TIMEOUT: Duration = Duration::from_secs(60);

trait Stream: Read + Write + Debug + Send {}

impl<T: Read + Write + Debug + Send> Stream for T {}

/// A connection to a Kafka listener.
#[derive(Debug)]
pub struct KafkaConnection {
    stream: TcpStream,
    connection: Connection<Box<dyn Stream>>,
}

impl KafkaConnection {
    /// Connects.
    #[must_use]
    pub fn open(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("the broker listens");
        let limited = stream.set_read_timeout(Some(TIMEOUT));
        limited.expect("the time is not zero");
        let shared = stream.try_clone().expect("a file descriptor");
        let connection = Connection::<Box<dyn Stream>>::new(Box::new(shared));
        let connection = Self { stream, connection };
        match crate::secured::client_tls() {
            Some(tls) => connection.with_tls(&tls),
            None => connection,
        }
    }

    /// Uses TLS, whose handshake is part of the first request.
    #[must_use]
    pub fn with_tls(self, tls: &ClientTls) -> Self {
        let host = self.stream.peer_addr().expect("it is connected").ip();
        self.with_tls_to(&host.to_string(), tls)
    }

    /// The same with a broker whose certificate names this host instead of its address.
    #[must_use]
    pub fn with_tls_to(mut self, host: &str, tls: &ClientTls) -> Self {
        let host = host.to_owned().try_into().expect("the name of a host");
        let tls = ClientConnection::new(tls.config(), host).expect("a usable configuration");
        let shared = self.stream.try_clone().expect("a file descriptor");
        self.connection = Connection::new(Box::new(StreamOwned::new(tls, shared)));
        self
    }

    /// Sends a request.
    pub fn send<R: Request>(&mut self, request: &R, version: i16) {
        let sent = self.connection.send(request, version, "test");
        sent.expect("the broker reads");
    }

    /// Sends bytes as they are.
    pub fn write(&mut self, bytes: &[u8]) {
        self.connection.write(bytes).expect("the broker reads");
    }

    /// The next response, which must belong to the oldest request without one.
    ///
    /// # Panics
    /// If it does not, or does not come.
    pub fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        self.connection.receive::<R>(version).expect("a response")
    }

    /// Sends a request and waits for its response.
    pub fn ask<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        self.send(request, version);
        self.receive::<R>(version)
    }

    /// The next frame without its length; `None` if the broker has closed the connection.
    ///
    /// # Panics
    /// If the broker neither responds nor closes it in time.
    pub fn frame(&mut self) -> Option<Bytes> {
        let frame = self.connection.frame();
        let kind = frame.as_ref().err().map(std::io::Error::kind);
        let is_silent = matches!(kind, Some(ErrorKind::WouldBlock | ErrorKind::TimedOut));
        assert!(!is_silent, "the broker neither responds nor closes");
        frame.ok()
    }
}
