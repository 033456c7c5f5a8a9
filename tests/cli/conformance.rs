//! `highwater conformance`: our own client passes every scenario, and each finds the clients that break its rule.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, read_to_string};
use std::process::Stdio;
use std::time::Duration;

use highwater_client::{
    Client, ConsumeError, Offset, PartitionId, Producer, ProducerRecord, Start, TransactionError,
};
use highwater_tests::command_line::{command, run, run_command, wait};
use serde_json::Value;

use crate::output::Outcome as _;
use crate::{group_client, naive_client, transaction_client};

/// Longer than any scenario takes, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

const TASKS: [&str; 5] = ["connect", "produce", "consume", "group", "transact"];

/// The name and the task of every scenario.
fn scenarios() -> Vec<(String, String)> {
    let list = run("conformance list -o json").json();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let scenarios = list["scenarios"].as_array().unwrap().iter();
    scenarios
        .map(|scenario| (text(&scenario["name"]), text(&scenario["task"])))
        .collect()
}

/// Runs a client in a scenario. Returns the exit status and the result.
fn evaluate(scenario: &str, timeout: &str, client: impl FnOnce(Vec<String>)) -> (i32, Value) {
    let line = format!("conformance run {scenario} -o json --timeout {timeout}");
    let mut brokers = command(&line);
    brokers.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut brokers = brokers.spawn().unwrap();
    let mut said = BufReader::new(brokers.stderr.take().unwrap());
    let mut line = String::new();
    said.read_line(&mut line).unwrap();
    let addresses = line.trim_end().rsplit(' ').next().unwrap().split(',');
    client(addresses.map(str::to_owned).collect());
    let rest = read_to_string(said).unwrap();
    let verdicts = read_to_string(brokers.stdout.take().unwrap()).unwrap();
    let status = wait(&mut brokers).code().unwrap();
    let verdicts: Value = serde_json::from_str(&verdicts)
        .unwrap_or_else(|error| panic!("{scenario}: {error}: {verdicts}{rest}"));
    (status, verdicts[0].clone())
}

/// Runs a client in all scenarios with these tasks at once. Returns the results without the expected exit status.
fn evaluate_all(
    tasks: &[&str],
    expected: i32,
    timeout: &'static str,
    client: impl Fn(&str, Vec<String>) + Copy + Send + 'static,
) -> Vec<Value> {
    let scenarios = scenarios().into_iter();
    let scenarios = scenarios.filter(|(_, task)| tasks.contains(&task.as_str()));
    let trials = scenarios.map(|(name, task)| {
        std::thread::spawn(move || evaluate(&name, timeout, |addresses| client(&task, addresses)))
    });
    let trials: Vec<_> = trials.collect();
    let verdicts = trials.into_iter().map(|trial| trial.join().unwrap());
    let wrong = verdicts.filter(|(status, _)| *status != expected);
    wrong.map(|(_, verdict)| verdict).collect()
}

#[test]
fn the_native_client_passes_every_conformance_scenario() {
    let failed = evaluate_all(&TASKS, 0, "50s", |task, addresses| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().unwrap();
        runtime.block_on(async {
            match task {
                "connect" => {
                    let error = client(addresses).await.unwrap_err();
                    assert!(!error.is_retriable(), "{error}");
                }
                "produce" => produce(&connect(addresses).await).await,
                "consume" => consume(&connect(addresses).await).await,
                "group" => consume_in_group(&connect(addresses).await).await,
                "transact" => transact(&connect(addresses).await).await,
                other => panic!("no such task: {other}"),
            }
        });
    });
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn an_incorrectly_implemented_client_fails_every_conformance_scenario() {
    let tasks = ["connect", "produce", "consume"];
    let passed = evaluate_all(&tasks, 2, "8s", |task, addresses| match task {
        "connect" => naive_client::connect(&addresses),
        "produce" => naive_client::produce(&addresses),
        "consume" => naive_client::consume(&addresses),
        other => panic!("no such task: {other}"),
    });
    assert!(passed.is_empty(), "{passed:#?}");
}

