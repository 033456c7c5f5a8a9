//! A broker whose data directory is empty, or was replaced, takes the place of its former self.

use std::fs;

use highwater_tests::cluster_process::{ClusterProcess, LONG_ELECTION_TIMEOUT, QUICK, quick_but};
use highwater_tests::command_line::{command_at, run, run_command};
use highwater_tests::waiting::{retry, until};

use crate::doctor::Starting;
use crate::output::Outcome as _;
use crate::rejoin::{HURT, filled_cluster, ok, restart_and_read, until_healthy, until_it_waits};

fn cluster_with_replicated_records() -> ClusterProcess {
    let cluster = filled_cluster();
    ok(&cluster, "topic delete single -y", "");
    cluster
}

/// Reads with the replaced broker as one of only two, so that it must vote and have the records.
fn read_without_another_broker(cluster: &mut ClusterProcess) -> String {
    until_healthy(cluster);
    cluster.kill(1);
    ok(cluster, "topic create proof -r 2", "");
    let read = ok(cluster, "consume replicated -o start -e", "");
    let mut values: Vec<_> = read.lines().collect();
    values.sort_unstable();
    values.concat()
}

#[test]
fn a_broker_with_an_empty_disk_takes_its_node_id_its_vote_and_its_replicas_again() {
    let mut cluster = cluster_with_replicated_records();
    for _ in 0..2 {
        cluster.kill(HURT);
        fs::remove_dir_all(cluster.data_dir(HURT)).unwrap();
        cluster.restart(HURT);
        until_healthy(&cluster);
    }
    assert!(!cluster.data_dir(HURT).join("before-rejoin-1").exists());
    assert_eq!(read_without_another_broker(&mut cluster), "000111222");
}

#[test]
fn an_empty_disk_waits_for_a_volume_that_has_the_only_copy_of_a_partition() {
    let mut cluster = filled_cluster();
    let dir = cluster.data_dir(HURT).to_owned();
    let unmounted = dir.with_extension("unmounted");
    cluster.terminate(HURT);
    fs::rename(&dir, &unmounted).unwrap();
    // The second start must not succeed because of files that the first one has created.
    for _ in 0..2 {
        until_it_waits(&cluster, HURT, "the only copy of records of single/");
    }
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&unmounted, &dir).unwrap();
    restart_and_read(&mut cluster);
    assert!(!dir.join("before-rejoin-1").exists());
}

#[test]
fn a_volume_that_comes_back_after_its_replacement_catches_up() {
    let mut cluster = cluster_with_replicated_records();
    let dir = cluster.data_dir(HURT).to_owned();
    let unmounted = dir.with_extension("unmounted");
    cluster.terminate(HURT);
    fs::rename(&dir, &unmounted).unwrap();
    cluster.restart(HURT);
    until_healthy(&cluster);
    ok(&cluster, "produce replicated", "3\n");
    cluster.terminate(HURT);
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&unmounted, &dir).unwrap();
    cluster.restart(HURT);
    assert!(dir.join("before-rejoin-1/raft/vote").exists());
    assert_eq!(read_without_another_broker(&mut cluster), "0001112223");
}

#[test]
fn one_start_repairs_a_volume_that_was_replaced_and_has_also_lost_its_vote() {
    let mut cluster = cluster_with_replicated_records();
    let dir = cluster.data_dir(HURT).to_owned();
    let unmounted = dir.with_extension("unmounted");
    cluster.terminate(HURT);
    fs::rename(&dir, &unmounted).unwrap();
    cluster.restart(HURT);
    until_healthy(&cluster);
    cluster.terminate(HURT);
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&unmounted, &dir).unwrap();
    fs::remove_file(dir.join("raft/vote")).unwrap();
    cluster.restart(HURT);
    assert_eq!(read_without_another_broker(&mut cluster), "000111222");
}

/// Broker 3 misses a topic that the other two commit. The old volume of broker 1 lacks it too, and must not elect broker 3.
#[test]
fn a_replaced_volume_does_not_help_to_elect_a_voter_that_lacks_committed_metadata() {
    let mut cluster = cluster_with_replicated_records();
    let dir = cluster.data_dir(HURT).to_owned();
    let unmounted = dir.with_extension("unmounted");
    cluster.terminate(HURT);
    fs::rename(&dir, &unmounted).unwrap();
    cluster.restart(HURT);
    until_healthy(&cluster);
    cluster.terminate(2);
    ok(&cluster, "topic create late -r 2", "");
    cluster.kill(1);
    cluster.kill(HURT);
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&unmounted, &dir).unwrap();

    let reports = |index| cluster.log(index).matches("waiting to register").count();
    let before = reports(2);
    let started = [HURT, 2].map(|index| Starting(cluster.spawn(index)));
    // A report comes every 5 s, which is longer than the wait of a voter after a kill.
    until("it has waited in vain", || reports(2) >= before + 2);
    drop(started);
    cluster.restart_all();
    until_healthy(&cluster);
    assert!(ok(&cluster, "topic list", "").contains("late"));
}

