//! `highwater broker`: runs a broker until a signal stops it.

mod container;
mod log_level;
mod log_lines;
mod loopback;
mod volumes;

use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use highwater_broker::{Broker, RecentLog, StartProgress};
use highwater_config::{ConfigFile, Flag, LoadOptions, Loaded, LogFormat, Origin, SecurityMode};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;

use crate::config::{fault_lines, file_name};
use crate::exit::{Exit, Failure, Outcome};
use crate::security::{Secured, check_stays_closed, secure};
use crate::systemd::Systemd;
use crate::{console, options, output};

/// The log target of what the person who starts the broker needs to know.
const HINT_TARGET: &str = "highwater_cli::broker::hint";

/// The log target of the audit log, if that has no file.
const AUDIT_TARGET: &str = "highwater::audit";

/// A request passes through several threads. With the default slice, each may wait milliseconds for a core that another
/// program keeps busy.
const TIME_SLICE: Duration = Duration::from_micros(300);

/// Arguments of `highwater broker`.
#[derive(Debug, Default, Args)]
#[command(after_help = "\
Settings come from the file, then HIGHWATER_… variables, then --set, then the flags above; what
comes later wins. `highwater config explain` lists them all.

On SIGTERM or Ctrl-C the broker stops in order and leaves a clean marker; a second signal ends it at
once, and the next start recovers the logs. SIGHUP reads the certificates again, if there are any.
Log lines go to stderr. A terminal gets only warnings and errors, unless log.level is set. When the
broker serves, stdout gets one line:
`highwater broker ID ready: client HOST:PORT admin HOST:PORT console URL kafka HOST:PORT schemas URL data DIR`.

Examples:
  highwater broker
  highwater broker --data-dir /var/lib/highwater --listen 0.0.0.0:7171 --secure
  highwater broker --config highwater.toml --set retention.ms=3d --set log.format=json
  highwater broker --listen 127.0.0.1:0 --admin off --console 127.0.0.1:0      # any free ports")]
pub(crate) struct BrokerArgs {
    /// The configuration file: TOML, or Kafka's server.properties; `-` is standard input
    #[arg(short = 'c', long, value_name = "FILE", env = "HIGHWATER_CONFIG", value_parser = file_name())]
    config: Option<PathBuf>,
    /// The data directory [default: ./highwater-data]
    #[arg(short = 'd', long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address for clients [default: 127.0.0.1:7171]
    #[arg(short = 'l', long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Address of the admin HTTP endpoint, or `off` [default: 127.0.0.1:7180]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Address of the web console, or `off` [default: 127.0.0.1:7170]
    #[arg(long, value_name = "HOST:PORT")]
    console: Option<String>,
    /// Node id of this broker [default: the one in the data directory, or assigned by the cluster]
    #[arg(long, value_name = "N")]
    node_id: Option<u32>,
    /// A broker of the cluster to join; can be repeated
    #[arg(long, value_name = "HOST:PORT")]
    seed: Vec<String>,
    /// Close a single broker: make certificates in the data directory, and set security.mode to on
    #[arg(long)]
    secure: bool,
    /// Start from the variables of an image of Kafka if they describe a broker, and otherwise as with --secure
    #[arg(long, conflicts_with = "secure")]
    container: bool,
    /// Any setting; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl BrokerArgs {
    fn load_options(&self) -> Result<LoadOptions, Failure> {
        let not_text = || Failure::usage("--data-dir must be valid UTF-8");
        let as_text = |dir: &PathBuf| dir.to_str().map(str::to_owned).ok_or_else(not_text);
        let data_dir = self.data_dir.as_ref().map(as_text).transpose()?;
        let node_id = self.node_id.map(|id| id.to_string());
        let mut options = LoadOptions::from_process(self.config.clone())
            .flag("--data-dir", "data.dir", data_dir)
            .flag("--listen", "listen", self.listen.clone())
            .flag("--admin", "admin.listen", self.admin.clone())
            .flag("--console", "console.listen", self.console.clone())
            .flag("--node-id", "node.id", node_id);
        options.sets.clone_from(&self.set);
        if !self.seed.is_empty() {
            let values = self.seed.clone();
            options.flags.push(Flag {
                flag: "--seed",
                key: "cluster.seeds",
                values,
            });
        }
        Ok(options)
    }
}

