//! The machines that the page talks about, on one host.
//!
//! | On the page | Here |
//! |---|---|
//! | `10.0.0.N` | a loopback address that only this test uses, so the ports are those of the page |
//! | `/data` of node N | `data-N` in a temporary directory, where all commands run |
//! | `ssh nodeN systemctl stop highwater`, or `restart` | SIGTERM, and the broker's last command line |
//! | `…the same…` | the rest of the first command of "Form a cluster" |

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;

use highwater_client::ClientConfig;
use highwater_tests::broker_process::binary;
use highwater_tests::cluster_process::{LONG_ELECTION_TIMEOUT, free_addresses, quick_but};
use highwater_tests::command_line::{self, Run, clean, highwater, run_command};
use highwater_tests::waiting::{retry, until};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use super::changes::FORM;
use super::page::{Mode, Script};

/// No shared ports, no dependence on the host's disk, and little load. The page's commands run only once, so a stall of a
/// busy disk must cause no failover.
const SETTINGS: &[&str] = &[
    LONG_ELECTION_TIMEOUT,
    "cluster.session.timeout=6s",
    "replica.lag.time.max=10s",
    "admin.listen=off",
    "console.listen=off",
    "kafka.listeners=off",
    "schemas.listen=off",
    "storage.min.free.bytes=0",
    "heal.disk.max.percent=100",
    "groups.partitions=2",
    "transactions.partitions=2",
    "network.threads=1",
    "network.spin=off",
];

/// The page's addresses are `10.0.0.1` up to this number.
const HOSTS: usize = 6;

/// Number of log lines per broker that a failed test prints.
const LINES_SHOWN: usize = 40;

/// The brokers of one cluster and their operator's shell. The brokers are killed when it is dropped.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) mode: Mode,
    /// The last command line of each node.
    pub(super) launches: BTreeMap<u32, String>,
    running: BTreeMap<u32, Child>,
    hosts: Vec<String>,
    client_config: Option<String>,
    /// The values that were written to the topic `orders`, sorted.
    records: Vec<String>,
    dir: TempDir,
}

