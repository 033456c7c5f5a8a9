//! Raising the version of the metadata.

use highwater_protocol::ids::{MetadataVersion, NodeId};
use highwater_protocol::messages::{RaiseMetadataVersionRequest, RaiseMetadataVersionResponse};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::{FLOOR, MetadataVersions, RENAMED_TOPICS};

use super::internal_topics::check_names_are_free;
use super::{ControllerError, Decision};
use crate::metadata::image::{BrokerImage, ClusterImage};

/// Raises the metadata version, so that the cluster uses newer formats.
///
/// Every member must know the version, even one that is down or has never started. It could not start again
/// otherwise, and if it is a voter, the quorum would lack it for good.
///
/// The step to [`FLOOR`] differs, because no broker serves before it, and so no operator could remove an obstacle. Fenced
/// members that do not know it do not count. If a user's topic has the name of an internal one, the step goes on to
/// [`RENAMED_TOPICS`], once all other members know that. Fenced ones count there, because every broker is fenced while it starts.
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
    let mut wanted = request.version.unwrap_or_else(|| common.max(before));
    if wanted < before {
        return Err(ControllerError::MetadataVersionInForce {
            in_force: before,
            wanted,
        });
    }
    let reply = |now| RaiseMetadataVersionResponse { before, now };
    if wanted == before {
        return Ok(Decision::nothing(reply(before)));
    }
    let is_floor = wanted == FLOOR;
    let is_left_behind = |broker: &BrokerImage| {
        is_floor && broker.fenced && broker.metadata_versions.highest < FLOOR
    };
    let too_old_for = |version: MetadataVersion| -> Vec<NodeId> {
        image
            .brokers()
            .filter(|(_, broker)| !is_left_behind(broker))
            .filter(|(_, broker)| broker.metadata_versions.check(version).is_err())
            .map(|(node_id, _)| node_id)
            .collect()
    };
    let too_old = too_old_for(wanted);
    if !too_old.is_empty() {
        return Err(ControllerError::MembersTooOld { wanted, too_old });
    }
    if let Err(taken) = check_names_are_free(image, wanted) {
        if !is_floor || !too_old_for(RENAMED_TOPICS).is_empty() {
            return Err(taken);
        }
        wanted = RENAMED_TOPICS;
    }
    let raised = MetadataRecord::MetadataVersionRaised { version: wanted };
    Ok(Decision::one(raised, reply(wanted)))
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
    use highwater_protocol::ids::{ClusterId, TopicId, TopicName};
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

    /// A cluster at the first version. Node 1 has this build, and node 2 one that knows up to `highest`. Both are active.
    fn old_cluster(highest: u16) -> TestCluster {
        let mut cluster = TestCluster::of(2);
        cluster.image = cluster.image_in_first_version();
        cluster.fence(2);
        start(&mut cluster, 2, highest).unwrap();
        cluster.unfence(2);
        cluster
    }

    #[test]
    fn only_the_step_to_the_floor_leaves_a_fenced_member_behind() {
        let floor = FLOOR.get();
        let mut cluster = old_cluster(floor - 1);
        assert!(raise(&mut cluster, Some(floor)).is_err(), "it runs");
        cluster.fence(2);
        assert!(raise(&mut cluster, Some(floor + 1)).is_err());
        assert_eq!(raise(&mut cluster, Some(floor)), Ok((1, floor)));
        assert_eq!(raise(&mut cluster, Some(floor)), Ok((floor, floor)));
        assert!(raise(&mut cluster, Some(floor + 1)).is_err());
    }

    #[test]
    fn a_topic_with_a_reserved_name_is_renamed_once_no_broker_of_the_last_release_is_left() {
        let (floor, name) = (FLOOR.get(), "__offsets");
        let mut cluster = old_cluster(floor);
        let id = |byte| TopicId::from_bytes([byte; 16]);
        for (byte, name) in [(1, name), (2, "__offsets.old-1")] {
            let created = MetadataRecord::TopicCreated {
                id: id(byte),
                name: TopicName::new(name).unwrap(),
                partitions: 0,
                replicas: 1,
                isr_min: 1,
                configs: Vec::new(),
            };
            cluster.image.apply(&created).unwrap();
        }
        let version = Some(FLOOR);
        let request = RaiseMetadataVersionRequest { version };
        let error = |cluster: &TestCluster| raise_metadata_version(&cluster.image, &request).err();
        let taken = Some(ControllerError::NameOfInternalTopic { name });
        assert_eq!(error(&cluster), taken);
        cluster.fence(2);
        assert_eq!(error(&cluster), taken, "it may only be restarting");

        start(&mut cluster, 2, RENAMED_TOPICS.get()).unwrap();
        let mut image = cluster.image;
        let raised = raise_metadata_version(&image, &request).unwrap();
        assert_eq!(raised.reply.now, RENAMED_TOPICS);
        image.apply(&raised.records[0]).unwrap();
        assert!(image.topic(name).is_none());
        assert_eq!(image.topic("__offsets.old-1").unwrap().id, id(2));
        assert_eq!(image.topic("__offsets.old-2").unwrap().id, id(1));
        assert_eq!(
            image.topic_by_id(id(1)).unwrap().name.as_str(),
            "__offsets.old-2"
        );
        assert_eq!(replay(&image.snapshot()), image);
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
