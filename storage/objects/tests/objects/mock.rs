//! A server on loopback that answers from a script.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::{KEYS, options};
use highwater_objects::{Options, Store};

pub(super) type Respond = dyn Fn(&str) -> String + Send + Sync;

#[derive(Clone)]
pub(super) enum Reply {
    /// Sends this, and waits for the next request. With less than a whole response, that is a stall.
    Send(String),
    /// Sends this, and closes the connection.
    Cut(String),
    /// Sends this with 20 ms between its bytes.
    Drip(String),
    /// A body without end, after this status.
    Endless(u16),
    /// Accepts a CONNECT, and relays the connection to this address.
    Tunnel(String),
    /// Sends what this makes of the whole request.
    Computed(Arc<Respond>),
}

/// `headers` has a line end after each.
pub(super) fn respond(status: u16, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} X\r\netag: \"e\"\r\ncontent-length: {length}\r\n{headers}\r\n{body}")
}

pub(super) fn ok(body: &str) -> Reply {
    Reply::Send(respond(200, "", body))
}

pub(super) struct Mock {
    pub(super) endpoint: String,
    /// It begins again after its end.
    script: Vec<Reply>,
    /// The head of each request, with the number of its connection.
    pub(super) requests: Mutex<Vec<(usize, String)>>,
}

impl Mock {
    pub(super) async fn start(script: &[Reply], tls: Option<TlsAcceptor>) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let mock = Arc::new(Self {
            endpoint: format!("{scheme}://{}", listener.local_addr().unwrap()),
            script: script.to_vec(),
            requests: Mutex::default(),
        });
        let shared = Arc::clone(&mock);
        tokio::spawn(async move {
            for number in 0..usize::MAX {
                let (socket, _) = listener.accept().await.unwrap();
                let (mock, tls) = (Arc::clone(&shared), tls.clone());
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => mock.serve(number, tls.accept(socket).await?).await,
                        None => mock.serve(number, socket).await,
                    }
                });
            }
        });
        mock
    }

    pub(super) fn address(&self) -> &str {
        self.endpoint.rsplit('/').next().unwrap()
    }

    /// `s3://b/p` on this server.
    pub(super) fn store(&self, change: impl FnOnce(&mut Options)) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let mut options = options(dir.path(), KEYS);
        options.endpoint = Some(self.endpoint.clone());
        change(&mut options);
        Store::open("s3://b/p/", &options).unwrap()
    }

    fn reply_to(&self, connection: usize, head: String) -> &Reply {
        let mut requests = self.requests.lock();
        requests.push((connection, head));
        &self.script[(requests.len() - 1) % self.script.len()]
    }

    async fn serve(
        &self,
        number: usize,
        stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                if stream.read_line(&mut head).await? == 0 {
                    return Ok(());
                }
            }
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |text| text.parse().unwrap())];
            stream.read_exact(&mut body).await?;
            match self.reply_to(number, head.clone()) {
                Reply::Computed(respond) => {
                    let text = respond(&format!("{head}{}", String::from_utf8_lossy(&body)));
                    stream.write_all(text.as_bytes()).await?;
                }
                Reply::Tunnel(address) => {
                    let mut server = TcpStream::connect(address.as_str()).await?;
                    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                    return tokio::io::copy_bidirectional(&mut stream, &mut server)
                        .await
                        .map(drop);
                }
                Reply::Send(text) => stream.write_all(text.as_bytes()).await?,
                Reply::Cut(text) => return stream.write_all(text.as_bytes()).await,
                Reply::Drip(text) => {
                    for byte in text.bytes() {
                        stream.write_u8(byte).await?;
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                }
                Reply::Endless(status) => {
                    let head = format!("HTTP/1.1 {status} X\r\n\r\n");
                    stream.write_all(head.as_bytes()).await?;
                    tokio::io::copy(&mut tokio::io::repeat(b' '), &mut stream).await?;
                }
            }
            stream.flush().await?;
        }
    }
}
