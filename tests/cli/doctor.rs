//! `highwater doctor` against broker processes. `tests/faults/remedies` plants the faults, and follows the remedies.

use std::process::Child;
use std::time::{Duration, Instant};

use highwater_client::Client;
use highwater_diagnosis::{Report, Scope, SnapshotTaker, State, Subject};
use highwater_rig::{BrokerProcess, Cleanup, Launch, Observer, node_of, number_of};
use highwater_tests::broker_process::binary;
use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::command_line::{
    Broker, Run, as_user, command_at, launches, run, run_args, run_command, start_cluster,
};
use highwater_tests::waiting::retry;
use serde_json::Value;

use crate::output::{Outcome as _, Text as _, len};
use crate::shell::SESSION_FOR_SLOW_DISK;

/// Repeats a run of `doctor -o json` until it has a finding with this code. Returns the finding and the report.
#[track_caller]
fn finds(code: &str, doctor: impl Fn() -> Run) -> (Value, Value) {
    retry(code, || {
        let run = doctor();
        let report: Value = serde_json::from_str(&run.stdout).unwrap_or_default();
        let mut findings = report["findings"].as_array().into_iter().flatten();
        let Some(finding) = findings.find(|finding| finding["code"] == code) else {
            return Err(run);
        };
        assert_eq!(run.status, 2);
        Ok((finding.clone(), report))
    })
}

#[test]
fn doctor_reports_a_low_open_file_limit_and_how_to_raise_it() {
    let dir = tempfile::tempdir().unwrap();
    let limited = ["sh", "-c", "ulimit -n 512 && exec \"$0\" \"$@\""].map(str::to_owned);
    let launch = Launch::new(binary(), "127.0.0.1:0", dir.path())
        .settings(["log.level=error", SESSION_FOR_SLOW_DISK])
        .behind(&limited);
    let broker = BrokerProcess::start(&launch, &Cleanup::default()).unwrap();
    let address = broker.address().to_string();
    let (finding, report) = finds("file-limit", || {
        run(&format!("doctor -b {address} -o json"))
    });
    assert_eq!(finding["subjects"][0]["kind"], "broker");
    assert_eq!(report["state"], "healthy");

    let text = run(&format!("doctor -b {address}")).stdout;
    text.assert_has_all(&[
        "there is 1 warning",
        "warning file-limit: ",
        "may open 512 files",
        "ulimit -Hn",
        "checks found nothing",
    ]);
    let text = run(&format!("doctor -b {address} --skip file-limit")).ok();
    assert!(!text.contains("file-limit"), "{text}");
    run(&format!("cluster health -b {address}")).ok();
    run("doctor --skip nonsense").fails_with(64, "--list");
    run("doctor --list").ok_with("file-limit");
}

#[test]
fn the_doctor_command_reports_failed_audit_log_writes_to_an_administrator() {
    let dir = tempfile::tempdir().unwrap();
    let audit = "audit.file=/dev/full";
    let flags = ["--secure", "--set", audit, "--set", SESSION_FOR_SLOW_DISK];
    let broker = Broker::start_in(dir.path(), &flags);
    let pki = dir.path().join("security");
    let (admin, pki_text) = (pki.join("user-admin"), pki.to_str().unwrap());
    let doctor = || as_user(&admin, "doctor -o json", b"");
    as_user(&admin, "topic create orders", b"").ok();
    let (_, report) = finds("audit-incomplete", doctor);
    assert_eq!(len(&report["findings"]), 1, "{report}");

    run_args(&["security", "issue", "--dir", pki_text, "--for-user", "eve"]).ok();
    let line = format!("doctor -b {}", broker.address);
    let as_eve = as_user(&pki.join("user-eve"), &line, b"");
    as_eve.exits_with(6, "not checked: ");
    as_eve.stdout.assert_has("NotAuthorized");
}

#[test]
fn a_hung_broker_is_reported_and_the_other_brokers_are_still_checked() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start_cluster(launches(dir.path(), 3, &["cluster.session.timeout=2m"]));
    let seeds = cluster.seeds();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (began, within) = (Instant::now(), Duration::from_secs(60));
        let observer = Observer::new(Client::connect(&seeds[0]).await.unwrap().admin(), within);
        observer.voters(3).await.unwrap();
        // Less than the 3 seconds after which other requests try another broker. A busy machine may need several attempts.
        let mut scope = Scope::OVERVIEW;
        scope.deadline = Duration::from_millis(2900);
        loop {
            let victim = (number_of(observer.controller().await.unwrap()) + 1) % 3;
            // The client's usual broker is the one that hangs.
            let admin = Client::connect(&seeds[victim]).await.unwrap().admin();
            admin.active_brokers().await.unwrap();
            cluster.process(victim).unwrap().pause().unwrap();
            let snapshot = SnapshotTaker::new(admin).snapshot(&scope).await;
            cluster.process(victim).unwrap().resume().unwrap();
            let report = Report::of(&snapshot);
            if report.verdict.state == State::Degraded && snapshot.readings().count() == 2 {
                let hanging = Subject::Broker(node_of(victim));
                assert_eq!(report.findings[0].subjects, [hanging]);
                return;
            }
            assert!(began.elapsed() < within, "{report:#?}");
        }
    });
}

/// A broker that cannot serve yet. It is killed when this is dropped.
pub(crate) struct Starting(pub(crate) Child);

impl Drop for Starting {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn doctor_names_the_voter_that_an_election_waits_for_and_the_command_that_ends_the_wait() {
    let mut cluster = ClusterProcess::start(3, QUICK);
    let seeds = cluster.seeds().to_vec();
    let ask = |seed: &str, line: &str| run_command(&mut command_at(seed, line), b"");
    ask(&seeds[0], "cluster health --wait healthy --timeout 55s").ok();
    for index in 0..3 {
        cluster.kill(index);
    }
    let marker = cluster.data_dir(0).join("raft/unproven-cut");
    std::fs::write(&marker, "").unwrap();
    let dir = cluster.data_dir(0).display().to_string();
    let preview = format!("quorum stop-waiting --data-dir {dir}");
    let accept = format!("{preview} --accept-metadata-loss");
    run(&accept).fails_with(1, "no broker is running");
    let elsewhere = run(&format!("{preview}/missing"));
    elsewhere.fails_with(5, "does not belong to a cluster");
    let _starting = [0, 1].map(|index| Starting(cluster.spawn(index)));
    retry("doctor names the missing voter", || {
        // Only a voter that the other one would elect knows of the wait.
        let reports = [0, 1].map(|index| ask(&seeds[index], "doctor -o json").stdout);
        let names_it = |report: &String| {
            report.contains("a controller waits for node 3")
                && report.contains("highwater quorum stop-waiting")
        };
        reports.iter().any(names_it).then_some(()).ok_or(reports)
    });
    run(&preview).ok_with("With --accept-metadata-loss");
    assert!(marker.exists());
    assert_eq!(run(&format!("{accept} -o json")).json()["ended"], true);
    retry("a controller decides", || {
        let created = ask(&seeds[0], "topic create later --replicas 1 --if-not-exists");
        (created.status == 0).then_some(()).ok_or(created)
    });
    run(&accept).ok_with("no doubt");
}
