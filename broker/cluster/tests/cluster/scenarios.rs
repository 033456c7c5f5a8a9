//! Rules whose violation needs several rare events at once, so that the simulation seldom finds it.

mod comparisons;
mod silences;

use highwater_cluster::controller as decide;
use highwater_cluster::controller::active::{ActiveController, PolicySettings, Situation};
use highwater_cluster::metadata::image::{ClusterImage, PartitionImage};
use highwater_cluster::moment::Moment;
use highwater_cluster::placement::healing::HealingSettings;
use highwater_cluster::replication::follower::{LeaderResponse, LogPosition, PartitionFollower};
use highwater_cluster::replication::leader::{
    AckState, Departure, FollowerFetch, PartitionLeader, PartitionView, ReplicaView, TakeOver,
    WrittenMeans,
};
use highwater_protocol::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, NodeId, Offset, PartitionId,
    StartNumber, TopicId, TopicName,
};
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, ConfigChange, EpochEnd, JoinClusterRequest, Listener,
    RegisterBrokerRequest, RemoveNodeRequest, ReplicaMove, ReportDeathRequest, SessionEnd,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;

/// A controller that moves nothing by itself.
const POLICY: PolicySettings = PolicySettings {
    session_ms: 6000,
    voters: 3,
    healing: HealingSettings {
        after_ms: None,
        moves_max: 1,
        disk_percent_max: 100,
    },
    balance_on_add: false,
    balance_disk_percent: None,
    leader_balance_ms: None,
    isr_min_default: Some(1),
};

fn listeners() -> Vec<Listener> {
    vec![Listener::for_clients("host", 1)]
}

fn joined(node_id: NodeId, directory: u8) -> MetadataRecord {
    MetadataRecord::NodeJoined {
        node_id,
        directory: DirectoryId::from_bytes([directory; 16]),
        listeners: listeners(),
        metadata_versions: MetadataVersions::KNOWN,
    }
}

/// The first start of a broker whose node, directory and incarnation have this number.
fn registered(number: u8, broker_epoch: BrokerEpoch) -> MetadataRecord {
    MetadataRecord::BrokerRegistered {
        node_id: NodeId::new(number.into()),
        broker_epoch,
        directory: DirectoryId::from_bytes([number; 16]),
        incarnation: IncarnationId::from_bytes([number; 16]),
        start: StartNumber::FIRST,
        listeners: listeners(),
        rack: None,
        version: String::new(),
        metadata_versions: MetadataVersions::KNOWN,
    }
}

/// The request of a broker with directory 1, after an unclean end.
fn registration(node_id: NodeId, start: u8) -> RegisterBrokerRequest {
    RegisterBrokerRequest {
        node_id,
        directory: DirectoryId::from_bytes([1; 16]),
        incarnation: IncarnationId::from_bytes([start; 16]),
        start: StartNumber::new(start.into()),
        listeners: listeners(),
        metadata_versions: MetadataVersions::KNOWN,
        rack: None,
        version: String::new(),
        session_end: SessionEnd::Unclean,
        last_broker_epoch: None,
        abandoned_starts: Vec::new(),
        damaged: Vec::new(),
    }
}

/// Adds the topic `orders`, which needs all of its replicas in sync.
fn with_orders(image: ClusterImage, partitions: u32, replicas: u16) -> ClusterImage {
    let topic = decide::CreateTopic {
        id: TopicId::from_bytes([7; 16]),
        name: "orders",
        partitions,
        replicas,
        isr_min: replicas,
        configs: Vec::new(),
        assigned: Vec::new(),
    };
    let created = decide::create_topic(&image, &topic).unwrap();
    applied(image, &created.records)
}

/// The controller on this node, and what it sees at an index of the metadata log.
fn controller(node: u8, image: &ClusterImage, index: u64) -> (ActiveController, Situation<'_>) {
    let own = IncarnationId::from_bytes([node; 16]);
    let policy = ActiveController::new(NodeId::new(node.into()), own, POLICY);
    let now = Situation {
        term: Some(1),
        image,
        index,
        now_ms: 0,
    };
    (policy, now)
}

