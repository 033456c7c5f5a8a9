//! The links between the simulated nodes, and the messages on their way.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use highwater_protocol::api::Api;
use highwater_transport::{ConnectError, RequestError};
use tokio::sync::oneshot;

pub(super) type RpcResult = Result<Bytes, RequestError>;

pub(super) struct Packet {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) api: Api,
    pub(super) content: Content,
}

/// Each carries the channel on which the caller waits.
pub(super) enum Content {
    Request(Bytes, oneshot::Sender<RpcResult>),
    Response(RpcResult, oneshot::Sender<RpcResult>),
}

impl Packet {
    /// What the machine of a node without a process sends back.
    pub(super) fn rejection(self) -> Option<Self> {
        let Content::Request(_, caller) = self.content else {
            return None;
        };
        let refused = ConnectError::Io {
            address: self.to.to_string().into(),
            source: Arc::new(ErrorKind::ConnectionRefused.into()),
        };
        Some(Self {
            from: self.to,
            to: self.from,
            api: self.api,
            content: Content::Response(Err(refused.into()), caller),
        })
    }
}

/// A fault of the calls of one node to another. Calls in the other direction have a link of their own.
#[derive(Debug, Clone, Copy)]
pub(super) enum LinkFault {
    Cut,
    /// Requests are carried out, but no response comes back.
    LosesResponses,
    /// A third of the messages are lost.
    Lossy,
    /// Each message takes a random time up to this, so they also overtake each other.
    Slow(Duration),
    /// Each message takes this time.
    Long(Duration),
}

#[derive(Default)]
pub(super) struct Network {
    /// By caller and callee.
    pub(super) faults: BTreeMap<(u32, u32), LinkFault>,
    /// By the time of arrival.
    under_way: BTreeMap<Duration, Vec<Packet>>,
}

impl Network {
    pub(super) fn send(&mut self, packet: Packet, now: Duration, random: &mut Rng) {
        let is_request = matches!(packet.content, Content::Request(..));
        let link = if is_request {
            (packet.from, packet.to)
        } else {
            (packet.to, packet.from)
        };
        let delay = match self.faults.get(&link) {
            Some(LinkFault::Cut) => return,
            Some(LinkFault::LosesResponses) if !is_request => return,
            Some(LinkFault::Lossy) if random.u8(..3) == 0 => return,
            Some(LinkFault::Slow(most)) => most.mul_f64(random.f64()),
            Some(LinkFault::Long(time)) => *time,
            _ => Duration::ZERO,
        };
        self.under_way.entry(now + delay).or_default().push(packet);
    }

    pub(super) fn arrivals(&mut self, now: Duration) -> Vec<Packet> {
        let mut arrived = Vec::new();
        while let Some(first) = self
            .under_way
            .first_entry()
            .filter(|first| *first.key() <= now)
        {
            arrived.extend(first.remove());
        }
        arrived
    }
}
