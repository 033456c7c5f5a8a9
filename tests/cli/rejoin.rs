//! A broker whose identity or files of the quorum are damaged: what heals by itself, and `highwater quorum rejoin`.

use std::path::Path;

use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::command_line::{command_at, run, run_command};
use highwater_tests::rot::{dir_of_topic, files, flip_bit};

use crate::output::{Outcome as _, Text as _};

/// The founder, whose log begins with itself as the only voter.
const HURT: usize = 0;
const TOPICS: [(&str, u32); 2] = [("replicated", 3), ("single", 1)];
const RECORDS: &str = "0\n1\n2\n";

fn ok(cluster: &ClusterProcess, line: &str, input: &str) -> String {
    let mut command = command_at(&cluster.seeds().join(","), line);
    run_command(&mut command, input.as_bytes()).ok()
}

fn until_healthy(cluster: &ClusterProcess) {
    ok(cluster, "cluster health --wait healthy --timeout 55s", "");
}

/// Three brokers, each of which has the only copy of a partition.
fn filled_cluster() -> ClusterProcess {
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

fn restart_and_read(cluster: &mut ClusterProcess) {
    cluster.restart(HURT);
    until_healthy(cluster);
    for (topic, _) in TOPICS {
        let read = ok(cluster, &format!("consume {topic} -o start -e"), "");
        let mut values: Vec<_> = read.lines().collect();
        values.sort_unstable();
        assert_eq!(values.concat(), "000111222", "{topic}");
    }
}

/// The arguments of the command in the refusal of a start, which must name this file.
fn printed_command(cluster: &ClusterProcess, file: &str) -> String {
    let said = cluster.refused(HURT);
    said.assert_has(file);
    let mut quoted = said.split('`');
    let command = quoted.find(|text| text.starts_with("highwater quorum rejoin"));
    let command = command.unwrap_or_else(|| panic!("no command in {said}"));
    command.trim_start_matches("highwater ").to_owned()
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
fn the_suggested_rejoin_command_restores_a_broker_with_corrupt_metadata_files() {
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
    for (file, damage) in damages {
        cluster.terminate(HURT);
        damage();
        let kept = rejoin(&printed_command(&cluster, file));
        for name in ["raft", "broker-epoch", "identity"] {
            assert!(Path::new(&kept).join(name).exists(), "{name} after {file}");
        }
        restart_and_read(&mut cluster);
    }
    // The node counts as a voter again.
    cluster.kill(1);
    ok(&cluster, "topic delete single -y", "");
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
    rejoin(&format!(
        "quorum rejoin --data-dir {}",
        cluster.data_dir(HURT).display()
    ));
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
    restart_and_read(&mut cluster);
}
