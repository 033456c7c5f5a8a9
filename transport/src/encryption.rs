//! TLS after its handshake, for both ends of a connection. It behaves like the socket below it, so the code that reads and
//! writes frames is the same with and without it. rustls copies every received byte three times. These copies stay in
//! the cache and are cheap, except at the addresses that [`LEAD_BYTES`] and [`Feed::spacers`] avoid.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::hint::black_box;
use std::io::{self, BufRead, IoSlice, Write};
use std::pin::Pin;
use std::sync::Once;
use std::task::{Context, Poll, ready};

use highwater_security::tls::explain;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

use crate::buffers::LEAD_BYTES;
use crate::spacers::Feed;

/// Plain text that is encrypted for one write to the socket, in bytes. So it limits the ciphertext that a server holds
/// while its socket is full.
pub const CIPHERTEXT_BYTES_MAX: usize = 128 << 10;
/// The same for a client, which has few connections. With the headers of its records, this just fills four packets of 64 KiB.
const CLIENT_CIPHERTEXT_BYTES_MAX: usize = 255 << 10;

/// Size of a read from the socket: what the caller has capacity for, within these limits. rustls itself reads 4 KiB at a time.
const READ_BYTES_MIN: usize = 4 << 10;
const READ_BYTES_MAX: usize = 256 << 10;

/// Ciphertext costs its length, and plain text earns this many times its own, up to the maximum: enough for records of one
/// byte. Without it, records that carry nothing, such as updates of the key, would keep a read busy for ever.
const CREDIT_PER_BYTE: usize = 64;
const CREDIT_MAX: usize = 2 * READ_BYTES_MAX;

thread_local! {
    /// Ciphertext between a read and its decryption. It belongs to the thread, so idle connections have no such buffer.
    static RECEIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; LEAD_BYTES + READ_BYTES_MAX]);
}

/// The state of TLS on one socket. One task may read while another writes.
#[derive(Debug)]
pub struct Encryption(Mutex<State>);

#[derive(Debug)]
struct State {
    tls: rustls::Connection,
    /// Plain text for which the reader had no capacity: at most a record and a small read.
    surplus: VecDeque<u8>,
    /// Bytes of plain text that are encrypted, and that the socket has not accepted completely.
    unreported: usize,
    has_ended: bool,
    credit: usize,
}

/// The error of TLS inside an error of I/O, in words; `None` if it is one of the socket.
#[must_use]
pub fn tls_failure(error: &io::Error) -> Option<String> {
    error.get_ref()?.downcast_ref().map(explain)
}

impl Encryption {
    /// Takes over a connection whose handshake is complete.
    #[must_use]
    pub fn new(tls: impl Into<rustls::Connection>) -> Self {
        // glibc returns free memory beyond 128 KiB to the kernel, until a larger block has been freed. Each write would then
        // fault its pages in again.
        static LARGE_BLOCK: Once = Once::new();
        LARGE_BLOCK.call_once(|| {
            drop(black_box(Vec::<u8>::with_capacity(
                2 * CLIENT_CIPHERTEXT_BYTES_MAX,
            )));
        });
        let mut tls = tls.into();
        tls.set_buffer_limit(Some(match tls {
            rustls::Connection::Client(_) => CLIENT_CIPHERTEXT_BYTES_MAX,
            rustls::Connection::Server(_) => CIPHERTEXT_BYTES_MAX,
        }));
        Self(Mutex::new(State {
            tls,
            surplus: VecDeque::new(),
            unreported: 0,
            has_ended: false,
            credit: CREDIT_MAX,
        }))
    }

