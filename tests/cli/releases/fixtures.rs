//! What a release has stored opens whole, opens again, and takes new records.
//!
//! A fixture is `NAME.tar.gz`, with `NAME.json` beside it:
//!
//! | field | meaning |
//! |---|---|
//! | `nodes`, `settings` | the data directories, and the settings of their brokers; one that the archive lacks joins as a new broker |
//! | `offline` | checks without a broker |
//! | `prepare` | checks that run once, before the others |
//! | `checks` | checks that hold after every start |
//! | `kafka` | what Kafka's clients read back after every start of a single broker; see `kafka.rs` |
//! | `then` | checks that write |
//! | `users`, `tokens` | logins, which are checked with security on; a user without a `password` has its certificate in the first node |
//!
//! A check is a command (`run`, `stdin`) with its `status`, 0 by default, and its output: `text`, `json` to which fields
//! may have been added, or the digest of its `records`. With `after_loading` it waits for coordinators.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use highwater_protocol::metadata_version::{FLOOR, MetadataVersions};
use highwater_rig::{BrokerProcess, Cleanup, Cluster, Launch};
use highwater_tests::cluster_process::free_addresses;
use serde_json::{Value, json};

use super::workdir::{Workdir, http, kafka_listener, patiently, reach, stop_cleanly, with_options};
use super::{entries, items, kafka, members, read_json, releases, releases_dir, text};

/// Fixtures that are checked at the same time.
const PARALLEL: usize = 4;

/// An unpacked fixture.
pub(crate) struct Fixture {
    pub(crate) work: Workdir,
    pub(crate) expected: Value,
    pub(crate) name: String,
    /// The Kafka listener and its setting, if the fixture needs one.
    listener: Option<(SocketAddr, String)>,
}

impl Fixture {
    pub(crate) fn unpack(release: &Path, name: &str) -> Self {
        let work = Workdir::new();
        work.tar("-xzf", &release.join(format!("{name}.tar.gz")), &[]);
        let expected = read_json(&release.join(format!("{name}.json")));
        Self {
            work,
            listener: expected["kafka"].is_array().then(kafka_listener),
            expected,
            name: format!("{}/{name}", release.file_name().unwrap().display()),
        }
    }

    fn strings(&self, field: &str) -> Vec<String> {
        let values = items(&self.expected[field]).iter();
        values.map(|value| text(value).to_owned()).collect()
    }

    fn settings(&self) -> Vec<String> {
        let mut settings = self.strings("settings");
        settings.extend(self.listener.iter().map(|(_, setting)| setting.clone()));
        settings
    }

    pub(crate) fn launches(&self) -> Vec<Launch> {
        self.work.launches(&self.strings("nodes"), &self.settings())
    }

    pub(crate) fn start(&self) -> Cluster {
        self.work.start(&self.strings("nodes"), &self.settings())
    }

    /// The `metadata.version` in force.
    pub(crate) fn version(&self, reach: &str) -> u16 {
        let info = self.work.json(&format!("cluster info {reach}"));
        u16::try_from(info["metadata_version"].as_u64().unwrap()).unwrap()
    }

    /// Runs checks, with the words `reach` after each command.
    pub(crate) fn assert(&self, stage: &str, checks: &Value, reach: &str) {
        for check in items(checks) {
            let attempt = || outcome(&self.work, check, reach);
            let result = if check["after_loading"] == true {
                patiently(attempt)
            } else {
                attempt()
            };
            if let Err(problem) = result {
                panic!("{}, {stage}: {}: {problem}", self.name, check["run"]);
            }
        }
    }

    /// Runs the checks that hold after every start.
    pub(crate) fn assert_whole(&self, stage: &str, reach: &str) {
        self.assert(stage, &self.expected["checks"], reach);
        if let Some((address, _)) = &self.listener {
            let what = format!("{}, {stage}", self.name);
            kafka::assert_stored(&what, *address, &self.expected["kafka"]);
        }
    }

