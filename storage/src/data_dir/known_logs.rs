//! Records which logs have existed in a data directory, so that a start can tell a lost log from one that was never
//! created. Only the latter may be replaced by an empty log.
//!
//! The metadata may assign a replica whose log has never existed, because the topic was created while the broker was down or its
//! disk was full. Without an empty log, that partition would stay offline. Without a valid file, every missing log counts as
//! lost.
//!
//! `known-logs` names a partition after the directory of its log is durable, and before anything can be appended to the
//! log. So a log that is not named has never had a record.
//!
//! The file is valid only if the previous engine session had it. A build that does not know the file breaks that chain,
//! and [`Engine::take_start_after`] removes the file from a directory that was restored from a backup. Then nothing is
//! known until [`Engine::begin_known_logs`].
//!
//! A long list is followed by *slots*, each of which can name one more log. So a new log costs one small write, and not a
//! copy of the list. An unused slot has a checksum too: a file that was cut or damaged must never look like a shorter list.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;

use highwater_protocol::ids::{PartitionId, TopicId};

use crate::data_dir::identity::Begun;
use crate::data_dir::layout;
use crate::data_dir::session::is_unborn;
use crate::engine::{Engine, LogKey, OpenedLog};
use crate::error::{IoError, OpenError};
use crate::io::disk::Disk;
use crate::io::small_file::{self, Fields, Kind, SmallFileError};
use crate::log::trim::remove_if_there;
use crate::mutant::{Mutant, mutate};

pub(crate) const KIND: Kind = *b"HWkl";
/// Version 1 has only the list, and version 2 has slots after it.
const LIST_VERSION: u16 = 1;
pub(crate) const SLOTS_VERSION: u16 = 2;

const SLOT_KIND: Kind = *b"HWkn";
const SLOTS: usize = 256;
/// Slots begin at multiples of their size, so each is within one sector.
const SLOT_BYTES: usize = 64;
/// A shorter list gets no slots: it fits into one block, which is what the write of a slot costs too.
const SLOTS_FROM_LOGS: usize = 200;

/// Content of `known-logs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownLogs {
    directory: [u8; 16],
    /// The session that owns the file, and the one that is about to take it over.
    sessions: [[u8; 16]; 2],
    logs: BTreeSet<LogKey>,
    /// The positions of the unused slots. Empty unless this session has written the file.
    free: Range<usize>,
}

fn put_key(payload: &mut Vec<u8>, (topic, partition): &LogKey) {
    payload.extend_from_slice(&topic.into_bytes());
    payload.extend_from_slice(&partition.get().to_le_bytes());
}

fn take_key(fields: &mut Fields<'_>) -> Result<LogKey, SmallFileError> {
    let topic = TopicId::from_bytes(fields.bytes16()?);
    Ok((topic, PartitionId::new(fields.u32()?)))
}

/// A slot that names a log, or an unused one.
fn encode_slot(log: Option<&LogKey>) -> Vec<u8> {
    let mut payload = Vec::new();
    if let Some(log) = log {
        put_key(&mut payload, log);
    }
    let mut slot = small_file::wrap(SLOT_KIND, 1, &payload);
    slot.resize(SLOT_BYTES, 0);
    slot
}

fn decode_slot(slot: &[u8]) -> Result<Option<LogKey>, SmallFileError> {
    let payload = small_file::unwrap(SLOT_KIND, 1, slot)?;
    if payload.is_empty() {
        return Ok(None);
    }
    let mut fields = Fields::new(payload);
    let log = take_key(&mut fields)?;
    fields.finish().map(|()| Some(log))
}

/// The positions of the slots after a list whose envelope has so many bytes.
fn slots_after(list_bytes: usize) -> Range<usize> {
    let start = list_bytes.next_multiple_of(SLOT_BYTES);
    start..start + SLOTS * SLOT_BYTES
}

impl KnownLogs {
    /// The file without slots.
    pub(crate) fn encode(&self) -> Vec<u8> {
        self.encode_list(LIST_VERSION)
    }

