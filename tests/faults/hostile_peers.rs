//! Brokers that are not members, belong to an earlier incarnation, or send false reports; and
//! contradictory settings. All of it is rejected with a reason, and the cluster keeps working.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use highwater_broker::EmbeddedCluster;
use highwater_config::BrokerConfig;
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    BrokerEpoch, ClusterId, DirectoryId, LeaderEpoch, NodeId, Offset, PartitionId, StartNumber,
    TopicId,
};
use highwater_protocol::messages::{
    AllocateProducerIdsRequest, AlterPartitionRequest, AlterPartitionTopic, BrokerHeartbeatRequest,
    FetchPartitionResult, FetchReplica, FetchRequest, IsrDecision, IsrMember, IsrProposal,
    Listener, MetadataRequest, RaftProbeRequest, RegisterBrokerRequest, SessionEnd,
};
use highwater_tests::broker_process::start_fresh;
use highwater_tests::embedded::start_cluster;
use highwater_tests::health::index;
use highwater_tests::raw::{RawClient, Refused, assert_refused, bare_frame};
use highwater_tests::requests::{
    alter_request, create_request, fetch_request, heartbeat_request, register_request,
};
use highwater_tests::waiting::{DEADLINE, retry};

const ZERO: PartitionId = PartitionId::ZERO;

/// Three brokers, and the information about them that an attacker can get.
struct Target {
    cluster: EmbeddedCluster,
    id: ClusterId,
    epochs: BTreeMap<NodeId, BrokerEpoch>,
}

fn steady(_: usize, config: &mut BrokerConfig) {
    config.replication.fetch_wait_max = Duration::from_millis(200);
    // The disk of the test machine may be nearly full.
    config.healing.disk_percent_max = 100;
}

impl Target {
    async fn start() -> Self {
        let cluster = start_cluster(3, steady).await.unwrap();
        let mut client = RawClient::hello(cluster.broker(0).address());
        let described = client.describe_cluster();
        let brokers = described.brokers.iter();
        let epochs = brokers.map(|broker| (broker.node_id, broker.broker_epoch));
        Self {
            id: described.cluster_id,
            epochs: epochs.collect(),
            cluster,
        }
    }

    fn address(&self, node: NodeId) -> SocketAddr {
        self.cluster.broker(index(node)).address()
    }

    fn client(&self) -> RawClient {
        RawClient::hello(self.address(NodeId::new(1)))
    }

    /// A connection to a broker that claims to belong to a node.
    fn peer(&self, broker: NodeId, claimed: NodeId) -> RawClient {
        RawClient::hello_as(self.address(broker), claimed, Some(self.id)).unwrap()
    }

    fn controller(&self) -> NodeId {
        let known = || self.client().describe_cluster().controller_id;
        retry("there is a controller", || known().ok_or("none is known"))
    }

    /// Sends a request to the current controller, on a connection that claims to belong to a node.
    fn ask_as<R: Request>(&self, node: NodeId, request: &R) -> Result<R::Response, Refused> {
        retry("the controller answers", || {
            match self.peer(self.controller(), node).call(request) {
                Err(refused) if refused.code == ErrorCode::NotController => Err(refused),
                response => Ok(response),
            }
        })
    }

    /// A topic with one partition and the record `before`, its leader and the leader's epoch.
    fn topic(&self, name: &str, replicas: u16) -> (TopicId, NodeId, LeaderEpoch, Vec<NodeId>) {
        let mut client = self.client();
        let (code, message) = create(&mut client, name, Some(replicas), &[]);
        assert_eq!(code, ErrorCode::None, "{message}");
        let topics = Some(vec![name.to_owned()]);
        let mut metadata = client.call(&MetadataRequest { topics }).unwrap();
        let topic = metadata.topics.remove(0);
        let partition = &topic.partitions[0];
        let leader = partition.leader.unwrap();
        let (epoch, replicas) = (partition.leader_epoch, partition.replicas.clone());
        let topic_id = topic.topic_id.unwrap();
        self.append(topic_id, leader, "before");
        (topic_id, leader, epoch, replicas)
    }

    /// Appends with `acks=all`, as soon as the broker knows that it is the leader.
    fn append(&self, topic: TopicId, leader: NodeId, value: &str) -> Offset {
        let mut client = RawClient::hello(self.address(leader));
        let offer = || client.offer(topic, ZERO, value.as_bytes());
        retry("a record is accepted", offer)
    }

    /// Checks that the partition still takes records and has no others, and stops the cluster.
    async fn wind_up(self, topic: TopicId, leader: NodeId) {
        self.append(topic, leader, "after");
        assert_eq!(self.values(topic, leader), ["before", "after"]);
        self.cluster.shutdown().await.unwrap();
    }

