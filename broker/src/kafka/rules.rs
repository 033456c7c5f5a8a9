//! The rule of every API of Kafka's protocol. `docs/reference/PERMISSIONS.md` has them as a table.
//!
//! A request that is translated meets the rule of Highwater's own API (`access/rules.rs`). Checked here is what goes to a
//! coordinator directly or is answered in this module, and what Kafka's clients expect another error code for. Topics with
//! partitions are checked by the [`Plan`](super::partitions::Plan), which cannot be made without an operation.
//! Those of Produce and Fetch are checked by the service.

use highwater_kafka::api::Request;
use highwater_kafka::error::codes::{
    CLUSTER_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED,
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
};
use highwater_kafka::messages as k;
use highwater_protocol::messages::AclOperation::{
    self, Alter, Delete, Describe, DescribeConfigs, Read, Write,
};
use highwater_protocol::messages::ResourceKind::{Cluster, Group, Topic, TransactionalId};

use crate::access::{CLUSTER, Permissions, Resource};

/// An API with its rule.
pub(super) trait KafkaRule: Request {
    /// The response, if the whole request is refused. Not called in the mode `off`.
    fn denial(&self, permissions: &Permissions<'_>) -> Option<Self::Response>;
}

/// Kafka's error code, if the operation is refused.
fn denied(
    permissions: &Permissions<'_>,
    operation: AclOperation,
    resource: Resource<'_>,
) -> Option<i16> {
    permissions.check(operation, resource).err()?;
    Some(match resource.0 {
        Cluster => CLUSTER_AUTHORIZATION_FAILED,
        Topic => TOPIC_AUTHORIZATION_FAILED,
        Group => GROUP_AUTHORIZATION_FAILED,
        TransactionalId => TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    })
}

fn as_member(permissions: &Permissions<'_>, group: &str) -> Option<i16> {
    denied(permissions, Read, (Group, group))
}

fn as_producer(permissions: &Permissions<'_>, transactional_id: &str) -> Option<i16> {
    denied(permissions, Write, (TransactionalId, transactional_id))
}

/// APIs whose responses have an error of the whole request: `module::Request => |request, permissions| code;`
macro_rules! whole {
    ($( $($module:ident::$name:ident),+ => |$request:pat_param, $permissions:pat_param| $code:expr; )*) => {$($(
        impl KafkaRule for k::$module::$name {
            fn denial(&self, permissions: &Permissions<'_>) -> Option<Self::Response> {
                type Response = <k::$module::$name as Request>::Response;
                let ($request, $permissions) = (self, permissions);
                Some(Response { error_code: $code?, ..Response::default() })
            }
        }
    )+)*};
}

whole! {
    join_group::JoinGroupRequest, sync_group::SyncGroupRequest, heartbeat::HeartbeatRequest,
    leave_group::LeaveGroupRequest
        => |request, permissions| as_member(permissions, &request.group_id);
    share_fetch::ShareFetchRequest, share_acknowledge::ShareAcknowledgeRequest
        => |request, permissions| denied(permissions, Read, (Group, request.group_id.as_deref().unwrap_or_default()));
    alter_share_group_offsets::AlterShareGroupOffsetsRequest => |request, permissions| denied(permissions, Read, (Group, &request.group_id));
    consumer_group_heartbeat::ConsumerGroupHeartbeatRequest, share_group_heartbeat::ShareGroupHeartbeatRequest => |request, permissions| {
        let mut topics = request.subscribed_topic_names.iter().flatten();
        denied(permissions, Read, (Group, &request.group_id))
            .or_else(|| topics.find_map(|name| denied(permissions, Describe, (Topic, name))))
    };
    // The translated request is checked again, and recorded as a change then.
    offset_delete::OffsetDeleteRequest, delete_share_group_offsets::DeleteShareGroupOffsetsRequest => |request, permissions| {
        let group = (Group, request.group_id.as_str());
        (!permissions.may(Delete, group)).then(|| denied(permissions, Delete, group)).flatten()
    };
    end_txn::EndTxnRequest => |request, permissions| as_producer(permissions, &request.transactional_id);
    add_offsets_to_txn::AddOffsetsToTxnRequest => |request, permissions| {
        as_producer(permissions, &request.transactional_id).or_else(|| as_member(permissions, &request.group_id))
    };
    describe_log_dirs::DescribeLogDirsRequest, list_partition_reassignments::ListPartitionReassignmentsRequest
        => |_, permissions| denied(permissions, Describe, CLUSTER);
    describe_quorum::DescribeQuorumRequest => |_, permissions| denied(permissions, Describe, CLUSTER);
    list_config_resources::ListConfigResourcesRequest => |_, permissions| denied(permissions, DescribeConfigs, CLUSTER);
    // DescribeCluster tells no more than Metadata does, and Java's admin client needs it.
    metadata::MetadataRequest, describe_cluster::DescribeClusterRequest
        => |_, permissions| permissions.check_logged_in().err().map(|_| CLUSTER_AUTHORIZATION_FAILED);
}

/// APIs that are never refused as a whole here.
macro_rules! in_parts {
    ($($module:ident::$name:ident),+ $(,)?) => {$(
        impl KafkaRule for k::$module::$name {
            fn denial(&self, _: &Permissions<'_>) -> Option<Self::Response> {
                None
            }
        }
    )+};
}

in_parts! {
    // For everybody: they come before the login.
    sasl_handshake::SaslHandshakeRequest,
    sasl_authenticate::SaslAuthenticateRequest,
    api_versions::ApiVersionsRequest,
    // Each group is checked in `groups.rs`.
    describe_groups::DescribeGroupsRequest,
    // Each topic is checked in `topic_partitions.rs`.
    describe_topic_partitions::DescribeTopicPartitionsRequest,
    // The settings of brokers and groups are checked in `broker_configs.rs` and `group_configs.rs`; those of topics are translated.
    describe_configs::DescribeConfigsRequest,
    // Checked by the service.
    produce::ProduceRequest,
    fetch::FetchRequest,
    // Translated.
    list_offsets::ListOffsetsRequest,
    offset_for_leader_epoch::OffsetForLeaderEpochRequest,
    delete_records::DeleteRecordsRequest,
    describe_producers::DescribeProducersRequest,
    create_topics::CreateTopicsRequest,
    delete_topics::DeleteTopicsRequest,
    create_partitions::CreatePartitionsRequest,
    alter_configs::AlterConfigsRequest,
    incremental_alter_configs::IncrementalAlterConfigsRequest,
    find_coordinator::FindCoordinatorRequest,
    offset_fetch::OffsetFetchRequest,
    list_groups::ListGroupsRequest,
    delete_groups::DeleteGroupsRequest,
    consumer_group_describe::ConsumerGroupDescribeRequest,
    share_group_describe::ShareGroupDescribeRequest,
    describe_share_group_offsets::DescribeShareGroupOffsetsRequest,
    init_producer_id::InitProducerIdRequest,
    describe_transactions::DescribeTransactionsRequest,
    list_transactions::ListTransactionsRequest,
    elect_leaders::ElectLeadersRequest,
    alter_partition_reassignments::AlterPartitionReassignmentsRequest,
    describe_user_scram_credentials::DescribeUserScramCredentialsRequest,
    alter_user_scram_credentials::AlterUserScramCredentialsRequest,
    describe_acls::DescribeAclsRequest,
    create_acls::CreateAclsRequest,
    delete_acls::DeleteAclsRequest,
    describe_client_quotas::DescribeClientQuotasRequest,
    alter_client_quotas::AlterClientQuotasRequest,
}

impl KafkaRule for k::alter_replica_log_dirs::AlterReplicaLogDirsRequest {
    fn denial(&self, permissions: &Permissions<'_>) -> Option<Self::Response> {
        let error_code = denied(permissions, Alter, CLUSTER)?;
        Some(super::log_dirs::results(self, |_, _, _| error_code))
    }
}

impl KafkaRule for k::offset_commit::OffsetCommitRequest {
    fn denial(&self, permissions: &Permissions<'_>) -> Option<Self::Response> {
        use k::offset_commit::{
            OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
        };
        let error_code = as_member(permissions, &self.group_id)?;
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter();
            let partitions = partitions.map(|requested| OffsetCommitResponsePartition {
                partition_index: requested.partition_index,
                error_code,
            });
            OffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            }
        });
        Some(OffsetCommitResponse {
            topics: topics.collect(),
            ..OffsetCommitResponse::default()
        })
    }
}

