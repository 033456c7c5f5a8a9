//! Verifies, after a crash, the data that recovery did not read.
//!
//! Recovery scans only from the recovery point on, so that its duration does not depend on the size of the log. The
//! last segment's data before that point was durable. It is verified here, in the background, while the log is already
//! in use. `known_damage` decides what becomes of a damaged log; it is never truncated.

use crate::data_dir::layout::SegmentFileKind;
use crate::io::scheduler::Work;
use crate::log::Log;
use crate::log::known_damage;
use crate::segment::scan::{ScanStart, scan};

/// Verifies the last segment from its start to its present end.
pub(crate) fn last_segment(log: &Log) {
    let Some(segment) = log.segments.list().last().cloned() else {
        return;
    };
    let end_position = segment.log_bytes();
    let path = segment.path(SegmentFileKind::Log);
    // The log was deleted in the meantime, so there is no file to verify.
    let Ok(file) = log.shared.disk().open_read_only(&path) else {
        return;
    };
    let file = log.shared.scheduler.paced(file, Work::Scrub);
    let start = ScanStart::of_segment(segment.base, end_position);
    let end = scan(&*file, start, |_, _| {});
    // The segment was truncated or removed in the meantime: missing data is not damage.
    let list = log.segments.list();
    let is_listed = list.iter().any(|listed| listed.base == segment.base);
    if end.position >= end_position || segment.log_bytes() < end_position || !is_listed {
        return;
    }
    known_damage::on_damage(log, end.damage(path, end_position, segment.end()));
}
