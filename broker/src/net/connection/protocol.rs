//! The protocol of a connection. All that the socket loop must know about its differences is here.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use highwater_kafka::api::ApiKey as KafkaKey;
use highwater_protocol::api::Api;

use super::Dialect;
use crate::api::Response;
use crate::api::{self, Peer};
use crate::kafka::{self, KafkaConnection};
use crate::service::eventual::Eventual;
use crate::shared::Shared;

/// A protocol, with the state that it keeps for a connection.
#[derive(Debug)]
pub(super) enum Protocol {
    Native,
    Kafka(KafkaConnection),
}

impl Protocol {
    pub(super) fn of(dialect: &Dialect) -> Self {
        match dialect {
            Dialect::Native | Dialect::Brokers => Self::Native,
            Dialect::Kafka(listener) => Self::Kafka(KafkaConnection::new(listener)),
        }
    }

    /// Handles a request.
    pub(super) fn dispatch(
        &mut self,
        shared: &Arc<Shared>,
        peer: &mut Peer,
        frame: Bytes,
    ) -> Eventual<Response> {
        match self {
            Self::Native => api::dispatch(shared, peer, frame, Instant::now()),
            Self::Kafka(connection) => {
                kafka::dispatch(shared, peer, connection, frame, Instant::now())
            }
        }
    }

    /// Whether a client introduces itself before any other request.
    pub(super) const fn has_hello(&self) -> bool {
        matches!(self, Self::Native)
    }

    /// Whether an error can be sent that is not the response of an API.
    pub(super) const fn has_error_frames(&self) -> bool {
        matches!(self, Self::Native)
    }

    /// Whether requests must take effect, and be answered, in their order.
    pub(super) const fn is_ordered(&self) -> bool {
        matches!(self, Self::Kafka(_))
    }

    /// Whether workers hold leases that end with this state.
    pub(super) fn has_leases(&self) -> bool {
        matches!(self, Self::Kafka(connection) if connection.has_leases())
    }

    /// Whether a request brings records.
    pub(super) fn is_append(&self, frame: &[u8]) -> bool {
        match self {
            Self::Native => [Api::Produce, Api::RestoreBatches]
                .iter()
                .any(|api| frame.starts_with(&api.code().to_be_bytes())),
            Self::Kafka(_) => frame.starts_with(&KafkaKey::Produce.number().to_be_bytes()),
        }
    }

    pub(super) fn is_fetch(&self, frame: &[u8]) -> bool {
        frame.starts_with(&match self {
            Self::Native => Api::Fetch.code().to_be_bytes(),
            Self::Kafka(_) => KafkaKey::Fetch.number().to_be_bytes(),
        })
    }
}