    /// Like [`AsyncRead::poll_read`]. A socket that ends without TLS's own notice is an ordinary end: frames have lengths,
    /// so one that was cut off is noticed.
    pub fn poll_read(
        &self,
        socket: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let capacity = buffer.remaining();
        self.0.lock().decrypt(&[], buffer)?;
        while buffer.remaining() == capacity && capacity > 0 && !self.0.lock().has_ended {
            ready!(RECEIVED.with_borrow_mut(|received| {
                let wanted = capacity.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
                let mut received = ReadBuf::new(&mut received[LEAD_BYTES..][..wanted]);
                ready!(Pin::new(&mut *socket).poll_read(context, &mut received))?;
                let mut state = self.0.lock();
                state.has_ended = received.filled().is_empty();
                Poll::Ready(state.decrypt(received.filled(), buffer))
            }))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Like [`TcpStream::try_write_vectored`]: bytes count as written when the socket has accepted their ciphertext, so
    /// there is nothing to flush. After [`io::ErrorKind::WouldBlock`] the next call must begin with the same bytes.
    ///
    /// `prepare` is called before the slices are read: by a server, up to [`CIPHERTEXT_BYTES_MAX`] bytes of them.
    ///
    /// # Errors
    /// Those of the socket, and of `prepare`.
    pub fn try_write(
        &self,
        socket: &TcpStream,
        slices: &[IoSlice<'_>],
        prepare: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<usize> {
        let mut state = self.0.lock();
        state.flush(socket)?;
        if state.unreported == 0 {
            prepare()?;
            state.unreported = state.tls.writer().write_vectored(slices)?;
            state.flush(socket)?;
        }
        Ok(std::mem::take(&mut state.unreported))
    }

    /// Memory for ciphertext that waits for capacity in the socket, in bytes.
    #[must_use]
    pub fn held(&self) -> usize {
        self.0.lock().unreported
    }

    /// Announces the end of the connection, if the socket has capacity.
    pub fn close(&self, socket: &TcpStream) {
        let mut state = self.0.lock();
        state.tls.send_close_notify();
        // The end of the socket says the same.
        let _ = state.flush(socket);
    }
}

impl State {
    /// Decrypts all of `ciphertext`, and fills the buffer with the oldest plain text.
    fn decrypt(&mut self, mut ciphertext: &[u8], buffer: &mut ReadBuf<'_>) -> io::Result<()> {
        while !self.surplus.is_empty() && buffer.remaining() > 0 {
            let taken = put(self.surplus.as_slices().0, buffer);
            self.surplus.consume(taken);
            if self.surplus.is_empty() {
                self.surplus = VecDeque::new();
            }
        }
        // Small requests do not pay for spacers.
        let is_long = ciphertext.len() >= READ_BYTES_MIN;
        loop {
            let mut reader = self.tls.reader();
            loop {
                match reader.fill_buf() {
                    Ok([]) => {
                        self.has_ended = true;
                        return Ok(());
                    }
                    Ok(plain) => {
                        let (taken, all) = (put(plain, buffer), plain.len());
                        self.surplus.extend(&plain[taken..]);
                        self.credit = CREDIT_MAX.min(self.credit + all * CREDIT_PER_BYTE);
                        reader.consume(all);
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error),
                }
            }
            if ciphertext.is_empty() {
                return Ok(());
            }
            let mut feed = Feed::of(&mut ciphertext);
            let read = self.tls.read_tls(&mut feed)?;
            let Some(credit) = self.credit.checked_sub(read) else {
                let problem = "the other end sends records without data";
                return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
            };
            self.credit = credit;
            let _spacers = is_long.then(|| feed.spacers());
            let processed = self.tls.process_new_packets();
            processed.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
    }

    fn flush(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.tls.wants_write() {
            if self.tls.write_tls(&mut WithoutWaiting(socket))? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }
}

/// Copies as many bytes as fit, and returns their number.
fn put(bytes: &[u8], buffer: &mut ReadBuf<'_>) -> usize {
    let count = bytes.len().min(buffer.remaining());
    buffer.put_slice(&bytes[..count]);
    count
}

struct WithoutWaiting<'a>(&'a TcpStream);

impl Write for WithoutWaiting<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
