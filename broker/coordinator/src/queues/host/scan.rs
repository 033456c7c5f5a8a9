//! A poll's pass over the log of one partition: the batches of ready records, and then new ones.
//!
//! Batches go out as slices of the log. They are opened only for keys, times or gaps, and to thin them.
//!
//! To *thin* a batch is to build one of only the leased records, if they are a small part of it. If a read fails, the queue waits:
//! a failed read never makes a record dead.
//!
//! A fixed delay needs no state for each record, because `next` stops at the first batch that is too young. A timestamp in the
//! future would then hold up all later batches. So a batch that is more than `AHEAD_MS_MAX` ahead of the cluster's time counts as
//! appended now, and its records wait as entries.

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::aborted::Aborted;
use highwater_protocol::compacted_batch::{Remains, thin_within};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{
    FetchPartition, FetchPartitionResult, FetchRequest, FetchTopic, Isolation,
};
use highwater_protocol::queue_settings::{
    AHEAD_MS_MAX, QueueDelay, QueueSettings, UNFINISHED_MAX, header,
};
use highwater_protocol::record::{RecordLimits, RecordRef, UnpackedBatch};
use highwater_protocol::record_batch::{BatchHeader, Batches, verify_batch};
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::{Fetches, JUMPS};
use highwater_replica::partitions::not_leader;
use highwater_storage::compaction::cleaned;
use highwater_storage::log::read_damage;

use super::served::{Phase, Served};
use crate::queues::{Grant, Holder, Loss, Seen, Time};

/// Bytes of one read.
const READ_BYTES: u32 = 256 << 10;

/// Most bytes that a pass opens. Without a thread that may block, this also limits a single batch.
const WORK_MAX: usize = 4 << 20;

/// Every batch counts as so many bytes of work besides.
const BATCH_WORK: usize = 512;

/// Thinning a smaller batch costs more than sending it.
const THINNED_BYTES_MIN: usize = 4096;

const UNREADABLE_TIME: &str =
    "the header highwater-not-before is not a number of milliseconds since 1970";
const UNREADABLE_BATCH: &str = "its batch cannot be read, so its key and its time are unknown";

/// Why a partition yields no more records now.
#[derive(Debug)]
pub(super) enum Stop {
    /// State or records are being loaded.
    Loading,
    /// The next step needs another pass, on a thread that may block.
    Blocks,
    /// The worker has left.
    Left,
    Refused(ApiError),
}

impl From<ApiError> for Stop {
    fn from(error: ApiError) -> Self {
        Self::Refused(error)
    }
}

/// One look of a poll at its partitions.
pub(super) struct Pass<'a> {
    pub(super) fetches: &'a Fetches<'a>,
    pub(super) may_block: bool,
    pub(super) time: Time,
    pub(super) grant: Grant,
    pub(super) bytes_left: usize,
    pub(super) work: usize,
}

impl Pass<'_> {
    /// Leases records of a partition. Returns their batches, and why it did not get to the end.
    pub(super) fn scan(
        &mut self,
        served: &Served,
        holder: Holder,
        member_id: &Arc<str>,
        settings: &Arc<QueueSettings>,
    ) -> (Bytes, Result<(), Stop>) {
        let mut scan = Scan {
            pass: self,
            served,
            holder,
            member_id,
            settings,
            pieces: Vec::new(),
        };
        let result = scan.run();
        let records = match &scan.pieces[..] {
            [(bytes, range)] => bytes.slice(range.clone()),
            pieces => pieces
                .iter()
                .map(|(bytes, range)| &bytes[range.clone()])
                .collect::<Vec<_>>()
                .concat()
                .into(),
        };
        (records, result)
    }
}

struct Scan<'a, 'b> {
    pass: &'a mut Pass<'b>,
    served: &'a Served,
    holder: Holder,
    member_id: &'a Arc<str>,
    settings: &'a Arc<QueueSettings>,
    pieces: Vec<(Bytes, Range<usize>)>,
}

