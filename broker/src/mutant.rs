//! Rules of the broker that tests can break on purpose ([`highwater_protocol::mutants`]).
//!
//! This enum is exhaustive and part of the released API, so new mutants go into the module `internal`.

#[doc(hidden)]
pub mod internal;

highwater_protocol::mutants! {
    /// The blocks that a file system reserves count as used.
    ReserveCountsAsUsed,
    /// A closed broker serves clients that have not logged in.
    LoginNotRequired,
    /// A closed broker takes plain text on Kafka listeners that do not name it.
    PlainTextOnEveryListener,
    /// A connection outlives the password or the token with which it has logged in.
    LoginNeverEnds,
    /// An address may guess passwords as fast as it can connect.
    GuessesNotLimited,
    /// A request that waits for the controller is decided although its password was changed meanwhile.
    MandateNotChecked,
    /// The routes of the admin endpoint do not check what their rows demand.
    RoutesOpen,
    /// The registry answers a read without its lease, and before what it has read is committed.
    SchemaReadUnconfirmed,
    /// A token of the admin endpoint is accepted after its end.
    TokensNeverExpire,
    /// A compacted topic accepts records without a key, which stay for ever.
    KeylessAccepted,
    /// RestoreBatches appends to any topic, past the checks for producers.
    LiveTopicRestored,
    /// A producer writes to a mirror, at an offset that belongs to a record of the source.
    MirrorTakesProducers,
    /// A marker is written to a mirror, at an offset that belongs to a record of the source.
    MirrorTakesMarkers,
    /// A Kafka client deletes records of a mirror, which its source still has.
    MirrorTrimmedByKafkaClients,
    /// A connection that says Hello as one broker may send requests in the name of another. A
    /// client's fetch can then commit records in the name of a follower.
    SenderNotChecked,
    /// A batch of a Kafka client is appended although the one before was refused, which the client then reports as delivered.
    RefusedBatchOvertaken,
    /// A client of a closed cluster is taken for a broker because its Hello says so.
    BrokerByItsWord,
    /// The certificate of one node is good for every node id.
    NodeNameNotChecked,
    /// A node that was removed from the cluster still speaks as a broker.
    RemovedNodeHeard,
    /// A connection outlives the end or the revocation of its certificate.
    CertificateCheckedOnce,
    /// A reload takes files that have lost a revocation.
    RevocationsForgotten,
    /// The keys of the identity provider stay in force when it publishes a set without any.
    WithdrawnKeysKept,
    /// An operation for which there is no rule is allowed.
    AllowedWithoutRule,
    /// A client's request that a broker forwards without its principal has the rights of that broker.
    ForwardedAsNode,
    /// The controller does not learn whose request a broker forwards.
    CallerNotForwarded,
    /// The certificate of one node is good for every node.
    AnyNodeAccepted,
    /// A producer writes in a transaction whose id it has no right to.
    TransactionalIdNotChecked,
    /// A fetch that has waited gets records although the right to read them was withdrawn meanwhile.
    WaitingFetchKeepsRight,
    /// The list of all topics has those that the caller may not see.
    ListsShowAll,
    /// The load of a broker has the topics that the caller may not see.
    LoadShowsAll,
    /// Clients with Kafka's protocol join groups and commit offsets without a rule for the group.
    ClassicGroupsOpen,
    /// Clients with Kafka's protocol get to topics whose rule only the translation checks.
    PlanNotChecked,
    /// With `audit.required`, changes are made although the audit log cannot be written.
    ChangeNotAudited,
    /// A response asks the client to pause, but its requests are not held back.
    QuotaOnlyAnnounced,
    /// Quotas for memory have no effect.
    MemoryNotLimited,
    /// A user writes with the producer id of another.
    ProducerIdsShared,
    /// A user with any transactional id writes into the open transaction of another.
    OpenTransactionsShared,
    /// The certificate of a node has the rights of an administrator.
    NodesAdminister,
    /// A stranger joins the cluster with the certificate of the broker that relays the request.
    JoinRelayedAsNode,
    /// A request that waits for the controller is decided although its rule was removed meanwhile.
    QueuedRequestKeepsRight,
    /// A broker whose metadata lags answers a change before it has applied it.
    LaggingImageConfirms,
    /// Breaks nothing. The name stays because it is released.
    SpinsForPacedProducer,
    /// A deletion of records is acknowledged before the followers know of it.
    TrimmedByLeaderAlone,
    /// A lower replication factor keeps replicas on a broker that has failed and is not fenced yet.
    SilentBrokerKept,
    /// A client continues or ends the fetch session of another principal.
    FetchSessionsShared,
    /// Fetch sessions take any amount of memory.
    FetchSessionsUnbounded,
    /// A fetch session takes a request out of order, so the client misses what the lost response had.
    FetchSessionEpochIgnored,
    /// A fetch session does not tell its client that the right to read a topic was withdrawn.
    FetchSessionKeepsRight,
    /// A fetch session does not notice new records in a partition that its client does not name.
    FetchSessionMissesRecords,
    /// The first partition of a fetch session fills every response.
    FetchSessionStarves,
    /// A fetch session answers at once, without records, while they are loaded from the store.
    FetchSessionSkipsLoad,
    /// The same for a fetch that asks for no wait.
    FetchSkipsLoad,
    /// Breaks nothing. The name stays because it is released.
    ThreadsInStrictTurns,
    /// Eviction frees a storage quota, so the store grows without a limit.
    QuotaIgnoresStore,
    /// A deletion of records leaves those in the store readable.
    DeletionSparesStore,
    /// A deleted topic is forgotten while an upload of its former leader may still land.
    PurgeMissesLateUploads,
    /// Uploads go to the directory that a mount has left behind.
    VanishedMountWritten,
    /// That directory is claimed if nothing was uploaded yet.
    VanishedMountClaimed,
    /// A cluster that once owned the store writes catalogs while it recovers the topics of its successor.
    FormerOwnerHidesCatalog,
    /// `remote.storage.enable` turns tiering on with `tier.store = auto`, after which no second broker can join.
    KafkaTiersToDataDirectory,
}
