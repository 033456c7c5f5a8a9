//! `highwater import`, from a broker with Kafka's protocol.

mod slow_source;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic, ProducerRecord};
use highwater_config::{SecurityMode, Switch};
use highwater_protocol::ids::NodeId;
use highwater_security::Secret;
use highwater_security::pki::{Holder, Pki, YEAR, end_of};
use highwater_tests::command_line::{Broker, command_at, run_command, wait};
use serde_json::Value;

/// All records of a topic without their offsets, by partition.
fn records(printed: &str) -> Vec<Value> {
    let mut records: Vec<Value> = printed
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    for record in &mut records {
        record.as_object_mut().unwrap().remove("offset").unwrap();
    }
    records.sort_by_key(|record| record["partition"].as_u64());
    records
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_has_every_committed_record_once() {
    let kafka = EmbeddedBroker::start().await.unwrap();
    let from = kafka.kafka_address().to_string();
    let address = kafka.address().to_string();
    let at_source =
        |line: &str, input: &str| run_command(&mut command_at(&address, line), input.as_bytes());
    at_source("topic create t -p 2", "").ok();
    let produce = |input: &str, more: &str| {
        at_source(&format!("produce t -K : --null NULL -H a=b {more}"), input)
    };
    produce("1:a\n2:b\n3:c\n1:NULL\n", "-z zstd").ok();
    // The last line has no separator, so the transaction is aborted.
    produce("1:d\n2:e\nf\n", "--transaction import").fails(1);
    produce("2:g\n", "--transaction import").ok();

    let to = Broker::start();
    let import = |more: &str| to.run(&format!("import t --from {from} {more}"));
    let missing = import("").fails(5);
    assert!(missing.contains("topic create t -p 2"), "{missing}");
    to.run("topic create t -p 1").ok();
    let small = import("").fails(1);
    assert!(small.contains("add-partitions t --to 2"), "{small}");
    to.run("topic add-partitions t --to 2").ok();

    let read = "consume t -e --output json";
    let mut copied = 0;
    for (next, expected) in [("", 5), ("", 0), ("4:h\n5:i\n", 2)] {
        if !next.is_empty() {
            produce(next, "").ok();
        }
        let result = import("-o json").json();
        assert_eq!(result["records"], expected, "{result}");
        copied += expected;
        let all = records(&to.run(read).ok());
        assert_eq!(all.len(), copied);
        assert_eq!(all, records(&at_source(read, "").ok()));
    }

    // A copy that follows its source is killed while it has new records to copy.
    let mut following = to
        .command(&format!("import t --from {from} --follow"))
        .spawn()
        .unwrap();
    produce("6:j\n", "").ok();
    to.run("consume t -o start -n 8").ok();
    produce(&"7:k\n8:l\n".repeat(5000), "").ok();
    following.kill().unwrap();
    following.wait().unwrap();
    import("").ok();
    assert!(records(&to.run(read).ok()) == records(&at_source(read, "").ok()));

    to.run("topic create other -p 2").ok();
    to.run_with("produce other", "x\n").ok();
    let refused = import("--as other").fails(1);
    assert!(
        refused.contains("were not copied from this source"),
        "{refused}"
    );

    // The records of new partitions are not silently left out.
    let mut following = to.command(&format!("import t --from {from} --follow"));
    let mut following = following.stderr(Stdio::piped()).spawn().unwrap();
    let mut notes = BufReader::new(following.stderr.take().unwrap()).lines();
    assert!(notes.next().unwrap().unwrap().contains("caught up"));
    at_source("topic add-partitions t --to 3", "").ok();
    assert_eq!(wait(&mut following).code(), Some(1));
    assert!(notes.next().unwrap().unwrap().contains("more partitions"));

    // The positions in the old topic do not count for the new one, or its first records would be skipped.
    at_source("topic delete t -y", "").ok();
    at_source("topic create t -p 2", "").ok();
    let refused = import("").fails(1);
    assert!(refused.contains("from this source"), "{refused}");
    kafka.shutdown().await.unwrap();
}

/// A copy reads its position only after it has fenced the earlier one, which goes on until then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_takes_over_from_one_that_still_runs() {
    let kafka = EmbeddedBroker::start().await.unwrap();
    let source = Client::connect(kafka.address().to_string()).await.unwrap();
    source
        .admin()
        .create_topic(NewTopic::new("t").partitions(1))
        .await
        .unwrap();
    let to = Broker::start();
    to.run("topic create t -p 1").ok();
    let import = format!("import t --from {}", kafka.kafka_address());
    to.run(&import).ok();
    // The position is stored before any record, so that a copy can be interrupted in its first transaction.
    assert!(to.run("group list").ok().contains("import.t."));

    let producer = source.producer().build();
    let follow = || {
        to.command(&import)
            .arg("--follow")
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    };
    let (mut copies, mut sent) = (vec![follow()], Vec::new());
    let deadline = Instant::now() + Duration::from_secs(120);
    for _ in 0..5 {
        copies.push(follow());
        while copies.len() > 1 {
            assert!(Instant::now() < deadline, "no copy is fenced");
            let value = sent.len().to_string();
            producer
                .send(ProducerRecord::new("t", value.clone()))
                .await
                .unwrap();
            sent.push(value);
            copies.retain_mut(|copy| copy.try_wait().unwrap().is_none());
        }
    }
    for mut copy in copies {
        copy.kill().unwrap();
        copy.wait().unwrap();
    }
    to.run(&import).ok();
    let copied = to.run("consume t -e").ok();
    assert_eq!(copied.lines().collect::<Vec<_>>(), sent);
    kafka.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_source_needs_tls_and_a_login_or_a_certificate() {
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
        run_command(
            &mut command_at(&address.to_string(), &line),
            input.as_bytes(),
        )
    };
    at_source("topic create t -p 1", "").ok();
    at_source("produce t", "a\nb\n").ok();

    let to = Broker::start();
    let import = |target: &str, options: &str| {
        let line = format!(
            "import t --from {} --as {target} -o json {options}",
            kafka.kafka_address()
        );
        to.run(&line)
    };
    let password = |file: &Path, mechanism: &str| {
        format!(
            "--from-user admin --from-password-file {} --from-mechanism {mechanism}",
            file.display()
        )
    };
    let certificate = |holder| {
        let own = pki.key_files(holder);
        format!(
            "--from-certificate {} --from-key {}",
            own.certificate.display(),
            own.key.display()
        )
    };
    let trusting = |login: String| format!("--from-trust {trust} {login}");
    let logins = ["plain", "SCRAM-SHA-256", "scram-sha-512"].map(|name| password(&right, name));
    for (login, target) in logins
        .into_iter()
        .chain([certificate(&admin)])
        .zip(["a", "b", "c", "d"])
    {
        to.run(&format!("topic create {target} -p 1")).ok();
        assert_eq!(import(target, &trusting(login)).json()["records"], 2);
    }
    let other_authority = files.user_trust.as_ref().unwrap().display();
    for (options, status, reason) in [
        (trusting(password(&wrong, "plain")), 4, "cannot log in"),
        (
            trusting(password(&wrong, "scram-sha-512")),
            4,
            "cannot log in",
        ),
        (trusting(certificate(&nobody)), 4, "does not allow"),
        (format!("--from-trust {other_authority}"), 4, "--from-trust"),
        (password(&right, "plain"), 64, "needs TLS"),
    ] {
        let run = import("a", &options);
        let said = format!("{}{}", run.stdout, run.stderr);
        assert!(
            run.status == status && said.contains(reason),
            "{options}: {} {said}",
            run.status
        );
    }
}
