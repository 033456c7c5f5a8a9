//! Workers and brokers that fail.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, ErrorCode, Offset, PartitionId};
use highwater_config::BrokerConfig;
use highwater_protocol::codec::Reserved;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::messages::{self as m, Verdict};
use highwater_tests::embedded::{kill_and_restart, start_quick_cluster};
use highwater_tests::health::Health;
use highwater_tests::raw::RawClient;
use highwater_tests::waiting::{DEADLINE, retry};

use super::{
    QUEUE, Scene, TOPIC, accept, assert_idle, next, record, soon, start, start_with, take,
};

/// Leases the records of a partition on a connection of its own.
async fn lease(
    broker: &EmbeddedBroker,
    scene: &Scene,
    partition: u32,
) -> (RawClient, m::LeasedPartition) {
    let topic_id = scene.admin.describe_topic(TOPIC).await.unwrap().topic_id;
    let request = m::LeaseRequest {
        queue: QUEUE.into(),
        member_id: "raw".into(),
        wait_ms_max: 1000,
        records_max: 100,
        bytes_max: u32::MAX,
        partitions: vec![TopicPartition {
            topic_id,
            partition: PartitionId::new(partition),
        }],
        reserved: Reserved,
    };
    let mut raw = RawClient::hello(broker.address());
    let leased = retry("records are leased", || {
        let leased = raw.call(&request).unwrap().partitions.pop();
        leased.filter(|one| !one.leases.is_empty()).ok_or(())
    });
    (raw, leased)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_worker_disconnects_jobs_on_their_last_attempt_are_delivered_one_at_a_time() {
    let (broker, scene) = start(&[("lease", "1h"), ("attempts", "2")]).await;
    scene.admin.add_partitions(TOPIC, 2).await.unwrap();
    scene
        .send([0, 0, 1].map(|at| record("a").partition(PartitionId::new(at))))
        .await;
    for partition in 0..2 {
        drop(lease(&broker, &scene, partition).await);
    }
    let jobs = &mut scene.worker(10).await;
    for _ in 0..3 {
        let job = take(jobs, "a", 2).await;
        assert_idle(jobs, 100).await;
        job.accept().await.unwrap();
    }
    assert_eq!(scene.drained().await.counts.dead_total, 0);
}

/// A broker that soon closes idle connections, and a queue with one job that has one attempt.
async fn with_short_idle_timeout(lease: &str) -> (EmbeddedBroker, Scene) {
    let change = |config: &mut BrokerConfig| {
        config.network.idle_timeout = Duration::from_secs(3);
        config.network.handshake_timeout = Duration::from_secs(3);
    };
    let (broker, scene) = start_with(change, &[], &[("lease", lease), ("attempts", "1")]).await;
    scene.write(&["a"]).await;
    (broker, scene)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_connection_stays_open_until_its_leases_are_settled() {
    let (broker, scene) = with_short_idle_timeout("1h").await;
    let (mut raw, leased) = lease(&broker, &scene, 0).await;
    // Twice, because each connection looks at the time at its own moments.
    for _ in 0..2 {
        RawClient::hello(broker.address()).until_closed();
    }
    let request = m::SettleRequest {
        queue: QUEUE.into(),
        member_id: "raw".into(),
        partitions: vec![m::SettlePartition {
            at: leased.at,
            token: Some(leased.token),
            settlements: vec![m::Settlement {
                lease: leased.leases[0].clone(),
                verdict: Verdict::Accept,
                after_ms: None,
                reason: None,
            }],
        }],
        leaving: None,
    };
    let settled = raw.call(&request).unwrap().partitions.remove(0);
    assert_eq!((settled.error, settled.lost.len()), (ErrorCode::None, 0));
    raw.until_closed();
    assert_eq!(scene.drained().await.counts.dead_total, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_connection_is_closed_once_its_leases_have_expired() {
    let (broker, scene) = with_short_idle_timeout("6s").await;
    let (mut raw, _) = lease(&broker, &scene, 0).await;
    raw.until_closed();
    scene.until(|view| view.counts.dead_total == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_acknowledgements_are_refused_and_leave_the_jobs_unchanged() {
    let (broker, scene) = start(&[]).await;
    scene.write(&["a", "b", "c"]).await;
    let (mut raw, leased) = lease(&broker, &scene, 0).await;
    let one = |first, last, verdict| m::Settlement {
        lease: m::LeasedRange {
            first: Offset::new(first),
            last: Offset::new(last),
            ..leased.leases[0]
        },
        verdict,
        after_ms: None,
        reason: None,
    };
    let done = |first, last| one(first, last, Verdict::Accept);
    let (token, invalid) = (Some(leased.token), ErrorCode::InvalidRequest);
    let everything = m::SettlePartition {
        at: leased.at,
        token,
        settlements: vec![done(0, Offset::MAX.get())],
    };
    let repeated = m::SettleRequest {
        queue: QUEUE.into(),
        member_id: "raw".into(),
        partitions: vec![everything; 100],
        leaving: None,
    };
    let refused = format!("{:?}", raw.call(&repeated));
    assert!(refused.contains("repeats partitions"), "{refused}");
    for (token, settlements, code) in [
        (token, vec![done(0, 1), done(1, 2)], invalid),
        (token, vec![done(2, 2), done(0, 0)], invalid),
        (token, vec![done(0, 0), done(2, 1)], invalid),
        (
            token,
            vec![done(0, 0), one(1, 1, Verdict::Redrive)],
            invalid,
        ),
        (None, vec![done(0, Offset::MAX.get())], ErrorCode::LeaseLost),
        (Some(0), vec![done(0, 2)], ErrorCode::LeaseLost),
        (token, vec![one(0, 2, Verdict::Return)], ErrorCode::None),
    ] {
        let request = m::SettleRequest {
            queue: QUEUE.into(),
            member_id: "raw".into(),
            partitions: vec![m::SettlePartition {
                at: leased.at,
                token,
                settlements,
            }],
            leaving: None,
        };
        assert_eq!(raw.call(&request).unwrap().partitions[0].error, code);
    }
    accept(&mut scene.worker(1).await, &["a", "b", "c"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledgements_and_attempt_counts_survive_a_broker_restart() {
    let (mut broker, scene) = start(&[("heartbeat.interval", "100ms")]).await;
    scene.write(&["a", "b", "c"]).await;
    let jobs = &mut scene.worker(1).await;
    accept(jobs, &["a"]).await;
    take(jobs, "b", 1).await.retry().await.unwrap();
    let held = take(jobs, "b", 2).await;
    kill_and_restart(&mut broker).await;
    held.retry().await.unwrap();
    take(jobs, "b", 3).await.accept().await.unwrap();
    accept(jobs, &["c"]).await;
    scene.until(|view| view.members.len() == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledging_a_job_fails_with_outcome_unknown_after_the_broker_is_killed() {
    let (mut broker, scene) = start(&[("lease", "1s")]).await;
    scene.write(&["a", "b"]).await;
    let client = Client::builder().seed(broker.address().to_string());
    let client = client.request_timeout(Duration::from_millis(1500));
    let jobs = &mut Scene::new(client.connect().await.unwrap()).worker(3).await;
    let job = take(jobs, "a", 1).await;
    broker.kill().await.unwrap();
    soon(job.lost()).await;
    let verdict = job.accept();
    // The buffered job has expired too.
    assert!(soon(jobs.next()).await.unwrap_err().is_retriable());
    assert_eq!(soon(verdict).await.unwrap_err().code(), "OutcomeUnknown");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_gets_jobs_from_all_partition_leaders_and_survives_coordinator_failover() {
    let mut cluster =
        start_quick_cluster(3, |config| config.coordinators.group_partitions = 1).await;
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    health.create(TOPIC, 3, &[]).await;
    health.whole(TOPIC).await;
    let scene = Scene::new(health.client().clone());
    scene.create(QUEUE, &[]).await;
    let to = |n: u32| record("a").partition(PartitionId::new(n % 3));
    let single = &mut scene.worker(1).await;
    for partition in 0..3 {
        scene.send([to(partition)]).await;
        accept(single, &["a"]).await;
    }
    // What several leaders send at once is given back without using up an attempt.
    scene.send((0..12).map(to)).await;
    accept(single, &["a"; 12]).await;
    single.close().await;

    let coordinator = scene.drained().await.coordinator.unwrap();
    scene.send((0..60).map(to)).await;
    let jobs = &mut scene.worker(60).await;
    let mut held = Vec::new();
    for _ in 0..60 {
        held.push(next(jobs).await);
    }
    let places = held.iter().map(|job| (job.partition(), job.offset()));
    assert_eq!(BTreeSet::from_iter(places).len(), 60);
    jobs.close().await;
    // A verdict in each partition stores how far it was leased. A new leader knows of no leases beyond that.
    held.sort_by_key(highwater_client::Job::offset);
    jobs.accept_all(held.split_off(30)).await.unwrap();
    cluster
        .kill(highwater_tests::health::index(coordinator))
        .await
        .unwrap();
    jobs.accept_all(held).await.unwrap();
    scene.drained().await;
    let last = |n| record("last").partition(PartitionId::new(n));
    scene.send((0..3).map(last)).await;
    accept(&mut scene.worker(1).await, &["last"; 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_gets_no_other_jobs_while_it_retries_a_job_whose_previous_worker_crashed() {
    let (broker, scene) = start(&[("lease", "1h"), ("attempts", "2")]).await;
    scene.admin.add_partitions(TOPIC, 2).await.unwrap();
    let to = |value, at| [record(value).partition(PartitionId::new(at))];
    scene.send(to("suspect", 0)).await;
    let crashing = lease(&broker, &scene, 0).await;
    scene.send(to("earlier", 1)).await;
    let jobs = &mut scene.worker(10).await;
    let earlier = take(jobs, "earlier", 1).await;
    drop(crashing);
    scene
        .until(|view| (view.counts.ready, view.counts.leased) == (1, 1))
        .await;
    assert_idle(jobs, 100).await;
    earlier.accept().await.unwrap();
    let suspect = take(jobs, "suspect", 2).await;
    scene.send(to("later", 1)).await;
    assert_idle(jobs, 100).await;
    suspect.accept().await.unwrap();
    accept(jobs, &["later"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_worker_receives_at_most_8_mib_of_records_per_request() {
    let (broker, scene) = start(&[]).await;
    scene.write(&[&*"x".repeat(1 << 20); 10]).await;
    let bytes = lease(&broker, &scene, 0).await.1.records.len();
    assert!((1 << 20..=8 << 20).contains(&bytes), "{bytes}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_state_larger_than_the_client_frame_limit_is_stored() {
    let cluster = start_quick_cluster(2, |config| {
        config.coordinators.group_partitions = 1;
        config.topic_defaults.max_message_bytes = 16 << 10;
        config.network.frame_bytes_max = 80 << 10;
        config.network.connection_in_flight_bytes_max = 80 << 10;
    });
    let cluster = cluster.await;
    let scene = Scene::new(highwater_tests::embedded::client(&cluster).await);
    let topic = highwater_tests::embedded::new_topic(TOPIC, 2, 1, &[]);
    scene.admin.create_topic(topic).await.unwrap();
    scene.create(QUEUE, &[]).await;
    // The reasons stay in the state while their letters cannot be written.
    scene.admin.delete_topic(super::DEAD).await.unwrap();
    let coordinator = scene.drained().await.coordinator;
    let partitions = scene.admin.describe_topic(TOPIC).await.unwrap().partitions;
    let remote = partitions
        .iter()
        .find(|one| one.leader != coordinator)
        .unwrap();
    scene
        .send((0..300).map(|_| record("a").partition(remote.partition)))
        .await;
    let jobs = &mut scene.worker(300).await;
    for _ in 0..6 {
        let mut verdicts = Vec::new();
        for number in 0..50 {
            verdicts.push(next(jobs).await.reject(format!("{number:512}")));
        }
        futures_util::future::try_join_all(verdicts).await.unwrap();
    }
    scene.until(|view| view.counts.dead == 300).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_worker_that_ignores_throttling_gets_no_records_while_over_its_fetch_quota() {
    let (broker, scene) = start(&[]).await;
    let quota = |value| {
        [m::Quota {
            entity: m::QuotaEntity::Client,
            name: None,
            limit: m::QuotaLimit::FetchBytes,
            value,
        }]
    };
    scene.admin.alter_quotas(quota(Some(1000))).await.unwrap();
    scene.write(&[&"x".repeat(200_000)]).await;
    let (mut raw, leased) = lease(&broker, &scene, 0).await;
    scene.write(&["a"]).await;
    let request = m::LeaseRequest {
        queue: QUEUE.into(),
        member_id: "raw".into(),
        wait_ms_max: 0,
        records_max: 1,
        bytes_max: 1,
        partitions: vec![leased.at],
        reserved: Reserved,
    };
    let held = raw.call(&request).unwrap();
    assert!(
        held.partitions.is_empty() && held.throttle_ms > 0,
        "{held:?}"
    );
    scene.admin.alter_quotas(quota(None)).await.unwrap();
    let leased = retry("the debt is forgiven", || {
        raw.call(&request).unwrap().partitions.pop().ok_or(())
    });
    assert_eq!(leased.leases[0].first, Offset::new(1));
}