    fn encode_list(&self, version: u16) -> Vec<u8> {
        let mut payload = Vec::with_capacity(52 + self.logs.len() * 20);
        payload.extend_from_slice(&self.directory);
        payload.extend_from_slice(self.sessions.as_flattened());
        let count = u32::try_from(self.logs.len()).expect("partitions fit 32 bits");
        payload.extend_from_slice(&count.to_le_bytes());
        for log in &self.logs {
            put_key(&mut payload, log);
        }
        small_file::wrap(KIND, version, &payload)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let (version, payload) = small_file::unwrap_versioned(KIND, SLOTS_VERSION, bytes)?;
        let mut fields = Fields::new(payload);
        let mut known = Self {
            directory: fields.bytes16()?,
            sessions: [fields.bytes16()?, fields.bytes16()?],
            logs: BTreeSet::new(),
            free: 0..0,
        };
        for _ in 0..fields.u32()? {
            known.logs.insert(take_key(&mut fields)?);
        }
        fields.finish()?;
        if version == SLOTS_VERSION {
            let slots = bytes.get(slots_after(payload.len() + small_file::ENVELOPE_BYTES));
            for slot in slots.ok_or(SmallFileError::TooShort)?.chunks(SLOT_BYTES) {
                known.logs.extend(decode_slot(slot)?);
            }
        }
        Ok(known)
    }

    fn read(disk: &dyn Disk, dir: &Path) -> Option<Self> {
        let path = dir.join(layout::KNOWN_LOGS);
        let warn = |error: &dyn Display| {
            tracing::warn!(path = %path.display(), %error, "the list of known logs is unreadable");
        };
        let known = small_file::read_or_warn(disk, &path, Self::decode, &|error| warn(error));
        known.inspect_err(|error| warn(error)).ok().flatten()
    }

    /// Writes the file without slots. Reserves space for the next write: a start on a full disk writes the file too.
    fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), IoError> {
        small_file::replace_and_reserve(disk, &dir.join(layout::KNOWN_LOGS), &self.encode())
    }

    /// Makes the file name logs that were just added to `logs`.
    fn write_new(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        new: &[LogKey],
        may_have_slots: bool,
    ) -> Result<(), IoError> {
        let path = dir.join(layout::KNOWN_LOGS);
        // After any failure it is not known what the file has, so its slots are not used again.
        let free = std::mem::take(&mut self.free);
        let new_bytes = new.len() * SLOT_BYTES;
        if new_bytes <= free.len() && fill_slots(disk, &path, &free, new).is_ok() {
            self.free = free.start + new_bytes..free.end;
            return Ok(());
        }
        if !may_have_slots || self.logs.len() < SLOTS_FROM_LOGS {
            return self.write(disk, dir);
        }
        let mut bytes = self.encode_list(SLOTS_VERSION);
        let slots = slots_after(bytes.len());
        bytes.resize(slots.start, 0);
        bytes.extend(encode_slot(None).repeat(SLOTS));
        // A slot is larger than an entry of the list, so the reserve also suffices when all slots are used.
        small_file::replace_and_reserve(disk, &path, &bytes)?;
        self.free = slots;
        Ok(())
    }

    /// Takes the file over for the session that is about to begin. `None`: it is not known which logs have existed.
    pub(crate) fn take_over(disk: &dyn Disk, dir: &Path, begun: &Begun) -> Option<Self> {
        let before = begun.before?;
        let known = Self::read(disk, dir)?;
        if known.directory != before.dir.into_bytes() || !known.sessions.contains(&before.session) {
            return None;
        }
        let taken = Self {
            sessions: [before.session, begun.identity.session],
            ..known
        };
        if let Err(error) = taken.write(disk, dir) {
            tracing::warn!(%error, "it cannot be noted which logs have existed here");
            return None;
        }
        Some(taken)
    }
}

/// Names logs in the first of the `free` slots, durably.
fn fill_slots(disk: &dyn Disk, path: &Path, free: &Range<usize>, new: &[LogKey]) -> io::Result<()> {
    let file = disk.open(path)?;
    if file.size()? != free.end as u64 {
        return Err(io::Error::other("the file was replaced or cut"));
    }
    let slots: Vec<u8> = new.iter().flat_map(|log| encode_slot(Some(log))).collect();
    file.write_all_at(&slots, free.start as u64)?;
    mutate!(file.sync_data()?, KnownLogNotSynced => ());
    Ok(())
}

