//! Raising the version of the metadata.

use highwater_protocol::ids::{MetadataVersion, NodeId};
use highwater_protocol::messages::{RaiseMetadataVersionRequest, RaiseMetadataVersionResponse};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;

use crate::cluster_image::{BrokerImage, ClusterImage};

use super::internal_topics::check_names_are_free;
use super::{ControllerError, Decision};

/// Raises the metadata version, so that the cluster uses newer formats.
///
/// Every member must know the version, even one that is down or has never started. It could not start again
/// otherwise, and if it is a voter, the quorum would lack it for good.
///
/// # Errors
/// [`ControllerError::MembersTooOld`], [`ControllerError::MetadataVersionInForce`],
/// [`ControllerError::NameOfInternalTopic`].
pub fn raise_metadata_version(
    image: &ClusterImage,
    request: &RaiseMetadataVersionRequest,
) -> Result<Decision<RaiseMetadataVersionResponse>, ControllerError> {
    let before = image.metadata_version();
    let known = |(_, broker): (_, &BrokerImage)| broker.metadata_versions.highest;
    let common = image.brokers().map(known).min().unwrap_or(before);
    let wanted = request.version.unwrap_or_else(|| common.max(before));
    if wanted < before {
        return Err(ControllerError::MetadataVersionInForce {
            in_force: before,
            wanted,
        });
    }
    let reply = RaiseMetadataVersionResponse {
        before,
        now: wanted,
    };
    if wanted == before {
        return Ok(Decision::nothing(reply));
    }
    let too_old: Vec<NodeId> = image
        .brokers()
        .filter(|(_, broker)| broker.metadata_versions.check(wanted).is_err())
        .map(|(node_id, _)| node_id)
        .collect();
    if !too_old.is_empty() {
        return Err(ControllerError::MembersTooOld { wanted, too_old });
    }
    check_names_are_free(image, wanted)?;
    let raised = MetadataRecord::MetadataVersionRaised { version: wanted };
    Ok(Decision::one(raised, reply))
}

/// Refuses `what` while the version that introduces it is not in force.
pub(super) fn check_in_force(
    image: &ClusterImage,
    since: MetadataVersion,
    what: &'static str,
) -> Result<(), ControllerError> {
    let in_force = image.metadata_version();
    if in_force < since {
        return Err(ControllerError::NotInForce {
            what,
            since,
            in_force,
        });
    }
    Ok(())
}

/// Refuses a node whose build does not know the version in force.
pub(super) fn check_build(
    image: &ClusterImage,
    known: &MetadataVersions,
) -> Result<(), ControllerError> {
    Ok(known.check(image.metadata_version())?)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::ids::ClusterId;
    use highwater_protocol::messages::SessionEnd;

    use super::super::test_cluster::{TestCluster, join, replay};
    use super::super::*;
    use super::*;

    fn knows(highest: u16) -> MetadataVersions {
        MetadataVersions {
            lowest: MetadataVersion::FIRST,
            highest: MetadataVersion::new(highest),
        }
    }

    /// Starts a broker with a build that knows versions up to `highest`.
    fn start(cluster: &mut TestCluster, id: u32, highest: u16) -> Result<(), ControllerError> {
        let mut request = cluster.register_request(id, SessionEnd::Clean, &[]);
        request.metadata_versions = knows(highest);
        let epoch = cluster.new_epoch();
        let decision = cluster.registration(&request, epoch)?;
        cluster.apply(Ok(decision));
        Ok(())
    }

    fn raise(
        cluster: &mut TestCluster,
        version: Option<u16>,
    ) -> Result<(u16, u16), ControllerError> {
        let request = RaiseMetadataVersionRequest {
            version: version.map(MetadataVersion::new),
        };
        let decision = raise_metadata_version(&cluster.image, &request)?;
        let raised = cluster.apply(Ok(decision));
        Ok((raised.before.get(), raised.now.get()))
    }

    #[test]
    fn the_metadata_version_is_raised_only_when_every_node_supports_the_new_one() {
        let now = MetadataVersions::KNOWN.highest.get();
        let (next, later) = (now + 1, now + 2);
        let mut cluster = TestCluster::of(2);
        assert_eq!(raise(&mut cluster, None), Ok((now, now)));
        start(&mut cluster, 1, later).unwrap();
        // Node 2 is fenced and node 3 has never started: both must know the version all the same.
        cluster.fence(2);
        let refused = raise(&mut cluster, Some(next)).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::PreconditionFailed);
        assert!(refused.to_string().contains("node 2"), "{refused}");
        start(&mut cluster, 2, next).unwrap();
        cluster.apply(join_cluster(&cluster.image, &join(3, Some(3))));
        assert_eq!(raise(&mut cluster, None), Ok((now, now)));
        assert!(raise(&mut cluster, Some(next)).is_err());
        cluster.remove(3, false);
        assert_eq!(raise(&mut cluster, None), Ok((now, next)));
        assert!(raise(&mut cluster, Some(later)).is_err());
        assert!(raise(&mut cluster, Some(now)).is_err(), "never back");

        // From now on older builds are refused.
        let old = start(&mut cluster, 2, now).unwrap_err();
        assert_eq!(old.code(), ErrorCode::NodeRefused);
        let needed = format!("build that knows {next}");
        assert!(old.to_string().contains(&needed), "{old}");
        let old = join_cluster(&cluster.image, &join(4, Some(4))).unwrap_err();
        assert_eq!(old.code(), ErrorCode::NodeRefused);
    }

    #[test]
    fn a_new_cluster_starts_at_the_newest_metadata_version_that_its_first_broker_supports() {
        let mut first = join(1, Some(1));
        first.metadata_versions = knows(4);
        let id = ClusterId::from_bytes([1; 16]);
        let created = create_cluster(&ClusterImage::default(), id, &first).unwrap();
        let image = replay(&created.records);
        assert_eq!(image.metadata_version().get(), 4);
        assert_eq!(replay(&image.snapshot()), image);
    }
}
