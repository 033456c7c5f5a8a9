//! The table of the APIs, with all of their properties in one row each. A row without one of the columns does not compile.

use std::fmt;

use super::{AnsweredBy, ApiVisitor, AskedBy, Needs, Repeat, Request};
use crate::codec::ApiVersion;
use crate::ids::NodeId;
use crate::messages as m;

macro_rules! apis {
    // The first token is `$`, which the macro made below needs.
    (($d:tt) $(
        $(#[$doc:meta])*
        $name:ident = $key:literal, versions $min:literal ..= $max:literal, $request:ident => $response:ident,
            asked by $asked_by:ident $(($($sender:tt)+))?, answered by $answered_by:ident,
            repeat $repeat:ident, needs $needs:ident;
    )*) => {
        /// An API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Api { $( $(#[$doc])* $name, )* }

        impl Api {
            /// Every API, in the order of its number.
            pub const ALL: &[Self] = &[$( Self::$name, )*];

            /// The number on the wire.
            #[must_use]
            pub const fn code(self) -> u16 {
                match self { $( Self::$name => $key, )* }
            }

            /// From the number on the wire.
            #[must_use]
            pub const fn from_code(code: u16) -> Option<Self> {
                match code { $( $key => Some(Self::$name), )* _ => None }
            }

            /// Its name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $( Self::$name => stringify!($name), )* }
            }

            /// Lowest and highest version that this build supports.
            #[must_use]
            pub const fn versions(self) -> (ApiVersion, ApiVersion) {
                match self { $( Self::$name => (ApiVersion($min), ApiVersion($max)), )* }
            }

            /// The permitted senders.
            #[must_use]
            pub const fn asked_by(self) -> AskedBy {
                match self { $( Self::$name => AskedBy::$asked_by, )* }
            }

            /// The broker that answers.
            #[must_use]
            pub const fn answered_by(self) -> AnsweredBy {
                match self { $( Self::$name => AnsweredBy::$answered_by, )* }
            }

            /// Whether it can be repeated when its outcome is unknown.
            #[must_use]
            pub const fn repeat(self) -> Repeat {
                match self { $( Self::$name => Repeat::$repeat, )* }
            }

            /// Its preconditions.
            #[must_use]
            pub const fn needs(self) -> Needs {
                match self { $( Self::$name => Needs::$needs, )* }
            }

            /// Calls the visitor with the types of this API.
            pub(crate) fn visit<V: ApiVisitor>(self, visitor: V) -> V::Output {
                match self { $( Self::$name => visitor.visit::<m::$request>(), )* }
            }

            /// Calls the visitor with the types of this API.
            #[cfg(test)]
            pub(crate) fn visit_sampled<V: crate::sample::SampledVisitor>(self, visitor: V) {
                match self { $( Self::$name => visitor.visit::<m::$request>(), )* }
            }
        }

        $( impl Request for m::$request {
            const API: Api = Api::$name;
            type Response = m::$response;

            fn sender(&self) -> Option<NodeId> {
                apis!(@sender self $asked_by $(($($sender)+))?)
            }
        } )*

        /// Calls a macro with every [`Api`]: `Name RequestType AnsweredBy;`. The broker's dispatcher is generated with it, so
        /// that an API without a handler does not compile.
        #[macro_export]
        macro_rules! for_each_api {
            ($d then:ident) => { $d then! { $( $name $request $answered_by; )* } };
        }
    };
    (@sender $request:ident Brokers (_)) => { None };
    (@sender $request:ident Brokers ($($field:ident).+)) => { Some($request.$($field).+) };
    (@sender $request:ident Both ($optional:ident?.$field:ident)) => {
        Some($request.$optional.as_ref()?.$field)
    };
    (@sender $request:ident Both) => { None };
    (@sender $request:ident Clients) => { None };
}

impl fmt::Display for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

