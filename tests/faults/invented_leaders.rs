//! An attacker sends votes, entries and snapshots of the metadata quorum in the names of its voters. While there is a
//! leader, it keeps its term, and clients notice nothing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_protocol::api::Request;
use highwater_protocol::ids::{ClusterId, NodeId};
use highwater_protocol::messages::{
    RaftAppendRequest, RaftBallot, RaftEntry, RaftEntryKind, RaftLogId, RaftMembership, RaftNode,
    RaftSnapshotRequest, RaftVoteRequest, RaftVoters,
};
use highwater_tests::cluster_process::ClusterProcess;
use highwater_tests::embedded::create_replicated;
use highwater_tests::raw::{RawClient, Refused};
use highwater_tests::scene::{Plan, Scene};

/// Long enough that the leader does not lose contact on a busy machine.
const SETTINGS: &[&str] = &["cluster.election.timeout=3s", "leader.balance.interval=7d"];

const ATTACK: Duration = Duration::from_secs(10);

/// A node that does not exist.
const NOBODY: u32 = 99;

/// The metadata quorum as a client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Led {
    by: NodeId,
    term: u64,
    last_index: u64,
}

async fn led(scene: &Scene) -> Led {
    let quorum = scene.health.client().admin().describe_quorum().await;
    let quorum = quorum.unwrap();
    Led {
        by: quorum.leader_id,
        term: quorum.term,
        last_index: quorum.last_index,
    }
}

/// Sends messages to one broker in the name of a node, until it is stopped.
struct Attacker {
    broker: SocketAddr,
    target: NodeId,
    name: NodeId,
    cluster: ClusterId,
    led: Led,
    stop: Arc<AtomicBool>,
    rejected: Arc<AtomicUsize>,
}

impl Attacker {
    fn run(self) {
        let mut later = 0;
        while !self.stop.load(Ordering::Acquire) {
            later += 1;
            let ballot = |committed| RaftBallot {
                term: self.led.term + later,
                node: self.name,
                committed,
            };
            let log_id = |term, node, index| RaftLogId { term, node, index };
            let previous = log_id(self.led.term, self.led.by, self.led.last_index + 1000);
            let last = log_id(self.led.term + later, self.name, previous.index + 1);
            let vote = self.send(&RaftVoteRequest {
                target: self.target,
                ballot: ballot(false),
                last: Some(last.clone()),
            });
            assert!(!vote.is_ok_and(|vote| vote.granted), "it got a vote");
            let entry = RaftEntry {
                id: last.clone(),
                kind: RaftEntryKind::Blank,
                body: Bytes::new(),
            };
            for entries in [Vec::new(), vec![entry]] {
                self.assert_rejected(&RaftAppendRequest {
                    target: self.target,
                    ballot: ballot(true),
                    previous: Some(previous.clone()),
                    entries,
                    commit: Some(last.clone()),
                });
            }
            let voters = vec![self.name];
            self.assert_rejected(&RaftSnapshotRequest {
                target: self.target,
                ballot: ballot(true),
                snapshot_id: "s".to_owned(),
                last: Some(last.clone()),
                membership_id: None,
                membership: RaftMembership {
                    configs: vec![RaftVoters { voters }],
                    nodes: vec![RaftNode {
                        node_id: self.name,
                        host: "127.0.0.1".to_owned(),
                        port: 1,
                    }],
                },
                offset: 0,
                data: Bytes::from(vec![0; 64 << 10]),
                done: true,
            });
        }
    }

    /// On a new connection, because nodes may have many.
    fn send<R: Request>(&self, request: &R) -> Result<R::Response, Refused> {
        RawClient::hello_as(self.broker, self.name, Some(self.cluster))?.call(request)
    }

    fn assert_rejected<R: Request<Response: std::fmt::Debug>>(&self, request: &R) {
        self.send(request).unwrap_err();
        self.rejected.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_raft_messages_do_not_depose_the_controller() {
    let plan = Plan::new(3, &[("durability", "synced")]);
    let mut scene = Scene::set_up(ClusterProcess::start(3, SETTINGS), plan).await;
    let described = RawClient::hello(scene.cluster.address(0)).describe_cluster();
    let cluster = described.cluster_id;
    let before = led(&scene).await;
    let memory = |scene: &Scene| {
        let brokers = (0..3).map(|index| scene.cluster.broker(index));
        let bytes = brokers.map(|broker| broker.anonymous_bytes().unwrap());
        bytes.sum::<u64>()
    };
    let descriptors = |scene: &Scene| {
        let pids = (0..3).map(|index| scene.cluster.broker(index).pid());
        let open = pids.map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap());
        open.map(Iterator::count).sum::<usize>()
    };
    let (memory_before, descriptors_before) = (memory(&scene), descriptors(&scene));
    let _ = scene.load.take_gap_ms_max();

    let stop = Arc::new(AtomicBool::new(false));
    let rejected = Arc::new(AtomicUsize::new(0));
    let names = [1, 2, 3, NOBODY];
    let pairs = (1..=3).flat_map(|target| names.map(|name| (target, name)));
    let mut attackers = Vec::new();
    for (target, name) in pairs.filter(|(target, name)| target != name) {
        let attacker = Attacker {
            broker: scene.cluster.address(target as usize - 1),
            target: NodeId::new(target),
            name: NodeId::new(name),
            cluster,
            led: before,
            stop: Arc::clone(&stop),
            rejected: Arc::clone(&rejected),
        };
        attackers.push(std::thread::spawn(move || attacker.run()));
    }
    let began = Instant::now();
    let mut topics = 0;
    while began.elapsed() < ATTACK {
        // The controller still decides.
        create_replicated(scene.health.client(), &format!("during-{topics}"), 1).await;
        topics += 1;
        let now = led(&scene).await;
        assert_eq!((now.by, now.term), (before.by, before.term));
        scene.progress(20).await;
    }
    let grown = memory(&scene).saturating_sub(memory_before);
    let opened = descriptors(&scene).saturating_sub(descriptors_before);
    stop.store(true, Ordering::Release);
    for attacker in attackers {
        attacker.join().unwrap();
    }
    let pause = scene.load.take_gap_ms_max();
    let rejected = rejected.load(Ordering::Relaxed);
    println!(
        "{rejected} messages rejected, {topics} topics created, longest pause {pause} ms, {grown} bytes and {opened} \
         descriptors more"
    );
    assert!(rejected > 100, "{rejected} messages");
    assert!(pause < 5000, "{pause} ms without an acknowledgement");
    assert!(grown < 150 << 20, "the brokers use {grown} bytes more");
    assert!(opened < 500, "the brokers have {opened} more files open");

    for _ in 0..2 {
        for broker in 0..3 {
            tokio::task::block_in_place(|| scene.cluster.terminate(broker));
        }
        tokio::task::block_in_place(|| scene.cluster.restart_all());
        scene.progress(20).await;
    }
    scene.wind_up().await;
}
