//! Determines how the last incarnation of a broker on this directory ended, as far as the directory can prove it.
//!
//! Here an incarnation counts from [`Engine::begin_life`], after the broker has registered: its broker epoch, the boot
//! id of the operating system and the engine session are made durable in `broker-epoch`, before anything is appended.
//! The next start evaluates what it finds ([`Engine::session_evidence`]):
//!
//! - **Clean**: closed in order, and every log is exactly as it was then.
//! - **ProcessCrash**: the process died and the machine did not, so the page cache still has everything, and nothing
//!   that was acknowledged is lost. All of these are required: the same boot; the same mount of the file system; the
//!   same directory, not a copy of it; no failed file operation; every log could be opened; recovery truncated at most
//!   one unfinished batch at the end of a log (a kill can interrupt a large write); and everything recovered was then
//!   synced without error.
//! - **Unclean**: everything else.
//!
//! # Recording a failure on a failed disk
//!
//! After a failed sync the page cache may contain bytes, with valid checksums, that never reached the disk, so a scan
//! cannot detect the loss. The failure must therefore be recorded, on a disk that has just failed. The note `dir-died`
//! needs no sync for that: only a start in the *same boot* could take the failure for a process crash, and that start
//! sees every file name that this process created, synced or not. If not even a file can be created, the proof is
//! withdrawn instead: `broker-epoch` is replaced, in space that is reserved for it, by a record that proves no end, or
//! removed if that fails as well. A file system that allows neither has become read-only or has shut down. Then no
//! engine can open the directory, because that writes to it, before the file system is mounted again.
//!
//! The next start sees that remount ([`Disk::mount`]). Where mounts cannot be told apart, it assumes one.
//!
//! # Starts that end before `begin_life`
//!
//! A start may be killed while it recovers its logs, or between its registration and `begin_life`, and many times in a
//! row. Such a start appends nothing, so the next one must be able to prove as much, and no more:
//!
//! - Each engine session takes the record over from the previous one, before it does anything else. Boot id and
//!   directory remain those of the incarnation. With the boot id of the start, a power loss would pass for a process
//!   crash at the second attempt.
//! - If recovery finds evidence against a clean end of the last incarnation, it records this durably in `dir-died`,
//!   before it removes the evidence.
//! - The marker of an orderly close is kept (`last_close`), and so are the marks of incomplete logs (`log/suspicion.rs`).
//! - Once everything that the last incarnation wrote is known to be on disk, the record says so, and the boot no longer
//!   matters.
//! - The record names the sessions that went on to register. The controller may know the registration of any of them as
//!   the latest, and learns from the evidence that it never led to `begin_life`.
//!
//! # Proof that the process has ended
//!
//! That is a weaker statement than how it ended, and is known before any log is opened (`Engine::ended_incarnation`). If
//! `broker-epoch` names the present boot and directory, the last incarnation held the lock that this engine holds now, so it
//! cannot be running. The engine locks the directory itself as well as the file `lock`, because somebody could remove that file.
//!
//! A start proves nothing if the file system cannot lock directories, or if it had to create `lock`: a process of an older build
//! locks only that file, and may still be running. This rule protects only the first start after the file was removed.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use highwater_protocol::ids::{BrokerEpoch, IncarnationId, PartitionId, TopicId};
use highwater_protocol::messages::SessionEnd;
use parking_lot::Mutex;
use thiserror::Error;

use crate::data_dir::identity::{Begun, ClosedLogs, DirId, Identity};
use crate::data_dir::{last_close, layout};
use crate::engine::{Engine, OpenedLog, parallel};
use crate::error::{IoError, OpenError, StorageError};
use crate::io::disk::{Disk, Lock};
use crate::io::small_file::{self, Fields, Kind, SmallFileError, require};
use crate::log::suspicion;
use crate::mutant::{Mutant, mutate};

