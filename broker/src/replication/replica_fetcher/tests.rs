#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::BrokerConfig;
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset, Timestamp};
use highwater_protocol::messages::{Acks, FetchRequest, FetchResponse};
use highwater_replica::api_error::ApiError;
use highwater_replica::following::Standing;
use highwater_replica::partition::Acknowledgement;
use highwater_replica::test_replica::{Replica, batch, broker_epoch, key, wait_for};
use highwater_storage::Durability;
use highwater_transport::{CallFault, RequestError};
use parking_lot::Mutex;

use super::{FetchCall, FetcherDeps, Following, ReplicaFetchers};
use crate::cluster::lease;
use crate::resources::clock::Clock;
use crate::resources::disk_space::DiskSpace;

/// Longer than any test may take: a test that waits for the end of a long poll fails.
const LONG_POLL: Duration = Duration::from_secs(60);

/// A network of brokers that can be cut.
#[derive(Default)]
struct Network {
    replicas: Mutex<BTreeMap<NodeId, Arc<Replica>>>,
    is_cut: AtomicBool,
    refuses: AtomicBool,
    fetches: AtomicUsize,
    /// New long polls get no response.
    holds_polls: AtomicBool,
    /// Requests that name the partition [`key`] get no response.
    holds_first_partition: AtomicBool,
    /// Each request without a response owns a clone until the follower cancels it.
    held_polls: Arc<()>,
}

impl Network {
    fn call(self: &Arc<Self>) -> FetchCall {
        let network = Arc::clone(self);
        Arc::new(move |node, request, _| {
            let network = Arc::clone(&network);
            Box::pin(async move { network.fetch(node, request).await })
        })
    }

    async fn fetch(
        &self,
        node: NodeId,
        request: FetchRequest,
    ) -> Result<FetchResponse, RequestError> {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        let leader = self.replicas.lock().get(&node).map(Arc::clone);
        let (Some(leader), false) = (leader, self.is_cut.load(Ordering::Acquire)) else {
            return Err(RequestError::of_call(
                node.to_string().into(),
                Api::Fetch,
                CallFault::TimedOut(Duration::ZERO),
            ));
        };
        let long_poll = Duration::from_millis(request.wait_ms_max.into());
        let has_first_partition = names_first_partition(&request);
        if (!long_poll.is_zero() && self.holds_polls.load(Ordering::Acquire))
            || (has_first_partition && self.holds_first_partition.load(Ordering::Acquire))
        {
            let _held = Arc::clone(&self.held_polls);
            return std::future::pending().await;
        }
        let began = Instant::now();
        let fetch = leader.fetches().begin(request, lease::now());
        let refused = |ApiError { code, message }| RequestError::Refused { code, message };
        let mut fetch = fetch.map_err(refused)?;
        while !fetch.is_enough() && began.elapsed() < long_poll {
            tokio::time::sleep(Duration::from_millis(1)).await;
            fetch.look_again(&leader.fetches());
        }
        fetch.bring_in();
        let mut topics = fetch.finish(leader.fetches().sessions).topics;
        if self.refuses.load(Ordering::Acquire) {
            // Within a session, a response has only the partitions with news.
            for result in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                result.error = ErrorCode::NotLeader;
            }
        }
        Ok(FetchResponse {
            throttle_ms: 0,
            topics,
            redirects: Vec::new(),
            session_id: None,
        })
    }
}

fn names_first_partition(request: &FetchRequest) -> bool {
    let mut requested = request.topics.iter().flat_map(|topic| &topic.partitions);
    requested.any(|one| one.partition == key().1)
}

struct Follower {
    replica: Arc<Replica>,
    following: Arc<Following>,
    disk: Arc<DiskSpace>,
    fetchers: ReplicaFetchers,
}

impl Follower {
    fn start(replica: &Arc<Replica>, network: &Arc<Network>) -> Self {
        Self::with_cores(2, replica, network)
    }

    fn with_cores(cores: usize, replica: &Arc<Replica>, network: &Arc<Network>) -> Self {
        let mut replication = BrokerConfig::default().replication;
        replication.fetch_wait_max = LONG_POLL;
        let following = Arc::new(Following::default());
        let disk = Arc::<DiskSpace>::default();
        let node = replica.node;
        let deps = FetcherDeps {
            node,
            broker_epoch: Arc::new(move || Some(broker_epoch(node))),
            image: Arc::new(Arc::<ClusterImage>::default),
            following: Arc::clone(&following),
            engine: Arc::clone(&replica.engine),
            clock: Arc::new(Clock::default()),
            counters: Arc::default(),
            disk: Arc::clone(&disk),
            replication,
            cores,
        };
        let fetchers = ReplicaFetchers::start(deps, |_| network.call()).unwrap();
        Self {
            replica: Arc::clone(replica),
            following,
            disk,
            fetchers,
        }
    }

    fn follow(&self, leader: &Replica, epoch: u32) {
        self.follow_as(Standing::InSync, leader, epoch);
    }

