//! Where reading starts and ends: from a description to the offsets in each partition.

use std::collections::BTreeMap;

use highwater_protocol::ids::{Offset, PartitionId, Timestamp, TopicName};
use highwater_protocol::messages::OffsetSpec;

use super::state::Assigned;
use crate::client::ClientCore;
use crate::error::ReadError;
use crate::metadata::{LookupError, Topic};

/// The first position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The first available record.
    Beginning,
    /// The end: only later records.
    End,
    /// This offset.
    Offset(Offset),
    /// The first record with this timestamp or a later one; the end if there is none.
    Time(Timestamp),
    /// This many records before the end, or the beginning if there are fewer.
    FromEnd(u64),
}

/// The end of a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// None: the reader waits for new records.
    Never,
    /// The end of the partition when the reader was built.
    End,
    /// This offset, exclusive.
    Offset(Offset),
    /// The first record with this timestamp or a later one, exclusive; if there is none, the end of
    /// the partition when the reader was built.
    Time(Timestamp),
}

/// The starts and the end of partitions of one topic.
#[derive(Debug, Clone)]
pub(crate) struct Bounds {
    pub(crate) start: Start,
    /// Partitions with another start.
    pub(crate) starts: BTreeMap<PartitionId, Start>,
    pub(crate) until: Until,
}

impl Bounds {
    /// Converts starts and ends to offsets. `end` is the end of a partition for this reader.
    pub(crate) async fn find(
        &self,
        client: &ClientCore,
        end: OffsetSpec,
        topic: &Topic,
        partitions: &[PartitionId],
    ) -> Result<Vec<Assigned>, ReadError> {
        let start_of = |p: &PartitionId| self.starts.get(p).copied().unwrap_or(self.start);
        let from_end = |p: &PartitionId| matches!(start_of(p), Start::FromEnd(_));
        let bounded = matches!(self.until, Until::End | Until::Time(_));

        let ends = offsets(client, &topic.name, partitions, |p| {
            let start = start_of(p);
            let wanted = bounded || from_end(p) || matches!(start, Start::End | Start::Time(_));
            wanted.then_some(end)
        })
        .await?;
        let firsts = offsets(client, &topic.name, partitions, |p| match start_of(p) {
            Start::Beginning | Start::FromEnd(_) => Some(OffsetSpec::Earliest),
            Start::Time(time) => Some(OffsetSpec::At(time)),
            Start::End | Start::Offset(_) => None,
        })
        .await?;
        let stops = offsets(client, &topic.name, partitions, |_| match self.until {
            Until::Time(time) => Some(OffsetSpec::At(time)),
            _ => None,
        })
        .await?;

        let assigned = partitions.iter().map(|p| {
            let end = ends.get(p).copied().unwrap_or_default();
            let first = firsts.get(p).copied();
            let start = match start_of(p) {
                Start::Beginning => first.unwrap_or_default(),
                Start::End => end,
                Start::Offset(offset) => offset,
                Start::Time(_) => first.unwrap_or(end),
                Start::FromEnd(records) => {
                    let back = Offset::new(end.get().saturating_sub(records));
                    back.max(first.unwrap_or_default())
                }
            };
            let until = match self.until {
                Until::Never => None,
                Until::End => Some(end),
                Until::Offset(offset) => Some(offset),
                Until::Time(_) => Some(stops.get(p).copied().unwrap_or(end)),
            };
            Assigned {
                topic: topic.name.clone(),
                key: (topic.id, *p),
                start,
                until,
                ownership_epoch: 0,
            }
        });
        Ok(assigned.collect())
    }
}

/// Requests an offset for each partition for which `spec` returns a position. Partitions without a
/// matching record have no entry in the result.
async fn offsets(
    client: &ClientCore,
    name: &TopicName,
    partitions: &[PartitionId],
    spec: impl Fn(&PartitionId) -> Option<OffsetSpec>,
) -> Result<BTreeMap<PartitionId, Offset>, ReadError> {
    let wanted = partitions.iter().filter_map(|p| Some((*p, spec(p)?)));
    let wanted: Vec<_> = wanted.collect();
    if wanted.is_empty() {
        return Ok(BTreeMap::new());
    }
    let found = client.list_offsets(name, &wanted).await;
    let found = found.map_err(|error| ReadError::request(name, error.into_request_error()))?;
    let found = found.iter().filter_map(|o| Some((o.partition, o.offset?)));
    Ok(found.collect())
}

pub(crate) fn lookup_failed(name: &TopicName, error: LookupError, was_there: bool) -> ReadError {
    let topic = name.clone();
    match error {
        LookupError::Unknown => ReadError::UnknownTopic { topic, was_there },
        LookupError::Request(source) => ReadError::Request { topic, source },
    }
}
