//! Finds records in the local log, and in the store: from the manifest to the index of a piece to one block.
//!
//! Like a read, a look-up in the store never waits. The cache remembers how far it has come, so it continues when it is
//! repeated, and measuring the lag of an idle group again and again costs no requests.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, Batches, TimestampType};
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_storage::log::aborted_index;
use highwater_storage::{
    AbortedTransaction, LOOKUP_BYTES_MAX, Log, ReadError, newest_time_from, record_at_time,
};

use crate::cache::{Cache, Miss, Reader, entry_at};
use crate::index::Index;
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;

/// How many look-ups are remembered, and for how long after their last use.
const SEARCHES_MAX: usize = 1 << 16;
const UNUSED_MS: u64 = 60_000;

/// Maximum number of aborted batches that one look-up in a log skips. The batch after them counts as waiting.
const ABORTED_BATCHES_MAX: usize = 10_000;

const ANY_TIME: Timestamp = Timestamp::from_millis(i64::MIN);

/// Which record is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wanted {
    /// The first at or after a time.
    At(Timestamp),
    /// The first that is neither a marker nor aborted.
    First,
    /// The first with the newest timestamp. There may be none if a newer one follows the offsets that are searched.
    Newest,
}

impl Wanted {
    /// Completes a look-up in the local log. `stored` is what [`Cache::look_up`] has found among the evicted records, and
    /// `from` is where [`Self::First`] begins. May wait for the disk.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn finish_in_log(
        self,
        partition: &Partition,
        from: Offset,
        stored: Option<Hit>,
    ) -> Result<Option<Hit>, ReadError> {
        let (log, end) = (partition.log(), partition.high_watermark());
        match self {
            Self::Newest => {
                let local = log.max_timestamp(end)?;
                let time = |hit: Option<Hit>| hit.map(|(_, time)| time);
                Ok(if time(local) > time(stored) {
                    local
                } else {
                    stored
                })
            }
            _ if stored.is_some() => Ok(stored),
            Self::At(time) => log.offset_at_time(time, end),
            Self::First => {
                let Some(batch) = first_waiting(log, from, end)? else {
                    return Ok(None);
                };
                if let Some(hit) = first_by_header(&batch, from) {
                    return Ok(Some(hit));
                }
                let offset = batch.base_offset.max(from);
                let record = log.offset_at_time_among(ANY_TIME, offset..batch.next_offset())?;
                Ok(Some((offset, time_in(&batch, record))))
            }
        }
    }
}

/// The offset and the timestamp of a record.
pub type Hit = (Offset, Timestamp);

#[derive(Debug, Clone, Copy)]
struct Search {
    /// The offsets before this one were examined.
    reached: Offset,
    hit: Option<Hit>,
    /// How much more may be decompressed, or skipped as aborted.
    bytes_left: usize,
    used: Moment,
}

/// By partition, the pointer's last epoch (which changes if other records take the same offsets), and first offset.
#[derive(Debug, Default)]
pub(crate) struct Searches(BTreeMap<(Key, Option<LeaderEpoch>, Offset, Wanted), Search>);

impl Searches {
    pub(crate) fn expire(&mut self, now: Moment) {
        self.0
            .retain(|_, search| now.millis_since(search.used) < UNUSED_MS);
    }
}

impl Cache {
    /// Finds a record among offsets that are in the store. May decompress as much as a look-up in a log.
    ///
    /// # Errors
    /// Something must be loaded first.
    pub fn look_up(
        &self,
        manifests: &Manifests,
        reader: Reader<'_>,
        wanted: Wanted,
        offsets: Range<Offset>,
    ) -> Result<Option<Hit>, Miss> {
        if offsets.is_empty() {
            return Ok(None);
        }
        let manifest = self.manifest(manifests, reader)?;
        let epoch = reader
            .partition
            .tier()
            .and_then(|pointer| pointer.last_epoch);
        let id = (reader.partition.key(), epoch, offsets.start, wanted);
        let mut search = self.searches.lock().0.get(&id).copied().unwrap_or(Search {
            reached: offsets.start,
            hit: None,
            bytes_left: LOOKUP_BYTES_MAX,
            used: reader.now,
        });
        search.used = reader.now;
        let outcome = match wanted {
            Wanted::At(time) => self.first(reader, &manifest, Some(time), offsets.end, &mut search),
            Wanted::First => self.first(reader, &manifest, None, offsets.end, &mut search),
            Wanted::Newest => self.newest(reader, &manifest, offsets.end, &mut search),
        };
        let mut searches = self.searches.lock();
        if searches.0.len() >= SEARCHES_MAX {
            searches.0.pop_first();
        }
        searches.0.insert(id, search);
        drop(searches);
        outcome?;
        match search.hit {
            Some((_, time)) if wanted == Wanted::Newest => {
                self.look_up(manifests, reader, Wanted::At(time), offsets)
            }
            hit => Ok(hit.filter(|(offset, _)| *offset < offsets.end)),
        }
    }

