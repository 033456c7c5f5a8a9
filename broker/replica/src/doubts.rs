//! Replicas whose logs have opened although the disk has lost or changed a part of them: what the controller learns of them,
//! and whether they are used.

use highwater_coordination::cluster_image::ClusterImage;
use highwater_coordination::reassignment::origin_of;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::PartitionsOfTopic;
use highwater_protocol::metadata_version::UNPROVEN_REPLICAS;
use highwater_storage::Engine;

use crate::by_topic;
use crate::partition::Partition;
use crate::reconcile::{OpenedPartition, damaged};

/// The partitions that a registration reports as damaged: those whose logs cannot be used, and those whose logs are incomplete.
/// Must be called before [`Engine::session_evidence`].
///
/// An only copy that is reported leads again when its broker is unfenced. But before [`UNPROVEN_REPLICAS`] the controller may be
/// of a build that leaves it offline. So if `image` is that old and shows no other replica of some incomplete log, none is
/// reported. The evidence then vouches for no log of this broker, which costs an only copy nothing.
pub fn to_report(
    engine: &Engine,
    image: &ClusterImage,
    node: NodeId,
    opened: &[OpenedPartition],
) -> Vec<PartitionsOfTopic> {
    let is_incomplete =
        |one: &OpenedPartition| one.log.as_ref().is_ok_and(|log| log.is_incomplete());
    let has_others = |one: &OpenedPartition| {
        let topic = image.topic_by_id(one.meta.topic_id);
        let partition = topic.and_then(|topic| topic.partition(one.meta.partition));
        partition.is_some_and(|partition| origin_of(partition).any(|other| other != node))
    };
    if image.metadata_version() < UNPROVEN_REPLICAS
        && opened
            .iter()
            .any(|one| is_incomplete(one) && !has_others(one))
    {
        return damaged(opened);
    }
    engine.reports_incomplete_logs();
    let reported = opened
        .iter()
        .filter(|one| one.log.is_err() || is_incomplete(one));
    by_topic::partitions(reported.map(|one| (one.meta.topic_id, one.meta.partition)))
}

/// Takes a suspect log as it is, because its replica was elected in this incarnation. The controller has learned that the log is
/// incomplete, so there is no better copy.
pub(crate) fn accept_suspect(held: &Partition) {
    if held.log().is_suspect()
        && !held.is_offline()
        && let Err(error) = held.log().clear_suspicion()
    {
        tracing::warn!(%error, "a log stays suspect, and is rebuilt when another broker leads");
    }
}
