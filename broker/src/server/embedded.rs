//! A broker inside another program, for our tests and those of users.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use highwater_config::{BrokerConfig, ConfigErrors, KafkaConfig, SecurityMode};
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::metadata_version::MetadataVersions;
use socket2::Socket;
use tempfile::TempDir;
use thiserror::Error;

use crate::net::port::reserve;
use crate::server::{Broker, Launch, RunningBroker, ShutdownError, StartError};

/// A broker on free ports of the loopback interface with a temporary data directory, which is removed
/// when this is dropped.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use highwater_broker::EmbeddedBroker;
///
/// let broker = EmbeddedBroker::start().await?;
/// println!("clients connect to {}", broker.address());
/// broker.shutdown().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct EmbeddedBroker {
    running: Option<RunningBroker>,
    config: BrokerConfig,
    known: MetadataVersions,
    data_dir: TempDir,
    /// The ports that a restart needs again.
    reserved: Vec<Socket>,
}

/// The reason why an embedded broker did not start.
#[derive(Debug, Error)]
pub enum EmbeddedError {
    /// The temporary directory could not be created.
    #[error("cannot create a temporary directory: {0}")]
    TempDir(#[from] std::io::Error),
    /// The broker did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The brokers of a cluster are running, but too few are voters.
    #[error("after {waited:?} not all brokers see {wanted} voters in the metadata quorum")]
    Quorum {
        /// Expected number of voters.
        wanted: usize,
        /// Duration of the wait.
        waited: Duration,
    },
    /// The broker did not stop cleanly.
    #[error(transparent)]
    Shutdown(#[from] ShutdownError),
}

pub(super) fn temporary() -> std::io::Result<TempDir> {
    tempfile::Builder::new().prefix("highwater-").tempdir()
}

/// The settings with which an embedded broker begins.
pub(super) fn config_in(data_dir: &TempDir) -> BrokerConfig {
    let mut config = BrokerConfig {
        data_dir: data_dir.path().to_owned(),
        listen: "127.0.0.1:0".to_owned(),
        ..BrokerConfig::default()
    };
    config.admin.listen = Some("127.0.0.1:0".to_owned());
    config.console.listen = None;
    config.schemas.listen = Some("127.0.0.1:0".to_owned());
    // Tests start many brokers, and each journal takes its whole space when it begins.
    config.storage.journal_bytes = Some(4 << 20);
    config.kafka.listeners = Some(vec!["kafka://127.0.0.1:0".to_owned()]);
    config
}

/// Reserves the ports that a restart needs again, and writes them into the settings. A stopping broker closes its listeners first,
/// and a port can only be reserved before anything listens on it. The broker reports the addresses that cannot be bound.
fn reserve_ports(config: &mut BrokerConfig) -> Vec<Socket> {
    let mut sockets = Vec::new();
    let mut keep = |listen: &str| {
        let socket = reserve(listen.parse().ok()?).ok()?;
        let address = socket.local_addr().ok()?.as_socket()?;
        sockets.push(socket);
        Some(address.to_string())
    };
    // The default of this address depends on `listen`, so it comes first.
    if config.security_mode() != SecurityMode::Off
        && let Some(address) = keep(&config.broker_listen())
    {
        config.tls.broker_listen = Some(address);
    }
    if let Some(address) = keep(&config.listen) {
        config.listen = address;
    }
    for listener in config.kafka.listeners.iter_mut().flatten() {
        let (name, listen) = KafkaConfig::split(listener);
        if let Some(address) = keep(listen) {
            *listener = format!("{name}://{address}");
        }
    }
    sockets
}

impl EmbeddedBroker {
    /// Starts a broker with default settings.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn start() -> Result<Self, EmbeddedError> {
        Self::start_with(|_| {}).await
    }

    /// Starts a broker with modified settings. Addresses and data directory are already set.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    #[doc(hidden)]
    pub async fn start_with(change: impl FnOnce(&mut BrokerConfig)) -> Result<Self, EmbeddedError> {
        Self::start_in(temporary()?, change).await
    }

    /// Starts a broker in a temporary directory of the caller's choice.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    #[doc(hidden)]
    pub async fn start_in(
        data_dir: TempDir,
        change: impl FnOnce(&mut BrokerConfig),
    ) -> Result<Self, EmbeddedError> {
        Self::start_known(MetadataVersions::KNOWN, data_dir, change).await
    }

    /// Starts a broker with a build that supports versions of the metadata up to `highest`, which is the version of its new
    /// cluster, too, and must be at least the floor. [`Self::install_build`] upgrades the broker.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    #[doc(hidden)]
    pub async fn start_build(highest: MetadataVersion) -> Result<Self, EmbeddedError> {
        let known = MetadataVersions {
            highest,
            ..MetadataVersions::KNOWN
        };
        Self::start_known(known, temporary()?, |_| {}).await
    }

    /// Like [`Self::start_with`], with so many threads for compaction on any machine, until a restart.
    #[cfg(test)]
    pub(crate) async fn start_compacting(
        threads: usize,
        change: impl FnOnce(&mut BrokerConfig),
    ) -> Result<Self, EmbeddedError> {
        let (data_dir, known) = (temporary()?, MetadataVersions::KNOWN);
        let mut config = config_in(&data_dir);
        change(&mut config);
        let reserved = reserve_ports(&mut config);
        let mut launch = Launch::new(config.clone(), known.clone());
        launch.compaction_threads = Some(threads);
        let running = Some(Broker::launch(launch).await?);
        Ok(Self {
            running,
            config,
            known,
            data_dir,
            reserved,
        })
    }

    async fn start_known(
        known: MetadataVersions,
        data_dir: TempDir,
        change: impl FnOnce(&mut BrokerConfig),
    ) -> Result<Self, EmbeddedError> {
        let mut config = config_in(&data_dir);
        change(&mut config);
        Self::launch(config, known, data_dir).await
    }

    pub(super) async fn launch(
        mut config: BrokerConfig,
        known: MetadataVersions,
        data_dir: TempDir,
    ) -> Result<Self, EmbeddedError> {
        let reserved = reserve_ports(&mut config);
        let running = Broker::launch(Launch::new(config.clone(), known.clone())).await?;
        Ok(Self {
            running: Some(running),
            config,
            known,
            data_dir,
            reserved,
        })
    }

    /// The address for clients.
    ///
    /// # Panics
    /// While the broker is down, between [`Self::stop`] or [`Self::kill`] and [`Self::restart`].
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.running().address()
    }

