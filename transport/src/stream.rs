//! The byte stream of a connection, in both directions.
//!
//! The other modules use only [`Incoming`] and [`Outgoing`], and do not know whether the bytes are encrypted.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::TlsConnector;

use crate::encryption::Encryption;
use crate::platform;

/// The kernel closes a connection when sent bytes are not acknowledged for this long.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(10);

/// The kernel probes an idle connection after this long.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(30);

/// The bytes from the broker.
#[derive(Debug)]
pub(crate) struct Incoming(OwnedReadHalf, Option<Arc<Encryption>>);

/// The bytes to the broker.
#[derive(Debug)]
pub(crate) struct Outgoing(OwnedWriteHalf, Option<Arc<Encryption>>);

/// The certificates of the other end, its own first; none without TLS.
pub(crate) type Chain = Vec<CertificateDer<'static>>;

pub(crate) async fn open_socket(at: SocketAddr) -> io::Result<TcpStream> {
    TcpStream::connect(at).await
}

/// Makes a stream of a socket to `HOST:PORT`. The kernel does not give it up before `silence_max`.
pub(crate) async fn start(
    stream: TcpStream,
    address: &str,
    tls: Option<Arc<ClientConfig>>,
    silence_max: Duration,
) -> io::Result<(Incoming, Outgoing, Chain)> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(&stream);
    platform::limit_unacknowledged(&socket, UNACKNOWLEDGED_MAX.max(silence_max));
    // Best effort: the time limits of requests detect a dead peer too, but later.
    let _ = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_AFTER));
    let (stream, encryption, chain) = match tls {
        None => (stream, None, Vec::new()),
        Some(config) => {
            let connecting = TlsConnector::from(config).connect(host_of(address)?, stream);
            let (stream, tls) = connecting.await?.into_inner();
            let chain = tls.peer_certificates().unwrap_or_default().to_vec();
            (stream, Some(Arc::new(Encryption::new(tls))), chain)
        }
    };
    let (incoming, outgoing) = stream.into_split();
    let incoming = Incoming(incoming, encryption.clone());
    Ok((incoming, Outgoing(outgoing, encryption), chain))
}

fn host_of(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

impl AsyncRead for Incoming {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut *self {
            Self(socket, None) => Pin::new(socket).poll_read(cx, buffer),
            Self(socket, Some(encryption)) => encryption.poll_read(socket, cx, buffer),
        }
    }
}

impl Outgoing {
    /// Writes as many bytes as the socket accepts without waiting; [`io::ErrorKind::WouldBlock`] if
    /// there is no capacity. The next call must then begin with the same bytes.
    #[inline]
    pub(crate) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.1 {
            None => self.0.try_write_vectored(slices),
            Some(encryption) => encryption.try_write(self.0.as_ref(), slices, || Ok(())),
        }
    }

    /// Writes a whole frame. Must be called before any other write.
    pub(crate) async fn write_all(&self, frame: Vec<Bytes>) -> io::Result<()> {
        for mut slice in frame {
            while !slice.is_empty() {
                self.writable().await?;
                match self.try_write(&[IoSlice::new(&slice)]) {
                    Ok(written) => slice.advance(written),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Waits until the socket may accept bytes.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.0.writable().await
    }
}