pub(crate) const KIND: Kind = *b"HWbe";
const VERSION: u16 = 1;
/// Length of the payload of the first release, which has the same version. Later payloads are longer.
const SHORT_PAYLOAD_BYTES: usize = 72;
/// A second envelope in the file, with the mount. Builds that do not know it ignore it, so they can still take over.
const MOUNT_KIND: Kind = *b"HWmt";
const MOUNT_VERSION: u16 = 1;

/// Why the end of the last incarnation counts as unclean.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Doubt {
    /// [`Engine::open_logs`] has not been called, so nothing is known.
    #[error("the logs were not opened yet")]
    NotOpened,
    /// No incarnation ever began here, or its record is unreadable.
    #[error("there is no record of a previous run in this directory")]
    NoLife,
    /// The record belongs to another directory: it was copied.
    #[error("the record of the previous run belongs to another directory")]
    OtherDirectory,
    /// The record does not belong to the previous engine session: a file was lost or restored.
    #[error("the record of the previous run was not passed on to the last start")]
    LifeNotLast,
    /// The operating system was restarted since.
    #[error("the machine was started since")]
    OtherBoot,
    /// The file system may have been unmounted since, without writing its page cache.
    #[error("the file system may have been mounted again since")]
    OtherMount,
    /// A sync failed in a log.
    #[error("a sync failed in the previous run")]
    IoFailed,
    /// The last incarnation, or a start since, left a note: a file operation failed, or recovery truncated too much.
    #[error("there is a note about it: {0}")]
    Noted(String),
    /// A log is not open.
    #[error("the log at {0} cannot be opened")]
    LogNotOpened(PathBuf),
    /// Recovery truncated more than one unfinished batch of a log.
    #[error("more than one unfinished batch was cut from the log at {0}")]
    CutTooMuch(PathBuf),
    /// A log is missing, or has changed since the engine was closed.
    #[error("the logs are not as they were when they were closed")]
    NotAsClosed,
    /// A log [lacks records](crate::log::suspicion::is_incomplete) that it had synced.
    #[error("the disk has lost or changed a part of the log at {0}")]
    Incomplete(PathBuf),
    /// The recovered data could not be made durable.
    #[error("what was recovered could not be synced")]
    NotSynced,
}

/// What a start can prove about the last incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionEvidence {
    /// How the incarnation ended.
    pub end: SessionEnd,
    /// The broker epoch of the incarnation; `None` if none ever began here. The controller compares it: a directory
    /// that was rolled back has an older one.
    pub last_broker_epoch: Option<BrokerEpoch>,
    /// Later incarnations that came to the same result and may have registered, but never called
    /// [`Engine::begin_life`]: the newest 16 of the present boot.
    pub abandoned_starts: Vec<IncarnationId>,
    /// The reason for [`SessionEnd::Unclean`].
    pub doubt: Option<Doubt>,
}

/// The most starts to remember that may have registered but never called `begin_life`.
pub(crate) const ABANDONED_STARTS_MAX: usize = 16;

/// Content of `broker-epoch`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct LifeRecord {
    directory: [u8; 16],
    /// Engine session of the incarnation.
    life: [u8; 16],
    /// The session that owns the record, and the one that is about to take it over: a start can end after it has
    /// written the record and before it has made its own session the current one.
    sessions: [[u8; 16]; 2],
    broker_epoch: u64,
    life_in: Surroundings,
    /// The mount of the file system during the incarnation, if it is known.
    mount: Option<NonZeroU64>,
    /// Everything that the incarnation wrote is on disk, so a later power loss loses nothing.
    on_disk: bool,
    /// Boot and directory of the starts that followed. A snapshot of the directory that was made during such a start
    /// does not show whether the start went on to call `begin_life`.
    starts_in: Surroundings,
    /// Later sessions that may have registered; oldest first.
    abandoned_starts: Vec<[u8; 16]>,
}

/// The boot of the machine and the directory of the file system in which a session ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Surroundings {
    /// Zeros if unknown.
    boot: [u8; 16],
    /// Zeros if unknown.
    place: (u64, u64),
}

