//! The other end of a connection, as the handlers of both protocols see it.
//!
//! Everything here lasts as long as the connection. What belongs to one request is a parameter or a result of its call.

use std::net::SocketAddr;
use std::sync::Arc;

use highwater_protocol::ids::NodeId;
use highwater_replica::fetch::ConsumerNeeds;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::login::Login;
use crate::auth::audit::{Event, Outcome};
use crate::auth::caller::{Caller, Origin};
use crate::resources::quotas::QuotaAccounts;
use crate::service::controller::Requester;
use crate::service::fetch::{ColdReads, FetchCaller};
use crate::service::produce::Producer;
use crate::service::produce::producer_order::ProducerOrder;
use crate::service::time_slice::TimeSlice;
use crate::shared::security::Security;
use crate::shared::used_queues::UsedQueues;

/// Information about the other end of a connection.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    /// The address at which this client reaches this broker.
    pub(crate) local: Option<SocketAddr>,
    /// The address of the client.
    pub(crate) remote: Option<SocketAddr>,
    /// The number of the connection. Those that were opened later have higher ones.
    pub(crate) connection: u64,
    /// The connection exceeds the limits: only another broker or a tool of the operator is accepted.
    pub(crate) is_beyond_limits: bool,
    /// What the other end has proved about itself.
    pub(crate) caller: Arc<Caller>,
    /// The connection uses TLS.
    pub(crate) is_encrypted: bool,
    /// It is not the other end itself, but a client for which that broker forwards a request.
    pub(crate) is_forwarded: bool,
    /// The accounts of its quotas.
    pub(crate) quota_accounts: QuotaAccounts,
    /// Set by Hello.
    pub(crate) client: Option<Client>,
    /// Its login, which sets `caller` when it is complete.
    pub(crate) login: Login,
    /// Every fetch that new records wake holds a clone. Notified when other connections need the memory of these
    /// fetches.
    pub(crate) waiting_fetches: Arc<Notify>,
    pub(crate) cold_reads: ColdReads,
    /// Cancelled when the client has closed its side of the connection.
    pub(crate) hung_up: CancellationToken,
    pub(crate) time_slice: TimeSlice,
    /// Held by the connection's request that waits for disk operations, or runs them.
    pub(crate) disk_lock: Arc<tokio::sync::Mutex<()>>,
    /// Ends the leases of the connection's workers when it is dropped.
    pub(crate) queues: Arc<UsedQueues>,
    /// The order of requests with batches of transactions.
    pub(crate) producer_order: Arc<Mutex<ProducerOrder>>,
}

impl Peer {
    /// Records the denial of a request that has not got as far as the rule of its API.
    pub(crate) fn audit_denial(&self, security: &Security, api: &'static str, reason: &str) {
        security.audit.count(Event {
            reason: Some(reason.to_owned()),
            ..Event::new(&self.caller, self.remote, api, Outcome::Refused)
        });
    }

    /// The same end, for a call of the service.
    pub(crate) fn producer(&self) -> Producer {
        Producer {
            origin: self.origin(),
            is_this_broker: false,
            quota_accounts: self.quota_accounts.clone(),
            order: Arc::clone(&self.producer_order),
            gaps: None,
        }
    }

    /// The same end, for a call of the service.
    pub(crate) fn fetch_caller(&self) -> FetchCaller {
        FetchCaller {
            origin: self.origin(),
            quota_accounts: self.quota_accounts.clone(),
            connection: self.connection,
            hurried: Arc::clone(&self.waiting_fetches),
            cold_reads: self.cold_reads.clone(),
            needs: ConsumerNeeds::default(),
            skips_aborted: true,
            listener: None,
        }
    }

    /// Whether the sender is a client or another broker.
    pub(super) fn requester(&self) -> Requester {
        match self.node_id() {
            Some(_) => Requester::Broker,
            None => Requester::Client,
        }
    }

    /// What the handler of one request needs to know of the client, for requests that are made on its behalf.
    pub(crate) fn for_one_request(&self) -> Self {
        Self {
            local: self.local,
            remote: self.remote,
            connection: self.connection,
            caller: Arc::clone(&self.caller),
            is_encrypted: self.is_encrypted,
            quota_accounts: self.quota_accounts.clone(),
            client: self.client.clone(),
            waiting_fetches: Arc::clone(&self.waiting_fetches),
            cold_reads: self.cold_reads.clone(),
            hung_up: self.hung_up.clone(),
            disk_lock: Arc::clone(&self.disk_lock),
            queues: Arc::clone(&self.queues),
            producer_order: Arc::clone(&self.producer_order),
            is_forwarded: self.is_forwarded,
            is_beyond_limits: false,
            login: Login::default(),
            time_slice: TimeSlice::default(),
        }
    }

    pub(super) fn client_name(&self) -> String {
        self.client
            .as_ref()
            .map(|client| client.name.clone())
            .unwrap_or_default()
    }

    pub(super) fn client_host(&self) -> String {
        self.remote
            .map(|address| address.ip().to_canonical().to_string())
            .unwrap_or_default()
    }

    /// Whose its requests are.
    pub(crate) fn origin(&self) -> Origin {
        Origin {
            caller: Arc::clone(&self.caller),
            address: self.remote,
            link: self.node_id().filter(|_| !self.is_forwarded),
        }
    }

    /// The node id, if the sender is another broker.
    pub(super) fn node_id(&self) -> Option<NodeId> {
        self.client.as_ref().and_then(|client| client.node_id)
    }
}

/// What a client says about itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct Client {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The node id, if the sender is another broker.
    pub(crate) node_id: Option<NodeId>,
    /// Its Hello says that it is the console or the command line.
    pub(crate) is_tool: bool,
    /// Its Hello has asked to be told when a quota holds it back.
    pub(crate) wants_hold_notices: bool,
}
