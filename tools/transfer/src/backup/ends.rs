//! Looks up the ends of partitions, waits for the transactions that are open there, and finds those that began meanwhile.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{
    Admin, ErrorCode, Offset, OffsetSpec, PartitionId, ProducerId, TopicDescription,
};
use highwater_protocol::record_batch::{BatchHeader, verify_batch};

use super::AT_ONCE;
use super::cut::Beyond;
use super::manifest::PartitionIndex;
use crate::exit::{Exit, Failure};

/// Interval at which an open transaction is checked.
pub(super) const POLL: Duration = Duration::from_millis(50);

/// The offsets of a partition at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Range {
    pub(super) start: u64,
    /// The high watermark. A fetch cannot tell it: a new leader reports it too low.
    pub(super) end: u64,
    /// The last stable offset.
    stable: u64,
    /// Transactions that began from here on are left out, unless their markers are before the end.
    pub(super) committed_below: u64,
}

impl Range {
    pub(super) fn has_open_transaction(&self) -> bool {
        self.stable < self.end
    }
}

/// The ranges of some partitions of a topic.
pub(super) async fn of_partitions(
    admin: &Admin,
    topic: &str,
    partitions: impl Iterator<Item = PartitionId>,
) -> Result<Vec<Range>, Failure> {
    let specs = [
        OffsetSpec::Earliest,
        OffsetSpec::Latest,
        OffsetSpec::LastStable,
    ];
    let wanted = partitions.flat_map(|partition| specs.map(|spec| (partition, spec)));
    let wanted: Vec<_> = wanted.collect();
    let found = admin.list_partition_offsets(topic, &wanted).await?;
    let offsets: Option<Vec<_>> = found.iter().map(|one| Some(one.offset?.get())).collect();
    let offsets = offsets.ok_or_else(|| Failure::error(format!("{topic}: no offsets")))?;
    let ranges = offsets.as_chunks::<3>().0.iter();
    Ok(ranges
        .map(|&[start, end, stable]| Range {
            start,
            end,
            stable,
            committed_below: end,
        })
        .collect())
}

/// The ranges of all partitions, by topic. They are close in time.
pub(super) async fn of_topics(
    admin: &Admin,
    topics: &[TopicDescription],
) -> Result<Vec<Vec<Range>>, Failure> {
    let ranges = stream::iter(topics).map(|topic| {
        let partitions = topic.partitions.iter().map(|one| one.partition);
        of_partitions(admin, &topic.name, partitions)
    });
    ranges.buffered(AT_ONCE).try_collect().await
}

/// The transactions after these ends, in the partitions that have grown since.
///
/// The ends are not of one instant, so a transaction can begin after one was looked up and commit before another is. All its
/// records precede its first marker, so they lie before the ends of a second look-up.
pub(super) async fn beyond(
    admin: &Admin,
    topics: &[TopicDescription],
    ends: &[Vec<Range>],
    retry_timeout: Duration,
) -> Result<BTreeMap<PartitionIndex, Beyond>, Failure> {
    let mut grown: Vec<(PartitionIndex, std::ops::Range<u64>)> = Vec::new();
    for (topic, later) in of_topics(admin, topics).await?.into_iter().enumerate() {
        let spans = ends[topic].iter().zip(later);
        let spans = spans.map(|(first, later)| first.end..later.end).enumerate();
        let spans = spans.filter(|(_, span)| !span.is_empty());
        grown.extend(spans.map(|(at, span)| ((topic, at), span)));
    }
    let reads = stream::iter(grown).map(async |(place, span)| {
        let topic = &topics[place.0];
        let partition = topic.partitions[place.1].partition;
        let found = transactions_in(admin, topic, partition, span, retry_timeout).await?;
        Ok::<_, Failure>((place, found))
    });
    reads.buffer_unordered(AT_ONCE).try_collect().await
}

/// The transactions in these offsets of a partition.
pub(super) async fn transactions_in(
    admin: &Admin,
    topic: &TopicDescription,
    partition: PartitionId,
    span: std::ops::Range<u64>,
    retry_timeout: Duration,
) -> Result<Beyond, Failure> {
    let (mut found, mut advanced) = (Beyond::default(), Instant::now());
    found.end = span.start;
    while found.end < span.end {
        let offset = found.end;
        // The records were deleted since, so the source lacks them too.
        let Some(batches) = batches_at(admin, topic, partition, offset).await? else {
            break;
        };
        for (header, _) in &batches {
            if found.end < span.end {
                found.add(header);
            }
        }
        // A response is empty until the high watermark of a new leader has caught up.
        if found.end > offset {
            advanced = Instant::now();
        } else if advanced.elapsed() > retry_timeout {
            let problem = "the leader sends none";
            return Err(unreadable(topic, partition, offset, problem));
        }
    }
    Ok(found)
}

