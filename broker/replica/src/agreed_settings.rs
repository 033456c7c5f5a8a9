//! The settings in force on this broker: its own configuration, compared with what the metadata has of the other brokers.
//!
//! Code that removes data or decides what an acknowledgement means reads its settings here, and not in the configuration.

use std::sync::Arc;

use arc_swap::ArcSwap;
use highwater_cluster::metadata::broker_settings::{
    BrokerSettings, LOGS_MAX, REPLICAS_MAX, Values, to_report,
};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::BrokerConfig;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::ConfigEntry;

use crate::mutant::{Mutant, mutate};
use crate::topic_settings::TopicSettings;

/// Derives the settings in force from an image.
#[derive(Debug)]
pub struct AgreedSettings {
    node: NodeId,
    own: BrokerConfig,
    compared: Values,
    /// The last result, which holds until a broker starts with other settings.
    last: ArcSwap<Agreed>,
}

/// The settings in force with one image.
#[derive(Debug)]
pub struct Agreed {
    /// The broker's configuration, with the common value of each setting that has one.
    pub config: BrokerConfig,
    /// The defaults of topics in that configuration.
    pub topics: Arc<TopicSettings>,
    /// The compared settings of which the brokers have different values.
    pub differing: Vec<&'static str>,
    /// See [`highwater_config::Agreement::is_store_outvoted`].
    pub is_store_outvoted: bool,
    source: BrokerSettings,
}

impl Agreed {
    fn of(node: NodeId, own: &BrokerConfig, source: BrokerSettings) -> Self {
        // What the metadata has of this broker may be from its last start.
        let others = source.all().filter(|(other, _)| *other != node);
        let others: Vec<_> = others.map(|(_, values)| values).collect();
        let agreement = own.agree_with(mutate!(&others, OwnSettingsInForce => &[]));
        Self {
            topics: Arc::new(TopicSettings::new(&agreement.config)),
            config: agreement.config,
            differing: agreement.differing,
            is_store_outvoted: agreement.is_store_outvoted,
            source,
        }
    }
}

impl AgreedSettings {
    /// For the broker `node`, which has the configuration `own`.
    pub fn new(node: NodeId, own: BrokerConfig) -> Self {
        Self {
            node,
            compared: own.compared_values(),
            last: ArcSwap::from_pointee(Agreed::of(node, &own, BrokerSettings::default())),
            own,
        }
    }

    /// Also reports to the controller how many replicas fit into this broker's memory.
    #[must_use]
    pub fn with_replicas_max(mut self, replicas_max: usize) -> Self {
        self.compared
            .insert(REPLICAS_MAX.to_owned(), replicas_max.to_string());
        self
    }

    /// Also reports to the controller how many logs this broker creates at most.
    #[must_use]
    pub fn with_logs_max(mut self, logs_max: usize) -> Self {
        self.compared
            .insert(LOGS_MAX.to_owned(), logs_max.to_string());
        self
    }

    /// The settings in force with this image.
    pub fn at(&self, image: &ClusterImage) -> Arc<Agreed> {
        let (last, source) = (self.last.load_full(), image.broker_settings());
        if last.source == *source {
            return last;
        }
        let agreed = Arc::new(Agreed::of(self.node, &self.own, source.clone()));
        self.last.store(Arc::clone(&agreed));
        agreed
    }

    /// The defaults of topics in force with this image.
    pub fn topics_at(&self, image: &ClusterImage) -> Arc<TopicSettings> {
        Arc::clone(&self.at(image).topics)
    }

    /// This broker's values for its next heartbeat, unless the image has them.
    pub fn to_report(&self, image: &ClusterImage) -> Option<Vec<ConfigEntry>> {
        to_report(image, self.node, &self.compared)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use highwater_protocol::metadata_record::MetadataRecord;

    use super::*;

    #[test]
    fn a_topic_keeps_its_records_for_as_long_as_any_other_broker_wants() {
        let settings = AgreedSettings::new(NodeId::new(1), BrokerConfig::default());
        let mut image = ClusterImage::default();
        let mut retention_after = |node: u32, value: &str| {
            let (key, value) = ("retention.ms".to_owned(), value.to_owned());
            let record = MetadataRecord::BrokerSettingsChanged {
                node_id: NodeId::new(node),
                settings: vec![ConfigEntry { key, value }],
            };
            image.apply(&record).unwrap();
            settings
                .topics_at(&image)
                .in_force(&BTreeMap::new())
                .retention_ms
        };
        let week = Some(Duration::from_hours(7 * 24));
        assert_eq!(retention_after(1, "unlimited"), week, "its last start");
        assert_eq!(retention_after(2, "unlimited"), None);
        assert_eq!(retention_after(2, "1d"), week);
    }
}
