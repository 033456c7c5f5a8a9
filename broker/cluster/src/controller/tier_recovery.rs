//! Topics of a lost cluster come back with their ids and pointers. Its last elections and producer ids are not known, so
//! both kinds of numbers continue far higher.

use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicId};
use highwater_protocol::messages::{RECOVERY_ID, RESTORE_ID, RecoverTopicRequest};
use highwater_protocol::metadata_record::MetadataRecord;

use super::quorum_recovery::{EPOCHS_SKIPPED, IDS_SKIPPED};
use super::{ControllerError, CreateTopic, Decision, create_topic};
use crate::metadata::image::{ClusterImage, TopicImage};

impl TopicImage {
    /// Whether a recovery has locked it. Deleting it then gives up the attempt, not the records in the store.
    #[must_use]
    pub fn is_being_recovered(&self) -> bool {
        self.configs.get(RESTORE_ID) == Some(&RECOVERY_ID.to_string())
    }
}

/// Creates a locked topic with its pointers in one step, so that no leader ever sees it without them.
///
/// # Errors
/// Those of [`create_topic`]; the id is in use; the request contradicts itself, or its numbers are too high.
pub fn recover_topic(
    image: &ClusterImage,
    command: &CreateTopic<'_>,
    request: &RecoverTopicRequest,
) -> Result<Decision<TopicId>, ControllerError> {
    let (topic_id, name) = (command.id, command.name);
    let require = |holds: bool, why: &str| match holds {
        true => Ok(()),
        false => Err(ControllerError::Tier {
            problem: format!("topic {name} cannot be recovered: {why}"),
        }),
    };
    let same = image.topic_by_id(topic_id);
    if same
        .is_some_and(|topic| topic.name.as_str() == name && topic.configs.contains_key(RESTORE_ID))
    {
        return Ok(Decision::nothing(topic_id));
    }
    let is_free = same.is_none() && !image.was_deleted(topic_id) && !image.has_tier_purge(topic_id);
    require(
        is_free,
        "this cluster has or had a topic with its id; use a new cluster",
    )?;
    require(
        command.configs.iter().any(|entry| entry.key == RESTORE_ID),
        "it is not locked",
    )?;
    require(
        request.partitions.len() == command.partitions as usize,
        "the request lacks partitions",
    )?;
    let mut records = create_topic(image, command)?.records;

    // A batch has 31 bits for an epoch, and 63 for a producer id. Half of each is left for the future.
    let used = request
        .partitions
        .iter()
        .map(|one| one.leader_epoch.get())
        .max();
    let epoch = used.unwrap_or(0).saturating_add(EPOCHS_SKIPPED);
    let next = request.producer_id_next.get().saturating_add(IDS_SKIPPED);
    require(
        epoch < 1 << 30 && next < 1 << 62,
        "its leader epochs or producer ids are too high",
    )?;
    for record in &mut records {
        if let MetadataRecord::PartitionChanged { leader_epoch, .. } = record {
            *leader_epoch = LeaderEpoch::new(epoch);
        }
    }
    for (partition, one) in (0..).map(PartitionId::new).zip(&request.partitions) {
        let Some(pointer) = one.pointer.clone() else {
            continue;
        };
        let is_valid = pointer.start <= pointer.end
            && pointer.end < Offset::new(1 << 62)
            && pointer.round < 1 << 62
            && pointer
                .manifest
                .as_ref()
                .map_or(pointer.start == pointer.end, |place| {
                    place.sha256.len() == 32
                });
        require(is_valid, "a pointer is not valid")?;
        records.push(MetadataRecord::TierChanged {
            topic_id,
            partition,
            pointer,
        });
    }
    records.push(MetadataRecord::ProducerIdsAllocated {
        next: ProducerId::new(next),
    });
    Ok(Decision::new(records, topic_id))
}
