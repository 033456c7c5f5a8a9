//! How much the next request of a large fetch session has to read. The request itself does not tell, because it names only
//! the partitions that have changed for its sender.

use std::sync::Arc;

use crate::dirty_keys::DirtyKeys;

/// The work of one request in a session of more than [`Self::FEW`] partitions.
#[doc(hidden)]
#[derive(Debug)]
pub struct Outlook {
    partitions: usize,
    due: usize,
    marks: Arc<DirtyKeys>,
}

impl Outlook {
    /// A network thread reads so many partitions of a session itself.
    pub const FEW: usize = 2_000;

    /// `None` if the session is small. `due` counts the partitions that will be read even if they have no mark.
    pub fn of(
        partitions: usize,
        marks: &Arc<DirtyKeys>,
        due: impl FnOnce() -> usize,
    ) -> Option<Self> {
        (partitions > Self::FEW).then(|| Self {
            partitions,
            due: due(),
            marks: Arc::clone(marks),
        })
    }

    /// The size of the session.
    pub const fn partitions(&self) -> usize {
        self.partitions
    }

    /// Whether the next look may read more than [`Self::FEW`] partitions. To be called before each look: a partition whose
    /// mark was taken is read again until the request is answered, so the marks add up.
    pub fn is_busy(&mut self) -> bool {
        self.due += self.marks.count();
        self.due > Self::FEW
    }
}
