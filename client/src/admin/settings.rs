//! The settings of several brokers, side by side.

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::DescribeSettingsResponse;

use super::PerBroker;
use crate::error::AdminError;

/// The settings of the brokers of a cluster.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// Those in which brokers differ first, then in the order of the documentation.
    pub settings: Vec<ComparedSetting>,
    /// The brokers that did not report their settings.
    pub failed: Vec<(NodeId, AdminError)>,
}

/// One setting on all brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ComparedSetting {
    /// The name.
    pub key: String,
    /// The default.
    pub default: String,
    /// The meaning.
    pub doc: String,
    /// Whether brokers differ although they normally agree. Addresses, paths and racks do not count.
    pub differs: bool,
    /// The value of each broker that has this setting.
    pub values: Vec<SettingValue>,
}

impl ComparedSetting {
    /// Whether some broker has another value than the default. Setting the default explicitly changes nothing.
    #[must_use]
    pub fn is_changed(&self) -> bool {
        self.values.iter().any(|one| one.value != self.default)
    }
}

/// The value of a setting on one broker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SettingValue {
    /// The broker.
    pub node_id: NodeId,
    /// The value in force.
    pub value: String,
    /// Its source: `default`, a file with its line, an environment variable, or a flag.
    pub source: String,
}

impl ClusterSettings {
    pub(super) fn compare(responses: PerBroker<DescribeSettingsResponse>) -> Self {
        let mut all = Self::default();
        for (node_id, response) in responses {
            let settings = match response {
                Ok(response) => response.settings,
                Err(error) => {
                    all.failed.push((node_id, error));
                    continue;
                }
            };
            for setting in settings {
                let value = SettingValue {
                    node_id,
                    value: setting.value,
                    source: setting.source,
                };
                match all.settings.iter_mut().find(|one| one.key == setting.key) {
                    Some(known) => {
                        let is_same = known.values[0].value == value.value;
                        known.differs |= !is_same && !setting.is_individual;
                        known.values.push(value);
                    }
                    None => all.settings.push(ComparedSetting {
                        key: setting.key,
                        default: setting.default,
                        doc: setting.doc,
                        differs: false,
                        values: vec![value],
                    }),
                }
            }
        }
        all.settings.sort_by_key(|setting| !setting.differs);
        all
    }
}