    pub(crate) fn check(&self) {
        let expected = &self.expected;
        self.assert("offline", &expected["offline"], "");
        let nodes = self.strings("nodes");
        if nodes.is_empty() {
            return;
        }
        let mut cluster = self.start();
        let reach = reach(&cluster);
        assert!(self.version(&reach) >= FLOOR.get(), "{}", self.name);
        self.assert("preparation", &expected["prepare"], &reach);
        self.assert_whole("first start", &reach);
        self.work.restart(&mut cluster);
        self.assert_whole("second start", &reach);
        self.assert("new records", &expected["then"], &reach);
        stop_cleanly(&mut cluster);
        for node in &nodes {
            self.work.ok(&format!("log verify {node}"));
        }
        if expected["users"].is_array() {
            self.check_logins(&nodes[0]);
        }
    }

    /// Closes the broker, which makes or renews its certificates. The stored passwords, rules and tokens must be in force.
    fn check_logins(&self, node: &str) {
        let addresses = free_addresses(1);
        let launch = self.work.launch(node, &addresses[0]);
        let launch = launch.settings(self.strings("settings"));
        let broker = BrokerProcess::start(&launch.arguments(["--secure"]), &Cleanup::default());
        let broker = broker.unwrap_or_else(|error| panic!("{}: {error}", self.name));
        let certificates = files(&self.work.path().join(node).join("security"));
        let trust = certificates
            .iter()
            .find(|path| path.ends_with("nodes-ca.pem"));
        let trust = trust.unwrap().strip_prefix(self.work.path()).unwrap();
        let password = self.work.path().join("password");
        for user in items(&self.expected["users"]) {
            let name = text(&user["name"]);
            let login = if let Some(secret) = user["password"].as_str() {
                std::fs::write(&password, secret).unwrap();
                let private = std::fs::Permissions::from_mode(0o600);
                std::fs::set_permissions(&password, private).unwrap();
                format!("--user {name} --password-file password")
            } else {
                let own = format!("{node}/security/user-{name}/user");
                format!("--tls-certificate {own}.pem --tls-key {own}.key")
            };
            let (address, trust) = (broker.address(), trust.display());
            let reach = format!("-b {address} --tls-trust {trust} {login}");
            self.assert(&format!("as {name}"), &user["checks"], &reach);
        }
        for token in items(&self.expected["tokens"]) {
            let secret = Some(text(&token["token"]));
            let (status, _) = http(broker.admin_address(), "GET /v1/topics", "", secret);
            assert_eq!(token["status"], status, "{}: {}", self.name, token["name"]);
        }
    }
}

/// All files below a directory.
pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    entries(dir).into_iter().flat_map(below).collect()
}

fn outcome(work: &Workdir, check: &Value, reach: &str) -> Result<(), String> {
    let line = with_options(text(&check["run"]), reach);
    let ended = work.run(&line, text(&check["stdin"]));
    if i64::from(ended.status) != check["status"].as_i64().unwrap_or(0) {
        return Err(format!("status {}: {}", ended.status, ended.stderr));
    }
    let (expected, found) = if let Some(expected) = check.get("records") {
        (expected, json!(digest(&ended.stdout)))
    } else if let Some(expected) = check.get("json") {
        (expected, serde_json::from_str(&ended.stdout).unwrap())
    } else if let Some(expected) = check.get("text") {
        (expected, json!(ended.stdout))
    } else {
        return Ok(());
    };
    if is_within(expected, &found) {
        return Ok(());
    }
    Err(format!("expected {expected}, found {found}"))
}

/// Objects may have gained fields. Arrays have the same entries, in any order.
fn is_within(expected: &Value, found: &Value) -> bool {
    match (expected, found) {
        (Value::Object(_), Value::Object(found)) => members(expected)
            .all(|(key, value)| found.get(key).is_some_and(|found| is_within(value, found))),
        (Value::Array(expected), Value::Array(found)) => {
            let is_found = |entry: &Value| found.iter().any(|other| is_within(entry, other));
            expected.len() == found.len() && expected.iter().all(is_found)
        }
        _ => expected == found,
    }
}

