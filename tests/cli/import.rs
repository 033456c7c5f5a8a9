//! `highwater import`, from a broker with Kafka's protocol.

mod slow_source;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use highwater_broker::EmbeddedBroker;
use highwater_client::{
    Client, NewTopic, Offset, PartitionId, PartitionName, ProducerRecord, Timestamp, moment,
};
use highwater_config::{SecurityMode, Switch};
use highwater_protocol::ids::NodeId;
use highwater_security::Secret;
use highwater_security::pki::{Holder, Pki, YEAR, end_of};
use highwater_tests::command_line::{Broker, wait};
use serde_json::Value;

use crate::output::{Outcome as _, json_lines};
use crate::shell::{At, Cli as _, with_topic};

/// All records of a topic without their offsets, by partition.
fn records(printed: &str) -> Vec<Value> {
    let mut records = json_lines(printed);
    for record in &mut records {
        record.as_object_mut().unwrap().remove("offset").unwrap();
    }
    records.sort_by_key(|record| record["partition"].as_u64());
    records
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_copies_every_committed_record_exactly_once() {
    let kafka = EmbeddedBroker::start().await.unwrap();
    let from = kafka.kafka_address().to_string();
    let source = At(kafka.address().to_string());
    source.ok("topic create t -p 2");
    let produce = |input: &str, more: &str| {
        source.run_with(&format!("produce t -K : --null NULL -H a=b {more}"), input)
    };
    produce("1:a\n2:b\n3:c\n1:NULL\n", "-z zstd").ok();
    // The last line has no separator, so the transaction is aborted.
    produce("1:d\n2:e\nf\n", "--transaction import").fails(1);
    produce("2:g\n", "--transaction import").ok();

    let to = Broker::start();
    let import = |more: &str| to.run(&format!("import t --from {from} {more}"));
    import("").fails_with(5, "topic create t -p 2");
    to.ok("topic create t -p 1");
    import("").fails_with(1, "add-partitions t --to 2");
    to.ok("topic add-partitions t --to 2");

    let read = "consume t -e --output json";
    let mut copied = 0;
    for (next, expected) in [("", 5), ("", 0), ("4:h\n5:i\n", 2)] {
        if !next.is_empty() {
            produce(next, "").ok();
        }
        let result = import("-o json").json();
        assert_eq!(result["records"], expected, "{result}");
        copied += expected;
        let all = records(&to.ok(read));
        assert_eq!(all.len(), copied);
        assert_eq!(all, records(&source.ok(read)));
    }

    // A copy that follows its source is killed while it has new records to copy.
    let follow = format!("import t --from {from} --follow");
    let mut following = to.command(&follow).spawn().unwrap();
    produce("6:j\n", "").ok();
    to.ok("consume t -o start -n 8");
    produce(&"7:k\n8:l\n".repeat(5000), "").ok();
    following.kill().unwrap();
    following.wait().unwrap();
    import("").ok();
    assert!(records(&to.ok(read)) == records(&source.ok(read)));

    to.ok("topic create other -p 2");
    to.feed("produce other", "x\n");
    import("--as other").fails_with(1, "were not copied from this source");

    // The records of new partitions are not silently left out.
    let mut following = to.command(&follow).stderr(Stdio::piped()).spawn().unwrap();
    let mut notes = BufReader::new(following.stderr.take().unwrap()).lines();
    assert!(notes.next().unwrap().unwrap().contains("caught up"));
    source.ok("topic add-partitions t --to 3");
    assert_eq!(wait(&mut following).code(), Some(1));
    assert!(notes.next().unwrap().unwrap().contains("more partitions"));

    // The positions in the old topic do not count for the new one, or its first records would be skipped.
    source.ok("topic delete t -y");
    source.ok("topic create t -p 2");
    import("").fails_with(1, "from this source");
    kafka.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_copies_records_with_future_timestamps_or_large_uncompressed_sizes() {
    let kafka = EmbeddedBroker::start().await.unwrap();
    let source = At(kafka.address().to_string());
    let name = "n".repeat(249);
    source.ok(&format!(
        "topic create {name} -p 1 -c message.timestamp.after.max.ms=unlimited"
    ));
    let client = Client::connect(source.0.clone()).await.unwrap();
    let tomorrow = Timestamp::from_millis(moment::now().millis() + 86_400_000);
    let record = ProducerRecord::new(name.as_str(), "early").timestamp(tomorrow);
    client.producer().build().send(record).await.unwrap();
    // It fits into a batch only when it is compressed.
    source.feed(
        &format!("produce {name} -z zstd"),
        "x".repeat(3 << 20) + "\n",
    );

    let to = with_topic(&format!("{name} -p 1"));
    let run = to.run(&format!("import {name} --from {}", kafka.kafka_address()));
    assert!(run.stderr.contains("timestamps in the future"), "{run:?}");
    run.ok();
    let read = format!("consume {name} -e --output json");
    assert!(records(&to.ok(&read)) == records(&source.ok(&read)));
}

/// The commit of positions takes the ids of topics from the client's cache.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_commits_positions_in_a_topic_that_was_created_again() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shell = At(broker.address().to_string());
    let client = Client::connect(shell.0.clone()).await.unwrap();
    let (admin, at) = (client.admin(), PartitionName::new("t", PartitionId::ZERO));
    let mut producer = client
        .producer()
        .transactional("copy")
        .build()
        .await
        .unwrap();
    for offset in [1, 2] {
        shell.ok("topic create t -p 1");
        let position = (Offset::new(offset), Some(format!("text {offset}")));
        let positions = BTreeMap::from([(at.clone(), position.clone())]);
        let transaction = producer.begin().await.unwrap();
        transaction
            .commit_positions_with_metadata("g", &positions)
            .await
            .unwrap();
        transaction.commit().await.unwrap();
        let topic = admin.describe_topic("t").await.unwrap();
        let stored = admin.stable_group_offset_with_metadata("g", &topic, at.partition);
        assert_eq!(stored.await.unwrap(), Some(position));
        shell.ok("topic delete t -y");
    }
    broker.shutdown().await.unwrap();
}

/// A copy reads its position only after it has fenced the earlier one, which goes on until then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_import_fences_a_running_import_without_losing_or_duplicating_records() {
    let kafka = EmbeddedBroker::start().await.unwrap();
    let source = Client::connect(kafka.address().to_string()).await.unwrap();
    let topic = NewTopic::new("t").partitions(1);
    source.admin().create_topic(topic).await.unwrap();
    let to = with_topic("t -p 1");
    let import = format!("import t --from {}", kafka.kafka_address());
    to.ok(&import);
    // The position is stored before any record, so that a copy can be interrupted in its first transaction.
    to.prints("group list", "import.t.");

    let producer = source.producer().build();
    let follow = || {
        let mut copy = to.command(&import);
        copy.arg("--follow").stderr(Stdio::null()).spawn().unwrap()
    };
    let (mut copies, mut sent) = (vec![follow()], Vec::new());
    let deadline = Instant::now() + Duration::from_secs(120);
    for _ in 0..5 {
        copies.push(follow());
        while copies.len() > 1 {
            assert!(Instant::now() < deadline, "no copy is fenced");
            let value = sent.len().to_string();
            let record = ProducerRecord::new("t", value.clone());
            producer.send(record).await.unwrap();
            sent.push(value);
            copies.retain_mut(|copy| copy.try_wait().unwrap().is_none());
        }
    }
    for mut copy in copies {
        copy.kill().unwrap();
        copy.wait().unwrap();
    }
    to.ok(&import);
    let copied = to.ok("consume t -e");
    assert_eq!(copied.lines().collect::<Vec<_>>(), sent);
    kafka.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_authenticates_to_a_tls_source_with_a_password_or_a_client_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::create(dir.path(), None).unwrap();
    let (node, admin) = (NodeId::new(1), Holder::User("admin".to_owned()));
    let nobody = Holder::User("nobody".to_owned());
    for holder in [&Holder::Node(node), &admin, &nobody] {
        pki.issue(holder, &["127.0.0.1".to_owned()], end_of(holder, YEAR))
            .unwrap();
    }
    let [right, wrong] = ["right-password", "wrong-password"].map(|password| {
        let path = dir.path().join(password);
        Secret::from(password).write(&path).unwrap();
        path
    });
    let files = pki.broker_files(node);
    let kafka = EmbeddedBroker::start_with(|config| {
        config.security.mode = Some(SecurityMode::On);
        config.tls.node_certificate = Some(files.node.certificate.clone());
        config.tls.node_key = Some(files.node.key.clone());
        config.tls.node_trust = Some(files.node_trust.clone());
        config.tls.user_trust.clone_from(&files.user_trust);
        config.login.first_user_password_file = Some(right.clone());
        config.login.plain = Switch::On;
    });
    let kafka = kafka.await.unwrap();
    let trust = files.node_trust.display();
    let at_source = |line: &str, input: &str| {
        let (address, password) = (kafka.address(), right.display());
        let line = format!("{line} --tls-trust {trust} --user admin --password-file {password}");
        At(address.to_string()).run_with(&line, input)
    };
    at_source("topic create t -p 1", "").ok();
    at_source("produce t", "a\nb\n").ok();

    let to = Broker::start();
    let import = |target: &str, options: &str| {
        let from = format!("--from {}", kafka.kafka_address());
        to.run(&format!("import t {from} --as {target} -o json {options}"))
    };
    let password = |file: &Path, mechanism: &str| {
        let file = file.display();
        format!("--from-user admin --from-password-file {file} --from-mechanism {mechanism}")
    };
    let certificate = |holder| {
        let own = pki.key_files(holder);
        let (certificate, key) = (own.certificate.display(), own.key.display());
        format!("--from-certificate {certificate} --from-key {key}")
    };
    let trusting = |login: String| format!("--from-trust {trust} {login}");
    let logins = ["plain", "SCRAM-SHA-256", "scram-sha-512"].map(|name| password(&right, name));
    let logins = logins.into_iter().chain([certificate(&admin)]);
    for (login, target) in logins.zip(["a", "b", "c", "d"]) {
        to.ok(&format!("topic create {target} -p 1"));
        assert_eq!(import(target, &trusting(login)).json()["records"], 2);
    }
    let other_authority = files.user_trust.as_ref().unwrap().display();
    let guess = |mechanism: &str| trusting(password(&wrong, mechanism));
    for (options, status, reason) in [
        (guess("plain"), 4, "cannot log in"),
        (guess("scram-sha-512"), 4, "cannot log in"),
        (trusting(certificate(&nobody)), 4, "does not allow"),
        (format!("--from-trust {other_authority}"), 4, "--from-trust"),
        (password(&right, "plain"), 64, "needs TLS"),
    ] {
        let run = import("a", &options);
        let said = format!("{}{}", run.stdout, run.stderr);
        assert_eq!(run.status, status, "{options}: {said}");
        assert!(said.contains(reason), "{options}: {said}");
    }
}
