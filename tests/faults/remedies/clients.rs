//! Producers, groups and transactions that misbehave.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use highwater_client::{
    Commit, Consumer, NewTopic, Offset, PartitionId, ProducerRecord, ReadBatch,
};
use highwater_config::BrokerConfig;
use highwater_diagnosis::ClusterSnapshot;
use highwater_diagnosis::text::with_options;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, ProducerId};
use highwater_protocol::messages::{Acks, GroupHeartbeatRequest, GroupIntent, GroupSubscription};
use highwater_protocol::record_batch::set_producer;
use highwater_tests::raw::{RawClient, assert_refused, batch_of, stamp_of};
use highwater_tests::rot::{dir_of_topic, files};
use highwater_tests::waiting::DEADLINE;
use serde_json::Value;

use super::{MINUTE_MS, Patient, has, partition, paste};

const HOUR: Duration = Duration::from_secs(3600);

fn one_coordinator(config: &mut BrokerConfig) {
    config.coordinators.group_partitions = 1;
    config.coordinators.transaction_partitions = 1;
    config.coordinators.transaction_timeout_max = 2 * HOUR;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_refused_connections_when_a_client_opens_too_many() {
    let (broker, patient) =
        Patient::start(|config| config.network.connections_per_ip_max = 16).await;
    patient.is_well().await;
    let many = [(); 100].map(|()| TcpStream::connect(broker.address()));
    let is_refused = |snapshot: &ClusterSnapshot| has(snapshot, "connections-refused");
    patient.until("refused", is_refused).await;
    drop(many);
    let operator = &patient.operator;
    let finding = operator.finds("connections-refused", "has refused").await;
    finding.advises("the client that opens them");
    operator.sees_end("connections-refused", &[&broker]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_that_new_producers_wait_when_a_partition_has_too_many() {
    let (broker, patient) = Patient::start(|_| {}).await;
    let mut raw = RawClient::hello(broker.address());
    let topic = raw.create_topic_with("orders", 1, &[("durability", "replicated")]);
    patient.is_well().await;
    let one = batch_of([b"record".as_slice()]);
    let mut send = |ids: std::ops::Range<u64>| {
        let batches = ids.flat_map(|id| {
            let mut batch = one.to_vec();
            set_producer(&mut batch, Some(stamp_of(ProducerId::new(id), 0, 0)));
            batch
        });
        let response = raw.produce(topic, PartitionId::ZERO, Acks::All, batches.collect());
        response.unwrap()
    };
    let mut responses = (0..25).map(|round| send(round * 5000..(round + 1) * 5000));
    let refused = responses.find(Result::is_err).unwrap();
    let message = assert_refused(refused, ErrorCode::Busy);
    assert!(message.contains("a new producer must wait"), "{message}");
    assert_eq!(send(0..1).unwrap(), Offset::ZERO, "a retry");

    let operator = &patient.operator;
    let finding = operator.finds("too-many-producers", "new producers").await;
    finding.advises("keep their producers");
    operator.sees_end("too-many-producers", &[&broker]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_tiny_batches_when_a_producer_sends_one_record_per_batch() {
    let (broker, patient) = Patient::start(|_| {}).await;
    let orders = NewTopic::new("orders").partitions(8);
    let orders = orders.config("durability", "replicated");
    patient.create(orders).await;
    let producer = patient.client.producer().batch_records(1).build();
    let sending = async {
        loop {
            for number in 0..400 {
                let record =
                    ProducerRecord::new("orders", "record").partition(PartitionId::new(number % 8));
                drop(producer.enqueue(record).await.unwrap());
            }
            producer.flush().await.unwrap();
        }
    };
    let finding = tokio::select! {
        found = patient.operator.finds("tiny-batches", "batches per second") => found,
        () = sending => unreachable!(),
    };
    producer.close(DEADLINE).await.unwrap();

    finding.advises("send without waiting");
    finding.advises("ends within 20 seconds");
    broker.running().age_load(Duration::from_secs(20));
    patient.write("orders", 3000).await;
    assert!(!has(&patient.is_well().await, "tiny-batches"));
    patient.operator.sees_cured("tiny-batches").await;
}

async fn next_batch(member: &mut Consumer) -> ReadBatch {
    let next = tokio::time::timeout(DEADLINE, member.next_batch()).await;
    next.unwrap().unwrap().unwrap()
}

/// A member of a group that has fetched records from offset 3 on, and has not handled them.
async fn hanging_member(patient: &Patient, group: &str) -> (Consumer, ReadBatch) {
    commit_three(patient, group).await;
    let member = patient.client.consumer(group).topics(["orders"]);
    let mut member = member.commit(Commit::Manual).build().await.unwrap();
    let batch = next_batch(&mut member).await;
    (member, batch)
}

async fn commit_three(patient: &Patient, group: &str) {
    let offsets = BTreeMap::from([(partition("orders", 0), Offset::new(3))]);
    let admin = patient.client.admin();
    admin.set_group_offsets(group, &offsets).await.unwrap();
}

async fn catch_up((mut member, mut batch): (Consumer, ReadBatch)) {
    while batch.next_offset() < batch.high_watermark() {
        batch = next_batch(&mut member).await;
    }
    member.commit(&batch).await.unwrap();
    member.close(DEADLINE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_stuck_lagging_out_of_range_and_abandoned_groups() {
    let (broker, patient) = Patient::start(one_coordinator).await;
    let (admin, operator) = (patient.client.admin(), &patient.operator);
    patient.create(NewTopic::new("orders")).await;
    patient.write("orders", 10).await;
    let billing = hanging_member(&patient, "it's billing").await;
    patient.is_well().await;
    for group in ["-y", "no \"members\"; $HOME \\"] {
        commit_three(&patient, group).await;
    }

    broker.running().jump_clock(21 * MINUTE_MS);
    let evidence = "has not moved in orders/0 for 21m";
    operator.finds("group-stuck", evidence).await;
    // A group that has just committed is not stuck, however old its next record is.
    let replay = hanging_member(&patient, "replay").await;
    let evidence = "Group replay is 7 records and 2";
    let behind = operator.finds("group-behind", evidence).await;
    let stuck = operator.finds("group-stuck", "7 records").await;
    assert_eq!([&behind.0["count"], &stuck.0["count"]], [1, 1]);

    stuck.advises("does not commit");
    catch_up(billing).await;
    operator.sees_cured("group-stuck").await;
    behind.advises("make them faster");
    catch_up(replay).await;
    operator.sees_cured("group-behind").await;

    let before = [(PartitionId::new(0), Some(Offset::new(8)))];
    admin.delete_records("orders", &before).await.unwrap();
    let evidence = "has missed up to 5 records of orders/0";
    let overtaken = operator.finds("group-overtaken", evidence).await;
    assert_eq!(overtaken.fixes().len(), 2);
    let text = paste(&with_options("highwater doctor", &operator.options), &[2]).await;
    for fix in overtaken.fixes() {
        assert!(text.contains(&format!("\n  $ {fix}\n")), "{fix}: {text}");
    }
    overtaken.fix().await;
    operator.sees_cured("group-overtaken").await;

    broker.running().jump_clock(21 * MINUTE_MS);
    operator.finds("group-abandoned", "").await.fix().await;
    operator.sees_cured("group-abandoned").await;
    let snapshot = patient.until("groups", |s| s.groups.is_ok()).await;
    let left: Vec<_> = snapshot.all_groups().map(|one| one.name.as_str()).collect();
    assert_eq!(left, ["it's billing", "replay"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_left_a_topic_is_not_stuck_and_can_forget_it() {
    let (broker, patient) = Patient::start(one_coordinator).await;
    let (admin, operator) = (patient.client.admin(), &patient.operator);
    for topic in ["orders", "invoices"] {
        patient.create(NewTopic::new(topic)).await;
    }
    patient.write("orders", 10).await;
    commit_three(&patient, "billing").await;
    let member = patient.client.consumer("billing").topics(["invoices"]);
    let _member = member.build().await.unwrap();

    broker.running().jump_clock(21 * MINUTE_MS);
    let evidence = "has offsets in orders, which none of its members reads";
    let left = operator.finds("group-left-topic", evidence).await;
    operator.sees_cured("group-stuck").await;
    operator.sees_cured("group-behind").await;
    let cluster = admin.describe_cluster().await.unwrap();
    let series = "highwater_group_topic_left{group=\"billing\",topic=\"orders\"} 1";
    let is_marked = || async {
        let (_, dump) = admin.dump_diagnostics(&cluster, DEADLINE).await.remove(0);
        String::from_utf8_lossy(&dump.unwrap().metrics).contains(series)
    };
    highwater_tests::waiting::eventually("the metrics mark the topic", is_marked).await;

    left.fix().await;
    operator.sees_cured("group-left-topic").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_group_members_whose_sessions_keep_expiring() {
    let (broker, patient) = Patient::start(one_coordinator).await;
    patient.create(NewTopic::new("orders")).await;
    // A group whose last member expires does not rebalance.
    let (groups, mut steady) = (["a", "b", "c", "d", "e"], Vec::new());
    for group in groups {
        let member = patient.client.consumer(group).topics(["orders"]);
        steady.push(member.build().await.unwrap());
    }
    let join = |group: &str, member: u32| GroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: format!("silent-{member}"),
        number: 0,
        intent: GroupIntent::Join,
        member_epoch: GroupEpoch::new(0),
        instance_id: None,
        rack: None,
        session_timeout_ms: 1000,
        rebalance_timeout_ms: 60_000,
        subscription: Some(GroupSubscription {
            topics: vec!["orders".parse().unwrap()],
            pattern: None,
            assignor: None,
        }),
        owned: None,
        wait_ms_max: 0,
    };
    let (admin, node) = (patient.client.admin(), broker.running().node_id());
    let joining = async {
        let mut rounds = tokio::time::interval(Duration::from_secs(2));
        for member in 0..u32::MAX {
            rounds.tick().await;
            for group in groups {
                // The coordinator may not be ready in the first round.
                drop(admin.ask_broker(node, &join(group, member)).await);
            }
        }
    };
    let operator = &patient.operator;
    let finding = tokio::select! {
        found = operator.finds("members-expiring", "expired sessions") => found,
        () = joining => unreachable!(),
    };

    finding.advises("the logs of the members");
    let is_steady =
        |s: &ClusterSnapshot| s.all_groups().filter(|g| g.members == 1).count() == groups.len();
    patient.until("only steady members", is_steady).await;
    operator.sees_end("members-expiring", &[&broker]).await;
}

/// Replaces a directory with a copy of another.
fn copy(from: &Path, to: &Path) {
    std::fs::remove_dir_all(to).unwrap();
    std::fs::create_dir(to).unwrap();
    for file in files(from, "") {
        std::fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_stuck_and_hanging_transactions_until_they_are_aborted() {
    let (mut broker, patient) = Patient::start(|config| {
        one_coordinator(config);
        config.storage.retention_check_interval = Duration::from_millis(100);
    })
    .await;
    let (client, operator) = (&patient.client, &patient.operator);
    patient.create(NewTopic::new("invoices")).await;
    let record = || ProducerRecord::new("invoices", "open");
    let producer = client.transactional("nightly import").timeout(HOUR);
    let mut producer = producer.build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction.send(record()).await.unwrap();
    patient.is_well().await;
    broker.running().jump_clock(6 * MINUTE_MS);
    let evidence = "The transaction of nightly import has been open for 6m";
    let finding = operator.finds("transaction-stuck", evidence).await;
    finding.fix().await;
    operator.sees_cured("transaction-stuck").await;

    // The coordinator's log is set back to a time before the next transaction.
    let log = dir_of_topic(broker.data_dir(), "\"__transactions\"");
    let earlier = tempfile::tempdir().unwrap();
    broker.stop().await.unwrap();
    copy(&log, earlier.path());
    broker.restart().await.unwrap();
    let producer = client.transactional("forgotten").timeout(HOUR);
    let mut producer = producer.build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction.send(record()).await.unwrap();
    broker.kill().await.unwrap();
    copy(earlier.path(), &log);
    // It would prove the loss, if it has been written by now.
    let _ = std::fs::remove_file(log.with_file_name("checkpoints"));
    broker.restart().await.unwrap();
    // A recovered transaction counts from the first check of retention, which may follow a jump.
    let ages = |report: &Value| {
        broker.running().jump_clock(30 * MINUTE_MS);
        let mut findings = report["findings"].as_array()?.iter();
        let hangs = findings.any(|one| one["code"] == "transaction-hanging");
        hangs.then_some(())
    };
    operator.until("transaction-hanging", ages).await;

    let finding = operator.finds("transaction-hanging", "began").await;
    let listing = format!("{} -o json", finding.0["command"].as_str().unwrap());
    let listed: Value = paste(&listing, &[2]).await.parse().unwrap();
    let id = listed[0]["producer_id"].to_string();
    let abort = "highwater txn abort --partition TOPIC/N --producer ID";
    let values = [("TOPIC/N", "invoices/0"), ("ID", id.as_str())];
    operator.follows(&finding, abort, &values).await;
    operator.sees_cured("transaction-hanging").await;
}