impl Scan<'_, '_> {
    fn run(&mut self) -> Result<(), Stop> {
        let mut wanted = self.wanted(Offset::ZERO)?;
        while let Some(first) = wanted {
            let found = read(
                self.pass.fetches,
                self.served,
                (first, self.settings.isolation),
                self.pass.may_block,
            )?;
            let (mut aborted, mut end) = (Aborted::new(found.aborted), 0);
            for batch in Batches::new(&found.records) {
                let (header, batch) =
                    batch.map_err(|error| ApiError::new(error.code(), error.to_string()))?;
                let had_jobs = !aborted.contains(&header, batch)
                    && !header.is_control
                    && !self.is_padding(&header);
                end += batch.len();
                match wanted {
                    None => break,
                    Some(from) if from > header.last_offset() => continue,
                    Some(from) => {
                        verify(self.served, from, batch)?;
                        let range = end - batch.len()..end;
                        self.take(from, (&header, had_jobs), &found.records, range)?;
                    }
                }
                wanted = self.wanted(header.next_offset())?;
            }
            if wanted == Some(first) {
                break;
            }
        }
        Ok(())
    }

    /// Whether this is a filler that stands for no lost record, as a restored topic has in the place of transaction markers.
    /// Those before the clean end may come from compaction, or from a gap in the tier.
    fn is_padding(&self, header: &BatchHeader) -> bool {
        let partition = &self.served.partition;
        header.is_filler()
            && !partition.config().cleanup_policy.compacts()
            && header.base_offset >= cleaned::clean_end(partition.log())
    }

    /// The next offset to read, from this one on.
    fn wanted(&self, from: Offset) -> Result<Option<Offset>, Stop> {
        let state = &mut *self.served.state.lock();
        let Phase::Serving(machine) = &mut state.phase else {
            return Ok(None);
        };
        let takes = self.pass.grant.wanted > 0
            && self.pass.bytes_left > 0
            && machine.leasable(self.holder) > 0;
        let ready = if takes {
            machine.first_ready(from)
        } else {
            None
        };
        // Records with keys are looked at in advance, because they are stored before they are leased.
        let is_lacking = match self.settings.is_ordered {
            true => machine.lacks(self.settings.leased_max),
            false => takes && machine.lacks(u32::MAX),
        };
        let next = Some(machine.next())
            .filter(|next| is_lacking && *next >= from && self.pass.time.now >= state.young_until);
        match ready.or_else(|| next.filter(|next| *next < self.served.readable_end(self.settings)))
        {
            Some(_) if self.pass.work >= WORK_MAX => Err(Stop::Blocks),
            wanted => Ok(wanted),
        }
    }

