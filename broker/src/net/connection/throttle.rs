//! Holds back the requests of a connection that is over a quota. While one is held, nothing more is read.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::metadata::quotas::{Limits, Quotas, address_name};
use highwater_config::SecurityMode;
use highwater_protocol::api::Api;
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::decode_request_header;
use highwater_protocol::hold_notice;
use highwater_protocol::messages::{QuotaEntity, QuotaLimit};
use highwater_protocol::principal::Principal;
use highwater_replica::api_error::ApiError;
use tokio::time::Instant;
use tracing::info;

use super::protocol::Protocol;
use crate::api::{Peer, Response};
use crate::auth::caller::Caller;
use crate::resources::quotas::{AccountConnection, QuotaAccounts};
use crate::shared::cluster::Cluster;
use crate::shared::security::Security;
use crate::shared::{Resources, Shared};
use crate::telemetry::metrics::Metrics;

/// A notice announces at most this much of a hold, and is repeated at each tick of the connection. So a client soon notices
/// a broker that dies during a long hold.
const NOTICE_MAX: Duration = super::TICK.saturating_mul(2);

/// The requests with which a command does the work of an application.
const WITH_RECORDS: [Api; 4] = [Api::Produce, Api::Fetch, Api::RestoreBatches, Api::Lease];

/// See the module.
#[derive(Default)]
pub(crate) struct Throttle {
    /// The quotas and the caller for which the seats were taken.
    known: Option<(Arc<Quotas>, Arc<Caller>)>,
    seats: Vec<AccountConnection>,
    /// Whether the client's name was known then. A Kafka client gives it with its first request.
    had_name: bool,
    /// What the request that is held back has been charged.
    charged: Vec<(QuotaLimit, usize)>,
    /// The request that was held back, and until when it is.
    frame: Option<Bytes>,
    until: Option<Instant>,
}

/// The entities whose quotas apply to a connection, the narrowest first. Brokers have none, and neither have administrators, who
/// must be able to change them.
pub(super) fn holders(
    security: &Security,
    image: &ClusterImage,
    peer: &Peer,
) -> Vec<(QuotaEntity, String)> {
    let client = peer.client.as_ref();
    if peer.caller.is_local_administrator {
        return Vec::new();
    }
    let user = match &peer.caller.principal {
        Principal::Node(_) => return Vec::new(),
        Principal::User(name) if image.security().is_administrator(name) => return Vec::new(),
        Principal::User(name) => Some((QuotaEntity::User, name.to_string())),
        // It can only log in, and may turn out to be an administrator.
        Principal::Anonymous if security.mode == SecurityMode::On => {
            return Vec::new();
        }
        // A broker of an open cluster has nothing but its word.
        Principal::Anonymous if client.is_some_and(|client| client.node_id.is_some()) => {
            return Vec::new();
        }
        Principal::Anonymous => None,
    };
    let client = client.map(|client| (QuotaEntity::Client, client.name.clone()));
    let address = peer.remote.map(|remote| address_name(remote.ip()));
    let address = address.map(|name| (QuotaEntity::Address, name));
    [client, user, address].into_iter().flatten().collect()
}

/// The account in which a holder's use is counted. A client can choose any name, and must not use up the quota of another user's
/// clients.
pub(super) fn account_of(holder: (QuotaEntity, String), peer: &Peer) -> (QuotaEntity, String) {
    let principal = &peer.caller.principal;
    match holder {
        (QuotaEntity::Client, name) => (QuotaEntity::Client, format!("{name} of {principal}")),
        holder => holder,
    }
}

/// The last response of a connection that is one too many, if its protocol has an error for that.
fn refused(protocol: &Protocol, frame: Bytes, error: &ApiError) -> Response {
    match decode_request_header(&mut Decoder::new(frame)) {
        Ok(header) if protocol.has_error_frames() => {
            Response::error(error.code, &error.message, header.correlation)
        }
        _ => Response::none(),
    }
}

/// Beyond the limits of connections, commands may look and repair. Those that move records would stay, and take the places
/// of the others.
fn check_beyond_limits(peer: &Peer, frame: &[u8]) -> Result<(), ApiError> {
    let is_requested = |api: &Api| frame.starts_with(&api.code().to_be_bytes());
    if peer.is_command_line() && WITH_RECORDS.iter().any(is_requested) {
        return Err(ApiError {
            code: ErrorCode::Busy,
            message: "too many connections: in total, from this address, or for a quota".to_owned(),
        });
    }
    Ok(())
}

/// Counts a request that is held back, and now and then names its client.
fn report_hold(metrics: &Metrics, resources: &Resources, peer: &Peer, wait: Duration) {
    metrics.access().quota_delayed();
    if resources.accounts.hold_line.is_due() {
        let client = peer.client.as_ref().map(|client| client.name.as_str());
        let address = peer.remote.map(tracing::field::display);
        info!(client, principal = %peer.caller.principal, address, ?wait, "a quota slows a client down");
    }
}

/// A request that was never carried out costs nothing. Otherwise a client that gives up and tries again would wait ever longer.
impl Drop for Throttle {
    fn drop(&mut self) {
        if self.frame.is_some() {
            for (limit, amount) in &self.charged {
                QuotaAccounts::of(&self.seats).refund(*limit, *amount);
            }
        }
    }
}

