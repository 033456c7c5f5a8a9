//! Checks the segments of a directory.

use std::io;
use std::path::{Path, PathBuf};

use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_storage::data_dir::layout::{
    SegmentFileKind, SegmentName, parse_segment_name, segment_path,
};
use highwater_storage::{RunningChecksum, Seal};
use serde::Serialize;

use super::segment_reader::{Found, FoundBatch, SegmentReader};

/// A fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// The file.
    pub(crate) file: String,
    /// Position in the file, if there is one.
    pub(crate) position: Option<u64>,
    /// Kind of fault; a stable name.
    pub(crate) kind: &'static str,
    /// Description.
    pub(crate) problem: String,
}

/// Amount of checked data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Totals {
    /// Segment files.
    pub(crate) segments: u64,
    /// Sealed segment files.
    pub(crate) sealed: u64,
    /// Batches.
    pub(crate) batches: u64,
    /// Records.
    pub(crate) records: u64,
    /// Bytes of batches.
    pub(crate) bytes: u64,
}

/// Checks segments, those of one directory in order.
#[derive(Debug, Default)]
pub(crate) struct Verifier {
    /// Faults found so far.
    pub(crate) findings: Vec<Finding>,
    /// Amount of data checked so far.
    pub(crate) totals: Totals,
    /// The directory, and the expected start of its next segment.
    previous: Option<(PathBuf, Expected)>,
}

/// The expected start of the next segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Expected {
    offset: Offset,
    epoch: Option<LeaderEpoch>,
}

/// A segment that is being read.
struct Segment<'a> {
    path: &'a Path,
    name: Option<SegmentName>,
    next: Option<Expected>,
    checksum: Option<RunningChecksum>,
    /// The seal of the file, if it has one.
    seal: Option<Seal>,
}

impl Verifier {
    /// Checks one segment. `damage` and I/O errors of the file are findings too.
    pub(crate) fn segment(&mut self, path: &Path, mut on_bytes: impl FnMut(u64)) {
        self.totals.segments += 1;
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.and_then(parse_segment_name).map(|(name, _)| name);
        let mut segment = Segment {
            path,
            name,
            next: None,
            checksum: None,
            seal: None,
        };
        self.open_seal(&mut segment);
        self.check_start(&mut segment);
        if let Err(error) = self.batches(&mut segment, &mut on_bytes) {
            self.find(path, None, "unreadable", error.to_string());
        }
        self.previous = match (path.parent(), segment.next) {
            (Some(dir), Some(next)) => Some((dir.to_owned(), next)),
            _ => None,
        };
    }

    fn find(&mut self, file: &Path, position: Option<u64>, kind: &'static str, problem: String) {
        let file = file.display().to_string();
        self.findings.push(Finding {
            file,
            position,
            kind,
            problem,
        });
    }

    /// The segment must start where the previous one in the same directory ends.
    fn check_start(&mut self, segment: &mut Segment<'_>) {
        let expected = match (&self.previous, segment.path.parent()) {
            (Some((dir, expected)), Some(here)) if dir == here => Some(*expected),
            _ => None,
        };
        let epoch = expected.and_then(|expected| expected.epoch);
        let base = segment.name.map(|name| name.base);
        segment.next = base.map(|offset| Expected { offset, epoch });
        if let (Some(expected), Some(base)) = (expected, base)
            && expected.offset != base
        {
            let end = expected.offset;
            let problem =
                format!("the segment begins at offset {base}, the one before it ends at {end}");
            self.find(segment.path, None, "offset_gap", problem);
        }
    }