/// The clients of this test and the next differ in nothing but the rule that they break.
#[test]
fn the_conformance_suite_detects_bugs_injected_into_group_and_transaction_clients() {
    use group_client::Fault as Group;
    use transaction_client::Fault as Txn;
    let groups = [
        ("first-position", Group::IgnoresCommitted, "report is `0`"),
        (
            "first-position",
            Group::StartsAtUnstableOffset,
            "report is `3`",
        ),
        ("revoked-partition", Group::KeepsRevoked, "report is `5`"),
        ("revoked-partition", Group::ForgetsCommit, "had committed 0"),
        ("moved-coordinator", Group::BelievesAll, "old coordinator"),
        ("loading-coordinator", Group::JoinsAfterErrors, "it joined"),
        ("fenced-member", Group::KeepsLost, "report is `5`"),
        ("unknown-member", Group::RepeatsCommit, "moved the offset"),
        ("stale-commit", Group::RepeatsCommit, "moved the offset"),
        ("expired-session", Group::KeepsLost, "report is `5`"),
    ];
    let transactions = [
        ("late-markers", Txn::NeverRetries, "could be delivered"),
        ("timed-out-batch", Txn::Renumbers, "sequence number"),
        ("refused-records", Txn::CommitsAnyway, "asked to commit"),
        ("lost-commit", Txn::StartsAgain, "and are committed"),
        ("moved-during-commit", Txn::StartsAgain, "and are committed"),
        (
            "expired-transaction",
            Txn::IgnoresResult,
            "neither in the log",
        ),
        ("fenced-producer", Txn::StartsAgain, "started again"),
    ];
    let mut trials = Vec::new();
    for (scenario, fault, found) in groups {
        for (fault, found) in [(Group::None, None), (fault, Some(found))] {
            let client = move |addresses: Vec<String>| group_client::read(&addresses, fault);
            trials.push(std::thread::spawn(move || {
                check(scenario, &format!("{fault:?}"), found, client);
            }));
        }
    }
    for (scenario, fault, found) in transactions {
        for (fault, found) in [(Txn::None, None), (fault, Some(found))] {
            let client = move |addresses: Vec<String>| transaction_client::write(&addresses, fault);
            trials.push(std::thread::spawn(move || {
                check(scenario, &format!("{fault:?}"), found, client);
            }));
        }
    }
    let failed = trials.into_iter().filter_map(|trial| trial.join().err());
    assert_eq!(failed.count(), 0);

    let evaluated = groups.map(|(scenario, _, _)| scenario).into_iter();
    let evaluated = evaluated.chain(transactions.map(|(scenario, _, _)| scenario));
    let evaluated: BTreeSet<_> = evaluated.map(str::to_owned).collect();
    let scenarios = scenarios().into_iter();
    let all = scenarios.filter(|(_, task)| ["group", "transact"].contains(&task.as_str()));
    assert_eq!(evaluated, all.map(|(name, _)| name).collect());
}

/// Requires that a client passes, or that the result names its fault.
fn check(scenario: &str, fault: &str, found: Option<&str>, client: impl FnOnce(Vec<String>)) {
    let (status, verdict) = evaluate(scenario, "50s", client);
    let expected = if found.is_some() { 2 } else { 0 };
    assert_eq!(status, expected, "{fault}: {verdict:#}");
    let (faults, found) = (verdict["faults"].to_string(), found.unwrap_or_default());
    assert!(faults.contains(found), "{fault}: {verdict:#}");
}

#[test]
fn the_conformance_suite_fails_a_client_that_follows_stale_metadata_to_the_old_leader() {
    let evaluate = |compares_epochs| {
        evaluate("moved-leader", "50s", |addresses| {
            naive_client::produce_in_rotation(&addresses, compares_epochs);
        })
    };
    let (status, verdict) = evaluate(true);
    assert_eq!(status, 0, "{verdict:#}");
    assert_eq!(verdict["notes"], serde_json::json!([]), "{verdict:#}");
    let (status, verdict) = evaluate(false);
    assert_eq!(status, 2, "{verdict:#}");
    let faults = verdict["faults"].as_array().unwrap();
    assert_eq!(faults.len(), 1, "{verdict:#}");
    assert!(faults[0].as_str().unwrap().contains("old leader"));
}

/// Our command line tools as the client under test, which `conformance run` starts.
#[test]
fn conformance_run_starts_the_given_client_command_and_reports_pass_or_fail() {
    let script = r#"
        test "$HIGHWATER_TASK" = consume || exit 1
        "$0" consume numbers -p 0 -o 2 -n 8 | "$0" produce report -p 0
        echo done | "$0" produce report -p 0
    "#;
    let mut command = command("conformance run gaps -- sh -c");
    command.args([script, env!("CARGO_BIN_EXE_highwater")]);
    let verdict = run_command(&mut command, b"");
    assert!(verdict.stdout.starts_with("PASSED  gaps"), "{verdict:?}");
    assert_eq!(verdict.status, 0);
    run("conformance run gaps -- true").exits_with(2, "it never connected");
}

#[test]
fn an_unknown_scenario_name_is_a_usage_error() {
    run("conformance run nonsense").fails_with(64, "highwater conformance list");
}

