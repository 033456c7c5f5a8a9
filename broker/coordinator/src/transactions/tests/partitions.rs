//! Which partitions can be part of a transaction, and need its marker.

use highwater_protocol::error_code::ErrorCode::{Busy, InvalidTopic, UnknownTopicId};
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::{ConfigChange, CoordinatorKind, MIRROR_ID, RESTORE_ID};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::transaction_record::{TransactionState, TransactionTopic};

use super::coordinator::Coordinator;
use super::requests::{add, topic};
use super::{ONE, TWO, code};
use crate::transactions::PARTITIONS_MAX;

#[test]
fn a_commit_completes_without_markers_for_deleted_topics() {
    let (mut coordinator, producer) = Coordinator::with_producer();
    assert_eq!(coordinator.add(producer, TWO, 9), Err(UnknownTopicId));
    let beyond = add(producer, TWO, 0, 4);
    assert_eq!(code(coordinator.request(beyond)), UnknownTopicId);
    assert_eq!(coordinator.state(), TransactionState::Empty);
    coordinator.add(producer, TWO, 0).unwrap();
    coordinator.add(producer, TWO, 1).unwrap();
    coordinator.tick(0);
    for number in [0, 1] {
        let deleted = MetadataRecord::TopicDeleted { id: topic(number) };
        coordinator.cluster.apply(&deleted).unwrap();
        coordinator.cluster_index += 1;
        if number == 0 {
            coordinator.commit(producer).unwrap();
        }
        coordinator.tick(0);
        let is_over = coordinator.state() == TransactionState::CompleteCommit;
        assert_eq!(is_over, number == 1);
    }
}

/// A tick may see metadata from before a topic was created. The transaction has not ended until that topic has its
/// marker.
#[test]
fn stale_metadata_does_not_make_the_coordinator_skip_the_marker_of_a_new_topic() {
    let (mut coordinator, producer) = Coordinator::with_transaction();
    coordinator.commit(producer).unwrap();
    let newest = std::mem::take(&mut coordinator.cluster);
    coordinator.cluster_index -= 1;
    coordinator.tick(0);
    assert_eq!(coordinator.state(), TransactionState::PrepareCommit);
    coordinator.cluster = newest;
    coordinator.cluster_index += 1;
    coordinator.tick(0);
    assert_eq!(coordinator.markers(true)[0].partitions.len(), 1);
    coordinator.write_markers();
    assert_eq!(coordinator.state(), TransactionState::CompleteCommit);
}

/// That log takes no markers, so the transactional id would be blocked for ever.
#[test]
fn the_transaction_state_topic_cannot_be_added_to_a_transaction() {
    let mut coordinator = Coordinator::new();
    for (number, kind) in [
        (7, CoordinatorKind::Group),
        (8, CoordinatorKind::Transaction),
    ] {
        coordinator.create_topic(number, kind.topic());
    }
    let producer = coordinator.initialize(None);
    for version in [ONE, TWO] {
        let refused = coordinator.add(producer, version, 8);
        assert_eq!(refused, Err(InvalidTopic));
    }
    assert_eq!(coordinator.state(), TransactionState::Empty);
    assert_eq!(coordinator.add(producer, TWO, 7), Ok(()));

    // An earlier build has added it.
    let mut stuck = coordinator.stored().clone();
    stuck.add(topic(8), PartitionId::ZERO);
    coordinator.store("t", Some(stuck));
    coordinator.commit(producer).unwrap();
    coordinator.tick(0);
    assert_eq!(
        coordinator.markers(true)[0].partitions,
        [(topic(7), PartitionId::ZERO)]
    );
    coordinator.write_markers();
    assert_eq!(coordinator.state(), TransactionState::CompleteCommit);
}

/// A marker would take the offset of a record in the backup, and the restore could never finish.
#[test]
fn a_partition_cannot_be_added_to_a_transaction_while_its_topic_is_being_restored_from_a_backup() {
    let lock = |value: Option<&str>| MetadataRecord::TopicConfigChanged {
        id: topic(0),
        isr_min: 1,
        changes: vec![ConfigChange {
            key: RESTORE_ID.to_owned(),
            value: value.map(str::to_owned),
        }],
    };
    let (mut coordinator, producer) = Coordinator::with_producer();
    coordinator.cluster.apply(&lock(Some("7"))).unwrap();
    for version in [ONE, TWO] {
        let refused = coordinator.add(producer, version, 0).unwrap_err();
        assert!(refused.is_retriable());
    }
    assert_eq!(coordinator.state(), TransactionState::Empty);
    coordinator.cluster.apply(&lock(None)).unwrap();
    assert_eq!(coordinator.add(producer, ONE, 0), Ok(()));
}

#[test]
fn a_mirror_topic_cannot_be_added_to_a_transaction() {
    let mirror = MetadataRecord::TopicConfigChanged {
        id: topic(0),
        isr_min: 1,
        changes: vec![ConfigChange {
            key: MIRROR_ID.to_owned(),
            value: Some("7".to_owned()),
        }],
    };
    let (mut coordinator, producer) = Coordinator::with_producer();
    coordinator.cluster.apply(&mirror).unwrap();
    for version in [ONE, TWO] {
        let refused = coordinator.add(producer, version, 0).unwrap_err();
        assert!(!refused.is_retriable());
    }
    assert_eq!(coordinator.state(), TransactionState::Empty);
}

/// The records of all open transactions have to fit into memory, whoever opens them.
#[test]
fn the_coordinator_limits_the_total_number_of_partitions_in_open_transactions() {
    let (mut coordinator, identity) = Coordinator::with_producer();
    let mut huge = coordinator.stored().clone();
    huge.topics.push(TransactionTopic {
        topic_id: topic(0),
        partitions: (0..PARTITIONS_MAX as u32).map(PartitionId::new).collect(),
    });
    coordinator.store("huge", Some(huge));
    assert_eq!(coordinator.add(identity, TWO, 0), Err(Busy));
    coordinator.store("huge", None);
    assert_eq!(coordinator.add(identity, TWO, 0), Ok(()));
}
