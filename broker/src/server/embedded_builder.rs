//! Starts embedded brokers with settings that are given by name, so that a new setting needs no new method.

use highwater_config::{BrokerConfig, ConfigErrors};
use highwater_protocol::metadata_version::MetadataVersions;
use tempfile::TempDir;

use crate::server::StartError;
use crate::server::embedded::{EmbeddedBroker, EmbeddedError, config_in, temporary};
use crate::server::embedded_cluster::EmbeddedCluster;

/// The settings of an embedded broker, with the names and values of `highwater broker --set`. Addresses, the data directory,
/// seeds and node ids are already set.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use highwater_broker::EmbeddedBroker;
///
/// let broker = EmbeddedBroker::builder().set("retention.ms", "9d").start().await?;
/// broker.shutdown().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
#[must_use]
pub struct EmbeddedBuilder {
    settings: Vec<(String, String)>,
}

impl EmbeddedBroker {
    /// A builder for a broker, or for the brokers of a cluster.
    pub fn builder() -> EmbeddedBuilder {
        EmbeddedBuilder::default()
    }
}

impl EmbeddedBuilder {
    /// Changes a setting; its last value counts. An unknown name or a bad value fails the start with [`StartError::Config`].
    pub fn set(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.push((key.into(), value.into()));
        self
    }

    /// Starts one broker.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn start(self) -> Result<EmbeddedBroker, EmbeddedError> {
        self.start_in(temporary()?).await
    }

    /// Starts one broker in a temporary directory of the caller's choice.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn start_in(self, data_dir: TempDir) -> Result<EmbeddedBroker, EmbeddedError> {
        let mut config = config_in(&data_dir);
        self.apply(&mut config).map_err(StartError::Config)?;
        EmbeddedBroker::launch(config, MetadataVersions::KNOWN, data_dir).await
    }

    /// Like [`EmbeddedCluster::start`], with these settings on all brokers.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn start_cluster(self, brokers: usize) -> Result<EmbeddedCluster, EmbeddedError> {
        let (seeds, mut planned) = EmbeddedCluster::plan(brokers, &|_, _| {})?;
        for (config, _) in &mut planned {
            self.apply(config).map_err(StartError::Config)?;
        }
        EmbeddedCluster::launch((seeds, planned)).await
    }

    /// Starts another broker of a cluster, and returns its index. It inherits no settings from the others.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn join(self, cluster: &mut EmbeddedCluster) -> Result<usize, EmbeddedError> {
        let (mut config, data_dir) = cluster.plan_another()?;
        self.apply(&mut config).map_err(StartError::Config)?;
        cluster.launch_another(config, data_dir).await
    }

    fn apply(&self, config: &mut BrokerConfig) -> Result<(), ConfigErrors> {
        let mut settings = self.settings.iter();
        settings.try_for_each(|(key, value)| config.set(key, value))
    }
}