impl KafkaRule for k::txn_offset_commit::TxnOffsetCommitRequest {
    fn denial(&self, permissions: &Permissions<'_>) -> Option<Self::Response> {
        use k::txn_offset_commit::{
            TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
        };
        let error_code = as_producer(permissions, &self.transactional_id)
            .or_else(|| as_member(permissions, &self.group_id))?;
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter();
            let partitions = partitions.map(|requested| TxnOffsetCommitResponsePartition {
                partition_index: requested.partition_index,
                error_code,
            });
            TxnOffsetCommitResponseTopic {
                name: topic.name.clone(),
                partitions: partitions.collect(),
            }
        });
        Some(TxnOffsetCommitResponse {
            topics: topics.collect(),
            ..TxnOffsetCommitResponse::default()
        })
    }
}

impl KafkaRule for k::add_partitions_to_txn::AddPartitionsToTxnRequest {
    fn denial(&self, permissions: &Permissions<'_>) -> Option<Self::Response> {
        use k::add_partitions_to_txn::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse,
            AddPartitionsToTxnTopicResult,
        };
        let partition_error_code = as_producer(permissions, &self.transactional_id)?;
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter();
            let partitions = partitions.map(|index| AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code,
            });
            AddPartitionsToTxnTopicResult {
                name: topic.name.clone(),
                results_by_partition: partitions.collect(),
            }
        });
        Some(AddPartitionsToTxnResponse {
            results_by_topic: topics.collect(),
            ..AddPartitionsToTxnResponse::default()
        })
    }
}
