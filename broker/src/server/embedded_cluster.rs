//! Several brokers of one cluster inside another program, for tests and demonstrations.
//!
//! They start in milliseconds, need no binary, and give a test access to their state ([`RunningBroker`]). The crate
//! `rig` runs brokers as processes, which can be killed, paused and measured by the operating system; it knows of the
//! broker only its command line and its protocol.
//!
//! [`RunningBroker`]: crate::RunningBroker

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use highwater_cluster::controller::quorum_members::voters_of;
use highwater_config::BrokerConfig;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_transport::free_loopback_addresses;
use tempfile::TempDir;

use crate::server::embedded::{EmbeddedBroker, EmbeddedError, config_in, temporary};

/// Time limit for the choice of voters, with a large margin for busy machines.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The seeds, and the settings and the directory of each broker.
type Plan = (Vec<String>, Vec<(BrokerConfig, TempDir)>);

/// Brokers on the loopback interface that form one cluster.
///
/// Each broker has its own loopback address. No other program uses ports there, so a restarted
/// broker gets its port back.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use highwater_broker::EmbeddedCluster;
///
/// let mut cluster = EmbeddedCluster::start(3).await?;
/// println!("seeds: {:?}", cluster.addresses());
/// cluster.kill(0).await?;
/// cluster.restart(0).await?;
/// cluster.shutdown().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct EmbeddedCluster {
    brokers: Vec<EmbeddedBroker>,
    seeds: Vec<String>,
}

