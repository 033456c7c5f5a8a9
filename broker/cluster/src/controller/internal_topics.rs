//! Internal topics: created when they are first needed, and replicated by as many brokers as there are, up to three.
//!
//! The first broker of a cluster creates them with one replica. When more brokers join, the topics grow, in two decisions:
//! first the number of replicas, so that healing adds the missing ones, and `min.insync.replicas` only when all partitions
//! have three replicas in sync. Otherwise nothing could be committed until the new replicas are complete.
//!
//! They shrink when a drain leaves fewer brokers than they have replicas. Then the minimum falls at once, to that
//! of a cluster that has never been larger. The loss of a broker lowers nothing.

use highwater_protocol::ids::{MetadataVersion, NodeId, TopicId, TopicName};
use highwater_protocol::internal_topics::{InternalTopic, is_internal};
use highwater_protocol::messages::{
    AllocateSchemaIdsRequest, ConfigChange, ConfigEntry, KAFKA_TEXT_PREFIX,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::schema_record::{SCHEMA_ID_MAX, SCHEMA_IDS_SKIPPED};

use super::metadata_version::check_in_force;
use super::replication_factor::confine_to;
use super::topics::{CreateTopic, create, with_minimum};
use super::{ControllerError, Decision};
use crate::metadata::image::{ClusterImage, TopicImage};
use crate::placement::drain::{holds_up_drain, is_turn_of_internal_topics, staying};
use crate::placement::{candidates, lasting_brokers};

/// Number of replicas of an internal topic, if there are enough brokers.
pub(super) const REPLICAS: u16 = 3;

/// `min.insync.replicas` of an internal topic with [`REPLICAS`] replicas.
const ISR_MIN: u16 = 2;

/// The setting with which an operator determines `min.insync.replicas` of a topic.
pub const ISR_MIN_KEY: &str = "min.insync.replicas";

/// The settings of internal topics that operators may change. With others, such as another durability or a retention time,
/// committed offsets would be lost.
pub const CHANGEABLE: [&str; 5] = [
    ISR_MIN_KEY,
    "segment.bytes",
    "segment.ms",
    "delete.retention.ms",
    "min.cleanable.dirty.ratio",
];

/// An internal topic to create.
#[derive(Debug, Clone)]
pub struct CreateInternalTopic {
    /// The topic's id, chosen by the caller: randomness is an input.
    pub id: TopicId,
    /// The coordinators that need it.
    pub kind: InternalTopic,
    /// Number of partitions.
    pub partitions: u32,
    /// Its settings.
    pub configs: Vec<ConfigEntry>,
}

/// The topic of these coordinators, if it exists. Before [`InternalTopic::since`], a topic of that name is one that a user
/// made with an older build, and its records are not theirs.
#[must_use]
pub fn internal_topic(image: &ClusterImage, kind: impl Into<InternalTopic>) -> Option<&TopicImage> {
    let kind = kind.into();
    let topic = image.topic(kind.name())?;
    (image.metadata_version() >= kind.since()).then_some(topic.as_ref())
}

/// The number of replicas and the `min.insync.replicas` that an internal topic has, or would get if it were created now.
#[must_use]
pub fn replicas_and_minimum(image: &ClusterImage, kind: InternalTopic) -> (u16, u16) {
    if let Some(topic) = internal_topic(image, kind) {
        return (topic.replication_factor(), topic.isr_min);
    }
    let replicas = replicas_for(&lasting_brokers(image)).max(1);
    (replicas, if replicas == REPLICAS { ISR_MIN } else { 1 })
}

/// Refuses to introduce coordinators while a topic of a user has the name of theirs.
pub(super) fn check_names_are_free(
    image: &ClusterImage,
    wanted: MetadataVersion,
) -> Result<(), ControllerError> {
    for &kind in InternalTopic::ALL
        .iter()
        .filter(|one| one.since() <= wanted)
    {
        if image.topic(kind.name()).is_some() && internal_topic(image, kind).is_none() {
            return Err(ControllerError::NameOfInternalTopic { name: kind.name() });
        }
    }
    Ok(())
}

/// Creates an internal topic, unless it exists. Returns the number of its partitions, which never changes.
///
/// # Errors
/// [`ControllerError::NotInForce`] before the `metadata.version` that introduces coordinators. Others if no broker can take
/// replicas.
pub fn create_internal_topic(
    image: &ClusterImage,
    command: &CreateInternalTopic,
) -> Result<Decision<u32>, ControllerError> {
    let name = command.kind.name();
    if let Some(topic) = internal_topic(image, command.kind) {
        // Cannot truncate: at most PARTITIONS_PER_TOPIC_MAX.
        return Ok(Decision::nothing(topic.partitions.len() as u32));
    }
    let what = match command.kind {
        InternalTopic::Schemas => "schemas",
        _ => "coordinators of groups and transactions",
    };
    check_in_force(image, command.kind.since(), what)?;
    let (replicas, isr_min) = replicas_and_minimum(image, command.kind);
    let topic = CreateTopic {
        id: command.id,
        name,
        partitions: command.partitions,
        replicas,
        isr_min,
        configs: command.configs.clone(),
        assigned: Vec::new(),
    };
    Ok(create(image, &topic)?.map(|_| command.partitions))
}

/// Reserves ids for schemas, and returns the first. The counter is here, and not in the registry's log, so that no id is given
/// out again after that log has lost records.
///
/// # Errors
/// [`ControllerError::SchemaIdsExhausted`], and those of [`create_internal_topic`].
pub fn allocate_schema_ids(
    image: &ClusterImage,
    request: &AllocateSchemaIdsRequest,
    topic: &CreateInternalTopic,
) -> Result<Decision<u32>, ControllerError> {
    if request.lowest == 0 && internal_topic(image, topic.kind).is_none() {
        return Ok(Decision::nothing(0));
    }
    let first = image.schema_id_next().max(request.lowest);
    let next = first.saturating_add(request.count);
    if request.count > 0 && next > SCHEMA_ID_MAX {
        return Err(ControllerError::SchemaIdsExhausted);
    }
    let mut decision = create_internal_topic(image, topic)?.map(|_| first);
    if next > image.schema_id_next() {
        decision
            .records
            .push(MetadataRecord::SchemaIdsAllocated { next });
    }
    Ok(decision)
}

/// The record with which a cluster that has never given out a schema id skips ids when a topic is restored into it. The source
/// may have given out its first ids after the copy was made, and clients may still use them. The source may have skipped ids in
/// this way itself, so the distance is `random`. It stays below 2^24, above which tools doubt that a record has an id.
#[must_use]
pub fn skip_first_schema_ids(image: &ClusterImage, random: u32) -> Option<MetadataRecord> {
    let next = SCHEMA_IDS_SKIPPED + 1 + random % (8 * SCHEMA_IDS_SKIPPED);
    (image.schema_id_next() == 1 && image.metadata_version() >= InternalTopic::Schemas.since())
        .then_some(MetadataRecord::SchemaIdsAllocated { next })
}

/// Fits the internal topics to the brokers: takes replicas away that only drained nodes could hold, and otherwise lets the
/// topics grow. The reply names the topics that change.
#[must_use]
pub fn resize_internal_topics(image: &ClusterImage) -> Decision<Vec<TopicName>> {
    let mut decision = Decision::nothing(Vec::new());
    let may_shrink = is_turn_of_internal_topics(image);
    let topics = InternalTopic::ALL.iter();
    for topic in topics.filter_map(|kind| internal_topic(image, *kind)) {
        let mut records = Vec::new();
        if may_shrink {
            // An error is temporary, or is the reason that healing gives for its wait.
            records = confine_to(image, topic, &staying(image)).unwrap_or_default();
        }
        // While a node is drained, its replicas need the places that the other brokers have.
        if records.is_empty() && !holds_up_drain(image, topic) {
            records = growth(image, topic);
        }
        if !records.is_empty() {
            decision.records.extend(records);
            decision.reply.push(topic.name.clone());
        }
    }
    decision
}

/// Gives a topic more replicas if there are more brokers, and a higher `min.insync.replicas` once all of the replicas are in
/// sync. After nodes were removed, its replication factor is at most the number of nodes.
fn growth(image: &ClusterImage, topic: &TopicImage) -> Vec<MetadataRecord> {
    let nodes = u16::try_from(image.brokers().len()).unwrap_or(u16::MAX);
    let possible = topic.replicas.min(nodes.max(topic.isr_min));
    let replicas = possible.max(replicas_for(&candidates(image)));
    let isr_min = if may_raise_minimum(topic) {
        ISR_MIN
    } else {
        topic.isr_min
    };
    if (replicas, isr_min) == (topic.replicas, topic.isr_min) {
        return Vec::new();
    }
    let mut records = vec![MetadataRecord::TopicReplicasChanged {
        id: topic.id,
        replicas,
        isr_min,
    }];
    if isr_min != topic.isr_min {
        records.extend(with_minimum(image, topic, isr_min, false));
    }
    records
}

/// Refuses requests that would create, delete or enlarge an internal topic.
pub(super) fn check_not_internal(name: &str) -> Result<(), ControllerError> {
    if is_internal(name) {
        return Err(ControllerError::InternalTopic {
            name: name.to_owned(),
        });
    }
    Ok(())
}

/// Refuses changes of settings that coordinators depend on.
pub(super) fn check_settings(name: &str, changes: &[ConfigChange]) -> Result<(), ControllerError> {
    let fixed = |change: &&ConfigChange| {
        !CHANGEABLE.contains(&change.key.as_str()) && !change.key.starts_with(KAFKA_TEXT_PREFIX)
    };
    match changes.iter().find(fixed) {
        Some(change) if is_internal(name) => Err(ControllerError::InternalSetting {
            name: name.to_owned(),
            key: change.key.clone(),
        }),
        _ => Ok(()),
    }
}

pub(super) fn replicas_for(brokers: &[NodeId]) -> u16 {
    // Cannot truncate: at most REPLICAS.
    brokers.len().min(usize::from(REPLICAS)) as u16
}

/// Whether an operator has set the topic's `min.insync.replicas` to a number. Settings are stored as they were written.
pub(crate) fn has_own_minimum(topic: &TopicImage) -> bool {
    let own = topic.configs.get(ISR_MIN_KEY);
    own.is_some_and(|value| !value.trim().eq_ignore_ascii_case("auto"))
}

fn may_raise_minimum(topic: &TopicImage) -> bool {
    topic.replicas >= REPLICAS
        && topic.isr_min < ISR_MIN
        && !has_own_minimum(topic)
        && topic
            .partitions
            .iter()
            .all(|partition| partition.isr.len() >= usize::from(REPLICAS))
}

#[cfg(test)]
#[path = "internal_topics_shrinking_tests.rs"]
mod shrinking_tests;

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::ids::{MetadataVersion, PartitionId};
    use highwater_protocol::messages::{RaiseMetadataVersionRequest, SessionEnd};

    use super::super::test_cluster::{TestCluster, created, join, nodes, plain_topic, replay};
    use super::super::*;
    use super::*;

    const OFFSETS: &str = InternalTopic::Offsets.name();

    fn new_offsets() -> CreateInternalTopic {
        CreateInternalTopic {
            id: TopicId::from_bytes([7; 16]),
            kind: InternalTopic::Offsets,
            partitions: 4,
            configs: Vec::new(),
        }
    }

    fn shape(cluster: &TestCluster) -> (u16, u16) {
        let topic = cluster.image.topic(OFFSETS).unwrap();
        (topic.replicas, topic.isr_min)
    }

    /// Grows the topics, and returns how many changed.
    fn grow(cluster: &mut TestCluster) -> usize {
        let decision = resize_internal_topics(&cluster.image);
        cluster.apply(Ok(decision)).len()
    }

    #[test]
    fn an_internal_topic_is_created_once_and_only_by_brokers() {
        let mut cluster = TestCluster::of(3);
        let created = cluster.apply(create_internal_topic(&cluster.image, &new_offsets()));
        assert_eq!((created, shape(&cluster)), (4, (3, 2)));
        // A broker with another setting learns the number that counts.
        let mut again = new_offsets();
        again.partitions = 9;
        let again = create_internal_topic(&cluster.image, &again).unwrap();
        assert_eq!((again.records.len(), again.reply), (0, 4));

        let refused = [
            delete_topic(&cluster.image, OFFSETS).map(|_| ()),
            add_partitions(&cluster.image, OFFSETS, 5, &[]).map(|_| ()),
            create_topic(&TestCluster::of(1).image, &plain_topic(8, OFFSETS, 1, 1)).map(|_| ()),
        ];
        for refused in refused {
            assert_eq!(refused.unwrap_err().code(), ErrorCode::InvalidTopic);
        }

        let alter = |key: &str| cluster.config_change(OFFSETS, 2, &[(key, "5000000")]);
        assert!(alter("segment.bytes").is_ok());
        let refused = alter("retention.ms").unwrap_err();
        assert_eq!(refused.code(), ErrorCode::InvalidConfig);
    }

    #[test]
    fn creating_the_offsets_topic_requires_an_upgrade_from_the_oldest_metadata_version() {
        let image = TestCluster::of(1).image_in_first_version();
        assert_eq!(image.metadata_version(), MetadataVersion::FIRST);
        let refused = create_internal_topic(&image, &new_offsets()).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::Unsupported);
        assert!(refused.to_string().contains("cluster upgrade"), "{refused}");
    }

    #[test]
    fn an_internal_topic_created_on_one_broker_gains_replicas_as_brokers_join() {
        let mut cluster = TestCluster::of(1);
        cluster.apply(create_internal_topic(&cluster.image, &new_offsets()));
        assert_eq!((grow(&mut cluster), shape(&cluster)), (0, (1, 1)));
        for id in [2, 3] {
            cluster.apply(join_cluster(&cluster.image, &join(id, Some(id))));
            cluster.start(id, SessionEnd::Unclean);
            cluster.drain(id, true);
            assert_eq!(grow(&mut cluster), 0, "a node is drained");
            cluster.drain(id, false);
            assert_eq!(grow(&mut cluster), 1);
            assert_eq!(shape(&cluster), (id as u16, 1));
            assert_eq!(grow(&mut cluster), 0, "the replicas are not there yet");
        }
        let topic = cluster.id(OFFSETS);
        for index in 0..4 {
            let index = PartitionId::new(index);
            assert_eq!(grow(&mut cluster), 0, "partition {index} has one replica");
            let targets = nodes(&[1, 2, 3]);
            cluster.apply(set_replicas(&cluster.image, topic, index, &targets));
            let mut partition =
                cluster.image.topic(OFFSETS).unwrap().partitions[index.get() as usize].clone();
            partition.partition_epoch += 1;
            partition.isr = targets;
            partition.adding.clear();
            let record = partition.record(topic, index);
            cluster.apply_records(vec![record]);
        }
        assert_eq!((grow(&mut cluster), shape(&cluster)), (1, (3, 2)));
        assert_eq!(grow(&mut cluster), 0);
        // Losing a broker takes nothing back.
        cluster.fence(3);
        assert_eq!((grow(&mut cluster), shape(&cluster)), (0, (3, 2)));
        // Without the node, no operator could give the topic its third replica, or lower the number.
        cluster.remove(3, true);
        assert_eq!((grow(&mut cluster), shape(&cluster)), (1, (2, 2)));
    }

    #[test]
    fn upgrading_to_metadata_version_7_is_refused_if_a_user_topic_has_the_schema_topics_name() {
        let name = InternalTopic::Schemas.name();
        let image = replay(&[created(name, 9)]);
        assert!(check_names_are_free(&image, MetadataVersion::new(6)).is_ok());
        let refused = check_names_are_free(&image, MetadataVersion::new(7));
        assert!(refused.unwrap_err().to_string().contains(name));
    }

    #[test]
    fn allocated_schema_ids_never_overlap_and_fit_in_31_bits() {
        let mut cluster = TestCluster::of(1);
        let topic = CreateInternalTopic {
            kind: InternalTopic::Schemas,
            ..new_offsets()
        };
        let allocate = |image: &ClusterImage, lowest, count| {
            allocate_schema_ids(image, &AllocateSchemaIdsRequest { lowest, count }, &topic)
        };
        for (lowest, count, first) in [
            (0, 0, 0),
            (1, 0, 1),
            (0, 0, 1),
            (1, 100, 1),
            (1, 100, 101),
            (900, 0, 900),
            (1, 100, 900),
        ] {
            assert_eq!(
                cluster.apply(allocate(&cluster.image, lowest, count)),
                first
            );
        }
        assert_eq!(replay(&cluster.image.snapshot()).schema_id_next(), 1000);
        assert!(allocate(&cluster.image, SCHEMA_ID_MAX - 50, 100).is_err());
    }

    #[test]
    fn a_user_topic_named_like_an_internal_topic_blocks_the_metadata_version_upgrade() {
        let mut image = replay(&[created(OFFSETS, 9)]);
        assert!(internal_topic(&image, InternalTopic::Offsets).is_none());
        assert!(create_internal_topic(&image, &new_offsets()).is_err());
        let raise = RaiseMetadataVersionRequest {
            version: Some(InternalTopic::Offsets.since()),
        };
        let refused = raise_metadata_version(&image, &raise).unwrap_err();
        assert_eq!(
            refused,
            ControllerError::NameOfInternalTopic { name: OFFSETS }
        );
        for record in delete_topic(&image, OFFSETS).unwrap().records {
            image.apply(&record).unwrap();
        }
        raise_metadata_version(&image, &raise).unwrap();
    }
}
