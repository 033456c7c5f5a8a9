//! AlterReplicaLogDirs. A broker has one directory, so the only possible move is to where the replica already is.

use std::collections::BTreeMap;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_kafka::error::codes::{
    KAFKA_STORAGE_ERROR, LOG_DIR_NOT_FOUND, NONE, REPLICA_NOT_AVAILABLE, UNKNOWN_TOPIC_OR_PARTITION,
};
use highwater_kafka::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use highwater_protocol::ids::PartitionId;
use highwater_replica::partitions::Hosted;

use super::{HandleKafka, KafkaCall};
use crate::api::Response;
use crate::service::eventual::Eventual;
use crate::shared::replicas::Replicas;

impl HandleKafka for AlterReplicaLogDirsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let image = call.shared.cluster.metadata.image();
        let own = call.shared.config.data_dir.display().to_string();
        let response = results(&self, |path, topic, index| {
            if path != own {
                return LOG_DIR_NOT_FOUND;
            }
            replica_code(&call.shared.replicas, &image, topic, index)
                .unwrap_or(UNKNOWN_TOPIC_OR_PARTITION)
        });
        call.now::<Self>(&response)
    }
}

/// The state of this broker's replica as an error code, if the partition exists.
fn replica_code(replicas: &Replicas, image: &ClusterImage, topic: &str, index: i32) -> Option<i16> {
    let topic = image.topic(topic)?;
    let partition = PartitionId::new(u32::try_from(index).ok()?);
    topic.partition(partition)?;
    Some(match replicas.partitions.get((topic.id, partition)) {
        Some(Hosted::Online(replica)) if replica.offline_reason().is_none() => NONE,
        Some(Hosted::Online(_) | Hosted::Offline(_)) => KAFKA_STORAGE_ERROR,
        // kafka-reassign-partitions retries this code until the new replica exists.
        Some(Hosted::Waiting(_)) | None => REPLICA_NOT_AVAILABLE,
    })
}

/// The response with the code for each directory, topic and partition. Of repeated partitions, the last one counts.
pub(super) fn results(
    request: &AlterReplicaLogDirsRequest,
    code: impl Fn(&str, &str, i32) -> i16,
) -> AlterReplicaLogDirsResponse {
    let mut topics = BTreeMap::<&str, BTreeMap<i32, i16>>::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            let codes = topics.entry(topic.name.as_str()).or_default();
            for &index in &topic.partitions {
                codes.insert(index, code(&dir.path, &topic.name, index));
            }
        }
    }
    let result = |(partition_index, error_code): (i32, i16)| AlterReplicaLogDirPartitionResult {
        partition_index,
        error_code,
    };
    let topics = topics.into_iter();
    let topics = topics.map(|(name, codes)| AlterReplicaLogDirTopicResult {
        topic_name: name.to_owned(),
        partitions: codes.into_iter().map(result).collect(),
    });
    AlterReplicaLogDirsResponse {
        results: topics.collect(),
        ..AlterReplicaLogDirsResponse::default()
    }
}
