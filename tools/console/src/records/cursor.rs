//! The value of `next`: the offsets that remain to be read. The console keeps no state between two requests.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use highwater_client::{Offset, PartitionId, TopicId};

/// Maximum number of partitions in one request. A cursor names each, and must fit in an address.
pub(super) const PARTITIONS_MAX: usize = 1000;
const PARTIAL: &str = "-partial";

/// A position in a search or in a followed topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor {
    /// Offsets mean nothing in another topic of the same name.
    pub(super) topic: TopicId,
    /// Number of partitions that the topic had. A follower reads later ones from their start.
    pub(super) partitions: u32,
    /// Whether a partition is missing because it did not answer when the range was fixed.
    pub(super) is_partial: bool,
    /// A follower continues at the start of each range.
    pub(super) ranges: BTreeMap<PartitionId, Range<u64>>,
}

impl Cursor {
    /// Parses the text that `Display` writes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('_');
        let (topic, partitions) = parts.next()?.split_once('.')?;
        let partial = partitions.strip_suffix(PARTIAL);
        let mut ranges = BTreeMap::new();
        for part in parts {
            let (partition, range) = part.split_once('.')?;
            let (start, end) = range.split_once('.').unwrap_or((range, range));
            let range = start.parse().ok()?..end.parse().ok()?;
            if range.start > range.end || range.end > Offset::MAX.get() {
                return None;
            }
            ranges.insert(partition.parse().ok()?, range);
        }
        (ranges.len() <= PARTITIONS_MAX).then_some(Self {
            topic: topic.parse().ok()?,
            partitions: partial.unwrap_or(partitions).parse().ok()?,
            is_partial: partial.is_some(),
            ranges,
        })
    }

    /// Number of offsets in the ranges.
    pub(super) fn offsets(&self) -> u64 {
        let lengths = self.ranges.values().map(|range| range.end - range.start);
        lengths.fold(0, u64::saturating_add)
    }

    /// The position behind all ranges.
    pub(super) fn tail(&self) -> Self {
        let mut tail = self.clone();
        for range in tail.ranges.values_mut() {
            range.start = range.end;
        }
        tail
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partial = if self.is_partial { PARTIAL } else { "" };
        write!(f, "{}.{}{partial}", self.topic, self.partitions)?;
        for (partition, range) in &self.ranges {
            write!(f, "_{partition}.{}", range.start)?;
            if !range.is_empty() {
                write!(f, ".{}", range.end)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_cursor_round_trips_through_text_and_malformed_ones_are_refused() {
        let cursor = Cursor {
            topic: TopicId::random(),
            partitions: 8,
            is_partial: true,
            ranges: [(PartitionId::new(0), 5..9), (PartitionId::new(7), 3..3)].into(),
        };
        assert_eq!(Cursor::parse(&cursor.to_string()).as_ref(), Some(&cursor));
        for tail in ["_1.9.5", "_1", "_", "_1.0.9223372036854775808", "_x.1"] {
            assert_eq!(Cursor::parse(&format!("{cursor}{tail}")), None, "{tail}");
        }
    }
}