impl Site {
    pub(super) fn new(mode: Mode) -> Self {
        let host = |address: &String| address.rsplit_once(':').unwrap().0.to_owned();
        Self {
            mode,
            launches: BTreeMap::new(),
            running: BTreeMap::new(),
            hosts: free_addresses(HOSTS).iter().map(host).collect(),
            client_config: None,
            records: Vec::new(),
            dir: TempDir::with_prefix("highwater-procedures-").unwrap(),
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces the page's addresses.
    pub(super) fn localize(&self, line: &str) -> String {
        let mut line = line.to_owned();
        for (host, number) in self.hosts.iter().zip(1..) {
            line = line.replace(&format!("10.0.0.{number}"), host);
        }
        // A new example on the page must not reach anything outside the test.
        let is_foreign = line.contains("10.0.0.") || line.contains(" /");
        assert!(!is_foreign, "an unknown address or path: {line}");
        line
    }

    /// Runs a line of the page, which must succeed, and returns its output. A broker keeps running.
    #[track_caller]
    pub(super) fn run(&mut self, line: &str) -> String {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["highwater", "broker", ..] => self.launch(line),
            [
                "ssh",
                node,
                "systemctl",
                subcommand @ ("stop" | "restart"),
                "highwater",
            ] => {
                let node = number_after("node", node).unwrap();
                self.stop(node);
                if subcommand == "restart" {
                    self.start(node);
                }
            }
            ["export", assignment] => {
                let file = assignment.strip_prefix("HIGHWATER_CLIENT_CONFIG=");
                self.client_config = Some(file.unwrap().to_owned());
            }
            _ => return self.attempt(line, "").ok(),
        }
        String::new()
    }

    /// Runs lines in order, and returns all their output.
    #[track_caller]
    pub(super) fn run_all(&mut self, lines: &[String]) -> String {
        lines.iter().map(|line| self.run(line)).collect()
    }

    /// Runs a command in a shell, when all brokers have started.
    #[track_caller]
    pub(super) fn attempt(&mut self, line: &str, input: &str) -> Run {
        self.until_ready();
        eprintln!("$ {line}");
        let line = self.localize(line);
        let script = match line.split_once(' ') {
            Some(("highwater", arguments)) => format!("exec \"$0\" {arguments}"),
            Some(("mv" | "cp" | "rm", _)) => line.clone(),
            _ => panic!("an unknown program: {line}"),
        };
        let mut shell = clean("bash");
        shell.args(["-c", &script]).arg(binary());
        match &self.client_config {
            Some(file) => shell.env("HIGHWATER_CLIENT_CONFIG", file),
            None => shell.env("HIGHWATER_BOOTSTRAP", self.bootstrap().join(",")),
        };
        run_command(shell.current_dir(self.dir.path()), input.as_bytes())
    }

    /// The JSON output of a subcommand.
    #[track_caller]
    pub(super) fn json(&mut self, subcommand: &str) -> Value {
        let line = format!("highwater {subcommand} -o json");
        self.attempt(&line, "").json()
    }

    /// Waits until the JSON output of a subcommand is as expected, because the broker that answers may be behind.
    #[track_caller]
    pub(super) fn until(&mut self, subcommand: &str, is_so: impl Fn(&Value) -> bool) {
        retry(subcommand, || {
            let now = self.json(subcommand);
            if is_so(&now) { Ok(()) } else { Err(now) }
        });
    }

    #[track_caller]
    pub(super) fn until_healthy(&mut self) {
        self.run("highwater cluster health --wait healthy --timeout 50s");
    }

    /// The addresses and credentials of the shell, for the client library.
    pub(super) fn client_config(&self) -> ClientConfig {
        if let Some(file) = &self.client_config {
            return ClientConfig::read(self.path(file)).unwrap();
        }
        let mut config = ClientConfig::default();
        config.bootstrap = self.bootstrap();
        config
    }

    fn bootstrap(&self) -> Vec<String> {
        let seeds = self.hosts[..3].iter();
        seeds.map(|host| format!("{host}:7171")).collect()
    }

    /// Adds records to the first two partitions of `orders`, and checks that it has exactly those written so far.
    #[track_caller]
    pub(super) fn write_and_check_records(&mut self) {
        for partition in 0..2 {
            let value = format!("record-{:03}", self.records.len());
            let line = format!("highwater produce orders -p {partition}");
            self.attempt(&line, &value).ok();
            self.records.push(value);
        }
        let read = self.run("highwater consume orders -o start -e");
        let mut read: Vec<_> = read.lines().collect();
        read.sort_unstable();
        assert_eq!(read, self.records);
    }

    /// The configuration file of a node. In an open cluster it need not exist.
    pub(super) fn config_file(&self, node: u32) -> String {
        match self.mode {
            Mode::Open => format!("node-{node}.toml"),
            Mode::Closed => format!("pki/node-{node}/highwater.toml"),
        }
    }

    fn launch(&mut self, line: &str) {
        let first = Script::of(FORM, Mode::Open).take("highwater broker");
        let (_, after_address) = first.split_once(":7171 ").unwrap();
        let node = number_after("--node-id ", line).or_else(|| number_after("pki/node-", line));
        let node = node.unwrap();
        let line = line.replace("…the same…", after_address);
        let line = line.replace(" /data", &format!(" data-{node}"));
        self.launches.insert(node, line);
        self.start(node);
    }

    /// Starts a node with its last command line, and does not wait for it.
    pub(super) fn start(&mut self, node: u32) {
        assert!(!self.running.contains_key(&node), "node {node} runs");
        eprintln!("$ {}", self.launches[&node]);
        let line = self.localize(&self.launches[&node]);
        let mut command = highwater();
        command.args(line.split_whitespace().skip(1));
        for setting in quick_but(SETTINGS) {
            command.args(["--set", setting]);
        }
        let file = self.config_file(node);
        if self.mode == Mode::Open && self.path(&file).exists() {
            command.args(["--config", &file]);
        }
        let log = self.path(&format!("{node}.log"));
        let log = File::options().create(true).append(true).open(log).unwrap();
        let out = File::create(self.path(&format!("{node}.out"))).unwrap();
        command.current_dir(self.dir.path()).stdout(out).stderr(log);
        self.running.insert(node, command.spawn().unwrap());
    }

    pub(super) fn until_ready(&mut self) {
        for (node, child) in &mut self.running {
            let out = self.dir.path().join(format!("{node}.out"));
            until(&format!("node {node} is ready"), || {
                assert_eq!(child.try_wait().unwrap(), None, "node {node} has ended");
                fs::read_to_string(&out).unwrap().contains(" ready: ")
            });
        }
    }

    /// Sends SIGTERM, and waits for a clean shutdown.
    #[track_caller]
    pub(super) fn stop(&mut self, node: u32) {
        self.until_ready();
        command_line::signal(&self.running[&node], Signal::TERM);
        assert!(self.has_ended_well(node), "node {node} stops cleanly");
    }

    /// Starts a node that must give up, and returns its last words.
    #[track_caller]
    pub(super) fn refused(&mut self, node: u32) -> String {
        self.start(node);
        assert!(!self.has_ended_well(node), "node {node} is refused");
        let log = self.log(node);
        log.lines().last().unwrap().to_owned()
    }

    #[track_caller]
    fn has_ended_well(&mut self, node: u32) -> bool {
        let status = command_line::wait(self.running.get_mut(&node).unwrap());
        self.running.remove(&node);
        status.success()
    }

    pub(super) fn kill(&mut self, node: u32) {
        let mut child = self.running.remove(&node).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Kills a node, and deletes its data.
    pub(super) fn destroy(&mut self, node: u32) {
        self.kill(node);
        fs::remove_dir_all(self.path(&format!("data-{node}"))).unwrap();
    }

    /// Copies the directory of a running node to `copy-N`, as it is at one moment.
    pub(super) fn snapshot(&mut self, node: u32) {
        self.until_ready();
        command_line::signal(&self.running[&node], Signal::STOP);
        self.run(&format!("cp -a data-{node} copy-{node}"));
        command_line::signal(&self.running[&node], Signal::CONT);
    }

    pub(super) fn log(&self, node: u32) -> String {
        fs::read_to_string(self.path(&format!("{node}.log"))).unwrap_or_default()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            // Both fail only when the process has been reaped already.
            let _ = child.kill();
            let _ = child.wait();
        }
        if !std::thread::panicking() {
            return;
        }
        for node in self.launches.keys() {
            let log = self.log(*node);
            let lines: Vec<_> = log.lines().collect();
            let shown = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
            eprintln!("==== node {node}\n{shown}");
        }
    }
}

fn number_after(prefix: &str, text: &str) -> Option<u32> {
    let (_, rest) = text.split_once(prefix)?;
    let digits = rest.split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok()
}

/// The items of a JSON array.
pub(super) fn items(array: &Value) -> &[Value] {
    array.as_array().unwrap()
}

/// A node id in JSON.
pub(super) fn id(value: &Value) -> u32 {
    u32::try_from(value.as_u64().unwrap()).unwrap()
}

/// The ids of the nodes in the output of `node list` that meet a condition.
pub(super) fn nodes_where(list: &Value, is_so: impl Fn(&Value) -> bool) -> Vec<u32> {
    let chosen = items(list).iter().filter(|node| is_so(node));
    chosen.map(|node| id(&node["node_id"])).collect()
}

/// Whether every partition in the output of `partition list` has this number of replicas, all in sync.
pub(super) fn all_have(list: &Value, replicas: usize) -> bool {
    let has = |one: &Value| ["replicas", "isr"].map(|key| items(&one[key]).len()) == [replicas; 2];
    !items(list).is_empty() && items(list).iter().all(has)
}
