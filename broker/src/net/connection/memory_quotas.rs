//! Finds the quotas for memory that apply to a connection.
//!
//! Unlike rates (`throttle.rs`), they must be known before a request is read: an incomplete frame holds memory, too.

use std::sync::Arc;

use highwater_config::SecurityMode;
use highwater_protocol::messages::{QuotaEntity, QuotaLimit};

use super::throttle::{account_of, holders};
use crate::api::Peer;
use crate::resources::admission::QuotaShare;
use crate::shared::Shared;

/// With `security.mode = on`, a user without a quota can reserve this fraction of the clients' budget.
const USER_PART: u64 = 4;

/// The shares from which the connection reserves, the narrowest first.
pub(crate) fn shares(shared: &Shared, peer: &Peer) -> Vec<Arc<QuotaShare>> {
    let image = shared.cluster.metadata.published().load();
    let quotas = image.security().quotas();
    let is_closed = shared.security.mode == SecurityMode::On;
    if !is_closed && quotas.is_empty() {
        return Vec::new();
    }
    let shares = holders(&shared.security, &image, peer).into_iter();
    let shares = shares.filter_map(|holder| {
        let default = (is_closed && holder.0 == QuotaEntity::User)
            .then_some(shared.resources.limits.in_flight_bytes_max / USER_PART);
        let bytes = quotas.limits(holder.0, &holder.1)[QuotaLimit::Memory as usize].or(default)?;
        Some(
            shared
                .resources
                .budgets
                .quotas
                .of(account_of(holder, peer), bytes),
        )
    });
    shares.collect()
}
