//! `--tls`: certificates for the benchmark's brokers, and the bare TLS streams that are their limits.

use std::hint::black_box;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::ops::Range;
use std::path::Path;

use anyhow::Result;
use highwater_client::{ClientConfig, NodeId};
use highwater_config::BROKER_PORT;
use highwater_rig::{Launch, node_of};
use highwater_security::pki::{Holder, Pki, YEAR, end_of, random_password};
use highwater_security::tls::BrokerTls;
use rustls::{ClientConnection, Connection, ServerConnection};

/// Bytes of one read from the socket, and of one write. Larger ones do not make this stream faster.
const PIECE_BYTES: usize = 128 << 10;

/// These keep copies away from slow addresses (see `transport/src/spacers.rs`). Otherwise the limit is too low.
const LEAD_BYTES: usize = 64;
const SPACER_BYTES: usize = (16 << 10) + LEAD_BYTES;

/// The node whose certificate the bare streams use. No broker has its id.
const BARE: NodeId = NodeId::new(0);

/// One end of a connection, with or without TLS.
pub(crate) trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

/// The first user of the brokers.
pub(crate) fn admin() -> Holder {
    Holder::User("admin".to_owned())
}

/// Makes certificates, and lets all clients of this process use them.
pub(crate) fn set_up(dir: &Path) -> Result<()> {
    let pki = Pki::create(dir, None)?;
    let hosts = [Ipv4Addr::LOCALHOST.to_string()];
    for holder in [Holder::Node(BARE), admin()] {
        pki.issue(&holder, &hosts, end_of(&holder, YEAR))?;
    }
    random_password().write(&dir.join("password"))?;
    act_as(&pki, &admin())
}

/// Lets all clients that this process creates from now on log in with the certificate of a user.
pub(crate) fn act_as(pki: &Pki, user: &Holder) -> Result<()> {
    let mut config = ClientConfig::default();
    config.tls = Some(pki.client_tls(user)?);
    config.install();
    Ok(())
}

/// Closes the brokers of a cluster.
pub(crate) fn close(dir: &Path, launches: Vec<Launch>) -> Result<Vec<Launch>> {
    let pki = Pki::open(dir)?;
    let hosts = launches
        .iter()
        .filter_map(|launch| launch.listen().rsplit_once(':'));
    let hosts: Vec<String> = hosts.map(|(host, _)| host.to_owned()).collect();
    let seeds: Vec<_> = hosts
        .iter()
        .map(|host| format!("{host}:{BROKER_PORT}"))
        .collect();
    let close = |(number, launch): (usize, Launch)| {
        let holder = Holder::Node(node_of(number));
        pki.issue(&holder, &hosts[number..=number], end_of(&holder, YEAR))?;
        let files = pki.settings(node_of(number)).into_iter();
        let files = files.chain([("security.first.user.password.file", dir.join("password"))]);
        let files = files.map(|(key, path)| format!("{key}={}", path.display()));
        let others = [
            "security.mode=on".to_owned(),
            format!("cluster.seeds={}", seeds.join(",")),
        ];
        Ok(launch.settings(files.chain(others)))
    };
    launches.into_iter().enumerate().map(close).collect()
}

/// The end that has accepted the connection, after the handshake.
pub(crate) fn accept(dir: &Path, socket: TcpStream) -> Result<Box<dyn Stream>> {
    let config = BrokerTls::load(&Pki::open(dir)?.broker_files(BARE))?.for_clients;
    let tls = ServerConnection::new(config)?;
    Ok(Box::new(Bare::open(tls.into(), socket)?))
}

/// The other end.
pub(crate) fn connect(dir: &Path, socket: TcpStream) -> Result<Box<dyn Stream>> {
    let config = Pki::open(dir)?.client_tls(&admin())?.config();
    let tls = ClientConnection::new(config, socket.peer_addr()?.ip().into())?;
    Ok(Box::new(Bare::open(tls.into(), socket)?))
}

/// rustls on a blocking socket. Its own stream reads 4 KiB at a time and returns one record for each call, so that `sink` would
/// write its file 16 KiB at a time. That would make the limit too easy to reach.
struct Bare {
    tls: Connection,
    socket: TcpStream,
    received: Vec<u8>,
    /// The part of `received` that rustls has not seen yet.
    unread: Range<usize>,
}

impl Bare {
    fn open(mut tls: Connection, mut socket: TcpStream) -> io::Result<Self> {
        tls.set_buffer_limit(Some(PIECE_BYTES));
        tls.complete_io(&mut socket)?;
        Ok(Self {
            tls,
            socket,
            received: vec![0; LEAD_BYTES + PIECE_BYTES],
            unread: 0..0,
        })
    }

    /// Passes more ciphertext to rustls, or the end of the socket. Waits only if there is none left.
    fn decrypt(&mut self) -> io::Result<()> {
        if self.unread.is_empty() {
            let length = self.socket.read(&mut self.received[LEAD_BYTES..])?;
            self.unread = LEAD_BYTES..LEAD_BYTES + length;
        }
        let mut ciphertext = &self.received[self.unread.clone()];
        self.unread.start += self.tls.read_tls(&mut ciphertext)?;
        let _spacer = black_box(Vec::<u8>::with_capacity(SPACER_BYTES));
        self.tls.process_new_packets().map_err(io::Error::other)?;
        Ok(())
    }
}

impl Read for Bare {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            let outcome = self.tls.reader().read(&mut buffer[filled..]);
            match outcome {
                Ok(0) => break,
                Ok(length) => filled += length,
                Err(_) if filled > 0 && self.unread.is_empty() => break,
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.decrypt()?,
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
}

impl Write for Bare {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.tls.writer().write(bytes)?;
        self.flush()?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.tls.wants_write() {
            self.tls.write_tls(&mut self.socket)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;
    use std::time::{Duration, Instant};

    use super::*;
    use crate::peer::patterned_bytes;

    #[test]
    fn one_read_returns_the_data_of_all_tls_records_that_have_arrived() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(dir.path(), None).unwrap();
        let hosts = [Ipv4Addr::LOCALHOST.to_string()];
        for holder in [Holder::Node(BARE), admin()] {
            pki.issue(&holder, &hosts, end_of(&holder, YEAR)).unwrap();
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (far, _) = listener.accept().unwrap();
        let wait_timeout = Duration::from_secs(60);
        near.set_read_timeout(Some(wait_timeout)).unwrap();
        far.set_read_timeout(Some(wait_timeout)).unwrap();
        let (mut sender, mut receiver) = thread::scope(|scope| {
            let sender = scope.spawn(|| connect(dir.path(), near).unwrap());
            let receiver = accept(dir.path(), far.try_clone().unwrap()).unwrap();
            (sender.join().unwrap(), receiver)
        });

        // Two records, each with a header, a type and a tag.
        let (sent, overhead) = (patterned_bytes(20_000), 2 * (5 + 1 + 16));
        sender.write_all(&sent).unwrap();
        let (mut buffer, began) = (vec![0; PIECE_BYTES], Instant::now());
        while far.peek(&mut buffer).unwrap() < sent.len() + overhead {
            assert!(began.elapsed() < wait_timeout, "the records did not arrive");
            thread::yield_now();
        }
        let length = receiver.read(&mut buffer).unwrap();
        assert_eq!(buffer[..length], sent[..]);

        drop(sender);
        let end = receiver.read(&mut buffer).unwrap_err();
        assert_eq!(end.kind(), ErrorKind::UnexpectedEof);
    }
}
