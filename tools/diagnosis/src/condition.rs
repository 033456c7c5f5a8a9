//! The condition of a partition.

use std::collections::BTreeMap;

use highwater_client::{Admin, AdminError, ErrorCode, PartitionDescription, TopicDescription};
use highwater_protocol::limits::isr_min_auto;
use highwater_protocol::messages::DescribeConfigsRequest;

/// Number of topics in one request for settings.
pub(crate) const TOPICS_AT_ONCE: usize = 1000;

/// Whether no broker serves the partition.
#[must_use]
pub fn is_offline(partition: &PartitionDescription) -> bool {
    partition.error != ErrorCode::None || partition.is_offline()
}

/// The condition of a partition, in descending order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// No broker serves it.
    Offline,
    /// Fewer in-sync replicas than `min.insync.replicas`.
    BelowMinIsr,
    /// Exactly `min.insync.replicas` in-sync replicas, but not all.
    AtMinIsr,
    /// Some replicas are not in sync.
    UnderReplicated,
    /// All replicas are in sync.
    Healthy,
}

impl Condition {
    /// The condition of a partition, given `min.insync.replicas` of its topic.
    #[must_use]
    pub fn of(partition: &PartitionDescription, isr_min: usize) -> Self {
        if is_offline(partition) {
            Self::Offline
        } else if partition.isr.len() < isr_min {
            Self::BelowMinIsr
        } else if !partition.is_under_replicated() {
            Self::Healthy
        } else if partition.isr.len() == isr_min {
            Self::AtMinIsr
        } else {
            Self::UnderReplicated
        }
    }

    /// The printed form.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::BelowMinIsr => "below-min-isr",
            Self::AtMinIsr => "at-min-isr",
            Self::UnderReplicated => "under-replicated",
            Self::Healthy => "healthy",
        }
    }
}

/// `min.insync.replicas` of the topics in which it matters now, unless it is `auto`.
#[derive(Debug, Clone, Default)]
pub struct IsrMins(BTreeMap<String, usize>);

impl IsrMins {
    /// Requests the setting of every topic that has a partition with replicas missing or out of sync. Topics that the client may not
    /// describe, or that were deleted meanwhile, count as `auto`.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds.
    pub async fn ask(admin: &Admin, topics: &[TopicDescription]) -> Result<Self, AdminError> {
        let lags =
            |p: &PartitionDescription| p.isr.len() < p.replicas.len() || p.is_under_replicated();
        let topics = topics.iter().filter(|t| t.partitions.iter().any(lags));
        let names: Vec<String> = topics.map(|topic| topic.name.clone()).collect();
        let mut mins = BTreeMap::new();
        for names in names.chunks(TOPICS_AT_ONCE) {
            let request = DescribeConfigsRequest {
                topics: names.to_vec(),
                keys: Some(vec!["min.insync.replicas".to_owned()]),
            };
            for topic in admin.ask_any_broker(&request).await?.topics {
                let value = topic.configs.first().and_then(|c| c.value.parse().ok());
                mins.extend(value.map(|value| (topic.name, value)));
            }
        }
        Ok(Self(mins))
    }

    /// The condition of a partition of a topic.
    #[must_use]
    pub fn condition(&self, topic: &str, partition: &PartitionDescription) -> Condition {
        let factor = partition.replication_factor;
        let replicas = factor.map_or(partition.replicas_before_move(), usize::from);
        let auto = isr_min_auto(replicas).into();
        Condition::of(partition, self.0.get(topic).copied().unwrap_or(auto))
    }
}

#[cfg(test)]
mod tests {
    use highwater_client::{LeaderEpoch, NodeId, PartitionId};

    use super::*;

    fn partition(replicas: u32, in_sync: u32) -> PartitionDescription {
        PartitionDescription {
            partition: PartitionId::new(0),
            error: ErrorCode::None,
            leader: (in_sync > 0).then(|| NodeId::new(1)),
            leader_epoch: LeaderEpoch::new(4),
            replicas: (1..=replicas).map(NodeId::new).collect(),
            isr: (1..=in_sync).map(NodeId::new).collect(),
            elr: Vec::new(),
            adding: Vec::new(),
            removing: Vec::new(),
            replication_factor: None,
        }
    }

    #[test]
    fn partition_health_is_classified_by_isr_size_and_min_isr() {
        let of =
            |replicas, in_sync| IsrMins::default().condition("t", &partition(replicas, in_sync));
        assert_eq!(of(4, 0), Condition::Offline);
        assert_eq!(of(4, 1), Condition::BelowMinIsr);
        assert_eq!(of(4, 2), Condition::AtMinIsr);
        assert_eq!(of(4, 3), Condition::UnderReplicated);
        assert_eq!(of(4, 4), Condition::Healthy);
        assert_eq!(of(2, 1), Condition::AtMinIsr);
        assert_eq!(of(1, 1), Condition::Healthy);
        assert!(Condition::Offline < Condition::Healthy);
        let mins = IsrMins(BTreeMap::from([("t".to_owned(), 3)]));
        let condition = mins.condition("t", &partition(4, 2));
        assert_eq!(condition, Condition::BelowMinIsr);
    }

    #[test]
    fn a_partition_with_fewer_replicas_than_the_replication_factor_is_not_healthy() {
        let mut partition = partition(2, 2);
        partition.replication_factor = Some(3);
        let condition = IsrMins::default().condition("t", &partition);
        assert_eq!(condition, Condition::AtMinIsr);
    }

    #[test]
    fn a_partition_stays_healthy_while_a_replica_being_added_is_out_of_sync() {
        let mut partition = partition(3, 2);
        partition.adding = vec![NodeId::new(3)];
        let condition = IsrMins::default().condition("t", &partition);
        assert_eq!(condition, Condition::Healthy);
    }
}
