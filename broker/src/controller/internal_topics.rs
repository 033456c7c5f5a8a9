//! Internal topics: created when a broker first needs one.

use std::sync::Arc;

use highwater_cluster::controller::internal_topics::allocate_schema_ids;
use highwater_cluster::controller::{CreateInternalTopic, create_internal_topic};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::TopicId;
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::messages::{
    AllocateSchemaIdsRequest, AllocateSchemaIdsResponse, ConfigEntry, CoordinatorKind,
    CreateInternalTopicRequest, CreateInternalTopicResponse,
};

use super::Controller;
use crate::controller::client::{ControllerRequest, IsVisible, Outcome};
use crate::controller::first_brokers;

/// Size of a batch that has all changes of a coordinator's decision. Smaller frames only change the setting, which has to be
/// valid, and not what coordinators write: replicas fetch batches of any size.
const BATCH_BYTES_MAX: u32 = 16 << 20;

/// The part of a frame that a batch cannot use.
const FRAME_OVERHEAD_BYTES: u32 = 64 << 10;

impl ControllerRequest for CreateInternalTopicRequest {
    const CATCHES_UP: bool = false;

    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        first_brokers::until_formed(controller).await;
        let coordinators = &controller.settings.coordinators;
        let partitions = match self.kind {
            CoordinatorKind::Group => coordinators.group_partitions,
            CoordinatorKind::Transaction => coordinators.transaction_partitions,
        };
        let command = CreateInternalTopic {
            id: TopicId::random(),
            kind: self.kind.into(),
            partitions,
            configs: configs(controller.settings.frame_bytes_max),
        };
        let change = controller.change_image(move |image| create_internal_topic(image, &command));
        let partitions = change.await?;
        Ok(CreateInternalTopicResponse { partitions })
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<CreateInternalTopicResponse>> {
        let topic = self.kind.topic();
        Some(Box::new(move |_, image| image.topic(topic).is_some()))
    }
}

impl ControllerRequest for AllocateSchemaIdsRequest {
    const CATCHES_UP: bool = false;

    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        first_brokers::until_formed(controller).await;
        let topic = CreateInternalTopic {
            id: TopicId::random(),
            kind: InternalTopic::Schemas,
            partitions: 1,
            configs: configs(controller.settings.frame_bytes_max),
        };
        let change =
            controller.change_image(move |image| allocate_schema_ids(image, &self, &topic));
        Ok(AllocateSchemaIdsResponse {
            first: change.await?,
        })
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<AllocateSchemaIdsResponse>> {
        let count = self.count;
        Some(Box::new(move |ids, image| {
            image.schema_id_next() >= ids.first + count
        }))
    }
}

fn configs(frame_bytes_max: u32) -> Vec<ConfigEntry> {
    let batch_bytes_max = BATCH_BYTES_MAX.min(frame_bytes_max.saturating_sub(FRAME_OVERHEAD_BYTES));
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("delete.retention.ms", "1d".to_owned()),
        ("durability", "synced".to_owned()),
        ("max.message.bytes", batch_bytes_max.to_string()),
        ("min.cleanable.dirty.ratio", "0.5".to_owned()),
        ("segment.bytes", "32MiB".to_owned()),
    ];
    let configs = configs.into_iter().map(|(key, value)| ConfigEntry {
        key: key.to_owned(),
        value,
    });
    configs.collect()
}

#[cfg(test)]
mod tests {
    use highwater_config::{BrokerConfig, CleanupPolicy, Durability};
    use highwater_replica::topic_settings::TopicSettings;

    use super::*;

    #[test]
    fn internal_topic_configs_are_valid_for_any_maximum_frame_size() {
        let settings = TopicSettings::new(&BrokerConfig::default());
        for frame_bytes_max in [1 << 20, 64 << 20, 1 << 30] {
            let own = configs(frame_bytes_max).into_iter();
            let own = own.map(|entry| (entry.key, entry.value)).collect();
            let config = settings.in_force(&own);
            assert_eq!(config.cleanup_policy, CleanupPolicy::Compact);
            assert_eq!(config.durability, Durability::Synced);
            assert!(config.max_message_bytes < frame_bytes_max);
        }
    }
}
