//! Finds out whether the originals of dead letters are still in their topics.

use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::messages::OffsetSpec;
use highwater_protocol::queue_settings::header;

use super::letter::Letter;
use crate::admin::Admin;
use crate::admin::queues::Topics;
use crate::admin::reading;
use crate::admin::reading::{naming_right, next_record, open};
use crate::error::AdminError;

/// Reading on to an original is quicker than a new reader up to so many offsets.
const GAP_MAX: u64 = 2000;

/// Where the original would be. This goes by name, because a restored topic has the same records under a new id.
fn source_of(topics: &Topics, letter: &Letter) -> Option<(String, TopicPartition)> {
    let name: String = letter.field(header::TOPIC)?;
    let topic = topics.get(&name)?;
    let (topic_id, partition) = (topic.topic_id, letter.original?.at.1);
    topic.partitions.get(partition.get() as usize)?;
    Some((
        name,
        TopicPartition {
            topic_id,
            partition,
        },
    ))
}

/// Sets `found_in` of each letter whose original is still in its log.
pub(super) async fn find_originals(
    admin: &Admin,
    queue: &str,
    topics: &Topics,
    letters: &mut [Letter],
) -> Result<(), AdminError> {
    let mut by_source = BTreeMap::<_, Vec<&mut Letter>>::new();
    for letter in letters {
        if let Some(source) = source_of(topics, letter)
            && !letter.is_expired()
        {
            by_source.entry(source).or_default().push(letter);
        }
    }
    for ((topic, source), mut letters) in by_source {
        let result = find_in(admin, queue, &topic, source, &mut letters).await;
        result.map_err(|error| naming_right(queue, &topic, error))?;
    }
    Ok(())
}

async fn find_in(
    admin: &Admin,
    queue: &str,
    topic: &str,
    source: TopicPartition,
    letters: &mut [&mut Letter],
) -> Result<(), AdminError> {
    let partition = source.partition;
    let wanted = [
        (partition, OffsetSpec::Earliest),
        (partition, OffsetSpec::Latest),
    ];
    let bounds = admin.list_partition_offsets(topic, &wanted).await?;
    let mut sought: Vec<_> = letters
        .iter()
        .enumerate()
        .filter_map(|(index, one)| Some((one.original?, index)))
        .collect();
    sought.retain(|(one, _)| (bounds[0].offset..bounds[1].offset).contains(&Some(one.offset)));
    // Letters from before and after a restore name different ids of the topic, which must not decide the order.
    sought.sort_unstable_by_key(|(one, _)| one.offset);
    let runs: Vec<_> = sought
        .chunk_by(|a, b| b.0.offset.records_since(a.0.offset) <= GAP_MAX)
        .collect();
    for run in runs {
        let (from, end) = (run[0].0.offset, run[run.len() - 1].0.offset.next());
        let mut reader = open(
            topic,
            reading::reader_of(admin, topic, partition, from..end),
        )
        .await?;
        let mut next = next_record(queue, &mut reader).await;
        for (original, index) in run {
            while matches!(&next, Ok(Some(record)) if record.offset < original.offset) {
                next = next_record(queue, &mut reader).await;
            }
            let (letter, has_id) = (&mut *letters[*index], original.at.0 == source.topic_id);
            let is_present = match &next {
                Ok(Some(record)) if record.offset == original.offset => {
                    let copy = &letter.record;
                    let is_partial = copy.headers.get(header::OMITTED).is_some();
                    let time = record.timestamp.millis();
                    original.timestamp.map_or(has_id, |told| told == time)
                        && (is_partial || (&copy.key, &copy.value) == (&record.key, &record.value))
                }
                Ok(_) => false,
                // Other workers may be able to read it. If not, it gets a new letter.
                Err(error) if error.broker_code() == Some(ErrorCode::InvalidBatch) => has_id,
                Err(error) => return Err(error.clone()),
            };
            letter.found_in = is_present.then_some(source);
        }
    }
    Ok(())
}
