//! Snapshot files of the metadata, from which the image is restored.
//!
//! ```text
//! "HWmeta" · u16 version · u32 length · head · records · u32 0 · u64 count · u64 hash · u32 CRC-32
//! head     snapshot id · last entry · entry of the membership · membership
//! record   u32 length, not 0 · metadata record
//! ```
//! All numbers are big-endian; the checksum covers everything before it. The hash covers the
//! stored records. The id is random, so that it tells apart two files of the same entries.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use highwater_cluster::metadata::image::{ApplyError, ClusterImage};
use highwater_protocol::codec::{DecodeError, Decoder, Encoder, Wire};
use highwater_protocol::ids::IncarnationId;
use highwater_protocol::messages::{RaftLogId, RaftMembership};
use highwater_protocol::metadata_record::{MetadataRecord, MetadataRecordError};
use highwater_protocol::metadata_version::{MetadataVersions, UnknownMetadataVersion};
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::is_transient;
use thiserror::Error;

use super::types::{LogId, SnapshotMeta, StoredMembership};
use super::wire::{STORED, log_id_in, log_id_out, membership_in, membership_out};

const MAGIC: &[u8; 6] = b"HWmeta";
const VERSION: u16 = 1;
const SUFFIX: &str = ".snapshot";
const UNFINISHED: &str = ".snapshot.tmp";

/// The reason why a snapshot cannot be used.
#[derive(Debug, Error)]
pub enum SnapshotError {
    /// A file operation failed.
    #[error("snapshot of the metadata: {0}")]
    Io(#[from] io::Error),
    /// The file has a version that this build does not know.
    #[error(
        "snapshot of the metadata: it has version {0}, and this build reads {VERSION}; use the build that wrote it, \
         or a later one"
    )]
    Version(u16),
    /// The file is damaged.
    #[error("snapshot of the metadata: {0}")]
    Damaged(&'static str),
    /// The head cannot be decoded.
    #[error("snapshot of the metadata: {0}")]
    Head(#[from] DecodeError),
    /// A record cannot be decoded.
    #[error("snapshot of the metadata: {0}")]
    Record(#[from] MetadataRecordError),
    /// The cluster uses formats that this build does not support.
    #[error(transparent)]
    Build(#[from] UnknownMetadataVersion),
    /// A record contradicts the records before it.
    #[error("snapshot of the metadata: {0}")]
    Apply(#[from] ApplyError),
}

impl SnapshotError {
    /// Whether the machine lacked a resource, so that the operation can be repeated later.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::Io(error) if is_transient(error))
    }
}

/// A snapshot that was read from a file.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) meta: SnapshotMeta,
    pub(super) image: ClusterImage,
}

/// The path of the snapshot up to an entry.
pub(super) fn path_of(dir: &Path, last: Option<LogId>) -> PathBuf {
    let (index, term) = last.map_or((0, 0), |id| (id.index, id.leader_id.term));
    dir.join(format!("{index:020}-{term:010}{SUFFIX}"))
}

/// The snapshots in a directory, the newest first.
pub(super) fn find(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = named(dir, SUFFIX)?;
    // The names sort correctly because their numbers have a fixed width.
    found.sort();
    found.reverse();
    Ok(found)
}

/// Removes unfinished files that a crash has left. No snapshot may be written meanwhile.
pub(super) fn remove_unfinished(dir: &Path) -> io::Result<()> {
    for path in named(dir, UNFINISHED)? {
        std::fs::remove_file(reach(path))?;
    }
    Ok(())
}

fn named(dir: &Path, suffix: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(reach(dir))? {
        let path = dir.join(entry?.file_name());
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // Not the files of others, such as `._NAME.snapshot` or `NAME copy.snapshot`.
        let is_numbered = |stem: &str| {
            stem.starts_with(|first: char| first.is_ascii_digit())
                && stem
                    .bytes()
                    .all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'.'))
        };
        if name.strip_suffix(suffix).is_some_and(is_numbered) {
            found.push(path);
        }
    }
    Ok(found)
}

/// Removes all snapshots except `kept`.
pub(super) fn remove_others(dir: &Path, kept: &Path) {
    let others = find(dir).unwrap_or_default();
    for path in others.iter().filter(|path| *path != kept) {
        if let Err(error) = std::fs::remove_file(reach(path)) {
            tracing::warn!(path = %path.display(), %error, "cannot remove an old snapshot");
        }
    }
}

/// A durable snapshot without its final name. Dropping it removes the file.
#[derive(Debug)]
pub(super) struct Unplaced {
    unfinished: PathBuf,
    path: PathBuf,
}