    /// Looks at a batch from an offset on, and leases what is ready in it. No earlier batch has records from there on.
    fn take(
        &mut self,
        from: Offset,
        (header, had_jobs): (&BatchHeader, bool),
        slice: &Bytes,
        range: Range<usize>,
    ) -> Result<(), Stop> {
        let batch = &slice[range.clone()];
        let is_void = !had_jobs || header.record_count == 0;
        self.pass.work += BATCH_WORK;
        // Only the first batch of a response may exceed its limit: librdkafka drops the connection otherwise.
        if !is_void && self.pass.grant.taken > 0 && batch.len() > self.pass.bytes_left {
            self.pass.bytes_left = 0;
        }
        let offsets = header.base_offset..header.next_offset();
        let mut needs_records = self.settings.is_ordered
            || self.settings.delay == QueueDelay::Header
                && self.served.state.lock().undated != offsets;
        let is_opened = !is_void
            && (!header.has_every_offset()
                || needs_records && self.lacks_keys_or_times(from, header));
        let opened = is_opened.then(|| self.open(batch)).flatten();
        if is_opened && opened.is_none() && !self.pass.may_block {
            return Err(Stop::Blocks);
        }
        // Without keys and times, records are admitted only as they are leased, which keeps the stored state small.
        if !self.settings.is_ordered && opened.as_ref().is_some_and(is_undated) {
            self.served.state.lock().undated = offsets;
            needs_records = false;
        }
        let content = match opened
            .as_ref()
            .filter(|_| needs_records || !header.has_every_offset())
            .and_then(|opened| self.records(opened, from))
        {
            _ if is_void => Content::Records(Vec::new()),
            Some(records) => Content::Records(records),
            None if needs_records && !is_opened => Content::Known,
            None if needs_records => Content::unreadable(from, header),
            None => Content::EveryOffset,
        };
        let before = (
            self.pass.grant.taken,
            self.pass.grant.leases.len().saturating_sub(1),
        );
        self.lease(from, header, had_jobs, &content);
        let leased = self.pass.grant.taken - before.0;
        if leased == 0 {
            return Ok(());
        }
        let is_sparse = leased < header.record_count / 4 && batch.len() >= THINNED_BYTES_MIN;
        let opened = is_sparse
            .then(|| opened.or_else(|| self.open(batch)))
            .flatten();
        let mut leases = self.pass.grant.leases[before.1..].iter().peekable();
        let last = self
            .pass
            .grant
            .leases
            .last()
            .map_or(from, |lease| lease.last);
        let is_leased = |record: &RecordRef<'_>| {
            while leases.next_if(|lease| lease.last < record.offset).is_some() {}
            leases
                .peek()
                .is_some_and(|lease| lease.first <= record.offset)
        };
        // A batch that cannot be thinned goes out whole.
        let (bytes, range) =
            match opened.map(|opened| thin_within(batch, &opened, from..=last, is_leased)) {
                Some(Ok(Remains::Some(thinned))) => {
                    let length = thinned.len();
                    (Bytes::from(thinned), 0..length)
                }
                _ => (slice.clone(), range),
            };
        self.pass.bytes_left = self.pass.bytes_left.saturating_sub(range.len());
        match self.pieces.last_mut() {
            Some((last, before))
                if std::ptr::eq(&last[..], &bytes[..]) && before.end == range.start =>
            {
                before.end = range.end;
            }
            _ => self.pieces.push((bytes, range)),
        }
        Ok(())
    }

    /// Whether a batch has records whose keys or times the queue has yet to read.
    fn lacks_keys_or_times(&self, from: Offset, header: &BatchHeader) -> bool {
        self.served.state.lock().machine().is_some_and(|machine| {
            machine.next() < header.next_offset() && machine.capacity_left() > 0
                || self.settings.delay == QueueDelay::Header && machine.may_be_early(from)
        })
    }

    fn lease(&mut self, from: Offset, header: &BatchHeader, had_jobs: bool, content: &Content) {
        let state = &mut *self.served.state.lock();
        let Phase::Serving(machine) = &mut state.phase else {
            return;
        };
        // The settings may have changed while the log was read. A later pass reads it by the new ones.
        if !state.freshness.is_valid(self.pass.time.now)
            || !Arc::ptr_eq(machine.settings(), self.settings)
        {
            return;
        }
        machine.name_worker(self.holder, self.member_id);
        let loss = (had_jobs || header.is_filler()).then_some(Loss::Compacted);
        let Pass {
            grant,
            time,
            bytes_left,
            ..
        } = &mut *self.pass;
        if *bytes_left == 0 {
            grant.wanted = 0;
        }
        let (mut last, epoch) = (
            header.last_offset(),
            header.leader_epoch.unwrap_or(self.served.epoch),
        );
        if let Content::Records(records) = content {
            last = records
                .get(UNFINISHED_MAX as usize - 1)
                .map_or(last, |seen| seen.offset);
            machine.forget(from..=last, loss, |offset| {
                records
                    .binary_search_by_key(&offset, |seen| seen.offset)
                    .is_err()
            });
        } else if from < header.base_offset {
            machine.forget(from..=header.base_offset, loss, |offset| {
                offset < header.base_offset
            });
        }
        if machine.may_be_early(from) {
            let not_before = |offset| match self.settings.delay {
                QueueDelay::Fixed(delay) => end_of_delay(header, delay, *time).unwrap_or_default(),
                _ => content.not_before(offset).unwrap_or_default(),
            };
            machine.postpone(from..=last, not_before, time.now);
        }
        machine.lease(self.holder, (from..=last, epoch), grant, time.now);
        let next = machine.next().max(header.base_offset);
        if next > last {
            return;
        }
        let mut not_before = Moment::default();
        if let QueueDelay::Fixed(delay) = self.settings.delay
            && !matches!(content, Content::Records(records) if records.is_empty())
        {
            match end_of_delay(header, delay, *time) {
                None => not_before = time.now.plus_millis(delay),
                Some(due) if due > time.now => {
                    state.young_until = due;
                    return;
                }
                Some(_) => {}
            }
        }
        match content {
            Content::Known => return,
            Content::Records(_) if !had_jobs => {
                machine.admit(std::iter::empty(), last.next(), time.now);
            }
            Content::Records(records) => {
                let records = records.iter().map(|seen| Seen {
                    not_before: seen.not_before.max(not_before),
                    ..*seen
                });
                machine.admit_counting_gaps(records, last.next(), time.now);
            }
            Content::EveryOffset => {
                let needed = if not_before > time.now {
                    u32::MAX
                } else {
                    grant.wanted.min(machine.leasable(self.holder))
                };
                let end = (last.get() + 1).min(next.get() + u64::from(needed));
                let records = (next.get()..end).map(|offset| Seen {
                    offset: Offset::new(offset),
                    key: None,
                    not_before,
                    flaw: None,
                });
                machine.admit_counting_gaps(records, Offset::new(end), time.now);
            }
        }
        machine.lease(self.holder, (next..=last, epoch), grant, time.now);
    }

    fn open<'a>(&mut self, batch: &'a [u8]) -> Option<UnpackedBatch<'a>> {
        let limits = match self.pass.may_block {
            true => RecordLimits::default(),
            false => RecordLimits {
                decompressed_bytes_max: WORK_MAX,
            },
        };
        let opened = UnpackedBatch::open(batch, limits).ok();
        self.pass.work += opened.as_ref().map_or(WORK_MAX, |opened| {
            opened.unfolded_bytes() + 16 * opened.header().record_count as usize
        });
        opened
    }

    /// The records of a batch from an offset on, at most as many as can be unfinished; `None` if one is malformed.
    fn records(&self, opened: &UnpackedBatch<'_>, from: Offset) -> Option<Vec<Seen>> {
        let seen = |record: RecordRef<'_>| {
            let text = (self.settings.delay == QueueDelay::Header)
                .then(|| record.headers.get(header::NOT_BEFORE)?)
                .flatten();
            let wall = text.and_then(header::millis_in);
            Seen {
                offset: record.offset,
                key: record.key.filter(|_| self.settings.is_ordered).map(hash),
                not_before: wall
                    .map(|wall| self.pass.time.moment_of(wall))
                    .unwrap_or_default(),
                flaw: (text.is_some() && wall.is_none()).then_some(UNREADABLE_TIME),
            }
        };
        let records = opened
            .iter()
            .skip_while(|record| record.as_ref().is_ok_and(|record| record.offset < from));
        records
            .take(UNFINISHED_MAX as usize)
            .map(|record| record.ok().map(seen))
            .collect()
    }
}

