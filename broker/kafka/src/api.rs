//! The APIs of Kafka's protocol that Highwater supports, their versions, and the headers of requests and responses.

use std::ops::RangeInclusive;

use bytes::Bytes;
use highwater_protocol::codec::DecodeError;
use highwater_protocol::frame::encode_frame;

use crate::codec::{Reader, Version, Wire, Writer};
use crate::messages::*;

/// The request of an API.
pub trait Request: Wire {
    /// The API.
    const KEY: ApiKey;
    /// Its response.
    type Response: Wire;
}

macro_rules! apis {
    // `$d` is `$`, which the macro made below needs.
    (($d:tt) $(
        $name:ident = $key:literal, $versions:expr, flexible $flexible:expr,
        $module:ident::{$request:ident, $response:ident};
    )+) => {
        /// An API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ApiKey { $(
            #[doc = concat!("API ", stringify!($key), ".")]
            $name,
        )+ }

        impl ApiKey {
            /// All APIs, in the order of their numbers.
            pub const ALL: &[Self] = &[$( Self::$name, )+];

            /// The API with this number.
            #[must_use]
            pub const fn from_number(number: i16) -> Option<Self> {
                match number { $( $key => Some(Self::$name), )+ _ => None }
            }

            /// The number on the wire.
            #[must_use]
            pub const fn number(self) -> i16 {
                match self { $( Self::$name => $key, )+ }
            }

            /// The name in Kafka's documentation.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $( Self::$name => stringify!($name), )+ }
            }

            /// The supported versions.
            #[must_use]
            pub const fn versions(self) -> RangeInclusive<i16> {
                match self { $( Self::$name => $versions, )+ }
            }

            /// The first flexible version.
            const fn flexible_from(self) -> i16 {
                match self { $( Self::$name => $flexible, )+ }
            }
        }

        $(
            impl Request for $module::$request {
                const KEY: ApiKey = ApiKey::$name;
                type Response = $module::$response;
            }
        )+

        /// Calls a macro with every API: `Name module Request Response;`. The broker's dispatcher is generated with it, so
        /// that an API without a handler does not compile.
        #[macro_export]
        macro_rules! for_each_kafka_api {
            ($d then:ident) => { $d then! { $( $name $module $request $response; )+ } };
        }
    };
}

/// No version is flexible.
const NEVER: i16 = i16::MAX;

