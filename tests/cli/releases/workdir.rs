//! A temporary directory in which commands and brokers run as a user would run them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use highwater_rig::{BrokerProcess, Cleanup, Cluster, Launch};
use highwater_tests::broker_process::binary;
use highwater_tests::cluster_process::free_addresses;
use highwater_tests::command_line::{Run, run_command_within};
use highwater_tests::http::{JSON, request};
use serde_json::Value;
use tempfile::TempDir;

/// Time limit of every wait.
const DEADLINE: Duration = Duration::from_secs(120);

pub(crate) struct Workdir {
    dir: TempDir,
    program: PathBuf,
}

impl Workdir {
    pub(crate) fn new() -> Self {
        Self::with_program(binary())
    }

    pub(crate) fn with_program(program: &Path) -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            program: program.canonicalize().unwrap(),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// The command with these words, without the caller's settings and credentials. All its streams are pipes.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(line.split_whitespace())
            .current_dir(self.path())
            .env_clear()
            .envs([("HOME", self.path()), ("TMPDIR", self.path())])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    pub(crate) fn run(&self, line: &str, stdin: &str) -> Run {
        // Longer than the limit that a command is given.
        run_command_within(&mut self.command(line), stdin.as_bytes(), DEADLINE * 2)
    }

    /// The output of a command that must succeed.
    pub(crate) fn ok(&self, line: &str) -> String {
        let ended = self.run(line, "");
        assert_eq!(ended.status, 0, "`{line}`: {ended:?}");
        ended.stdout
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"))).unwrap()
    }

    pub(crate) fn tar(&self, options: &str, archive: &Path, members: &[String]) {
        let mut tar = Command::new("tar");
        tar.args(options.split(' ')).arg(archive).args(members);
        let status = tar.current_dir(self.path()).status().unwrap();
        assert!(status.success(), "{tar:?}: {status}");
    }

    /// A broker on the data directory `name`, with its log beside it.
    pub(crate) fn launch(&self, name: &str, listen: &str) -> Launch {
        Launch::new(&self.program, listen, &self.path().join(name))
            .settings(["kafka.listeners=off", "storage.min.free.bytes=0"])
            .log_to(&self.path().join(format!("{name}.log")))
    }

    /// The brokers of a cluster on these data directories, at new addresses.
    pub(crate) fn launches(&self, names: &[String], settings: &[String]) -> Vec<Launch> {
        let addresses = free_addresses(names.len());
        let seeds = (names.len() > 1).then(|| format!("cluster.seeds={}", addresses.join(",")));
        let launches = names.iter().zip(&addresses).map(|(name, listen)| {
            // The last brokers of a cluster wait for some elections before they stop.
            self.launch(name, listen)
                .settings(["cluster.election.timeout=500ms"])
                .settings(settings)
                .settings(seeds.as_ref())
        });
        launches.collect()
    }

    /// Starts a broker on each of these data directories, and waits until the cluster is healthy.
    pub(crate) fn start(&self, names: &[String], settings: &[String]) -> Cluster {
        let cluster = Cluster::start(self.launches(names, settings), &Cleanup::default());
        let cluster = cluster.unwrap_or_else(|error| panic!("{error}"));
        self.await_health(&cluster);
        cluster
    }

    /// Stops all brokers, and starts them again.
    pub(crate) fn restart(&self, cluster: &mut Cluster) {
        stop_cleanly(cluster);
        let started = cluster.restart_all();
        started.unwrap_or_else(|error| panic!("{error}"));
        self.await_health(cluster);
    }

    pub(crate) fn await_health(&self, cluster: &Cluster) {
        let (limit, reach) = (DEADLINE.as_secs(), reach(cluster));
        self.ok(&format!(
            "cluster health --wait healthy --timeout {limit}s {reach}"
        ));
    }
}

/// Starts one broker, and waits until it serves.
pub(crate) fn start(launch: &Launch) -> BrokerProcess {
    BrokerProcess::start(launch, &Cleanup::default()).unwrap_or_else(|error| panic!("{error}"))
}

/// A free address for a Kafka listener, and the setting that opens it.
pub(crate) fn kafka_listener() -> (SocketAddr, String) {
    let address = free_addresses(1).remove(0);
    let setting = format!("kafka.listeners={address}");
    (address.parse().unwrap(), setting)
}

/// The words that make a command use this cluster.
pub(crate) fn reach(cluster: &Cluster) -> String {
    format!("-b {}", cluster.seeds().join(","))
}

/// A command with further options, which go before the program that it runs.
pub(crate) fn with_options(line: &str, options: &str) -> String {
    let (own, program) = line.split_at(line.find(" -- ").unwrap_or(line.len()));
    format!("{own} {options}{program}")
}

/// Shuts all brokers down cleanly.
pub(crate) fn stop_cleanly(cluster: &mut Cluster) {
    let stopped = cluster.stop_all();
    stopped.unwrap_or_else(|error| panic!("{error}"));
}

/// Repeats an attempt until it succeeds, and returns its last result.
pub(crate) fn patiently(mut attempt: impl FnMut() -> Result<(), String>) -> Result<(), String> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < DEADLINE => std::thread::sleep(Duration::from_millis(100)),
            result => return result,
        }
    }
}

pub(crate) fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let reached = patiently(|| is_so().then_some(()).ok_or_else(String::new));
    assert!(reached.is_ok(), "not within {DEADLINE:?}: {what}");
}

/// Sends a request such as `GET /metrics` to an admin endpoint, and returns the status and the body.
pub(crate) fn http(to: SocketAddr, line: &str, body: &str, token: Option<&str>) -> (u16, String) {
    let login = token.map(|token| format!("Bearer {token}"));
    let mut headers = vec![JSON];
    headers.extend(login.as_deref().map(|login| ("authorization", login)));
    let response = request(&to.to_string(), line, &headers, body).unwrap();
    (response.status, response.body)
}