impl Engine {
    /// Allows slots in the list of known logs. A build that does not know them cannot tell which logs have existed, so the
    /// cluster must have decided that it needs no such build.
    pub fn allow_known_log_slots(&self) {
        self.may_have_slots.store(true, Ordering::Relaxed);
    }

    /// Drops the logs of deleted topics from the list. The file names a deleted log until it is replaced, so each start could
    /// otherwise take over some that nothing would ever remove.
    pub fn forget_deleted_topics(&self, was_deleted: impl Fn(TopicId) -> bool) {
        if let Some(known) = &mut *self.known_logs.lock() {
            known.logs.retain(|(topic, _)| !was_deleted(*topic));
        }
    }

    /// Whether the log of this partition has certainly never existed in this directory.
    #[must_use]
    pub fn never_had_log(&self, topic: TopicId, partition: PartitionId) -> bool {
        let known = self.known_logs.lock();
        let lacks_it = |known: &KnownLogs| !known.logs.contains(&(topic, partition));
        known.as_ref().is_some_and(lacks_it)
    }

    /// Starts the record of which logs have existed here: those that are open, and `others`, which must name every
    /// partition that may have had a log. Does nothing if there is a valid record already.
    pub fn begin_known_logs(&self, others: impl IntoIterator<Item = (TopicId, PartitionId)>) {
        let mut known = self.known_logs.lock();
        if known.is_some() {
            return;
        }
        let mut logs: BTreeSet<LogKey> = self.logs.lock().keys().copied().collect();
        logs.extend(others);
        let begun = KnownLogs {
            directory: self.identity.dir.into_bytes(),
            sessions: [self.identity.session; 2],
            logs,
            free: 0..0,
        };
        match begun.write(self.disk(), self.dir()) {
            Ok(()) => *known = Some(begun),
            Err(error) => self.give_up_known_logs(&mut known, &error),
        }
    }

    /// Adds logs whose directories are durable.
    pub(crate) fn know_logs(&self, created: impl Iterator<Item = LogKey>) -> Result<(), IoError> {
        let mut known = self.known_logs.lock();
        let Some(known) = &mut *known else {
            return Ok(());
        };
        let new: Vec<_> = created.filter(|key| known.logs.insert(*key)).collect();
        if new.is_empty() {
            return Ok(());
        }
        let may_have_slots = self.may_have_slots.load(Ordering::Relaxed);
        let written = known.write_new(self.disk(), self.dir(), &new, may_have_slots);
        written.inspect_err(|_| {
            for key in &new {
                known.logs.remove(key);
            }
        })
    }

    /// Adds logs that were found: a crash may have happened after their directories were created and before they were
    /// synced and named.
    pub(crate) fn know_found(&self, opened: &[OpenedLog]) {
        let found = opened.iter().filter_map(|log| {
            if matches!(log.result, Err(OpenError::PartitionMeta { .. }))
                && is_unborn(self.disk(), &log.path)
            {
                return None;
            }
            let key = layout::parse_partition_dir_name(log.path.file_name()?.to_str()?)?;
            self.never_had_log(key.0, key.1).then_some((key, &log.path))
        });
        let found: Vec<_> = found.collect();
        let known = self
            .try_each(&found, |(_, dir)| self.disk().sync_names(dir))
            .and_then(|()| self.know_logs(found.iter().map(|(key, _)| *key)));
        if let Err(error) = known {
            self.give_up_known_logs(&mut self.known_logs.lock(), &error);
        }
    }

    /// Invalidates the record. The removal is durable when the directory has been synced.
    pub(crate) fn forget(&self, known: &mut Option<KnownLogs>) -> Result<(), IoError> {
        *known = None;
        remove_if_there(self.disk(), &self.dir().join(layout::KNOWN_LOGS))
    }

    fn give_up_known_logs(&self, known: &mut Option<KnownLogs>, error: &IoError) {
        tracing::warn!(%error, "it cannot be noted which logs exist here");
        if let Err(error) = self.forget(known) {
            tracing::warn!(%error, "the list of known logs cannot be removed");
        }
    }

