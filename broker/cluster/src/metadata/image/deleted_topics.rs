//! The ids of deleted topics.

use highwater_protocol::ids::TopicId;

use super::shared_map::SharedMap;

/// The topics that were deleted last: a broker that was away meanwhile may remove its data of them. Data of a
/// topic that is not known to be deleted is kept, so forgetting the oldest costs disk space and never data.
#[derive(Debug, Clone, Default)]
pub(super) struct DeletedTopics {
    /// By consecutive numbers, which end before `next`.
    numbered: SharedMap<usize, TopicId>,
    next: usize,
    known: SharedMap<TopicId, ()>,
}

/// How many deleted topics are remembered.
pub(super) const DELETED_TOPICS_MAX: usize = 10_000;

impl DeletedTopics {
    pub(super) fn note(&mut self, id: TopicId) {
        if self.contains(id) {
            return;
        }
        self.known.insert(id, ());
        self.numbered.insert(self.next, id);
        self.next += 1;
        if self.numbered.len() > DELETED_TOPICS_MAX
            && let Some(oldest) = self.numbered.remove(&(self.next - DELETED_TOPICS_MAX - 1))
        {
            self.known.remove(&oldest);
        }
    }

    pub(super) fn contains(&self, id: TopicId) -> bool {
        self.known.get(&id).is_some()
    }

    /// The ids, the oldest deletion first.
    pub(super) fn in_order(&self) -> impl Iterator<Item = TopicId> {
        self.numbered.iter().map(|entry| entry.1)
    }

    /// The ids that `before` lacks.
    pub(super) fn since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = TopicId> {
        let ids = self.known.unshared(&before.known).map(|entry| entry.0);
        ids.filter(move |id| !before.contains(*id))
    }
}

/// The numbers do not count: they begin at 0 again in an image that comes from a snapshot.
impl PartialEq for DeletedTopics {
    fn eq(&self, other: &Self) -> bool {
        self.in_order().eq(other.in_order())
    }
}

impl Eq for DeletedTopics {}
