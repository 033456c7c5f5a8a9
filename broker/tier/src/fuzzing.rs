//! What must hold of any bytes in the store.

use highwater_protocol::ids::{PartitionId, TopicId};
use highwater_protocol::messages::TierObject;
use highwater_replica::key::Key;

use crate::envelope::{Payload, open, seal, with_checksum};
use crate::index::Index;
use crate::manifest::{Entry, Manifest, Piece};
use crate::names;

pub(crate) const KEY: Key = (TopicId::from_bytes([7; 16]), PartitionId::ZERO);
pub(crate) const OBJECT: TierObject = TierObject {
    round: 1 << 20,
    index: names::HEAD,
    nonce: 1,
};

fn accepted<T: Payload>(data: &[u8]) -> Option<T> {
    let sealed = with_checksum(data);
    let payload = open(KEY, OBJECT, &sealed).ok()?;
    assert_eq!(seal(KEY, OBJECT, &payload), sealed);
    Some(payload)
}

/// Reads the bytes as a name, and as an envelope whose checksum is right.
///
/// # Panics
/// If something is accepted that has a second encoding, or in which an offset cannot be found.
pub fn object(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    assert!(names::parse(KEY, &text).is_none() || text.starts_with(&names::prefix(KEY)));
    let piece = Piece {
        object: OBJECT,
        index_bytes: 0,
    };
    if let Some(index) = accepted::<Index>(data) {
        assert_eq!(index.block_at(index.entry(piece).end), None);
        for (at, block) in index.blocks.iter().enumerate() {
            assert_eq!(index.block_at(block.first), Some(at));
        }
    }
    accepted::<crate::catalog::Catalog>(data);
    accepted::<bytes::Bytes>(data);
    if let Some(page) = accepted::<Vec<Entry>>(data) {
        let sum = Entry::of_page(&page, piece);
        assert!(sum.first < sum.end);
    }
    if let Some(manifest) = accepted::<Manifest>(data) {
        assert!(manifest.start <= manifest.end);
        for entry in &manifest.entries {
            assert_eq!(manifest.entry_at(entry.first), Some(entry));
            assert!(entry.filler(entry.first).1 <= manifest.end);
            assert!(entry.bytes <= manifest.bytes_from(manifest.start));
        }
    }
}
