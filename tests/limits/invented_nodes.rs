//! An attacker joins nodes that do not exist, and sends requests in their names. They get neither
//! votes in the metadata quorum nor replicas, because they have never stored metadata.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::{Duration, Instant};

use highwater_broker::EmbeddedCluster;
use highwater_client::{Client, NewTopic};
use highwater_cluster::controller::nodes::NEWCOMERS_MAX;
use highwater_config::BrokerConfig;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, DirectoryId, NodeId};
use highwater_protocol::messages::DescribeQuorumRequest;
use highwater_rig::Launch;
use highwater_tests::broker_process::{BrokerProcess, binary};
use highwater_tests::embedded::assert_fails;
use highwater_tests::raw::{RawClient, Refused, assert_refused};
use highwater_tests::requests::{heartbeat_request, join_request, register_request};
use highwater_tests::waiting::{DEADLINE, retry};
use highwater_tests::workload::Workload;
use tokio::time::timeout;

const SESSION: Duration = Duration::from_millis(1500);

fn quick(_: usize, config: &mut BrokerConfig) {
    config.cluster.heartbeat_interval = Duration::from_millis(100);
    config.cluster.session_timeout = SESSION;
    config.cluster.election_timeout = Duration::from_millis(500);
    config.healing.disk_percent_max = 100;
}

async fn restart_with_session(cluster: &mut EmbeddedCluster, session: Duration) {
    let broker = cluster.broker_mut(0);
    broker.configure(|config| config.cluster.session_timeout = session);
    broker.restart().await.unwrap();
}

/// A node that exists only in messages.
struct Invented {
    node: NodeId,
    directory: DirectoryId,
    connection: RawClient,
}

impl Invented {
    fn join(broker: SocketAddr) -> Result<Self, Refused> {
        let directory = DirectoryId::random();
        let joined = RawClient::hello(broker).call(&join_request(directory, None, 1))?;
        let connection = RawClient::hello_as(broker, joined.node_id, Some(joined.cluster_id));
        Ok(Self {
            node: joined.node_id,
            directory,
            connection: connection.unwrap(),
        })
    }

    /// The node has stored no metadata, so it cannot register, and its heartbeats, which claim to
    /// have all metadata, are ignored.
    fn assert_rejected(&mut self) {
        let registration = register_request(self.node, self.directory, 1);
        assert_refused(self.connection.call(&registration), ErrorCode::Busy);
        let beat = heartbeat_request(self.node, BrokerEpoch::ZERO);
        self.connection.call(&beat).unwrap_err();
    }
}

/// One broker is the whole quorum, so two more votes would be the majority.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fake_nodes_that_request_to_join_do_not_become_voters_or_get_replicas() {
    let mut cluster = EmbeddedCluster::start_with(1, quick).await.unwrap();
    let client = Client::connect(&cluster.addresses()[0]).await.unwrap();
    let admin = client.admin();
    let topic = |name: &str| NewTopic::new(name).partitions(4).replicas(1);
    admin.create_topic(topic("before")).await.unwrap();
    let load = Workload::start(cluster.addresses(), "before", 4, 2).await;
    let address = cluster.broker(0).address();
    let mut invented: Vec<_> = (0..2).map(|_| Invented::join(address).unwrap()).collect();

    // Far longer than a real node needs to get a vote.
    let began = Instant::now();
    while began.elapsed() < SESSION * 2 {
        invented.iter_mut().for_each(Invented::assert_rejected);
        let quorum = RawClient::hello(address).call(&DescribeQuorumRequest { reserved: false });
        let voters = quorum.unwrap().members;
        assert_eq!(voters.iter().filter(|member| member.voter).count(), 1);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    admin.create_topic(topic("after")).await.unwrap();
    let described = admin.describe_topic("after").await.unwrap();
    let holders = described.partitions.iter().flat_map(|one| &one.replicas);
    assert!(holders.into_iter().all(|node| *node == NodeId::new(1)));
    load.progress(100, DEADLINE).await;

    for _ in 0..2 {
        cluster.stop(0).await.unwrap();
        cluster.restart(0).await.unwrap();
        load.progress(100, DEADLINE).await;
    }
    let outcome = load.stop().await;
    outcome.check(cluster.addresses()).await;

    // An administrator cannot give it a vote either, because the vote could be missing permanently.
    let refused = admin.alter_voters(&[invented[0].node], &[]).await;
    assert_fails(refused, &["not active"]);

    // The number of such nodes is limited. Each can be displaced after a session, so the session must outlast all these joins.
    restart_with_session(&mut cluster, 10 * DEADLINE).await;
    for _ in invented.len()..NEWCOMERS_MAX {
        Invented::join(address).unwrap();
    }
    assert_refused(Invented::join(address).map(drop), ErrorCode::Busy);

    // The limit does not keep a real node out.
    restart_with_session(&mut cluster, SESSION).await;
    let added = cluster.add(|config| {
        quick(0, config);
        config.node_id = None;
    });
    let added = timeout(DEADLINE, added).await;
    added.expect("a real node joins").unwrap();

    // The first of them was displaced. Its id is free for a node that is configured with it.
    let claim = || join_request(DirectoryId::random(), Some(invented[0].node), 1);
    retry("its id is free", || {
        let response = RawClient::hello(address).call(&claim());
        response.inspect_err(|refused| assert_eq!(refused.code, ErrorCode::Busy, "{refused:?}"))
    });
    cluster.shutdown().await.unwrap();
}

/// A real node that stores no metadata after it has joined is displaced, too. It joins again under its id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_broker_evicted_by_a_flood_of_fake_join_requests_can_rejoin_with_its_node_id() {
    let cluster = EmbeddedCluster::start_with(1, quick).await.unwrap();
    let address = cluster.broker(0).address();
    let seeds = format!("cluster.seeds={address}");
    let dir = tempfile::tempdir().unwrap();
    // The controller does not reach it at this address.
    let settings = [seeds.as_str(), "advertised.listen=127.0.0.1:1"];
    let launch = Launch::new(binary(), "127.0.0.1:0", dir.path()).settings(settings);
    let mut unreachable = launch.command().stdout(Stdio::null()).spawn().unwrap();
    let began = Instant::now();
    while !dir.path().join("identity").exists() {
        assert!(began.elapsed() < DEADLINE, "it does not join");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    unreachable.kill().unwrap();
    unreachable.wait().unwrap();

    // It has been known for the longest time, so it is displaced by the last of them.
    for _ in 0..NEWCOMERS_MAX {
        while let Err(refused) = Invented::join(address) {
            assert_eq!(refused.code, ErrorCode::Busy, "{refused:?}");
            assert!(began.elapsed() < DEADLINE, "{refused:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    let seeds = [seeds.as_str()];
    let joined = tokio::task::block_in_place(|| BrokerProcess::start(dir.path(), &seeds));
    let client = Client::connect(joined.address().to_string()).await.unwrap();
    let described = client.admin().describe_cluster().await.unwrap();
    let brokers = described.brokers.iter().map(|broker| broker.node_id);
    assert!(brokers.into_iter().any(|node| node == NodeId::new(2)));
    tokio::task::block_in_place(|| joined.terminate());
    cluster.shutdown().await.unwrap();
}
