//! The names of a partition's objects: `<topic id>/<partition>/<round>-<index>-<nonce>.<kind>`.
//!
//! They are built from numbers alone, so no object can make a broker read or delete outside its partition.
//!
//! Each attempt at a round draws a random nonce, so a delayed PUT of an earlier attempt cannot overwrite anything.
//!
//! | Kind | Index | Content |
//! |---|---|---|
//! | `head` | 0 | the manifest and a footer; if the round has only one piece, its batches and their index come first |
//! | `piece` | from 1 | batches as in a `.log` file, their index, and a footer |
//! | `page` | from 2^31 | older entries of the manifest |
//!
//! The footer is two big-endian `u32`: the length of the index and the length of the manifest.

use highwater_protocol::messages::TierObject;
use highwater_replica::key::Key;

/// The index of the object that has the manifest of its round. It may be a piece as well.
pub(crate) const HEAD: u32 = 0;
/// Objects from this index on are pages.
pub(crate) const FIRST_PAGE: u32 = 1 << 31;

/// What the names of a partition's objects begin with.
#[must_use]
pub fn prefix((topic, partition): Key) -> String {
    format!("{topic}/{partition}/")
}

/// The name of an object.
#[must_use]
pub fn name(key: Key, object: TierObject) -> String {
    let TierObject {
        round,
        index,
        nonce,
    } = object;
    let kind = match index {
        HEAD => "head",
        FIRST_PAGE.. => "page",
        _ => "piece",
    };
    format!("{}{round:012}-{index:08x}-{nonce:016x}.{kind}", prefix(key))
}

/// The object with exactly this name, if it is one of the partition's.
#[must_use]
pub fn parse(key: Key, text: &str) -> Option<TierObject> {
    let mut numbers = text.rsplit('/').next()?.split(['-', '.']);
    let object = TierObject {
        round: numbers.next()?.parse().ok()?,
        index: u32::from_str_radix(numbers.next()?, 16).ok()?,
        nonce: u64::from_str_radix(numbers.next()?, 16).ok()?,
    };
    // No name can use up the numbers of rounds.
    (object.round < 1 << 62 && name(key, object) == text).then_some(object)
}