impl Surroundings {
    fn of(disk: &dyn Disk, dir: &Path) -> Self {
        Self {
            boot: disk.boot().unwrap_or_default(),
            place: disk.place(dir).unwrap_or_default(),
        }
    }

    fn is_known(&self) -> bool {
        self.boot != [0; 16] && self.place != (0, 0)
    }

    fn put(&self, payload: &mut Vec<u8>) {
        payload.extend_from_slice(&self.boot);
        payload.extend_from_slice(&self.place.0.to_le_bytes());
        payload.extend_from_slice(&self.place.1.to_le_bytes());
    }

    fn take(fields: &mut Fields<'_>) -> Result<Self, SmallFileError> {
        Ok(Self {
            boot: fields.bytes16()?,
            place: (fields.u64()?, fields.u64()?),
        })
    }
}

impl LifeRecord {
    fn of(disk: &dyn Disk, dir: &Path, identity: &Identity, epoch: BrokerEpoch) -> Self {
        Self {
            directory: identity.dir.into_bytes(),
            life: identity.session,
            sessions: [identity.session; 2],
            broker_epoch: epoch.get(),
            life_in: Surroundings::of(disk, dir),
            mount: disk.mount(dir),
            ..Self::default()
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut payload = Vec::with_capacity(144 + self.abandoned_starts.len() * 16);
        payload.extend_from_slice(&self.directory);
        payload.extend_from_slice(&self.life);
        payload.extend_from_slice(self.sessions.as_flattened());
        payload.extend_from_slice(&self.broker_epoch.to_le_bytes());
        self.life_in.put(&mut payload);
        payload.extend_from_slice(&u32::from(self.on_disk).to_le_bytes());
        self.starts_in.put(&mut payload);
        payload.extend_from_slice(&(self.abandoned_starts.len() as u32).to_le_bytes());
        payload.extend_from_slice(self.abandoned_starts.as_flattened());
        let mut bytes = small_file::wrap(KIND, VERSION, &payload);
        if let Some(mount) = self.mount {
            let mount = mount.get().to_le_bytes();
            bytes.extend(small_file::wrap(MOUNT_KIND, MOUNT_VERSION, &mount));
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let payload = small_file::unwrap(KIND, VERSION, bytes)?;
        let mut fields = Fields::new(payload);
        if payload.len() == SHORT_PAYLOAD_BYTES {
            return Self::decode_short(&mut fields);
        }
        let mut record = Self {
            directory: fields.bytes16()?,
            life: fields.bytes16()?,
            sessions: [fields.bytes16()?, fields.bytes16()?],
            broker_epoch: fields.u64()?,
            life_in: Surroundings::take(&mut fields)?,
            mount: decode_mount(&bytes[small_file::ENVELOPE_BYTES + payload.len()..]),
            on_disk: fields.flag()?,
            starts_in: Surroundings::take(&mut fields)?,
            abandoned_starts: Vec::new(),
        };
        let count = fields.u32()?;
        require(count as usize <= ABANDONED_STARTS_MAX)?;
        for _ in 0..count {
            record.abandoned_starts.push(fields.bytes16()?);
        }
        fields.finish()?;
        Ok(record)
    }

    /// The short layout names one session, and knows nothing of later starts.
    fn decode_short(fields: &mut Fields<'_>) -> Result<Self, SmallFileError> {
        let (directory, session) = (fields.bytes16()?, fields.bytes16()?);
        Ok(Self {
            directory,
            life: session,
            sessions: [session; 2],
            broker_epoch: fields.u64()?,
            life_in: Surroundings::take(fields)?,
            ..Self::default()
        })
    }

    /// Whether the file system is known to have stayed mounted, if the boot is the same.
    fn has_same_mount(&self, disk: &dyn Disk, dir: &Path) -> bool {
        self.mount.is_some() && self.mount == disk.mount(dir)
    }

    fn proves_anything(&self) -> bool {
        self.on_disk || self.life_in != Surroundings::default()
    }

    /// Without a boot id, no start can take the end of the incarnation for a process crash.
    fn withdraw(&mut self) {
        self.on_disk = false;
        self.life_in = Surroundings::default();
    }

    fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, IoError> {
        let path = dir.join(layout::BROKER_EPOCH);
        small_file::read_or_warn(disk, &path, Self::decode, &|error| {
            tracing::warn!(path = %path.display(), %error, "the record of the previous run is unreadable");
        })
    }

    fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), IoError> {
        small_file::replace_and_reserve(disk, &dir.join(layout::BROKER_EPOCH), &self.encode())
    }
}

/// Reads what follows the record. If that is unreadable, the result matches no mount.
fn decode_mount(bytes: &[u8]) -> Option<NonZeroU64> {
    if bytes.is_empty() {
        return None;
    }
    let mount = small_file::unwrap(MOUNT_KIND, MOUNT_VERSION, bytes)
        .and_then(|payload| Fields::new(payload).u64());
    NonZeroU64::new(mount.unwrap_or(u64::MAX))
}

/// What was found before the logs were opened, and since.
#[derive(Debug)]
pub(crate) struct LastLife {
    /// The record as the previous session left it.
    record: Option<LifeRecord>,
    /// The previous session.
    session: Option<[u8; 16]>,
    /// The content of `dir-died`.
    note: Option<String>,
    /// See [`Engine::ended_incarnation`].
    ended: Option<BrokerEpoch>,
    /// The logs as the incarnation closed them, if an earlier start has removed its marker.
    pub(crate) closed: Option<ClosedLogs>,
    findings: Mutex<Findings>,
}

#[derive(Debug, Default)]
struct Findings {
    opened: bool,
    /// Some log had changed since it was closed.
    not_as_closed: bool,
    /// See [`Engine::disown_last_life`].
    is_disowned: bool,
    /// See [`Engine::reports_incomplete_logs`].
    reports_incomplete: bool,
    doubt: Option<Doubt>,
    evidence: Option<SessionEvidence>,
}

impl LastLife {
    /// Reads what the last incarnation left, before anything is changed.
    pub(crate) fn find(disk: &dyn Disk, dir: &Path, lock: &Lock) -> Result<Self, IoError> {
        let note = small_file::read_all(disk, &dir.join(layout::DIR_DIED))?;
        let record = LifeRecord::read(disk, dir)?;
        let here = Surroundings::of(disk, dir);
        // The lock says something only about processes of this boot that used this very directory.
        let held_this_lock = |record: &&LifeRecord| {
            let is_here = here.is_known() && record.life_in == here;
            mutate!(is_here, CopyProvesDeath => true)
        };
        let ended = record.as_ref().filter(held_this_lock);
        let ended = ended.filter(|_| lock.is_conclusive);
        Ok(Self {
            ended: ended.map(|record| BrokerEpoch::new(record.broker_epoch)),
            record,
            session: None,
            closed: None,
            note: note.map(|text| {
                let text = String::from_utf8_lossy(&text);
                text.lines().next().unwrap_or_default().to_owned()
            }),
            findings: Mutex::new(Findings::default()),
        })
    }

