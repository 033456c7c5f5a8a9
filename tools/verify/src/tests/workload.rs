//! The workload against real brokers, in this process.

use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic, ProducerRecord};

use crate::event::AckLevel;
use crate::file::read_history;
use crate::{
    AccountsPlan, CopyPlan, GroupPlan, Outcome, Plan, QueuesPlan, TablePlan, Verdict, Workload,
};

const DEADLINE: Duration = Duration::from_secs(60);

async fn broker(partitions: u32) -> (EmbeddedBroker, Client, [String; 1]) {
    let broker = EmbeddedBroker::start().await.unwrap();
    let seeds = [broker.address().to_string()];
    let client = Client::builder().seeds(&seeds).connect().await.unwrap();
    let topic = NewTopic::new("t").partitions(partitions);
    client.admin().create_topic(topic).await.unwrap();
    (broker, client, seeds)
}

async fn queues(client: &Client) -> QueuesPlan {
    let plan = QueuesPlan {
        topic: "jobs".to_owned(),
        partitions: 2,
        dead_letters: "dead".to_owned(),
        rate: 100,
        workers: 2,
    };
    for queue in plan.new_queues() {
        client.admin().create_queue(queue).await.unwrap();
    }
    plan
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_broker_passes_verification_both_live_and_from_the_saved_history() {
    let (_broker, _client, seeds) = broker(3).await;
    let dir = tempfile::tempdir().unwrap();
    let mut plan = Plan::new("t", 3);
    plan.file = Some(dir.path().join("history"));
    plan.probe_every = Duration::from_millis(5);
    let load = Workload::start_plan(&seeds, plan).await.unwrap();
    load.progress(500, DEADLINE).await.unwrap();
    assert!(load.settle().await);
    let outcome = load.stop().await.unwrap();
    let verdict = outcome.check(&seeds).await.unwrap();
    verdict.expect_valid();
    let excused = verdict.checks.iter().filter(|c| c.excused.is_some());
    let excused: Vec<_> = excused.map(|check| check.id).collect();
    let expected = ["H5", "H6", "H7", "H12", "H13", "H16", "H17", "H18", "H19"];
    assert_eq!(
        excused, expected,
        "no group, transaction or queue took part"
    );
    assert!(verdict.acked >= 500 && verdict.acked == outcome.acked());
    assert_eq!(verdict.read, verdict.sent, "everything was read");
    assert!(verdict.probes > 0 && verdict.pauses.max_ms > 0.0);
    let again = outcome.check(&seeds).await.unwrap();
    again.expect_valid();
    let from_disk = Verdict::of(&read_history(&dir.path().join("history")).unwrap());
    from_disk.expect_valid();
    assert_eq!((from_disk.sent, from_disk.read), (again.sent, again.read));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workload_with_groups_tables_transactions_and_queues_passes_every_check() {
    let (_broker, client, seeds) = broker(3).await;
    let table = NewTopic::new("rows").partitions(2);
    let table = table.config("cleanup.policy", "compact");
    client.admin().create_topic(table).await.unwrap();
    for name in ["orders", "invoices", "accounts", "jobs", "dead"] {
        let topic = NewTopic::new(name).partitions(2);
        client.admin().create_topic(topic).await.unwrap();
    }
    let mut plan = Plan::new("t", 3);
    plan.rate = Some(300);
    let group = |name: &str, members| GroupPlan {
        name: name.to_owned(),
        members,
        turnover: true,
    };
    plan.group = Some(group("g", 3));
    plan.table = Some(TablePlan {
        topic: "rows".to_owned(),
        partitions: 2,
        rate: 200,
    });
    plan.copy = Some(CopyPlan {
        source: "orders".to_owned(),
        copy: "invoices".to_owned(),
        partitions: 2,
        rate: 200,
        group: group("billing", 2),
    });
    plan.accounts = Some(AccountsPlan {
        topic: "accounts".to_owned(),
        partitions: 2,
        tellers: 2,
    });
    plan.queues = Some(queues(&client).await);
    let load = Workload::start_plan(&seeds, plan).await.unwrap();
    let began = std::time::Instant::now();
    // Each member ends once, and two are suspended.
    while began.elapsed() < Duration::from_secs(6) {
        load.progress(100, DEADLINE).await.unwrap();
    }
    assert!(load.settle().await);
    let members = load.monitor().members();
    let owned = members.iter().map(|member| member.partitions.len());
    assert_eq!(owned.sum::<usize>(), 3, "{members:?}");
    let verdict = load.stop().await.unwrap().check(&seeds).await.unwrap();
    verdict.expect_valid();
    assert!(verdict.checks.iter().all(|check| check.excused.is_none()));
    assert!(verdict.assigned > 3 && verdict.commits > 3, "{verdict:?}");
    assert!(verdict.copied > 100, "{verdict:?}");
    assert!(verdict.transfers > 2, "{verdict:?}");
    assert!(
        verdict.accepted > 100 && verdict.dead_letters > 2,
        "{verdict:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_checker_accepts_runs_whose_producers_use_acks_0_acks_1_or_no_idempotence() {
    for (acks, idempotent) in [
        (AckLevel::None, false),
        (AckLevel::Leader, false),
        (AckLevel::Leader, true),
        (AckLevel::All, false),
    ] {
        let (_broker, _client, seeds) = broker(2).await;
        let mut plan = Plan::new("t", 2);
        (plan.rules.acks, plan.rules.idempotent) = (acks, idempotent);
        let load = Workload::start_plan(&seeds, plan).await.unwrap();
        load.progress(200, DEADLINE).await.unwrap();
        let verdict = load.stop().await.unwrap().check(&seeds).await.unwrap();
        verdict.expect_valid();
        assert!(verdict.checks.iter().any(|check| check.excused.is_some()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_checker_detects_unexpected_and_lost_records_on_a_real_broker() {
    let (_broker, client, seeds) = broker(1).await;
    let load = Workload::start(&seeds, "t", 1, 1).await.unwrap();
    load.progress(100, DEADLINE).await.unwrap();
    let foreign = ProducerRecord::new("t", "hello");
    client.producer().build().send(foreign).await.unwrap();
    load.progress(100, DEADLINE).await.unwrap();
    let outcome = load.stop().await.unwrap();
    let verdict = outcome.check(&seeds).await.unwrap();
    let found: Vec<_> = verdict.findings().map(|(check, _)| check.id).collect();
    assert_eq!((verdict.outcome, found), (Outcome::Invalid, vec!["H4"]));

    client.admin().delete_topic("t").await.unwrap();
    let topic = NewTopic::new("t").partitions(1);
    client.admin().create_topic(topic).await.unwrap();
    let verdict = outcome.check(&seeds).await.unwrap();
    let lost = verdict.checks.iter().find(|check| check.id == "H3");
    assert!(lost.unwrap().found >= 200, "{verdict}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_workload_is_throttled_by_the_configured_rate() {
    let (_broker, _client, seeds) = broker(2).await;
    let mut plan = Plan::new("t", 2);
    (plan.rate, plan.rules.acked_min) = (Some(100), 1);
    let load = Workload::start_plan(&seeds, plan).await.unwrap();
    let began = std::time::Instant::now();
    load.progress(50, DEADLINE).await.unwrap();
    let took = began.elapsed();
    assert!(took >= Duration::from_millis(300), "{took:?}");
    let outcome = load.stop().await.unwrap();
    outcome.check(&seeds).await.unwrap().expect_valid();
}
