//! A broker whose identity or files of the quorum are damaged: what heals by itself, and `highwater quorum rejoin`.

use std::path::Path;

use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::command_line::{command_at, run, run_command};
use highwater_tests::rot::{dir_of_topic, files, flip_bit};
use highwater_tests::waiting::until;

use crate::doctor::Starting;
use crate::output::{Outcome as _, Text as _};

/// The founder, whose log begins with itself as the only voter.
pub(crate) const HURT: usize = 0;
const TOPICS: [(&str, u32); 2] = [("replicated", 3), ("single", 1)];
const RECORDS: &str = "0\n1\n2\n";

pub(crate) fn ok(cluster: &ClusterProcess, line: &str, input: &str) -> String {
    let mut command = command_at(&cluster.seeds().join(","), line);
    run_command(&mut command, input.as_bytes()).ok()
}

pub(crate) fn until_healthy(cluster: &ClusterProcess) {
    ok(cluster, "cluster health --wait healthy --timeout 55s", "");
}

/// Three brokers, each of which has the only copy of a partition.
pub(crate) fn filled_cluster() -> ClusterProcess {
    let cluster = ClusterProcess::start(3, QUICK);
    until_healthy(&cluster);
    for (topic, replicas) in TOPICS {
        ok(
            &cluster,
            &format!("topic create {topic} -p 3 -r {replicas}"),
            "",
        );
        for partition in 0..3 {
            ok(
                &cluster,
                &format!("produce {topic} -p {partition}"),
                RECORDS,
            );
        }
    }
    cluster
}

pub(crate) fn restart_and_read(cluster: &mut ClusterProcess) {
    cluster.restart(HURT);
    until_healthy(cluster);
    for (topic, _) in TOPICS {
        let read = ok(cluster, &format!("consume {topic} -o start -e"), "");
        let mut values: Vec<_> = read.lines().collect();
        values.sort_unstable();
        assert_eq!(values.concat(), "000111222", "{topic}");
    }
}

/// Starts a broker, and kills it once it has logged this reason to wait.
pub(crate) fn until_it_waits(cluster: &ClusterProcess, index: usize, reason: &str) {
    let count = || cluster.log(index).matches(reason).count();
    let (before, mut broker) = (count(), Starting(cluster.spawn(index)));
    until(reason, || count() > before);
    assert_eq!(broker.0.try_wait().unwrap(), None, "it has ended");
}

/// Flips a bit that the checksum of the batch covers.
fn spoil_first_batch(segment: &Path) {
    let mut bytes = std::fs::read(segment).unwrap();
    bytes[30] ^= 1;
    std::fs::write(segment, bytes).unwrap();
}

/// Runs the command until the other voters have a controller.
fn rejoin(line: &str) -> String {
    let deadline = std::time::Instant::now() + highwater_tests::waiting::DEADLINE;
    loop {
        let done = run(&format!("{line} -o json"));
        if done.status == 0 || std::time::Instant::now() > deadline {
            return done.json()["kept_in"].as_str().unwrap().to_owned();
        }
        done.fails(1).assert_has("no_quorum");
    }
}

#[test]
fn a_broker_with_corrupt_metadata_files_rejoins_by_itself_and_keeps_its_replicas() {
    let mut cluster = filled_cluster();
    let dir = cluster.data_dir(HURT).to_owned();
    let log = dir_of_topic(&dir, "__metadata");
    let damages: [(&str, &dyn Fn()); 4] = [
        ("raft/vote", &|| flip_bit(&dir.join("raft/vote"), 500)),
        ("`vote`", &|| {
            std::fs::remove_file(dir.join("raft/vote")).unwrap();
        }),
        ("metadata log", &|| {
            spoil_first_batch(&files(&log, ".log")[0]);
        }),
        ("identity", &|| flip_bit(&dir.join("identity"), 0)),
    ];
    for (number, (file, damage)) in (1..).zip(damages) {
        cluster.terminate(HURT);
        damage();
        let logged = cluster.log(HURT).len();
        restart_and_read(&mut cluster);
        cluster.log(HURT)[logged..].assert_has(file);
        for name in ["raft", "identity"] {
            let kept = dir.join(format!("before-rejoin-{number}/{name}"));
            assert!(kept.exists(), "{name} after {file}");
        }
    }
    // The node counts as a voter again.
    cluster.kill(1);
    ok(&cluster, "topic delete single -y", "");
}

#[test]
fn a_broker_with_a_corrupt_vote_leads_again_where_only_it_has_the_last_records() {
    let mut cluster = filled_cluster();
    ok(
        &cluster,
        "topic create pair -r 2 -c min.insync.replicas=1",
        "",
    );
    ok(&cluster, "partition move pair/0=1,2 --wait", "");
    cluster.terminate(1);
    ok(&cluster, "produce pair", "kept\n");
    cluster.terminate(HURT);
    flip_bit(&cluster.data_dir(HURT).join("raft/vote"), 500);
    cluster.restart_all();
    until_healthy(&cluster);
    assert_eq!(ok(&cluster, "consume pair -o start -e", ""), "kept\n");
}

