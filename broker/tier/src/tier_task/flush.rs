//! Uploads on request. A flush only makes rounds due. Its caller asks again until they are done, so it can follow a new leader.
//!
//! The caller has a catalog written before the uploads, and another one after them. The first has offsets of groups that the
//! uploads then cover. The second has the pointers, and proves that the cluster still owns the store.

use highwater_config::Tiered;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{FlushProgress, TierProblem};
use highwater_replica::api_error::ApiError;

use super::{State, TierTask, View};
use crate::error::TierError;

fn hopeless(message: &str) -> ApiError {
    TierError::refused(ErrorCode::PreconditionFailed, message).into()
}

impl TierTask {
    /// Has a leader upload the records before `end` without delay, or all committed ones. Returns how far that is.
    ///
    /// # Errors
    /// Waiting would not help.
    pub fn flush(&self, end: Option<Offset>) -> Result<FlushProgress, ApiError> {
        if self.is_locked() {
            return Err(hopeless("the topic is being restored or recovered"));
        }
        if !self.partition.high_watermark_is_known() {
            let obstacle = Some("its new leader does not know yet what is committed".to_owned());
            return Ok(FlushProgress { end, obstacle });
        }
        let end = end.unwrap_or_else(|| self.partition.high_watermark());
        if end > self.partition.log().end() {
            let message = format!("its log has lost records, and does not reach offset {end}");
            return Err(hopeless(&message));
        }
        Ok(FlushProgress {
            end: Some(end),
            obstacle: self.hasten(end)?,
        })
    }

    /// Makes rounds due, and returns why the store does not have the records before `end` yet.
    fn hasten(&self, end: Offset) -> Result<Option<String>, ApiError> {
        let (status, view) = (self.status(), self.view());
        let mut state = self.state.lock();
        if let Some(conflict) = state.conflict(&view) {
            return Err(hopeless(&conflict));
        }
        if self.is_stored(&state, &view, end) {
            return Ok(None);
        }
        if self.partition.config().tiered != Tiered::On && state.manifest(&view).is_some() {
            return Err(hopeless("its uploads are paused or off: set tiered=on"));
        }
        state.flush_end = state.flush_end.max(Some(end));
        let stable = self.partition.last_stable();
        Ok(Some(match status.message {
            Some(problem) if status.problem != TierProblem::Gap => problem,
            _ if stable < end => {
                format!("uploads stop at offset {stable}, where an open transaction begins")
            }
            _ => format!("its upload is at offset {} of {end}", view.pointer.end),
        }))
    }

    /// Whether a recovery would find the records before `end`. Until an audit, the pointer proves nothing.
    fn is_stored(&self, state: &State, view: &View, end: Offset) -> bool {
        let Some(manifest) = state.manifest(view).filter(|_| state.lost.is_empty()) else {
            return false;
        };
        if !self.is_copy() {
            return end <= view.pointer.end || end <= self.partition.log_start();
        }
        if manifest.entries.is_empty() {
            return end <= view.local_start;
        }
        // A copy learns of a trim or an unclean election only with a round.
        end <= manifest.end && view.local_start <= manifest.start && self.has_end_of(&manifest)
    }

    /// Returns to the usual pace, even if the caller of the flush has gone.
    pub(super) fn forget_served_flush(&self, state: &mut State, view: &View) {
        let Some(end) = state.flush_end else { return };
        // More rounds would not bring a lost piece back.
        let is_uploaded = !self.is_copy() && end <= view.pointer.end;
        if view.leads_in.is_none() || is_uploaded || self.is_stored(state, view, end) {
            state.flush_end = None;
        }
    }
}
