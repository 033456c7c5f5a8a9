//! The APIs and their properties, which come from the rows of `api/table.rs`.
//!
//! Brokers use the rows to dispatch, reject and forward requests; brokers and clients use them to decide whether a request
//! can be repeated.

mod table;

use std::fmt;

pub use self::table::Api;
use crate::codec::Wire;
use crate::ids::NodeId;

/// The body of a request, with the type of its response.
pub trait Request: Wire + fmt::Debug + PartialEq {
    /// The API of the request.
    const API: Api;
    /// The body of the response.
    type Response: Wire + fmt::Debug + PartialEq;

    /// The broker that the request names as its sender, if it does. It must be the node that Hello
    /// named on the same connection, because a broker may only send reports about itself.
    fn sender(&self) -> Option<NodeId>;
}

/// The permitted senders of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AskedBy {
    /// Applications and administrators. A broker only forwards it to the controller.
    Clients,
    /// Brokers of the cluster, which have named their node in Hello.
    Brokers,
    /// Clients and brokers.
    Both,
}

/// The broker that answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AnsweredBy {
    /// Any broker.
    AnyBroker,
    /// The leader of the partition; other brokers respond with `NotLeader`.
    Leader,
    /// The active controller; other brokers forward the request.
    Controller,
    /// The coordinator of the group or the transactional id; other brokers respond with `NotCoordinator`.
    Coordinator,
}

/// Whether a request can be repeated after its response was lost, when its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Repeat {
    /// Yes, even to another broker while the first one is only slow: a repetition does no harm.
    Freely,
    /// Yes: executing it twice has the same effect and the same response as once.
    Harmless,
    /// No: only the sender can find out the outcome, or make a repetition harmless.
    Never,
}

/// The preconditions of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Needs {
    /// None but a connection.
    Nothing,
    /// Hello on the same connection. The request is also answered while the broker starts or
    /// recovers, because other brokers and administrators may need it to complete the start.
    Hello,
    /// Hello, and for clients also a broker that has recovered its partitions and is active in the
    /// cluster; before that the response is `Busy`. Other brokers are answered earlier, because the
    /// start may depend on them.
    Recovery,
}

/// An operation on the types of an API that is only known by its number.
pub(crate) trait ApiVisitor {
    /// The result.
    type Output;
    /// Runs the operation.
    fn visit<R: Request>(self) -> Self::Output;
}