/// Reads on until the transactions of these producers have shown their markers. Returns whether they have before the time was over.
pub(super) async fn await_markers(
    admin: &Admin,
    topic: &TopicDescription,
    partition: PartitionId,
    beyond: &mut Beyond,
    producers: &[ProducerId],
    is_over: impl Fn() -> bool,
) -> Result<bool, Failure> {
    loop {
        let Some(batches) = batches_at(admin, topic, partition, beyond.end).await? else {
            return Ok(false);
        };
        for (header, _) in &batches {
            beyond.add_marker(header);
        }
        let have_ended = producers.iter().all(|one| beyond.has_ended(*one));
        if have_ended || is_over() {
            return Ok(have_ended);
        }
    }
}

/// The batches of one fetch, committed or not. `None` if the offset is no longer in the log.
pub(super) async fn batches_at(
    admin: &Admin,
    topic: &TopicDescription,
    partition: PartitionId,
    offset: u64,
) -> Result<Option<Vec<(BatchHeader, Bytes)>>, Failure> {
    let read = admin.read_uncommitted_batches(topic, partition, Offset::new(offset));
    let fetched = match read.await {
        Err(error) if error.broker_code() == Some(ErrorCode::OffsetOutOfRange) => return Ok(None),
        fetched => fetched?,
    };
    let (mut rest, mut batches) = (fetched.records, Vec::new());
    while !rest.is_empty() {
        let header = verify_batch(&rest)
            .map_err(|error| unreadable(topic, partition, offset, &error.to_string()))?;
        batches.push((header, rest.split_to(header.batch_bytes as usize)));
    }
    Ok(Some(batches))
}

fn unreadable(
    topic: &TopicDescription,
    partition: PartitionId,
    offset: u64,
    problem: &str,
) -> Failure {
    let name = &topic.name;
    let message =
        format!("{name}/{partition}: cannot read the records after offset {offset}: {problem}");
    Failure::new(Exit::Error, "UnreadableBatch", message)
}

/// Fails if a topic was deleted and created again: offsets are looked up by name, and would be those of the new one.
pub(super) fn expect_same(
    before: &TopicDescription,
    now: &TopicDescription,
) -> Result<(), Failure> {
    if before.topic_id == now.topic_id {
        return Ok(());
    }
    let name = &now.name;
    let message = format!("topic {name} was deleted and created again during the backup");
    let failure = Failure::new(Exit::NotFound, "UnknownTopicOrPartition", message);
    Err(failure)
}

/// Describes the topics again, for [`expect_same`].
pub(super) async fn check_same(admin: &Admin, topics: &[TopicDescription]) -> Result<(), Failure> {
    let checks = stream::iter(topics)
        .map(async |topic| expect_same(topic, &admin.describe_topic(&topic.name).await?));
    checks.buffer_unordered(AT_ONCE).try_collect().await
}

/// Waits for the transactions that were open when `seen` was looked up. Returns a partition that still has one when the time
/// is over.
pub(super) async fn await_transactions(
    admin: &Admin,
    topics: &[TopicDescription],
    seen: &[Vec<Range>],
    is_over: impl Fn() -> bool,
) -> Result<Option<String>, Failure> {
    for (topic, ranges) in topics.iter().zip(seen) {
        let open = topic.partitions.iter().zip(ranges);
        let open = open.filter(|(_, range)| range.has_open_transaction());
        let mut open: Vec<_> = open
            .map(|(one, range)| (one.partition, range.end))
            .collect();
        while !open.is_empty() {
            tokio::time::sleep(POLL).await;
            let now = of_partitions(admin, &topic.name, open.iter().map(|one| one.0)).await?;
            check_same(admin, std::slice::from_ref(topic)).await?;
            let mut now = now.iter();
            open.retain(|(_, end)| now.next().is_some_and(|range| range.stable < *end));
            if let Some((partition, _)) = open.first().filter(|_| is_over()) {
                return Ok(Some(format!("{}/{partition}", topic.name)));
            }
        }
    }
    Ok(None)
}
