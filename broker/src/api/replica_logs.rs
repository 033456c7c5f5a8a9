//! ReplicaLogs: the log ends of this broker's replicas, independent of their leaders.

use highwater_protocol::messages::ReplicaLogsRequest;

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;

impl Handle for ReplicaLogsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let broker_epoch = call.shared.membership.broker_epoch();
        let logs = call
            .shared
            .replicas
            .partitions
            .replica_logs(&self, broker_epoch);
        call.now(logs)
    }
}