/// Three nodes, and a topic with this stored replication factor whose partition is on all of them.
fn on_three_nodes(replicas: u16) -> ClusterImage {
    let id = TopicId::from_bytes([1; 16]);
    let nodes = [1, 2, 3].map(NodeId::new).to_vec();
    let version = MetadataVersions::KNOWN.highest;
    let mut records = vec![MetadataRecord::MetadataVersionRaised { version }];
    records.extend(nodes.iter().map(|node| joined(*node, node.get() as u8)));
    records.push(MetadataRecord::TopicCreated {
        id,
        name: TopicName::new("t").unwrap(),
        partitions: 1,
        replicas,
        isr_min: 1,
        configs: Vec::new(),
    });
    let partition = PartitionImage {
        replicas: nodes,
        ..Default::default()
    };
    records.push(partition.record(id, PartitionId::ZERO));
    applied(ClusterImage::default(), &records)
}

fn applied(mut image: ClusterImage, records: &[MetadataRecord]) -> ClusterImage {
    for record in records {
        image.apply(record).unwrap();
    }
    image
}

/// Broker 1 has both partitions of a topic, and broker 2 has not reported any space on its disk.
#[test]
fn moves_wait_for_a_disk_with_space() {
    let with_broker = |image, number: u8| {
        let (node_id, broker_epoch) = (NodeId::new(number.into()), BrokerEpoch::new(1));
        let image = applied(image, &[registered(number, broker_epoch)]);
        let ready = decide::unfence_broker(&image, node_id, broker_epoch).unwrap();
        applied(image, &ready.records)
    };
    let image = with_broker(on_three_nodes(3), 1);
    let image = with_broker(with_orders(image, 2, 1), 2);
    let (mut policy, now) = controller(1, &image, 1);
    let (plan, _) = policy.plan_balancing(&now);
    assert!(plan.moves.is_empty() && plan.waiting > 0);
}

#[test]
fn a_raised_topic_is_stored_with_its_number() {
    let image = on_three_nodes(1);
    let records = decide::follow_moves(&image, None).records;
    assert_eq!(applied(image, &records).topic("t").unwrap().replicas, 3);
}

#[test]
fn a_lowered_topic_is_stored_with_its_number() {
    let image = on_three_nodes(3);
    let wanted = ReplicaMove {
        topic: "t".to_owned(),
        partition: PartitionId::ZERO,
        replicas: Some(vec![NodeId::new(1)]),
    };
    let records = decide::move_replicas(&image, &[wanted], None).records;
    assert_eq!(applied(image, &records).topic("t").unwrap().replicas, 1);
}

#[test]
fn a_removed_node_leaves_a_replica_to_rebuild() {
    let image = on_three_nodes(1);
    let request = RemoveNodeRequest {
        node_id: NodeId::new(3),
        force: true,
    };
    let removed = decide::remove_node(&image, &request, false).unwrap();
    let image = applied(image, &removed.records);
    assert_eq!(image.topic("t").unwrap().replication_factor(), 3);
}

/// Broker 3 has a replica, and shuts down. Broker 1 is active.
fn while_the_third_shuts_down() -> ClusterImage {
    let mut image = on_three_nodes(3);
    for number in [1_u8, 3] {
        let (node_id, epoch) = (NodeId::new(number.into()), BrokerEpoch::new(number.into()));
        image = applied(image, &[registered(number, epoch)]);
        let ready = decide::unfence_broker(&image, node_id, epoch).unwrap();
        image = applied(image, &ready.records);
    }
    let stops = decide::shut_down_broker(&image, NodeId::new(3), BrokerEpoch::new(3)).unwrap();
    applied(image, &stops.records)
}

#[test]
fn a_node_that_shuts_down_keeps_its_replicas() {
    let request = RemoveNodeRequest {
        node_id: NodeId::new(3),
        force: true,
    };
    assert!(decide::remove_node(&while_the_third_shuts_down(), &request, true).is_err());
}

/// Voter 2 is down, so nothing could be decided after the removal of voter 3.
#[test]
fn a_voter_that_shuts_down_stays_while_it_is_needed() {
    let image = while_the_third_shuts_down();
    let (policy, now) = controller(1, &image, 3);
    let voters = [1, 2, 3].map(NodeId::new).into();
    let checked = policy.check_quorum_without(&now, NodeId::new(3), &voters, |_| true);
    assert!(checked.is_err());
}