    /// Takes the record over for the session that is about to begin. Must happen before anything else is written: the
    /// clean-shutdown marker is about to be removed, and a start can end at any moment.
    pub(crate) fn take_over(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        begun: &Begun,
    ) -> Result<(), IoError> {
        let Some(before) = &begun.before else {
            return Ok(());
        };
        self.session = Some(before.session);
        let Some(record) = &mut self.record else {
            return Ok(());
        };
        if record.directory != before.dir.into_bytes() || !record.sessions.contains(&before.session)
        {
            return Ok(());
        }
        if let Some(closed) = &begun.closed
            && record.life == before.session
        {
            last_close::keep(disk, dir, before, closed)?;
            if let Some(missing) = closed.first_missing(disk, dir) {
                // The marker that proves this is about to be removed.
                let doubt = format!("{} is not as it was when it was closed", missing.display());
                if !note(disk, dir, &doubt) {
                    record.withdraw();
                }
            } else {
                record.on_disk = true;
            }
        } else {
            let life = Identity {
                session: record.life,
                ..*before
            };
            self.closed = last_close::read(disk, dir, &life)?;
        }
        let taken = LifeRecord {
            sessions: [before.session, begun.identity.session],
            ..record.clone()
        };
        taken.write(disk, dir)
    }

    /// Records the result of opening the logs.
    pub(crate) fn on_opened(
        &self,
        disk: &dyn Disk,
        opened: &[OpenedLog],
        closed: Option<&ClosedLogs>,
    ) {
        let mut findings = self.findings.lock();
        findings.opened = true;
        let mut present = BTreeSet::new();
        for log in opened {
            if let Some(meta) = &log.meta {
                present.insert((meta.topic_id, meta.partition));
            }
            let doubt = match &log.result {
                Ok((_, report)) => {
                    findings.not_as_closed |= !report.clean;
                    let is_cut = report.cut_beyond_one_batch;
                    let cut = is_cut.then(|| Doubt::CutTooMuch(log.path.clone()));
                    report.was_poisoned.then_some(Doubt::IoFailed).or(cut)
                }
                // This directory is left as it is, whatever it contains.
                Err(OpenError::Unknown { .. }) => None,
                // The log is reported as damaged. That says nothing about the other logs.
                Err(OpenError::KnownDamage { .. }) => None,
                Err(OpenError::PartitionMeta { .. }) if is_unborn(disk, &log.path) => None,
                Err(_) => Some(Doubt::LogNotOpened(log.path.clone())),
            };
            if findings.doubt.is_none() {
                findings.doubt = doubt;
            }
        }
        let missing = |key: &(TopicId, PartitionId)| !present.contains(key);
        findings.not_as_closed |= closed.is_some_and(|closed| closed.logs.keys().any(missing));
    }
}

/// Whether a directory looks as if the process was killed while it created a log.
pub(crate) fn is_unborn(disk: &dyn Disk, dir: &Path) -> bool {
    let names = disk.names_in(dir);
    names.is_ok_and(|names| names.iter().all(|name| layout::is_disposable(name)))
}

/// Leaves a note that the last incarnation may have lost data, or withdraws the proof. Returns whether there is a note.
pub(crate) fn note(disk: &dyn Disk, dir: &Path, why: &dyn Display) -> bool {
    let note = dir.join(layout::DIR_DIED);
    let Err(error) = small_file::leave_note(disk, &note, &format!("{why}\n")) else {
        return true;
    };
    let withdrawn = withdraw_proof(disk, dir);
    tracing::error!(%error, proof_withdrawn = withdrawn.is_ok(), "cannot leave a note that the directory failed");
    false
}

/// Leaves a record that names the last incarnation and proves nothing about its end. Synced data is still trusted then,
/// which it is not without a record.
fn withdraw_proof(disk: &dyn Disk, dir: &Path) -> Result<(), IoError> {
    // Several logs may fail at once, and the space is reserved for one write.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _one = ONE_AT_A_TIME.lock();
    let withdrawn = LifeRecord::read(disk, dir).and_then(|record| match record {
        Some(mut record) if record.proves_anything() => {
            record.withdraw();
            record.write(disk, dir)
        }
        _ => Ok(()),
    });
    withdrawn.or_else(|_| crate::log::trim::remove_if_there(disk, &dir.join(layout::BROKER_EPOCH)))
}

impl Engine {
    /// The broker epoch of the last incarnation, if its process has certainly ended: it held the lock that this engine
    /// holds now. Known before any log is opened, and says nothing about what the incarnation has lost.
    ///
    /// `None` in a copy of the directory and in another boot: the disk may have been cloned from a running broker.
    #[must_use]
    pub const fn ended_incarnation(&self) -> Option<BrokerEpoch> {
        self.last_life.ended
    }

