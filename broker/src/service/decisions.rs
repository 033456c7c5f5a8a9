//! Lets the coordinators on this broker decide.

use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::SecurityMode;
use highwater_coordinator::shard::host::{Accepted, Shard, not_coordinator};
use highwater_coordinator::shard::{At, Machine};
use highwater_protocol::ids::{LeaderEpoch, ProducerId};
use highwater_protocol::producer_owner::ProducerOwner;
use highwater_replica::api_error::ApiError;

use crate::cluster::lease;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::security::Security;

/// The circumstances of decisions: one time and one image of the cluster.
pub(crate) struct Now {
    index: u64,
    image: Arc<ClusterImage>,
    expiry: highwater_protocol::expiry_time::ExpiryTime,
    now: highwater_cluster::moment::Moment,
}

impl Now {
    pub(crate) fn of(shared: &Shared) -> Self {
        let (index, image) = shared.cluster.metadata.with_index();
        Self {
            index,
            image,
            expiry: shared.clock.expiry(),
            now: lease::now(),
        }
    }

    pub(crate) fn image(&self) -> &ClusterImage {
        &self.image
    }

    /// For a decision that may use this producer id.
    pub(crate) fn at(&self, fresh_id: Option<ProducerId>) -> At<'_> {
        At {
            now: self.now,
            wall: self.expiry.stamp(),
            expiry: self.expiry,
            cluster: &self.image,
            cluster_index: self.index,
            // The shard replaces it by its own.
            epoch: LeaderEpoch::ZERO,
            fresh_id,
        }
    }
}

/// Lets a shard decide on a request.
pub(crate) fn ask<M: Machine>(
    shared: &Shared,
    shard: &Shard<M>,
    request: M::Request,
    now: &Now,
) -> Result<Accepted<M>, ApiError> {
    // The lease is checked again before the response. This first check avoids changes that the next coordinator would not
    // have.
    if !shared.cluster.lease.is_valid() {
        return Err(not_coordinator());
    }
    shared.coordinators.note_request();
    lend_id::<M, _>(&shared.cluster, &shared.security, |id| {
        let accepted = shard.request(request, &now.at(id));
        let took_id = accepted
            .as_ref()
            .is_ok_and(|accepted| accepted.took_fresh_id);
        (accepted, took_id)
    })
}

/// Lends a producer id to a decision, if decisions of these coordinators need any. `decide` returns whether it took the id.
pub(crate) fn lend_id<M: Machine, T>(
    cluster: &Cluster,
    security: &Security,
    decide: impl FnOnce(Option<ProducerId>) -> (T, bool),
) -> T {
    if M::NEEDS_IDS {
        let owned = |serial: ProducerId| match security.mode {
            SecurityMode::Off => serial,
            _ => serial.owned_by(ProducerOwner::TransactionalId),
        };
        cluster
            .producer_ids
            .lend(|serial| decide(serial.map(owned)))
    } else {
        decide(None).0
    }
}
