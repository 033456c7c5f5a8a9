//! The bytes of a connection, in plain text or with TLS.
//!
//! Responses have slices of mapped segments. With plain text the kernel reads them, and a page that was dropped and cannot
//! be read again fails the write. With TLS this process reads them, and would get `SIGBUS`. So the pages of each piece are
//! loaded immediately before it is encrypted, which fails in the same way as the write.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use highwater_storage::FileRange;
use highwater_storage::io::map::load_pages;
use highwater_transport::ConnectionStage;
use highwater_transport::{CIPHERTEXT_BYTES_MAX, Encryption};
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
use tokio::io::{AsyncRead, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

use super::Dialect;
use crate::auth::caller::Caller;
use crate::auth::certificates::{Certificates, Credential};
use crate::net::connection_limits::Slot;
use crate::net::handshake::{self, Failure, Port};
use crate::shared::Shared;

/// Shorter slices are never mapped: the encoder copies them.
const MAPPED_BYTES_MIN: usize = highwater_protocol::codec::SHARE_BYTES_MIN;

/// A connection that is ready for its first request.
pub(super) struct Wire {
    pub(super) stream: TcpStream,
    /// On the heap, so that connections without TLS stay small.
    pub(super) encryption: Option<Box<Encryption>>,
    pub(super) credential: Option<Credential>,
}

impl Wire {
    /// Completes TLS if the connection begins with it. `None` if the connection has ended.
    pub(super) async fn open(
        shared: &Shared,
        stream: TcpStream,
        address: SocketAddr,
        dialect: &Dialect,
        slot: &Slot,
    ) -> Option<Self> {
        let Some(certificates) = &shared.security.certificates else {
            return Some(Self::plain(stream));
        };
        let opening = Self::secure(shared, certificates, stream, dialect, slot);
        let opening = tokio::time::timeout(shared.config.network.handshake_timeout, opening);
        // On the heap: the state of a handshake would otherwise be part of every open connection.
        let opening = Box::pin(opening);
        let opened = tokio::select! {
            biased;
            () = shared.draining.cancelled() => return None,
            opened = opening => opened.ok()?,
        };
        match opened {
            Ok(wire) => Some(wire),
            Err(Failure::Lost) => None,
            Err(Failure::Refused(reason)) => {
                shared.telemetry.foreign.note(address, &reason);
                None
            }
        }
    }

    async fn secure(
        shared: &Shared,
        certificates: &Certificates,
        stream: TcpStream,
        dialect: &Dialect,
        slot: &Slot,
    ) -> Result<Self, Failure> {
        let port = match dialect {
            Dialect::Brokers => Port::Brokers,
            Dialect::Native | Dialect::Kafka(_) => Port::Clients,
        };
        let reach = |stage| {
            if let Some(pending) = slot.pending() {
                pending.reach(stage);
            }
        };
        let is_tls = handshake::begins_with_tls(&stream, reach).await;
        if !is_tls.map_err(|_| Failure::Lost)? {
            if certificates.is_permissive && port == Port::Clients {
                // Others are counted at their Hello: brokers that ask their seeds are no clients.
                if matches!(dialect, Dialect::Kafka(_)) {
                    certificates.metrics.plain_text_connections.inc();
                }
                return Ok(Self::plain(stream));
            }
            if let Dialect::Kafka(listener) = dialect
                && shared.config.takes_plain_text_logins(listener)
            {
                return Ok(Self::plain(stream));
            }
            // Kafka's clients have no response that belongs to no request.
            if !matches!(dialect, Dialect::Kafka(_)) {
                handshake::refuse_plain_text(stream, port).await;
            }
            // While a cluster is being closed, that is how brokers find out what a port needs.
            if certificates.is_permissive {
                return Err(Failure::Lost);
            }
            certificates.metrics.handshake_failures.inc();
            let reason = "it uses plain text on a port that needs TLS";
            return Err(Failure::Refused(reason.to_owned()));
        }
        let _turn = slot.handshake_permit().await;
        let (stream, credential) = handshake::accept(certificates, stream, port).await?;
        reach(ConnectionStage::Encrypted);
        if let Some(shown) = &credential {
            let checked = shown.check_user(&shared.cluster.quorum.applied().image);
            if let Err(reason) = checked {
                shared.metrics.logins().failed.inc();
                if !matches!(dialect, Dialect::Kafka(_)) {
                    // Otherwise every handshake would reserve memory for this state.
                    Box::pin(handshake::refuse_certificate(stream, &reason)).await;
                }
                return Err(Failure::Refused(reason));
            }
        }
        let (stream, tls) = stream.into_inner();
        let encryption = Some(Box::new(Encryption::new(tls)));
        Ok(Self {
            stream,
            encryption,
            credential,
        })
    }

    const fn plain(stream: TcpStream) -> Self {
        Self {
            stream,
            encryption: None,
            credential: None,
        }
    }

    /// Whom the certificate of the other end names.
    pub(super) fn caller(&self) -> Caller {
        let credential = self.credential.as_ref();
        credential.map_or_else(Caller::default, Credential::caller)
    }
}

/// The halves of a connection, for one task.
pub(super) fn split<'a>(
    stream: &'a mut TcpStream,
    encryption: Option<&'a Encryption>,
) -> (SocketReader<'a>, SocketWriter<'a>) {
    let (read_half, socket) = stream.split();
    let reader = SocketReader {
        socket: read_half,
        encryption,
    };
    (reader, SocketWriter { socket, encryption })
}