    fn follow_as(&self, standing: Standing, leader: &Replica, epoch: u32) {
        self.replica.follow(leader, epoch, false);
        let partition = Arc::clone(&self.replica.partition);
        self.following.follow(leader.node, partition, standing);
    }
}

fn replicas(durability: Durability) -> (Arc<Network>, [Arc<Replica>; 3]) {
    let network = Arc::new(Network::default());
    let all = [1, 2, 3].map(|node| Arc::new(Replica::new(node, durability).with_clock(lease::now)));
    for replica in &all {
        let mut known = network.replicas.lock();
        known.insert(replica.node, Arc::clone(replica));
    }
    (network, all)
}

fn at(offset: u64) -> Offset {
    Offset::new(offset)
}

#[test]
fn an_fsynced_acks_all_write_does_not_wait_for_the_followers_long_poll_to_expire() {
    let (network, [a, b, _c]) = replicas(Durability::Synced);
    a.lead(1, &[1, 2], 2);
    let follower = Follower::start(&b, &network);
    follower.follow(&a, 1);
    for n in 1..=20 {
        let appended = a.append(1, "x", Acks::All).unwrap();
        wait_for("the acknowledgement", || {
            a.partition.acknowledgement(appended.epoch, appended.ack) == Acknowledgement::Done
        });
        assert_eq!(a.partition.high_watermark(), at(n));
    }
    assert_eq!(a.bytes(), b.bytes());
    follower.fetchers.shutdown();
}

#[test]
fn an_acknowledgement_does_not_wait_for_the_backlog_of_another_partition() {
    let (network, [a, b, _c]) = replicas(Durability::Synced);
    a.lead(1, &[1], 1);
    a.append(3, "backlog", Acks::All).unwrap();
    network.holds_first_partition.store(true, Ordering::Release);
    let follower = Follower::start(&b, &network);
    follower.follow_as(Standing::Behind, &a, 1);
    let is_held = || Arc::strong_count(&network.held_polls) > 1;
    wait_for("the backlog is requested", is_held);

    let [led, followed] = a.lead_another(1, &b);
    follower
        .following
        .follow(a.node, followed, Standing::InSync);
    for _ in 0..20 {
        let appended = led
            .append_as_leader(&batch(1, "x"), Acks::All, Timestamp::from_millis(5))
            .unwrap();
        wait_for("the acknowledgement", || {
            led.acknowledgement(appended.epoch, appended.ack) == Acknowledgement::Done
        });
    }
    assert_eq!(led.high_watermark(), at(20));
    wait_for("the backlog is still requested", is_held);
    assert_eq!(b.log().end(), at(0));
    follower.fetchers.shutdown();
}

#[test]
fn a_replica_that_has_caught_up_takes_part_in_commits_before_the_metadata_has_it_in_the_isr() {
    let (network, [a, b, _c]) = replicas(Durability::Synced);
    a.lead(1, &[1], 1);
    // A response has capacity for only one of these.
    let value = "x".repeat(600_000);
    for _ in 0..3 {
        a.append(1, &value, Acks::All).unwrap();
    }
    wait_for("it is committed", || a.partition.high_watermark() == at(3));
    let follower = Follower::start(&b, &network);
    follower.follow_as(Standing::Behind, &a, 1);
    wait_for("the proposal", || a.partition.take_proposal().is_some());
    assert_eq!(b.log().durable_end(), at(3));

    for n in 4..=20 {
        let appended = a.append(1, "x", Acks::All).unwrap();
        wait_for("the acknowledgement", || {
            a.partition.acknowledgement(appended.epoch, appended.ack) == Acknowledgement::Done
        });
        assert_eq!(b.log().durable_end(), at(n));
    }
    assert!(!b.log().is_catching_up());
    follower.fetchers.shutdown();
}

#[test]
fn large_responses_for_many_partitions_are_replicated_and_committed_with_any_number_of_cores() {
    for cores in [1, 4, 32] {
        let (network, [a, b, _c]) = replicas(Durability::Synced);
        let pairs = [1, 2, 3, 4, 5, 6].map(|number| a.lead_another(number, &b));
        for (led, tag) in pairs.iter().map(|pair| &pair[0]).zip('a'..='f') {
            // A response has 1 MiB, so each has two or three partitions, and leaves out others.
            let records = batch(1, &tag.to_string().repeat(300_000));
            for _ in 0..2 {
                led.append_as_leader(&records, Acks::All, Timestamp::from_millis(5))
                    .unwrap();
            }
        }
        let follower = Follower::with_cores(cores, &b, &network);
        for [_, followed] in &pairs {
            follower
                .following
                .follow(a.node, Arc::clone(followed), Standing::InSync);
        }
        for [led, followed] in &pairs {
            wait_for("it is committed", || led.high_watermark() == at(2));
            assert_eq!(followed.log().durable_end(), at(2));
            let [original, copy] =
                [led, followed].map(|one| one.log().read(at(0), at(2), usize::MAX).unwrap());
            assert!(original.records == copy.records, "{cores} cores");
        }
        follower.fetchers.shutdown();
    }
}