impl EmbeddedCluster {
    /// Starts `brokers` brokers with default settings. Returns when all of them serve clients and
    /// all voters are chosen, so that the quorum survives the loss of any one broker.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn start(brokers: usize) -> Result<Self, EmbeddedError> {
        Self::start_with(brokers, |_, _| {}).await
    }

    /// Starts brokers with modified settings; `change` receives the index of the broker. Addresses,
    /// data directory, seeds and node ids (from 1) are already set.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    #[doc(hidden)]
    pub async fn start_with(
        brokers: usize,
        change: impl Fn(usize, &mut BrokerConfig),
    ) -> Result<Self, EmbeddedError> {
        let plan = Self::plan(brokers, &change)?;
        Self::launch(plan).await
    }

    pub(super) fn plan(
        brokers: usize,
        change: &dyn Fn(usize, &mut BrokerConfig),
    ) -> io::Result<Plan> {
        let addresses = free_loopback_addresses(brokers)?;
        let seeds: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let mut planned = Vec::with_capacity(brokers);
        for (index, address) in addresses.iter().enumerate() {
            let data_dir = temporary()?;
            let mut config = config_in(&data_dir);
            Self::prepare(&mut config, &seeds, index, address);
            change(index, &mut config);
            planned.push((config, data_dir));
        }
        Ok((seeds, planned))
    }

    /// Boxed, because an `async fn` is compiled in every crate that awaits it.
    pub(super) fn launch((seeds, planned): Plan) -> super::Boxed<Result<Self, EmbeddedError>> {
        let starting = planned.into_iter().map(|(config, data_dir)| {
            EmbeddedBroker::launch(config, MetadataVersions::KNOWN, data_dir)
        });
        let starting = join_all(starting);
        Box::pin(async move {
            let brokers = starting.await.into_iter().collect::<Result<_, _>>()?;
            let cluster = Self { brokers, seeds };
            cluster.until_settled().await?;
            Ok(cluster)
        })
    }

    /// Waits for all voters: a new cluster is a quorum of one, which the loss of its first node
    /// would end.
    async fn until_settled(&self) -> Result<(), EmbeddedError> {
        // Where the brokers differ, the highest value is in force.
        let settings = self.brokers.iter().map(|one| one.config().cluster.voters);
        let Some(voters) = settings.max() else {
            return Ok(());
        };
        let wanted = voters_of(self.brokers.len(), voters);
        let began = Instant::now();
        loop {
            let mut running = self.brokers.iter().map(EmbeddedBroker::running);
            if running.all(|broker| broker.settled_voters() == Some(wanted)) {
                return Ok(());
            }
            let waited = began.elapsed();
            if waited > SETTLED_WITHIN {
                return Err(EmbeddedError::Quorum { wanted, waited });
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn prepare(config: &mut BrokerConfig, seeds: &[String], index: usize, address: &SocketAddr) {
        config.listen = address.to_string();
        if seeds.len() > 1 {
            config.seeds = seeds.to_vec();
        }
        // Never truncates: there are fewer loopback addresses.
        config.node_id = Some(highwater_protocol::ids::NodeId::new(index as u32 + 1));
    }

    /// Starts another broker, which joins the cluster. Returns its index.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    #[doc(hidden)]
    pub async fn add(
        &mut self,
        change: impl FnOnce(&mut BrokerConfig),
    ) -> Result<usize, EmbeddedError> {
        let (mut config, data_dir) = self.plan_another()?;
        change(&mut config);
        self.launch_another(config, data_dir).await
    }

    pub(super) fn plan_another(&self) -> io::Result<(BrokerConfig, TempDir)> {
        let (address, data_dir) = (free_loopback_addresses(1)?[0], temporary()?);
        let mut config = config_in(&data_dir);
        Self::prepare(&mut config, &self.seeds, self.brokers.len(), &address);
        config.seeds.clone_from(&self.seeds);
        Ok((config, data_dir))
    }

    pub(super) async fn launch_another(
        &mut self,
        config: BrokerConfig,
        data_dir: TempDir,
    ) -> Result<usize, EmbeddedError> {
        let broker = EmbeddedBroker::launch(config, MetadataVersions::KNOWN, data_dir).await?;
        self.brokers.push(broker);
        Ok(self.brokers.len() - 1)
    }

    /// The addresses for clients, which are also the seeds.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.seeds
    }

    /// The broker with this index.
    ///
    /// # Panics
    /// If there is no such broker.
    #[must_use]
    pub fn broker(&self, index: usize) -> &EmbeddedBroker {
        &self.brokers[index]
    }

    /// The broker with this index, to change its next start.
    ///
    /// # Panics
    /// If there is no such broker.
    pub fn broker_mut(&mut self, index: usize) -> &mut EmbeddedBroker {
        &mut self.brokers[index]
    }

    /// Number of brokers, including stopped ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.brokers.len()
    }

    /// Whether the cluster has no brokers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.brokers.is_empty()
    }

    /// Stops a broker like `kill -9`.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn kill(&mut self, index: usize) -> Result<(), EmbeddedError> {
        Ok(self.brokers[index].kill().await?)
    }

    /// Shuts a broker down cleanly.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn stop(&mut self, index: usize) -> Result<(), EmbeddedError> {
        Ok(self.brokers[index].stop().await?)
    }

    /// Starts a broker again with its data and address.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn restart(&mut self, index: usize) -> Result<(), EmbeddedError> {
        self.brokers[index].restart().await
    }

    /// Starts all stopped brokers at the same time. None of them can serve clients before there is
    /// a quorum.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn restart_all(&mut self) -> Result<(), EmbeddedError> {
        let starting = self.brokers.iter_mut().filter(|broker| !broker.is_up());
        let started = join_all(starting.map(EmbeddedBroker::restart)).await;
        started.into_iter().collect()
    }

    /// Gives a stopped broker another address for its next start. All brokers keep their configured
    /// seeds.
    ///
    /// # Errors
    /// [`EmbeddedError::TempDir`] if there is no free address.
    pub fn relocate(&mut self, index: usize) -> Result<(), EmbeddedError> {
        let address = free_loopback_addresses(1)?[0].to_string();
        self.brokers[index].configure(|config| config.listen = address);
        Ok(())
    }

    /// Gives all brokers, which must be stopped, other addresses for their next start, and the
    /// matching seeds.
    ///
    /// # Errors
    /// [`EmbeddedError::TempDir`] if there are no free addresses.
    pub fn relocate_all(&mut self) -> Result<(), EmbeddedError> {
        let addresses = free_loopback_addresses(self.brokers.len())?;
        self.seeds = addresses.iter().map(ToString::to_string).collect();
        for (broker, address) in self.brokers.iter_mut().zip(&self.seeds) {
            broker.configure(|config| {
                config.listen.clone_from(address);
                config.seeds.clone_from(&self.seeds);
            });
        }
        Ok(())
    }

    /// Shuts all brokers down cleanly, and returns their data directories, which are kept.
    ///
    /// # Errors
    /// [`EmbeddedError`] of the first broker that failed to stop cleanly. The others are stopped
    /// nevertheless.
    pub async fn shutdown_and_keep(self) -> Result<Vec<std::path::PathBuf>, EmbeddedError> {
        let brokers = self.brokers.into_iter();
        let stopped = join_all(brokers.map(EmbeddedBroker::shutdown_and_keep)).await;
        Ok(stopped.into_iter().collect::<Result<_, _>>()?)
    }

    /// Shuts all brokers down cleanly, at the same time, and removes their data.
    ///
    /// # Errors
    /// [`EmbeddedError`] of the first broker that failed to stop cleanly. The others are stopped
    /// nevertheless.
    pub async fn shutdown(self) -> Result<(), EmbeddedError> {
        let stopping = self.brokers.into_iter().map(EmbeddedBroker::shutdown);
        for stopped in join_all(stopping).await {
            stopped?;
        }
        Ok(())
    }
}