/// What a batch has to deliver.
enum Content {
    /// A record at each offset. If neither keys nor times count, that is also assumed of a batch that cannot be read: its
    /// workers decide.
    EveryOffset,
    Records(Vec<Seen>),
    /// Its new records would have to be read, so only the known ones count.
    Known,
}

impl Content {
    /// A dead record at each offset of a batch, from one on.
    fn unreadable(from: Offset, header: &BatchHeader) -> Self {
        let offsets = from.max(header.base_offset).get()..header.next_offset().get();
        let records = offsets.take(UNFINISHED_MAX as usize).map(|offset| Seen {
            offset: Offset::new(offset),
            key: None,
            not_before: Moment::default(),
            flaw: Some(UNREADABLE_BATCH),
        });
        Self::Records(records.collect())
    }

    fn not_before(&self, offset: Offset) -> Option<Moment> {
        let Self::Records(records) = self else {
            return None;
        };
        let index = records
            .binary_search_by_key(&offset, |seen| seen.offset)
            .ok()?;
        Some(records[index].not_before)
    }
}

/// Whether all records of a batch can be read, and none asks for a delay.
fn is_undated(opened: &UnpackedBatch<'_>) -> bool {
    opened
        .iter()
        .all(|record| record.is_ok_and(|record| record.headers.get(header::NOT_BEFORE).is_none()))
}

