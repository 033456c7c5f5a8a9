//! The plan for setting a group's offset in one partition.

use serde::Serialize;

use crate::ids::{Offset, PartitionId};
use crate::messages::TopicPartition;

/// The offsets of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// First offset.
    pub start: Offset,
    /// Offset after the last record.
    pub end: Offset,
}

/// The new offset of a group in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reset {
    /// The partition.
    pub partition: TopicPartition,
    /// The committed offset, if there is one.
    pub before: Option<Offset>,
    /// The new offset.
    pub to: Offset,
    /// Records that will be handled again.
    pub again: u64,
    /// Records that will never be handled.
    pub skipped: u64,
    /// Without a committed offset: the records before the new one. A consumer that begins at the start would have handled them.
    pub maybe_skipped: u64,
}

/// A group cannot continue at an offset that its partition does not have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{partition} has the offsets {} to {}: cannot go on at {to}", bounds.start, bounds.end)]
pub struct OutsideOfPartition {
    partition: TopicPartition,
    bounds: Bounds,
    to: Offset,
}

impl Reset {
    /// Plans the step from the committed offset to a new one.
    ///
    /// # Errors
    /// [`OutsideOfPartition`] unless `to` is within the bounds.
    pub fn plan(
        partition: TopicPartition,
        bounds: Bounds,
        before: Option<Offset>,
        to: Offset,
    ) -> Result<Self, OutsideOfPartition> {
        if !(bounds.start..=bounds.end).contains(&to) {
            return Err(OutsideOfPartition {
                partition,
                bounds,
                to,
            });
        }
        // Deleted records are neither handled again nor skipped.
        let from = before.map_or(to, |before| before.max(bounds.start));
        Ok(Self {
            partition,
            before,
            to,
            again: from.records_since(to),
            skipped: to.records_since(from),
            maybe_skipped: before.map_or(to.records_since(bounds.start), |_| 0),
        })
    }
}

/// The new offset of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ResetOffset {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The offset before.
    pub committed_offset_before: Option<Offset>,
    /// The new offset.
    pub committed_offset: Offset,
    /// Records that the group handles again.
    pub records_again: u64,
    /// Records that the group skips.
    pub records_skipped: u64,
    /// Whether the offset was set.
    pub set: bool,
}

impl ResetOffset {
    /// A plan that was carried out, or only shown.
    #[must_use]
    pub fn new(reset: &Reset, set: bool) -> Self {
        Self {
            topic: reset.partition.topic.clone(),
            partition: reset.partition.partition,
            committed_offset_before: reset.before,
            committed_offset: reset.to,
            records_again: reset.again,
            records_skipped: reset.skipped,
            set,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_to_an_offset_outside_the_partition_bounds_is_refused() {
        let bounds = Bounds {
            start: Offset::new(10),
            end: Offset::new(20),
        };
        let plan = |to| Reset::plan("t/0".parse().unwrap(), bounds, None, Offset::new(to));
        let accepted = [9, 10, 20, 21].map(|to| plan(to).is_ok());
        assert_eq!(accepted, [false, true, true, false]);
    }
}