/// Runs the broker, which has its own threads and runtimes. The runtime here only waits for
/// signals.
pub(crate) fn run(args: &BrokerArgs) -> Outcome {
    highwater_broker::fit_allocator();
    console::abort_on_panic_outside();
    let mut options = args.load_options()?;
    let mut file = ConfigFile::read(&options);
    let (mut secured, mut warnings) = (None, Vec::new());
    let mut is_kafkas = false;
    if args.container {
        match container::choose(&file, &mut options, &mut warnings)? {
            container::Start::AsKafka(extended) => (file, is_kafkas) = (*extended, true),
            container::Start::Closed => {}
        }
    }
    if args.secure || (args.container && !is_kafkas) {
        // The certificates depend on the directory and the addresses, which are only known after a first look.
        let mut first = options.clone();
        first.sets.push("security.mode=off".to_owned());
        let first = checked(&file, &first)?;
        let made = secured.insert(secure(&first.config)?);
        warnings.extend(made.overridden(&first.origins));
        options.sets.extend(made.settings());
    }
    let loaded = checked(&file, &options)?;
    check_stays_closed(&loaded.config)?;
    start_logging(&loaded)?;
    for warning in loaded.warnings.iter().chain(&warnings) {
        tracing::warn!("{warning}");
    }
    if let Err(error) = highwater_storage::io::map::request_time_slice(TIME_SLICE) {
        tracing::debug!(%error, "cannot shorten the time slices");
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::error(format!("cannot start the async runtime: {error}")))?;
    runtime.block_on(serve(loaded, secured, is_kafkas))
}

fn checked(file: &ConfigFile, options: &LoadOptions) -> Result<Loaded, Failure> {
    file.load(options).map_err(|errors| {
        let faults = fault_lines(&errors);
        for fault in &faults {
            output::note(format_args!("fault: {fault}"));
        }
        let number = output::count(faults.len() as u64, "fault");
        let message = format!("the configuration has {number}");
        Failure::new(Exit::Error, "invalid_config", message)
            .hint("`highwater config explain KEY` describes a setting")
    })
}

/// `is_kafkas` says that the container was written for Kafka's image.
async fn serve(loaded: Loaded, secured: Option<Secured>, is_kafkas: bool) -> Outcome {
    let mut config = loaded.config;
    // Before the start, so that a signal during a long recovery does not kill the process.
    let mut signals = StopSignals::new()?;
    let systemd = Systemd::from_env();
    // Without certificates, a broker ends with its terminal like other programs. `systemctl reload` must not end it.
    let has_certificates = config.security_mode() != SecurityMode::Off;
    let mut hangups = (has_certificates || systemd.supervises())
        .then(|| listen(SignalKind::hangup()))
        .transpose()?;
    let data_dir = config.data_dir.clone();
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        pid = std::process::id(),
        data_dir = %data_dir.display(),
        "highwater broker is starting"
    );
    if is_kafkas {
        loopback::relay_ports(&config).await;
    }
    // Before the broker, so that it shows a long recovery.
    let progress = StartProgress::default();
    let console = console::open(&mut config, &progress)?;
    let start = Broker::start_with(config.clone(), loaded.origins, progress);
    let Some(started) = unless_stopped(start, &systemd, &mut signals).await else {
        return Ok(Exit::Ok);
    };
    let mut broker = started.map_err(|error| {
        let message = format!("the broker did not start: {}", chain(&error));
        Failure::new(Exit::Error, "start_failed", message)
    })?;
    if let Some(secured) = secured {
        let file = secured.announce(&config, broker.address())?;
        tracing::info!(
            target: HINT_TARGET,
            "for the administrator: export HIGHWATER_CLIENT_CONFIG={}",
            file.display()
        );
        tokio::spawn(secured.keep_renewed(config.tls.reload_interval));
    }
    let admin = one_word(broker.admin_address().as_slice());
    let mut url = "off".to_owned();
    if let Some(console) = &console {
        console.connect_to(console::own_cluster(&config, broker.address())?);
        url = console.url();
    }
    output::print(format_args!(
        "highwater broker {} ready: client {} admin {admin} console {url} kafka {} schemas {}{} data {}\n",
        broker.node_id(),
        broker.address(),
        one_word(broker.kafka_addresses()),
        broker.schemas_url().as_deref().unwrap_or("off"),
        http_pair(&broker),
        data_dir.display(),
    ))?;
    if is_kafkas {
        output::print(container::KAFKAS_READY_LINE)?;
    }
    let status = format!("Broker {} serves on {}", broker.node_id(), broker.address());
    systemd.ready(&status);
    let name = loop {
        tokio::select! {
            name = signals.next() => break name,
            () = broker.failed() => {
                let Some(restarted) = unless_stopped(broker.restart(), &systemd, &mut signals).await else {
                    return Ok(Exit::Ok);
                };
                broker = restarted.map_err(|error| Failure::new(Exit::Error, "broker_failed", chain(&error)))?;
                systemd.ready(&status);
            }
            Some(()) = async { hangups.as_mut()?.recv().await } => {
                systemd.reloading();
                // The broker logs what has changed or failed.
                if !has_certificates {
                    tracing::info!("SIGHUP: there are no certificates to reload; settings need a restart");
                } else if matches!(broker.reload_certificates(), Ok(false)) {
                    tracing::info!("SIGHUP: the certificates have not changed");
                }
                systemd.ready(&status);
            }
        }
    };
    tracing::info!("{name}: shutting down cleanly; a second signal ends the broker at once");
    // The broker waits for the connections of its clients.
    drop(console);
    systemd.stopping(config.shutdown_timeout);
    let shutdown = tokio::select! {
        result = broker.shutdown() => result,
        name = signals.next() => {
            tracing::warn!("{name} again: stopped at once; the next start will recover the logs");
            std::process::exit(130);
        }
    };
    shutdown.map_err(|error| {
        let message = format!("the shutdown was not clean: {}", chain(&error));
        Failure::new(Exit::Error, "shutdown_failed", message)
            .hint("the next start will recover the logs")
    })?;
    tracing::info!("stopped");
    Ok(Exit::Ok)
}

