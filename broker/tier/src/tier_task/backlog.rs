//! When the pending records were committed, by this broker's clock. Their timestamps cannot tell: producers choose them.

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::{Offset, Timestamp};

use super::{TierTask, millis};
use crate::host::Host;

const MARKS_MAX: usize = 64;

/// The high watermark at a time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    end: Offset,
    pub(super) time: Timestamp,
    pub(super) moment: Moment,
    /// No more was committed then. The high watermark of a follower or a new leader may lag.
    is_exact: bool,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Oldest first.
    marks: Vec<Mark>,
    /// The time of the latest look.
    pub(super) seen: Timestamp,
}

impl Backlog {
    /// When records from `stored` on were first seen.
    pub(super) fn oldest(&self, stored: Offset) -> Option<Mark> {
        self.marks.iter().find(|mark| mark.end > stored).copied()
    }

    /// The latest time at which nothing from `end` on was committed.
    pub(super) fn complete_until(&self, end: Offset) -> Timestamp {
        let mark = self
            .marks
            .iter()
            .rfind(|mark| mark.is_exact && mark.end <= end);
        mark.map(|mark| mark.time).unwrap_or_default()
    }
}

impl TierTask {
    /// Notes the high watermark, a few times in an interval and when a round begins.
    pub(super) fn observe(&self, host: &impl Host, is_round: bool) {
        let mark = Mark {
            time: host.stamp(),
            moment: host.moment(),
            is_exact: self.partition.leads_in().is_some()
                && self.partition.high_watermark_is_known(),
            end: self.partition.high_watermark(),
        };
        let view = self.view();
        let stored = view.pointer.end.max(view.local_start);
        let pause = millis(self.partition.config().tier_upload_interval) / 4;
        let mut state = self.state.lock();
        state.backlog.seen = mark.time;
        let marks = &mut state.backlog.marks;
        marks.retain(|old| stored < old.end && old.end <= mark.end);
        let is_news = marks.last().map_or(mark.end > stored, |last| {
            mark.end > last.end && mark.moment.millis_since(last.moment) >= pause
        });
        if is_news || is_round {
            marks.push(mark);
        }
        if marks.len() > MARKS_MAX {
            // The first and the last stay.
            *marks = marks.iter().copied().step_by(2).collect();
        }
    }
}
