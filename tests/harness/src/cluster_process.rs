//! A cluster of real broker processes, to be killed, paused and restarted.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use highwater_broker::free_loopback_addresses;
use highwater_rig::{BrokerProcess, Cleanup, Cluster, ClusterPlan, Launch, node_of};
use tempfile::TempDir;

use crate::broker_process::{binary, on_any_disk, refused};
use crate::namespaces::Namespaces;
use crate::secured;

/// Timeouts that are short enough for a test, and long enough for a busy machine.
pub const QUICK: &[&str] = &[
    "cluster.heartbeat.interval=100ms",
    "cluster.session.timeout=1500ms",
    "cluster.election.timeout=500ms",
    "replica.lag.time.max=2s",
    "replica.fetch.wait.max=200ms",
    "leader.balance.interval=7d",
    // So that producers and followers race on any machine.
    "network.threads=2",
];

/// For tests in which the quorum keeps its leader, even on a busy machine.
pub const LONG_ELECTION_TIMEOUT: &str = "cluster.election.timeout=3s";

/// The quick settings, except for these.
#[must_use]
pub fn quick_but(settings: &[&'static str]) -> Vec<&'static str> {
    let key = |setting: &str| setting.split('=').next().map(str::to_owned);
    let is_kept = |quick: &&&str| settings.iter().all(|other| key(quick) != key(other));
    let others = QUICK.iter().filter(is_kept);
    others.chain(settings).copied().collect()
}

/// Log level of the brokers, for the analysis of failed tests.
const LOG: &str = "log.level=info,openraft=off";

/// Number of log lines per broker that a failed test prints.
const LINES_SHOWN: usize = 40;

/// Port of brokers with their own network namespace.
const PORT: u16 = 9092;

/// Broker processes that form one cluster. They are killed when it is dropped; their logs are kept
/// after a failed test. Failures panic.
#[derive(Debug)]
pub struct ClusterProcess {
    cluster: Cluster,
    settings: Vec<String>,
    dir: Option<TempDir>,
    /// The brokers' network, if they do not use the loopback interface of this host. Dropped after
    /// the brokers.
    namespaces: Option<Namespaces>,
}

impl ClusterProcess {
    /// Starts brokers, each with its own loopback address, so that a restarted broker gets its port
    /// back.
    ///
    /// # Panics
    /// When they do not serve.
    #[must_use]
    pub fn start(brokers: usize, settings: &[&str]) -> Self {
        Self::start_prepared(brokers, settings, |_, _| Vec::new())
    }

    /// Starts brokers whose empty data directories `prepare` has prepared. It returns the command
    /// prefix of the broker.
    ///
    /// # Panics
    /// When they do not serve.
    #[must_use]
    pub fn start_prepared(
        brokers: usize,
        settings: &[&str],
        prepare: impl FnMut(usize, &Path) -> Vec<String>,
    ) -> Self {
        Self::start_at(&free_addresses(brokers), settings, None, prepare)
    }

    /// Starts brokers, each in its own network namespace.
    ///
    /// # Panics
    /// When the namespaces cannot be created (this needs root), or the brokers do not serve.
    #[must_use]
    pub fn start_in_namespaces(brokers: usize, settings: &[&str]) -> Self {
        Self::start_apart(brokers, settings, |_| Vec::new())
    }

    /// Like [`Self::start_in_namespaces`], with each broker in the rack `zone-INDEX`.
    ///
    /// # Panics
    /// When the namespaces cannot be created, or the brokers do not serve.
    #[must_use]
    pub fn start_in_racks(brokers: usize, settings: &[&str]) -> Self {
        Self::start_apart(brokers, settings, |index| {
            vec!["env".to_owned(), format!("HIGHWATER_RACK=zone-{index}")]
        })
    }

    /// `inside` gives the command prefix of a broker within its namespace.
    fn start_apart(brokers: usize, settings: &[&str], inside: fn(usize) -> Vec<String>) -> Self {
        let namespaces = Namespaces::new(brokers);
        let address = |index| format!("{}:{PORT}", namespaces.address(index));
        let listen: Vec<_> = (0..brokers).map(address).collect();
        let enter = |index| [namespaces.enter(index), inside(index)].concat();
        let mut prefixes: Vec<_> = (0..brokers).map(enter).collect();
        let prefix = |index: usize, _: &Path| std::mem::take(&mut prefixes[index]);
        Self::start_at(&listen, settings, Some(namespaces), prefix)
    }

    fn start_at(
        listen: &[String],
        settings: &[&str],
        namespaces: Option<Namespaces>,
        mut prepare: impl FnMut(usize, &Path) -> Vec<String>,
    ) -> Self {
        let dir = TempDir::with_prefix("highwater-cluster-").expect("a directory");
        let settings = on_any_disk(&[&[LOG], settings].concat());
        let plan = ClusterPlan {
            program: binary(),
            dir: dir.path(),
            seeds: listen,
            settings: &settings,
        };
        let launches = plan.launches().into_iter().enumerate();
        let launches = launches.map(|(index, launch)| {
            std::fs::create_dir(launch.data_dir()).expect("a directory");
            let prefix = prepare(index, launch.data_dir());
            let security = secured::settings(node_of(index), launch.listen(), listen);
            launch.settings(security).behind(&prefix)
        });
        let cluster = Cluster::start(launches.collect(), &Cleanup::default());
        Self {
            cluster: cluster.unwrap_or_else(|error| panic!("{error}")),
            settings,
            dir: Some(dir),
            namespaces,
        }
    }

    /// The addresses for clients.
    #[must_use]
    pub fn seeds(&self) -> &[String] {
        self.cluster.seeds()
    }

    /// The addresses for clients, without one of the brokers.
    #[must_use]
    pub fn seeds_without(&self, index: usize) -> Vec<String> {
        let mut seeds = self.seeds().to_vec();
        seeds.remove(index);
        seeds
    }

    /// The address of one broker.
    ///
    /// # Panics
    /// When it is no address.
    #[must_use]
    pub fn address(&self, index: usize) -> SocketAddr {
        let listen = self.cluster.launch(index).listen();
        listen.parse().expect("an address")
    }

    /// The network of brokers in namespaces.
    ///
    /// # Panics
    /// When they are in none.
    #[must_use]
    pub fn network(&self) -> &Namespaces {
        self.namespaces.as_ref().expect("brokers in namespaces")
    }

    /// The process of a broker.
    ///
    /// # Panics
    /// While it is down.
    #[must_use]
    pub fn broker(&self, index: usize) -> &BrokerProcess {
        self.cluster.process(index).expect("the broker runs")
    }

    /// SIGKILL.
    ///
    /// # Panics
    /// When the broker is down.
    pub fn kill(&mut self, index: usize) {
        self.note(index, "SIGKILL");
        assert!(self.cluster.process(index).is_some(), "it runs");
        self.cluster.kill(index).expect("it can be killed");
    }

    /// Sends SIGTERM, and waits for a clean shutdown.
    ///
    /// # Panics
    /// When the broker is down or does not shut down cleanly.
    pub fn terminate(&mut self, index: usize) {
        self.note(index, "SIGTERM");
        assert!(self.cluster.process(index).is_some(), "it runs");
        self.cluster.stop(index).expect("it stops in order");
    }

    /// SIGSTOP.
    ///
    /// # Panics
    /// When the broker is down.
    pub fn pause(&self, index: usize) {
        self.broker(index).pause().expect("it can be paused");
        self.note(index, "SIGSTOP");
    }

    /// SIGCONT.
    ///
    /// # Panics
    /// When the broker is down.
    pub fn resume(&self, index: usize) {
        self.note(index, "SIGCONT");
        self.broker(index).resume().expect("it goes on");
    }

    /// Starts a stopped broker again, with its data and address.
    ///
    /// # Panics
    /// When it does not serve.
    pub fn restart(&mut self, index: usize) {
        assert!(self.cluster.process(index).is_none(), "it runs already");
        let started = self.cluster.restart(index);
        started.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Starts all stopped brokers at the same time. None can serve before there is a quorum.
    ///
    /// # Panics
    /// When they do not serve.
    pub fn restart_all(&mut self) {
        let started = self.cluster.restart_all();
        started.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Starts a stopped broker without waiting for it. The caller must end the process before the broker is restarted.
    ///
    /// # Panics
    /// When the process cannot be created.
    #[must_use]
    pub fn spawn(&self, index: usize) -> Child {
        assert!(self.cluster.process(index).is_none(), "it runs");
        let log = self.open_log(index);
        let mut command = self.cluster.launch(index).command();
        command.stdout(Stdio::null()).stderr(log.expect("its log"));
        command.spawn().expect("it can be started")
    }

    /// Starts a stopped broker that must refuse to serve, and returns its log.
    ///
    /// # Panics
    /// When it serves.
    #[must_use]
    pub fn refused(&self, index: usize) -> String {
        assert!(self.cluster.process(index).is_none(), "it runs");
        refused(self.cluster.launch(index))
    }

    /// Starts another broker, with the next id and an empty directory, and returns its index.
    ///
    /// # Panics
    /// When it does not serve, or when the other brokers are in namespaces, because there is none for this one.
    pub fn add(&mut self) -> usize {
        assert!(self.namespaces.is_none(), "there is no namespace for it");
        let index = self.cluster.count();
        let dir = self.dir.as_ref().expect("it is there until the end");
        let launch = self.launch_elsewhere(index, dir.path());
        let added = self.cluster.add(launch);
        added.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Copies the data directory of a running broker into `dir`. Returns how to start the copy, at another address.
    ///
    /// # Panics
    /// When the broker is down, or the copy fails.
    #[must_use]
    pub fn copy(&self, index: usize, dir: &Path) -> Launch {
        let launch = self.launch_elsewhere(index, dir);
        self.pause(index);
        let dirs = [self.data_dir(index), launch.data_dir()];
        let copied = Command::new("cp").arg("-a").args(dirs).status();
        self.resume(index);
        assert!(copied.expect("cp runs").success());
        launch
    }

    /// How to start the node with this index at a new address, with its data in `dir`.
    fn launch_elsewhere(&self, index: usize, dir: &Path) -> Launch {
        let plan = ClusterPlan {
            program: binary(),
            dir,
            seeds: self.cluster.seeds(),
            settings: &self.settings,
        };
        let launch = plan.launch(node_of(index).get(), &free_addresses(1)[0]);
        let security = secured::settings(node_of(index), launch.listen(), plan.seeds);
        launch.settings(security)
    }

    /// The data directory of a broker.
    #[must_use]
    pub fn data_dir(&self, index: usize) -> &Path {
        self.cluster.launch(index).data_dir()
    }

    /// The log of a broker.
    ///
    /// # Panics
    /// When it cannot be read.
    #[must_use]
    pub fn log(&self, index: usize) -> String {
        let log = std::fs::read(self.log_file(index)).expect("the log can be read");
        String::from_utf8_lossy(&log).into_owned()
    }

    fn log_file(&self, index: usize) -> &Path {
        let log = self.cluster.launch(index).log();
        log.expect("all brokers of a cluster have one")
    }

    fn open_log(&self, index: usize) -> std::io::Result<File> {
        File::options().append(true).open(self.log_file(index))
    }

    /// Writes a note into a broker's log.
    pub fn note(&self, index: usize, what: &str) {
        let log = self.open_log(index);
        // A missing note breaks no test.
        let _ = log.and_then(|mut log| writeln!(log, "---- {what}"));
    }
}

impl Drop for ClusterProcess {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for index in 0..self.cluster.count() {
            let _ = self.cluster.kill(index);
            // The data fills the disk, and is rarely needed.
            let _ = std::fs::remove_dir_all(self.data_dir(index));
            let log = std::fs::read_to_string(self.log_file(index)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let shown = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
            eprintln!("==== {}\n{shown}", self.log_file(index).display());
        }
        if let Some(dir) = self.dir.take() {
            eprintln!("==== the logs are kept in {}", dir.keep().display());
        }
    }
}

/// Free addresses that no other program uses.
///
/// # Panics
/// When there are none.
#[must_use]
pub fn free_addresses(count: usize) -> Vec<String> {
    let addresses = free_loopback_addresses(count).expect("a loopback address has free ports");
    addresses.iter().map(ToString::to_string).collect()
}
