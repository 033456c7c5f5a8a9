//! The limit of a crowd: a server that answers from memory, on one thread, and stores nothing.
//!
//! A request costs it one read, one write and no allocation. That is why it does not use the broker's codec. It understands
//! only what a crowd sends: one partition in each request, and always the same batch.

use std::io::{ErrorKind, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::{AsRawFd as _, RawFd};

use anyhow::{Context, Result, bail};
use bytes::{Buf as _, BufMut as _};
use highwater_kafka::api::ApiKey;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use super::crowd_clients::FIRST_OFFSET;

const OFFERED: [ApiKey; 3] = [ApiKey::Produce, ApiKey::Fetch, ApiKey::OffsetCommit];
/// The only version of each offered API. Its fields have fixed lengths.
const VERSION: i16 = 5;
const PARTITIONS_MAX: usize = 256;
/// The longest request, and the length at which a response gets no further batch.
const FRAME_BYTES: usize = 1 << 20;
/// Where the header of a batch has its number of records.
const RECORD_COUNT_AT: usize = 57;
const LISTENER: Token = Token(usize::MAX - 1);
const PARENT: Token = Token(usize::MAX - 2);

/// Sends its port to the parent, and serves until the parent closes that connection.
pub(crate) fn serve(mut parent: &TcpStream) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let mut poll = Poll::new()?;
    watch(&poll, listener.as_raw_fd(), LISTENER)?;
    watch(&poll, parent.as_raw_fd(), PARENT)?;
    parent.write_all(&listener.local_addr()?.port().to_be_bytes())?;
    let empty = Partition {
        end: FIRST_OFFSET,
        ..Partition::default()
    };
    let mut server = Server {
        sockets: Vec::new(),
        unfinished: Vec::new(),
        partitions: vec![empty; PARTITIONS_MAX],
        out: Vec::new(),
    };
    let (mut events, mut buffer) = (Events::with_capacity(256), vec![0; FRAME_BYTES]);
    loop {
        match poll.poll(&mut events, None) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            other => other?,
        }
        for event in &events {
            match event.token() {
                PARENT => return Ok(()),
                LISTENER => server.accept(&listener, &poll)?,
                Token(client) => server.receive(client, &mut buffer)?,
            }
        }
    }
}

fn watch(poll: &Poll, socket: RawFd, token: Token) -> Result<()> {
    let registry = poll.registry();
    registry.register(&mut SourceFd(&socket), token, Interest::READABLE)?;
    Ok(())
}

struct Server {
    /// They stay open, because the process serves only one workload.
    sockets: Vec<TcpStream>,
    /// For each socket, the part of a request that has arrived.
    unfinished: Vec<Vec<u8>>,
    partitions: Vec<Partition>,
    out: Vec<u8>,
}

#[derive(Clone, Default)]
struct Partition {
    /// The fields that name the partition in a response.
    place: Vec<u8>,
    /// The last batch, which stands for all others.
    batch: Vec<u8>,
    batch_records: u64,
    end: u64,
    waiting: Vec<Fetch>,
}

#[derive(Clone, Copy)]
struct Fetch {
    client: usize,
    id: i32,
    offset: u64,
}

