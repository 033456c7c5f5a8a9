//! The real binary as a child process, with a real data directory. Failures panic.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use highwater_rig::{Cleanup, Launch};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use tempfile::TempDir;

use crate::contention::processor_time;
use crate::raw::RawClient;

/// Time limit for a broker that must refuse to serve.
const GIVES_UP_WITHIN_SECS: u64 = 60;

/// Path of the `highwater` binary that Cargo has built for the running suite, or the one in
/// `TESTED_BINARY`: an older build shows whether a test would have failed then.
///
/// # Panics
/// When neither Cargo nor that variable names a binary.
#[must_use]
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        if let Some(path) = std::env::var_os("TESTED_BINARY") {
            return path.into();
        }
        let built = std::env::var_os("CARGO_BIN_EXE_highwater");
        built.expect("Cargo names the binary").into()
    })
}

/// These settings, with defaults for the keys that they lack. No test may depend on how full the disk of its machine is. A
/// small journal begins early and is reused often; an older build would refuse that setting.
pub(crate) fn on_any_disk(settings: &[&str]) -> Vec<String> {
    let is_this_build = std::env::var_os("TESTED_BINARY").is_none();
    let mut defaults = vec!["heal.disk.max.percent=100"];
    defaults.extend(is_this_build.then_some("storage.journal.bytes=1MiB"));
    defaults.retain(|default| {
        let key = default.split('=').next();
        settings.iter().all(|one| one.split('=').next() != key)
    });
    let all = settings.iter().copied().chain(defaults);
    all.map(str::to_owned).collect()
}

/// Starts a broker in a new temporary directory.
#[must_use]
pub fn start_fresh(settings: &[&str]) -> (TempDir, BrokerProcess) {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = BrokerProcess::start(dir.path(), settings);
    (dir, broker)
}

/// Like [`start_fresh`], with a connection that has said Hello.
pub fn start_connected(settings: &[&str]) -> (TempDir, BrokerProcess, RawClient) {
    let (dir, broker) = start_fresh(settings);
    let client = broker.client();
    (dir, broker, client)
}

/// Starts a broker in a directory, and connects to it.
pub fn start_connected_in(dir: &Path, settings: &[&str]) -> (BrokerProcess, RawClient) {
    let broker = BrokerProcess::start(dir, settings);
    let client = broker.client();
    (broker, client)
}

/// A running broker process. Killed when dropped.
#[derive(Debug)]
pub struct BrokerProcess(highwater_rig::BrokerProcess);

impl BrokerProcess {
    /// Starts a broker on free ports and waits until it serves.
    ///
    /// # Panics
    /// When it does not.
    #[must_use]
    pub fn start(data_dir: &Path, settings: &[&str]) -> Self {
        Self::start_on(data_dir, "127.0.0.1:0", settings)
    }

    /// Starts a broker that listens on `listen`.
    ///
    /// # Panics
    /// When it does not serve.
    #[must_use]
    pub fn start_on(data_dir: &Path, listen: &str, settings: &[&str]) -> Self {
        Self::start_behind(&[], data_dir, listen, settings)
    }

    /// Starts a broker with the command prefix `prefix` ([`Launch::behind`]).
    ///
    /// # Panics
    /// When it does not serve.
    #[must_use]
    pub fn start_behind(
        prefix: &[String],
        data_dir: &Path,
        listen: &str,
        settings: &[&str],
    ) -> Self {
        let launch = Launch::new(binary(), listen, data_dir);
        let security = crate::secured::settings(highwater_rig::node_of(0), listen, &[]);
        let launch = launch.settings(security).settings(on_any_disk(settings));
        let launch = launch.behind(prefix);
        let started = highwater_rig::BrokerProcess::start(&launch, &Cleanup::default());
        Self(started.unwrap_or_else(|error| panic!("{error}")))
    }

    /// A new connection that has said Hello.
    #[must_use]
    pub fn client(&self) -> RawClient {
        RawClient::hello(self.address())
    }

    /// SIGKILL, and waits until the process is gone.
    ///
    /// # Panics
    /// When it cannot be killed.
    pub fn kill(self) {
        self.0.kill().expect("the broker can be killed");
    }

