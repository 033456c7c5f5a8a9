//! Brokers for `verify` and `demo` to break: processes of this binary in a temporary directory.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use highwater_broker::free_loopback_addresses;
use highwater_rig::{BrokerProcess, Cleanup, Cluster, ClusterPlan, Launch, NO_KAFKA_PORT};
use tempfile::TempDir;
use tokio::task::block_in_place;

use crate::exit::{Exit, Failure};

/// Short time-outs, so that a short run sees complete failovers. `--set` overrides them.
const SHORT_TIMEOUTS: [&str; 5] = [
    "cluster.heartbeat.interval=100ms",
    "cluster.session.timeout=1500ms",
    "cluster.election.timeout=500ms",
    "replica.lag.time.max=2s",
    "replica.fetch.wait.max=200ms",
];

/// The time-outs of brokers that are started with these settings.
pub(crate) fn timeouts(settings: &[String]) -> [&str; SHORT_TIMEOUTS.len()] {
    SHORT_TIMEOUTS.map(|short| {
        let key = short.split('=').next();
        let given = settings.iter().rfind(|one| one.split('=').next() == key);
        given.map_or(short, String::as_str)
    })
}

/// A cluster of broker processes, which are killed when it is dropped. Its methods block the
/// calling thread, and the runtime moves other tasks to another thread.
#[derive(Debug)]
pub(crate) struct Brokers {
    cluster: Cluster,
    dir: TempDir,
}

impl Brokers {
    /// Starts `count` brokers, and waits until all of them serve clients. The name of their
    /// directory begins with `highwater-` and the subcommand. It also has their store for tiered topics.
    pub(crate) fn start(
        subcommand: &str,
        count: u16,
        settings: &[String],
        cleanup: &Cleanup,
    ) -> Result<Self, Failure> {
        Self::start_with(subcommand, count, settings, cleanup, |_| Vec::new())
    }

    /// Like [`Self::start`], with the brokers spread over three racks, in which followers serve readers.
    pub(crate) fn start_in_racks(
        subcommand: &str,
        count: u16,
        settings: &[String],
        cleanup: &Cleanup,
    ) -> Result<Self, Failure> {
        let settings = [&["follower.reads=on".to_owned()][..], settings].concat();
        Self::start_with(subcommand, count, &settings, cleanup, |at| {
            vec![format!("rack=zone-{}", at % 3 + 1)]
        })
    }

    fn start_with(
        subcommand: &str,
        count: u16,
        settings: &[String],
        cleanup: &Cleanup,
        own_settings: fn(usize) -> Vec<String>,
    ) -> Result<Self, Failure> {
        let failed = |what: &str, error: std::io::Error| Failure::error(format!("{what}: {error}"));
        let dir = tempfile::Builder::new()
            .prefix(&format!("highwater-{subcommand}-"))
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| failed("no temporary directory", error))?;
        cleanup.add_directory(dir.path().to_owned());
        let program = std::env::current_exe();
        let program = program.map_err(|error| failed("cannot find this executable", error))?;
        let listen = free_loopback_addresses(count.into());
        let listen = listen.map_err(|error| failed("no free port", error))?;
        let listen: Vec<String> = listen.iter().map(ToString::to_string).collect();
        let store = format!("tier.store=file://{}", dir.path().join("store").display());
        let settings = [
            &SHORT_TIMEOUTS.map(str::to_owned)[..],
            &[store, NO_KAFKA_PORT.to_owned()],
            settings,
        ]
        .concat();
        // After Ctrl-C the run ends cleanly, which needs the brokers.
        let plan = ClusterPlan {
            program: &program,
            dir: dir.path(),
            seeds: &listen,
            settings: &settings,
        };
        let launches = plan.launches().into_iter().enumerate();
        let launches = launches.map(|(at, launch)| launch.settings(own_settings(at)));
        let launches = launches.map(Launch::in_own_process_group);
        let cluster = block_in_place(|| Cluster::start(launches.collect(), cleanup));
        let cluster = cluster.map_err(broker_failed)?;
        Ok(Self { cluster, dir })
    }

    /// The addresses for clients.
    pub(crate) fn seeds(&self) -> Vec<String> {
        self.cluster.seeds().to_vec()
    }

    /// The URLs of the schema registry, with commas between them.
    pub(crate) fn schemas_urls(&self) -> String {
        let brokers = self.cluster.processes();
        Vec::from_iter(brokers.filter_map(|broker| broker.schemas_url())).join(",")
    }

    /// The data directory of a broker.
    pub(crate) fn data_dir(&self, at: usize) -> &Path {
        self.cluster.launch(at).data_dir()
    }

    /// Number of brokers.
    pub(crate) fn count(&self) -> usize {
        self.cluster.count()
    }

    /// Kills the brokers, and returns their directory, which is kept.
    pub(crate) fn keep(self) -> PathBuf {
        drop(self.cluster);
        self.dir.keep()
    }

    /// See [`Cluster::kill`].
    pub(crate) fn kill(&mut self, at: usize) -> Result<(), Failure> {
        block_in_place(|| self.cluster.kill(at)).map_err(broker_failed)
    }

    /// See [`Cluster::stop`].
    pub(crate) fn stop(&mut self, at: usize) -> Result<(), Failure> {
        block_in_place(|| self.cluster.stop(at)).map_err(broker_failed)
    }

    /// See [`Cluster::restart`].
    pub(crate) fn restart(&mut self, at: usize) -> Result<(), Failure> {
        block_in_place(|| self.cluster.restart(at)).map_err(broker_failed)
    }

    /// See [`BrokerProcess::pause`].
    pub(crate) fn pause(&self, at: usize) -> Result<(), Failure> {
        let running = self.cluster.process(at);
        running
            .map_or(Ok(()), |broker| block_in_place(|| broker.pause()))
            .map_err(broker_failed)
    }

    /// See [`BrokerProcess::resume`].
    pub(crate) fn resume(&self, at: usize) -> Result<(), Failure> {
        let running = self.cluster.process(at);
        running
            .map_or(Ok(()), BrokerProcess::resume)
            .map_err(broker_failed)
    }
}

fn broker_failed(error: impl std::error::Error) -> Failure {
    Failure::new(Exit::Error, "broker_failed", error.to_string())
}
