//! The second process of a limit: the benchmark starts itself again as a child that connects back.
//!
//! Two processes instead of two threads, like a broker and its client: address spaces are switched,
//! and only the kernel is shared.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use highwater_protocol::checksum::crc32c;
use highwater_storage::io::map::Map;

use crate::payload::Payload;
use crate::relay;
use crate::scratch::Scratch;
use crate::suite::bare;
use crate::tls::{self, Stream};

/// Bytes that are handed to the kernel at once; fits into the second level cache.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
const RECORD_BYTES: usize = 1 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Arguments of the hidden `bench peer`.
#[derive(Debug, Args)]
pub(crate) struct PeerArgs {
    #[arg(long)]
    role: Role,
    #[arg(long)]
    connect: SocketAddr,
    /// Bytes to send in all, or bytes of one echo
    #[arg(long)]
    bytes: u64,
    #[arg(long)]
    file: Option<PathBuf>,
    /// The directory of the certificates
    #[arg(long)]
    tls: Option<PathBuf>,
}

/// Task of the child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// Sends the same buffer over and over.
    Send,
    /// Copies records of 1 KiB into batches, and sends each after computing its checksum.
    SendBatches,
    /// Sends a file that is mapped into memory.
    SendMap,
    /// Sends a file with `sendfile`; not with TLS.
    SendFile,
    /// Writes a stream to a file, and then sends one byte.
    Store,
    /// Returns every message of `bytes` bytes.
    Echo,
    /// Answers the clients of a crowd from memory.
    Bare,
}

/// Runs as the child. A connection that the parent closed is the normal end.
pub(crate) fn run_peer(args: &PeerArgs) -> Result<()> {
    // Before the clock starts.
    let payload = Payload::new(RECORD_BYTES);
    let socket = TcpStream::connect(args.connect).context("the bench is gone")?;
    socket.set_nodelay(true)?;
    let mut stream = match &args.tls {
        Some(certificates) => tls::connect(certificates, socket.try_clone()?)?,
        None => Box::new(socket.try_clone()?),
    };
    let open = || {
        let path = args.file.as_ref().context("this role needs --file")?;
        let file = File::options().read(true).write(true).open(path);
        file.with_context(|| format!("opening {}", path.display()))
    };
    let outcome = match args.role {
        Role::Send => wait_for_go(&mut stream).and_then(|()| send(&mut stream, args.bytes)),
        Role::SendBatches => {
            wait_for_go(&mut stream).and_then(|()| send_batches(&mut stream, payload, args.bytes))
        }
        Role::SendMap => {
            let map = mapped(&open()?, args.bytes).context("mapping the file")?;
            wait_for_go(&mut stream).and_then(|()| send_map(&mut stream, &map))
        }
        Role::SendFile => {
            let file = open()?;
            wait_for_go(&mut stream).and_then(|()| send_file(&socket, &file, args.bytes))
        }
        Role::Store => {
            let file = open()?;
            wait_for_go(&mut stream)
                .and_then(|()| relay::store(&mut stream, &file, args.bytes, |_| Ok(())))
                .and_then(|()| stream.write_all(&[1]))
                .and_then(|()| stream.flush())
                // The parent still needs the CPU time of this process.
                .and_then(|()| wait_for_go(&mut stream))
        }
        Role::Bare => return bare::serve(&socket),
        Role::Echo => wait_for_go(&mut stream).and_then(|()| echo(&mut stream, args.bytes)),
    };
    match outcome.and_then(|()| stream.flush()) {
        Ok(()) => Ok(()),
        Err(error) if parent_is_done(error.kind()) => Ok(()),
        Err(error) => Err(error).context("peer of the bench"),
    }
}

fn wait_for_go(stream: &mut dyn Stream) -> io::Result<()> {
    stream.read_exact(&mut [0])
}

fn parent_is_done(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof
    )
}

/// Writes `bytes` patterned bytes, the same chunk over and over.
pub(crate) fn send(stream: &mut dyn Write, bytes: u64) -> io::Result<()> {
    let buffer = patterned_bytes(CHUNK_BYTES);
    let mut left = bytes;
    while left > 0 {
        let chunk = usize::try_from(left).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
        stream.write_all(&buffer[..chunk])?;
        left -= chunk as u64;
    }
    Ok(())
}