    /// Sends SIGTERM, and waits for a clean shutdown.
    ///
    /// # Panics
    /// When it takes longer than a minute or ends with an error.
    pub fn terminate(self) {
        self.0.stop().expect("the broker stops in order");
    }

    /// Resident memory in bytes, without mapped files.
    ///
    /// # Panics
    /// When it has ended.
    #[must_use]
    pub fn anonymous_bytes(&self) -> u64 {
        self.0.anonymous_bytes().expect("the broker runs")
    }

    /// Processor time used so far.
    ///
    /// # Panics
    /// When `/proc` cannot be read.
    #[must_use]
    pub fn processor_time(&self) -> Duration {
        processor_time(self.pid())
    }

    /// Open file descriptors, in ascending order.
    ///
    /// # Panics
    /// When `/proc` cannot be read.
    #[must_use]
    pub fn descriptors(&self) -> Vec<u64> {
        let dir = format!("/proc/{}/fd", self.pid());
        let entries = std::fs::read_dir(dir).expect("the process runs").flatten();
        let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let mut numbers: Vec<u64> = numbers.collect();
        numbers.sort_unstable();
        numbers
    }

    /// Allows only `count` more files and connections; `None`: as many as the hard limit allows.
    ///
    /// # Panics
    /// When the system refuses it.
    pub fn leave_descriptors(&self, count: Option<u64>) {
        let maximum = getrlimit(Resource::Nofile).maximum;
        // The limit applies to descriptor numbers, which have gaps.
        let open = self.descriptors();
        let current = count.map(|count| {
            let used_below = |limit: u64| open.iter().filter(|number| **number < limit).count();
            let leaves = |limit: &u64| limit - used_below(*limit) as u64 >= count;
            (0..).find(leaves).expect("there is one")
        });
        let current = current.or(maximum);
        let limit = Rlimit { current, maximum };
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw);
        prlimit(pid, Resource::Nofile, limit).expect("the limit of descriptors can be set");
    }

    /// Sets or removes the limit of a broker that was started with [`file_limit`].
    ///
    /// # Panics
    /// When the system refuses it.
    pub fn set_file_limit(&self, bytes_max: Option<u64>) {
        limit_file_size(self, bytes_max);
    }
}

/// Sets or removes the soft limit on the size of the files that a broker writes, in bytes.
///
/// # Panics
/// When the system refuses it.
pub fn limit_file_size(broker: &highwater_rig::BrokerProcess, bytes_max: Option<u64>) {
    let limit = Rlimit {
        current: bytes_max,
        maximum: None,
    };
    let pid = i32::try_from(broker.pid()).ok().and_then(Pid::from_raw);
    prlimit(pid, Resource::Fsize, limit).expect("the soft limit can be set");
}

impl Deref for BrokerProcess {
    type Target = highwater_rig::BrokerProcess;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// Starts a broker that must refuse to serve, waits until it exits, and returns its log.
///
/// # Panics
/// When it serves, or exits successfully.
#[must_use]
pub fn refused(launch: &Launch) -> String {
    let wait_timeout = ["timeout".to_owned(), GIVES_UP_WITHIN_SECS.to_string()];
    let mut command = launch.clone().behind(&wait_timeout).command();
    let output = command.output().expect("the broker can be started");
    let served = String::from_utf8_lossy(&output.stdout);
    assert!(served.is_empty(), "the broker served: {served}");
    assert!(!output.status.success(), "{}", output.status);
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Command prefix for a broker whose files cannot grow beyond a size in bytes, like a quota.
/// `None`: no limit until [`limit_file_size`] sets one.
#[must_use]
pub fn file_limit(bytes_max: Option<u64>) -> Vec<String> {
    // The shell ignores the signal that a file beyond the limit raises, and the broker inherits
    // that. So the broker gets an error, as from a full disk. The limit is soft, so that it can be
    // raised later.
    let script = "trap '' XFSZ; ulimit -S -f \"$0\"; exec \"$@\"";
    let limit = bytes_max.map_or("unlimited".to_owned(), |bytes| (bytes / 1024).to_string());
    ["bash", "-c", script, &limit].map(str::to_owned).to_vec()
}