async fn client(addresses: Vec<String>) -> Result<Client, highwater_client::ConnectError> {
    let client = Client::builder().seeds(addresses);
    let client = client.request_timeout(Duration::from_secs(3));
    client.connect().await
}

/// Connects, and retries after every retriable error.
async fn connect(addresses: Vec<String>) -> Client {
    loop {
        match client(addresses.clone()).await {
            Ok(client) => return client,
            Err(error) => assert!(error.is_retriable(), "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn report(producer: &Producer, line: impl Into<String>) {
    let record = ProducerRecord::new("report", line.into()).partition(PartitionId::new(0));
    producer.send(record).await.unwrap();
}

/// Reports the numbers that could not be written, and the end of the task.
async fn finish(producer: Producer, failed: Vec<u32>) {
    for number in failed {
        report(&producer, format!("failed {number}")).await;
    }
    report(&producer, "done").await;
    producer.close(Duration::from_secs(5)).await.unwrap();
}

async fn produce(client: &Client) {
    let producer = client.producer().batch_records(5);
    let producer = producer.delivery_timeout(WAIT_TIMEOUT).build();
    let mut pending = Vec::new();
    for number in 0..50_u32 {
        let record = ProducerRecord::new("numbers", number.to_string());
        let record = record.partition(PartitionId::new(0));
        pending.push((number, producer.enqueue(record).await));
    }
    let mut failed = Vec::new();
    for (number, ack) in pending {
        let outcome = match ack {
            Ok(ack) => ack.await.map(drop),
            Err(error) => Err(error),
        };
        if outcome.is_err() {
            failed.push(number);
        }
    }
    finish(producer, failed).await;
}

async fn consume(client: &Client) {
    let producer = client.producer().delivery_timeout(WAIT_TIMEOUT).build();
    let reader = client.reader("numbers").partitions([PartitionId::new(0)]);
    let reader = reader.start(Start::Offset(Offset::new(2)));
    let mut reader = reader.build().await.unwrap();
    loop {
        let Ok(record) = reader.next().await else {
            report(&producer, "error").await;
            break;
        };
        let record = record.unwrap();
        let value = String::from_utf8(record.value.as_deref().unwrap().to_vec()).unwrap();
        let is_last = value == "end";
        report(&producer, value).await;
        if is_last {
            break;
        }
    }
    finish(producer, Vec::new()).await;
}

async fn consume_in_group(client: &Client) {
    let producer = client.producer().delivery_timeout(WAIT_TIMEOUT).build();
    let timeout = Duration::from_secs(6);
    let mut consumer = loop {
        let consumer = client.consumer("readers").topics(["numbers"]);
        let consumer = consumer.session_timeout(timeout).rebalance_timeout(timeout);
        match consumer.start(Start::Beginning).build().await {
            Ok(consumer) => break consumer,
            Err(error) => assert!(error.is_retriable(), "{error}"),
        }
    };
    let mut is_at_end = false;
    while !is_at_end {
        let batch = match consumer.next_batch().await {
            Ok(batch) => batch.unwrap(),
            Err(error) => {
                assert!(error.is_retriable(), "{error}");
                continue;
            }
        };
        for record in &batch {
            let value = record.unwrap().value.unwrap();
            let value = String::from_utf8(value.to_vec()).unwrap();
            is_at_end = value == "end";
            report(&producer, value).await;
        }
        while let Err(error) = consumer.commit(&batch).await {
            if matches!(error, ConsumeError::Lost { .. }) {
                break;
            }
            assert!(error.is_retriable(), "{error}");
        }
    }
    consumer.close(Duration::from_secs(5)).await.unwrap();
    finish(producer, Vec::new()).await;
}

async fn transact(client: &Client) {
    let mut writer = loop {
        match client.transactional("writer").build().await {
            Ok(writer) => break writer,
            Err(error) => assert!(error.is_retriable(), "{error}"),
        }
    };
    let mut failed = Vec::new();
    let mut is_fenced = false;
    for first in (0..50_u32).step_by(5) {
        let numbers = first..first + 5;
        if is_fenced {
            failed.extend(numbers);
            continue;
        }
        let transaction = writer.begin().await.unwrap();
        for number in numbers.clone() {
            let record = ProducerRecord::new("numbers", number.to_string());
            let record = record.partition(PartitionId::new(0));
            drop(transaction.enqueue(record).await);
        }
        let ended = match first {
            20 => transaction.abort().await,
            _ => transaction.commit().await,
        };
        is_fenced = matches!(ended, Err(TransactionError::Fenced { .. }));
        if ended.is_err() || first == 20 {
            failed.extend(numbers);
        }
    }
    let producer = client.producer().delivery_timeout(WAIT_TIMEOUT).build();
    finish(producer, failed).await;
}
