//! Whether a start may trust that the metadata log has every entry that this node has acknowledged.
//!
//! A doubt must outlast a start that is killed, so it is an empty file beside the vote, and its name says which. Recovery
//! removes the evidence of a cut. The file for that is therefore created before the log is opened, and removed again if
//! nothing was cut. Builds that do not know the files ignore them.
//!
//! An open that fails has no report. Then the lengths of the segments show whether it has cut anything.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use highwater_protocol::ids::QuorumGeneration;
use highwater_storage::data_dir::layout::{SegmentFileKind, parse_segment_name};
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::{Engine, OpenError, OpenedLog, RecoveryReport};
use tracing::warn;

use super::log_store::{raft_log_options, raft_partition};

/// What a start knows about the end of the metadata log. Later variants are graver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// The node stopped in order, or only its process died, and nothing was cut.
    Proven,
    /// The machine or its file system stopped, so a write that the disk dropped would have left no trace.
    Unproven,
    /// The log was cut, or is shorter than another file says.
    Cut,
}

impl Trust {
    /// The file in `dir` that records this doubt.
    pub(super) fn marker(self, dir: &Path) -> Option<PathBuf> {
        match self {
            Self::Proven => None,
            Self::Unproven => Some(dir.join("unproven")),
            Self::Cut => Some(dir.join("unproven-cut")),
        }
    }

    /// The gravest doubt that is recorded in `dir`.
    #[must_use]
    pub fn recorded(dir: &Path) -> Self {
        let is_recorded = |trust: &Self| trust.marker(dir).is_some_and(|path| reach(path).exists());
        let mut doubts = [Self::Cut, Self::Unproven].into_iter();
        doubts.find(is_recorded).unwrap_or(Self::Proven)
    }

