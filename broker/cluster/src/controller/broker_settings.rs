//! Stores the settings that a broker reports in its heartbeats.

use highwater_protocol::ids::{BrokerEpoch, NodeId};
use highwater_protocol::messages::ConfigEntry;
use highwater_protocol::metadata_record::MetadataRecord;

use super::{ControllerError, Decision, registered_broker};
use crate::metadata::broker_settings::{BYTES_MAX, to_report, values_of};
use crate::metadata::image::ClusterImage;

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
    use crate::metadata::broker_settings::{Values, entries_of};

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
