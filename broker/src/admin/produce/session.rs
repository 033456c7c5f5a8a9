//! What a connection may use. It counts in the same accounts and the same memory budget as one with another protocol.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{BodyDataStream, HttpBody};
use futures_util::StreamExt;
use highwater_config::BrokerConfig;
use highwater_protocol::messages::QuotaLimit;
use highwater_schemas::rest::Failure;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::crowd::Member;
use super::list::ELEMENTS_MAX;
use super::{Gateway, codes};
use crate::api::{Client, Peer};
use crate::auth::caller::Origin;
use crate::net::connection::memory_quotas;
use crate::net::connection::throttle::Throttle;
use crate::net::slow_clients::{Direction, Pace};
use crate::resources::admission::{Budget, FREE_BYTES, Reservation};
use crate::resources::quotas::QuotaAccounts;
use crate::shared::Shared;
use crate::telemetry::metrics::Metrics;

/// The client name under which quotas know these connections.
const CLIENT_NAME: &str = "http";
/// A buffer of up to this size is allocated for a body that has only been announced.
const FIRST_BUFFER_BYTES_MAX: usize = 256 << 10;
/// The shortest record is `{},`.
const RECORD_TEXT_BYTES_MIN: usize = 3;
/// Memory of an empty record in its batch, and of its place.
const EMPTY_RECORD_BYTES: usize = 16;
/// How often the rate of a body that has stalled is checked.
const PACE_INTERVAL: Duration = Duration::from_millis(500);

/// One connection.
pub(in crate::admin) struct Session {
    pub(super) gateway: Arc<Gateway>,
    pub(super) member: Member,
    quotas: Mutex<(Throttle, Peer)>,
}

impl Session {
    pub(in crate::admin) fn open(gateway: Arc<Gateway>, address: IpAddr) -> Self {
        let member = gateway.crowd.join(address);
        let peer = Peer {
            client: Some(Client {
                name: CLIENT_NAME.to_owned(),
                ..Client::default()
            }),
            ..Peer::default()
        };
        Self {
            gateway,
            member,
            quotas: Mutex::new((Throttle::default(), peer)),
        }
    }

    /// Waits until the connection is within the limit of its address. Returns whether it is.
    pub(in crate::admin) async fn take_turn(&self, within: Duration) -> bool {
        self.member.take_turn(within).await
    }

    /// Reads a body when the caller's quotas allow it. The wait comes first, so that it holds no memory. The connection has to
    /// end after an error.
    pub(super) async fn receive(
        &self,
        shared: &Shared,
        origin: &Origin,
        body: &mut BodyDataStream,
        wait_max: Duration,
    ) -> Result<(String, Reservation), Failure> {
        let announced = HttpBody::size_hint(body).lower();
        check_size(&shared.config, announced)?;
        let announced = announced as usize;
        let (budget, share) = self.gateway.memory(&shared.resources);
        let mut memory = Reservation::empty(share);
        let (quota_accounts, wait_as_new) = self.follow_quotas(shared, origin, &mut memory)?;
        wait_for_turn(
            &shared.metrics,
            &quota_accounts,
            announced,
            wait_as_new,
            wait_max,
        )
        .await?;
        let mut bytes = Vec::with_capacity(announced.min(FIRST_BUFFER_BYTES_MAX));
        let mut pace = Pace::new(Direction::Sending);
        loop {
            check_pace(&mut pace, budget, &memory, bytes.len())?;
            let part = match timeout(PACE_INTERVAL, body.next()).await {
                Ok(Some(part)) => part,
                Ok(None) => break,
                Err(_) => continue,
            };
            let part = part.map_err(|error| Failure::new(codes::BAD_REQUEST, error))?;
            shared.metrics.bytes_in(part.len());
            if announced == 0 {
                // A chunked body has no length. Later requests wait for it.
                quota_accounts.charge(QuotaLimit::ProduceBytes, part.len());
            }
            let size = bytes.len() + part.len();
            check_size(&shared.config, size as u64)?;
            let arrived = Instant::now();
            // Only what has arrived counts, so that idle uploads keep nobody out.
            budget.reserve(&mut memory, memory_for(size)).await;
            if arrived.elapsed() >= PACE_INTERVAL {
                // The client has waited for the broker.
                pace.restart();
            }
            bytes.extend_from_slice(&part);
        }
        let text = String::from_utf8(bytes).map_err(|error| {
            Failure::new(
                codes::BAD_REQUEST,
                format!("the body must be UTF-8: {error}"),
            )
        })?;
        Ok((text, memory))
    }

