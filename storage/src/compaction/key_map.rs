//! The newest offset of each key in a part of a log.
//!
//! An entry takes 16 bytes, whatever the length of the key: 96 bits of keyed hashes, and the offset relative to the
//! start of the part. Two keys with the same hashes would lose a record: less than once in 10^12 passes, and no client
//! can cause it, because the hashes have random keys.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};

use highwater_protocol::ids::Offset;

/// Bytes of an entry.
pub(crate) const ENTRY_BYTES: usize = size_of::<Entry>();
/// The number of keys that are worth being loaded together ([`KeyMap::load`]).
pub(crate) const GROUP_KEYS: usize = 32;
/// Smallest number of entries.
const ENTRIES_MIN: usize = 1 << 10;

/// `newest` is 0 in an empty entry, otherwise the relative offset plus 1.
#[derive(Debug, Clone, Copy, Default)]
struct Entry {
    hash: [u32; 3],
    newest: u32,
}

/// The hashes of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyHashes {
    start: usize,
    hash: [u32; 3],
}

/// See the module.
#[derive(Debug)]
pub(crate) struct KeyMap {
    start: Offset,
    /// The length is a power of two.
    entries: Vec<Entry>,
    used: usize,
    /// The number of keys for which there is memory.
    used_max: usize,
    /// The records of the batch before which the pass has ended.
    turned_away: usize,
    hashers: [RandomState; 2],
}

impl KeyMap {
    /// The number of offsets that a map can cover. A pass ends there.
    const SPAN: u64 = u32::MAX as u64;

    /// An empty map for a part of a log that begins at `start` and has at most `keys` keys. Uses at most `bytes_max`.
    pub(crate) fn new(start: Offset, keys: u64, bytes_max: usize) -> Self {
        Self {
            start,
            entries: vec![Entry::default(); Self::entries_for(keys, bytes_max)],
            used: 0,
            used_max: Self::entries_for(u64::MAX, bytes_max) / 5 * 4,
            turned_away: 0,
            hashers: [RandomState::new(), RandomState::new()],
        }
    }

    /// The size of a map for so many keys within `bytes_max`, in entries.
    pub(crate) fn entries_for(keys: u64, bytes_max: usize) -> usize {
        // A table of more than four fifths is slow.
        let wanted = usize::try_from(keys.saturating_mul(5) / 4).unwrap_or(usize::MAX);
        let most = (bytes_max / ENTRY_BYTES).max(ENTRIES_MIN);
        let most = 1 << most.ilog2();
        wanted.clamp(ENTRIES_MIN, most).next_power_of_two()
    }

    /// Whether offsets before `end` have a relative offset.
    pub(crate) fn reaches(&self, end: Offset) -> bool {
        end.records_since(self.start) <= Self::SPAN
    }