impl Unplaced {
    /// Renames the file durably, and returns its path.
    pub(super) fn place(self) -> Result<PathBuf, SnapshotError> {
        std::fs::rename(reach(&self.unfinished), reach(&self.path))?;
        let dir = self.path.parent().unwrap_or(Path::new("."));
        File::open(reach(dir))?.sync_all()?;
        Ok(self.path.clone())
    }
}

impl Drop for Unplaced {
    fn drop(&mut self) {
        // After a rename there is nothing to remove. If removing fails, the next start removes the
        // file.
        let _ = std::fs::remove_file(reach(&self.unfinished));
    }
}

/// Writes a snapshot of an image.
pub(super) fn write(
    dir: &Path,
    meta: &SnapshotMeta,
    image: &ClusterImage,
) -> Result<Unplaced, SnapshotError> {
    let (in_force, records) = (image.metadata_version(), image.snapshot());
    put(dir, meta.last_log_id, |file| {
        let mut out = Summed::new(BufWriter::new(file));
        out.write_all(MAGIC)?;
        out.write_all(&VERSION.to_be_bytes())?;
        write_block(&mut out, &encode_head(meta))?;
        let mut hash = StateHash::default();
        for record in &records {
            let bytes = record.encode(in_force).map_err(io::Error::other)?;
            hash.add(&bytes);
            write_block(&mut out, &bytes)?;
        }
        out.write_all(&0u32.to_be_bytes())?;
        out.write_all(&(records.len() as u64).to_be_bytes())?;
        out.write_all(&hash.0.to_be_bytes())?;
        let crc = out.crc.clone().finalize();
        out.write_all(&crc.to_be_bytes())?;
        out.inner.flush()
    })
}

/// Copies a snapshot that has been read and thereby verified.
pub(super) fn copy(
    dir: &Path,
    meta: &SnapshotMeta,
    received: &mut File,
) -> Result<Unplaced, SnapshotError> {
    received.rewind()?;
    put(dir, meta.last_log_id, |mut file| {
        io::copy(received, &mut file).map(|_| ())
    })
}

fn put(
    dir: &Path,
    last: Option<LogId>,
    fill: impl FnOnce(&File) -> io::Result<()>,
) -> Result<Unplaced, SnapshotError> {
    // A built and a received snapshot can have the same last entry and be written at the same time.
    static WRITTEN: AtomicU64 = AtomicU64::new(0);
    let path = path_of(dir, last);
    let number = WRITTEN.fetch_add(1, Ordering::Relaxed);
    let written = Unplaced {
        unfinished: path.with_extension(format!("{number}{UNFINISHED}")),
        path,
    };
    let file = File::create(reach(&written.unfinished))?;
    fill(&file)?;
    file.sync_all()?;
    Ok(written)
}

/// Reads a snapshot from the beginning, and restores its image.
pub(super) fn read(file: &mut File, known: &MetadataVersions) -> Result<Loaded, SnapshotError> {
    file.rewind()?;
    let file_bytes = file.metadata()?.len();
    let mut input = Summed::new(BufReader::new(file));
    let meta = decode_head(read_head(&mut input, file_bytes)?)?;
    let mut image = ClusterImage::default();
    let (mut count, mut hash) = (0u64, StateHash::default());
    while let Some(bytes) = read_block(&mut input, file_bytes)? {
        hash.add(&bytes);
        image.apply(&MetadataRecord::decode_stored(bytes)?)?;
        // The version is the first record. The following ones may be of types that this build does
        // not support.
        known.check(image.metadata_version())?;
        count += 1;
    }
    let counted = u64::from_be_bytes(input.array()?);
    let expected = u64::from_be_bytes(input.array()?);
    let crc = input.crc.clone().finalize();
    if u32::from_be_bytes(input.array()?) != crc {
        return Err(SnapshotError::Damaged("the checksum is wrong"));
    }
    if counted != count {
        return Err(SnapshotError::Damaged("the number of records is wrong"));
    }
    if hash.0 != expected {
        return Err(SnapshotError::Damaged("the hash of the records is wrong"));
    }
    Ok(Loaded { meta, image })
}

/// Reads a snapshot that another node has sent as the one with `meta`.
pub(super) fn read_announced(
    file: &mut File,
    meta: &SnapshotMeta,
    known: &MetadataVersions,
) -> Result<Loaded, SnapshotError> {
    let loaded = read(file, known)?;
    if loaded.meta != *meta {
        return Err(SnapshotError::Damaged("it differs from the announced one"));
    }
    Ok(loaded)
}

