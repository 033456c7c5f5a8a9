//! A cluster of the previous release gets this build one broker at a time, under load, and loses nothing.

use std::path::PathBuf;
use std::process::Child;

use highwater_protocol::metadata_version::{FLOOR, MetadataVersions};
use highwater_rig::{BrokerProcess, Launch};
use highwater_storage::io::disk::FsDisk;
use highwater_storage::journal;
use highwater_tests::broker_process::{binary, refused};
use highwater_tests::cluster_process::free_addresses;
use rustix::process::{Pid, Signal, kill_process};

use super::fixtures::files;
use super::record::fill_metadata_log;
use super::workdir::{Workdir, start, until};
use super::{items, releases_dir};

/// Records per second in each topic of a checker. With more, unoptimized workers on two slow cores fall so far behind that they
/// cannot finish their queues in the end.
const RATE: u32 = 30;

const ALL_PARTS: &str = "group,table,copy,transfers,queue";

/// What the checker of the previous release can use at a stored version. Its table is left to this build's checker, because it
/// takes two readers of a table for one, and then reports a new leader's lower bound as a high watermark that went back.
fn old_parts(stored: Option<u16>) -> &'static str {
    match stored {
        Some(1) => "nothing",
        Some(2..=5) => "group,copy,transfers",
        _ => "group,copy,transfers,queue",
    }
}

/// `highwater verify run`: producers with `acks=all`, a group, a compacted table and transactions. Killed when dropped.
struct Checker<'a> {
    work: &'a Workdir,
    topic: &'a str,
    reach: &'a str,
    has_transactions: bool,
    child: Child,
}

impl<'a> Checker<'a> {
    fn start(work: &'a Workdir, topic: &'a str, reach: &'a str, parts: &str) -> Self {
        let line = format!("verify run -d 1h --rate {RATE} --topic {topic} --with {parts} {reach}");
        let report = std::fs::File::create(work.path().join("report")).unwrap();
        let mut command = work.command(&line);
        command.stderr(report.try_clone().unwrap()).stdout(report);
        Self {
            work,
            topic,
            reach,
            has_transactions: parts.contains("transfers"),
            child: command.spawn().unwrap(),
        }
    }

    fn report(&self) -> String {
        std::fs::read_to_string(self.work.path().join("report")).unwrap()
    }

    /// The sum of the end offsets of one of its topics; `None` while they cannot be read.
    fn end(&mut self, suffix: &str) -> Option<u64> {
        let runs = self.child.try_wait().unwrap().is_none();
        assert!(runs, "{}", self.report());
        let line = format!(
            "topic offsets {}{suffix} -o json {}",
            self.topic, self.reach
        );
        let ended = self.work.run(&line, "");
        if ended.status != 0 {
            return None;
        }
        let partitions: serde_json::Value = serde_json::from_str(&ended.stdout).unwrap();
        let ends = items(&partitions).iter();
        Some(ends.map(|one| one["end_offset"].as_u64().unwrap()).sum())
    }

    fn end_load(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
    }

    fn assert_valid(mut self) {
        let status = self.child.wait().unwrap();
        println!("{}", self.report());
        let topic = self.topic;
        assert!(status.success(), "the result of `{topic}`: {status}");
    }
}