    /// Whether the page cache has outlasted the last incarnation: its process ended in this boot, in this very directory,
    /// and the file system was not mounted again since. Known before any log is opened.
    #[must_use]
    pub fn kept_page_cache(&self) -> bool {
        let record = self.last_life.record.as_ref();
        self.ended_incarnation().is_some()
            && record.is_some_and(|record| record.has_same_mount(self.disk(), self.dir()))
    }

    /// Promises that the registration names every [incomplete](crate::log::suspicion::incomplete_logs) log of a partition as damaged. Then
    /// [`Engine::session_evidence`] still proves what the other logs have synced. Call this before it.
    pub fn reports_incomplete_logs(&self) {
        self.last_life.findings.lock().reports_incomplete = true;
    }

    /// How the last incarnation before this start ended. Call this after the last [`Engine::open_logs`] of the start:
    /// the first result is final. A log that was not opened is taken to be unused.
    ///
    /// To prove a process crash, this syncs the recovered data, and may take as long as that.
    pub fn session_evidence(&self) -> SessionEvidence {
        let life = &self.last_life;
        let mut findings = life.findings.lock();
        if let Some(evidence) = &findings.evidence {
            return evidence.clone();
        }
        let (end, doubt) = match self.weigh(&findings) {
            Ok(end) => (end, None),
            Err(doubt) => (SessionEnd::Unclean, Some(doubt)),
        };
        let identity = &self.identity;
        let hides_loss =
            !findings.reports_incomplete && !suspicion::incomplete_logs(self).is_empty();
        let record = life.record.as_ref();
        let record = record.filter(|_| !findings.is_disowned && !hides_loss);
        let record = record.filter(|record| record.directory == identity.dir.into_bytes());
        let here = Surroundings::of(self.disk(), self.dir());
        let abandoned_starts = record
            .filter(|record| here.is_known() && record.starts_in == here)
            .map_or(&[][..], |record| &record.abandoned_starts);
        let abandoned = abandoned_starts.iter().copied();
        let evidence = SessionEvidence {
            end,
            last_broker_epoch: record.map(|record| BrokerEpoch::new(record.broker_epoch)),
            abandoned_starts: abandoned.map(IncarnationId::from_bytes).collect(),
            doubt,
        };
        if !findings.opened {
            return evidence;
        }
        if let Some(record) = record.filter(|_| end != SessionEnd::Unclean) {
            // Everything was synced, and nothing is appended before the next `begin_life`. This start may now register
            // and end before it gets there.
            let mut abandoned_starts = abandoned_starts.to_vec();
            abandoned_starts.push(identity.session);
            let surplus = abandoned_starts.len().saturating_sub(ABANDONED_STARTS_MAX);
            abandoned_starts.drain(..surplus);
            let proved = LifeRecord {
                sessions: [identity.session; 2],
                on_disk: true,
                starts_in: here,
                abandoned_starts,
                ..record.clone()
            };
            if let Err(error) = proved.write(self.disk(), self.dir()) {
                tracing::warn!(%error, "cannot keep what is known of the previous run for another start");
            }
        }
        findings.evidence = Some(evidence.clone());
        evidence
    }