/// Reads the id of a snapshot.
pub(super) fn read_id(file: &mut File) -> Result<String, SnapshotError> {
    file.rewind()?;
    let file_bytes = file.metadata()?.len();
    let head = read_head(&mut Summed::new(file), file_bytes)?;
    Ok(String::decode(&mut Decoder::new(head), STORED)?)
}

fn read_head(input: &mut Summed<impl Read>, file_bytes: u64) -> Result<Bytes, SnapshotError> {
    check_version(input)?;
    read_block(input, file_bytes)?.ok_or(SnapshotError::Damaged("no head"))
}

/// Verifies the checksum. Leaves the file at its beginning.
pub(super) fn verify(file: &mut File) -> Result<(), SnapshotError> {
    file.rewind()?;
    let length = file.metadata()?.len();
    let content = length
        .checked_sub(4)
        .ok_or(SnapshotError::Damaged("it is too short"))?;
    let mut input = Summed::new(BufReader::new(&mut *file));
    io::copy(&mut (&mut input).take(content), &mut io::sink())?;
    let crc = input.crc.clone().finalize();
    if u32::from_be_bytes(input.array()?) != crc {
        return Err(SnapshotError::Damaged("the checksum is wrong"));
    }
    file.rewind()?;
    Ok(())
}

/// Reads the kind and the version of the file.
pub(super) fn check_version(input: &mut impl Read) -> Result<(), SnapshotError> {
    let mut head = [0; MAGIC.len() + 2];
    input.read_exact(&mut head)?;
    let [magic @ .., high, low] = head;
    if magic != *MAGIC {
        return Err(SnapshotError::Damaged("the file is of another kind"));
    }
    match u16::from_be_bytes([high, low]) {
        VERSION => Ok(()),
        other => Err(SnapshotError::Version(other)),
    }
}

/// 64-bit FNV-1a of the records and their lengths.
struct StateHash(u64);

impl Default for StateHash {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl StateHash {
    fn add(&mut self, record: &[u8]) {
        let length = (record.len() as u64).to_be_bytes();
        for byte in length.iter().chain(record) {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
}

fn encode_head(meta: &SnapshotMeta) -> Bytes {
    let mut out = Encoder::new();
    IncarnationId::random().to_string().encode(&mut out, STORED);
    meta.last_log_id.map(log_id_out).encode(&mut out, STORED);
    let set_by = meta.last_membership.log_id().map(log_id_out);
    set_by.encode(&mut out, STORED);
    membership_out(meta.last_membership.membership()).encode(&mut out, STORED);
    out.into_bytes()
}

fn decode_head(head: Bytes) -> Result<SnapshotMeta, DecodeError> {
    let mut input = Decoder::new(head);
    let _id = String::decode(&mut input, STORED)?;
    let last = Option::<RaftLogId>::decode(&mut input, STORED)?;
    let set_by = Option::<RaftLogId>::decode(&mut input, STORED)?;
    let membership = RaftMembership::decode(&mut input, STORED)?;
    input.finish()?;
    Ok(SnapshotMeta {
        last_log_id: last.as_ref().map(log_id_in),
        last_membership: StoredMembership::new(
            set_by.as_ref().map(log_id_in),
            membership_in(&membership),
        ),
    })
}

fn write_block(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_be_bytes())?;
    out.write_all(bytes)
}

/// `None` after the last block, which has length 0.
fn read_block<R: Read>(
    input: &mut Summed<R>,
    file_bytes: u64,
) -> Result<Option<Bytes>, SnapshotError> {
    let length = u32::from_be_bytes(input.array()?);
    if length == 0 {
        return Ok(None);
    }
    if u64::from(length) > file_bytes {
        return Err(SnapshotError::Damaged("a block is longer than the file"));
    }
    let mut bytes = vec![0; length as usize];
    input.read_exact(&mut bytes)?;
    Ok(Some(Bytes::from(bytes)))
}

/// Computes the checksum of all bytes that pass through.
struct Summed<T> {
    inner: T,
    crc: crc32fast::Hasher,
}

impl<T> Summed<T> {
    fn new(inner: T) -> Self {
        Self {
            inner,
            crc: crc32fast::Hasher::new(),
        }
    }
}

impl<T: Read> Summed<T> {
    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

impl<T: Write> Write for Summed<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.crc.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for Summed<T> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(bytes)?;
        self.crc.update(&bytes[..read]);
        Ok(read)
    }
}
