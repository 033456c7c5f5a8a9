//! The envelope of small files, and their atomic replacement: a crash leaves the old file or the new one.
//!
//! ```text
//! 0   4  kind, four ASCII letters
//! 4   2  version of the payload, little endian like all numbers in our own files
//! 6   2  zero
//! 8   4  length of the payload
//! 12  n  payload
//! +   4  CRC-32 (IEEE) of everything before
//! ```

use std::io;
use std::path::{Path, PathBuf};

use highwater_protocol::ids::Offset;

use crate::data_dir::layout::TMP_SUFFIX;
use crate::error::IoError;
use crate::io::disk::Disk;

/// Length of the envelope before the payload.
const HEADER_BYTES: usize = 12;
/// Length of the checksum after the payload.
const CRC_BYTES: usize = 4;
/// What an envelope adds to its payload.
pub(crate) const ENVELOPE_BYTES: usize = HEADER_BYTES + CRC_BYTES;
/// Maximal size of a small file; a larger one is damaged.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Four letters that identify the kind of a file.
pub(crate) type Kind = [u8; 4];

/// Why bytes are not a valid small file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SmallFileError {
    /// The file is shorter than its header says, or than any small file.
    #[error("too short")]
    TooShort,
    /// Another kind of file.
    #[error("not this kind of file")]
    Kind,
    /// Written by a newer version.
    #[error("version {0} is newer than this program; use the build that wrote it, or a later one")]
    Version(u16),
    /// The checksum does not match the content.
    #[error("the checksum does not match")]
    Checksum,
    /// The checksum matches, but the content is invalid.
    #[error(
        "the checksum matches, but the fields are not those of its version, or belong to another directory or start"
    )]
    Content,
}

/// Refuses the content of a file unless a condition holds.
pub(crate) fn require(holds: bool) -> Result<(), SmallFileError> {
    holds.then_some(()).ok_or(SmallFileError::Content)
}

/// Wraps a payload in an envelope.
pub(crate) fn wrap(kind: Kind, version: u16, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + payload.len() + CRC_BYTES);
    bytes.extend_from_slice(&kind);
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&[0; 2]);
    let length = u32::try_from(payload.len()).expect("small files are small");
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(payload);
    let crc = crc32fast::hash(&bytes);
    bytes.extend_from_slice(&crc.to_le_bytes());
    bytes
}

/// Extracts the payload from an envelope. Bytes after the envelope are ignored.
pub(crate) fn unwrap(kind: Kind, version: u16, bytes: &[u8]) -> Result<&[u8], SmallFileError> {
    unwrap_versioned(kind, version, bytes).map(|(_, payload)| payload)
}

/// Like [`unwrap`], for files of which there is more than one version: also returns the version.
pub(crate) fn unwrap_versioned(
    kind: Kind,
    newest: u16,
    bytes: &[u8],
) -> Result<(u16, &[u8]), SmallFileError> {
    let header = bytes.get(..HEADER_BYTES).ok_or(SmallFileError::TooShort)?;
    if header[..4] != kind {
        return Err(SmallFileError::Kind);
    }
    let length = u32::from_le_bytes([header[8], header[9], header[10], header[11]]) as usize;
    let rest = bytes[HEADER_BYTES..].split_at_checked(length);
    let (payload, rest) = rest.ok_or(SmallFileError::TooShort)?;
    let crc = rest.first_chunk().ok_or(SmallFileError::TooShort)?;
    if crc32fast::hash(&bytes[..HEADER_BYTES + length]) != u32::from_le_bytes(*crc) {
        return Err(SmallFileError::Checksum);
    }
    let found = u16::from_le_bytes([header[4], header[5]]);
    if found > newest {
        return Err(SmallFileError::Version(found));
    }
    Ok((found, payload))
}

/// The bytes after the envelope with this payload. A second envelope there holds what earlier builds can do without.
pub(crate) fn after<'a>(bytes: &'a [u8], payload: &[u8]) -> &'a [u8] {
    bytes.get(ENVELOPE_BYTES + payload.len()..).unwrap_or(&[])
}

