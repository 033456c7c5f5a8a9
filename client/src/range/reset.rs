//! The plan for setting a group's offset in one partition, for `highwater group reset` and the console.

use highwater_protocol::ids::Offset;

use super::Bounds;
use crate::PartitionName;

/// The new offset of a group in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reset {
    /// The partition.
    pub partition: PartitionName,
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
    partition: PartitionName,
    bounds: Bounds,
    to: Offset,
}

impl Reset {
    /// Plans the step from the committed offset to a new one.
    ///
    /// # Errors
    /// [`OutsideOfPartition`] unless `to` is within the bounds.
    pub fn plan(
        partition: PartitionName,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_outside_of_the_partition_are_refused() {
        let bounds = Bounds {
            start: Offset::new(10),
            end: Offset::new(20),
        };
        let plan = |to| Reset::plan("t/0".parse().unwrap(), bounds, None, Offset::new(to));
        assert_eq!(
            [9, 10, 20, 21].map(|to| plan(to).is_ok()),
            [false, true, true, false]
        );
    }
}
