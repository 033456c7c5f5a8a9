//! Reads from the store. Nothing is returned before it is verified.
//!
//! An object counts as damaged only if three reads return the same wrong bytes, and as missing or too short only by the rules of
//! `listing::proof`. Any other wrong response means that the store is failing, and says nothing about the object.

use std::ops::Range;

use bytes::{Buf, Bytes};
use highwater_protocol::checksum::crc32c;
use highwater_protocol::messages::{ManifestPlace, TierObject};
use highwater_replica::key::Key;

use crate::envelope::{self, FOOTER_BYTES, Flaw, require};
use crate::error::TierError;
use crate::host::Host;
use crate::index::{Block, Index};
use crate::listing::proof::get;
use crate::manifest::{Entry, Manifest, Piece, place_of};
use crate::names;

/// Wrong bytes count as damage only if this many reads return the same ones. Otherwise they were changed on the way.
const READS: usize = 3;
const BLOCKS_AT_ONCE: usize = 8;

/// The wrong responses to one request.
#[derive(Default)]
struct WrongResponses(Vec<u32>);

impl WrongResponses {
    /// Notes a wrong response. Fails if asking again is of no use.
    fn note(&mut self, name: &str, bytes: &[u8], flaw: Flaw) -> Result<(), TierError> {
        let name = name.to_owned();
        self.0.push(crc32c(bytes));
        match flaw {
            Flaw::Version(version) => Err(TierError::TooNew { name, version }),
            _ if self.0.len() < READS => Ok(()),
            Flaw::Wrong(reason) if self.0.iter().all(|crc| *crc == self.0[0]) => {
                Err(TierError::Damaged { name, reason })
            }
            Flaw::Wrong(_) => Err(TierError::Store(format!(
                "the store returns other bytes for {name} each time: check the store and the network to it"
            ))),
        }
    }
}

pub(crate) async fn verified<T>(
    host: &impl Host,
    name: &str,
    range: Range<u64>,
    verify: impl Fn(&Bytes) -> Result<T, Flaw>,
) -> Result<T, TierError> {
    let mut wrong = WrongResponses::default();
    loop {
        let bytes = get(host, name, range.clone()).await?;
        let whole = require(
            bytes.len() as u64 == range.end - range.start,
            "it is too short",
        );
        match whole.and_then(|()| verify(&bytes)) {
            Ok(value) => return Ok(value),
            Err(flaw) => wrong.note(name, &bytes, flaw)?,
        }
    }
}

fn envelope_at(position: u64, length: u32) -> Range<u64> {
    position..position.saturating_add(length.min(envelope::BYTES_MAX).into())
}

/// The piece of an entry. A gap has none, and neither has the entry that stands for a lost page.
fn piece_of(key: Key, entry: &Entry) -> Result<Piece, TierError> {
    let piece = entry.piece.filter(|_| !entry.is_page());
    piece.ok_or_else(|| TierError::Missing {
        name: format!(
            "offsets {}..{} of {}",
            entry.first,
            entry.end,
            names::prefix(key)
        ),
    })
}

/// Loads the index of a piece.
///
/// # Errors
/// The store fails, the piece is lost, or the entry is a gap.
pub async fn load_index(host: &impl Host, key: Key, entry: &Entry) -> Result<Index, TierError> {
    let piece = piece_of(key, entry)?;
    let range = envelope_at(entry.bytes, piece.index_bytes);
    verified(host, &names::name(key, piece.object), range, |bytes| {
        let index: Index = envelope::open(key, piece.object, bytes)?;
        let own = index.entry(piece);
        let first = own.first.max(entry.first);
        require(
            Entry { first, ..own } == *entry,
            "its index contradicts the manifest",
        )?;
        Ok(index)
    })
    .await
}

/// Loads a slice of [`Index::blocks`] with one request, and returns their batches.
///
/// # Errors
/// As [`load_index`].
pub async fn load_blocks(
    host: &impl Host,
    key: Key,
    entry: &Entry,
    blocks: &[Block],
) -> Result<Bytes, TierError> {
    let name = names::name(key, piece_of(key, entry)?.object);
    let from = blocks.first().map_or(0, |first| first.position);
    let length: u64 = blocks.iter().map(|block| u64::from(block.length)).sum();
    verified(host, &name, from..from + length, |bytes| {
        let mut rest = bytes.clone();
        for block in blocks {
            block.verify(&rest.split_to(block.length as usize))?;
        }
        Ok(bytes.clone())
    })
    .await
}