#[test]
fn after_a_failover_replicas_follow_the_new_leader_and_drop_uncommitted_records() {
    let (network, [a, b, c]) = replicas(Durability::Replicated);
    a.lead(1, &[1, 2, 3], 2);
    let [of_a, of_b, of_c] = [&a, &b, &c].map(|replica| Follower::start(replica, &network));
    of_b.follow(&a, 1);
    of_c.follow(&a, 1);
    a.append(3, "kept", Acks::All).unwrap();
    wait_for("it is committed", || a.partition.high_watermark() == at(3));

    network.is_cut.store(true, Ordering::Release);
    of_b.following.unfollow(key());
    b.lead(2, &[2, 3], 2);
    a.append(5, "lost", Acks::Leader).unwrap();
    of_a.follow(&b, 2);
    of_c.follow(&b, 2);
    network.is_cut.store(false, Ordering::Release);
    let appended = b.append(2, "new", Acks::All).unwrap();
    wait_for("both follow the new leader", || {
        a.bytes() == b.bytes() && c.bytes() == b.bytes()
    });
    wait_for("the acknowledgement", || {
        b.partition.acknowledgement(appended.epoch, appended.ack) == Acknowledgement::Done
    });
    assert_eq!(b.epochs(), [1, 2]);
    for follower in [of_a, of_b, of_c] {
        follower.fetchers.shutdown();
    }
}

#[test]
fn a_follower_retries_fetches_until_the_leader_stops_refusing_them() {
    let (network, [a, b, _c]) = replicas(Durability::Replicated);
    a.lead(1, &[1, 2], 1);
    a.append(1, "x", Acks::Leader).unwrap();
    network.refuses.store(true, Ordering::Release);
    let follower = Follower::start(&b, &network);
    follower.follow(&a, 1);
    wait_for("a few errors", || {
        network.fetches.load(Ordering::Relaxed) >= 4
    });
    assert_eq!(b.log().end(), at(0));
    network.refuses.store(false, Ordering::Release);
    wait_for("the record", || b.log().end() == at(1));
    follower.fetchers.shutdown();
}

#[test]
fn unfollow_cancels_the_waiting_fetch_and_leaves_nothing_to_fetch() {
    let (network, [a, b, _c]) = replicas(Durability::Replicated);
    a.lead(1, &[1, 2], 1);
    let follower = Follower::start(&b, &network);
    follower.follow(&a, 1);
    a.append(1, "x", Acks::Leader).unwrap();
    wait_for("the record", || b.log().end() == at(1));
    network.holds_polls.store(true, Ordering::Release);
    // This ends a long poll that began earlier.
    a.append(1, "y", Acks::Leader).unwrap();
    let is_polling = || Arc::strong_count(&network.held_polls) > 1;
    wait_for("a fetch waits", is_polling);

    follower.following.unfollow(key());
    wait_for("the fetch is cancelled", || !is_polling());
    assert_eq!(follower.following.sources()[0].partition_count(), 0);
    follower.fetchers.shutdown();
}

#[test]
fn shutdown_cancels_the_waiting_fetch_and_ends_all_fetching() {
    let (network, [a, b, _c]) = replicas(Durability::Replicated);
    a.lead(1, &[1, 2], 1);
    network.holds_polls.store(true, Ordering::Release);
    let follower = Follower::start(&b, &network);
    follower.follow(&a, 1);
    wait_for("a fetch waits", || {
        Arc::strong_count(&network.held_polls) > 1
    });

    follower.fetchers.shutdown();
    // Every fetch, and everything that could begin one, owns a clone of the network.
    wait_for("nothing can fetch", || Arc::strong_count(&network) == 1);
}

/// A disk that followers fill to its last byte has no space for the files that the next start writes.
#[test]
fn a_follower_with_an_almost_full_disk_takes_no_records_until_there_is_space() {
    let (network, [a, b, _c]) = replicas(Durability::Replicated);
    a.lead(1, &[1, 2], 1);
    let follower = Follower::start(&b, &network);
    follower.disk.note(100, 1000, 1000);
    follower.follow(&a, 1);
    a.append(1, "x", Acks::Leader).unwrap();
    let fetches = || network.fetches.load(Ordering::Relaxed);
    let wait_for_fetches = |what| {
        let before = fetches();
        wait_for(what, || fetches() >= before + 4);
    };
    wait_for_fetches("the follower still reports");
    assert_eq!(b.log().end(), at(0));
    follower.disk.note(900, 1000, 1000);
    wait_for("the record", || b.log().end() == at(1));
    follower.disk.note(100, 1000, 1000);
    // A fetch that already waits at the leader may still bring this record.
    a.append(1, "y", Acks::Leader).unwrap();
    wait_for_fetches("the session is over");
    let end = b.log().end();
    a.append(1, "z", Acks::Leader).unwrap();
    wait_for_fetches("the follower still reports");
    assert_eq!(b.log().end(), end);
    follower.disk.note(900, 1000, 1000);
    wait_for("the last record", || b.log().end() == at(3));
    assert_eq!(a.bytes(), b.bytes());
    follower.fetchers.shutdown();
}
