//! Hello: the handshake.

use std::net::SocketAddr;

use highwater_config::BrokerConfig;
use highwater_coordinator::queues::host::STORE_BYTES_MAX;
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::hold_notice;
use highwater_protocol::ids::{ClusterId, NodeId};
use highwater_protocol::messages::{
    ApiRange, HELLO_MAGIC, HelloRequest, HelloResponse, QuotaLimit,
};

use super::Response;
use super::{Call, Client, Handle, Peer, Reply};
use crate::api::login;
use crate::auth::audit::NOT_THIS_NODE;
use crate::service::eventual::Eventual;
use crate::shared::Resources;
use crate::shared::Shared;

/// Clients' names and versions are cut to this length, because they are logged.
const NAME_BYTES_MAX: usize = 256;

/// The names of the operator's tools, which may exceed the limits of connections. Any client can take such a name, so it
/// gives no permissions, and only one of a few places that are taken away again for newer connections.
const COMMAND_LINE: &str = "highwater-cli";
const TOOLS: [&str; 2] = [COMMAND_LINE, "highwater-console"];

impl Handle for HelloRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        greet(call.shared, call.peer, &self, call.reply)
    }
}

impl Peer {
    /// Whether it says that it is the console or the command line.
    pub(crate) fn is_tool(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.is_tool)
    }

    pub(crate) fn is_command_line(&self) -> bool {
        let client = self.client.as_ref();
        client.is_some_and(|client| client.name == COMMAND_LINE)
    }

    /// Whether it has asked to be told when a quota holds it back.
    pub(crate) fn wants_hold_notices(&self) -> bool {
        self.client
            .as_ref()
            .is_some_and(|client| client.wants_hold_notices)
    }

    /// A client that waits for quotas fetches one second's allowance at a time. After a larger response, the heartbeats of
    /// its group could be held back for longer than its session lasts.
    pub(crate) fn fetch_bytes_max(&self) -> u32 {
        let rate = self.quota_accounts.lowest(QuotaLimit::FetchBytes);
        let rate = rate.filter(|_| self.wants_hold_notices());
        rate.and_then(|rate| u32::try_from(rate).ok())
            .unwrap_or(u32::MAX)
    }

    /// The size limit of its requests. Brokers cannot split the write of a queue's partition.
    pub(crate) fn frame_bytes_max(&self, config: &BrokerConfig, resources: &Resources) -> u32 {
        match self.node_id() {
            Some(_) => config.network.frame_bytes_max.max(STORE_BYTES_MAX),
            None => resources.limits.memory.request_bytes_max(config),
        }
    }
}

