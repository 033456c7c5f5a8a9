//! Writes the markers of decided transactions: the task around [`MarkerSender`], one for each coordinator of transactions on
//! this broker.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_coordinator::shard::host::Shard;
use highwater_coordinator::transactions::markers::{Delivered, Delivery, MarkerSender};
use highwater_coordinator::transactions::{Reply, Request, Transactions};
use highwater_protocol::api::Api;
use highwater_transport::RequestError;
use tokio::time::sleep;
use tracing::debug;

use crate::api::write_markers;
use crate::cluster::lease;
use crate::service::decisions::{Now, ask};
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::coordinators::Coordinators;

/// Time limit for a response, above the time for which a leader waits until markers are committed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// Writes the markers of a coordinator until its leader epoch is over.
pub(crate) async fn write_all(shared: Arc<Shared>, shard: Arc<Shard<Transactions>>) {
    let mut sender = MarkerSender::new(shard.partition().key().1);
    let mut in_flight = FuturesUnordered::new();
    let mut poll = None;
    while !shard.is_over() {
        let now = Now::of(&shared);
        while let Some(request) = sender.next_request(lease::now()) {
            let is_poll = matches!(request, Request::Markers { .. });
            match ask(&shared, &shard, request.clone(), &now) {
                Ok(accepted) if is_poll => poll = Some(accepted.outcome),
                Ok(_) => {}
                Err(_) => sender.on_refused(request, lease::now()),
            }
        }
        for delivery in sender.due(now.image(), lease::now()) {
            in_flight.push(deliver(Arc::clone(&shared), delivery));
        }

        let idle = sender.next_due().map(|due| {
            let now = lease::now().millis();
            Duration::from_millis(due.millis().saturating_sub(now))
        });
        let response = async {
            match &mut poll {
                Some(poll) => poll.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            outcome = response => {
                poll = None;
                let markers = match outcome {
                    Ok(Ok(Reply::Markers(markers))) if shared.cluster.lease.is_valid() => Some(markers),
                    _ => None,
                };
                sender.on_markers(markers, lease::now());
            }
            Some((delivery, delivered)) = in_flight.next() => {
                sender.on_response(&delivery, &delivered, lease::now());
            }
            () = sleep(idle.unwrap_or_default()), if idle.is_some() => {}
        }
    }
}

async fn deliver(shared: Arc<Shared>, delivery: Delivery) -> (Delivery, Delivered) {
    if delivery.to == shared.cluster.node_id {
        let response = write_markers(&shared, &delivery.request).await;
        return (delivery, Delivered::Responded(response));
    }
    let delivered = send(&shared.cluster, &shared.coordinators, &delivery).await;
    (delivery, delivered)
}

async fn send(cluster: &Cluster, coordinators: &Coordinators, delivery: &Delivery) -> Delivered {
    let Ok(peers) = coordinators.peers() else {
        return Delivered::Refused;
    };
    let timeout = peers.stretched(RESPONSE_TIMEOUT);
    let leads_none = |image: &ClusterImage| !delivery.is_for_a_leader(image);
    let connection = tokio::select! {
        biased;
        connection = peers.connection(delivery.to, Api::WriteMarkers, timeout) => connection,
        () = cluster.metadata.until(leads_none) => return Delivered::Refused,
    };
    let Ok(connection) = connection else {
        return Delivered::Refused;
    };
    let reply = tokio::select! {
        biased;
        reply = connection.call(&delivery.request, timeout) => reply,
        // A leader that is paused or cut off never responds, and its successor can have the markers at once.
        () = cluster.metadata.until(leads_none) => return Delivered::Unknown,
    };
    match reply {
        Ok(response) => Delivered::Responded(response),
        Err(error) => {
            debug!(to = %delivery.to, %error, "markers were not written; trying again");
            match error {
                RequestError::Refused { .. } => Delivered::Refused,
                error if !error.may_have_committed() => Delivered::Refused,
                _ => Delivered::Unknown,
            }
        }
    }
}
