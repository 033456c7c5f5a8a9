//! The long poll of a consumer's fetch session, in either protocol.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_coordination::moment::Moment;
use highwater_protocol::messages as m;
use highwater_replica::fetch::{Fetches, NEVER_WAITS};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Peer, locality, pause};
use crate::cluster::lease;
use crate::shared::Shared;
use crate::shared::consumer_sessions::{Circumstances, Session};

/// What a client asks of the whole response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchLimits {
    pub(crate) wait_ms_max: u32,
    pub(crate) bytes_min: u32,
    pub(crate) bytes_max: u32,
    pub(crate) isolation: m::Isolation,
}

/// The circumstances of a request. Call this before reading the metadata and the rights, so that no change is missed.
pub(crate) fn circumstances(
    shared: &Shared,
    peer: &Peer,
    limits: FetchLimits,
    rack: &str,
) -> Circumstances {
    Circumstances {
        topics: shared.metadata.index(),
        rules: shared.quorum.applied().index,
        caller: Arc::clone(&peer.caller),
        isolation: limits.isolation,
        locality: locality(shared, peer, rack),
    }
}

/// Whether the response need not wait. `reader` identifies the connection.
pub(crate) fn is_due(
    shared: &Shared,
    reader: u64,
    session: &mut Session,
    limits: FetchLimits,
    now: Moment,
) -> bool {
    let bytes_min = limits.bytes_min.min(limits.bytes_max);
    // A look that gives up counts as enough, and the fetch that follows locates the records.
    let fetches = Fetches {
        reader: reader | NEVER_WAITS,
        ..shared.fetches()
    };
    session.is_due(&fetches, limits.isolation, bytes_min, now)
}

/// Waits until the response is due, the time is over, or `hurried` reports that other connections need the memory.
pub(crate) async fn wait(
    shared: &Shared,
    reader: u64,
    session: &mut Session,
    limits: FetchLimits,
    hurried: &Notify,
) {
    let deadline = Instant::now() + Duration::from_millis(limits.wait_ms_max.into());
    let mut timeout = pin!(tokio::time::sleep_until(deadline));
    loop {
        let is_over = tokio::select! {
            biased;
            () = shared.draining.cancelled() => true,
            () = hurried.notified() => true,
            () = &mut timeout => true,
            () = session.progressed() => false,
        };
        let began = Instant::now();
        if is_due(shared, reader, session, limits, lease::now()) || is_over {
            return;
        }
        pause(began, deadline).await;
    }
}
