//! The broker's mutants that are not part of its API. They are public only for `tests/mutants`.

highwater_protocol::mutants! {
    /// A client continues, replaces or closes the share session of another principal.
    ShareSessionsShared,
    /// A fetch that asks for a session is read directly, although nothing has checked the rights to its topics.
    SessionFetchNotChecked,
    /// A fetch gets the response to an identical one without a check of its own rights.
    SharedFetchNotChecked,
    /// A fetch gets the response to an identical one although the lease has ended since.
    SharedFetchIgnoresLease,
    /// A follower does not tell its readers which transactions were aborted.
    FollowerOmitsAborted,
    /// A schema id is refused by a list of versions that is older than the request.
    NewSchemaRefused,
    /// The right to read the settings is enough to change the log level.
    ReaderChangesLogLevel,
    /// A connection goes on with its next request while the schemas of a batch are checked.
    ValidatedBatchOvertaken,
    /// A batch is stored with the largest timestamp that its producer claims.
    MaxTimestampTrusted,
    /// The listener for HTTP producers looks a topic up for a caller who may not write to it.
    HttpRightsNotChecked,
    /// Records from HTTP reach their leaders with an administrator's rights.
    HttpDeliveredAsAdministrator,
    /// Records from HTTP are acknowledged as soon as the leader has them.
    HttpAcknowledgedByLeader,
    /// A request over HTTP does not wait for its quotas.
    HttpQuotaIgnored,
    /// Two threads compact the same log at once.
    CompactionsOverlap,
    /// A reload takes a certificate that clients refuse.
    ReloadLocksClientsOut,
    /// A broker on a copied directory starts although its original answers.
    CopyPassesForMoved,
    /// A volume that was replaced votes and acknowledges entries, although it lacks those of its successor.
    ReplacedDirectoryVotes,
    /// A topic with `protected=records` is trimmed.
    ProtectedRecordsTrimmed,
    /// A survey that a broker has forwarded for a client counts as that broker's own.
    ForwardedSurveyPassesForBroker,
}
