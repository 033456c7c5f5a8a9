//! Groups, queues and transactions as operators see them. The admin endpoint, the client and the command line collect the responses
//! in their own ways; what follows from them, and its JSON, is defined here.

mod groups;
mod hanging;
mod queues;
mod reset;
mod transactions;

pub use groups::{
    GroupDescription, GroupListing, GroupMember, GroupPartitionView, GroupPosition, GroupSummary,
    GroupView, MemberView, lag_records,
};
pub use hanging::{HangingTransaction, OpenInPartitions};
pub use queues::{QueueCounts, QueueMemberView, QueuePartitionView, QueueSettingView, QueueView};
pub use reset::{Bounds, OutsideOfPartition, Reset, ResetOffset};
pub use transactions::{
    TransactionDescription, TransactionPages, TransactionSummary, TransactionView,
};

use crate::ids::{PartitionId, TopicId, TopicName};
use crate::messages::TopicPartition;

/// Finds the name of a topic. A deleted topic has none.
pub type TopicNames<'a> = &'a dyn Fn(TopicId) -> Option<TopicName>;

/// Partitions by name and in order, except those of deleted topics.
fn named<'a>(
    topics: impl Iterator<Item = (TopicId, &'a Vec<PartitionId>)>,
    names: TopicNames<'_>,
) -> Vec<TopicPartition> {
    let mut all = Vec::new();
    for (name, partitions) in topics.filter_map(|(id, all)| Some((names(id)?, all))) {
        all.extend(
            partitions
                .iter()
                .map(|at| TopicPartition::new(name.as_str(), *at)),
        );
    }
    all.sort();
    all
}

fn texts(partitions: &[TopicPartition]) -> Vec<String> {
    partitions.iter().map(ToString::to_string).collect()
}
