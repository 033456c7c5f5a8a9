//! The internal topics: the logs of coordinators. The leader of one of their partitions is the coordinator of all ids that
//! belong to the partition.

use crate::ids::{MetadataVersion, PartitionId};
use crate::messages::CoordinatorKind;
use crate::metadata_version::{COORDINATORS, SCHEMAS};
use crate::partitioner::partition_for_key;

/// An internal topic. Only these names are reserved: tools of the Kafka world create topics that begin with `__`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum InternalTopic {
    /// Groups and queues.
    Offsets,
    /// Transactional ids.
    Transactions,
    /// The schema registry, which clients reach through any broker.
    Schemas,
}

impl InternalTopic {
    /// All of them.
    pub const ALL: &[Self] = &[Self::Offsets, Self::Transactions, Self::Schemas];

    /// The name of the topic.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Offsets => CoordinatorKind::Group.topic(),
            Self::Transactions => CoordinatorKind::Transaction.topic(),
            Self::Schemas => "__highwater_schemas",
        }
    }

    /// The internal topic of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|one| one.name() == name)
    }

    /// Before this version, a topic of its name is a user's.
    #[must_use]
    pub const fn since(self) -> MetadataVersion {
        match self {
            Self::Offsets | Self::Transactions => COORDINATORS,
            Self::Schemas => SCHEMAS,
        }
    }
}

impl From<CoordinatorKind> for InternalTopic {
    fn from(kind: CoordinatorKind) -> Self {
        match kind {
            CoordinatorKind::Group => Self::Offsets,
            CoordinatorKind::Transaction => Self::Transactions,
        }
    }
}

impl CoordinatorKind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Group, Self::Transaction];

    /// The internal topic with the state of these coordinators.
    #[must_use]
    pub const fn topic(self) -> &'static str {
        match self {
            Self::Group => "__offsets",
            Self::Transaction => "__transactions",
        }
    }

    /// The coordinators whose state is in this topic.
    #[must_use]
    pub fn of_topic(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.topic() == name)
    }
}

/// Whether the topic is internal.
#[must_use]
pub fn is_internal(topic: &str) -> bool {
    InternalTopic::named(topic).is_some()
}

/// The partition of an internal topic to which a group id or a transactional id belongs.
///
/// # Panics
/// When `partitions` is 0: every topic has at least one.
#[must_use]
pub fn partition_of_id(id: &str, partitions: u32) -> PartitionId {
    partition_for_key(id.as_bytes(), partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_names_of_coordinator_topics_count_as_internal() {
        for kind in CoordinatorKind::ALL {
            assert_eq!(CoordinatorKind::of_topic(kind.topic()), Some(kind));
        }
        for other in [
            "",
            "__",
            "__offset",
            "__offsets2",
            "__consumer_offsets",
            "offsets",
        ] {
            assert!(!is_internal(other), "{other}");
        }
    }
}