apis! {
    ($)
    Produce = 0, 3..=13, flexible 9, produce::{ProduceRequest, ProduceResponse};
    Fetch = 1, 4..=18, flexible 12, fetch::{FetchRequest, FetchResponse};
    ListOffsets = 2, 0..=10, flexible 6, list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
    Metadata = 3, 0..=13, flexible 9, metadata::{MetadataRequest, MetadataResponse};
    OffsetCommit = 8, 1..=10, flexible 8, offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
    OffsetFetch = 9, 1..=10, flexible 6, offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
    FindCoordinator = 10, 0..=6, flexible 3, find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
    JoinGroup = 11, 0..=9, flexible 6, join_group::{JoinGroupRequest, JoinGroupResponse};
    Heartbeat = 12, 0..=4, flexible 4, heartbeat::{HeartbeatRequest, HeartbeatResponse};
    LeaveGroup = 13, 0..=5, flexible 4, leave_group::{LeaveGroupRequest, LeaveGroupResponse};
    SyncGroup = 14, 0..=5, flexible 4, sync_group::{SyncGroupRequest, SyncGroupResponse};
    DescribeGroups = 15, 0..=6, flexible 5, describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
    ListGroups = 16, 0..=5, flexible 3, list_groups::{ListGroupsRequest, ListGroupsResponse};
    SaslHandshake = 17, 0..=1, flexible NEVER, sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
    ApiVersions = 18, 0..=4, flexible 3, api_versions::{ApiVersionsRequest, ApiVersionsResponse};
    CreateTopics = 19, 0..=7, flexible 5, create_topics::{CreateTopicsRequest, CreateTopicsResponse};
    DeleteTopics = 20, 0..=6, flexible 4, delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
    DeleteRecords = 21, 0..=2, flexible 2, delete_records::{DeleteRecordsRequest, DeleteRecordsResponse};
    InitProducerId = 22, 0..=5, flexible 2, init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
    OffsetForLeaderEpoch = 23, 0..=4, flexible 4,
        offset_for_leader_epoch::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
    AddPartitionsToTxn = 24, 0..=3, flexible 3,
        add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
    AddOffsetsToTxn = 25, 0..=4, flexible 3, add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
    EndTxn = 26, 0..=5, flexible 3, end_txn::{EndTxnRequest, EndTxnResponse};
    TxnOffsetCommit = 28, 0..=5, flexible 3, txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
    DescribeAcls = 29, 0..=3, flexible 2, describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
    CreateAcls = 30, 0..=3, flexible 2, create_acls::{CreateAclsRequest, CreateAclsResponse};
    DeleteAcls = 31, 0..=3, flexible 2, delete_acls::{DeleteAclsRequest, DeleteAclsResponse};
    DescribeConfigs = 32, 0..=4, flexible 4, describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse};
    AlterConfigs = 33, 0..=2, flexible 2, alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
    AlterReplicaLogDirs = 34, 0..=2, flexible 2,
        alter_replica_log_dirs::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
    DescribeLogDirs = 35, 0..=4, flexible 2, describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
    SaslAuthenticate = 36, 0..=2, flexible 2, sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
    CreatePartitions = 37, 0..=3, flexible 2, create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
    DeleteGroups = 42, 0..=2, flexible 2, delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
    ElectLeaders = 43, 0..=2, flexible 2, elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
    IncrementalAlterConfigs = 44, 0..=1, flexible 1,
        incremental_alter_configs::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
    AlterPartitionReassignments = 45, 0..=1, flexible 0,
        alter_partition_reassignments::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
    ListPartitionReassignments = 46, 0..=0, flexible 0,
        list_partition_reassignments::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
    OffsetDelete = 47, 0..=0, flexible NEVER, offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
    DescribeClientQuotas = 48, 0..=1, flexible 1,
        describe_client_quotas::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
    AlterClientQuotas = 49, 0..=1, flexible 1,
        alter_client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
    DescribeUserScramCredentials = 50, 0..=0, flexible 0,
        describe_user_scram_credentials::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
    AlterUserScramCredentials = 51, 0..=0, flexible 0,
        alter_user_scram_credentials::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
    DescribeQuorum = 55, 0..=2, flexible 0, describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
    DescribeCluster = 60, 0..=2, flexible 0, describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
    DescribeProducers = 61, 0..=0, flexible 0, describe_producers::{DescribeProducersRequest, DescribeProducersResponse};
    DescribeTransactions = 65, 0..=0, flexible 0,
        describe_transactions::{DescribeTransactionsRequest, DescribeTransactionsResponse};
    ListTransactions = 66, 0..=1, flexible 0, list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
    ConsumerGroupHeartbeat = 68, 0..=1, flexible 0,
        consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
    ConsumerGroupDescribe = 69, 0..=1, flexible 0,
        consumer_group_describe::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
    ListConfigResources = 74, 0..=1, flexible 0,
        list_config_resources::{ListConfigResourcesRequest, ListConfigResourcesResponse};
    DescribeTopicPartitions = 75, 0..=0, flexible 0,
        describe_topic_partitions::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
    ShareGroupHeartbeat = 76, 1..=1, flexible 0,
        share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
    ShareGroupDescribe = 77, 1..=1, flexible 0,
        share_group_describe::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
    ShareFetch = 78, 1..=2, flexible 0,
        share_fetch::{ShareFetchRequest, ShareFetchResponse};
    ShareAcknowledge = 79, 1..=2, flexible 0,
        share_acknowledge::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
    DescribeShareGroupOffsets = 90, 0..=1, flexible 0,
        describe_share_group_offsets::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
    AlterShareGroupOffsets = 91, 0..=0, flexible 0,
        alter_share_group_offsets::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
    DeleteShareGroupOffsets = 92, 0..=0, flexible 0,
        delete_share_group_offsets::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
}
impl ApiKey {
    /// The versions that the broker announces.
    ///
    /// Produce has to begin with 0: librdkafka before 2.11.1 does not compress otherwise (KAFKA-18659).
    #[must_use]
    pub const fn announced(self) -> RangeInclusive<i16> {
        match self {
            Self::Produce => 0..=*self.versions().end(),
            _ => self.versions(),
        }
    }

    /// A version of the API's messages.
    #[must_use]
    pub const fn version(self, number: i16) -> Version {
        Version {
            number,
            is_flexible: number >= self.flexible_from(),
        }
    }

    /// The header of a response has tagged fields in flexible versions, except for the one that a client reads before it
    /// knows the broker's versions.
    fn response_header(self, version: i16) -> Version {
        Version {
            is_flexible: self.version(version).is_flexible && self != Self::ApiVersions,
            number: version,
        }
    }
}