/// Waits for a start. `None` if a signal ends it.
async fn unless_stopped<T>(
    start: impl Future<Output = T>,
    systemd: &Systemd,
    signals: &mut StopSignals,
) -> Option<T> {
    tokio::select! {
        started = start => Some(started),
        never = systemd.keep_starting() => never,
        name = signals.next() => {
            tracing::info!("{name} during the start: stopping");
            None
        }
    }
}

/// What the ready line says about `http.listen`, which is nothing if that is off.
fn http_pair(broker: &highwater_broker::RunningBroker) -> String {
    let pair = broker.http_url().map(|url| format!(" http {url}"));
    pair.unwrap_or_default()
}

/// Addresses as a value of the ready line.
fn one_word(addresses: &[SocketAddr]) -> String {
    if addresses.is_empty() {
        return "off".to_owned();
    }
    let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    addresses.join(",")
}

fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| Failure::error(format!("cannot handle signals: {error}")))
}

/// SIGTERM and SIGINT.
pub(crate) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    pub(crate) fn new() -> Result<Self, Failure> {
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// The directives for a value of `log.level`. A level for the broker is also that of its quorum, and one for the replicas that
/// of the coordinators, unless another one follows.
fn log_filter(level: &str) -> String {
    // The Raft library repeatedly reports every unavailable node as an error. The broker itself
    // logs the relevant events.
    let mut filter = "openraft=off,".to_owned();
    for (target, also) in [
        ("highwater_broker=", "highwater_quorum"),
        ("highwater_broker::quorum=", "highwater_quorum"),
        ("highwater_replica=", "highwater_coordinator"),
    ] {
        let directives = level.split(',');
        for level in directives.filter_map(|one| one.trim().strip_prefix(target)) {
            filter.push_str(&format!("{also}={level},"));
        }
    }
    filter + level
}

/// A terminal is shared with the user's next commands, so it gets no routine lines unless the log is configured. The
/// log for support bundles has them in any case.
fn start_logging(loaded: &Loaded) -> Result<(), Failure> {
    let config = &loaded.config;
    let is_terminal = std::io::stderr().is_terminal();
    let is_quiet = is_terminal
        && config.log.format == LogFormat::Text
        && *loaded.origins.of("log.level") == Origin::Default;
    let is_shown = move |line: &Metadata<'_>| {
        !is_quiet
            || log_level::is_temporary()
            || *line.level() <= Level::WARN
            || [HINT_TARGET, AUDIT_TARGET].contains(&line.target())
    };
    let filter = EnvFilter::try_new(log_filter(&config.log.level))
        .map_err(|error| Failure::error(format!("log.level: {error}")))?;
    let is_json = config.log.format == LogFormat::Json;
    let stderr = move || log_lines::Stderr { is_json };
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(is_terminal && options::may_color())
        .with_writer(stderr.with_filter(is_shown).and(RecentLog::default));
    let installed = match config.log.format {
        LogFormat::Text => {
            let builder = builder.fmt_fields(log_lines::fields());
            let builder = builder.with_filter_reloading();
            log_level::allow_changes(builder.reload_handle(), config.log.level.clone());
            builder.try_init()
        }
        LogFormat::Json => {
            let builder = builder.json().with_filter_reloading();
            log_level::allow_changes(builder.reload_handle(), config.log.level.clone());
            builder.try_init()
        }
    };
    installed.map_err(|error| Failure::error(format!("cannot start logging: {error}")))
}

/// An error with its causes in one line.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn the_log_level_of_the_broker_crate_also_applies_to_the_quorum_crate() {
        assert_eq!(log_filter("info"), "openraft=off,info");
        assert_eq!(
            log_filter("warn,highwater_broker=debug"),
            "openraft=off,highwater_quorum=debug,warn,highwater_broker=debug"
        );
    }

    /// Set in the process that panics.
    const PANICS: &str = "HIGHWATER_TEST_PANICS";

    /// A broker without one of its threads or tasks would go on, and serve wrong data or nothing.
    #[test]
    fn a_panic_ends_the_process() {
        if std::env::var_os(PANICS).is_none() {
            let mut test = Command::new(std::env::current_exe().unwrap());
            let name = "broker::tests::a_panic_ends_the_process";
            let test = test.args(["--exact", name]).env(PANICS, "1");
            let abort = rustix::process::Signal::ABORT.as_raw();
            assert_eq!(test.output().unwrap().status.signal(), Some(abort));
            return;
        }
        let args = BrokerArgs {
            config: Some(PathBuf::from("/there/is/none")),
            ..BrokerArgs::default()
        };
        assert!(run(&args).is_err());
        // Without the hook, nobody would notice.
        let _ = std::thread::spawn(|| panic!("the test wants it")).join();
    }
}
