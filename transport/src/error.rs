//! Errors of connections and requests.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::codec::DecodeError;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{ClusterId, NodeId};
use thiserror::Error;

/// Reason why a connection to a broker could not be opened.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The builder got no seed address.
    #[error("no seed address given")]
    NoSeeds,
    /// The address is not of the form HOST:PORT.
    #[error("{address:?} is not HOST:PORT")]
    InvalidAddress {
        /// The invalid address.
        address: String,
    },
    /// The network or the operating system reported an error.
    #[error("cannot connect to {address}: {source}")]
    Io {
        /// Address of the broker.
        address: Arc<str>,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// There was no response in time.
    #[error("no connection to {address} within {} ms", after.as_millis())]
    TimedOut {
        /// Address of the broker.
        address: Arc<str>,
        /// The connect timeout.
        after: Duration,
    },
    /// The other end does not use the Highwater protocol.
    #[error("{address} does not speak the Highwater protocol: {reason}")]
    NotHighwater {
        /// Address of the other end.
        address: Arc<str>,
        /// Description of its response.
        reason: String,
    },
    /// One end refuses the certificate of the other, or the other end does not use TLS.
    #[error("no TLS connection to {address}: {reason}")]
    Tls {
        /// Address of the other end.
        address: Arc<str>,
        /// The reason.
        reason: String,
    },
    /// The broker refused the handshake.
    #[error("{address} refused the connection: {message} ({code})")]
    Refused {
        /// Address of the broker.
        address: Arc<str>,
        /// The reason.
        code: ErrorCode,
        /// The error message.
        message: String,
    },
    /// The broker belongs to another cluster than this client.
    #[error("{address} belongs to another cluster than {expected}")]
    WrongCluster {
        /// Address of the broker.
        address: Arc<str>,
        /// The expected cluster.
        expected: ClusterId,
    },
    /// The address belongs to another broker than expected. No request was sent to it.
    #[error("{address} is broker {found}, not broker {expected}")]
    WrongNode {
        /// Address of the broker.
        address: Arc<str>,
        /// The expected broker.
        expected: NodeId,
        /// The broker at the address.
        found: NodeId,
    },
    /// The client has given up its login.
    #[error("cannot log in to {address}: {reason}")]
    Login {
        /// Address of the broker.
        address: Arc<str>,
        /// The reason.
        reason: String,
    },
    /// The broker requires a login, and this client has no credentials.
    #[error(
        "{address} requires a login ({}) or a certificate, and this client has neither",
        mechanisms.join(", ")
    )]
    AuthenticationNeeded {
        /// Address of the broker.
        address: Arc<str>,
        /// Mechanisms that the broker accepts.
        mechanisms: Vec<String>,
    },
    /// The metadata contains no address for the broker.
    #[error("no address is known for broker {node_id}")]
    UnknownBroker {
        /// The broker.
        node_id: NodeId,
    },
    /// The caller does not run on a tokio runtime, or the client's runtime has ended and it has no thread of its own.
    #[error(
        "the client has no tokio runtime: it is used outside of one, or its runtime was shut down"
    )]
    NoRuntime,
}

impl ConnectError {
    /// Whether a later attempt can succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Io { .. }
            | Self::TimedOut { .. }
            | Self::UnknownBroker { .. }
            | Self::WrongNode { .. } => true,
            Self::Refused { code, .. } => code.is_retriable(),
            Self::NoSeeds
            | Self::NoRuntime
            | Self::InvalidAddress { .. }
            | Self::NotHighwater { .. }
            | Self::Tls { .. }
            | Self::WrongCluster { .. }
            | Self::Login { .. }
            | Self::AuthenticationNeeded { .. } => false,
        }
    }

    /// Always `false`: no request was sent.
    #[must_use]
    pub const fn may_have_committed(&self) -> bool {
        false
    }

    /// A stable error name for scripts and metrics; the broker's error code if the broker refused.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoSeeds => "NoSeeds",
            Self::NoRuntime => "NoRuntime",
            Self::InvalidAddress { .. } => "InvalidAddress",
            Self::Io { .. } => "ConnectFailed",
            Self::TimedOut { .. } => "ConnectTimedOut",
            Self::NotHighwater { .. } => "NotHighwater",
            Self::Tls { .. } => "TlsFailed",
            Self::Refused { code, .. } => code.name(),
            Self::WrongCluster { .. } => "WrongCluster",
            Self::WrongNode { .. } => "WrongNode",
            Self::Login { .. } => "LoginFailed",
            Self::AuthenticationNeeded { .. } => "AuthenticationNeeded",
            Self::UnknownBroker { .. } => "UnknownBroker",
        }
    }
}

