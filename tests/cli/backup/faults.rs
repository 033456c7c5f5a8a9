//! Backups and restores while brokers fail and logs change. A quota keeps the command busy until the fault has happened.

use std::collections::BTreeMap;

use highwater_tests::command_line::{launches, signal, start_cluster};
use rustix::process::Signal;

use super::*;
use highwater_tests::http;

impl Shell<'_> {
    /// Starts a command at 100 KiB/s, for `produce-bytes` or `fetch-bytes`.
    pub(super) fn start_slowly(self, limit: &str, line: &str) -> Child {
        self.ok(&format!(
            "quota set --for-client highwater-cli {limit}=100KiB"
        ));
        self.command(line).stdout(Stdio::null()).spawn().unwrap()
    }

    /// Lets that command end, and returns its exit status.
    #[track_caller]
    pub(super) fn finish(self, mut child: Child) -> Option<i32> {
        until("the quota is gone", || {
            let deleted = self.run("quota delete --for-client highwater-cli");
            matches!(deleted.status, 0 | 5)
        });
        wait(&mut child).code()
    }

    /// The number of the broker that leads the first partition.
    fn leader(self, topic: &str) -> usize {
        let listed = self.json(&format!("partition list {topic} -o json"));
        listed[0]["leader"].as_u64().unwrap() as usize - 1
    }
}

#[track_caller]
pub(super) fn assert_runs(child: &mut Child) {
    assert!(child.try_wait().unwrap().is_none(), "it ended too early");
}

/// The bytes that a broker has sent to consumers.
pub(super) fn fetched_bytes(admin: &str) -> u64 {
    let text = http::request(admin, "GET /metrics", &[], "").unwrap().body;
    let prefix = "highwater_fetched_bytes_total ";
    let mut values = text.lines().filter_map(|line| line.strip_prefix(prefix));
    values.next().unwrap().parse().unwrap()
}

#[test]
fn backup_and_restore_neither_lose_nor_duplicate_records_across_failovers() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start_cluster(launches(dir.path(), 3, &["cluster.session.timeout=3s"]));
    let bootstrap = cluster.seeds().join(",");
    let sh = Shell::new(&dir, &bootstrap);
    let healthy = || sh.ok("cluster health --wait healthy --timeout 55s");
    healthy();
    sh.ok(&format!("topic create t -r 3 {SMALL}"));
    sh.feed("produce t -K :", lines(0..4000, 4000));
    sh.ok("topic trim t --before 3 -y");
    sh.ok("group reset billing --topic t --to 3998 -y");

    let leader = sh.leader("t");
    let admin = cluster.process(leader).unwrap().admin_address().to_string();
    let mut creating = sh.start_slowly("fetch-bytes", "backup create b");
    until("records are read", || fetched_bytes(&admin) > 0);
    cluster.kill(leader).unwrap();
    assert_runs(&mut creating);
    assert_eq!(sh.finish(creating), Some(0));
    cluster.restart(leader).unwrap();
    healthy();

    let restore = "backup restore b --as copy";
    let mut interrupted = sh.start_slowly("produce-bytes", restore);
    until("records are restored", || {
        sh.offset("copy", "latest") > Some(0)
    });
    signal(&interrupted, Signal::INT);
    assert_eq!(wait(&mut interrupted).code(), Some(130));
    sh.refuses(&format!("{restore} --until -1h"), 1, "another time");
    let closed = sh.run("backup create c --topic copy");
    closed.stdout.assert_has("it is being restored");

    // A consumer that comes early waits at its restored position.
    let mut consumer = sh.start_printing("consume copy -g billing -n 2 -f %o, --timeout 2m");
    let (leader, reached) = (sh.leader("copy"), sh.offset("copy", "latest"));
    let mut restoring = sh.start_slowly("produce-bytes", restore);
    until("the restore continues", || {
        sh.offset("copy", "latest") > reached
    });
    cluster.kill(leader).unwrap();
    assert_runs(&mut restoring);
    assert_eq!(sh.finish(restoring), Some(0));
    assert!(wait(&mut consumer).success());
    let consumed = std::io::read_to_string(consumer.stdout.take().unwrap());
    assert_eq!(consumed.unwrap(), "3998,3999,");

    // The replica that was killed gets the rest from the others.
    cluster.restart(leader).unwrap();
    healthy();
    sh.ok(&format!("partition elect copy/0 --to {}", leader + 1));
    let (restored, original) = (sh.records("copy"), sh.records("t"));
    assert_eq!((restored.len(), original.len()), (3997, 3997));
    assert!(restored == original);
}

#[test]
fn a_backup_has_no_offset_gap_if_records_are_deleted_while_it_runs() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok(&format!("topic create t {SMALL}"));
    sh.feed("produce t -K :", lines(0..4000, 4000));
    let creating = sh.start_slowly("fetch-bytes", "backup create b");
    until("records are read", || fetched_bytes(&broker.admin) > 0);
    sh.ok("topic trim t --before 3990 -y");
    assert_eq!(sh.finish(creating), Some(0));
    sh.ok("backup restore b --as copy");
    assert_eq!(sh.offset("copy", "earliest"), Some(3990));
    assert_eq!(sh.records("copy"), sh.records("t"));
}

#[test]
fn a_backup_contains_every_key_if_the_topic_is_compacted_while_it_runs() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    let compacts = "-c cleanup.policy=compact -c min.cleanable.dirty.ratio=0";
    sh.ok(&format!("topic create t {SMALL} {compacts}"));
    sh.feed("produce t -K :", lines(0..4000, 4000));
    let mut creating = sh.start_slowly("fetch-bytes", "backup create b");
    until("records are read", || fetched_bytes(&broker.admin) > 0);
    // New values for the keys that the backup reads last, and enough behind them to finish their segment.
    let newer = lines(7900..8000, 4000) + &lines(0..200, 1);
    sh.feed("produce t -K :", newer);
    let is_compacted = || !sh.ok("consume t -o 3950 -n 1 -f %o").starts_with("39");
    until("the old values are removed", is_compacted);
    assert_runs(&mut creating);
    assert_eq!(sh.finish(creating), Some(0));
    sh.ok("backup restore b --as copy");
    let table = |topic| -> BTreeMap<_, _> {
        let records = sh.records(topic).into_iter();
        records.map(|one| (one["key"].to_string(), one)).collect()
    };
    let restored = table("copy");
    assert!(restored.len() == 4000 && restored == table("t"));
}
