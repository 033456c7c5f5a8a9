//! Finds the topics of a produce or a fetch, and checks that the caller may use them.
//!
//! The error for a caller without the permission does not tell whether a name exists.

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::TopicId;
use highwater_protocol::messages::{AclOperation, ResourceKind};
use highwater_replica::api_error::ApiError;

use crate::access::{MESSAGES_MAX, Permissions};
use crate::shared::cluster::Cluster;
use crate::shared::topic_ref::TopicRef;

/// Partitions of one topic, in the parameters or the result of a call.
#[derive(Debug, Clone)]
pub(crate) struct TopicPartitions<P> {
    pub(crate) topic: TopicRef,
    pub(crate) partitions: Vec<P>,
}

/// The id of a topic that the caller may use in this way. The decision is counted and audited.
pub(super) fn authorize(
    cluster: &Cluster,
    permissions: &Permissions<'_>,
    operation: AclOperation,
    topic: &TopicRef,
) -> Result<TopicId, ApiError> {
    match topic {
        TopicRef::Id(id) => permissions.check_topic(operation, *id).map(|()| *id),
        TopicRef::Name(name) => {
            permissions.check(operation, (ResourceKind::Topic, name))?;
            let found = cluster
                .metadata
                .published()
                .load()
                .topic(name)
                .map(|topic| topic.id);
            found.ok_or_else(|| {
                ApiError::new(
                    ErrorCode::UnknownTopicOrPartition,
                    "the topic does not exist",
                )
            })
        }
    }
}

/// The id, if the topic exists and the caller may read it. Nothing is counted or audited.
pub(crate) fn readable(
    image: &ClusterImage,
    permissions: &Permissions<'_>,
    topic: &TopicRef,
) -> Option<TopicId> {
    let topic = topic.find(image)?;
    let resource = (ResourceKind::Topic, topic.name.as_str());
    permissions
        .may(AclOperation::Read, resource)
        .then_some(topic.id)
}

/// Counts the topics of a request that are refused.
#[derive(Debug, Default)]
pub(super) struct RefusedTopics(usize);

impl RefusedTopics {
    /// The error for the partitions of one more. Only the first topics get a message.
    pub(super) fn add(&mut self, mut error: ApiError) -> ApiError {
        self.0 += 1;
        if self.0 > MESSAGES_MAX {
            error.message = String::new();
        }
        error
    }
}
