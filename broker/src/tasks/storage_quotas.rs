//! Measures the storage of the topics that have a quota, for the controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_cluster::controller::quotas::evaluate_storage;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::messages::MeasureStorageRequest;
use tracing::{debug, info, warn};

use crate::api::quotas::measure;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

/// Interval at which storage is measured.
const MEASURE_EVERY: Duration = Duration::from_secs(10);

/// Time limit for a broker's response.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until its runtime ends, and works while this broker is the active controller.
pub(crate) async fn watch_storage(shared: Arc<Shared>) {
    loop {
        let known = Arc::clone(shared.cluster.metadata.image().security().quotas());
        measure_storage(&shared.cluster, &shared.replicas).await;
        // A new quota is looked at without delay.
        let has_changed = |image: &ClusterImage| !Arc::ptr_eq(image.security().quotas(), &known);
        shared
            .cluster
            .metadata
            .wait_for(has_changed, MEASURE_EVERY)
            .await;
    }
}

/// Asks all brokers for their bytes, and stops or resumes the writes to topics with a storage quota.
pub(crate) async fn measure_storage(cluster: &Cluster, replicas: &Replicas) {
    let (controller, image) = (&cluster.controller, cluster.controller.image());
    let limited = image.security().quotas().storage();
    let prefixes = limited.map(|(prefix, _)| prefix.clone()).collect();
    let request = &MeasureStorageRequest { prefixes };
    if request.prefixes.is_empty() || controller.term().is_err() {
        return;
    }
    let brokers = image.brokers();
    let brokers = brokers.filter(|(_, broker)| broker.registration.is_some() && !broker.fenced);
    let requested = brokers.map(|(node, _)| async move {
        match node == cluster.node_id {
            true => Some(measure(replicas, request)),
            false => cluster
                .peers
                .call(node, request, MEASURE_TIMEOUT)
                .await
                .ok(),
        }
    });
    let responses = join_all(requested).await;
    let mut used = BTreeMap::<String, u64>::new();
    for response in responses.iter().flatten() {
        for (prefix, bytes) in request.prefixes.iter().zip(&response.bytes) {
            let sum = used.entry(prefix.clone()).or_default();
            *sum = sum.saturating_add(*bytes);
        }
    }
    let is_complete = responses.iter().all(Option::is_some);
    let evaluated =
        controller.change(move |now| Ok(evaluate_storage(now.image, &used, is_complete)));
    let (changes, _) = match evaluated.await {
        Ok(evaluated) => evaluated,
        Err(error) => return debug!(%error, "storage quotas are not checked this time"),
    };
    for (prefix, is_full) in changes {
        match is_full {
            true => warn!(
                prefix,
                "topics have used up their storage quota: writes are refused"
            ),
            false => info!(prefix, "topics are within their storage quota again"),
        }
    }
}
