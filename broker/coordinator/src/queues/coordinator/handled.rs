//! Dead letters that were redriven or discarded out of turn: one bit for each, in pages at or after the redrive position.
//!
//! Every letter before that position was handled, so bits are dropped as the position passes them. A letter is marked only after
//! its job is listed again, so an interrupted redrive can repeat jobs, but loses none.
//!
//! After an unclean election, the position or a bit can lie beyond the end of the log. The next redrive corrects that, but it
//! cannot notice the cut once the log has grown past them again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{HandledLetters, QueueKind, RedrivePosition};
use highwater_protocol::queue_record::{HandledLettersKey, QueueRecord};

use super::{Effects, PAGE_BYTES, Queue, not_found};
use crate::queues::rejection;
use crate::shard::ShardError;

/// Most pages of a queue. They take about 4 MiB, so one response or decision can hold all of them.
pub(super) const PAGES_MAX: usize = 4096;

const BITS_BYTES_MAX: usize = (HandledLetters::OFFSETS / 8) as usize;

/// A page counts against the budget as if it were full, so further bits in it are never refused.
pub(super) const PAGE_WEIGHT: usize = PAGE_BYTES + BITS_BYTES_MAX;

/// The partition and the number of a page.
pub(super) type PageId = (TopicPartition, u64);

impl Queue {
    /// The pages, by partition and number.
    pub(super) fn handled_letters(&self, cluster: &ClusterImage) -> Vec<HandledLetters> {
        self.handled
            .iter()
            .filter(|((at, _), _)| !cluster.was_deleted(at.topic_id))
            .map(|(&(at, number), bits)| HandledLetters {
                at,
                number,
                bits: bits.clone(),
            })
            .collect()
    }

    pub(super) fn handled_tombstones(
        &self,
        name: &str,
        is_dropped: impl Fn(PageId) -> bool,
    ) -> impl Iterator<Item = QueueRecord> {
        let dropped = self.handled.keys().filter(move |id| is_dropped(**id));
        dropped.map(move |id| record(name, *id, None))
    }

    /// Drops the pages that new redrive positions make obsolete, and then adds letters. Returns the number of pages after that.
    ///
    /// A position that moves backwards says that the log was cut, so other letters get the offsets of the handled ones. The
    /// moves count in their order: a step forwards and one back replace a partition's pages even if its position is 0.
    pub(super) fn note_handled(
        &self,
        name: &str,
        moves: &[RedrivePosition],
        letters: &[HandledLetters],
        effects: &mut Effects<'_>,
    ) -> Result<usize, ShardError> {
        let (mut positions, mut cut) = (BTreeMap::<TopicPartition, Offset>::new(), BTreeSet::new());
        let stored = self.value.iter().flat_map(|value| &value.redriven);
        for one in stored.chain(moves) {
            if positions.insert(one.at, one.next) > Some(one.next) {
                cut.insert(one.at);
            }
        }
        let is_ahead = |(at, number): PageId| {
            let position = positions.get(&at);
            position.is_none_or(|next| number >= next.get() / HandledLetters::OFFSETS)
        };
        let mut pages = self.handled.clone();
        pages.retain(|id, _| is_ahead(*id) && !cut.contains(&id.0));
        for page in letters {
            let id = (page.at, page.number);
            if is_ahead(id) && page.bits.iter().any(|byte| *byte != 0) {
                let bits = pages.entry(id).or_default();
                *bits = union(bits, &page.bits);
            }
            if pages.len() > PAGES_MAX {
                let message = format!(
                    "a queue remembers handled dead letters in at most {PAGES_MAX} ranges of {} offsets: redrive or discard its oldest letters first",
                    HandledLetters::OFFSETS
                );
                return Err(rejection(ErrorCode::QueueFull, message));
            }
        }
        let dropped = self.handled_tombstones(name, |id| !pages.contains_key(&id));
        effects.records.extend(dropped);
        for (id, bits) in &pages {
            if self.handled.get(id) != Some(bits) {
                effects.records.push(record(name, *id, Some(bits.clone())));
            }
        }
        Ok(pages.len())
    }
}

/// Checks the pages of a request. Like redrive positions, they may belong to a former dead-letter topic.
pub(super) fn check(
    letters: &[HandledLetters],
    kind: QueueKind,
    cluster: &ClusterImage,
) -> Result<(), ShardError> {
    if letters.is_empty() {
        return Ok(());
    }
    if kind == QueueKind::Reserved {
        return Err(not_found());
    }
    for page in letters {
        let (at, number) = (page.at, page.number);
        let refused = |code: ErrorCode, flaw: &str| {
            let message = format!(
                "page {number} of the handled dead letters in partition {} of topic {}: {flaw}",
                at.partition, at.topic_id
            );
            rejection(code, message)
        };
        if page.bits.len() > BITS_BYTES_MAX {
            let flaw = format!("it has more than {BITS_BYTES_MAX} bytes");
            return Err(refused(ErrorCode::InvalidRequest, &flaw));
        }
        if number > Offset::MAX.get() / HandledLetters::OFFSETS {
            let flaw = "it lies beyond the highest offset";
            return Err(refused(ErrorCode::InvalidRequest, flaw));
        }
        let topic = cluster.topic_by_id(at.topic_id);
        if topic.is_none_or(|topic| topic.partition(at.partition).is_none()) {
            let flaw = "there is no such partition";
            return Err(refused(ErrorCode::UnknownTopicOrPartition, flaw));
        }
    }
    Ok(())
}

/// Always a copy, because a slice of a request would keep its receive buffer.
fn union(a: &[u8], b: &[u8]) -> Bytes {
    let byte = |bits: &[u8], index: usize| bits.get(index).copied().unwrap_or(0);
    (0..a.len().max(b.len()))
        .map(|index| byte(a, index) | byte(b, index))
        .collect()
}

fn record(name: &str, (at, number): PageId, bits: Option<Bytes>) -> QueueRecord {
    let queue = name.to_owned();
    QueueRecord::Handled(HandledLettersKey { queue, at, number }, bits)
}
