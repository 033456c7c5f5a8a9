//! The settings of several brokers, side by side.

use std::collections::HashSet;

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
    /// Whether brokers differ although they normally agree. Addresses, paths, racks and defaults that follow the cores do not count.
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
        // One broker may override a default that the others take from their machines.
        let mut should_agree = HashSet::new();
        for (node_id, response) in responses {
            let settings = match response {
                Ok(response) => response.settings,
                Err(error) => {
                    all.failed.push((node_id, error));
                    continue;
                }
            };
            for setting in settings {
                if !setting.is_individual {
                    should_agree.insert(setting.key.clone());
                }
                let value = SettingValue {
                    node_id,
                    value: setting.value,
                    source: setting.source,
                };
                match all.settings.iter_mut().find(|one| one.key == setting.key) {
                    Some(known) => {
                        known.differs |= known.values[0].value != value.value;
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
        for setting in &mut all.settings {
            setting.differs &= should_agree.contains(&setting.key);
        }
        all.settings.sort_by_key(|setting| !setting.differs);
        all
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::BrokerSetting;

    use super::*;

    /// Takes each broker's value, and whether it follows from its machine.
    fn differs(brokers: [(&str, bool); 2]) -> bool {
        let responses = (1..).zip(brokers).map(|(node, (value, is_individual))| {
            let setting = BrokerSetting {
                key: "compaction.rate".to_owned(),
                value: value.to_owned(),
                source: String::new(),
                default: String::new(),
                doc: String::new(),
                is_individual,
            };
            let response = DescribeSettingsResponse {
                settings: vec![setting],
                log_level: None,
            };
            (NodeId::new(node), Ok(response))
        });
        ClusterSettings::compare(responses.collect()).settings[0].differs
    }

    #[test]
    fn defaults_of_different_machines_are_no_difference_but_an_override_on_any_broker_is() {
        assert!(!differs([("64MiB", true), ("1GiB", true)]));
        assert!(differs([("1MiB", false), ("1GiB", true)]));
        assert!(differs([("1GiB", true), ("1MiB", false)]));
        assert!(!differs([("1GiB", true), ("1GiB", false)]));
    }
}
