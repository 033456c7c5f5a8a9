//! Transactions over several partitions, and with the offsets of a group, while a backup begins.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_client::{Client, ClientConfig, Offset, PartitionId, PartitionName, ProducerRecord};
use highwater_tests::command_line::signal;
use rustix::process::Signal;

use super::*;

fn entry(partition: u32, value: &'static str) -> ProducerRecord {
    ProducerRecord::new("accounts", value).partition(PartitionId::new(partition))
}

fn position(offset: u64) -> BTreeMap<PartitionName, Offset> {
    let at = PartitionName::new("orders", PartitionId::ZERO);
    BTreeMap::from([(at, Offset::new(offset))])
}

impl Shell<'_> {
    /// Starts a backup, and returns when it waits for a transaction.
    fn waiting_backup(self, name: &str) -> Child {
        let mut command = self.command(&format!("backup create {name}"));
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut note = String::new();
        BufReader::new(child.stderr.as_mut().unwrap())
            .read_line(&mut note)
            .unwrap();
        note.assert_has("waiting for");
        child
    }

    /// The offset of the group `billing` in a backup.
    fn position_in(self, name: &str) -> Value {
        let shown = self.json(&format!("backup show {name} -o json"));
        let mut topics = shown["topics"].as_array().unwrap().iter();
        let orders = topics.find(|topic| topic["name"] == "orders").unwrap();
        orders["groups"]["billing"][0]["offset"].clone()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_includes_all_records_and_offsets_of_a_transaction_open_at_its_start() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok("topic create accounts orders -p 2");
    sh.feed("produce orders -p 0", "a\nb\n");
    let client = Client::connect(broker.address.clone()).await.unwrap();
    let mut producer = client.transactional("bank").build().await.unwrap();

    let transaction = producer.begin().await.unwrap();
    transaction.send(entry(0, "debit")).await.unwrap();
    let mut backup = sh.waiting_backup("first");
    transaction.send(entry(1, "credit")).await.unwrap();
    let read = position(1);
    let committed = transaction.commit_positions("billing", &read);
    committed.await.unwrap();
    transaction.commit().await.unwrap();
    assert!(wait(&mut backup).success());
    assert_eq!(sh.position_in("first"), 1);
    sh.ok("backup restore first --topic accounts --as copy");
    let restored = sh.records("copy");
    assert_eq!(restored.len(), 2, "{restored:?}");
    assert_eq!(restored, sh.records("accounts"));

    // This one begins with its offsets, which no partition shows.
    let transaction = producer.begin().await.unwrap();
    let read = position(2);
    let committed = transaction.commit_positions("billing", &read);
    committed.await.unwrap();
    let early = sh.run("backup create early --transaction-wait 200ms");
    early.exits_with(2, "billing");
    let mut backup = sh.waiting_backup("second");
    transaction.send(entry(1, "fee")).await.unwrap();
    transaction.commit().await.unwrap();
    assert!(wait(&mut backup).success());
    assert_eq!(sh.position_in("second"), 2);
    let shown = sh.json("backup show second -o json");
    assert_eq!(shown["topics"][0]["records"], 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_and_restore_warn_if_the_until_time_splits_a_transaction() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok("topic create accounts -p 2");
    let client = Client::connect(broker.address.clone()).await.unwrap();
    let mut producer = client.transactional("bank").build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction.send(entry(0, "debit")).await.unwrap();
    transaction.send(entry(1, "credit")).await.unwrap();
    // A clock that is ahead ends the second partition before the marker.
    let ahead = timed(&[moment::now().millis() + 600_000]);
    sh.feed("produce accounts -p 1 --from-json", ahead);
    transaction.commit().await.unwrap();
    sh.ok("backup create all");

    let time = moment::now().millis();
    let created = sh.run(&format!("backup create cut --until {time}"));
    let restored = sh.run(&format!("backup restore all --as copy --until {time}"));
    let lack = "copy/1 lacks its part of 1 committed";
    restored.stdout.assert_has(lack);
    for run in [created, restored] {
        run.exits_with(2, "/1 may lack its part");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_warns_if_the_until_time_ends_a_partition_before_all_its_part_of_a_transaction() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok("topic create accounts -p 2");
    let ahead = timed(&[moment::now().millis() + 600_000]);
    sh.feed("produce accounts -p 1 --from-json", ahead);
    let client = Client::connect(broker.address.clone()).await.unwrap();
    let mut producer = client.transactional("bank").build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction.send(entry(0, "debit")).await.unwrap();
    transaction.send(entry(1, "credit")).await.unwrap();
    transaction.commit().await.unwrap();

    let time = moment::now().millis();
    let created = sh.run(&format!("backup create cut --until {time}"));
    created.exits_with(2, "accounts/1 may lack its part");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_constant_load_keeps_transactions_atomic_or_warns() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok("topic create accounts -p 2");
    let client = Client::connect(broker.address.clone()).await.unwrap();
    let (is_over, mut tellers) = (Arc::new(AtomicBool::new(false)), Vec::new());
    for id in ["a", "b", "c"] {
        let mut producer = client.transactional(id).build().await.unwrap();
        let is_over = Arc::clone(&is_over);
        tellers.push(tokio::spawn(async move {
            while !is_over.load(Ordering::Relaxed) {
                let transaction = producer.begin().await.unwrap();
                transaction.send(entry(0, "debit")).await.unwrap();
                tokio::time::sleep(Duration::from_millis(50)).await;
                transaction.send(entry(1, "credit")).await.unwrap();
                transaction.commit().await.unwrap();
            }
        }));
    }
    until("transfers are made", || {
        sh.offset("accounts", "latest") > Some(6)
    });
    // Only ends between the markers of one transaction give a warning, so most backups have none.
    let (mut made, mut whole) = (0, 0);
    until("three backups have no warning", || {
        made += 1;
        let run = sh.run(&format!("backup create {made} -o json"));
        let summary: Value = run.stdout.parse().unwrap();
        let partitions = &summary["topics"][0]["partitions"];
        let is_whole = partitions[0]["records"] == partitions[1]["records"];
        assert!(run.status == 2 || run.status == 0 && is_whole, "{run:?}");
        whole += u32::from(run.status == 0);
        whole == 3
    });
    is_over.store(true, Ordering::Relaxed);
    for teller in tellers {
        teller.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_begins_and_ends_between_the_look_ups_of_two_ends_is_not_divided() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    // Topics are looked up in the order of their names, so these put time between the first and the last.
    let between = Vec::from_iter((0..200).map(|number| format!("m{number}")));
    sh.ok(&format!("topic create a z {}", between.join(" ")));
    let client = Client::connect(broker.address.clone()).await.unwrap();
    let mut producer = client.transactional("bank").build().await.unwrap();
    let is_over = Arc::new(AtomicBool::new(false));
    let stops = Arc::clone(&is_over);
    let teller = tokio::spawn(async move {
        while !stops.load(Ordering::Relaxed) {
            let transaction = producer.begin().await.unwrap();
            for topic in ["a", "z"] {
                let record = ProducerRecord::new(topic, "entry");
                transaction.send(record).await.unwrap();
            }
            transaction.commit().await.unwrap();
            tokio::time::sleep(Duration::from_millis(60)).await;
        }
    });
    until("transfers are made", || sh.offset("z", "latest") > Some(2));
    for name in 0..3 {
        let summary = sh.json(&format!("backup create {name} -o json"));
        let records = |at: usize| summary["topics"][at]["records"].as_u64().unwrap();
        assert_eq!(records(0), records(201));
    }
    is_over.store(true, Ordering::Relaxed);
    teller.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_committed_during_a_backup_of_a_compacted_topic_is_backed_up_in_full() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    let compacts = "-c cleanup.policy=compact -c min.cleanable.dirty.ratio=0";
    sh.ok(&format!("topic create table {SMALL} {compacts}"));
    sh.ok("topic create accounts");
    sh.ok("topic create orders");
    sh.feed("produce orders", "order\n");
    sh.feed("produce table -K :", lines(0..2, 1) + &lines(2..4000, 4000));
    let first_offset = || sh.ok("consume table -o start -n 1 -f %o");
    until("there is a gap", || first_offset() != "0");

    let before = faults::fetched_bytes(&broker.admin);
    let mut creating = sh.start_slowly("fetch-bytes", "backup create b");
    until("records are read", || {
        faults::fetched_bytes(&broker.admin) > before
    });
    sh.ok("topic create ledger");
    let client = Client::connect(broker.address.clone()).await.unwrap();
    let mut producer = client.transactional("teller").build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction.send(entry(0, "debit")).await.unwrap();
    let note = ProducerRecord::new("ledger", "note");
    transaction.send(note).await.unwrap();
    let credit = ProducerRecord::new("table", "credit").key("late");
    transaction.send(credit).await.unwrap();
    transaction.commit().await.unwrap();
    sh.ok("group reset billing --topic orders --to end -y");
    faults::assert_runs(&mut creating);
    assert_eq!(sh.finish(creating), Some(0));

    let shown = sh.json("backup show b -o json");
    for (at, name) in [(0, "accounts"), (3, "ledger")] {
        let topic = &shown["topics"][at];
        assert_eq!(topic["name"], name, "{shown}");
        assert_eq!(topic["partitions"][0]["records"], 1, "{shown}");
    }
    assert_eq!(sh.position_in("b"), 1);
    sh.ok("backup restore b --topic table --as copy --no-groups");
    assert!(sh.values("copy").ends_with(":credit,"));
}

#[test]
fn a_backup_fails_if_its_topic_is_recreated_while_it_runs() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok("topic create orders");
    let mut open = sh.begin("orders", "open");
    let mut creating = sh.waiting_backup("b");
    signal(&creating, Signal::STOP);
    sh.ok("topic delete orders -y");
    sh.ok("topic create orders");
    signal(&creating, Signal::CONT);
    assert_eq!(wait(&mut creating).code(), Some(5));
    assert!(!dir.path().join("b/manifest.json").exists());
    open.kill().unwrap();
    open.wait().unwrap();
}

/// Commits an entry and the next offset of `billing` in each transaction. An ordinary consumer commits beside it all the time.
async fn bill_orders(client: Client, is_over: Arc<AtomicBool>) {
    let mut producer = client.transactional("bank").build().await.unwrap();
    let mut done = 0;
    while !is_over.load(Ordering::Relaxed) {
        done += 1;
        let read = position(done);
        let transaction = producer.begin().await.unwrap();
        transaction.send(entry(0, "entry")).await.unwrap();
        let admin = client.admin();
        admin.set_group_offsets("audit", &read).await.unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
        let committed = transaction.commit_positions("billing", &read);
        committed.await.unwrap();
        transaction.commit().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_offsets_of_a_running_exactly_once_application_fit_its_records_in_a_backup() {
    const ADMIN: &str = "security/user-admin/client.toml";
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--secure"]);
    let sh = Shell::new(&dir, &broker.address);
    let admin =
        |line: &str, input: &str| sh.feed(&format!("{line} --client-config {ADMIN}"), input);
    let back_up = |name: &str| {
        let login = "--tls-trust security/user-admin/nodes-ca.pem --user op --password-file op";
        sh.run(&format!(
            "backup create {name} --no-schemas -o json {login}"
        ))
    };
    let assert_exact = |name: &str, summary: Value| {
        assert_eq!(sh.position_in(name), summary["topics"][0]["records"]);
    };
    admin("topic create accounts orders -p 1", "");
    admin("produce orders", &"order\n".repeat(50_000));
    admin("user create op --generate op", "");
    admin("acl allow op read,describe-configs --topic *", "");
    admin("acl allow op describe --group *", "");
    let config = ClientConfig::read(dir.path().join(ADMIN)).unwrap();
    let client = Client::builder().config(config).seed(&broker.address);
    let is_over = Arc::new(AtomicBool::new(false));
    let client = client.connect().await.unwrap();
    let teller = tokio::spawn(bill_orders(client, Arc::clone(&is_over)));
    admin("consume accounts -o start -n 3", "");

    // Without the coordinators' logs, a backup is exact only if it happens to find a quiet round.
    let blind = back_up("blind");
    if blind.status == 0 {
        assert_exact("blind", blind.json());
    } else {
        assert_eq!(blind.status, 2, "{blind:?}");
        let summary: Value = serde_json::from_str(&blind.stdout).unwrap();
        let said = summary["warnings"][0].as_str().unwrap().to_owned();
        said.assert_has_all(&["may repeat transactions", "billing", "__offsets"]);
    }
    admin("acl allow op read --topic __offsets", "");
    for name in ["a", "b", "c", "d"] {
        assert_exact(name, back_up(name).json());
    }
    is_over.store(true, Ordering::Relaxed);
    teller.await.unwrap();
}
