//! ProbeLink and Witness: answers the probes and pings of other brokers, and the controller's questions about them.

use std::sync::Arc;

use highwater_protocol::codec::Reserved;
use highwater_protocol::ids::BrokerEpoch;
use highwater_protocol::messages::{
    ProbeLinkRequest, ProbeLinkResponse, WitnessRequest, WitnessResponse,
};

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;
use crate::shared::heartbeats::Wish;

impl Handle for ProbeLinkRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let probe = call
            .shared
            .cluster
            .health
            .monitor()
            .on_probe(self.from, self.probe);
        call.now(ProbeLinkResponse { probe })
    }
}

impl Handle for WitnessRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = call.shared;
        if shared.membership.heartbeats.has_ended() || !shared.cluster.stance().sends_pings {
            // With its epoch, the response would be a sign of life of a broker that serves nothing.
            return call.now(witness_response(BrokerEpoch::ZERO, false));
        }
        let broker_epoch = shared.membership.broker_epoch();
        let subject = (self.subject, self.subject_epoch);
        let timeout_ms = u64::from(self.timeout_ms);
        let (session_ms, index) = (u64::from(self.session_ms), self.metadata_index);
        let peer_leases = Arc::clone(&shared.membership.peer_leases);
        if self.from == self.subject {
            let is_stopping = shared.membership.heartbeats.wished() == Wish::Stop;
            let may_grant = shared.cluster.lease.may_grant(is_stopping);
            let agrees = peer_leases.on_ping(subject, timeout_ms, session_ms, index, may_grant);
            return call.now(witness_response(broker_epoch, agrees));
        }
        if session_ms > 0 {
            peer_leases.on_introduction(subject, timeout_ms, session_ms);
        }
        call.later(async move {
            let agrees = peer_leases.give_up(subject, timeout_ms, index).await;
            Ok(witness_response(broker_epoch, agrees))
        })
    }
}

fn witness_response(broker_epoch: BrokerEpoch, agrees: bool) -> WitnessResponse {
    WitnessResponse {
        broker_epoch,
        agrees,
        reserved: Reserved,
    }
}