/// The number of the records that `consume --output json` has printed, and the 64-bit FNV-1a hash of their content, by
/// partition and in the order of arrival.
pub(crate) fn digest(lines: &str) -> String {
    const FIELDS: &str = "partition offset timestamp key key_base64 value value_base64";
    let parse = |line: &str| serde_json::from_str::<Value>(line).unwrap();
    let mut records: Vec<Value> = lines.lines().map(parse).collect();
    records.sort_by_key(|record| record["partition"].as_u64());
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for record in &records {
        let mut content: Vec<&Value> = FIELDS.split(' ').map(|name| &record[name]).collect();
        for header in items(&record["headers"]) {
            content.extend([&header["name"], &header["value"]]);
        }
        for byte in serde_json::to_vec(&content).unwrap() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
    format!("{} records, {hash:016x}", records.len())
}

/// The names of the fixtures in a directory.
pub(crate) fn names(dir: &Path) -> Vec<String> {
    let archive = |path: &PathBuf| {
        let name = path.file_name()?.to_str()?.strip_suffix(".tar.gz")?;
        Some(name.to_owned())
    };
    entries(dir).iter().filter_map(archive).collect()
}

/// The directories with the formats of each `metadata.version`, as the build that introduced it wrote them. The first
/// three versions have only the fixtures of releases.
fn formats() -> Vec<PathBuf> {
    let versions = 4..=MetadataVersions::KNOWN.highest.get();
    let dir = |version| releases_dir().join(format!("metadata-{version}"));
    versions.map(dir).collect()
}

#[test]
fn every_release_and_every_metadata_version_has_fixtures() {
    for release in releases() {
        let names = names(&release);
        for needed in ["clean", "killed", "cluster"] {
            let is_there = names.iter().any(|name| name == needed);
            assert!(is_there, "{} lacks {needed}", release.display());
        }
    }
    for dir in formats() {
        let is_recorded = dir.is_dir() && !names(&dir).is_empty();
        let remedy = "record a fixture as docs/internals/RELEASING.md says";
        assert!(is_recorded, "{} has nothing: {remedy}", dir.display());
    }
}

/// Unpacks every fixture for a check, several at a time.
pub(crate) fn for_all(check: impl Fn(&Fixture) + Sync) {
    let mut waiting: Vec<(PathBuf, String)> = Vec::new();
    for dir in entries(&releases_dir()).iter().filter(|dir| dir.is_dir()) {
        waiting.extend(names(dir).into_iter().map(|name| (dir.clone(), name)));
    }
    // The clusters take longest, so they come first.
    waiting.sort_by_key(|(_, name)| matches!(name.as_str(), "cluster" | "outage"));
    let waiting = Mutex::new(waiting);
    let next = || waiting.lock().unwrap().pop();
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL {
            scope.spawn(|| {
                while let Some((release, name)) = next() {
                    check(&Fixture::unpack(&release, &name));
                }
            });
        }
    });
}

#[test]
fn data_directories_of_all_releases_open_intact_and_accept_new_records() {
    for_all(Fixture::check);
}

#[test]
fn the_fixture_comparison_allows_added_fields_but_no_changed_or_missing_ones() {
    let expected = json!([{"name": "a", "end": 1}, {"name": "b"}]);
    let is_same = |found: Value| is_within(&expected, &found);
    assert!(is_same(
        json!([{"name": "b"}, {"name": "a", "end": 1, "new": 2}])
    ));
    assert!(!is_same(json!([{"name": "b"}, {"name": "a", "end": 2}])));
    assert!(!is_same(json!([{"name": "b"}, {"name": "a"}])));
    assert!(!is_same(
        json!([{"name": "b"}, {"name": "a", "end": 1}, {"name": "c"}])
    ));
}
