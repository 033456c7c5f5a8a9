//! What exists only for programs of earlier releases: loading a [`BrokerConfig`], which has no fields for later settings.

use std::path::Path;

use crate::broker::{BrokerConfig, ExtendedBrokerConfig};
use crate::error::ConfigErrors;
use crate::load::{ConfigFile, ExtendedLoaded, LoadOptions, Origins, load_extended};
use crate::origin::Origin;
use crate::setting::Setting;
use crate::table::SETTINGS;

/// A configuration that was put together.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The values.
    pub config: BrokerConfig,
    /// Where each comes from.
    pub origins: Origins,
    /// What is allowed but probably not meant, one sentence each.
    pub warnings: Vec<String>,
}

impl Loaded {
    /// As [`ExtendedLoaded::values`]. The settings of the extension have their defaults.
    #[must_use]
    pub fn values(&self) -> Vec<(&'static Setting, String, &Origin)> {
        ExtendedBrokerConfig::from(self.config.clone()).values(&self.origins)
    }
}

impl ExtendedLoaded {
    /// Drops the extension. A program that starts a broker from the rest must learn which values that broker will not have.
    fn into_base(mut self) -> Loaded {
        let kept = ExtendedBrokerConfig::from(self.config.base.clone());
        for setting in SETTINGS {
            if setting.place.get(&self.config) != setting.place.get(&kept) {
                self.origins.0.remove(setting.key);
                self.warnings.push(format!(
                    "`{}` is ignored, because this program does not use `load_extended`",
                    setting.key
                ));
            }
        }
        Loaded {
            config: kept.base,
            origins: self.origins,
            warnings: self.warnings,
        }
    }
}

/// As [`load_extended`], but drops each value that a [`BrokerConfig`] has no field for, and names it in [`Loaded::warnings`].
///
/// # Errors
/// As [`load_extended`].
#[deprecated(
    since = "0.4.0",
    note = "it drops settings such as `delete.topic.enable`; use `load_extended`"
)]
pub fn load(options: &LoadOptions) -> Result<Loaded, ConfigErrors> {
    load_extended(options).map(ExtendedLoaded::into_base)
}

/// As [`load`], with the text of a file in place of a file.
///
/// # Errors
/// As [`load`].
pub fn load_text(name: &Path, text: &str) -> Result<Loaded, ConfigErrors> {
    let loaded = ConfigFile::of_text(name, text).load_extended(&LoadOptions::default());
    loaded.map(ExtendedLoaded::into_base)
}

impl ConfigFile {
    /// As [`load`], with this file in place of that of the options.
    ///
    /// # Errors
    /// As [`load`].
    #[deprecated(
        since = "0.4.0",
        note = "it drops settings such as `delete.topic.enable`; use `load_extended`"
    )]
    pub fn load(&self, options: &LoadOptions) -> Result<Loaded, ConfigErrors> {
        self.load_extended(options).map(ExtendedLoaded::into_base)
    }
}