    fn batches(
        &mut self,
        segment: &mut Segment<'_>,
        on_bytes: &mut impl FnMut(u64),
    ) -> io::Result<()> {
        let mut reader = SegmentReader::open(segment.path)?;
        let log_bytes = segment.seal.map(|seal| seal.log_bytes);
        // Bytes after the end of a sealed segment may be leftovers, which are not part of the log.
        while log_bytes.is_none_or(|end| reader.position() < end) {
            match reader.next()? {
                None => break,
                Some(Found::Batch(batch)) => {
                    on_bytes(batch.bytes.len() as u64);
                    self.batch(segment, &batch);
                }
                Some(Found::Garbage { position, problem }) => {
                    let (kind, more) = match log_bytes {
                        Some(_) => ("damaged", ""),
                        None => (
                            "torn_tail",
                            "; if the broker was killed, its next start cuts this off",
                        ),
                    };
                    let problem = format!("{problem}{more}");
                    self.find(segment.path, Some(position), kind, problem);
                }
            }
        }
        self.check_seal(segment, reader.position());
        Ok(())
    }

    fn batch(&mut self, segment: &mut Segment<'_>, batch: &FoundBatch) {
        let header = &batch.header;
        self.totals.batches += 1;
        self.totals.records += u64::from(header.record_count);
        self.totals.bytes += batch.bytes.len() as u64;
        if let Some(checksum) = &mut segment.checksum {
            checksum.update(&batch.bytes);
        }
        let at = Some(batch.position);
        if let Some(damage) = &batch.damage {
            self.find(segment.path, at, "damaged", damage.to_string());
        }
        let expected = segment.next;
        if let Some(expected) = expected
            && expected.offset != header.base_offset
        {
            let (base, next) = (header.base_offset, expected.offset);
            let problem = format!("base offset {base} where {next} follows");
            self.find(segment.path, at, "offset_gap", problem);
        }
        let previous = expected.and_then(|expected| expected.epoch);
        match (header.leader_epoch, previous) {
            (None, _) => {
                let problem = "no leader epoch".to_owned();
                self.find(segment.path, at, "epoch_missing", problem);
            }
            (Some(found), Some(previous)) if found < previous => {
                let problem = format!("leader epoch {found} after {previous}");
                self.find(segment.path, at, "epoch_went_back", problem);
            }
            _ => {}
        }
        let epoch = header.leader_epoch.or(previous);
        segment.next = Some(Expected {
            offset: header.next_offset(),
            epoch,
        });
    }

    fn open_seal(&mut self, segment: &mut Segment<'_>) {
        let Some((dir, name)) = segment.path.parent().zip(segment.name) else {
            return;
        };
        let path = segment_path(dir, name, SegmentFileKind::Seal);
        match self.read(&path).map(|bytes| Seal::decode(&bytes)) {
            None => {}
            Some(Err(error)) => self.find(&path, None, "seal", error.to_string()),
            Some(Ok(seal)) => {
                self.totals.sealed += 1;
                segment.checksum = Some(seal.log_checksum.begin());
                segment.seal = Some(seal);
            }
        }
    }

    /// The content of a file that may be missing. One that is unreadable is a finding.
    fn read(&mut self, path: &Path) -> Option<Vec<u8>> {
        let content = std::fs::read(path);
        if let Err(error) = &content
            && error.kind() != io::ErrorKind::NotFound
        {
            self.find(path, None, "unreadable", error.to_string());
        }
        content.ok()
    }

    /// The seal contains the durable state at the time when the segment was finished.
    fn check_seal(&mut self, segment: &Segment<'_>, log_bytes: u64) {
        let (Some(seal), Some(name), Some(checksum)) =
            (segment.seal, segment.name, &segment.checksum)
        else {
            return;
        };
        let end = segment.next.map_or(name.base, |next| next.offset);
        let found = checksum.finish();
        let mut fault = |problem| self.find(segment.path, None, "seal", problem);
        if seal.name() != name {
            fault(format!(
                "sealed as the segment from offset {}, generation {}",
                seal.base_offset, seal.generation
            ));
        }
        if seal.log_bytes != log_bytes {
            let sealed = seal.log_bytes;
            fault(format!(
                "{log_bytes} bytes of batches, {sealed} were sealed"
            ));
        } else if seal.log_checksum != found {
            let (found, sealed) = (found.value(), seal.log_checksum.value());
            fault(format!("checksum {found:08x}, {sealed:08x} was sealed"));
        }
        if seal.end_offset != end {
            let sealed = seal.end_offset;
            fault(format!("ends at offset {end}, sealed was {sealed}"));
        }
        let Some(dir) = segment.path.parent() else {
            return;
        };
        let index = segment_path(dir, name, SegmentFileKind::Index);
        self.check_index(&index, seal.index_bytes, seal.index_crc);
        let index = segment_path(dir, name, SegmentFileKind::TimeIndex);
        self.check_index(&index, seal.time_index_bytes, seal.time_index_crc);
    }

