//! The interface of a scenario: the responses of the brokers, and the requirements for the client.

use highwater_protocol::api::Api;
use highwater_protocol::ids::{NodeId, Offset};
use highwater_protocol::messages::EndTransactionRequest;

use super::evaluation::Findings;
use super::journal::Sent;
use super::log::Refused;
use super::stage::Stage;

/// The outcome of batches for `numbers`, or of the end of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Act {
    /// The broker follows the rules, and sends the result.
    Accept,
    /// The same, but the broker closes the connection without a response.
    AcceptAndHangUp,
    /// The same, but the response is an error.
    AcceptAndReport(Refused),
    /// The broker does nothing but respond with an error.
    Refuse(Refused),
    /// The broker is suspended.
    Ignore,
}

/// The script of a scenario. The defaults are the behaviour of a healthy cluster.
pub(super) trait Script: Send {
    /// Called before the client starts.
    fn prepare(&mut self, _stage: &mut Stage) {}

    /// Called before each response, and regularly while requests wait, for changes that depend on
    /// the time.
    fn advance(&mut self, _stage: &mut Stage) {}

    /// Refuses a request as a whole.
    fn refuse(&mut self, _stage: &mut Stage, _node: NodeId, _api: Api) -> Option<Refused> {
        None
    }

    /// Decides the outcome of batches for `numbers`.
    fn on_batches(&mut self, _stage: &mut Stage, _sent: &Sent) -> Act {
        Act::Accept
    }

    /// Refuses a commit of the group's offset that the group would accept.
    fn on_commit(&mut self, _stage: &mut Stage, _offset: Offset) -> Option<Refused> {
        None
    }

    /// Decides the outcome of the end of a transaction.
    fn on_end(&mut self, _stage: &mut Stage, _request: &EndTransactionRequest) -> Act {
        Act::Accept
    }

    /// Evaluates the client.
    fn evaluate(&self, stage: &Stage, findings: &mut Findings);
}