    /// Removes the partition of a deleted log. The file still names it until it is replaced, which is harmless.
    pub(crate) fn on_deleted(&self, key: &LogKey) {
        if let Some(known) = &mut *self.known_logs.lock() {
            known.logs.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::Arc;

    use highwater_protocol::ids::StartNumber;

    use super::*;
    use crate::LogOptions;
    use crate::io::sim_disk::{Dice, SimDisk};
    use crate::testing::{self, TOPIC, partition};

    fn start(disk: &SimDisk) -> Arc<Engine> {
        let engine = testing::start(disk);
        engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
        engine
    }

    fn never_had(engine: &Engine, partition: u32) -> bool {
        engine.never_had_log(TOPIC, PartitionId::new(partition))
    }

    /// The power fails at every step of the creation of a log. Whatever survives, the log never counts as one that has
    /// never existed once it could receive appends, or while its directory exists.
    #[test]
    fn a_created_log_stays_in_the_list_of_known_logs_after_a_power_loss_at_any_step() {
        let create = |engine: &Engine, n| engine.create_log(partition(n), LogOptions::default());
        let (mut known, mut unknown) = (0, 0);
        for step in 0..40 {
            for seed in 0..8 {
                let disk = SimDisk::new();
                let engine = start(&disk);
                engine.begin_known_logs([]);
                create(&engine, 0).unwrap();
                disk.lose_power_after(step);
                let created = create(&engine, 1).is_ok();
                drop(engine);
                disk.crash(&mut Dice::new(seed));
                let engine = start(&disk);
                assert!(!never_had(&engine, 0));
                assert!(never_had(&engine, 2), "what is known survives");
                let never = never_had(&engine, 1);
                assert!(!(created && never), "step {step}, seed {seed}");
                assert!(!(engine.log(&partition(1)).is_some() && never));
                if never {
                    create(&engine, 1).unwrap();
                    unknown += 1;
                } else {
                    known += 1;
                }
            }
        }
        assert!(known > 0 && unknown > 0);
    }

    /// An engine whose list is long enough for slots, and has the log of partition 0.
    fn start_with_slots(disk: &SimDisk) -> Arc<Engine> {
        let engine = start(disk);
        engine.allow_known_log_slots();
        engine.begin_known_logs((1000..1200).map(|n| (TOPIC, PartitionId::new(n))));
        testing::create(&engine, partition(0));
        engine
    }

    fn path() -> PathBuf {
        Path::new("/data").join(layout::KNOWN_LOGS)
    }

    fn know(engine: &Engine, partition: u32) -> Result<(), IoError> {
        engine.know_logs(std::iter::once((TOPIC, PartitionId::new(partition))))
    }

    /// The logs have no directories here, as if these had been lost.
    #[test]
    fn a_log_that_is_named_in_a_slot_stays_known_after_a_power_loss_at_any_step() {
        let mut outcomes = BTreeSet::new();
        for step in 0..8 {
            for seed in 0..8 {
                let disk = SimDisk::new();
                let engine = start_with_slots(&disk);
                know(&engine, 1).unwrap();
                disk.lose_power_after(step);
                let is_named = know(&engine, 2).is_ok();
                drop(engine);
                disk.crash(&mut Dice::new(seed));
                let engine = start(&disk);
                assert!(!never_had(&engine, 1) && !never_had(&engine, 1000));
                assert!(never_had(&engine, 3), "what is known survives");
                let is_lost = is_named && never_had(&engine, 2);
                assert!(!is_lost, "step {step}, seed {seed}");
                outcomes.insert(is_named);
            }
        }
        assert_eq!(outcomes.len(), 2);
    }

    #[test]
    fn a_long_list_of_known_logs_is_written_again_only_when_its_slots_are_used_up() {
        let disk = SimDisk::new();
        let engine = start_with_slots(&disk);
        let mut sizes = BTreeSet::new();
        for number in 1..=600 {
            know(&engine, number).unwrap();
            sizes.insert(disk.content(&path()).unwrap().len());
        }
        assert_eq!(sizes.len(), 3);
        drop(engine);
        let engine = start(&disk);
        assert!((0..=600).all(|number| !never_had(&engine, number)));
        assert!(never_had(&engine, 601));
    }

    #[test]
    fn the_list_of_known_logs_keeps_its_first_version_until_slots_are_allowed() {
        let disk = SimDisk::new();
        let engine = start(&disk);
        engine.begin_known_logs((1000..1200).map(|n| (TOPIC, PartitionId::new(n))));
        know(&engine, 0).unwrap();
        assert_eq!(disk.content(&path()).unwrap()[4], 1);
        engine.allow_known_log_slots();
        know(&engine, 1).unwrap();
        know(&engine, 2).unwrap();
        let bytes = disk.content(&path()).unwrap();
        assert_eq!((bytes[4], bytes.len()), (2, 4160 + 256 * 64));
        assert_eq!(bytes[4160..4172], *b"HWkn\x01\0\0\0\x14\0\0\0");
        assert_eq!(bytes[4172..4188], TOPIC.into_bytes());
        assert_eq!(bytes[4188..4192], [2, 0, 0, 0]);
        assert_eq!(bytes[4224..4236], *b"HWkn\x01\0\0\0\0\0\0\0");
    }

    #[test]
    fn a_list_of_known_logs_with_a_damaged_or_missing_slot_is_refused() {
        let disk = SimDisk::new();
        let engine = start_with_slots(&disk);
        know(&engine, 1).unwrap();
        let bytes = disk.content(&path()).unwrap();
        assert_eq!(KnownLogs::decode(&bytes).unwrap().logs.len(), 202);
        let used = bytes.len() - SLOTS * SLOT_BYTES;
        let (mut flipped, mut zeroed) = (bytes.clone(), bytes.clone());
        flipped[used + 20] ^= 1;
        zeroed[used..used + SLOT_BYTES].fill(0);
        for damaged in [&flipped[..], &zeroed[..], &bytes[..used]] {
            assert!(KnownLogs::decode(damaged).is_err());
        }
    }

    #[test]
    fn a_list_of_known_logs_that_was_cut_while_in_use_is_written_again_for_the_next_log() {
        let disk = SimDisk::new();
        let engine = start_with_slots(&disk);
        know(&engine, 1).unwrap();
        disk.plant(&path(), b"HWkl");
        know(&engine, 2).unwrap();
        let known = KnownLogs::decode(&disk.content(&path()).unwrap());
        assert_eq!(known.unwrap().logs.len(), 203);
    }

    #[test]
    fn only_the_logs_of_deleted_topics_are_dropped_from_the_list_of_known_logs() {
        let engine = start(&SimDisk::new());
        let deleted = TopicId::from_bytes([0xde; 16]);
        engine.begin_known_logs([TOPIC, deleted].map(|topic| (topic, PartitionId::ZERO)));
        engine.forget_deleted_topics(|topic| topic == deleted);
        assert!(engine.never_had_log(deleted, PartitionId::ZERO));
        assert!(!never_had(&engine, 0));
    }

    /// The list from before some starts reappears, because a build that does not know it ran in the meantime, or
    /// because it was restored.
    #[test]
    fn an_outdated_list_of_created_logs_is_not_used_to_conclude_that_a_log_never_existed() {
        let disk = SimDisk::new();
        let engine = start(&disk);
        let is_known = never_had(&engine, 0);
        assert!(!is_known, "nothing is known of a directory at first");
        engine.begin_known_logs([(TOPIC, PartitionId::new(7))]);
        assert!(never_had(&engine, 0) && !never_had(&engine, 7));
        let old = disk.content(&path()).unwrap();
        drop(engine);
        for _ in 0..2 {
            let engine = start(&disk);
            assert!(never_had(&engine, 0) && !never_had(&engine, 7));
        }
        disk.plant(&path(), &old);
        let engine = start(&disk);
        assert!(!never_had(&engine, 0));
        engine.begin_known_logs([]);
        assert!(never_had(&engine, 0));
        engine.take_start_after(StartNumber::new(9)).unwrap();
        assert!(!never_had(&engine, 0), "the directory is a restored one");
        drop(engine);
        assert!(!never_had(&start(&disk), 0));
    }
}