#[test]
fn volumes_that_come_back_together_name_the_directories_that_have_replaced_them() {
    let mut cluster = cluster_with_replicated_records();
    let dirs = [0, 1].map(|index| cluster.data_dir(index).to_owned());
    let exchange = |away: &str, back: &str| {
        for dir in &dirs {
            fs::rename(dir, dir.with_extension(away)).unwrap();
            fs::rename(dir.with_extension(back), dir).unwrap();
        }
    };
    for (index, dir) in dirs.iter().enumerate() {
        cluster.terminate(index);
        fs::rename(dir, dir.with_extension("volume")).unwrap();
        cluster.restart(index);
        until_healthy(&cluster);
    }
    // A controller that still runs would tell the old volumes that they were replaced, and their own logs would say so.
    for index in [2, 0, 1] {
        cluster.terminate(index);
    }
    exchange("hidden", "volume");
    let started = [0, 1, 2].map(|index| Starting(cluster.spawn(index)));
    let cause = "one of the two has replaced the other";
    until("the log names the cause", || cluster.log(2).contains(cause));
    retry("doctor names the cause", || {
        let mut doctor = command_at(&cluster.seeds()[2], "doctor -o json");
        let report = run_command(&mut doctor, b"").stdout;
        report.contains(cause).then_some(()).ok_or(report)
    });
    drop(started);
    exchange("volume", "hidden");
    cluster.restart_all();
    assert_eq!(read_without_another_broker(&mut cluster), "000111222");
}

#[test]
fn a_broker_that_runs_while_old_volumes_come_back_names_the_cause_and_the_remedy() {
    assert_third_broker_explains(|_| ());
}

#[test]
fn a_broker_that_has_no_controller_when_old_volumes_come_back_names_the_cause_and_the_remedy() {
    assert_third_broker_explains(|cluster| {
        let before = cluster.log(2).len();
        until("it has no controller", || {
            cluster.log(2)[before..].contains("no controller is known")
        });
    });
}

/// The long election timeout usually lets the third broker stay the controller until it has told the old volumes that they were replaced.
fn assert_third_broker_explains(while_the_others_are_down: fn(&ClusterProcess)) {
    let mut cluster = ClusterProcess::start(3, &quick_but(&[LONG_ELECTION_TIMEOUT]));
    until_healthy(&cluster);
    let dirs = [0, 1].map(|index| cluster.data_dir(index).to_owned());
    for (index, dir) in dirs.iter().enumerate() {
        cluster.terminate(index);
        fs::rename(dir, dir.with_extension("volume")).unwrap();
        cluster.restart(index);
        until_healthy(&cluster);
    }
    for (index, dir) in dirs.iter().enumerate() {
        cluster.terminate(index);
        fs::rename(dir, dir.with_extension("hidden")).unwrap();
        fs::rename(dir.with_extension("volume"), dir).unwrap();
    }
    while_the_others_are_down(&cluster);
    let _started = [0, 1].map(|index| Starting(cluster.spawn(index)));
    let explains = |text: String| {
        let is_named = text.contains("has replaced") && text.contains("under the mount point");
        is_named.then_some(()).ok_or(text)
    };
    retry("the log", || explains(cluster.log(2)));
    let admin = cluster.broker(2).admin_address();
    let health = format!("health --url http://{admin}/readyz");
    retry("/readyz", || explains(run(&health).stderr));
    retry("doctor", || {
        let mut doctor = command_at(&cluster.seeds()[2], "doctor -o json");
        let report = run_command(&mut doctor, b"").stdout;
        let report: serde_json::Value = serde_json::from_str(&report).unwrap_or_default();
        explains(report["findings"].to_string())
    });
}

#[test]
fn a_volume_that_comes_back_with_the_last_copy_of_a_partition_wins_its_election() {
    let mut cluster = ClusterProcess::start(3, &[QUICK, &["cluster.voters=1"]].concat());
    until_healthy(&cluster);
    ok(&cluster, "topic create pair -r 2", "");
    ok(&cluster, "partition move pair/0=2,3 --wait", "");
    ok(&cluster, "produce pair", "kept\n");
    let dir = cluster.data_dir(1).to_owned();
    let unmounted = dir.with_extension("unmounted");
    cluster.terminate(1);
    fs::rename(&dir, &unmounted).unwrap();
    cluster.restart(1);
    until_healthy(&cluster);
    cluster.terminate(2);
    cluster.terminate(1);
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&unmounted, &dir).unwrap();
    cluster.restart(1);
    ok(
        &cluster,
        "partition elect pair/0 --unclean --accept-data-loss",
        "",
    );
    assert_eq!(ok(&cluster, "consume pair -o start -e", ""), "kept\n");
}