/// The bytes from the client.
pub(super) struct SocketReader<'a> {
    pub(super) socket: ReadHalf<'a>,
    encryption: Option<&'a Encryption>,
}

impl AsyncRead for SocketReader<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.encryption {
            None => Pin::new(&mut self.socket).poll_read(context, buffer),
            Some(encryption) => encryption.poll_read(&mut self.socket, context, buffer),
        }
    }
}

/// The bytes to the client.
pub(super) struct SocketWriter<'a> {
    pub(super) socket: WriteHalf<'a>,
    encryption: Option<&'a Encryption>,
}

impl SocketWriter<'_> {
    /// Writes without waiting. After [`io::ErrorKind::WouldBlock`] the next call must begin with the same bytes.
    pub(super) fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.encryption {
            // `send` and `sendmsg` skip the checks of the file layer, through which `writev` goes.
            None => match slices {
                [only] => self.socket.try_write(only),
                _ => self.try_send(slices, SendFlags::empty()),
            },
            Some(encryption) => encryption.try_write(self.socket.as_ref(), slices, || load(slices)),
        }
    }

    /// Whether bytes can go from a file to the socket without passing through this process.
    pub(super) const fn sends_files(&self) -> bool {
        self.encryption.is_none()
    }

    /// Writes plain text that shares its packet with the bytes of a file, which must follow.
    pub(super) fn try_write_before_file(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.try_send(slices, SendFlags::MORE)
    }

    fn try_send(&self, slices: &[IoSlice<'_>], flags: SendFlags) -> io::Result<usize> {
        let socket = self.socket.as_ref();
        let flags = flags | SendFlags::NOSIGNAL;
        socket.try_io(Interest::WRITABLE, || {
            let mut control = SendAncillaryBuffer::default();
            Ok(sendmsg(socket, slices, &mut control, flags)?)
        })
    }

    /// Sends the last `bytes` of a range in plain text, as far as the socket accepts them now. `None` if the file cannot be
    /// opened.
    pub(super) fn try_send_file(
        &self,
        range: &FileRange,
        bytes: usize,
    ) -> io::Result<Option<usize>> {
        let socket = self.socket.as_ref();
        let mut position = range.end() - bytes as u64;
        socket.try_io(Interest::WRITABLE, || {
            let sent = range
                .open()
                .map(|file| rustix::fs::sendfile(socket, file, Some(&mut position), bytes));
            Ok(sent.transpose()?)
        })
    }

    /// Memory for ciphertext that waits for buffer space in the socket, in bytes.
    pub(super) fn held(&self) -> usize {
        self.encryption.map_or(0, Encryption::held)
    }
}

/// Loads the pages that the next write encrypts.
fn load(slices: &[IoSlice<'_>]) -> io::Result<()> {
    let mut left = CIPHERTEXT_BYTES_MAX;
    for (index, slice) in slices.iter().enumerate() {
        let piece = &slice[..slice.len().min(left)];
        // The first slice may be the rest of a longer one.
        if !piece.is_empty() && (slice.len() >= MAPPED_BYTES_MIN || index == 0) {
            load_pages(piece)?;
        }
        left -= piece.len();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use highwater_storage::io::map::Map;

    use super::*;

    /// A file that was cut below its map stands for a bad sector: both cause `SIGBUS`.
    #[test]
    fn an_unreadable_mmap_page_returns_an_error_instead_of_crashing_with_sigbus() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        let map = Map::of_finished_file(&file, 1 << 20).unwrap();
        let slices = |range| [IoSlice::new(b"header"), IoSlice::new(map.bytes(range))];
        load(&slices(100..1 << 20)).unwrap();
        file.set_len(256 << 10).unwrap();
        load(&slices(100..1 << 20)).expect("the lost pages are not part of this write");
        load(&slices(200 << 10..1 << 20)).unwrap_err();
        load(&[IoSlice::new(map.bytes(300_000..300_010))]).unwrap_err();
    }
}
