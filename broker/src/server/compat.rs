//! The released methods that [`EmbeddedBuilder`](crate::EmbeddedBuilder) and [`EmbeddedBroker::set`] supersede.

use highwater_config::ExtendedBrokerConfig;
use highwater_protocol::metadata_version::MetadataVersions;
use tempfile::TempDir;

use crate::server::embedded::{EmbeddedBroker, EmbeddedError, temporary};
use crate::server::embedded_cluster::EmbeddedCluster;

impl EmbeddedBroker {
    /// Like [`Self::start_with`], with the settings that a `BrokerConfig` has no fields for.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn start_extended(
        change: impl FnOnce(&mut ExtendedBrokerConfig),
    ) -> Result<Self, EmbeddedError> {
        Self::start_extended_in(temporary()?, change).await
    }

    /// Like [`Self::start_in`], with the settings that a `BrokerConfig` has no fields for.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn start_extended_in(
        data_dir: TempDir,
        change: impl FnOnce(&mut ExtendedBrokerConfig),
    ) -> Result<Self, EmbeddedError> {
        Self::start_known(MetadataVersions::KNOWN, data_dir, change).await
    }

    /// Like [`Self::configure`], with the settings that a `BrokerConfig` has no fields for.
    pub fn configure_extended(&mut self, change: impl FnOnce(&mut ExtendedBrokerConfig)) {
        change(&mut self.config);
    }
}

impl EmbeddedCluster {
    /// Like [`Self::start_with`], with the settings that a `BrokerConfig` has no fields for.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn start_extended(
        brokers: usize,
        change: impl Fn(usize, &mut ExtendedBrokerConfig),
    ) -> Result<Self, EmbeddedError> {
        let plan = Self::plan(brokers, &change)?;
        Self::launch(plan).await
    }

    /// Like [`Self::add`], with the settings that a `BrokerConfig` has no fields for.
    ///
    /// # Errors
    /// [`EmbeddedError`].
    pub async fn add_extended(
        &mut self,
        change: impl FnOnce(&mut ExtendedBrokerConfig),
    ) -> Result<usize, EmbeddedError> {
        let (mut config, data_dir) = self.plan_another()?;
        change(&mut config);
        self.launch_another(config, data_dir).await
    }
}