/// Reads all of a piece.
pub(crate) async fn verify_piece(
    host: &impl Host,
    key: Key,
    entry: &Entry,
) -> Result<(), TierError> {
    let index = load_index(host, key, entry).await?;
    for blocks in index.blocks.chunks(BLOCKS_AT_ONCE) {
        load_blocks(host, key, entry, blocks).await?;
    }
    Ok(())
}

/// Loads a manifest with its pages. A page that is lost becomes one entry, whose piece is missing.
///
/// # Errors
/// The store fails, or the manifest itself is lost.
pub async fn load_manifest(
    host: &impl Host,
    key: Key,
    place: &ManifestPlace,
) -> Result<Manifest, TierError> {
    let mut manifest = load_head(host, key, place).await?;
    resolve(host, key, &mut manifest, None).await?;
    Ok(manifest)
}

/// Loads a manifest without the entries of its pages.
pub(crate) async fn load_head(
    host: &impl Host,
    key: Key,
    place: &ManifestPlace,
) -> Result<Manifest, TierError> {
    let range = envelope_at(place.position, place.length);
    verified(host, &names::name(key, place.object), range, |bytes| {
        let is_meant = place_of(place.object, place.position, bytes) == *place;
        require(
            is_meant,
            "its manifest does not match the digest in the metadata",
        )?;
        envelope::open(key, place.object, bytes)
    })
    .await
}

/// Adds the entries of the pages, from an `earlier` manifest where it has them. A lost page stands for its entries.
/// Returns the errors of such pages.
pub(crate) async fn resolve(
    host: &impl Host,
    key: Key,
    manifest: &mut Manifest,
    earlier: Option<&Manifest>,
) -> Result<Vec<TierError>, TierError> {
    let earlier = earlier.filter(|earlier| earlier.start <= manifest.start);
    let (mut entries, mut lost) = (Vec::new(), Vec::new());
    for page in &manifest.pages {
        if let Some(earlier) = earlier.filter(|earlier| earlier.pages.contains(page)) {
            let known = earlier.entries_from(page.first).iter().copied();
            entries.extend(known.take_while(|entry| entry.end <= page.end));
            continue;
        }
        let Some(piece) = page.piece else { continue };
        let name = names::name(key, piece.object);
        let loaded = verified(host, &name, envelope_at(0, piece.index_bytes), |bytes| {
            let own: Vec<Entry> = envelope::open(key, piece.object, bytes)?;
            require(
                Entry::of_page(&own, piece) == *page,
                "it contradicts the manifest",
            )?;
            Ok(own)
        });
        match loaded.await {
            Ok(own) => entries.extend(own),
            Err(error) if error.is_damage() => {
                entries.push(*page);
                lost.push(error);
            }
            Err(error) => return Err(error),
        }
    }
    entries.append(&mut manifest.entries);
    manifest.entries = entries;
    manifest.trim(manifest.start);
    Ok(lost)
}

/// The envelopes after the batches of an object.
#[derive(Clone, Copy)]
pub(crate) enum Trailer {
    Index,
    Manifest,
}

/// Finds an envelope by the footer of a listed object. `None`: the object has none that verifies.
pub(crate) async fn discover<T: envelope::Payload>(
    host: &impl Host,
    key: Key,
    (object, size): (TierObject, u64),
    which: Trailer,
) -> Result<Option<(T, ManifestPlace)>, TierError> {
    let name = names::name(key, object);
    let end = size.saturating_sub(FOOTER_BYTES);
    let search = async {
        let mut wrong = WrongResponses::default();
        // The footer has no checksum of its own, so it is read again with each attempt.
        loop {
            let footer = get(host, &name, end..size).await?;
            let lengths = footer.clone().try_get_u64().unwrap_or(0);
            let (length, after) = match which {
                Trailer::Index => ((lengths >> 32) as u32, lengths as u32),
                Trailer::Manifest => (lengths as u32, 0),
            };
            let position = end.checked_sub(u64::from(length) + u64::from(after));
            let range = position.map_or(0..0, |position| envelope_at(position, length));
            let bytes = get(host, &name, range.clone()).await?;
            match envelope::open::<T>(key, object, &bytes) {
                Ok(found) => return Ok((found, place_of(object, range.start, &bytes))),
                Err(flaw) => wrong.note(&name, &[footer, bytes].concat(), flaw)?,
            }
        }
    };
    unless_lost(search.await)
}

/// `None` for an object that is missing or damaged.
pub(crate) fn unless_lost<T>(result: Result<T, TierError>) -> Result<Option<T>, TierError> {
    match result {
        Err(error) if error.is_damage() => Ok(None),
        other => other.map(Some),
    }
}
