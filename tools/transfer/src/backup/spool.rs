//! Provides a tar as a file that can be read at any position: a backup is verified before it is used, so it is read twice.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek as _};

use flate2::bufread::GzDecoder;

use crate::packing::Packing;

/// The size of a header in a tar.
const HEADER_BYTES: u64 = 512;

/// Why there is no tar.
#[derive(Debug)]
pub(super) enum SpoolError {
    /// The input or the temporary file has failed.
    Io(io::Error),
    /// The gzip stream is damaged or cut off.
    Gzip(io::Error),
    /// Another compression than gzip.
    Packed(Packing),
    /// It does not begin like a tar.
    NotTar,
}

/// The file itself if it is a regular one and not gzipped; otherwise a temporary file without a name.
pub(super) fn seekable(mut file: File) -> Result<File, SpoolError> {
    let is_regular = file.metadata().is_ok_and(|metadata| metadata.is_file());
    // Stdin may be a file of which a part is read already.
    let is_in_place = is_regular && file.stream_position().is_ok_and(|at| at == 0);
    let start = head(&mut file).map_err(SpoolError::Io)?;
    match Packing::of(&start) {
        Some(Packing::Gzip) => {
            let packed = BufReader::with_capacity(64 << 10, start.as_slice().chain(file));
            let mut tar = Gunzip(Some(GzDecoder::new(packed)));
            let start = head(&mut tar).map_err(blame)?;
            spool(&start, tar)
        }
        Some(other) => Err(SpoolError::Packed(other)),
        None if is_in_place => file.rewind().map(|()| file).map_err(SpoolError::Io),
        None => spool(&start, file),
    }
}

fn head(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    stream.take(HEADER_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

/// Copies the stream, unless its first header shows that this is of no use.
fn spool(head: &[u8], rest: impl Read) -> Result<File, SpoolError> {
    let mut archive = tar::Archive::new(head);
    let entries = archive.entries().map_err(SpoolError::Io)?;
    let rest = match entries.raw(true).next() {
        Some(Ok(_)) => rest.take(u64::MAX),
        Some(Err(_)) => return Err(SpoolError::NotTar),
        None => rest.take(0),
    };
    let no_copy = |error: io::Error| {
        let message = format!("cannot copy it to TMPDIR: {error}");
        SpoolError::Io(io::Error::other(message))
    };
    let mut file = tempfile::tempfile().map_err(no_copy)?;
    let mut all = BufReader::with_capacity(1 << 20, head.chain(rest));
    match io::copy(&mut all, &mut file).map_err(blame) {
        Ok(_) => file.rewind().map(|()| file).map_err(no_copy),
        Err(SpoolError::Io(error)) => Err(no_copy(error)),
        Err(other) => Err(other),
    }
}

/// Errors that do not come from the system come from the decoder.
fn blame(error: io::Error) -> SpoolError {
    match error.raw_os_error() {
        Some(_) => SpoolError::Io(error),
        None => SpoolError::Gzip(error),
    }
}

/// Decodes all members of a gzip stream. Unlike `MultiGzDecoder`, it accepts the zeros with which BSD tar pads its output.
struct Gunzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for Gunzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let read = member.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            let has_more = member.get_mut().fill_buf()?.first() == Some(&0x1f);
            if !has_more {
                // The writer of a pipe must not get an error.
                io::copy(member.get_mut(), &mut io::sink())?;
            }
            let ended = self.0.take().filter(|_| has_more);
            self.0 = ended.map(|ended| GzDecoder::new(ended.into_inner()));
        }
        Ok(0)
    }
}
