//! The values that each broker has of the settings that brokers compare. They are only texts here; `highwater-config` knows
//! which of them is in force.
//!
//! They are in the metadata so that those of a broker also count while it is away. Otherwise the broker with the slip would
//! decide alone whenever the others restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::ids::{BrokerEpoch, NodeId};
use highwater_protocol::messages::ConfigEntry;
use highwater_protocol::metadata_record::MetadataRecord;

use crate::cluster_image::ClusterImage;
use crate::controller::{ControllerError, Decision, registered_broker};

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

fn values_of(entries: &[ConfigEntry]) -> Values {
    let entries = entries.iter().cloned();
    entries.map(|entry| (entry.key, entry.value)).collect()
}

fn entries_of(values: &Values) -> Vec<ConfigEntry> {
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

/// Stores the values in a heartbeat.
///
/// # Errors
/// The heartbeat is not from the registered incarnation, or the values are too large.
pub fn store_report(
    image: &ClusterImage,
    node_id: NodeId,
    epoch: BrokerEpoch,
    reported: &[ConfigEntry],
) -> Result<Decision<()>, ControllerError> {
    registered_broker(image, node_id, epoch)?;
    let sizes = reported.iter().map(|one| one.key.len() + one.value.len());
    let bytes = sizes.sum();
    if bytes > BYTES_MAX {
        return Err(ControllerError::SettingsTooLarge { bytes });
    }
    let record = to_report(image, node_id, &values_of(reported))
        .map(|settings| MetadataRecord::BrokerSettingsChanged { node_id, settings });
    Ok(Decision::new(record.into_iter().collect(), ()))
}

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::messages::SessionEnd;

    use super::*;
    use crate::controller::test_cluster::{TestCluster, node, replay};

    fn retention(value: &str) -> Values {
        [("retention.ms".to_owned(), value.to_owned())].into()
    }

    #[test]
    fn the_values_of_a_broker_count_until_it_is_removed() {
        let (mut cluster, own) = (TestCluster::of(3), retention("unlimited"));
        let report = to_report(&cluster.image, node(3), &own).unwrap();
        cluster.apply(store_report(
            &cluster.image,
            node(3),
            cluster.epoch(3),
            &report,
        ));
        cluster.register(3, SessionEnd::Clean, &[]);
        assert_eq!(
            to_report(&replay(&cluster.image.snapshot()), node(3), &own),
            None
        );
        let again = store_report(&cluster.image, node(3), cluster.epoch(3), &report);
        assert_eq!(again.unwrap().records, []);
        cluster.remove(3, true);
        assert_eq!(cluster.image.broker_settings().all().count(), 0);
    }

    #[test]
    fn a_late_or_oversized_report_is_refused() {
        let mut cluster = TestCluster::of(3);
        let earlier = cluster.epoch(3);
        cluster.start(3, SessionEnd::Clean);
        let code = |epoch, value: &str| {
            let report = entries_of(&retention(value));
            let refused = store_report(&cluster.image, node(3), epoch, &report);
            refused.unwrap_err().code()
        };
        assert_eq!(code(earlier, "7d"), ErrorCode::StaleBrokerEpoch);
        let long = "7".repeat(BYTES_MAX);
        assert_eq!(code(cluster.epoch(3), &long), ErrorCode::InvalidRequest);
    }
}
