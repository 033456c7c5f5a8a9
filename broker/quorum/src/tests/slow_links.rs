//! Nodes whose links are slow or narrow.

use std::net::SocketAddr;
use std::time::Duration;

use highwater_protocol::messages::ConfigEntry;
use highwater_protocol::metadata_record::MetadataRecord;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::cluster::{Cluster, ELECTION_TIMEOUT, TIME_LIMIT, node, topic, until};

/// The properties of a link.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    round_trip: Duration,
    bytes_per_second: u32,
}

/// The round trip is longer than the time between two heartbeats.
const SLOW: Shape = Shape {
    round_trip: Duration::from_millis(ELECTION_TIMEOUT.as_millis() as u64 / 4),
    bytes_per_second: 1 << 20,
};

/// Returns an address whose connections reach `target` over such a link.
pub(super) async fn relay(target: SocketAddr, shape: Shape) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(target).await else {
                continue;
            };
            let [(from_near, to_near), (from_far, to_far)] = [near, far].map(|stream| {
                stream.set_nodelay(true).unwrap();
                stream.into_split()
            });
            tokio::spawn(forward(from_near, to_far, shape));
            tokio::spawn(forward(from_far, to_near, shape));
        }
    });
    address
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, shape: Shape) {
    let (queue, mut queued) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    tokio::spawn(async move {
        while let Some((arrival, bytes)) = queued.recv().await {
            sleep_until(arrival).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    let (mut buffer, mut busy_until) = (vec![0; 16 << 10], Instant::now());
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let transfer = Duration::from_secs(length as u64) / shape.bytes_per_second;
        busy_until = busy_until.max(Instant::now()) + transfer;
        let arrival = busy_until + shape.round_trip / 2;
        if queue.send((arrival, buffer[..length].to_vec())).is_err() {
            return;
        }
    }
}

/// Proposes a topic whose record has about this size to the only voter. Returns the index of the entry.
async fn propose_large(cluster: &Cluster, number: u32, kib: u32) -> u64 {
    let config = |key: u32| ConfigEntry {
        key: key.to_string(),
        value: "x".repeat(4 << 10),
    };
    let mut record = topic(number);
    let MetadataRecord::TopicCreated { configs, .. } = &mut record else {
        unreachable!("it is a topic")
    };
    *configs = (0..kib / 4).map(config).collect();
    let (leader, term) = cluster.leader().await;
    let records = [record];
    let proposed = cluster.quorum(leader).propose(term, &records).await;
    proposed.unwrap()
}

async fn confirmed_leader(cluster: &Cluster) -> u32 {
    let deadline = Instant::now() + TIME_LIMIT;
    loop {
        let (leader, _) = cluster.leader().await;
        match cluster.quorum(leader).confirm_leadership(TIME_LIMIT).await {
            Ok(()) => return leader,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_on_slow_links_commit_entries_and_elect_and_confirm_a_leader() {
    let mut cluster = Cluster::new();
    cluster.shape = Some(SLOW);
    cluster.form().await;
    for id in 2..=3 {
        cluster.join(id).await;
    }
    cluster.set_voters(1..=3).await;
    cluster.replicate(1..=3, 1).await;
    let leader = confirmed_leader(&cluster).await;
    cluster.stop(leader).await;
    let next = confirmed_leader(&cluster).await;
    // Responses of the last voter may still be on their way.
    cluster.stop(6 - leader - next).await;
    let confirmed = cluster.quorum(next).confirm_leadership(TIME_LIMIT).await;
    assert!(confirmed.is_err(), "they were sent before the question");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_catches_up_over_a_narrow_link() {
    let mut cluster = Cluster::new();
    cluster.shape = Some(SLOW);
    cluster.form().await;
    for number in 0..32 {
        propose_large(&cluster, number, 16).await;
    }
    // An entry is never split. This one takes longer than an election timeout.
    propose_large(&cluster, 32, 640).await;
    cluster.join(2).await;
    cluster.all_have([2], 32).await;
    assert_eq!(cluster.quorum(2).applied().image.topics().len(), 33);
    assert!(cluster.quorum(2).log.purged().is_none(), "no snapshot");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_node_receives_a_large_raft_snapshot_over_a_slow_network() {
    let mut cluster = Cluster::new();
    (cluster.shape, cluster.snapshot_entries) = (Some(SLOW), 20);
    cluster.form().await;
    // More than the largest part.
    propose_large(&cluster, 0, 1100).await;
    cluster.propose_each(1..30).await;
    let is_purged = || {
        cluster
            .quorum(1)
            .log
            .purged()
            .is_some_and(|id| id.index > 10)
    };
    until("the log was purged after a snapshot", is_purged).await;
    cluster.join(2).await;
    cluster.all_have([2], 29).await;
    let images = [1, 2].map(|id| cluster.quorum(id).applied().image.snapshot());
    assert!(images[0] == images[1], "the images differ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_still_gets_heartbeats_while_its_append_response_is_overdue() {
    let mut cluster = Cluster::of(1).await;
    cluster.join(2).await;
    cluster.replicate([2], 0).await;
    cluster.withhold_acknowledgements(2);
    // The time limit of this entry is longer than the test waits.
    let index = propose_large(&cluster, 1, 1100).await;
    let follower = cluster.quorum(2);
    let is_stored = || follower.log.last_id().is_some_and(|id| id.index == index);
    until("the entry is stored", is_stored).await;
    sleep(ELECTION_TIMEOUT).await;
    let has_contact = || {
        follower
            .leader_contact
            .within(ELECTION_TIMEOUT / 2)
            .is_some()
    };
    until("the node hears from its leader again", has_contact).await;
    assert!(cluster.quorum(1).stored_index(node(2)) < index);
}