    /// Records this doubt durably, and returns the file that does so. A failure does not end the start, which must be possible
    /// on a full disk.
    pub(super) fn record(self, dir: &Path) -> Option<PathBuf> {
        let path = self.marker(dir)?;
        if reach(&path).exists() {
            return Some(path);
        }
        match File::create(reach(&path)).and_then(|_| File::open(reach(dir))?.sync_all()) {
            Ok(()) => return Some(path),
            // A new node has no such directory, and has acknowledged nothing.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                warn!(path = %path.display(), %error, "cannot record that the metadata log is unproven");
            }
        }
        reach(&path).exists().then_some(path)
    }

    /// Removes the record of this doubt. That is durable only after a sync of `dir`.
    pub(super) fn withdraw(self, dir: &Path) -> io::Result<()> {
        match self
            .marker(dir)
            .map(|path| std::fs::remove_file(reach(path)))
        {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes the records of all doubts from `dir`, durably. A node that runs there notices that, and ends its wait.
    ///
    /// # Errors
    /// A file operation failed.
    pub fn withdraw_all(dir: &Path) -> io::Result<()> {
        Self::Unproven.withdraw(dir)?;
        Self::Cut.withdraw(dir)?;
        File::open(reach(dir))?.sync_all()
    }

    fn after(engine: &Engine, report: &RecoveryReport) -> Self {
        let is_cut = report.cut_bytes > 0 || report.removed_segments > 0 || report.was_poisoned;
        if is_cut || (engine.was_clean() && !report.clean) {
            Self::Cut
        } else if engine.was_clean() || engine.kept_page_cache() {
            Self::Proven
        } else {
            Self::Unproven
        }
    }
}

/// The segments in the directory of a log, each with its length.
fn segment_lengths(dir: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut lengths = Vec::new();
    for entry in std::fs::read_dir(reach(dir))? {
        let entry = entry?;
        let name = entry.file_name().to_str().and_then(parse_segment_name);
        if name.is_some_and(|(_, kind)| kind == SegmentFileKind::Log) {
            lengths.push((dir.join(entry.file_name()), entry.metadata()?.len()));
        }
    }
    Ok(lengths)
}

/// Whether all these files still have their lengths. Needs no file descriptor.
fn are_unchanged(lengths: &[(PathBuf, u64)]) -> bool {
    lengths
        .iter()
        .all(|(path, bytes)| std::fs::metadata(reach(path)).is_ok_and(|file| file.len() == *bytes))
}

/// Replaces the record of a cut in `dir` by that of the lesser doubt `trust`, durably. A rename needs no free space.
fn lower_record(dir: &Path, trust: Trust) -> io::Result<()> {
    match Trust::Cut.marker(dir).zip(trust.marker(dir)) {
        Some((cut, lesser)) if reach(&cut).exists() => std::fs::rename(reach(cut), reach(lesser))?,
        _ => {
            trust.record(dir);
            Trust::Cut.withdraw(dir)?;
        }
    }
    File::open(reach(dir))?.sync_all()
}

/// Opens the metadata log like [`Engine::open_log`], and finds out how far it can be trusted. `dir` is the directory of
/// the vote. This blocks.
pub fn open_log(
    engine: &Engine,
    dir: &Path,
    generation: QuorumGeneration,
) -> (Option<OpenedLog>, Trust) {
    let before = Trust::recorded(dir);
    Trust::Cut.record(dir);
    let meta = raft_partition(generation);
    let lengths = segment_lengths(&engine.dir().join(meta.dir_name()));
    let opened = engine.open_log(&meta, &raft_log_options());
    let found = match opened.as_ref().map(|opened| &opened.result) {
        Some(Ok((_, report))) => Trust::after(engine, report),
        // Nothing was cut. But the log was not compared with the marker of an orderly stop either, which is gone now.
        Some(Err(OpenError::Io(_))) if lengths.as_deref().is_ok_and(are_unchanged) => {
            Trust::Unproven
        }
        // Recovery may have cut the log before it failed.
        Some(Err(_)) => Trust::Cut,
        None => Trust::Proven,
    };
    let trust = before.max(found);
    if trust == Trust::Cut {
        // The first attempt may have failed.
        trust.record(dir);
        return (opened, trust);
    }
    // The cut was recorded only as a precaution. `NotFound` is no failure: a new node does not have the directory yet.
    if let Err(error) = lower_record(dir, trust)
        && error.kind() != io::ErrorKind::NotFound
    {
        warn!(dir = %dir.display(), %error, "the next start may take the metadata log for cut");
    }
    (opened, trust)
}

#[cfg(test)]
mod tests {
    use highwater_storage::EngineOptions;

    use super::*;

    #[test]
    fn an_io_error_on_opening_the_metadata_log_is_recorded_as_possible_but_not_certain_data_loss() {
        for before in [Trust::Proven, Trust::Unproven, Trust::Cut] {
            let (data, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            let engine = Engine::open(data.path(), EngineOptions::default()).unwrap();
            let meta = raft_partition(QuorumGeneration::ZERO);
            let log = data.path().join(meta.dir_name());
            std::fs::create_dir(&log).unwrap();
            std::fs::write(log.join("00000000000000000000.log"), [1; 100]).unwrap();
            // A link to itself cannot be opened.
            std::os::unix::fs::symlink("partition.toml", log.join("partition.toml")).unwrap();
            before.record(dir.path());
            let (opened, trust) = open_log(&engine, dir.path(), QuorumGeneration::ZERO);
            assert!(matches!(opened.unwrap().result, Err(OpenError::Io(_))));
            assert_eq!(trust, before.max(Trust::Unproven));
            assert_eq!(Trust::recorded(dir.path()), trust);
        }
    }

    #[test]
    fn comparing_file_lengths_detects_a_truncated_or_deleted_raft_log_segment() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("00000000000000000000.log");
        std::fs::write(&path, [1; 100]).unwrap();
        let lengths = segment_lengths(dir.path()).unwrap();
        assert!(are_unchanged(&lengths));
        std::fs::write(&path, [1; 99]).unwrap();
        assert!(!are_unchanged(&lengths));
        std::fs::remove_file(&path).unwrap();
        assert!(!are_unchanged(&lengths));
    }
}