    /// Removes the record of the last incarnation, durably, because synced records may be lost. Without its broker epoch, the
    /// controller counts no replica in this directory as complete.
    pub(crate) fn disown_last_life(&self) -> Result<(), IoError> {
        let mut findings = self.last_life.findings.lock();
        findings.is_disowned = true;
        crate::log::trim::remove_if_there(self.disk(), &self.dir().join(layout::BROKER_EPOCH))?;
        self.disk().sync_names(self.dir())
    }

    fn weigh(&self, findings: &Findings) -> Result<SessionEnd, Doubt> {
        let life = &self.last_life;
        if !findings.opened {
            return Err(Doubt::NotOpened);
        }
        if findings.is_disowned {
            return Err(Doubt::NoLife);
        }
        if let Some(meta) = suspicion::incomplete_logs(self).first() {
            return Err(Doubt::Incomplete(self.dir().join(meta.dir_name())));
        }
        let as_closed = self.was_clean() && !findings.not_as_closed;
        let clean = as_closed.then_some(SessionEnd::Clean);
        let Some(record) = &life.record else {
            // No incarnation ever began, so nothing was appended under any registration.
            return clean.ok_or(Doubt::NoLife);
        };
        if record.directory != self.identity.dir.into_bytes() {
            return Err(Doubt::OtherDirectory);
        }
        let owns_record = |session| record.sessions.contains(&session);
        if !life.session.is_some_and(owns_record) {
            return Err(Doubt::LifeNotLast);
        }
        if let Some(note) = &life.note {
            return Err(Doubt::Noted(note.clone()));
        }
        if let Some(doubt) = &findings.doubt {
            return Err(doubt.clone());
        }
        // A later start may have been closed in order as well; that says nothing about the incarnation.
        if self.was_clean() && Some(record.life) == life.session {
            return clean.ok_or(Doubt::NotAsClosed);
        }
        if !record.on_disk {
            let here = Surroundings::of(self.disk(), self.dir());
            if !here.is_known() || here.boot != record.life_in.boot {
                return Err(Doubt::OtherBoot);
            }
            if here != record.life_in {
                return Err(Doubt::OtherDirectory);
            }
            if !record.has_same_mount(self.disk(), self.dir()) {
                return Err(Doubt::OtherMount);
            }
        }
        let mut unsynced = self.logs();
        unsynced.retain(|log| log.durable_end() < log.end());
        let synced = parallel::for_each(self.shared.log_threads(), &unsynced, |log| {
            log.sync().is_ok()
        });
        if synced.contains(&false) || self.has_failed() {
            return Err(Doubt::NotSynced);
        }
        Ok(SessionEnd::ProcessCrash)
    }

