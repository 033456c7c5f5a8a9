//! `--tls`: certificates for the benchmark's brokers, and the bare TLS streams that are their limits.

use std::io::{self, BufReader, IoSlice, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;

use anyhow::Result;
use highwater_client::{ClientConfig, NodeId};
use highwater_config::BROKER_PORT;
use highwater_rig::{Launch, node_of};
use highwater_security::pki::{Holder, Pki, YEAR, end_of, random_password};
use highwater_security::tls::BrokerTls;
use rustls::{ClientConnection, ServerConnection, StreamOwned};

/// Bytes of one read from the socket, and of one write: as many as a broker's.
const PIECE_BYTES: usize = 128 << 10;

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
    let (mut tls, mut socket) = (ServerConnection::new(config)?, Buffered::new(socket));
    tls.set_buffer_limit(Some(PIECE_BYTES));
    tls.complete_io(&mut socket)?;
    Ok(Box::new(StreamOwned::new(tls, socket)))
}

/// The other end.
pub(crate) fn connect(dir: &Path, socket: TcpStream) -> Result<Box<dyn Stream>> {
    let config = Pki::open(dir)?.client_tls(&admin())?.config();
    let mut tls = ClientConnection::new(config, socket.peer_addr()?.ip().into())?;
    let mut socket = Buffered::new(socket);
    tls.set_buffer_limit(Some(PIECE_BYTES));
    tls.complete_io(&mut socket)?;
    Ok(Box::new(StreamOwned::new(tls, socket)))
}

/// rustls reads 4 KiB at a time, which would make the limit too easy to reach.
struct Buffered(BufReader<TcpStream>);

impl Buffered {
    fn new(socket: TcpStream) -> Self {
        Self(BufReader::with_capacity(PIECE_BYTES, socket))
    }
}

impl Read for Buffered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Buffered {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.get_mut().write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
