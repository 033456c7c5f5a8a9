//! The journal of a broker, and `highwater log replay`. The temporary directory must be on ext4 or XFS.

use highwater_tests::command_line::{Broker, run, run_args};
use highwater_tests::waiting::until;

use crate::output::{Outcome as _, Text as _};
use crate::shell::Cli as _;

#[test]
fn the_journal_file_survives_a_kill_and_is_removed_by_a_clean_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let (root, file) = (dir.path().to_str().unwrap(), dir.path().join("journal"));
    let log = |subcommand: &str| run_args(&["log", subcommand, root]);
    let settings = ["--set", "storage.journal.bytes=64KiB"];
    let broker = Broker::start_in(dir.path(), &settings);
    broker.ok("topic create t -p 1");
    let metrics = || broker.http("GET", "/metrics", "").1;
    metrics().assert_has("\nhighwater_journal_running 0\n");
    metrics().assert_has("\nhighwater_journal_commits_total 0\n");
    let mut sent = 0;
    until("the journal has taken a record", || {
        broker.feed("produce t", "a\n");
        sent += 1;
        !metrics().contains("\nhighwater_journal_commits_total 0\n")
    });
    metrics().assert_has("\nhighwater_journal_running 1\n");
    log("replay").fails_with(1, "in use by another process");

    drop(broker);
    assert_eq!(file.metadata().unwrap().len(), 64 << 10);
    for subcommand in ["dump", "verify"] {
        let advice = format!("`highwater log replay {root}`");
        log(subcommand).stderr.assert_has(&advice);
    }
    let replayed = run_args(&["log", "replay", root, "-o", "json"]).json();
    assert_eq!(replayed["has_journal"], true);
    assert_eq!(replayed["restored_bytes"], 0, "a kill keeps the page cache");
    assert!(file.exists());

    let mut broker = Broker::start_in(dir.path(), &settings);
    assert_eq!(broker.ok("consume t -o start -e"), "a\n".repeat(sent));
    broker.stop();
    assert!(!file.exists());
    log("replay").ok_with("there is no journal");
    assert_eq!(log("verify").stderr, "");
}

#[test]
fn log_replay_refuses_a_path_that_is_not_a_data_directory() {
    run("log replay /nowhere").fails(5);
    let dir = tempfile::tempdir().unwrap();
    run_args(&["log", "replay", dir.path().to_str().unwrap()]).fails_with(1, "data-dir");
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}