/// When the fixed delay of a batch ends; `None` if its timestamp is too far ahead to go by.
fn end_of_delay(header: &BatchHeader, delay: u64, time: Time) -> Option<Moment> {
    let newest = header.max_timestamp.millis();
    let is_plausible = newest <= time.expiry.due().millis().saturating_add(AHEAD_MS_MAX);
    is_plausible.then(|| time.moment_of(newest.saturating_add_unsigned(delay)))
}

/// FNV-1a, which is part of the stored format. The keys of a partition share bits of the partitioner's hash.
fn hash(key: &[u8]) -> NonZeroU32 {
    let hash = key.iter().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    });
    NonZeroU32::new(hash).unwrap_or(NonZeroU32::MIN)
}

/// Verifies the batch with this offset before it is used. A thinned batch or a dead letter gets a new checksum, which would confirm
/// changed bytes. A queue often uses only a small part of what it reads, so the log does not verify all of that.
pub(super) fn verify(served: &Served, offset: Offset, batch: &[u8]) -> Result<(), ApiError> {
    verify_batch(batch).map(drop).map_err(|error| {
        read_damage::distrust(served.partition.log(), offset);
        let message = format!("the batch with offset {offset} is damaged: {error}");
        ApiError::new(ErrorCode::PartitionOffline, message)
    })
}

/// Reads batches as a consumer does, from the log or the tier.
pub(super) fn read(
    fetches: &Fetches<'_>,
    served: &Served,
    (offset, isolation): (Offset, Isolation),
    may_block: bool,
) -> Result<FetchPartitionResult, Stop> {
    let (topic_id, partition) = served.key();
    let requested = FetchPartition {
        partition,
        leader_epoch: None,
        offset,
        last_epoch: None,
        durable_end: None,
        log_start: None,
        bytes_max: READ_BYTES,
        clean_end: None,
    };
    let topics = vec![FetchTopic {
        topic_id,
        partitions: vec![requested],
    }];
    let request = FetchRequest {
        replica: None,
        wait_ms_max: 0,
        bytes_min: 0,
        bytes_max: READ_BYTES,
        isolation,
        topics,
        ..FetchRequest::default()
    };
    // For the tier, all workers of a queue are one reader.
    let reader = JUMPS | u64::from(hash(served.queue.as_bytes()).get());
    let fetches = Fetches {
        reader,
        may_block,
        ..*fetches
    };
    let mut fetch = fetches.begin(request, Moment::default())?;
    match (fetch.is_loading(), fetch.is_resident()) {
        (true, _) => return Err(Stop::Loading),
        (_, false) if !may_block => return Err(Stop::Blocks),
        (_, false) => fetch.bring_in(),
        (_, true) => {}
    }
    let found = fetch
        .finish(fetches.sessions)
        .topics
        .pop()
        .and_then(|mut topic| topic.partitions.pop());
    let found = found
        .filter(|_| served.leads())
        .ok_or_else(|| not_leader(&served.partition))?;
    match found.error {
        // Retention has overtaken the read. The next tick counts the records as expired.
        ErrorCode::None | ErrorCode::OffsetOutOfRange => Ok(found),
        code => Err(ApiError::new(code, found.message.unwrap_or_default()).into()),
    }
}
