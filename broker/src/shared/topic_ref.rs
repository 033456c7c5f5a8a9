//! A topic as a client has named it.

use std::fmt;

use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_protocol::ids::TopicId;

/// A name or an id, which no topic need have.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum TopicRef {
    Name(String),
    Id(TopicId),
}

impl TopicRef {
    pub(crate) fn find<'a>(&self, image: &'a ClusterImage) -> Option<&'a TopicImage> {
        let found = match self {
            Self::Name(name) => image.topic(name),
            Self::Id(id) => image.topic_by_id(*id),
        };
        found.map(|topic| &**topic)
    }

    /// The length of the name, or 0 for an id.
    pub(crate) const fn name_bytes(&self) -> usize {
        match self {
            Self::Name(name) => name.len(),
            Self::Id(_) => 0,
        }
    }

    /// The name and the id, for a response. The one that the client has not used is empty, or all zeros.
    pub(crate) fn into_parts(self) -> (String, TopicId) {
        match self {
            Self::Name(name) => (name, TopicId::from_bytes([0; 16])),
            Self::Id(id) => (String::new(), id),
        }
    }
}

impl fmt::Display for TopicRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Id(id) => id.fmt(f),
        }
    }
}