/// The second start of a broker is already registered and fenced when a delayed registration of its first start
/// arrives.
#[test]
fn a_late_registration_changes_nothing() {
    let node_id = NodeId::new(1);
    let first = JoinClusterRequest {
        directory: DirectoryId::from_bytes([1; 16]),
        node_id: Some(node_id),
        listeners: listeners(),
        metadata_versions: MetadataVersions::KNOWN,
        may_replace: false,
        returns: false,
    };
    let mut image = ClusterImage::default();
    let created = decide::create_cluster(&image, ClusterId::from_bytes([1; 16]), &first).unwrap();
    image = applied(image, &created.records);
    for (epoch, start) in [(10, 2), (20, 1)] {
        let (request, epoch) = (registration(node_id, start), BrokerEpoch::new(epoch));
        let decision = decide::register_broker(&image, &request, epoch, false, &|_| false).unwrap();
        image = applied(image, &decision.records);
    }
    assert_eq!(
        image.broker(node_id).unwrap().epoch(),
        Some(BrokerEpoch::new(10))
    );
}

/// A broker has registered, and is killed. Its first heartbeat arrives after the report of its death.
#[test]
fn a_late_heartbeat_does_not_unfence_the_dead() {
    let (node_id, broker_epoch) = (NodeId::new(1), BrokerEpoch::new(2));
    let records = [joined(node_id, 1), registered(1, broker_epoch)];
    let image = applied(ClusterImage::default(), &records);
    let (mut policy, now) = controller(2, &image, 2);
    let report = ReportDeathRequest {
        node_id,
        directory: DirectoryId::from_bytes([1; 16]),
        broker_epoch,
    };
    let decision = policy.decide_death(&now, &report).unwrap();
    assert!(decision.records.is_empty(), "it is fenced already");
    let heartbeat = BrokerHeartbeatRequest {
        node_id,
        broker_epoch,
        metadata_index: now.index,
        wants_fence: false,
        wants_shutdown: false,
        offline: Vec::new(),
        to_rebuild: Vec::new(),
        log_bytes: 0,
        disk_free_bytes: 1,
        disk_total_bytes: 1,
        clock: None,
        disk: None,
        settings: None,
    };
    let decided = policy.decide_heartbeat(&now, &heartbeat).unwrap();
    assert!(decided.reply.fenced());
}

/// A follower has offsets 2 and 3 of an earlier epoch. Its leader's log diverges at offset 3, and has a high watermark
/// of 9. The follower must not consider its own record at offset 3 committed.
#[test]
fn a_log_that_parted_is_not_believed_committed() {
    let known = Offset::new(2);
    let mut follower = PartitionFollower::new(NodeId::new(1), LeaderEpoch::new(4), false, known);
    let log = LogPosition {
        log_start: Offset::ZERO,
        log_end: Offset::new(4),
        last_epoch: Some(LeaderEpoch::new(1)),
    };
    let end_of = |end| EpochEnd {
        epoch: LeaderEpoch::new(1),
        end: Offset::new(end),
    };
    let ask = follower.ask(log);
    let parted = LeaderResponse::Diverges(end_of(3));
    let _ = follower.on_response(&ask, parted, Offset::new(9), log, |_| Some(end_of(4)));
    assert_eq!(follower.high_watermark(), known);
}

/// A partition on the active brokers 1, 2 and so on, which have these epochs.
fn view(partition_epoch: u32, broker_epochs: &[u64], isr: &[u32], isr_min: usize) -> PartitionView {
    let brokers = broker_epochs.iter().map(|epoch| ReplicaView {
        epoch: Some(BrokerEpoch::new(*epoch)),
        is_active: true,
    });
    PartitionView {
        partition_epoch,
        recovering: false,
        departure: Departure::default(),
        isr: isr.iter().copied().map(NodeId::new).collect(),
        isr_min,
        written_means: WrittenMeans::Appended,
        replicas: (1..).map(NodeId::new).zip(brokers).collect(),
    }
}

/// Broker 1 takes over with a log that is durable and committed up to its end.
fn take_over(epoch: LeaderEpoch, view: PartitionView, end: Offset, session_ms: u64) -> TakeOver {
    TakeOver {
        node: NodeId::new(1),
        epoch,
        view,
        lag_ms_max: 1000,
        session_ms,
        log_end: end,
        durable_end: end,
        high_watermark: end,
        now: Moment::default(),
    }
}

/// A fetch of broker 2, whose log is durable up to its end.
fn fetch_at(end: Offset, leader_epoch: LeaderEpoch, broker_epoch: u64) -> FollowerFetch {
    FollowerFetch {
        follower: NodeId::new(2),
        broker_epoch: BrokerEpoch::new(broker_epoch),
        leader_epoch,
        offset: end,
        last_epoch: None,
        durable_end: end,
        clean_end: None,
        is_report: false,
    }
}