impl Throttle {
    /// Returns the request if it may begin, and otherwise holds it back. Refuses a connection that is one too many.
    pub(super) fn pass(
        &mut self,
        shared: &Shared,
        peer: &mut Peer,
        protocol: &Protocol,
        frame: Bytes,
    ) -> Result<Option<Bytes>, Response> {
        // Hello is small, and may come from a broker.
        if peer.client.is_none() && protocol.has_hello() {
            return Ok(Some(frame));
        }
        let mut wait = match self.follow(shared, peer) {
            Ok(wait) => wait,
            Err(error) => {
                shared.metrics.access().quota_refused();
                if let Some(address) = peer.remote {
                    shared.telemetry.foreign.note(address, &error.message);
                }
                return Err(refused(protocol, frame, &error));
            }
        };
        if peer.is_beyond_limits
            && let Err(error) = check_beyond_limits(peer, &frame)
        {
            shared.metrics.connection_refused();
            return Err(refused(protocol, frame, &error));
        }
        if self.seats.is_empty() {
            return Ok(Some(frame));
        }
        let waits_as_new = !wait.is_zero();
        wait = wait.max(peer.quota_accounts.charge(QuotaLimit::Requests, 1));
        let appends = protocol.is_append(&frame);
        if appends {
            wait = wait.max(
                peer.quota_accounts
                    .charge(QuotaLimit::ProduceBytes, frame.len()),
            );
        } else if protocol.is_fetch(&frame) {
            // Its bytes are counted with its response.
            wait = wait.max(peer.quota_accounts.charge(QuotaLimit::FetchBytes, 0));
        }
        if wait.is_zero() {
            return Ok(Some(frame));
        }
        report_hold(&shared.metrics, &shared.resources, peer, wait);
        let appended = if appends { frame.len() } else { 0 };
        self.charged = vec![
            (QuotaLimit::Requests, 1),
            (QuotaLimit::NewConnections, usize::from(waits_as_new)),
            (QuotaLimit::ProduceBytes, appended),
        ];
        (self.frame, self.until) = (Some(frame), Some(Instant::now() + wait));
        Ok(None)
    }

    /// Takes new seats if the quotas or the caller have changed. Returns the time for which a new connection has to wait. One
    /// that is in use stays, whatever the new quotas are.
    pub(crate) fn follow(
        &mut self,
        shared: &Shared,
        peer: &mut Peer,
    ) -> Result<Duration, ApiError> {
        let image = shared.cluster.metadata.published().load();
        let quotas = image.security().quotas();
        let known = self.known.as_ref();
        let is_same_caller = self.had_name == peer.client.is_some()
            && known.is_some_and(|(_, caller)| Arc::ptr_eq(caller, &peer.caller));
        if is_same_caller && known.is_some_and(|(known, _)| Arc::ptr_eq(known, quotas)) {
            return Ok(Duration::ZERO);
        }
        let holders = holders(&shared.security, &image, peer);
        let seats = holders.into_iter().filter_map(|holder| {
            let limits = quotas.limits(holder.0, &holder.1);
            let holder = account_of(holder, peer);
            (limits != Limits::default()).then(|| shared.resources.accounts.enter(holder, limits))
        });
        let before = std::mem::replace(&mut self.seats, seats.collect());
        self.known = Some((Arc::clone(quotas), Arc::clone(&peer.caller)));
        peer.quota_accounts = QuotaAccounts::of(&self.seats);
        self.had_name = peer.client.is_some();
        // Without logins no administrator is exempt, and a used-up quota of connections could not even be raised.
        let is_operator = peer.is_tool() && matches!(peer.caller.principal, Principal::Anonymous);
        let mut wait = Duration::ZERO;
        for seat in self.seats.iter().filter(|_| !is_same_caller) {
            if !before.iter().any(|old| old.is_in_same_account(seat)) {
                match seat.admit(Instant::now()) {
                    Err(_) if is_operator => peer.is_beyond_limits = true,
                    admitted => wait = wait.max(admitted?),
                }
            }
        }
        Ok(wait)
    }

    /// The time until which a request is held back.
    pub(super) fn until(&self) -> Option<Instant> {
        self.until
    }

    /// Tells the client that a request is held back, if one is and the client wants to know.
    pub(super) fn notice(&self, peer: &Peer) -> Option<Response> {
        let until = self.until.filter(|_| peer.wants_hold_notices())?;
        let rest = until.saturating_duration_since(Instant::now());
        Some(Response::new(hold_notice::encode(rest.min(NOTICE_MAX))))
    }

    /// Bytes of the request that was held back.
    pub(super) fn bytes(&self) -> usize {
        self.frame.as_ref().map_or(0, Bytes::len)
    }

    /// Ends the wait if its time is over, or if the quotas of this connection have changed.
    pub(super) fn on_tick(&mut self, cluster: &Cluster, security: &Security, peer: &Peer) {
        let (Some(until), Some((known, _))) = (self.until, &self.known) else {
            return;
        };
        let image = cluster.metadata.image();
        let has_changed = |(entity, name): &(QuotaEntity, String)| {
            known.limits(*entity, name) != image.security().quotas().limits(*entity, name)
        };
        if until <= Instant::now() || holders(security, &image, peer).iter().any(has_changed) {
            self.until = None;
        }
    }

    /// The request that was held back, when its wait has ended.
    pub(super) fn take_due(&mut self) -> Option<Bytes> {
        self.frame.take_if(|_| self.until.is_none())
    }
}

#[cfg(test)]
#[path = "throttle_tests.rs"]
mod tests;
