//! The sockets of the scripted brokers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{FrameReader, encode_error_response};
use highwater_protocol::ids::{CorrelationId, NodeId};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::task::JoinSet;

use super::reactions::{self, Peer, Reaction};
use super::script::Script;
use super::stage::Stage;
use crate::run::RunError;

/// Interval at which waiting fetches and suspended brokers check for changes.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Number of brokers.
const BROKERS: u32 = 3;

/// State that all connections share.
pub(super) struct Theatre {
    pub(super) play: Mutex<(Stage, Box<dyn Script>)>,
    /// Notified when the client may be done.
    pub(super) over: Notify,
}

/// The brokers; they stop when this is dropped.
pub(super) struct Cluster {
    pub(super) theatre: Arc<Theatre>,
    _brokers: JoinSet<()>,
}

impl Cluster {
    /// Listens on this address, and for the other brokers on the following ports; port 0 uses free
    /// ports.
    pub(super) async fn start(
        listen: SocketAddr,
        mut script: Box<dyn Script>,
    ) -> Result<Self, RunError> {
        let mut listeners = Vec::new();
        let mut addresses = Vec::new();
        for broker in 0..BROKERS {
            let mut address = listen;
            if listen.port() != 0 {
                let port = u32::from(listen.port()) + broker;
                let port = u16::try_from(port).map_err(|_| RunError::NoPorts)?;
                address.set_port(port);
            }
            let failed = |error| RunError::Failed(format!("cannot listen on {address}: {error}"));
            let listener = TcpListener::bind(address).await.map_err(failed)?;
            addresses.push(listener.local_addr().map_err(failed)?);
            listeners.push(listener);
        }
        let mut stage = Stage::new(addresses);
        script.prepare(&mut stage);
        let theatre = Arc::new(Theatre {
            play: Mutex::new((stage, script)),
            over: Notify::new(),
        });
        let mut brokers = JoinSet::new();
        for (node, listener) in (1..).map(NodeId::new).zip(listeners) {
            brokers.spawn(accept(Arc::clone(&theatre), node, listener));
        }
        Ok(Self {
            theatre,
            _brokers: brokers,
        })
    }
}

async fn accept(theatre: Arc<Theatre>, node: NodeId, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((socket, _)) => {
                theatre.play.lock().0.journal.connected();
                let theatre = Arc::clone(&theatre);
                connections.spawn(async move {
                    serve(&theatre, node, socket).await;
                    theatre.play.lock().0.journal.open -= 1;
                });
            }
            // The client has used up the file descriptors.
            Err(_) => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}

async fn serve(theatre: &Arc<Theatre>, node: NodeId, socket: TcpStream) {
    // Without this option, responses are only slower.
    let _ = socket.set_nodelay(true);
    let (mut read, write) = socket.into_split();
    let (outbox, responses) = mpsc::unbounded_channel();
    let mut fetches = JoinSet::new();
    let mut writing = JoinSet::new();
    writing.spawn(write_responses(write, responses));
    let mut frames = FrameReader::new(theatre.play.lock().0.frame_bytes_max);
    let mut buffer = BytesMut::new();
    let mut peer = Peer::new(node);
    loop {
        while theatre.play.lock().0.hung == Some(node) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let frame = match frames.next_frame(&mut buffer) {
            Ok(Some(frame)) => frame,
            Ok(None) => match read.read_buf(&mut buffer).await {
                Ok(bytes) if bytes > 0 => continue,
                _ => return,
            },
            Err(error) => {
                let breach = format!("sent a frame that is larger than Hello allows: {error}");
                theatre.play.lock().0.journal.breach(breach);
                let code = ErrorCode::FrameTooLarge;
                let id = CorrelationId::ZERO;
                let _ = outbox.send(encode_error_response(code, &error.to_string(), id));
                break;
            }
        };
        let response = reactions::respond(theatre, &mut peer, Decoder::new(frame));
        if theatre.play.lock().0.is_over() {
            theatre.over.notify_one();
        }
        match response {
            Reaction::Now(frame) => drop(outbox.send(frame)),
            Reaction::Later(fetch) => {
                let outbox = outbox.clone();
                fetches.spawn(async move { drop(outbox.send(fetch.await)) });
            }
            Reaction::Never => {}
            Reaction::Last(frame) => {
                let _ = outbox.send(frame);
                break;
            }
            Reaction::HangUp => return,
        }
    }
    drop(outbox);
    drop(fetches);
    // Writes pending responses and reads the remaining requests of the client: otherwise a reset
    // would discard the responses.
    let _ = writing.join_next().await;
    while let Ok(1..) = read.read_buf(&mut buffer).await {
        buffer.clear();
    }
}

async fn write_responses(mut socket: OwnedWriteHalf, mut responses: UnboundedReceiver<Vec<Bytes>>) {
    while let Some(frame) = responses.recv().await {
        for part in frame {
            if socket.write_all(&part).await.is_err() {
                return;
            }
        }
    }
}
