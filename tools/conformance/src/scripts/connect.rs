//! Scripts for clients that connect.

use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;

use crate::evaluation::Findings;
use crate::log::Refused;
use crate::script::Script;
use crate::stage::Stage;

/// Most attempts: a client with more ignores a permanent error from all three brokers.
const ATTEMPTS_MAX: usize = 12;

/// Every Hello is refused permanently.
#[derive(Debug, Default)]
pub(crate) struct WrongCluster;

impl Script for WrongCluster {
    fn refuse(&mut self, _: &mut Stage, _: NodeId, api: Api) -> Option<Refused> {
        let message = "this broker is of another cluster";
        (api == Api::Hello).then(|| Refused::new(ErrorCode::WrongCluster, message))
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        let attempts = stage.journal.connections.len();
        if attempts > ATTEMPTS_MAX {
            findings.fault(format!(
                "it connected {attempts} times, though each response said that the cluster is another one: that \
                 is for the application to know"
            ));
        }
    }
}