    fn first(
        &self,
        reader: Reader<'_>,
        manifest: &Manifest,
        time: Option<Timestamp>,
        end: Offset,
        search: &mut Search,
    ) -> Result<(), Miss> {
        while search.hit.is_none() && search.reached < end {
            let entry = entry_at(manifest, search.reached)?;
            if entry.piece.is_none() || entry.newest < time {
                search.reached = entry.end;
                continue;
            }
            let index = self.index(reader, entry, search.reached)?;
            let mut blocks = index.blocks.iter();
            let Some(block) =
                blocks.find(|block| block.end > search.reached && block.newest >= time)
            else {
                search.reached = entry.end;
                continue;
            };
            search.reached = search.reached.max(block.first);
            let (_, bytes) = self.glance(reader, entry, search.reached)?;
            let from = search.reached;
            let batches = Batches::new(&bytes[..block.length as usize]).flatten();
            let mut batches = batches.filter(|(header, _)| {
                header.next_offset() > from && header.newest_timestamp() >= time
            });
            search.hit = batches.find_map(|(header, batch)| match time {
                Some(time) => record_at_time(
                    &header,
                    bytes.slice_ref(batch),
                    time,
                    from,
                    &mut search.bytes_left,
                ),
                None if header.is_control || header.record_count == 0 => None,
                None if search.bytes_left > 0 && is_aborted(&header, &index) => {
                    search.bytes_left = search.bytes_left.saturating_sub(batch.len());
                    None
                }
                None => first_by_header(&header, from).or_else(|| {
                    let (batch, mut left) = (bytes.slice_ref(batch), LOOKUP_BYTES_MAX);
                    let record = record_at_time(&header, batch, ANY_TIME, from, &mut left);
                    Some((header.base_offset.max(from), time_in(&header, record)))
                }),
            });
            search.reached = block.end;
        }
        Ok(())
    }

    /// Finds only the timestamp.
    fn newest(
        &self,
        reader: Reader<'_>,
        manifest: &Manifest,
        end: Offset,
        search: &mut Search,
    ) -> Result<(), Miss> {
        while search.reached < end {
            let entry = entry_at(manifest, search.reached)?;
            let known = search.hit.map(|(_, time)| time);
            // The newest record of the first piece may be deleted.
            let is_partial = known.is_none() || entry.first < search.reached;
            let newest = match is_partial && entry.newest > known {
                true => self.newest_from(reader, entry, search.reached)?,
                false => entry.newest,
            };
            search.hit = newest.max(known).map(|time| (entry.first, time));
            search.reached = entry.end;
        }
        Ok(())
    }

    fn newest_from(
        &self,
        reader: Reader<'_>,
        entry: &Entry,
        from: Offset,
    ) -> Result<Option<Timestamp>, Miss> {
        let (index, bytes) = self.glance(reader, entry, from)?;
        let batches = Batches::new(&bytes)
            .flatten()
            .filter(|(header, _)| header.next_offset() > from);
        let later = index.blocks.iter().filter(|block| block.first > from);
        let times = batches
            .filter_map(|(header, batch)| newest_time_from(&header, bytes.slice_ref(batch), from));
        Ok(times.chain(later.filter_map(|block| block.newest)).max())
    }
}

/// The first record of a batch from an offset on, if the header has its timestamp. That spares most look-ups the records.
fn first_by_header(batch: &BatchHeader, from: Offset) -> Option<Hit> {
    let offsets = batch.next_offset().records_since(batch.base_offset);
    let is_first = from <= batch.base_offset && u64::from(batch.record_count) == offsets;
    let time = match batch.timestamp_type {
        TimestampType::Create if is_first => batch.base_timestamp,
        TimestampType::Create => return None,
        TimestampType::LogAppend => batch.max_timestamp,
    };
    Some((batch.base_offset.max(from), time))
}

/// The timestamp of a record that was looked for in a batch. Compaction may have left none from the offset on.
fn time_in(batch: &BatchHeader, record: Option<Hit>) -> Timestamp {
    record.map_or(batch.max_timestamp, |(_, time)| time)
}

/// The first batch from an offset on that a consumer has yet to handle. Aborted records wait for nobody, and many clients
/// never commit an offset after them. Records of an open transaction do count.
fn first_waiting(
    log: &Log,
    mut from: Offset,
    end: Offset,
) -> Result<Option<BatchHeader>, ReadError> {
    let mut aborted = Vec::new();
    for _ in 0..ABORTED_BATCHES_MAX {
        let Some(batch) = log.first_batch_from(from, end)? else {
            return Ok(None);
        };
        if batch.is_transactional && !is_among(&batch, &aborted) {
            aborted =
                aborted_index::aborted_transactions(log, batch.base_offset..batch.next_offset())?;
        }
        if !is_among(&batch, &aborted) {
            return Ok(Some(batch));
        }
        from = batch.next_offset();
    }
    log.first_batch_from(from, end)
}

fn is_among(batch: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
    let producer = batch.producer.filter(|_| batch.is_transactional);
    aborted.iter().any(|one| {
        producer.is_some_and(|producer| producer.id == one.producer)
            && (one.first..one.marker).contains(&batch.base_offset)
    })
}

fn is_aborted(batch: &BatchHeader, index: &Index) -> bool {
    let producer = batch.producer.filter(|_| batch.is_transactional);
    producer.is_some_and(|producer| {
        let mut aborted = index.aborted.iter();
        aborted.any(|one| {
            one.producer == producer.id && (one.first..one.marker).contains(&batch.base_offset)
        })
    })
}