    /// The number of entries for which memory is in use.
    #[cfg(test)]
    pub(crate) const fn entries(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no keys.
    pub(crate) const fn is_empty(&self) -> bool {
        self.used == 0
    }

    /// Whether there is capacity for so many more keys.
    pub(crate) fn has_capacity(&self, keys: usize) -> bool {
        self.used + keys <= self.entries.len() / 5 * 4
    }

    /// Reserves capacity for so many keys in an empty map, whatever memory it takes: those of a single batch, whose number is
    /// bounded (`fate`).
    pub(crate) fn grow_for(&mut self, keys: usize) {
        debug_assert!(self.is_empty());
        let entries = (keys / 4 * 5 + ENTRIES_MIN).next_power_of_two();
        self.entries = vec![Entry::default(); entries];
    }

    /// Notes that a batch with so many keys did not fit.
    pub(crate) fn turn_away(&mut self, keys: usize) {
        self.turned_away = keys;
    }

    /// The used part of the memory that the map may use, in percent. It is 100 if a batch did not fit into the rest.
    pub(crate) fn used_percent(&self) -> u8 {
        ((self.used + self.turned_away) * 100 / self.used_max).min(100) as u8
    }

    /// Where the entry of a key is searched. Nothing is read yet.
    pub(crate) fn place(&self, key: &[u8]) -> KeyHashes {
        let [first, second] = [0, 1].map(|n: usize| {
            let mut hasher = self.hashers[n].build_hasher();
            hasher.write(key);
            hasher.finish()
        });
        let hash = [first as u32, (first >> 32) as u32, second as u32];
        // Bits that are not part of the entry.
        let start = (second >> 32) as usize;
        KeyHashes { start, hash }
    }

    /// Reads the entries of several keys into the processor's cache. Nearly every entry has to come from the memory, and
    /// here the processor waits for all of them at once.
    pub(crate) fn load(&self, places: impl Iterator<Item = KeyHashes>) {
        let mask = self.entries.len() - 1;
        let loaded = places.fold(0, |all, place| {
            all ^ self.entries[place.start & mask].newest
        });
        std::hint::black_box(loaded);
    }

    /// The position of an entry, or of the empty one that its key would get.
    fn find(&self, place: KeyHashes) -> usize {
        let mask = self.entries.len() - 1;
        let mut at = place.start;
        loop {
            at &= mask;
            let entry = &self.entries[at];
            if entry.newest == 0 || entry.hash == place.hash {
                return at;
            }
            at += 1;
        }
    }

    /// Records that a key has a record at this offset. Offsets come in ascending order. There must be capacity.
    pub(crate) fn put(&mut self, key: KeyHashes, offset: Offset) {
        let at = self.find(key);
        let relative = offset.records_since(self.start);
        debug_assert!(relative < Self::SPAN);
        self.used += usize::from(self.entries[at].newest == 0);
        self.entries[at] = Entry {
            hash: key.hash,
            newest: relative as u32 + 1,
        };
    }

    /// The newest offset of a key; `None` if the part of the log does not have it.
    pub(crate) fn newest(&self, key: KeyHashes) -> Option<Offset> {
        let newest = self.entries[self.find(key)].newest;
        let relative = u64::from(newest.checked_sub(1)?);
        Some(Offset::new(self.start.get() + relative))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[test]
    fn the_key_map_returns_the_newest_offset_of_each_key_when_full() {
        let start = Offset::new(1 << 40);
        let mut map = KeyMap::new(start, 3000, 64 << 10);
        assert_eq!(map.entries.len(), 4096);
        let mut expected = HashMap::new();
        let mut n = 0_u64;
        while map.has_capacity(1) {
            // Two records for each key.
            let key = (n / 2 * 7919 % 5003).to_le_bytes();
            let offset = Offset::new(start.get() + n * 500_000);
            map.put(map.place(&key), offset);
            expected.insert(key, offset);
            n += 1;
        }
        assert_eq!(map.used, expected.len());
        assert_eq!(map.used_percent(), 100);
        for key in (0..6000_u64).map(u64::to_le_bytes) {
            assert_eq!(map.newest(map.place(&key)), expected.get(&key).copied());
        }
        assert_eq!(map.newest(map.place(b"")), None);
    }

    #[test]
    fn the_key_map_exceeds_its_memory_limit_only_to_fit_a_single_batch() {
        let mut map = KeyMap::new(Offset::ZERO, u64::MAX, 100_000);
        assert_eq!(map.entries.len() * ENTRY_BYTES, 64 << 10);
        let mut small = KeyMap::new(Offset::ZERO, 1000, 64 << 20);
        small.put(small.place(b"key"), Offset::ZERO);
        assert_eq!(small.used_percent(), 0, "of all memory");
        assert_eq!(KeyMap::new(Offset::ZERO, 0, 0).entries.len(), ENTRIES_MIN);
        map.grow_for(1_000_000);
        assert!(map.has_capacity(1_000_000));
    }
}
