//! An ordered map whose clones share the entries that they have in common.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use super::shared_vec::{CHUNK_MAX, Chunk, Iter};

/// An ordered map. A clone copies one pointer. A change then copies the list of chunks, and one chunk of entries.
#[derive(Clone)]
pub(super) struct SharedMap<K, V> {
    /// Sorted by key. No chunk is empty.
    chunks: Arc<Vec<Chunk<(K, V)>>>,
    len: usize,
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Whether one map is a clone of the other, and neither has changed since.
    pub(super) fn is_shared_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.chunks, &other.chunks)
    }

    /// All entries by key.
    pub(super) fn iter(&self) -> Iter<'_, (K, V)> {
        Iter::new(self.chunks.as_slice(), self.len)
    }

    pub(super) fn get<Q>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        let (at, place) = self.find(key);
        place.ok().map(|place| &self.chunks[at][place].1)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (at, place) = self.find::<K>(key);
        let place = place.ok()?;
        let chunks = Arc::make_mut(&mut self.chunks);
        Some(&mut Arc::make_mut(&mut chunks[at])[place].1)
    }

    /// Adds an entry, or replaces the one with this key.
    pub(super) fn insert(&mut self, key: K, value: V) {
        let (at, place) = self.find::<K>(&key);
        let chunks = Arc::make_mut(&mut self.chunks);
        if chunks.is_empty() {
            chunks.push(Arc::new(Vec::new()));
        }
        let chunk = Arc::make_mut(&mut chunks[at]);
        match place {
            Ok(place) => chunk[place].1 = value,
            Err(place) => {
                chunk.insert(place, (key, value));
                self.len += 1;
            }
        }
        if chunk.len() > CHUNK_MAX {
            let upper = chunk.split_off(CHUNK_MAX / 2);
            chunk.shrink_to_fit();
            chunks.insert(at + 1, Arc::new(upper));
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let (at, place) = self.find::<K>(key);
        let place = place.ok()?;
        let chunks = Arc::make_mut(&mut self.chunks);
        let (_, value) = Arc::make_mut(&mut chunks[at]).remove(place);
        self.len -= 1;
        if chunks[at].is_empty() {
            chunks.remove(at);
        }
        // Small neighbours are merged, so that the list of chunks shrinks with the map.
        for upper in [at + 1, at] {
            if (1..chunks.len()).contains(&upper)
                && chunks[upper - 1].len() + chunks[upper].len() <= CHUNK_MAX / 2
            {
                let moved = chunks.remove(upper);
                Arc::make_mut(&mut chunks[upper - 1]).extend_from_slice(moved.as_slice());
            }
        }
        Some(value)
    }

    /// The entries of the chunks that `other` does not share, by key. They include all entries that `other` lacks or has
    /// with another value.
    pub(super) fn unshared<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a (K, V)> {
        let mut others = other.chunks.iter().peekable();
        let unshared = self.chunks.iter().filter(move |own| {
            while let Some(next) = others.next_if(|it| Arc::ptr_eq(it, own) || it[0].0 <= own[0].0)
            {
                if Arc::ptr_eq(next, own) {
                    return false;
                }
            }
            true
        });
        unshared.flat_map(|chunk| chunk.iter())
    }

    /// The chunk to which a key belongs, and the result of a binary search in it.
    fn find<Q>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        let order = |entry: &(K, V)| Q::cmp(entry.0.borrow(), key);
        let after = self.chunks.partition_point(|one| order(&one[0]).is_le());
        let at = after.saturating_sub(1);
        let chunk = self.chunks.get(at);
        (at, chunk.map_or(Err(0), |one| one.binary_search_by(order)))
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self {
            chunks: Arc::new(Vec::new()),
            len: 0,
        }
    }
}

/// Compares the entries: their division into chunks depends on the order of the changes.
impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone, V: Clone + Eq> Eq for SharedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.chunks.iter().flat_map(|chunk| chunk.iter());
        let entries = entries.map(|entry| (&entry.0, &entry.1));
        f.debug_map().entries(entries).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Fills the map and empties it again, in a scattered order.
    #[test]
    fn a_shared_map_behaves_like_a_btree_map_and_copies_only_changed_chunks() {
        const KEYS: u32 = 601;
        let mut map = SharedMap::<u32, u32>::default();
        let mut model = BTreeMap::<u32, u32>::new();
        for step in 0..4 * KEYS {
            let before = map.clone();
            let (round, key) = (step / KEYS, step * (7 + step / KEYS * 90) % KEYS);
            let old = model.get(&key).copied();
            match round {
                0 | 1 => {
                    map.insert(key, step);
                    model.insert(key, step);
                }
                2 => {
                    *map.get_mut(&key).unwrap() = step;
                    model.insert(key, step);
                }
                _ => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            assert_eq!(map.get(&key), model.get(&key));
            assert_eq!(before.get(&key), old.as_ref());
            assert_eq!(map.iter().len(), model.len());
            assert!(map.chunks.len() <= 1 + 4 * map.len() / CHUNK_MAX);
            for (one, other) in [(&map, &before), (&before, &map)] {
                let keys: Vec<u32> = one.unshared(other).map(|entry| entry.0).collect();
                assert_eq!(keys.contains(&key), one.get(&key).is_some());
                assert!(keys.len() <= CHUNK_MAX + 1, "{} at {step}", keys.len());
            }
            if step.is_multiple_of(50) {
                assert!(map.iter().copied().eq(model.clone()));
            }
        }
        assert!(map.chunks.is_empty());
        assert_eq!(map.remove(&1), None);
    }
}