impl Drop for Checker<'_> {
    fn drop(&mut self) {
        // It has usually ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until the stream and both transactional topics of each checker have grown.
fn await_growth(checkers: &mut [Checker<'_>]) {
    let mut goals = Vec::new();
    for (at, checker) in checkers.iter_mut().enumerate() {
        for (suffix, records) in [("-accounts", 20), ("-copy", 100), ("", 200)] {
            if !checker.has_transactions && !suffix.is_empty() {
                continue;
            }
            until(&format!("{}{suffix} can be read", checker.topic), || {
                let end = checker.end(suffix);
                goals.extend(end.map(|end| (at, suffix, end + records)));
                end.is_some()
            });
        }
    }
    for (at, suffix, goal) in goals {
        let checker = &mut checkers[at];
        until(&format!("{}{suffix} grows", checker.topic), || {
            // Each look starts a process, which takes CPU time from the brokers.
            let has_grown = checker.end(suffix) >= Some(goal);
            if !has_grown {
                std::thread::sleep(std::time::Duration::from_secs(1));
            }
            has_grown
        });
    }
}

fn previous() -> PathBuf {
    PathBuf::from(std::env::var_os("PREVIOUS_BINARY").expect("PREVIOUS_BINARY"))
}

#[test]
#[ignore = "needs the previous release in PREVIOUS_BINARY; .ci/rolling-upgrade runs it"]
fn a_rolling_upgrade_under_load_loses_nothing() {
    roll_under_load(None);
}

#[test]
#[ignore = "needs the previous release in PREVIOUS_BINARY; .ci/rolling-upgrade runs it"]
fn a_rolling_upgrade_raises_every_old_metadata_version_to_the_floor_under_load() {
    for stored in 1..FLOOR.get() {
        println!("from metadata.version {stored}");
        roll_under_load(Some(stored));
    }
}

/// With `stored`, the cluster has the data of the first release, and this `metadata.version`.
fn roll_under_load(stored: Option<u16>) {
    let previous = previous();
    let (old, new) = (Workdir::with_program(&previous), Workdir::new());
    if stored.is_some() {
        old.tar("-xzf", &releases_dir().join("07874dc/cluster.tar.gz"), &[]);
    }
    let addresses = free_addresses(3);
    let reach = format!("-b {}", addresses.join(","));
    let seeds = format!("cluster.seeds={}", addresses.join(","));
    let launch = |at: usize, is_new: bool| {
        let program = if is_new { binary() } else { previous.as_path() };
        let dir = old.path().join(format!("node-{}", at + 1));
        Launch::new(program, &addresses[at], &dir)
            .settings([seeds.as_str()])
            .settings(["kafka.listeners=off", "storage.min.free.bytes=0"])
            .log_to(&dir.with_extension("log"))
    };
    let mut brokers: Vec<BrokerProcess> = std::thread::scope(|scope| {
        let launches = [0, 1, 2].map(|at| launch(at, false));
        let starting = launches.map(|launch| scope.spawn(move || start(&launch)));
        starting.map(|thread| thread.join().unwrap()).into()
    });
    let await_health = || {
        new.ok(&format!(
            "cluster health --wait healthy --timeout 2m {reach}"
        ))
    };
    until("three voters", || {
        let quorum = old.json(&format!("cluster quorum {reach}"));
        let members = items(&quorum["members"]).iter();
        members.filter(|member| member["voter"] == true).count() == 3
    });
    await_health();

    let mut checkers = Vec::new();
    match stored {
        Some(version) => drop(old.ok(&format!("cluster upgrade -y --to {version} {reach}"))),
        // The clients of both builds meet the brokers of both.
        None => checkers.push(Checker::start(&new, "new", &reach, ALL_PARTS)),
    }
    checkers.push(Checker::start(&old, "old", &reach, old_parts(stored)));
    await_growth(&mut checkers);
    // Before `cluster upgrade` a broker can go back.
    for (at, is_new) in [(0, true), (1, true), (0, false), (2, true), (0, true)] {
        brokers.remove(at).stop().unwrap();
        await_growth(&mut checkers);
        brokers.insert(at, start(&launch(at, is_new)));
        await_health();
        // This build's checker needs the floor, which the first new broker has brought.
        if checkers.len() == 1 {
            checkers.push(Checker::start(&new, "new", &reach, "table"));
        }
        await_growth(&mut checkers);
    }
    let raised = new.json(&format!("cluster upgrade -y {reach}"));
    let highest = MetadataVersions::KNOWN.highest.get();
    assert_eq!(raised["before"], FLOOR.get(), "{raised}");
    assert_eq!(raised["now"], highest, "{raised}");
    await_growth(&mut checkers);
    // The workers of one checker must not compete with the load of the other while they finish.
    checkers.iter().for_each(Checker::end_load);
    for checker in checkers {
        checker.assert_valid();
    }
    for broker in brokers {
        broker.stop().unwrap();
    }
    for at in 1..=3 {
        let dir = old.path().join(format!("node-{at}"));
        new.ok(&format!("log verify {}", dir.display()));
    }
}

#[test]
#[ignore = "needs the previous release in PREVIOUS_BINARY; .ci/rolling-upgrade runs it"]
fn the_previous_release_reads_a_metadata_snapshot_written_by_this_build() {
    let old = Workdir::with_program(&previous());
    let address = free_addresses(1).remove(0);
    let run = |line: &str| old.ok(&format!("{line} -b {address}"));
    let state =
        || ["topic list", "user list", "acl list"].map(|line| run(&format!("{line} -o json")));
    let launch = old.launch("node", &address);
    let broker = start(&launch);
    for line in [
        "topic create orders -p 2",
        "topic create deleted",
        "topic delete deleted -y",
        "consume orders -g billing -e",
        "user create shop --no-password",
        "acl allow shop read --topic orders",
    ] {
        run(line);
    }
    let before = state();
    broker.stop().unwrap();

    let upgraded = Launch::new(binary(), &address, launch.data_dir());
    let upgraded = upgraded.log_to(&old.path().join("upgraded.log"));
    let broker = start(&upgraded.settings(["kafka.listeners=off", "storage.min.free.bytes=0"]));
    fill_metadata_log([&broker].into_iter(), "orders");
    broker.stop().unwrap();

    let broker = start(&launch);
    assert_eq!(state(), before);
    broker.stop().unwrap();
}

#[test]
#[ignore = "needs the previous release in PREVIOUS_BINARY; .ci/rolling-upgrade runs it"]
fn a_broker_of_either_release_catches_up_by_a_snapshot_from_the_other() {
    let (old, new) = (Workdir::with_program(&previous()), Workdir::new());
    for (founding, joining) in [(&old, &new), (&new, &old)] {
        let addresses = free_addresses(2);
        let reach = format!("-b {}", addresses[0]);
        // A cluster that this build forms has a version that the previous release does not know.
        let launch = founding.launch("founder", &addresses[0]);
        let forming = Launch::new(&previous(), &addresses[0], launch.data_dir());
        let founder = start(&forming.settings(["kafka.listeners=off", "storage.min.free.bytes=0"]));
        old.ok(&format!("topic create orders -p 1 {reach}"));
        founder.stop().unwrap();
        let founder = start(&launch);
        fill_metadata_log([&founder].into_iter(), "orders");

        let launch = joining.launch("joiner", &addresses[1]);
        let joiner = start(&launch.settings([format!("cluster.seeds={}", addresses[0])]));
        let purged = joiner.launch().data_dir().join("raft/purged");
        until("the snapshot is installed", || purged.exists());
        let topics = joining.ok(&format!("topic list -b {}", addresses[1]));
        assert!(topics.contains("orders"), "{topics}");
        joiner.stop().unwrap();
        founder.stop().unwrap();
    }
}

#[test]
#[ignore = "needs the previous release in PREVIOUS_BINARY; .ci/rolling-upgrade runs it"]
fn a_killed_broker_can_be_downgraded_until_the_metadata_version_is_raised() {
    let (old, new) = (Workdir::with_program(&previous()), Workdir::new());
    let address = free_addresses(1).remove(0);
    let launch = old.launch("node", &address);
    let dir = launch.data_dir();
    let upgraded = Launch::new(binary(), &address, dir)
        .settings(["kafka.listeners=off", "storage.min.free.bytes=0"])
        .settings(["storage.journal.bytes=64KiB"])
        .log_to(&old.path().join("upgraded.log"));
    let produce = |line: &str| {
        new.run(&format!("produce orders -b {address}"), line).ok();
    };
    let consume = format!("consume orders -e -b {address}");
    let broker = start(&launch);
    old.ok(&format!("topic create orders -p 1 -b {address}"));
    broker.stop().unwrap();

    let broker = start(&upgraded);
    produce("first\n");
    until("a journal begins", || journal::exists(&FsDisk, dir));
    produce("second\n");
    broker.kill().unwrap();
    let broker = start(&launch);
    assert_eq!(old.ok(&consume), "first\nsecond\n");
    broker.stop().unwrap();

    let broker = start(&upgraded);
    let raised = new.json(&format!("cluster upgrade -y -b {address}"));
    produce("third\n");
    broker.stop().unwrap();
    let segments = || -> Vec<_> {
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|end| end == "log");
        let read = |path: PathBuf| (std::fs::read(&path).unwrap(), path);
        files(dir)
            .into_iter()
            .filter(is_segment)
            .map(read)
            .collect()
    };
    let before = segments();
    let log = refused(&launch);
    let remedy = format!("a build that knows {}", raised["now"]);
    assert!(log.contains(&remedy), "{log}");
    assert!(segments() == before, "changed: {log}");
    let broker = start(&upgraded);
    assert_eq!(new.ok(&consume), "first\nsecond\nthird\n");
    broker.stop().unwrap();
}
