//! The records of the metadata log.

use highwater_protocol::ids::{
    BrokerEpoch, LeaderEpoch, MetadataVersion, NodeId, PartitionId, ProducerId, StartNumber,
    TopicName,
};
use highwater_protocol::messages::{ConfigEntry, Listener};
use highwater_protocol::metadata_record::MetadataRecord;

use super::cluster_messages::{directory, incarnation};
use super::messages::{cluster_id, config_changes, nodes, topic_id};
use super::{KNOWN, snake_case, vector};

fn check(record: &MetadataRecord) {
    check_since(MetadataVersion::FIRST, record);
}

/// A record that a version of the metadata introduces, against the file that is named after its kind.
pub(crate) fn check_since(since: MetadataVersion, record: &MetadataRecord) {
    let text = format!("{record:?}");
    let name = snake_case(text.split_once(' ').unwrap().0);
    let file = vector(&format!("metadata_{name}_v1"));
    assert_eq!(&MetadataRecord::decode(file.clone()).unwrap(), record);
    assert_eq!(record.encode(since), Ok(file), "{name}");
}

#[test]
fn metadata_records_match_their_vectors() {
    let (id, cluster_id) = (topic_id(), cluster_id());
    check(&MetadataRecord::TopicCreated {
        id,
        name: TopicName::new("orders").unwrap(),
        partitions: 6,
        replicas: 3,
        isr_min: 2,
        configs: vec![ConfigEntry {
            key: "retention.ms".into(),
            value: "604800000".into(),
        }],
    });
    check(&MetadataRecord::TopicDeleted { id });
    check(&MetadataRecord::PartitionsAdded { id, total: 12 });
    check(&MetadataRecord::TopicConfigChanged {
        id,
        isr_min: 2,
        changes: config_changes(),
    });
    let (directory, incarnation) = (directory(), incarnation());
    check(&MetadataRecord::BrokerRegistered {
        node_id: NodeId::new(1),
        broker_epoch: BrokerEpoch::new(17),
        directory,
        incarnation,
        start: StartNumber::new(6),
        listeners: vec![Listener::for_clients("10.0.0.1", 7171)],
        rack: None,
        version: "0.1.0".into(),
        metadata_versions: KNOWN,
    });
    check(&MetadataRecord::PartitionChanged {
        topic_id: id,
        partition: PartitionId::new(0),
        partition_epoch: 9,
        leader: Some(NodeId::new(2)),
        leader_epoch: LeaderEpoch::new(4),
        recovering: true,
        replicas: nodes(&[1, 2, 5]),
        isr: nodes(&[2]),
        elr: nodes(&[1]),
        last_known_elr: nodes(&[6]),
        adding: nodes(&[5]),
        removing: nodes(&[1]),
    });
    check(&MetadataRecord::ClusterCreated { cluster_id });
    check(&MetadataRecord::NodeJoined {
        node_id: NodeId::new(3),
        directory,
        listeners: vec![Listener::for_clients("10.0.0.3", 7171)],
        metadata_versions: KNOWN,
    });
    let node_id = NodeId::new(9);
    check(&MetadataRecord::NewcomerRemoved { node_id, directory });
    check(&MetadataRecord::NodeRemoved { node_id });
    check(&MetadataRecord::BrokerChanged {
        node_id: NodeId::new(3),
        broker_epoch: BrokerEpoch::new(230),
        fenced: true,
        shutting_down: false,
        draining: true,
        last_active: Some(BrokerEpoch::new(17)),
    });
    check(&MetadataRecord::ProducerIdsAllocated {
        next: ProducerId::new(5000),
    });
    check(&MetadataRecord::TopicSettled { id, settled: false });
    let version = MetadataVersion::new(2);
    check(&MetadataRecord::MetadataVersionRaised { version });
    let changed = MetadataRecord::TopicReplicasChanged {
        id,
        replicas: 3,
        isr_min: 2,
    };
    check_since(version, &changed);
    let changed = MetadataRecord::TopicGrowthChanged { id, grows: true };
    check_since(MetadataVersion::new(13), &changed);
    let changed = MetadataRecord::BrokerSettingsChanged {
        node_id: NodeId::new(3),
        settings: broker_settings(),
    };
    check_since(MetadataVersion::new(12), &changed);
}

pub(crate) fn broker_settings() -> Vec<ConfigEntry> {
    vec![ConfigEntry {
        key: "retention.ms".to_owned(),
        value: "7d".to_owned(),
    }]
}
