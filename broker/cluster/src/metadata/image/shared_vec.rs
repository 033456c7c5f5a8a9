//! A list whose clones share the items that they have in common.

use std::ops::Index;
use std::sync::Arc;
use std::{fmt, slice};

/// The most items that are copied when one of them changes.
pub(super) const CHUNK_MAX: usize = 64;

/// Consecutive items, shared between clones until one of them changes.
pub(super) type Chunk<T> = Arc<Vec<T>>;

/// A list that only grows. A clone copies a pointer for each chunk of items, and a change then copies one chunk.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SharedVec<T> {
    /// All but the last one are full.
    chunks: Vec<Chunk<T>>,
    len: usize,
}

impl<T> SharedVec<T> {
    /// The number of items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no items.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The item at this index.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&T> {
        self.chunks.get(index / CHUNK_MAX)?.get(index % CHUNK_MAX)
    }

    /// All items in order.
    pub fn iter(&self) -> Iter<'_, T> {
        Iter::new(&self.chunks, self.len)
    }
}

impl<T: Clone + Default + PartialEq> SharedVec<T> {
    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        let chunk = self.chunks.get_mut(index / CHUNK_MAX)?;
        Arc::make_mut(chunk).get_mut(index % CHUNK_MAX)
    }

    /// Appends default items until there are at least `len`.
    pub(super) fn grow(&mut self, len: usize) {
        while self.len < len {
            let last = self.len / CHUNK_MAX;
            if last == self.chunks.len() {
                self.chunks.push(Arc::new(Vec::new()));
            }
            self.len = len.min((last + 1) * CHUNK_MAX);
            let chunk = Arc::make_mut(&mut self.chunks[last]);
            chunk.resize(self.len - last * CHUNK_MAX, T::default());
        }
    }

    /// The items that `before` lacks or has with another value, each with its index. Shared chunks are skipped.
    pub(super) fn changed_since<'a>(
        &'a self,
        before: Option<&'a Self>,
    ) -> impl Iterator<Item = (usize, &'a T)> {
        let olds = before.map_or(&[][..], |before| before.chunks.as_slice());
        let chunks = self.chunks.iter().enumerate();
        chunks
            .filter(move |(at, new)| !olds.get(*at).is_some_and(|old| Arc::ptr_eq(old, new)))
            .flat_map(|(at, new)| (at * CHUNK_MAX..).zip(new.iter()))
            .filter(move |(index, item)| before.and_then(|old| old.get(*index)) != Some(*item))
    }
}

impl<T: Clone> From<Vec<T>> for SharedVec<T> {
    fn from(items: Vec<T>) -> Self {
        let chunks = items.chunks(CHUNK_MAX);
        Self {
            chunks: chunks.map(|chunk| Arc::new(chunk.to_vec())).collect(),
            len: items.len(),
        }
    }
}

impl<T> Index<usize> for SharedVec<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        &self.chunks[index / CHUNK_MAX][index % CHUNK_MAX]
    }
}

impl<'a, T> IntoIterator for &'a SharedVec<T> {
    type Item = &'a T;
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

impl<T: fmt::Debug> fmt::Debug for SharedVec<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

/// The items of consecutive chunks.
#[derive(Debug, Clone)]
pub struct Iter<'a, T> {
    chunks: slice::Iter<'a, Chunk<T>>,
    items: slice::Iter<'a, T>,
    left: usize,
}

impl<'a, T> Iter<'a, T> {
    /// No chunk may be empty, and together they have `len` items.
    pub(super) fn new(chunks: &'a [Chunk<T>], len: usize) -> Self {
        Self {
            chunks: chunks.iter(),
            items: slice::Iter::default(),
            left: len,
        }
    }
}

impl<'a, T> Iterator for Iter<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        if self.items.as_slice().is_empty() {
            self.items = self.chunks.next()?.iter();
        }
        self.left -= 1;
        self.items.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<T> ExactSizeIterator for Iter<'_, T> {}
