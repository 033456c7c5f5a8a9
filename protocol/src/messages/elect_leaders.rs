//! ElectLeaders.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use crate::codec::{wire_enum, wire_struct};
use crate::ids::{NodeId, PartitionId};

use super::TopicResult;

wire_enum! {
    /// The replica to elect.
    pub enum ElectionKind {
        /// The preferred replica, if it is in sync.
        Preferred = 0,
        /// The replica with the longest log, in sync or not: committed records may be lost.
        Unclean = 1,
        /// The node that the request names, if it is in sync.
        Node = 2,
    }
}

wire_struct! {
    /// Elects leaders.
    pub struct ElectLeadersRequest {
        /// The replica to elect.
        pub kind: ElectionKind;
        /// With `Node`: the node.
        pub node_id: Option<NodeId>;
        /// The partitions; `None`: all, which is not valid with `Unclean`.
        pub partitions: Option<Vec<TopicPartition>>;
    }
}

wire_struct! {
    /// A partition by name.
    pub struct TopicPartition {
        /// The topic.
        pub topic: String;
        /// The partition.
        pub partition: PartitionId;
    }
}

wire_struct! {
    /// The results.
    pub struct ElectLeadersResponse {
        /// One element for each requested partition, in their order; for `None`, those whose leader
        /// changed. `name` is `topic/partition`.
        pub results: Vec<TopicResult>;
    }
}

impl TopicPartition {
    /// Of this topic, with this number.
    pub fn new(topic: impl Into<String>, partition: PartitionId) -> Self {
        Self {
            topic: topic.into(),
            partition,
        }
    }
}

impl Ord for TopicPartition {
    fn cmp(&self, other: &Self) -> Ordering {
        (&self.topic, self.partition).cmp(&(&other.topic, other.partition))
    }
}

impl PartialOrd for TopicPartition {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// `orders/3`.
impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

impl FromStr for TopicPartition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (topic, partition) = text
            .rsplit_once('/')
            .filter(|(topic, _)| !topic.is_empty())
            .ok_or_else(|| format!("{text:?} is not TOPIC/PARTITION"))?;
        let partition = partition
            .parse()
            .map_err(|_| format!("{partition:?} is not the number of a partition"))?;
        Ok(Self::new(topic, partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_partition_is_parsed_and_printed_as_topic_slash_number() {
        let name: TopicPartition = "a/b/3".parse().unwrap();
        assert_eq!(name, TopicPartition::new("a/b", PartitionId::new(3)));
        assert_eq!(name.to_string(), "a/b/3");
        for bad in ["", "a", "/3", "a/", "a/-1", "a/x", "a/99999999999"] {
            assert!(bad.parse::<TopicPartition>().is_err(), "{bad}");
        }
    }
}