/// Brokers 1 and 2 are in sync, and broker 3 is eligible with a shorter log. Nothing can be committed, because
/// `min.insync.replicas` is 3. Then a single metadata update lowers it to 2 and removes broker 2 from the ISR.
#[test]
fn a_lower_minimum_commits_nothing_by_the_old_in_sync_replicas() {
    let (epoch, end, broker_epochs) = (LeaderEpoch::new(1), Offset::new(22), [1, 2, 3]);
    let mut leader = PartitionLeader::new(TakeOver {
        high_watermark: Offset::new(20),
        ..take_over(epoch, view(1, &broker_epochs, &[1, 2], 3), end, 0)
    });
    let fetch = fetch_at(end, epoch, 2);
    let agreed = leader.on_fetch(&fetch, Offset::ZERO, |_| None, Moment::default());
    assert!(agreed.is_ok());
    leader.on_image(&view(2, &broker_epochs, &[1], 2), Moment::default());
    assert_eq!(leader.high_watermark(), Offset::new(20));
}

/// Broker 1 leads alone, and has deleted the records before offset 5. Broker 2 is eligible.
fn leader_that_has_trimmed() -> PartitionLeader {
    let alone = view(1, &[1, 1], &[1], 2);
    let mut leader = PartitionLeader::new(take_over(LeaderEpoch::ZERO, alone, Offset::new(9), 600));
    leader.on_trimmed(Offset::new(5));
    leader
}

#[test]
fn a_deletion_waits_for_eligible_replicas() {
    assert_eq!(
        leader_that_has_trimmed().trim_state(Offset::new(5)),
        AckState::NotEnoughReplicas
    );
}

/// The follower has all records, and the response with the leader's log start gets lost.
#[test]
fn a_follower_with_deleted_records_does_not_join() {
    let mut leader = leader_that_has_trimmed();
    let fetch = fetch_at(Offset::new(9), LeaderEpoch::ZERO, 1);
    let agreed = leader.on_fetch(&fetch, Offset::new(5), |_| None, Moment::default());
    assert!(agreed.is_ok());
    assert!(!leader.has_proposal());
}

/// A `replicated` topic becomes `synced`. One of its two brokers loses power before it has synced the records that it
/// acknowledged from memory.
#[test]
fn what_was_acknowledged_from_memory_may_be_lost() {
    let synced = decide::DurabilityChange::ToSynced;
    assert!(!stays_eligible(Some(synced), Some(BrokerEpoch::new(1))));
}

/// One of the two brokers of a `synced` topic restarts with a data directory from a backup.
#[test]
fn a_restored_directory_lacks_synced_records() {
    assert!(!stays_eligible(None, None));
}

/// Whether one of two brokers stays eligible in a topic after an unclean end. `change`: the topic has just changed its
/// durability. `last_broker_epoch`: the last broker epoch that is stored in the broker's directory.
fn stays_eligible(
    change: Option<decide::DurabilityChange>,
    last_broker_epoch: Option<BrokerEpoch>,
) -> bool {
    let nodes = [1, 2].map(NodeId::new);
    let mut image = ClusterImage::default();
    for node_id in nodes {
        image = applied(image, &[joined(node_id, 1)]);
        let epoch = BrokerEpoch::new(node_id.get().into());
        let start = registration(node_id, 1);
        let started = decide::register_broker(&image, &start, epoch, false, &|_| false).unwrap();
        image = applied(image, &started.records);
        let ready = decide::unfence_broker(&image, node_id, epoch).unwrap();
        image = applied(image, &ready.records);
    }
    image = with_orders(image, 1, 2);
    if let Some(durability) = change {
        let change = ConfigChange {
            key: "durability".to_owned(),
            value: Some("synced".to_owned()),
        };
        let changed =
            decide::alter_topic_config(&image, "orders", 2, vec![change], durability).unwrap();
        image = applied(image, &changed.records);
    }
    let (mut again, epoch) = (registration(nodes[0], 2), BrokerEpoch::new(10));
    again.last_broker_epoch = last_broker_epoch;
    let back = decide::register_broker(&image, &again, epoch, false, &|_| true).unwrap();
    image = applied(image, &back.records);
    let partition = &image.topic("orders").unwrap().partitions[0];
    partition.elr.contains(&nodes[0])
}
