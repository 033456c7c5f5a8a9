//! The ways to name a partition to a reader.

use std::rc::Rc;
use std::sync::Arc;

use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::TopicPartition;

/// Names a partition of a [`Reader`](crate::Reader): a [`PartitionName`](crate::PartitionName), or a [`PartitionId`] for a
/// partition of the topic that was given to [`Client::reader`](crate::Client::reader).
pub trait PartitionSelector {
    /// The topic, if it is named, and the number of the partition.
    fn selected(&self) -> (Option<&str>, PartitionId);
}

impl PartitionSelector for PartitionId {
    fn selected(&self) -> (Option<&str>, PartitionId) {
        (None, *self)
    }
}

impl PartitionSelector for TopicPartition {
    fn selected(&self) -> (Option<&str>, PartitionId) {
        (Some(self.topic.as_str()), self.partition)
    }
}

// Generic arguments are not dereferenced by coercion.
macro_rules! select_through {
    ($( $pointer:ty ),*) => { $(
        impl<T: PartitionSelector + ?Sized> PartitionSelector for $pointer {
            fn selected(&self) -> (Option<&str>, PartitionId) {
                T::selected(self)
            }
        }
    )* };
}
select_through!(&T, &mut T, Box<T>, Rc<T>, Arc<T>);