/// Records that are not synced count as complete only with the proof of the orderly stop.
#[test]
fn the_repair_of_corrupt_metadata_keeps_the_proof_of_an_orderly_stop() {
    let mut cluster = filled_cluster();
    let create = "topic create pair -r 2 -c min.insync.replicas=1 -c durability=replicated";
    ok(&cluster, create, "");
    ok(&cluster, "partition move pair/0=1,2 --wait", "");
    let dir = cluster.data_dir(HURT).to_owned();
    let damages: [(&str, &dyn Fn()); 4] = [
        ("vote", &|| flip_bit(&dir.join("raft/vote"), 500)),
        ("no vote", &|| {
            std::fs::remove_file(dir.join("raft/vote")).unwrap();
        }),
        ("log", &|| {
            spoil_first_batch(&files(&dir_of_topic(&dir, "__metadata"), ".log")[0]);
        }),
        ("identity", &|| flip_bit(&dir.join("identity"), 0)),
    ];
    let mut written = String::new();
    for (name, damage) in damages {
        cluster.terminate(1);
        let record = format!("{name}\n");
        ok(&cluster, "produce pair", &record);
        written += &record;
        cluster.terminate(HURT);
        damage();
        cluster.restart_all();
        until_healthy(&cluster);
        assert_eq!(ok(&cluster, "consume pair -o start -e", ""), written);
    }
}

#[test]
fn a_broker_with_corrupt_metadata_waits_for_the_other_voters_and_changes_nothing() {
    let mut cluster = filled_cluster();
    let dir = cluster.data_dir(HURT).to_owned();
    cluster.terminate(HURT);
    cluster.kill(1);
    flip_bit(&dir.join("raft/vote"), 500);
    let before = files(&dir, "");
    until_it_waits(&cluster, HURT, "waiting for a healthy metadata quorum");
    assert_eq!(files(&dir, ""), before);
    cluster.restart_all();
    cluster.terminate(HURT);
    restart_and_read(&mut cluster);
}

#[test]
fn a_broker_with_only_copies_and_a_journal_that_it_cannot_replay_names_a_remedy_that_keeps_its_logs()
 {
    let mut cluster = filled_cluster();
    let dir = cluster.data_dir(HURT).to_owned();
    cluster.terminate(HURT);
    // A broker begins its journal only on demand, and on some file systems.
    std::fs::write(dir.join("journal"), [1; 4096]).unwrap();
    flip_bit(&dir.join("data-dir"), 500);
    until_it_waits(&cluster, HURT, "run `highwater quorum rejoin`");
    rejoin(&format!("quorum rejoin --data-dir {}", dir.display()));
    restart_and_read(&mut cluster);
}

#[test]
fn a_single_broker_with_corrupt_metadata_stops_and_names_the_file() {
    let mut cluster = ClusterProcess::start(1, QUICK);
    cluster.terminate(0);
    flip_bit(&cluster.data_dir(0).join("raft/vote"), 500);
    cluster.refused(0).assert_has("raft/vote");
}

#[test]
fn quorum_rejoin_fails_and_changes_no_files_without_a_healthy_quorum() {
    let mut cluster = filled_cluster();
    let dir = cluster.data_dir(HURT).to_owned();
    let line = format!("quorum rejoin --data-dir {}", dir.display());
    run(&line).fails_with(1, "in use by another process");
    cluster.kill(HURT);
    cluster.kill(1);
    let before = files(&dir, "");
    run(&line).fails_with(1, "highwater quorum recover");
    assert_eq!(files(&dir, ""), before);
}

#[test]
fn a_broker_restarts_despite_a_missing_identity_file_or_a_corrupt_epoch_file() {
    let mut cluster = filled_cluster();
    let dir = cluster.data_dir(HURT).to_owned();
    let damages: [&dyn Fn(); 4] = [
        &|| flip_bit(&dir.join("data-dir"), 500),
        &|| std::fs::remove_file(dir.join("data-dir")).unwrap(),
        &|| std::fs::remove_file(dir.join("identity")).unwrap(),
        &|| flip_bit(&dir.join("broker-epoch"), 500),
    ];
    for damage in damages {
        cluster.terminate(HURT);
        damage();
        restart_and_read(&mut cluster);
    }
}

#[test]
fn a_broker_refuses_to_start_if_its_identity_file_has_another_node_id() {
    let mut cluster = filled_cluster();
    cluster.terminate(HURT);
    let path = cluster.data_dir(HURT).join("identity");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("node = 1", "node = 3")).unwrap();
    cluster
        .refused(HURT)
        .assert_has_all(&["identity", "node 3"]);
    let kept = rejoin(&format!(
        "quorum rejoin --data-dir {}",
        cluster.data_dir(HURT).display()
    ));
    assert!(Path::new(&kept).join("broker-epoch").exists());
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
    restart_and_read(&mut cluster);
}