fn send_batches(stream: &mut dyn Write, mut payload: Payload, mut left: u64) -> io::Result<()> {
    let mut batch = Vec::new();
    while left > 0 {
        batch.clear();
        for value in payload.next_many(CHUNK_BYTES / RECORD_BYTES) {
            // The usual size of a record's other fields.
            batch.extend_from_slice(&[0; 9]);
            batch.extend_from_slice(value);
        }
        batch.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        std::hint::black_box(crc32c(&batch));
        stream.write_all(&batch)?;
        left -= batch.len() as u64;
    }
    Ok(())
}

/// The file mapped into memory: in the page cache and in the page tables, like data that a broker
/// has just written.
fn mapped(file: &File, bytes: u64) -> Result<Arc<Map>> {
    let length = usize::try_from(bytes)?;
    let map = Map::of_finished_file(file, length)?;
    map.populate_read(0..length)?;
    Ok(map)
}

fn send_map(stream: &mut dyn Stream, map: &Map) -> io::Result<()> {
    for start in (0..map.length()).step_by(CHUNK_BYTES) {
        stream.write_all(map.bytes(start..map.length().min(start + CHUNK_BYTES)))?;
    }
    Ok(())
}

fn send_file(socket: &TcpStream, file: &File, bytes: u64) -> io::Result<()> {
    let mut position = 0;
    while position < bytes {
        if rustix::fs::sendfile(socket, file, Some(&mut position), CHUNK_BYTES)? == 0 {
            return Err(io::Error::other("the file is too short"));
        }
    }
    Ok(())
}

fn echo(stream: &mut dyn Stream, bytes: u64) -> io::Result<()> {
    let mut message = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
    loop {
        stream.read_exact(&mut message)?;
        stream.write_all(&message)?;
    }
}

/// Bytes without repetitions that a layer could optimize.
pub(crate) fn patterned_bytes(length: usize) -> Vec<u8> {
    let mut state: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// The child and the connection to it. The child is killed when this is dropped.
pub(crate) struct Peer {
    child: Process,
    /// The socket of the connection, below TLS if there is any.
    pub(crate) socket: TcpStream,
    stream: Box<dyn Stream>,
}

impl Peer {
    /// Starts the child and waits until it is connected. It waits for [`Peer::go`].
    pub(crate) fn start(
        scratch: &Scratch,
        role: Role,
        bytes: u64,
        file: Option<&Path>,
    ) -> Result<Peer> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let program = std::env::current_exe().context("finding the bench's own executable")?;
        let role = role.to_possible_value().context("every role has a name")?;
        let mut command = Command::new(program);
        command.args(["bench", "peer", "--role", role.get_name()]);
        command.args(["--connect", &listener.local_addr()?.to_string()]);
        command.args(["--bytes", &bytes.to_string()]);
        if let Some(file) = file {
            command.arg("--file").arg(file);
        }
        if let Some(certificates) = scratch.tls() {
            command.arg("--tls").arg(certificates);
        }
        let child = command.stdin(Stdio::null()).spawn();
        let mut child = Process(child.context("starting the peer process")?);
        let socket = accept_from(&listener, &mut child.0)?;
        let stream = match scratch.tls() {
            Some(certificates) => tls::accept(certificates, socket.try_clone()?)?,
            None => Box::new(socket.try_clone()?),
        };
        Ok(Peer {
            child,
            socket,
            stream,
        })
    }

    /// Starts the transfer.
    pub(crate) fn go(&mut self) -> io::Result<()> {
        self.stream.write_all(&[1])
    }

    /// The process id of the child.
    pub(crate) fn pid(&self) -> u32 {
        self.child.0.id()
    }

    /// The connection to the child.
    pub(crate) fn stream(&mut self) -> &mut dyn Stream {
        &mut *self.stream
    }
}

/// A child that is killed when this is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Either may fail only because the child has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Accepts the child's connection. Fails if the child ends or does not connect in time.
fn accept_from(listener: &TcpListener, child: &mut Child) -> Result<TcpStream> {
    listener.set_nonblocking(true)?;
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    loop {
        match listener.accept() {
            Ok((stream, _)) => {
                stream.set_nonblocking(false)?;
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error).context("accepting the peer process"),
        }
        if let Some(status) = child.try_wait()? {
            bail!("the peer process ended before it connected: {status}");
        }
        if Instant::now() > deadline {
            bail!("the peer process did not connect within {CONNECT_TIMEOUT:?}");
        }
        thread::sleep(Duration::from_millis(1));
    }
}
