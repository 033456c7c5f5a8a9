//! Topics that must not be deleted, and records that must not be removed early.
//!
//! A topic's own value of `protected` decides. Without one, the brokers' `delete.topic.enable` does.

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{PROTECTED, PROTECTED_RECORDS};

use super::{ControllerError, topic};
use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};

impl TopicImage {
    /// The topic's own value of `protected`. Settings are stored as they were written, and a text that this build does not
    /// know protects.
    #[must_use]
    pub fn own_protection(&self) -> Option<bool> {
        let text = self.configs.get(PROTECTED)?.trim();
        let is_off = text.eq_ignore_ascii_case("off") || text.eq_ignore_ascii_case("false");
        Some(!is_off)
    }

    /// Whether the topic has `protected=records`.
    #[must_use]
    pub fn protects_records(&self) -> bool {
        let text = self.configs.get(PROTECTED);
        text.is_some_and(|text| means_records(text))
    }
}

/// Whether a value of `protected`, as it was written, is `records`.
#[must_use]
pub fn means_records(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case(PROTECTED_RECORDS)
}

/// The error for an act that could remove protected records. `act` follows the word "forbids".
#[must_use]
pub fn forbidden(topic: &str, act: &str) -> ControllerError {
    let (name, act) = (topic.to_owned(), act.to_owned());
    ControllerError::RecordsProtected { name, act }
}

pub(super) fn check_records(topic: &TopicImage, act: &str) -> Result<(), ControllerError> {
    if topic.protects_records() {
        return Err(forbidden(topic.name.as_str(), act));
    }
    Ok(())
}

/// A removed node can never return, so another replica must be known to have all protected records.
pub(super) fn check_removal(image: &ClusterImage, node: NodeId) -> Result<(), ControllerError> {
    let needs_node = |partition: &PartitionImage| {
        let proven = partition
            .elr
            .iter()
            .filter(|one| !partition.unproven.contains(one));
        let mut complete = partition.isr.iter().chain(proven);
        partition.replicas.contains(&node) && complete.all(|one| *one == node)
    };
    let act = format!("removing node {node} while no other replica is known to be complete");
    image
        .topics()
        .filter(|topic| topic.partitions.iter().any(needs_node))
        .try_for_each(|topic| check_records(topic, &act))
}

/// The number of topics that are protected, if `delete.topic.enable` has the value `deletes_topics`.
#[must_use]
pub fn count(image: &ClusterImage, deletes_topics: bool) -> usize {
    image
        .topics()
        .filter(|topic| topic.own_protection().unwrap_or(!deletes_topics))
        .count()
}

pub(super) fn check_own(topic: &TopicImage) -> Result<(), ControllerError> {
    if topic.own_protection() == Some(true) {
        let name = topic.name.to_string();
        return Err(ControllerError::Protected { name });
    }
    Ok(())
}

/// Checks a deletion against `delete.topic.enable`, whose value is `deletes_topics`.
///
/// # Errors
/// [`ControllerError::UnknownTopic`], [`ControllerError::DeletionDisabled`].
pub fn check_default(
    image: &ClusterImage,
    name: &str,
    deletes_topics: bool,
) -> Result<(), ControllerError> {
    let has_own = topic(image, name)?.own_protection().is_some();
    if has_own || deletes_topics {
        return Ok(());
    }
    let name = name.to_owned();
    Err(ControllerError::DeletionDisabled { name })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::ids::{Offset, PartitionId};
    use highwater_protocol::messages::{ConfigEntry, DropTierPartition, DropTierRequest};

    use super::*;
    use crate::controller::test_cluster::{TestCluster, named, node, plain_topic, removal};
    use crate::controller::tier::drop_tier;
    use crate::controller::{
        Elect, LongestLog, create_topic, delete_topic, elect_leaders, remove_node,
    };

    /// A cluster whose topic `ledger` has this value of `protected`.
    fn with_ledger(value: Option<&str>) -> TestCluster {
        let mut cluster = TestCluster::of(1);
        let mut command = plain_topic(7, "ledger", 1, 1);
        command.configs.extend(value.map(|value| ConfigEntry {
            key: PROTECTED.to_owned(),
            value: value.to_owned(),
        }));
        cluster.apply(create_topic(&cluster.image, &command));
        cluster
    }

    #[test]
    fn a_protected_topic_is_not_deleted_however_its_setting_is_spelled() {
        for value in [
            "on",
            "true",
            " ON ",
            "True",
            "records",
            "a word of a later build",
        ] {
            let cluster = with_ledger(Some(value));
            let refused = delete_topic(&cluster.image, "ledger").unwrap_err();
            assert_eq!(refused.code(), ErrorCode::TopicProtected, "{value}");
        }
        for value in [None, Some("off"), Some("false"), Some(" OFF ")] {
            let cluster = with_ledger(value);
            assert!(delete_topic(&cluster.image, "ledger").is_ok(), "{value:?}");
        }
    }

    #[test]
    fn the_controller_gives_up_no_protected_records() {
        let mut cluster = TestCluster::of(3).with_topic("ledger", &[1, 2, 3], 1);
        // Only node 1 is complete, and only node 2 runs.
        for id in [3, 2, 1] {
            cluster.fence(id);
        }
        cluster.unfence(2);
        let (topic_id, partition) = (cluster.id("ledger"), PartitionId::ZERO);
        let winners = BTreeMap::from([((topic_id, partition), LongestLog::Of(node(2)))]);
        let partitions = vec![DropTierPartition {
            partition,
            start: Offset::ZERO,
            round_min: 0,
        }];
        let dropping = DropTierRequest {
            topic_id,
            partitions,
        };
        let code = |error: Option<ControllerError>| error.map_or(ErrorCode::None, |one| one.code());
        for (value, expected) in [
            (" Records", ErrorCode::TopicProtected),
            ("on", ErrorCode::None),
        ] {
            let settings = [(PROTECTED, value), ("tiered", "paused")];
            cluster.apply(cluster.config_change("ledger", 1, &settings));
            let image = &cluster.image;
            let elected = elect_leaders(image, Elect::Unclean(&winners), Some(&[named("ledger")]));
            assert_eq!(elected.unwrap().reply[0].error, expected);
            assert_eq!(code(drop_tier(image, &dropping).err()), expected);
            assert_eq!(
                code(remove_node(image, &removal(1, true), false).err()),
                expected
            );
            assert!(remove_node(image, &removal(3, true), false).is_ok());
        }
    }

    #[test]
    fn disabled_deletion_protects_every_topic_that_has_no_value_of_its_own() {
        let plain = with_ledger(None);
        check_default(&plain.image, "ledger", true).unwrap();
        let refused = check_default(&plain.image, "ledger", false).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::TopicProtected);
        assert_eq!(count(&plain.image, true), 0);
        assert_eq!(count(&plain.image, false), 1);

        let lifted = with_ledger(Some("off"));
        check_default(&lifted.image, "ledger", false).unwrap();
        assert_eq!(count(&lifted.image, false), 0);
    }
}