#[test]
fn records_that_an_unclean_election_gave_up_are_set_aside_when_their_replica_returns() {
    let settings = ["cluster.voters=1", "storage.retention.check.interval=1s"];
    let mut cluster = ClusterProcess::start(3, &[QUICK, &settings].concat());
    until_healthy(&cluster);
    ok(&cluster, "topic create pair -r 2", "");
    ok(&cluster, "partition move pair/0=2,3 --wait", "");
    cluster.terminate(2);
    ok(&cluster, "produce pair", "given up\n");
    cluster.terminate(1);
    cluster.restart(2);
    until("the stopped leader is fenced", || {
        ok(&cluster, "partition list pair", "").contains("offline")
    });
    ok(
        &cluster,
        "partition elect pair/0 --unclean --accept-data-loss",
        "",
    );
    cluster.restart(1);
    until_healthy(&cluster);
    let mut dirs = fs::read_dir(cluster.data_dir(1))
        .unwrap()
        .map(|one| one.unwrap().path());
    let kept = dirs
        .find(|dir| dir.to_string_lossy().ends_with(".damaged-1"))
        .unwrap();
    let dump = format!("log dump {} --records --output json", kept.display());
    run(&dump).ok_with("given up");

    // They go with the topic's records, even after the partition has moved away.
    ok(&cluster, "partition move pair/0=1,3 --wait", "");
    ok(&cluster, "produce pair", "later\n");
    assert!(kept.exists());
    ok(&cluster, "topic trim pair --before end -y", "");
    until("the log that was set aside is gone", || !kept.exists());
}

#[test]
fn a_coordinator_that_has_missed_an_unclean_election_lowers_offsets_when_it_returns() {
    // The moves leave broker 1 without replicas. It would count as new, and get one of them back.
    let settings = [
        "cluster.voters=1",
        "groups.partitions=1",
        "balance.on.node.add=off",
    ];
    let mut cluster = ClusterProcess::start(4, &[QUICK, &settings].concat());
    until_healthy(&cluster);
    ok(&cluster, "topic create t -r 3", "");
    ok(&cluster, "produce t", "kept\n");
    ok(&cluster, "consume t -g readers -e", "");
    for topic in ["t", "__offsets"] {
        let config = format!("topic config {topic} set min.insync.replicas=1");
        ok(&cluster, &config, "");
        let moving = format!("partition move {topic}/0=2,3,4 --wait");
        ok(&cluster, &moving, "");
    }
    until_healthy(&cluster);
    cluster.terminate(2);
    cluster.terminate(3);
    ok(&cluster, "produce t", "given up\n");
    assert_eq!(ok(&cluster, "consume t -g readers -e", ""), "given up\n");
    cluster.terminate(1);
    cluster.restart(2);
    cluster.restart(3);
    let is = |condition| ok(&cluster, "partition list t", "").contains(condition);
    until("the stopped leader is fenced", || is("offline"));
    let elect = "partition elect t/0 --unclean --accept-data-loss";
    ok(&cluster, elect, "");
    until("the recovery has ended", || is("under-replicated"));
    ok(&cluster, "produce t", "new\n");

    cluster.restart(1);
    until_healthy(&cluster);
    until("the offset is lowered", || {
        ok(&cluster, "group describe readers -o json", "").contains("\"committed_offset\": 1,")
    });
    assert_eq!(ok(&cluster, "consume t -g readers -e", ""), "new\n");
}

#[test]
fn two_empty_disks_of_three_neither_form_a_cluster_nor_outvote_the_last_copy() {
    let mut cluster = ClusterProcess::start(3, QUICK);
    until_healthy(&cluster);
    for index in [0, 1] {
        cluster.kill(index);
    }
    for index in [0, 1] {
        fs::remove_dir_all(cluster.data_dir(index)).unwrap();
    }
    let _other = Starting(cluster.spawn(1));
    until_it_waits(&cluster, 0, "to have a controller");
    let admin = cluster.broker(2).admin_address();
    retry("the last copy names the cause", || {
        let text = run(&format!("health --url http://{admin}/readyz")).stderr;
        let is_named = text.contains("if its volume is missing, mount it");
        is_named.then_some(()).ok_or(text)
    });
    for index in [0, 1] {
        assert!(!cluster.data_dir(index).join("identity").exists());
    }
}