    fn values(&self, topic: TopicId, leader: NodeId) -> Vec<String> {
        RawClient::hello(self.address(leader)).read_texts(topic)
    }
}

fn create(
    client: &mut RawClient,
    name: &str,
    replicas: Option<u16>,
    configs: &[(&str, &str)],
) -> (ErrorCode, String) {
    let request = create_request(name, 1, replicas, configs);
    let result = client.call(&request).unwrap().topics.remove(0);
    (result.error, result.message.unwrap_or_default())
}

fn heartbeat(node_id: NodeId, broker_epoch: BrokerEpoch) -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest {
        metadata_index: 0,
        // If the controller accepted this, the broker would lose its leaderships.
        wants_shutdown: true,
        disk_free_bytes: 0,
        disk_total_bytes: 0,
        ..heartbeat_request(node_id, broker_epoch)
    }
}

fn registration(node_id: NodeId, directory: DirectoryId) -> RegisterBrokerRequest {
    RegisterBrokerRequest {
        start: StartNumber::new(2),
        listeners: vec![Listener::for_clients("localhost", 1)],
        session_end: SessionEnd::Clean,
        last_broker_epoch: Some(BrokerEpoch::new(1)),
        ..register_request(node_id, directory, 1)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_with_a_wrong_cluster_id_or_another_nodes_id_is_refused() {
    let target = Target::start().await;
    let (one, two, three) = (NodeId::new(1), NodeId::new(2), NodeId::new(3));
    let address = target.address(one);
    // A new cluster without topics would take the call of another cluster for a sign of a missing volume.
    let (topic, leader, ..) = target.topic("t", 3);
    for cluster in [None, Some(ClusterId::random())] {
        let response = RawClient::hello_as(address, two, cluster);
        assert_refused(response, ErrorCode::WrongCluster);
    }
    let epoch = target.epochs[&three];
    let beat = heartbeat(three, epoch);
    let register = registration(three, DirectoryId::from_bytes([1; 16]));
    let alter = AlterPartitionRequest {
        node_id: three,
        broker_epoch: epoch,
        topics: Vec::new(),
    };
    let ids = AllocateProducerIdsRequest {
        node_id: three,
        broker_epoch: epoch,
    };
    let probe_of = |target, from| RaftProbeRequest { target, from };
    let probe = probe_of(one, three);
    // As a client, and as a broker that sends requests for another one.
    for mut peer in [RawClient::hello(address), target.peer(one, two)] {
        assert_refused(peer.call(&beat), ErrorCode::InvalidRequest);
        assert_refused(peer.call(&register), ErrorCode::InvalidRequest);
        assert_refused(peer.call(&alter), ErrorCode::InvalidRequest);
        assert_refused(peer.call(&ids), ErrorCode::InvalidRequest);
        assert_refused(peer.call(&probe), ErrorCode::InvalidRequest);
        // The connection stays usable.
        peer.call(&probe).unwrap_err();
    }
    // A probe for another node, which used to have this address.
    let misled = target.peer(one, three).call(&probe_of(two, three));
    assert_refused(misled, ErrorCode::NodeRefused);
    target.wind_up(topic, leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_heartbeats_and_registrations_with_a_wrong_epoch_node_id_or_directory_id_are_refused()
 {
    let target = Target::start().await;
    let two = NodeId::new(2);
    let (topic, leader, ..) = target.topic("t", 3);
    // Heartbeats of an earlier incarnation, and of incarnations that never existed.
    for epoch in [0, target.epochs[&two].get() - 1, u64::MAX] {
        let beat = heartbeat(two, BrokerEpoch::new(epoch));
        assert_refused(target.ask_as(two, &beat), ErrorCode::StaleBrokerEpoch);
    }
    let non_member = NodeId::new(99);
    let beat = heartbeat(non_member, BrokerEpoch::new(1));
    assert_refused(target.ask_as(non_member, &beat), ErrorCode::UnknownNode);
    // A registration with another data directory.
    let register = registration(two, DirectoryId::from_bytes([9; 16]));
    let message = assert_refused(target.ask_as(two, &register), ErrorCode::NodeRefused);
    assert!(message.contains("directory"), "{message}");
    let register = registration(non_member, DirectoryId::from_bytes([9; 16]));
    let refused = target.ask_as(non_member, &register).unwrap_err();
    assert!(refused.message.contains("not part of"), "{refused:?}");

    for broker in target.client().describe_cluster().brokers {
        let node = broker.node_id;
        assert_eq!(broker.broker_epoch, target.epochs[&node], "node {node}");
        assert!(!broker.fenced && !broker.shutting_down, "node {node}");
    }
    target.wind_up(topic, leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_or_duplicate_alter_partition_request_does_not_change_the_isr() {
    let target = Target::start().await;
    let (topic, leader, leader_epoch, replicas) = target.topic("t", 3);
    let propose = |of: NodeId, epoch: BrokerEpoch, change: &dyn Fn(&mut IsrProposal)| {
        let member = |node: &NodeId| IsrMember {
            node_id: *node,
            broker_epoch: target.epochs[node],
        };
        let mut proposal = IsrProposal {
            partition: ZERO,
            leader_epoch,
            partition_epoch: 0,
            isr: replicas.iter().map(member).collect(),
            recovered: false,
        };
        change(&mut proposal);
        let request = AlterPartitionRequest {
            node_id: of,
            broker_epoch: epoch,
            topics: vec![AlterPartitionTopic {
                topic_id: topic,
                partitions: vec![proposal],
            }],
        };
        let response = target.ask_as(of, &request)?;
        Ok::<IsrDecision, Refused>(response.topics[0].partitions[0].clone())
    };
    let own = target.epochs[&leader];
    let earlier = BrokerEpoch::new(own.get() - 1);
    let refused = propose(leader, earlier, &|_| {}).unwrap_err();
    assert_eq!(refused.code, ErrorCode::StaleBrokerEpoch, "{refused:?}");
    let follower = *replicas.iter().find(|node| **node != leader).unwrap();
    let not_leader = propose(follower, target.epochs[&follower], &|_| {}).unwrap();
    assert_eq!(not_leader.error, ErrorCode::InvalidRequest);
    let now = not_leader.partition_epoch;
    let by_leader = |change: &dyn Fn(&mut IsrProposal)| {
        let decision = propose(leader, own, &|proposal| {
            proposal.partition_epoch = now;
            change(proposal);
        });
        decision.unwrap()
    };
    let with_non_member = by_leader(&|proposal| proposal.isr[0].node_id = NodeId::new(99));
    assert_eq!(with_non_member.error, ErrorCode::InvalidRequest);
    let named_twice = by_leader(&|proposal| proposal.isr[1] = proposal.isr[0].clone());
    assert_eq!(named_twice.error, ErrorCode::InvalidRequest);
    let of_earlier_life = by_leader(&|proposal| proposal.isr[1].broker_epoch = BrokerEpoch::new(1));
    assert_eq!(of_earlier_life.error, ErrorCode::IneligibleReplica);
    assert_eq!(of_earlier_life.partition_epoch, now, "nothing has changed");

    // A proposal that is accepted, and then repeated many times, even after its leader has added the follower to the
    // ISR again.
    let without = |proposal: &mut IsrProposal| {
        proposal.isr.retain(|member| member.node_id != follower);
    };
    let taken = by_leader(&without);
    assert_eq!(taken.error, ErrorCode::None);
    assert_eq!(taken.partition_epoch, now + 1);
    let began = Instant::now();
    loop {
        let again = by_leader(&without);
        assert_eq!(again.error, ErrorCode::StalePartitionEpoch);
        if again.isr.len() == replicas.len() {
            break;
        }
        assert!(began.elapsed() < DEADLINE, "the follower is taken in again");
        target.append(topic, leader, "between");
    }
    target.append(topic, leader, "after");
    let values = target.values(topic, leader);
    assert_eq!(values.first().unwrap(), "before");
    assert_eq!(values.last().unwrap(), "after");
    target.cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_replica_fetches_are_refused_and_do_not_move_the_high_watermark() {
    let target = Target::start().await;
    let (topic, leader, leader_epoch, replicas) = target.topic("t", 2);
    let follower = *replicas.iter().find(|node| **node != leader).unwrap();
    let mut all = target.epochs.keys();
    let outsider = *all.find(|node| !replicas.contains(node)).unwrap();
    let as_replica = |node_id: NodeId| {
        Some(FetchReplica {
            node_id,
            broker_epoch: target.epochs[&node_id],
            session: None,
        })
    };
    let fetch = |node: NodeId, change: &dyn Fn(&mut FetchRequest)| -> FetchPartitionResult {
        let mut request = fetch_request(topic, ZERO, Offset::ZERO, 0);
        request.replica = as_replica(node);
        request.bytes_max = 1 << 20;
        let requested = &mut request.topics[0].partitions[0];
        requested.leader_epoch = Some(leader_epoch);
        requested.durable_end = Some(Offset::ZERO);
        requested.bytes_max = 1 << 20;
        change(&mut request);
        let mut peer = target.peer(leader, node);
        peer.call(&request).unwrap().topics[0].partitions.remove(0)
    };
    // A node that no longer has a replica, or never had one.
    let removed = fetch(outsider, &|_| {});
    assert_eq!(removed.error, ErrorCode::UnknownLeaderEpoch);
    assert!(removed.records.is_empty());
    let earlier = fetch(follower, &|request| {
        request.replica.as_mut().unwrap().broker_epoch = BrokerEpoch::new(1);
    });
    assert_eq!(earlier.error, ErrorCode::StaleBrokerEpoch);
    let of_future = fetch(follower, &|request| {
        request.topics[0].partitions[0].last_epoch = Some(LeaderEpoch::new(7777));
    });
    assert_eq!(of_future.error, ErrorCode::EpochAhead);
    let beyond = fetch(follower, &|request| {
        let requested = &mut request.topics[0].partitions[0];
        requested.offset = Offset::new(1 << 40);
        requested.durable_end = Some(Offset::MAX);
    });
    assert_eq!(beyond.error, ErrorCode::OffsetOutOfRange);
    // As a client, which has not identified itself as a broker.
    let mut client = RawClient::hello(target.address(leader));
    let mut stolen = fetch_request(topic, ZERO, Offset::ZERO, 0);
    (stolen.replica, stolen.bytes_max) = (as_replica(follower), 1);
    stolen.topics.clear();
    assert_refused(client.call(&stolen), ErrorCode::InvalidRequest);
    let (_, high_watermark) = client.fetch(topic, ZERO, Offset::ZERO).unwrap();
    assert_eq!(high_watermark, Offset::new(1));
    target.wind_up(topic, leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_impossible_replication_factor_or_min_isr_is_refused_with_the_reason() {
    let target = Target::start().await;
    let mut client = target.client();
    let (code, message) = create(&mut client, "none", Some(0), &[]);
    assert_eq!(code, ErrorCode::InvalidReplicationFactor);
    assert!(message.contains("at least"), "{message}");
    let (code, message) = create(&mut client, "many", Some(4), &[]);
    assert_eq!(code, ErrorCode::InvalidReplicationFactor);
    assert!(message.contains("4 brokers"), "{message}");
    assert!(message.contains("only 3"), "{message}");
    let three = ("min.insync.replicas", "3");
    let (code, message) = create(&mut client, "never", Some(2), &[three]);
    assert_eq!(code, ErrorCode::InvalidConfig);
    assert!(message.contains("2 replicas"), "{message}");

    let (topic, leader, ..) = target.topic("t", 2);
    let alter = alter_request("t", three.0, three.1);
    let altered = client.call(&alter).unwrap().topics.remove(0);
    assert_eq!(altered.error, ErrorCode::InvalidConfig);
    let message = altered.message.unwrap();
    assert!(message.contains("2 replicas"), "{message}");
    // The rejected requests must have had no effect.
    target.wind_up(topic, leader).await;
}

/// Invalid request bodies with wrong counts, for every API between brokers.
#[test]
fn malformed_inter_broker_requests_get_a_response_and_use_bounded_memory() {
    let (_dir, broker) = start_fresh(&[]);
    let id = broker.client().describe_cluster().cluster_id;
    let mut peer = RawClient::hello_as(broker.address(), NodeId::new(7), Some(id)).unwrap();
    let before = broker.anonymous_bytes();
    let mut noise = vec![0; 4 << 10];
    let mut seed = 0x9e37_79b9_7f4a_7c15u64;
    for byte in &mut noise {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        *byte = seed as u8;
    }
    let many = vec![0xff; 1 << 20];
    let mut counted = vec![0; 300];
    counted[20..28].fill(0x7f);
    for api in (40u16..=50).chain(60..=66) {
        for body in [&b""[..], &[0xff; 64], &[0; 300], &counted, &noise, &many] {
            peer.write_all(&bare_frame(api, body)).unwrap();
            let ((correlation, _), _) = peer.receive().unwrap();
            assert_eq!(correlation.get(), 77, "api {api}");
        }
    }
    let grown = broker.anonymous_bytes().saturating_sub(before);
    assert!(grown < 64 << 20, "garbage costs {grown} bytes");
    // A frame that ends in the middle.
    peer.write_all(&[0, 0, 1, 0, 0, 46]).unwrap();
    drop(peer);
    RawClient::hello(broker.address()).assert_served();
    broker.terminate();
}
