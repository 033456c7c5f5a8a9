//! What operators see of a replica.

use highwater_config::Tiered;
use highwater_protocol::messages::{TierProblem, TierReplica};
use highwater_storage::log::retention;

use super::round::age_ms;
use super::{State, Step, TierTask, View, millis};
use crate::error::TierError;
use crate::names;

impl TierTask {
    /// The state of the replica, and its worst problem.
    pub fn status(&self) -> TierReplica {
        let (partition, view) = (&self.partition, self.view());
        let (tiered, local_start) = partition.tier_state();
        let (log, pointer) = (partition.log(), &view.pointer);
        let stored = pointer.end.max(local_start);
        let state = self.state.lock();
        let (problem, message) = self.problem(&state, &view).unzip();
        let is_on = tiered != Tiered::Off;
        TierReplica {
            topic_id: partition.topic_id(),
            partition: partition.partition(),
            is_leader: view.leads_in.is_some(),
            is_paused: tiered == Tiered::Paused,
            is_copy: self.is_copy(),
            start: partition.log_start(),
            stored_end: pointer.end,
            local_start,
            high_watermark: partition.high_watermark(),
            local_bytes: log.size_bytes(),
            stored_bytes: pointer.bytes,
            pending_bytes: if is_on {
                retention::bytes_from(log, stored)
            } else {
                0
            },
            pending_since: state
                .backlog
                .oldest(stored)
                .filter(|_| is_on)
                .map(|mark| mark.time),
            round: pointer.round,
            highest_round_seen: state.highest_round_seen.max(pointer.round),
            problem: problem.unwrap_or(TierProblem::None),
            message,
        }
    }

    fn problem(&self, state: &State, view: &View) -> Option<(TierProblem, String)> {
        if let Some(message) = state.conflict(view) {
            return Some((TierProblem::Conflict, message));
        }
        let manifest = state.manifest(view);
        if let Some(object) = state.lost.first().filter(|_| manifest.is_some()) {
            let name = names::name(self.partition.key(), *object);
            let message =
                format!("{name} is missing or damaged: run `highwater tier check --deep`");
            return Some((TierProblem::Damaged, message));
        }
        if let Some((step, failure)) = state
            .failures
            .iter()
            .find(|(_, failure)| failure.is_notable())
        {
            let problem = match &failure.error {
                TierError::Store(_) => TierProblem::Store,
                _ if *step == Step::Verify => TierProblem::Unverified,
                error if error.is_damage() => TierProblem::Damaged,
                _ => TierProblem::Store,
            };
            return Some((problem, failure.error.to_string()));
        }
        let manifest = manifest?;
        let (log, config) = (self.partition.log(), self.partition.config());
        let is_old =
            |began| age_ms(began, state.backlog.seen) > millis(config.tier_upload_interval);
        if config.tiered == Tiered::On && log.oldest_transaction().is_some_and(is_old) {
            let offset = self.partition.last_stable();
            let message =
                format!("uploads stop at offset {offset}, where an open transaction begins");
            return Some((TierProblem::OpenTransaction, message));
        }
        let mut entries = manifest.entries_from(view.pointer.start).iter();
        let gap = entries.find(|entry| entry.piece.is_none())?;
        let message = format!(
            "the store lacks the records of offsets {}..{}; readers skip them",
            gap.first, gap.end
        );
        Some((TierProblem::Gap, message))
    }
}
