//! A map of partitions in which a look-up takes no lock.
//!
//! Every request looks up its partitions, and even a read lock would make all cores write to one cache line. So look-ups read
//! immutable buckets. A change replaces one bucket, because a copy of the whole map for each new partition would take
//! quadratic time.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::{RwLock, RwLockReadGuard};

use crate::key::Key;

/// With 100,000 partitions, a change copies about 100 entries, which costs far less than creating a log.
const BUCKET_BITS: u32 = 10;

/// 2^64 divided by the golden ratio. The high bits of its multiples are spread evenly (Fibonacci hashing).
const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;

/// A key as integers, which are compared faster than the bytes of a topic id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct NumericKey {
    topic: u128,
    partition: u32,
}

impl NumericKey {
    fn of((topic, partition): Key) -> Self {
        Self {
            topic: u128::from_le_bytes(topic.into_bytes()),
            partition: partition.get(),
        }
    }

    /// The hash needs no secret: a bucket is sorted, so a look-up is fast even if many keys collide.
    fn bucket(self) -> usize {
        let topic = ((self.topic >> 64) as u64 ^ self.topic as u64).wrapping_mul(GOLDEN);
        let both = topic.wrapping_add(u64::from(self.partition));
        (both.wrapping_mul(GOLDEN) >> (u64::BITS - BUCKET_BITS)) as usize
    }
}

/// Entries, sorted by key. A bucket is allocated when it gets its first one.
type Bucket<V> = OnceLock<ArcSwap<Vec<(NumericKey, V)>>>;

/// See the module. No thread caches a bucket, so a removed value is dropped when the look-ups in progress have ended.
pub(super) struct PartitionMap<V> {
    /// The same entries as in the buckets, for listings. Its write lock is held while a bucket is replaced.
    sorted: RwLock<BTreeMap<Key, V>>,
    buckets: Vec<Bucket<V>>,
}

impl<V> Default for PartitionMap<V> {
    fn default() -> Self {
        let buckets = std::iter::repeat_with(OnceLock::new).take(1 << BUCKET_BITS);
        Self {
            sorted: RwLock::default(),
            buckets: buckets.collect(),
        }
    }
}

impl<V: fmt::Debug> fmt::Debug for PartitionMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.sorted, f)
    }
}

impl<V: Clone> PartitionMap<V> {
    pub(super) fn get(&self, key: Key) -> Option<V> {
        let key = NumericKey::of(key);
        let entries = self.buckets[key.bucket()].get()?.load();
        let at = entries.binary_search_by_key(&key, |entry| entry.0).ok()?;
        Some(entries[at].1.clone())
    }

    /// All entries. Changes wait for the guard, but look-ups do not.
    pub(super) fn sorted(&self) -> RwLockReadGuard<'_, BTreeMap<Key, V>> {
        self.sorted.read()
    }

    /// Returns the value that was replaced.
    pub(super) fn insert(&self, key: Key, value: V) -> Option<V> {
        let mut sorted = self.sorted.write();
        self.publish(key, Some(value.clone()));
        sorted.insert(key, value)
    }

    pub(super) fn remove(&self, key: Key) -> Option<V> {
        let mut sorted = self.sorted.write();
        let removed = sorted.remove(&key)?;
        self.publish(key, None);
        Some(removed)
    }

    /// Replaces the bucket of a key. The caller holds the write lock, or a concurrent change could be lost.
    fn publish(&self, key: Key, value: Option<V>) {
        let key = NumericKey::of(key);
        let bucket = self.buckets[key.bucket()].get_or_init(|| ArcSwap::from_pointee(Vec::new()));
        let before = bucket.load_full();
        let mut entries: Vec<(NumericKey, V)> = Vec::with_capacity(before.len() + 1);
        entries.extend(before.iter().filter(|entry| entry.0 != key).cloned());
        if let Some(value) = value {
            let at = entries.partition_point(|entry| entry.0 < key);
            entries.insert(at, (key, value));
        }
        bucket.store(Arc::new(entries));
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{PartitionId, TopicId};

    use super::*;

    fn key(topic: u32, partition: u32) -> Key {
        let topic = TopicId::from_bytes(u128::from(topic).to_le_bytes());
        (topic, PartitionId::new(partition))
    }

    #[test]
    fn look_ups_and_listings_agree_after_insertions_replacements_and_removals() {
        let map = PartitionMap::<u32>::default();
        let nth = |n: u32| key(n % 50, n / 50);
        for n in 0..5000 {
            assert_eq!(map.insert(nth(n), n), None);
        }
        for n in (0..5000).step_by(4) {
            assert_eq!(map.remove(nth(n)), Some(n));
            assert_eq!(map.insert(nth(n + 1), 0), Some(n + 1));
        }
        for n in 0..6000 {
            let listed = map.sorted().get(&nth(n)).copied();
            assert_eq!(map.get(nth(n)), listed);
        }
    }

    #[test]
    fn a_change_copies_few_entries_with_many_topics_and_with_many_partitions() {
        for topics in [1, 100, 5000] {
            let mut sizes = vec![0_u32; 1 << BUCKET_BITS];
            for n in 0..5000 {
                sizes[NumericKey::of(key(n % topics, n / topics)).bucket()] += 1;
            }
            assert!(sizes.iter().all(|size| *size <= 20), "{topics} topics");
        }
    }

    #[test]
    fn a_removed_partition_is_dropped_at_once_although_it_was_looked_up() {
        let (map, value) = (PartitionMap::<Arc<()>>::default(), Arc::new(()));
        map.insert(key(1, 0), Arc::clone(&value));
        assert!(map.get(key(1, 0)).is_some());
        map.remove(key(1, 0));
        assert_eq!(Arc::strong_count(&value), 1);
    }

    #[test]
    fn a_look_up_does_not_wait_for_a_change_in_progress() {
        let map = PartitionMap::<u32>::default();
        map.insert(key(1, 0), 7);
        let _changing = map.sorted.write();
        assert_eq!(map.get(key(1, 0)), Some(7));
    }
}
