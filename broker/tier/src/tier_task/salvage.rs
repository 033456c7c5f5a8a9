//! Rebuilds the entries of a manifest or page that is lost, from an older manifest and from the indexes of the pieces.

use std::collections::BTreeSet;

use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages::TierPointer;
use highwater_replica::key::Key;

use crate::error::TierError;
use crate::host::Host;
use crate::index::Index;
use crate::listing::Listing;
use crate::load::{Trailer, discover};
use crate::manifest::{Entry, Manifest, Piece};
use crate::names::FIRST_PAGE;

/// The manifest of a pointer, and its new gaps. `rest` is what could be loaded of the real one.
pub(super) async fn salvage(
    host: &impl Host,
    key: Key,
    listing: &Listing,
    pointer: &TierPointer,
    rest: Option<Manifest>,
) -> Result<(Manifest, Vec<Entry>), TierError> {
    let is_real = rest.is_some();
    let base = match rest {
        Some(rest) => Some(rest),
        None => listing
            .newest(host, 0..pointer.round)
            .await?
            .map(|older| older.1),
    };
    let base = base.filter(|base| !base.is_copy).unwrap_or_default();
    let mut candidates = Vec::new();
    // An older manifest also names pieces that were absorbed and swept.
    let mut unlisted = base.entries.clone();
    unlisted.retain(|entry| {
        !is_real
            && entry
                .object()
                .is_some_and(|object| !listing.sizes.contains_key(&object))
    });
    let swept = listing.lacks(host, &unlisted).await?;
    let swept: BTreeSet<_> = swept.iter().map(Entry::object).collect();
    for entry in &base.entries {
        if !swept.contains(&entry.object()) && !entry.is_page() {
            candidates.push((
                if is_real {
                    LeaderEpoch::new(u32::MAX)
                } else {
                    base.writer
                },
                *entry,
            ));
        }
    }
    let known: BTreeSet<_> = base.objects().collect();
    for (&object, &size) in &listing.sizes {
        if object.round > pointer.round || object.index >= FIRST_PAGE || known.contains(&object) {
            continue;
        }
        if let Some((index, place)) =
            discover::<Index>(host, key, (object, size), Trailer::Index).await?
        {
            let index_bytes = place.length;
            candidates.push((
                index.writer,
                index.entry(Piece {
                    object,
                    index_bytes,
                }),
            ));
        }
    }
    let (entries, gaps) = cover(pointer, candidates);
    let manifest = Manifest {
        start: pointer.start,
        end: pointer.end,
        pages: Vec::new(),
        entries,
        ..base
    };
    Ok((manifest, gaps))
}

/// Covers the pointer's offsets. Where pieces overlap, that of the latest leader counts: an orphan from before an unclean
/// election may have other records.
fn cover(
    pointer: &TierPointer,
    mut candidates: Vec<(LeaderEpoch, Entry)>,
) -> (Vec<Entry>, Vec<Entry>) {
    candidates.retain(|(_, entry)| entry.end <= pointer.end);
    candidates.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.first));
    let (mut entries, mut gaps, mut begun) = (Vec::new(), Vec::new(), Vec::new());
    let mut first = pointer.start;
    while first < pointer.end {
        while let Some(candidate) = candidates.pop_if(|(_, entry)| entry.first <= first) {
            begun.push(candidate);
        }
        begun.retain(|(_, entry)| entry.end > first);
        let entry = match begun
            .iter()
            .max_by_key(|(writer, entry)| (*writer, entry.object()))
        {
            Some((_, best)) => Entry { first, ..*best },
            None => {
                let end = candidates
                    .last()
                    .map_or(pointer.end, |(_, next)| next.first);
                let gap = Entry::gap(first, end, entries.last());
                gaps.push(gap);
                gap
            }
        };
        first = entry.end;
        entries.push(entry);
    }
    (entries, gaps)
}