apis! { ($)
    /// First request of a connection: identities, limits and supported APIs.
    Hello = 0, versions 1..=1, HelloRequest => HelloResponse,
        asked by Both, answered by AnyBroker, repeat Freely, needs Nothing;
    /// Topics, partitions, leaders, brokers.
    Metadata = 1, versions 1..=2, MetadataRequest => MetadataResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Append record batches.
    Produce = 2, versions 1..=3, ProduceRequest => ProduceResponse,
        asked by Clients, answered by Leader, repeat Never, needs Recovery;
    /// Read record batches, and optionally wait for them.
    Fetch = 3, versions 1..=6, FetchRequest => FetchResponse,
        asked by Both(replica?.node_id), answered by Leader, repeat Freely, needs Recovery;
    /// Find offsets by position or timestamp.
    ListOffsets = 4, versions 1..=2, ListOffsetsRequest => ListOffsetsResponse,
        asked by Clients, answered by Leader, repeat Freely, needs Recovery;
    /// Create topics.
    CreateTopics = 5, versions 1..=2, CreateTopicsRequest => CreateTopicsResponse,
        asked by Clients, answered by Controller, repeat Never, needs Recovery;
    /// Delete topics.
    DeleteTopics = 6, versions 1..=2, DeleteTopicsRequest => DeleteTopicsResponse,
        asked by Clients, answered by Controller, repeat Never, needs Recovery;
    /// Add partitions to topics.
    CreatePartitions = 7, versions 1..=2, CreatePartitionsRequest => CreatePartitionsResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Recovery;
    /// Delete the records at the start of partitions.
    DeleteRecords = 8, versions 1..=1, DeleteRecordsRequest => DeleteRecordsResponse,
        asked by Clients, answered by Leader, repeat Never, needs Recovery;
    /// Show topic settings.
    DescribeConfigs = 9, versions 1..=1, DescribeConfigsRequest => DescribeConfigsResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Change topic settings.
    AlterConfigs = 10, versions 1..=1, AlterConfigsRequest => AlterConfigsResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Recovery;
    /// The cluster and its brokers.
    DescribeCluster = 11, versions 1..=1, DescribeClusterRequest => DescribeClusterResponse,
        asked by Both, answered by AnyBroker, repeat Freely, needs Hello;
    /// Get a producer id, for idempotent retries.
    InitProducerId = 12, versions 1..=1, InitProducerIdRequest => InitProducerIdResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// One step of a login.
    Authenticate = 13, versions 1..=1, AuthenticateRequest => AuthenticateResponse,
        asked by Clients, answered by AnyBroker, repeat Never, needs Hello;
    /// Find the ends of leader epochs.
    EndOfEpoch = 14, versions 1..=1, EndOfEpochRequest => EndOfEpochResponse,
        asked by Clients, answered by Leader, repeat Freely, needs Recovery;
    /// The work of one broker, now and in the last hour.
    DescribeLoad = 15, versions 1..=1, DescribeLoadRequest => DescribeLoadResponse,
        asked by Both, answered by AnyBroker, repeat Freely, needs Hello;
    /// The settings of one broker.
    DescribeSettings = 16, versions 1..=2, DescribeSettingsRequest => DescribeSettingsResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Hello;
    /// The last log lines and all metrics of one broker.
    DumpDiagnostics = 17, versions 1..=1, DumpDiagnosticsRequest => DumpDiagnosticsResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Hello;
    /// Append batches at their offsets to a topic that is being restored.
    RestoreBatches = 18, versions 1..=1, RestoreBatchesRequest => RestoreBatchesResponse,
        asked by Clients, answered by Leader, repeat Harmless, needs Recovery;

    /// Find the coordinators of groups or transactional ids.
    FindCoordinator = 22, versions 1..=1, FindCoordinatorRequest => FindCoordinatorResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Join a group, stay in it, and leave it.
    GroupHeartbeat = 23, versions 1..=1, GroupHeartbeatRequest => GroupHeartbeatResponse,
        asked by Clients, answered by Coordinator, repeat Harmless, needs Recovery;
    /// Store offsets of a group.
    OffsetCommit = 24, versions 1..=1, OffsetCommitRequest => OffsetCommitResponse,
        asked by Clients, answered by Coordinator, repeat Harmless, needs Recovery;
    /// Read offsets of groups.
    OffsetFetch = 25, versions 1..=1, OffsetFetchRequest => OffsetFetchResponse,
        asked by Clients, answered by Coordinator, repeat Freely, needs Recovery;
    /// Groups with their members and assignments.
    DescribeGroups = 26, versions 1..=1, DescribeGroupsRequest => DescribeGroupsResponse,
        asked by Clients, answered by Coordinator, repeat Freely, needs Recovery;
    /// The groups that this broker coordinates.
    ListGroups = 27, versions 1..=2, ListGroupsRequest => ListGroupsResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Delete groups.
    DeleteGroups = 28, versions 1..=1, DeleteGroupsRequest => DeleteGroupsResponse,
        asked by Clients, answered by Coordinator, repeat Harmless, needs Recovery;
    /// Delete offsets of a group.
    OffsetDelete = 29, versions 1..=1, OffsetDeleteRequest => OffsetDeleteResponse,
        asked by Clients, answered by Coordinator, repeat Harmless, needs Recovery;

    /// Start a transactional producer.
    InitTransactions = 32, versions 1..=1, InitTransactionsRequest => InitTransactionsResponse,
        asked by Clients, answered by Coordinator, repeat Harmless, needs Recovery;
    /// Commit or abort a transaction.
    EndTransaction = 33, versions 1..=1, EndTransactionRequest => EndTransactionResponse,
        asked by Clients, answered by Coordinator, repeat Harmless, needs Recovery;
    /// The state of transactional ids.
    DescribeTransactions = 34, versions 1..=1, DescribeTransactionsRequest => DescribeTransactionsResponse,
        asked by Both, answered by Coordinator, repeat Freely, needs Recovery;
    /// The transactional ids that this broker coordinates.
    ListTransactions = 35, versions 1..=2, ListTransactionsRequest => ListTransactionsResponse,
        asked by Both, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Abort the transaction of a producer that may be gone.
    AbortTransaction = 36, versions 1..=1, AbortTransactionRequest => AbortTransactionResponse,
        asked by Clients, answered by Coordinator, repeat Harmless, needs Recovery;
    /// The open transactions of partitions.
    OpenTransactions = 37, versions 1..=1, OpenTransactionsRequest => OpenTransactionsResponse,
        asked by Clients, answered by Leader, repeat Freely, needs Recovery;
    /// End a transaction that no coordinator knows.
    AbortHangingTransaction = 38, versions 1..=1,
        AbortHangingTransactionRequest => AbortHangingTransactionResponse,
        asked by Clients, answered by Leader, repeat Harmless, needs Recovery;

    /// Between brokers: the identity of the broker at an address.
    Discover = 40, versions 1..=1, DiscoverRequest => DiscoverResponse,
        asked by Both, answered by AnyBroker, repeat Freely, needs Nothing;
    /// Between brokers: a new node joins the cluster.
    JoinCluster = 41, versions 2..=3, JoinClusterRequest => JoinClusterResponse,
        asked by Both, answered by Controller, repeat Harmless, needs Hello;
    /// Between brokers: a starting broker registers.
    RegisterBroker = 42, versions 1..=1, RegisterBrokerRequest => RegisterBrokerResponse,
        asked by Brokers(node_id), answered by Controller, repeat Harmless, needs Hello;
    /// Between brokers: a heartbeat, which renews the lease.
    BrokerHeartbeat = 43, versions 4..=4, BrokerHeartbeatRequest => BrokerHeartbeatResponse,
        asked by Brokers(node_id), answered by Controller, repeat Harmless, needs Hello;
    /// Between brokers: a leader's ISR proposals.
    AlterPartition = 44, versions 1..=1, AlterPartitionRequest => AlterPartitionResponse,
        asked by Brokers(node_id), answered by Controller, repeat Never, needs Hello;
    /// Between brokers: a block of producer ids.
    AllocateProducerIds = 45, versions 1..=1, AllocateProducerIdsRequest => AllocateProducerIdsResponse,
        asked by Brokers(node_id), answered by Controller, repeat Freely, needs Hello;
    /// Between brokers: entries of the metadata log, or a heartbeat of its leader.
    RaftAppend = 46, versions 1..=1, RaftAppendRequest => RaftAppendResponse,
        asked by Brokers(ballot.node), answered by AnyBroker, repeat Harmless, needs Hello;
    /// Between brokers: a candidate requests a vote.
    RaftVote = 47, versions 1..=1, RaftVoteRequest => RaftVoteResponse,
        asked by Brokers(ballot.node), answered by AnyBroker, repeat Harmless, needs Hello;
    /// Between brokers: a part of a snapshot of the metadata.
    RaftSnapshot = 48, versions 1..=1, RaftSnapshotRequest => RaftSnapshotResponse,
        asked by Brokers(ballot.node), answered by AnyBroker, repeat Harmless, needs Hello;
    /// Between brokers: a voter's contact with the leader.
    RaftProbe = 49, versions 2..=2, RaftProbeRequest => RaftProbeResponse,
        asked by Brokers(from), answered by AnyBroker, repeat Freely, needs Hello;
    /// Between brokers: the log ends of replicas.
    ReplicaLogs = 50, versions 2..=2, ReplicaLogsRequest => ReplicaLogsResponse,
        asked by Brokers(_), answered by AnyBroker, repeat Freely, needs Hello;
    /// Between brokers: the end of transactions.
    WriteMarkers = 51, versions 2..=3, WriteMarkersRequest => WriteMarkersResponse,
        asked by Brokers(_), answered by Leader, repeat Harmless, needs Hello;
    /// Between brokers: whether partitions are part of a transaction.
    VerifyTransaction = 52, versions 1..=1, VerifyTransactionRequest => VerifyTransactionResponse,
        asked by Brokers(_), answered by Coordinator, repeat Harmless, needs Hello;
    /// Between brokers: a restarted broker reports the end of its last incarnation.
    ReportDeath = 53, versions 1..=1, ReportDeathRequest => ReportDeathResponse,
        asked by Brokers(node_id), answered by Controller, repeat Harmless, needs Hello;
    /// Between brokers: create the topic of coordinators.
    CreateInternalTopic = 54, versions 1..=1, CreateInternalTopicRequest => CreateInternalTopicResponse,
        asked by Brokers(_), answered by Controller, repeat Harmless, needs Hello;
    /// Between brokers: a restarted node no longer leads the metadata quorum.
    RaftResign = 55, versions 1..=1, RaftResignRequest => RaftResignResponse,
        asked by Brokers(from), answered by AnyBroker, repeat Harmless, needs Hello;

    /// The metadata quorum: voters, learners and their progress.
    DescribeQuorum = 60, versions 1..=1, DescribeQuorumRequest => DescribeQuorumResponse,
        asked by Clients, answered by Controller, repeat Freely, needs Hello;
    /// Change the voters of the metadata quorum.
    AlterVoters = 61, versions 1..=1, AlterVotersRequest => AlterVotersResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;
    /// Start or end the draining of a node.
    DrainNode = 62, versions 1..=1, DrainNodeRequest => DrainNodeResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;
    /// Remove a node from the cluster permanently.
    RemoveNode = 63, versions 1..=1, RemoveNodeRequest => RemoveNodeResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;
    /// Move replicas to other nodes, or cancel a move.
    MoveReplicas = 64, versions 1..=1, MoveReplicasRequest => MoveReplicasResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;
    /// Elect partition leaders.
    ElectLeaders = 65, versions 1..=1, ElectLeadersRequest => ElectLeadersResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;
    /// Plan, run, show or cancel balancing; show healing.
    Balance = 66, versions 1..=2, BalanceRequest => BalanceResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;
    /// Allow the cluster to use newer formats, which excludes older builds.
    RaiseMetadataVersion = 67, versions 1..=1, RaiseMetadataVersionRequest => RaiseMetadataVersionResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;

    /// Create a user, or change one.
    AlterUser = 70, versions 1..=1, AlterUserRequest => AlterUserResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Recovery;
    /// Delete a user.
    DeleteUser = 71, versions 1..=1, DeleteUserRequest => DeleteUserResponse,
        asked by Clients, answered by Controller, repeat Never, needs Recovery;
    /// List users.
    DescribeUsers = 72, versions 1..=1, DescribeUsersRequest => DescribeUsersResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Create a token for the admin endpoint.
    CreateToken = 73, versions 1..=1, CreateTokenRequest => CreateTokenResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Recovery;
    /// Revoke a token.
    RevokeToken = 74, versions 1..=1, RevokeTokenRequest => RevokeTokenResponse,
        asked by Clients, answered by Controller, repeat Never, needs Recovery;
    /// List tokens.
    DescribeTokens = 75, versions 1..=1, DescribeTokensRequest => DescribeTokensResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Add rules of who may do what.
    CreateAcls = 76, versions 1..=1, CreateAclsRequest => CreateAclsResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;
    /// Remove rules.
    DeleteAcls = 77, versions 1..=1, DeleteAclsRequest => DeleteAclsResponse,
        asked by Clients, answered by Controller, repeat Never, needs Hello;
    /// List rules.
    DescribeAcls = 78, versions 1..=1, DescribeAclsRequest => DescribeAclsResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Set and remove quotas.
    AlterQuotas = 79, versions 1..=1, AlterQuotasRequest => AlterQuotasResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;
    /// List quotas.
    DescribeQuotas = 80, versions 1..=1, DescribeQuotasRequest => DescribeQuotasResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Between brokers: a client's request to the controller, with its principal.
    Forward = 81, versions 1..=1, ForwardRequest => ForwardResponse,
        asked by Brokers(_), answered by AnyBroker, repeat Never, needs Hello;


    /// Read the certificate files of one broker again.
    ReloadCertificates = 82, versions 1..=1, ReloadCertificatesRequest => ReloadCertificatesResponse,
        asked by Clients, answered by AnyBroker, repeat Harmless, needs Hello;
    /// Between brokers: the bytes of topics with a storage quota.
    MeasureStorage = 86, versions 1..=1, MeasureStorageRequest => MeasureStorageResponse,
        asked by Brokers(_), answered by AnyBroker, repeat Freely, needs Hello;

    /// Change the replication factor of a topic.
    SetReplicas = 90, versions 1..=1, SetReplicasRequest => SetReplicasResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Recovery;

    /// Set and remove throttles of moves.
    AlterThrottles = 96, versions 1..=1, AlterThrottlesRequest => AlterThrottlesResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Hello;
    /// List throttles of moves.
    DescribeThrottles = 97, versions 1..=1, DescribeThrottlesRequest => DescribeThrottlesResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Hello;
    /// Between brokers: vouch for a broker, or give it up.
    Witness = 98, versions 1..=2, WitnessRequest => WitnessResponse,
        asked by Brokers(from), answered by AnyBroker, repeat Freely, needs Hello;

    /// Between brokers: a leader changes pointers to the tier.
    CommitTier = 100, versions 1..=1, CommitTierRequest => CommitTierResponse,
        asked by Brokers(node_id), answered by Controller, repeat Harmless, needs Hello;
    /// Turn tiered storage off for a topic.
    DropTier = 101, versions 1..=1, DropTierRequest => DropTierResponse,
        asked by Clients, answered by Controller, repeat Never, needs Recovery;
    /// Describe a broker's store and its tiered replicas.
    DescribeTier = 102, versions 1..=1, DescribeTierRequest => DescribeTierResponse,
        asked by Both, answered by AnyBroker, repeat Freely, needs Hello;
    /// Check or repair the tier of a partition.
    CheckTier = 103, versions 1..=2, CheckTierRequest => CheckTierResponse,
        asked by Clients, answered by Leader, repeat Harmless, needs Recovery;
    /// Read the store of a lost cluster, or take it over.
    RecoverTier = 104, versions 1..=2, RecoverTierRequest => RecoverTierResponse,
        asked by Clients, answered by AnyBroker, repeat Harmless, needs Recovery;
    /// Create a topic of a lost cluster again.
    RecoverTopic = 105, versions 1..=2, RecoverTopicRequest => RecoverTopicResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Recovery;

    /// Create, change or delete a queue.
    AlterQueue = 110, versions 1..=2, AlterQueueRequest => AlterQueueResponse,
        asked by Clients, answered by Coordinator, repeat Never, needs Recovery;
    /// A queue with its workers and unfinished records.
    DescribeQueue = 111, versions 1..=2, DescribeQueueRequest => DescribeQueueResponse,
        asked by Both, answered by Coordinator, repeat Freely, needs Recovery;
    /// The queues that this broker coordinates.
    ListQueues = 112, versions 1..=1, ListQueuesRequest => ListQueuesResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// Join a queue, stay in it, and leave it.
    QueueHeartbeat = 113, versions 1..=1, QueueHeartbeatRequest => QueueHeartbeatResponse,
        asked by Clients, answered by Coordinator, repeat Harmless, needs Recovery;
    /// Lease records of a queue.
    Lease = 114, versions 1..=2, LeaseRequest => LeaseResponse,
        asked by Clients, answered by Leader, repeat Never, needs Recovery;
    /// Accept, retry, reject or renew leased records.
    Settle = 115, versions 1..=1, SettleRequest => SettleResponse,
        asked by Clients, answered by Leader, repeat Harmless, needs Recovery;
    /// Between brokers: a leader takes over a queue's state.
    LoadQueue = 116, versions 1..=1, LoadQueueRequest => LoadQueueResponse,
        asked by Brokers(_), answered by Coordinator, repeat Never, needs Hello;
    /// Between brokers: a leader stores a queue's state.
    StoreQueue = 117, versions 1..=2, StoreQueueRequest => StoreQueueResponse,
        asked by Brokers(_), answered by Coordinator, repeat Never, needs Hello;
    /// Between brokers: append to a dead-letter topic.
    AppendDeadLetters = 118, versions 1..=1, AppendDeadLettersRequest => AppendDeadLettersResponse,
        asked by Brokers(_), answered by Leader, repeat Never, needs Hello;

    /// A request to the schema registry.
    CallRegistry = 119, versions 1..=1, CallRegistryRequest => CallRegistryResponse,
        asked by Clients, answered by AnyBroker, repeat Never, needs Recovery;
    /// Between brokers: reserve ids for schemas.
    AllocateSchemaIds = 120, versions 1..=1, AllocateSchemaIdsRequest => AllocateSchemaIdsResponse,
        asked by Brokers(_), answered by Controller, repeat Harmless, needs Hello;

    /// Change the log level of one broker for a while.
    SetLogLevel = 121, versions 1..=1, SetLogLevelRequest => SetLogLevelResponse,
        asked by Clients, answered by AnyBroker, repeat Harmless, needs Hello;
    /// List the unfinished records of a queue without leasing them.
    PeekQueue = 122, versions 1..=1, PeekQueueRequest => PeekQueueResponse,
        asked by Clients, answered by Leader, repeat Freely, needs Recovery;
    /// Upload a partition to the tier now.
    FlushTier = 123, versions 1..=1, FlushTierRequest => FlushTierResponse,
        asked by Clients, answered by Leader, repeat Harmless, needs Recovery;
    /// Write the catalog and the schemas to the tier now.
    SaveCatalog = 124, versions 1..=1, SaveCatalogRequest => SaveCatalogResponse,
        asked by Clients, answered by AnyBroker, repeat Harmless, needs Recovery;
    /// Between brokers: a queue has changed, or needs to be loaded.
    RemindQueue = 125, versions 1..=1, RemindQueueRequest => RemindQueueResponse,
        asked by Brokers(_), answered by AnyBroker, repeat Harmless, needs Hello;
    /// Between brokers: measure a link.
    ProbeLink = 126, versions 1..=1, ProbeLinkRequest => ProbeLinkResponse,
        asked by Brokers(from), answered by AnyBroker, repeat Freely, needs Hello;
    /// Between brokers: which records the queues of a coordinator still need.
    QueueHolds = 127, versions 1..=1, QueueHoldsRequest => QueueHoldsResponse,
        asked by Brokers(_), answered by AnyBroker, repeat Freely, needs Hello;
    /// List the deleted users, whose certificates have ended.
    ListDeletedUsers = 128, versions 1..=1, ListDeletedUsersRequest => ListDeletedUsersResponse,
        asked by Clients, answered by AnyBroker, repeat Freely, needs Recovery;
    /// End the certificates of users that another cluster has deleted.
    EndCertificates = 129, versions 1..=1, EndCertificatesRequest => EndCertificatesResponse,
        asked by Clients, answered by Controller, repeat Harmless, needs Recovery;
}