    /// A missing index is no fault: the broker rebuilds it.
    fn check_index(&mut self, path: &Path, bytes: u32, crc: u32) {
        let Some(content) = self.read(path) else {
            return;
        };
        let problem = match content.get(..bytes as usize).map(crc32fast::hash) {
            None => format!("{} bytes, {bytes} were sealed", content.len()),
            Some(found) if found != crc => format!("checksum {found:08x}, {crc:08x} was sealed"),
            Some(_) => return,
        };
        self.find(path, None, "index", problem);
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;
    use highwater_protocol::ids::Timestamp;
    use highwater_protocol::record_batch::stamp;

    use super::*;

    fn batch(offset: u64, epoch: u32, records: u64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None, None);
        for _ in 0..records {
            builder.push(Timestamp::from_millis(5), None, Some(b"value"), &[]);
        }
        let mut bytes = builder.build().to_vec();
        stamp(&mut bytes, Offset::new(offset), LeaderEpoch::new(epoch));
        bytes
    }

    fn verify(files: &[(u64, Vec<u8>)]) -> (Vec<&'static str>, Totals) {
        let dir = tempfile::tempdir().unwrap();
        let mut verifier = Verifier::default();
        for (base, bytes) in files {
            let path = segment_path(dir.path(), Offset::new(*base), SegmentFileKind::Log);
            std::fs::write(&path, bytes).unwrap();
            verifier.segment(&path, |_| {});
        }
        let kinds = verifier.findings.iter().map(|finding| finding.kind);
        (kinds.collect(), verifier.totals)
    }

    #[test]
    fn verifying_intact_segments_reports_no_problems() {
        let first = [batch(0, 1, 3), batch(3, 1, 2), vec![0; 100]].concat();
        let (findings, totals) = verify(&[(0, first), (5, batch(5, 2, 1))]);
        assert!(findings.is_empty(), "{findings:?}");
        assert_eq!((totals.segments, totals.batches, totals.records), (2, 3, 6));
    }

    #[test]
    fn each_kind_of_log_damage_is_reported_with_its_own_code() {
        let mut flipped = batch(0, 1, 3);
        *flipped.last_mut().unwrap() ^= 1;
        assert_eq!(verify(&[(0, flipped)]).0, ["damaged"]);
        let gap = [batch(0, 1, 3), batch(4, 1, 1)].concat();
        assert_eq!(verify(&[(0, gap)]).0, ["offset_gap"]);
        assert_eq!(verify(&[(1, batch(0, 1, 1))]).0, ["offset_gap"]);
        let apart = [(0, batch(0, 1, 3)), (4, batch(4, 1, 1))];
        assert_eq!(verify(&apart).0, ["offset_gap"]);
        let back = [batch(0, 2, 3), batch(3, 1, 1)].concat();
        assert_eq!(verify(&[(0, back)]).0, ["epoch_went_back"]);
        let torn = [&batch(0, 1, 3)[..], &batch(3, 1, 3)[..70]].concat();
        assert_eq!(verify(&[(0, torn)]).0, ["torn_tail"]);
    }

    #[test]
    fn a_missing_segment_file_is_reported_as_unreadable() {
        let mut verifier = Verifier::default();
        verifier.segment(Path::new("/nowhere/00000000000000000000.log"), |_| {});
        assert_eq!(verifier.findings[0].kind, "unreadable");
    }
}