    /// Begins the incarnation of a broker under its registration. Durable when this returns; only then may the broker
    /// append anything or lead.
    ///
    /// # Errors
    /// The disk is full or failing: the incarnation has not begun.
    pub fn begin_life(&self, broker_epoch: BrokerEpoch) -> Result<(), StorageError> {
        // Evaluated now, because later it would include what this incarnation does.
        self.session_evidence();
        let disk = self.disk();
        LifeRecord::of(disk, self.dir(), &self.identity, broker_epoch).write(disk, self.dir())?;
        suspicion::forget_incomplete_logs(self)?;
        // The new record has made it void, so its removal need not be durable.
        crate::log::trim::remove_if_there(disk, &self.dir().join(layout::LAST_CLOSE))?;
        if !self.has_failed() {
            // The old failure was reported, and the logs have been checked since.
            let note = self.dir().join(layout::DIR_DIED);
            crate::log::trim::remove_if_there(disk, &note)?;
            disk.sync_names(self.dir())?;
        }
        Ok(())
    }

    /// Whether a sync, or another file operation that leaves the state of the disk unknown, has failed in this session.
    /// Never reset: the directory cannot be trusted before the next start.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.shared.io_failed.load(Ordering::Acquire)
    }

    /// Identity of the directory.
    #[must_use]
    pub const fn dir_id(&self) -> highwater_protocol::ids::DirectoryId {
        highwater_protocol::ids::DirectoryId::from_bytes(DirId::into_bytes(self.identity.dir))
    }

    /// Identifies the process that has the directory open; new at each start.
    #[must_use]
    pub const fn incarnation(&self) -> IncarnationId {
        IncarnationId::from_bytes(self.identity.session)
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "session_death_tests.rs"]
mod death_tests;
