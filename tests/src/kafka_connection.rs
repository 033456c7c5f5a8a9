//! A client of Kafka's protocol that sends what a test wants.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use highwater_client::ClientTls;
use highwater_kafka::api::{Request, encode_request, read_response};
use rustls::{ClientConnection, Stream};

/// Time limit for every response.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to a Kafka listener.
#[derive(Debug)]
pub struct KafkaConnection {
    stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
    sent: i32,
    answered: i32,
}

impl KafkaConnection {
    /// Connects.
    #[must_use]
    pub fn open(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("the broker listens");
        stream
            .set_read_timeout(Some(TIMEOUT))
            .expect("the time is not zero");
        let connection = Self {
            stream,
            tls: None,
            sent: 0,
            answered: 0,
        };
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
        self.tls = Some(Box::new(tls));
        self
    }

    fn read_exact(&mut self, bytes: &mut [u8]) -> std::io::Result<()> {
        match &mut self.tls {
            Some(tls) => Stream::new(&mut **tls, &mut self.stream).read_exact(bytes),
            None => self.stream.read_exact(bytes),
        }
    }

    /// Sends a request.
    pub fn send<R: Request>(&mut self, request: &R, version: i16) {
        self.sent += 1;
        let frame = encode_request(request, version, self.sent, "test").concat();
        self.write(&frame);
    }

    /// Sends bytes as they are.
    pub fn write(&mut self, bytes: &[u8]) {
        let written = match &mut self.tls {
            Some(tls) => Stream::new(&mut **tls, &mut self.stream).write_all(bytes),
            None => self.stream.write_all(bytes),
        };
        written.expect("the broker reads");
    }

    /// The next response, which must belong to the oldest request without one.
    ///
    /// # Panics
    /// If it does not, or does not come.
    pub fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        self.answered += 1;
        let frame = self.frame().expect("a response");
        let (correlation_id, response) =
            read_response::<R>(frame, version, 1 << 20).expect("a response of this API");
        assert_eq!(
            correlation_id, self.answered,
            "responses have the order of the requests"
        );
        response
    }

    /// Sends a request and waits for its response.
    pub fn ask<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        self.send(request, version);
        self.receive::<R>(version)
    }

    /// The next frame without its length; `None` if the broker has closed the connection.
    pub fn frame(&mut self) -> Option<Bytes> {
        let mut length = [0; 4];
        self.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.read_exact(&mut frame).ok()?;
        Some(frame.into())
    }
}
