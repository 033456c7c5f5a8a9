//! What groups and queues lose when the first records of partitions are deleted. The console's previews and the warnings of
//! commands both say this.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{Admin, GroupPosition, Offset, PartitionId};
use highwater_protocol::views::QueuePartitionView;

use crate::snapshot::Group;
use crate::text::count;

/// Counting dead letters reads them, which must not hold up a preview.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The first offset that stays in each partition that loses records.
pub type FirstKept = BTreeMap<PartitionId, Offset>;

/// The rest of a sentence that begins with the group, if it has not read some of the records.
#[must_use]
pub fn unread_records(group: &Group, topic: &str, kept: &FirstKept) -> Option<String> {
    let unread = |at: &GroupPosition| match kept.get(&at.partition.partition) {
        Some(kept) if at.partition.topic == topic => {
            let end = at.end?.min(*kept);
            Some(at.next_record.map_or(0, |next| end.records_since(next)))
        }
        _ => Some(0),
    };
    let mut positions = group.positions.iter().flatten();
    match positions.try_fold(0_u64, |sum, at| Some(sum.saturating_add(unread(at)?))) {
        Some(0) => None,
        Some(records) => Some(format!("loses {}", count(records, "unread record"))),
        None => Some("may lose unread records".to_owned()),
    }
}

/// The rest of a sentence that begins with the queue, if it loses jobs in these partitions, each of which comes with its
/// first offset that stays. The number is an upper bound, because offsets in between may be done or hold no job.
pub fn unfinished_jobs<'a>(
    mut partitions: impl Iterator<Item = (&'a QueuePartitionView, Offset)>,
) -> Option<String> {
    let jobs = partitions.try_fold(0_u64, |sum, (at, kept)| {
        let (start, end, backlog) = (at.start_offset?, at.end_offset?, at.counts.backlog());
        // Without a position, the backlog is the end of the log.
        let origin = Offset::new(end.get().saturating_sub(backlog));
        let first = at.first_unfinished_offset.unwrap_or(origin).max(start);
        Some(sum.saturating_add(kept.min(end).records_since(first).min(backlog)))
    });
    match jobs {
        Some(0) => None,
        Some(jobs) => Some(format!("loses up to {}", count(jobs, "unfinished job"))),
        None => Some("may lose unfinished jobs".to_owned()),
    }
}

/// The rest of a sentence that begins with the queue, if its dead-letter topic loses letters that could still be redriven.
/// Without `kept`, the topic loses all records.
pub async fn pending_letters(
    admin: &Admin,
    queue: &str,
    kept: Option<&FirstKept>,
) -> Option<String> {
    let first_kept = |partition: PartitionId| match kept {
        Some(kept) => kept.get(&partition).copied(),
        None => Some(Offset::MAX),
    };
    let counting = admin.dead_letters_before(queue, &first_kept);
    match tokio::time::timeout(WAIT_TIMEOUT, counting).await {
        Ok(Ok(0)) => None,
        Ok(Ok(letters)) => Some(format!("loses {}", count(letters, "pending dead letter"))),
        Ok(Err(_)) | Err(_) => Some("may lose pending dead letters".to_owned()),
    }
}