/// Reason why a request to a broker has no valid response.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum RequestError {
    /// There was no connection.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The connection was closed before the response.
    #[error("the connection to {address} was lost: {reason}")]
    ConnectionLost {
        /// Address of the broker.
        address: Arc<str>,
        /// The reason.
        reason: Arc<str>,
        /// Whether the request may have been sent, completely or partly.
        sent: bool,
    },
    /// The broker refused the request as a whole.
    #[error("{message} ({code})")]
    Refused {
        /// The reason.
        code: ErrorCode,
        /// The error message.
        message: String,
    },
    /// The request is larger than the broker accepts; it was not sent.
    #[error("the request is {bytes} bytes; {address} accepts at most {bytes_max}")]
    TooLarge {
        /// Address of the broker.
        address: Arc<str>,
        /// Size of the request.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The request was not sent in time, had no response in time or an invalid one, or the broker lacks its API.
    #[error("{api} to {address} failed: {fault}")]
    #[non_exhaustive]
    Call {
        /// Address of the broker.
        address: Arc<str>,
        /// The API of the request.
        api: Api,
        /// The reason.
        fault: CallFault,
    },
}

/// The reason of a [`RequestError::Call`].
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum CallFault {
    /// Too many requests were in flight until this time limit.
    #[error("it was not sent within {} ms, because too many requests are in flight", .0.as_millis())]
    NotSent(Duration),
    /// There was no response within this time limit.
    #[error("there was no response within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The response is invalid.
    #[error("the response is invalid: {0}")]
    MalformedAnswer(DecodeError),
    /// Client and broker support no common version of the API.
    #[error("the broker and this client have no common version of it")]
    NoCommonVersion,
}

impl RequestError {
    /// A [`Self::Call`].
    #[doc(hidden)]
    #[must_use]
    pub const fn of_call(address: Arc<str>, api: Api, fault: CallFault) -> Self {
        Self::Call {
            address,
            api,
            fault,
        }
    }

    /// Whether the request was sent, and had no response in time.
    #[must_use]
    pub const fn is_timed_out(&self) -> bool {
        matches!(
            self,
            Self::Call {
                fault: CallFault::TimedOut(_),
                ..
            }
        )
    }

    /// Whether the request was not sent because the broker lacks its API, as one of an older release may.
    #[must_use]
    pub const fn has_no_common_version(&self) -> bool {
        matches!(
            self,
            Self::Call {
                fault: CallFault::NoCommonVersion,
                ..
            }
        )
    }

    /// Whether the same request can succeed later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connect(error) => error.is_retriable(),
            Self::ConnectionLost { .. } => true,
            Self::Refused { code, .. } => code.is_retriable(),
            Self::Call { fault, .. } => {
                matches!(fault, CallFault::NotSent(_) | CallFault::TimedOut(_))
            }
            Self::TooLarge { .. } => false,
        }
    }

    /// Whether the change may have been made nevertheless.
    #[must_use]
    pub fn may_have_committed(&self) -> bool {
        match self {
            Self::ConnectionLost { sent, .. } => *sent,
            Self::Refused { code, .. } => code.may_have_committed(),
            Self::Call { fault, .. } => matches!(
                fault,
                CallFault::TimedOut(_) | CallFault::MalformedAnswer(_)
            ),
            Self::Connect(_) | Self::TooLarge { .. } => false,
        }
    }

    /// A stable error name for scripts and metrics; the broker's error code if the broker refused.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Connect(error) => error.code(),
            Self::ConnectionLost { .. } => "ConnectionLost",
            Self::Refused { code, .. } => code.name(),
            Self::TooLarge { .. } => "FrameTooLarge",
            Self::Call { fault, .. } => match fault {
                CallFault::NotSent(_) => "NotSent",
                CallFault::TimedOut(_) => "TimedOut",
                CallFault::MalformedAnswer(_) => "MalformedAnswer",
                CallFault::NoCommonVersion => "UnsupportedVersion",
            },
        }
    }

    /// The broker's error code, if the broker refused.
    #[must_use]
    pub const fn broker_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            Self::Connect(ConnectError::Refused { code, .. }) => Some(*code),
            _ => None,
        }
    }
}
