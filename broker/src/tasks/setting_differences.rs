//! Logs the settings of which the brokers have different values. Only the log has those of a broker that is away.

use highwater_cluster::metadata::broker_settings::BrokerSettings;
use tracing::{info, warn};

use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

/// What was logged last.
#[derive(Debug, Default)]
pub(super) struct Differences {
    reported: BrokerSettings,
    differing: Vec<&'static str>,
}

impl Differences {
    pub(super) fn log_changes(&mut self, cluster: &Cluster, replicas: &Replicas) {
        let image = cluster.metadata.image();
        if self.reported == *image.broker_settings() {
            return;
        }
        self.reported = image.broker_settings().clone();
        let agreed = replicas.settings.at(&image);
        for &setting in &agreed.differing {
            let values = self.reported.all().filter_map(|(node, values)| {
                Some(format!("{} on broker {node}", values.get(setting)?))
            });
            let values = values.collect::<Vec<_>>().join(", ");
            let in_force = agreed.config.compared_values().remove(setting);
            warn!(
                setting,
                values, in_force, "the brokers have different values of a setting"
            );
        }
        for setting in std::mem::replace(&mut self.differing, agreed.differing.clone()) {
            if !self.differing.contains(&setting) {
                info!(
                    setting,
                    "the brokers have the same value of a setting again"
                );
            }
        }
    }
}
