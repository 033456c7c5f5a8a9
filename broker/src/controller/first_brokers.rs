//! The first seconds of a cluster, in which the broker that has formed it is ready before the others.

use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use tokio::time::{sleep_until, timeout_at};

use super::Controller;

/// For how many sessions after its start the founder expects the others. One of them may have failed since it answered.
const SESSIONS_MAX: u32 = 5;

/// Within this time the nodes of a running cluster call an address at which one of them is missing. It is twice their longest pause
/// between two attempts to connect.
const CALLED_WITHIN: Duration = Duration::from_secs(1);

/// Whether some of the brokers for which this one has formed the cluster have never been active.
pub(crate) fn lacks_founders(controller: &Controller, image: &ClusterImage) -> bool {
    let started = image.brokers().filter(|(_, one)| one.last_active.is_some());
    started.count() + image.removed_count() < controller.settings.founders
}

/// Waits for those brokers. A topic that is created without them would lack their replicas for good.
pub(super) async fn until_formed(controller: &Controller) {
    until_unclaimed(controller).await;
    let deadline = controller.started + SESSIONS_MAX * controller.settings.cluster.session_timeout;
    let mut applied = controller.quorum.watch_applied();
    let formed = applied.wait_for(|applied| !lacks_founders(controller, &applied.image));
    // Without them the topic gets the brokers that there are, and `doctor` names it once there are more.
    let _ = timeout_at(deadline, formed).await;
}

/// Waits until the nodes of a cluster that had this address would have stopped this one (`membership/second_cluster.rs`). So a
/// second cluster acknowledges no record, and gives no producer an id that the first one has assigned.
pub(super) async fn until_unclaimed(controller: &Controller) {
    let has_topics = controller.image().topics().len() > 0;
    if controller.settings.has_lasting_address && !has_topics {
        sleep_until(controller.started + CALLED_WITHIN).await;
    }
}
