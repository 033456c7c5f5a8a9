//! The values that each broker has of the settings that brokers compare. They are only texts here; `highwater-config` knows
//! which of them is in force.
//!
//! They are in the metadata so that those of a broker also count while it is away. Otherwise the broker with the slip would
//! decide alone whenever the others restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::ConfigEntry;
use highwater_protocol::metadata_record::MetadataRecord;

use crate::metadata::image::ClusterImage;

/// The most bytes of names and values that one broker can store.
pub(crate) const BYTES_MAX: usize = 16 << 10;

/// The name under which a broker reports how many replicas fit into its memory. It is no setting, so brokers do not compare it.
pub const REPLICAS_MAX: &str = "memory.replicas.max";

/// Like [`REPLICAS_MAX`], for the higher number beyond which a broker creates no logs.
pub const LOGS_MAX: &str = "memory.logs.max";

/// The values of one broker, by the names of their settings.
pub type Values = BTreeMap<String, String>;

/// The values of all brokers that have reported theirs. Cheap to clone, and to compare with a clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BrokerSettings(Arc<BTreeMap<NodeId, Values>>);

impl BrokerSettings {
    /// The brokers with their values.
    pub fn all(&self) -> impl Iterator<Item = (NodeId, &Values)> {
        self.0.iter().map(|(node, values)| (*node, values))
    }

    /// How many replicas fit into a broker's memory, if it has reported that.
    pub(crate) fn replicas_max(&self, node: NodeId) -> Option<usize> {
        self.0.get(&node)?.get(REPLICAS_MAX)?.parse().ok()
    }

    /// How many logs a broker creates at most, if it has reported that.
    pub(crate) fn logs_max(&self, node: NodeId) -> Option<usize> {
        self.0.get(&node)?.get(LOGS_MAX)?.parse().ok()
    }

    pub(crate) fn set(&mut self, node: NodeId, settings: &[ConfigEntry]) {
        Arc::make_mut(&mut self.0).insert(node, values_of(settings));
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        Arc::make_mut(&mut self.0).remove(&node);
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.all().map(|(node_id, values)| {
            let settings = entries_of(values);
            MetadataRecord::BrokerSettingsChanged { node_id, settings }
        })
    }
}

pub(crate) fn values_of(entries: &[ConfigEntry]) -> Values {
    let entries = entries.iter().cloned();
    entries.map(|entry| (entry.key, entry.value)).collect()
}

pub(crate) fn entries_of(values: &Values) -> Vec<ConfigEntry> {
    let pairs = values.clone().into_iter();
    pairs
        .map(|(key, value)| ConfigEntry { key, value })
        .collect()
}

/// A broker's values, if the metadata has others.
#[must_use]
pub fn to_report(image: &ClusterImage, node: NodeId, own: &Values) -> Option<Vec<ConfigEntry>> {
    let is_stored = image.broker_settings().0.get(&node) == Some(own);
    (!is_stored).then(|| entries_of(own))
}