impl Server {
    fn accept(&mut self, listener: &TcpListener, poll: &Poll) -> Result<()> {
        loop {
            let (socket, _) = match listener.accept() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                other => other?,
            };
            socket.set_nodelay(true)?;
            watch(poll, socket.as_raw_fd(), Token(self.sockets.len()))?;
            self.sockets.push(socket);
            self.unfinished.push(Vec::new());
        }
    }

    /// A client has one request in flight, and that fits into the buffer. So one read empties the socket.
    fn receive(&mut self, client: usize, buffer: &mut [u8]) -> Result<()> {
        let unfinished = &mut self.unfinished[client];
        let (earlier, unfilled) = buffer.split_at_mut(unfinished.len());
        let length = match recv(&self.sockets[client], unfilled, RecvFlags::DONTWAIT) {
            Ok((length, _)) => earlier.len() + length,
            Err(Errno::AGAIN | Errno::CONNRESET | Errno::PIPE) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        earlier.copy_from_slice(unfinished);
        unfinished.clear();
        match buffer[..length].split_first_chunk::<4>() {
            Some((size, request)) if u32::from_be_bytes(*size) as usize == request.len() => {
                self.respond(client, request)
            }
            _ => {
                unfinished.extend_from_slice(&buffer[..length]);
                Ok(())
            }
        }
    }

    fn respond(&mut self, client: usize, mut request: &[u8]) -> Result<()> {
        let (input, socket) = (&mut request, &self.sockets[client]);
        let (api, _version) = (input.try_get_i16()?, input.try_get_i16()?);
        let id = input.try_get_i32()?;
        skip_string(input)?; // The client's name.
        match ApiKey::from_number(api) {
            Some(ApiKey::Produce) => {
                skip(input, 8)?; // No transactional id, the acks and the timeout.
                let (index, place) = read_place(input)?;
                skip(input, 4)?; // The length of the batch.
                let partition = self
                    .partitions
                    .get_mut(index)
                    .context("no such partition")?;
                let offset = partition.append(place, input)?;
                respond(socket, &mut self.out, id, |out| {
                    out.put_slice(place);
                    out.put_i16(0); // No error.
                    out.put_u64(offset);
                    out.put_bytes(0, 20); // The time, the log start and the throttle.
                });
                while let Some(fetch) = partition.waiting.pop() {
                    partition.deliver(fetch, &self.sockets[fetch.client], &mut self.out);
                }
            }
            Some(ApiKey::Fetch) => {
                skip(input, 17)?; // The replica, the wait, two sizes and the isolation.
                let (index, _) = read_place(input)?;
                let offset = input.try_get_u64()?.max(FIRST_OFFSET);
                let fetch = Fetch { client, id, offset };
                let partition = self
                    .partitions
                    .get_mut(index)
                    .context("no such partition")?;
                match offset < partition.end {
                    true => partition.deliver(fetch, socket, &mut self.out),
                    false => partition.waiting.push(fetch),
                }
            }
            Some(ApiKey::OffsetCommit) => {
                skip_string(input)?; // The group.
                skip(input, 6)?; // No generation and no member.
                let (_, place) = read_place(input)?;
                respond(socket, &mut self.out, id, |out| {
                    out.put_i32(0); // No throttle.
                    out.put_slice(place);
                    out.put_i16(0); // No error.
                });
            }
            Some(ApiKey::ApiVersions) => respond(socket, &mut self.out, id, |out| {
                out.put_i16(0); // No error.
                out.put_u32(OFFERED.len() as u32);
                for offered in OFFERED {
                    out.put_i16(offered.number());
                    out.put_i16(VERSION);
                    out.put_i16(VERSION);
                }
            }),
            _ => bail!("the bare server does not have API {api}"),
        }
        Ok(())
    }
}

impl Partition {
    /// Returns the offset of the batch.
    fn append(&mut self, place: &[u8], batch: &[u8]) -> Result<u64> {
        let mut count = batch;
        skip(&mut count, RECORD_COUNT_AT)?;
        self.batch_records = count.try_get_u32()?.into();
        place.clone_into(&mut self.place);
        batch.clone_into(&mut self.batch);
        let offset = self.end;
        self.end += self.batch_records;
        Ok(offset)
    }

    fn deliver(&self, fetch: Fetch, socket: &TcpStream, buffer: &mut Vec<u8>) {
        respond(socket, buffer, fetch.id, |out| {
            out.put_i32(0); // No throttle.
            out.put_slice(&self.place);
            out.put_i16(0); // No error.
            out.put_u64(self.end); // The high watermark.
            out.put_u64(self.end); // The last stable offset.
            out.put_bytes(0, 12); // The log start, and no aborted transactions.
            put_with_length(out, |records| {
                let mut offset = fetch.offset;
                while offset < self.end && records.len() < FRAME_BYTES {
                    records.put_u64(offset);
                    records.put_slice(&self.batch[size_of::<u64>()..]);
                    offset += self.batch_records;
                }
            });
        });
    }
}

fn respond(mut socket: &TcpStream, out: &mut Vec<u8>, id: i32, body: impl FnOnce(&mut Vec<u8>)) {
    out.clear();
    put_with_length(out, |frame| {
        frame.put_i32(id);
        body(frame);
    });
    // This fails only if the client has left.
    let _ = socket.write_all(out);
}

fn put_with_length(out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    out.put_u32(0);
    let start = out.len();
    content(out);
    let length = (out.len() - start) as u32;
    out[start - size_of::<u32>()..start].copy_from_slice(&length.to_be_bytes());
}

fn skip(input: &mut &[u8], bytes: usize) -> Result<()> {
    let whole = *input;
    *input = whole.get(bytes..).context("the request is too short")?;
    Ok(())
}

fn skip_string(input: &mut &[u8]) -> Result<()> {
    let length = input.try_get_u16()?;
    skip(input, length.into())
}

/// Reads a list of one topic with one partition. Returns the partition's index, and the bytes that the response repeats.
fn read_place<'a>(input: &mut &'a [u8]) -> Result<(usize, &'a [u8])> {
    let whole = *input;
    skip(input, 4)?;
    skip_string(input)?;
    skip(input, 4)?;
    let index = input.try_get_u32()? as usize;
    Ok((index, &whole[..whole.len() - input.len()]))
}