    /// Counts the connection for this caller, since each request has its own login. Returns the accounts, and the time for
    /// which a new connection has to wait.
    fn follow_quotas(
        &self,
        shared: &Shared,
        origin: &Origin,
        memory: &mut Reservation,
    ) -> Result<(QuotaAccounts, Duration), Failure> {
        let mut quotas = self.quotas.lock();
        let (throttle, peer) = &mut *quotas;
        peer.remote = origin.address;
        // The throttle looks the quotas up again when the pointer changes.
        if peer.caller != origin.caller {
            peer.caller = Arc::clone(&origin.caller);
        }
        let wait = throttle.follow(shared, peer).map_err(|error| {
            shared.metrics.access().quota_refused();
            codes::failure(&error)
        })?;
        memory.limit_by(&memory_quotas::shares(shared, peer));
        Ok((peer.quota_accounts.clone(), wait))
    }
}

/// A body must keep the same minimum rates as a frame of the other protocols.
fn check_pace(
    pace: &mut Pace,
    budget: &Budget,
    memory: &Reservation,
    received: usize,
) -> Result<(), Failure> {
    let (now, held) = (Instant::now(), memory_for(received));
    let others_wait = held > FREE_BYTES && budget.is_short_for_others(memory, 0, now);
    if pace.is_too_slow(received as u64, held, others_wait, now) {
        let message =
            "the body arrives too slowly for the memory that it holds; nothing was written";
        return Err(Failure::new(codes::TIMEOUT, message));
    }
    Ok(())
}

/// Charges a request, and holds it back. One that would outwait its client is refused, and costs nothing.
async fn wait_for_turn(
    metrics: &Metrics,
    quota_accounts: &QuotaAccounts,
    bytes: usize,
    wait_as_new: Duration,
    wait_max: Duration,
) -> Result<(), Failure> {
    let wait = wait_as_new
        .max(quota_accounts.charge(QuotaLimit::Requests, 1))
        .max(quota_accounts.charge(QuotaLimit::ProduceBytes, bytes));
    if wait > wait_max {
        quota_accounts.refund(
            QuotaLimit::NewConnections,
            usize::from(!wait_as_new.is_zero()),
        );
        quota_accounts.refund(QuotaLimit::Requests, 1);
        quota_accounts.refund(QuotaLimit::ProduceBytes, bytes);
        metrics.access().quota_refused();
        let message = format!(
            "a quota allows the next request in {} s; `highwater quota list` shows the quotas",
            wait.as_secs() + 1
        );
        return Err(Failure::new(codes::OVER_QUOTA, message));
    }
    if !wait.is_zero() {
        metrics.access().quota_delayed();
        tokio::time::sleep(wait).await;
    }
    Ok(())
}

/// The records must also fit into a frame to their leader.
fn check_size(config: &BrokerConfig, bytes: u64) -> Result<(), Failure> {
    let own = (config.http.request_bytes_max, "http.request.bytes.max");
    let of_frame = u64::from(config.network.batch_bytes_max());
    let (limit, setting) = own.min((of_frame, "network.frame.bytes.max"));
    if bytes <= limit {
        return Ok(());
    }
    let message = format!(
        "the body has more than the {limit} bytes that {setting} allows; send fewer records at once"
    );
    Err(Failure::new(codes::TOO_LARGE, message))
}

/// Memory for a body and the batches that are made of it.
fn memory_for(body_bytes: usize) -> usize {
    let records_max = (body_bytes / RECORD_TEXT_BYTES_MIN).min(ELEMENTS_MAX);
    2 * body_bytes + records_max * EMPTY_RECORD_BYTES
}