    /// The address of the admin endpoint.
    ///
    /// # Panics
    /// While the broker is down, or if it was started without one.
    #[must_use]
    pub fn admin_address(&self) -> SocketAddr {
        let address = self.running().admin_address();
        address.expect("the embedded broker has an admin endpoint")
    }

    /// The address for clients with Kafka's protocol.
    ///
    /// # Panics
    /// While the broker is down, or if it was started without one.
    #[must_use]
    pub fn kafka_address(&self) -> SocketAddr {
        let first = self.running().kafka_addresses().first();
        *first.expect("the embedded broker has a Kafka listener")
    }

    /// The URL of the schema registry. A restart changes it.
    ///
    /// # Panics
    /// While the broker is down, or if it was started without that listener.
    #[must_use]
    pub fn schemas_url(&self) -> String {
        self.running().schemas_url().expect("schemas.listen is set")
    }

    /// Whether the broker is running.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// The running broker.
    ///
    /// # Panics
    /// While the broker is down.
    #[must_use]
    #[doc(hidden)]
    pub fn running(&self) -> &RunningBroker {
        self.running.as_ref().expect("the broker is running")
    }

    /// The configuration of the broker.
    pub(crate) fn config(&self) -> &BrokerConfig {
        &self.config
    }

    /// The data directory of the broker.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        self.data_dir.path()
    }

    /// Shuts the broker down cleanly. It can be restarted.
    ///
    /// # Errors
    /// [`ShutdownError`].
    pub async fn stop(&mut self) -> Result<(), ShutdownError> {
        self.end(RunningBroker::shutdown).await
    }

    /// Stops the broker like `kill -9`. It can be restarted.
    ///
    /// # Errors
    /// [`ShutdownError`].
    pub async fn kill(&mut self) -> Result<(), ShutdownError> {
        self.end(RunningBroker::kill).await
    }

    /// Starts the broker again with its data directory and port. Stops it first if it is running.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn restart(&mut self) -> Result<(), EmbeddedError> {
        self.stop().await?;
        self.reserved = reserve_ports(&mut self.config);
        let launch = Launch::new(self.config.clone(), self.known.clone());
        self.running = Some(Broker::launch(launch).await?);
        Ok(())
    }

    /// Makes the next [`Self::restart`] use a build that supports versions of the metadata up to
    /// `highest`, to test upgrades before such a build exists.
    #[doc(hidden)]
    pub fn install_build(&mut self, highest: MetadataVersion) {
        self.known.highest = highest;
    }

    /// Changes the settings for the next [`Self::restart`].
    #[doc(hidden)]
    pub fn configure(&mut self, change: impl FnOnce(&mut BrokerConfig)) {
        change(&mut self.config);
    }

    /// Changes a setting by its name, for the next [`Self::restart`].
    ///
    /// # Errors
    /// If there is no such setting, or the value is not valid for it.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConfigErrors> {
        self.config.set(key, value)
    }

    /// Shuts the broker down cleanly, and removes its data.
    ///
    /// # Errors
    /// [`ShutdownError`].
    pub async fn shutdown(mut self) -> Result<(), ShutdownError> {
        self.stop().await
    }

    /// Shuts the broker down cleanly, and returns its data directory, which is kept.
    ///
    /// # Errors
    /// [`ShutdownError`].
    pub async fn shutdown_and_keep(mut self) -> Result<std::path::PathBuf, ShutdownError> {
        self.stop().await?;
        Ok(self.data_dir.keep())
    }

    async fn end<F>(&mut self, how: fn(RunningBroker) -> F) -> F::Output
    where
        F: Future<Output = Result<(), ShutdownError>>,
    {
        let Some(running) = self.take_running() else {
            return Ok(());
        };
        let mut addresses = running.kafka_addresses().to_vec();
        addresses.push(running.address());
        addresses.extend(running.broker_address());
        let ended = how(running).await;
        // This also covers the listeners that were given by a host name.
        self.reserved = addresses.into_iter().flat_map(reserve).collect();
        ended
    }

    /// The running broker. Its ports are reused at the next start.
    fn take_running(&mut self) -> Option<RunningBroker> {
        let running = self.running.take()?;
        let listeners = self.config.kafka.listeners.iter_mut().flatten();
        for (listener, address) in listeners.zip(running.kafka_addresses()) {
            let (name, _) = KafkaConfig::split(listener);
            *listener = format!("{name}://{address}");
        }
        if let Some(address) = running.broker_address() {
            self.config.tls.broker_listen = Some(address.to_string());
        }
        self.config.listen = running.address().to_string();
        Some(running)
    }
}

#[cfg(test)]
mod tests;
