//! Replicas whose logs have opened although the disk has lost or changed a part of them: what the controller learns of them,
//! and whether they are used.
//!
//! A suspect log is rebuilt only after another broker has answered as the leader, because it may be the last copy. Its fetch names
//! a future epoch, so the leader records no progress for it.

use highwater_protocol::messages::PartitionsOfTopic;
use highwater_storage::Engine;
use highwater_storage::log::suspicion;

use crate::by_topic;
use crate::partition::Partition;
use crate::reconcile::OpenedPartition;

/// The partitions that a registration reports as damaged: those whose logs cannot be used, and those whose logs are incomplete.
/// Must be called before [`Engine::session_evidence`].
///
/// An only copy that is reported leads again when its broker is unfenced.
pub fn to_report(engine: &Engine, opened: &[OpenedPartition]) -> Vec<PartitionsOfTopic> {
    let is_incomplete = |one: &OpenedPartition| {
        one.log
            .as_ref()
            .is_ok_and(|log| suspicion::is_incomplete(log))
    };
    engine.reports_incomplete_logs();
    let reported = opened
        .iter()
        .filter(|one| one.log.is_err() || is_incomplete(one));
    by_topic::partitions(reported.map(|one| (one.meta.topic_id, one.meta.partition)))
}

/// Takes a suspect log as it is, because its replica was elected in this incarnation. The controller has learned that the log is
/// incomplete, so there is no better copy.
pub(crate) fn accept_suspect(held: &Partition) {
    if suspicion::is_suspect(held.log())
        && !held.is_offline()
        && let Err(error) = suspicion::clear(held.log())
    {
        tracing::warn!(%error, "a log stays suspect, and is rebuilt when another broker leads");
    }
}
