//! Records which logs have existed in a data directory, so that a start can tell a lost log from one that was never
//! created. Only the latter may be replaced by an empty log.
//!
//! `known-logs` names a partition after the directory of its log is durable, and before anything can be appended to the
//! log. So a log that is not named has never had a record.
//!
//! The file is valid only if the previous engine session had it. A build that does not know the file breaks that chain,
//! and [`Engine::take_start_after`] removes the file from a directory that was restored from a backup. Then nothing is
//! known until [`Engine::begin_known_logs`].

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use highwater_protocol::ids::{PartitionId, TopicId};

use crate::disk::Disk;
use crate::engine::{Engine, LogKey, OpenedLog};
use crate::error::{IoError, OpenError};
use crate::identity::Begun;
use crate::layout;
use crate::session::is_unborn;
use crate::small_file::{self, Fields, Kind, SmallFileError};
use crate::trim::remove_if_there;

pub(crate) const KIND: Kind = *b"HWkl";
const VERSION: u16 = 1;

/// Content of `known-logs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownLogs {
    directory: [u8; 16],
    /// The session that owns the file, and the one that is about to take it over.
    sessions: [[u8; 16]; 2],
    logs: BTreeSet<LogKey>,
}

impl KnownLogs {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut payload = Vec::with_capacity(52 + self.logs.len() * 20);
        payload.extend_from_slice(&self.directory);
        payload.extend_from_slice(self.sessions.as_flattened());
        let count = u32::try_from(self.logs.len()).expect("partitions fit 32 bits");
        payload.extend_from_slice(&count.to_le_bytes());
        for (topic, partition) in &self.logs {
            payload.extend_from_slice(&topic.into_bytes());
            payload.extend_from_slice(&partition.get().to_le_bytes());
        }
        small_file::wrap(KIND, VERSION, &payload)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let mut fields = Fields::new(small_file::unwrap(KIND, VERSION, bytes)?);
        let mut known = Self {
            directory: fields.bytes16()?,
            sessions: [fields.bytes16()?, fields.bytes16()?],
            logs: BTreeSet::new(),
        };
        for _ in 0..fields.u32()? {
            let topic = TopicId::from_bytes(fields.bytes16()?);
            known.logs.insert((topic, PartitionId::new(fields.u32()?)));
        }
        fields.finish()?;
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

    /// Reserves space for the next write: a start on a full disk writes the file too.
    fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), IoError> {
        small_file::replace_and_reserve(disk, &dir.join(layout::KNOWN_LOGS), &self.encode())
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

impl Engine {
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
        known.write(self.disk(), self.dir()).inspect_err(|_| {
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

    /// Removes the partition of a deleted log. The file still names it until the next write, which is harmless.
    pub(crate) fn on_deleted(&self, key: &LogKey) {
        if let Some(known) = &mut *self.known_logs.lock() {
            known.logs.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use highwater_protocol::ids::StartNumber;

    use super::*;
    use crate::LogOptions;
    use crate::sim_disk::{Dice, SimDisk};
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
        let path = Path::new("/data").join(layout::KNOWN_LOGS);
        let old = disk.content(&path).unwrap();
        drop(engine);
        for _ in 0..2 {
            let engine = start(&disk);
            assert!(never_had(&engine, 0) && !never_had(&engine, 7));
        }
        disk.plant(&path, &old);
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