fn greet(
    shared: &Shared,
    peer: &mut Peer,
    request: &HelloRequest,
    reply: Reply<HelloRequest>,
) -> Eventual<Response> {
    if peer.client.is_some() {
        let message = "Hello was already received on this connection";
        return Eventual::Ready(
            reply
                .error(shared, ErrorCode::HelloExpected, message)
                .and_close(),
        );
    }
    if request.magic != HELLO_MAGIC {
        let message = "the client does not use the Highwater protocol";
        return Eventual::Ready(
            reply
                .error(shared, ErrorCode::MalformedRequest, message)
                .and_close(),
        );
    }
    if request.node_id.is_some()
        && let Err(error) =
            super::nodes::check_claim(&shared.metrics, &shared.security, peer, request.node_id)
    {
        peer.audit_denial(&shared.security, Api::Hello.name(), NOT_THIS_NODE);
        return Eventual::Ready(reply.refuse(shared, error).and_close());
    }
    // Brokers name their quorum, because an abandoned quorum of the same cluster has other
    // metadata.
    let own = match request.node_id {
        Some(_) => shared.cluster.identity.quorum_id(),
        None => shared.cluster.cluster_id,
    };
    if let Some(expected) = request.cluster_id.filter(|id| *id != own) {
        if let Some(node) = request.node_id {
            note_foreign_call(shared, node, expected, peer.remote);
        }
        let message = format!(
            "this broker belongs to cluster {}, quorum {}, not to {expected}",
            shared.cluster.cluster_id, shared.cluster.identity.quorum
        );
        return Eventual::Ready(
            reply
                .error(shared, ErrorCode::WrongCluster, &message)
                .and_close(),
        );
    }
    if request.node_id.is_some() && request.cluster_id.is_none() {
        let message = "a broker must name its cluster in Hello";
        return Eventual::Ready(
            reply
                .error(shared, ErrorCode::WrongCluster, message)
                .and_close(),
        );
    }
    if peer.is_beyond_limits && request.node_id.is_none() {
        // A removed node gets no place on the port for brokers. After `Busy` it would try to join forever.
        if let Err(error) = super::nodes::check_not_removed(&shared.cluster, &peer.caller.principal)
        {
            peer.audit_denial(&shared.security, Api::Hello.name(), NOT_THIS_NODE);
            return Eventual::Ready(reply.refuse(shared, error).and_close());
        }
        if !TOOLS.contains(&request.client_name.as_str()) {
            shared.metrics.connection_refused();
            let message = "too many connections, in total or from this address";
            return Eventual::Ready(reply.error(shared, ErrorCode::Busy, message).and_close());
        }
    }
    if request.node_id.is_none() && !peer.is_encrypted && shared.security.certificates.is_some() {
        shared.metrics.tls().plain_text_connections.inc();
    }
    if let Some(node) = request.node_id {
        shared.cluster.peers.heard_from(node);
    }
    peer.client = Some(Client {
        name: cut(&request.client_name).to_owned(),
        version: cut(&request.client_version).to_owned(),
        node_id: request.node_id,
        is_tool: TOOLS.contains(&request.client_name.as_str()),
        wants_hold_notices: cut(&request.client_version).ends_with(hold_notice::WANTED),
    });
    let network = &shared.config.network;
    let response = HelloResponse {
        cluster_id: own,
        node_id: shared.cluster.node_id,
        broker_version: env!("CARGO_PKG_VERSION").to_owned(),
        apis: Api::ALL.iter().map(|api| api_range(*api)).collect(),
        frame_bytes_max: peer.frame_bytes_max(&shared.config, &shared.resources),
        in_flight_bytes_max: u32::try_from(network.connection_in_flight_bytes_max)
            .unwrap_or(u32::MAX),
        in_flight_requests_max: network.connection_in_flight_requests_max,
        // A client that need not log in is offered no mechanism.
        auth_mechanisms: match login::is_required(&shared.security, peer) {
            true => login::mechanism_names(&shared.config, &shared.security, peer),
            false => Vec::new(),
        },
    };
    Eventual::Ready(reply.ok(shared, response))
}

fn api_range(api: Api) -> ApiRange {
    let (lowest, highest) = api.versions();
    ApiRange {
        api: api.code(),
        version_min: lowest.0,
        version_max: highest.0,
    }
}

fn cut(text: &str) -> &str {
    let mut end = text.len().min(NAME_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// Notes the Hello of a node that expects another quorum than that of this broker, for `second_cluster.rs`.
fn note_foreign_call(shared: &Shared, node: NodeId, expected: ClusterId, from: Option<SocketAddr>) {
    // A generation changes only the second half of the id. Other quorums of this cluster are left to `succession.rs`.
    if expected.into_bytes()[..8] == shared.cluster.cluster_id.into_bytes()[..8] {
        return;
    }
    let call = (node, from.map(|at| at.ip()));
    shared.membership.foreign_call.send_replace(Some(call));
    if let Some(from) = from {
        let reason = format!(
            "node {node} of another cluster looks for one of its brokers at this address. If that is this broker, mount its own \
             volume and restart it"
        );
        shared.telemetry.foreign.note(from, &reason);
    }
}