/// Reads a whole file; `None` if it does not exist.
pub(crate) fn read_all(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, IoError> {
    let file = match disk.open_read_only(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(IoError::on("open", path)(error)),
    };
    let read = || -> io::Result<Vec<u8>> {
        let bytes = file.size()?.min(FILE_BYTES_MAX);
        let mut buffer = vec![0; usize::try_from(bytes).unwrap_or(0)];
        let filled = file.read_at(&mut buffer, 0)?;
        buffer.truncate(filled);
        Ok(buffer)
    };
    read().map(Some).map_err(IoError::on("read", path))
}

/// Reads and decodes a file. One that cannot be decoded counts as missing, after a call of `warn`.
pub(crate) fn read_or_warn<T>(
    disk: &dyn Disk,
    path: &Path,
    decode: fn(&[u8]) -> Result<T, SmallFileError>,
    warn: &dyn Fn(&SmallFileError),
) -> Result<Option<T>, IoError> {
    let bytes = read_all(disk, path)?;
    Ok(bytes.and_then(|bytes| decode(&bytes).inspect_err(warn).ok()))
}

/// The unit in which file systems allocate space.
const BLOCK_BYTES: usize = 4096;

/// Replaces a file atomically: writes a temporary file, syncs and renames it, and syncs the directory.
pub(crate) fn replace(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), IoError> {
    replace_unsynced_name(disk, path, bytes)?;
    disk.sync_names(parent(path))
}

/// Like [`replace`], for a file that a start must be able to write on a full disk: reserves space for the next write,
/// if there is any.
pub(crate) fn replace_and_reserve(
    disk: &dyn Disk,
    path: &Path,
    bytes: &[u8],
) -> Result<(), IoError> {
    replace(disk, path, bytes)?;
    if let Err(error) = reserve(disk, path, bytes.len().next_multiple_of(BLOCK_BYTES)) {
        tracing::debug!(%error, "no space to reserve for the next start");
    }
    Ok(())
}

/// Allocates the space that the next [`replace`] of the file needs, so that it succeeds on a full disk.
pub(crate) fn reserve(disk: &dyn Disk, path: &Path, bytes: usize) -> Result<(), IoError> {
    let tmp = tmp_path(path);
    let file = disk.create_file(&tmp)?;
    // File systems refuse to allocate an empty range.
    let allocated = file.allocate(0..bytes.max(1) as u64);
    allocated.map_err(|error| {
        release(disk, path);
        IoError::on("allocate", &tmp)(error)
    })
}

/// Frees the space of [`reserve`].
pub(crate) fn release(disk: &dyn Disk, path: &Path) {
    // If this fails, the next open removes the leftover.
    let _ = disk.remove_file(&tmp_path(path));
}

/// Like [`replace`], for a caller that makes several names durable with one sync.
pub(crate) fn replace_unsynced_name(
    disk: &dyn Disk,
    path: &Path,
    bytes: &[u8],
) -> Result<(), IoError> {
    let tmp = tmp_path(path);
    let write = || -> Result<(), IoError> {
        // Creating the file again would free its reserved space.
        let file = disk.open_or_create(&tmp);
        let file = file.map_err(IoError::on("create", &tmp))?;
        file.write_all_at(bytes, 0)
            .and_then(|()| file.set_len(bytes.len() as u64))
            .map_err(IoError::on("write", &tmp))?;
        file.sync_data().map_err(IoError::on("sync", &tmp))
    };
    write().inspect_err(|_| release(disk, path))?;
    disk.rename(&tmp, path).map_err(IoError::on("rename", path))
}

/// Creates a file whose existence is the message, on a disk that may have just failed: the file has its name from the
/// first moment, and neither writing its text nor a sync has to succeed. A start in the same boot sees it anyway, and
/// only such a start could be misled by the page cache.
pub(crate) fn leave_note(disk: &dyn Disk, path: &Path, text: &str) -> Result<(), IoError> {
    let file = disk.create_file(path)?;
    let _ = file.write_all_at(text.as_bytes(), 0);
    let _ = file.sync_data();
    let _ = disk.sync_dir(parent(path));
    Ok(())
}

fn tmp_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(TMP_SUFFIX);
    PathBuf::from(name)
}

/// The directory of a file.
pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or_else(|| Path::new("."))
}

/// Decodes little-endian numbers in sequence.
#[derive(Debug)]
pub(crate) struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], SmallFileError> {
        let (head, rest) = self.0.split_first_chunk().ok_or(SmallFileError::Content)?;
        self.0 = rest;
        Ok(*head)
    }

    pub(crate) fn bytes16(&mut self) -> Result<[u8; 16], SmallFileError> {
        self.take()
    }

    pub(crate) fn u32(&mut self) -> Result<u32, SmallFileError> {
        self.take().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, SmallFileError> {
        self.take().map(u64::from_le_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, SmallFileError> {
        self.take().map(i64::from_le_bytes)
    }

    /// An offset that is not above [`Offset::MAX`].
    pub(crate) fn offset(&mut self) -> Result<Offset, SmallFileError> {
        let offset = Offset::new(self.u64()?);
        require(offset <= Offset::MAX).map(|()| offset)
    }

    /// A number of 32 bits that is 0 or 1.
    pub(crate) fn flag(&mut self) -> Result<bool, SmallFileError> {
        let number = self.u32()?;
        require(number <= 1).map(|()| number == 1)
    }

    /// Bytes after a number of 32 bits that counts them.
    pub(crate) fn counted_bytes(&mut self) -> Result<&'a [u8], SmallFileError> {
        let length = self.u32()? as usize;
        self.0.split_off(..length).ok_or(SmallFileError::Content)
    }

    /// Takes all bytes that are left.
    pub(crate) fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    /// Checks that no bytes are left.
    pub(crate) fn finish(&self) -> Result<(), SmallFileError> {
        require(self.0.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::disk::FsDisk;

    const KIND: Kind = *b"test";

    #[test]
    fn decoding_fails_for_any_flipped_bit_or_truncation() {
        let whole = wrap(KIND, 1, b"some payload");
        assert_eq!(unwrap(KIND, 1, &whole), Ok(&b"some payload"[..]));
        for bit in 0..whole.len() * 8 {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(unwrap(KIND, 1, &bytes).is_err(), "bit {bit}");
        }
        for length in 0..whole.len() {
            assert!(unwrap(KIND, 1, &whole[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn a_file_with_a_newer_format_version_is_refused_with_that_version_in_the_error() {
        let newer = wrap(KIND, 2, b"");
        assert_eq!(unwrap(KIND, 1, &newer), Err(SmallFileError::Version(2)));
    }

    #[test]
    fn replace_overwrites_the_file_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert_eq!(read_all(&FsDisk, &path).unwrap(), None);
        replace(&FsDisk, &path, b"one").unwrap();
        replace(&FsDisk, &path, b"two").unwrap();
        assert_eq!(read_all(&FsDisk, &path).unwrap().unwrap(), b"two");
        assert_eq!(FsDisk.list(dir.path()).unwrap().len(), 1);
    }
}