/// The start of a request's header, which is the same for all APIs and versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestStart {
    /// The number of the API.
    pub api: i16,
    /// The version of the request.
    pub version: i16,
    /// Returned in the response.
    pub correlation_id: i32,
}

/// Reads the start of a frame without its length. Returns the rest, too: the client's name and the body.
///
/// # Errors
/// [`DecodeError::Truncated`]
pub fn read_start(frame: Bytes) -> Result<(RequestStart, Bytes), DecodeError> {
    let plain = Version {
        number: 0,
        is_flexible: false,
    };
    let mut input = Reader::new(frame, plain, 0);
    let start = RequestStart {
        api: i16::decode(&mut input)?,
        version: i16::decode(&mut input)?,
        correlation_id: i32::decode(&mut input)?,
    };
    Ok((start, input.rest()))
}

/// Reads the client's name, which is of the old layout in all versions, and the tagged fields of the header. Returns a
/// reader of the body, which accepts at most `elements_max` array elements.
///
/// # Errors
/// [`DecodeError`] if the rest of the header is malformed.
pub fn read_client(
    api: ApiKey,
    version: i16,
    rest: Bytes,
    elements_max: usize,
) -> Result<(Option<String>, Reader), DecodeError> {
    let plain = Version {
        number: version,
        is_flexible: false,
    };
    let mut input = Reader::new(rest, plain, 0);
    let client = Option::decode(&mut input)?;
    Ok((
        client,
        after_client(api.version(version), input, elements_max)?,
    ))
}

/// Like [`read_client`], for a client whose name is known: the name is checked, but not copied.
///
/// # Errors
/// Those of [`read_client`].
pub fn skip_client(
    api: ApiKey,
    version: i16,
    rest: Bytes,
    elements_max: usize,
) -> Result<Reader, DecodeError> {
    let plain = Version {
        number: version,
        is_flexible: false,
    };
    let mut input = Reader::new(rest, plain, 0);
    input.skip_nullable_string()?;
    after_client(api.version(version), input, elements_max)
}

/// Skips the tagged fields of the header, and returns a reader of the body.
fn after_client(
    version: Version,
    input: Reader,
    elements_max: usize,
) -> Result<Reader, DecodeError> {
    let mut body = Reader::new(input.rest(), version, elements_max);
    if version.is_flexible {
        body.take_tagged(&mut |_, _| Ok(false))?;
    }
    Ok(body)
}

/// Reads a body. Bytes behind it are ignored, as Kafka does: librdkafka leaves some in requests for the metadata of all
/// topics.
///
/// # Errors
/// [`DecodeError`] if the bytes do not begin with the message.
pub fn read_body<T: Wire>(mut body: Reader) -> Result<T, DecodeError> {
    T::decode(&mut body)
}

/// A response as a frame: slices to write in order.
pub fn encode_response(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &impl Wire,
) -> Vec<Bytes> {
    encode_frame(|out| {
        let mut header = Writer::new(std::mem::take(out), api.response_header(version));
        correlation_id.encode(&mut header);
        if header.version().is_flexible {
            header.put_varint(0);
        }
        let mut body = Writer::new(header.finish(), api.version(version));
        response.encode(&mut body);
        *out = body.finish();
    })
}

/// A request as a frame: slices to write in order.
pub fn encode_request<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client: &str,
) -> Vec<Bytes> {
    encode_frame(|out| {
        let plain = Version {
            number: version,
            is_flexible: false,
        };
        let mut header = Writer::new(std::mem::take(out), plain);
        R::KEY.number().encode(&mut header);
        version.encode(&mut header);
        correlation_id.encode(&mut header);
        client.to_owned().encode(&mut header);
        let mut body = Writer::new(header.finish(), R::KEY.version(version));
        if body.version().is_flexible {
            body.put_varint(0);
        }
        request.encode(&mut body);
        *out = body.finish();
    })
}

/// Reads a response without the length of its frame. Returns its correlation id, too.
///
/// # Errors
/// [`DecodeError`] if the bytes are not a response to this API and version.
pub fn read_response<R: Request>(
    frame: Bytes,
    version: i16,
    elements_max: usize,
) -> Result<(i32, R::Response), DecodeError> {
    let mut header = Reader::new(frame, R::KEY.response_header(version), 0);
    let correlation_id = i32::decode(&mut header)?;
    if header.version().is_flexible {
        header.take_tagged(&mut |_, _| Ok(false))?;
    }
    let body = Reader::new(header.rest(), R::KEY.version(version), elements_max);
    Ok((correlation_id, read_body(body)?))
}

#[cfg(test)]
#[path = "api_tests.rs"]
mod tests;
