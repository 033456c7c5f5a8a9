//! Settings of a Highwater broker and of its topics.
//!
//! One table ([`SETTINGS`]) says which there are, with kind, bounds, default and meaning. Reading,
//! checking, [`explain`]ing and the documented `config/highwater.toml` derive from it.
//!
//! [`load()`] puts a [`BrokerConfig`] together from the defaults, a file (TOML, or Kafka's
//! `server.properties`), the environment, `--set` and dedicated flags, each overriding those before
//! it, and remembers where each value came from.
//! It reports everything that is wrong at once: unknown names with a suggestion, bad values, values
//! that do not fit together, and settings that are known but do not work yet.
//!
//! Names are words separated by dots. In TOML, tables and dotted names are the same thing. The
//! environment variable of a setting is [`ENVIRONMENT_PREFIX`] and the name in upper case with `_`
//! for each dot. A setting of topics has one name for the broker's default and for a topic's own
//! value: [`TopicConfig`], [`TopicOverrides`]. [`units`] reads `7d` and `1GiB`.
//!
//! Nothing here depends on the broker or the storage engine; they convert what they need.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod address;
mod agreement;
mod audit;
mod broker;
mod console;
mod environment;
mod error;
mod explain;
mod field;
mod file;
pub mod input;
pub mod kafka;
mod load;
mod login;
mod origin;
mod paths;
mod reference;
#[cfg(test)]
mod reference_tests;
mod refused;
mod relations;
mod scale;
mod security;
mod server_properties;
mod setting;
mod suggest;
mod syntax;
mod table;
mod tier;
mod topic;

pub use highwater_protocol::units;

pub use address::AddressError;
#[doc(hidden)]
pub use agreement::Agreement;
pub use audit::AuditConfig;
pub use broker::{
    AdminConfig, BrokerConfig, ClusterConfig, CompactionConfig, CoordinatorConfig, HealingConfig,
    HttpConfig, KafkaConfig, LogConfig, LogFormat, NetworkConfig, NewTopicConfig,
    ReplicationConfig, SchemasConfig, StorageConfig, Switch,
};
pub use console::{ConsoleAllow, ConsoleConfig};
pub use environment::{ENVIRONMENT_PREFIX, variable};
pub use error::{ConfigErrors, Fault};
pub use explain::{Explanation, explain};
pub use load::{ConfigFile, Flag, LoadOptions, Loaded, Origins, load, load_text};
pub use login::{LoginConfig, OidcConfig};
pub use origin::Origin;
pub use reference::{reference_document, reference_file};
pub use scale::machine_scale;
pub use security::{
    BROKER_PORT, CertificateName, ClientCertificates, SecurityConfig, SecurityMode, TlsConfig,
};
pub use server_properties::KafkaImage;
pub use setting::{Choice, Kind, Setting, ValueError};
pub use suggest::nearest_word;
pub use syntax::syntax_problem;
pub use table::{SETTINGS, find};
pub use tier::{TierConfig, Tiered};
pub use topic::{
    CleanupPolicy, CompressionPolicy, Durability, MIRROR_ID, Protection, RESTORE_ID,
    SchemaValidation, TimestampPolicy, TopicConfig, TopicOverrides, TopicSetting,
    TopicSettingSource, topic_settings,
};

#[cfg(test)]
mod loading_tests;
