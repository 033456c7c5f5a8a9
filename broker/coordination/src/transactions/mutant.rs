//! Rules of the transaction coordinator that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A producer that ends a transaction otherwise than it was decided is told that it succeeded.
    OtherResultAccepted,
    /// The result of a transaction can still be asked for after another producer has started: a replaced producer gets
    /// the identity of the new one.
    ResultOutlivesProducer,
    /// An abort without partitions does not change the epoch: a partition that is added late opens a transaction that
    /// nobody ends.
    EmptyAbortKeepsEpoch,
    /// Partitions that this broker does not know are added, and count as deleted when the markers are written.
    UnknownTopicAdded,
    /// A topic that is newer than the metadata of a tick counts as deleted: its partitions get no marker.
    OldMetadataCounts,
    /// Epochs continue after the last one that a producer may have.
    EpochsNotExhausted,
    /// A transaction has ended when one of its partitions has the marker.
    OneMarkerSuffices,
    /// A new coordinator does not send the markers of transactions that were decided before.
    MarkersForgotten,
    /// The transactions of producers that have vanished stay open after a change of the coordinator.
    TimeoutForgotten,
    /// Requests of the next transaction are not held, but applied to the one that is being ended.
    NothingHeld,
    /// A topic that is locked for a restore becomes part of a transaction, which then cannot end before the restore.
    LockedTopicAdded,
    /// A mirror becomes part of a transaction, which then cannot end before the mirror is promoted.
    MirrorAdded,
    /// A request of version 1 counts although its producer has used a later connection: it can end the next transaction.
    OutdatedConnectionCounts,
    /// A new coordinator lets the first request that it sees end a transaction of version 1, however late it is.
    UnknownConnectionCounts,
    /// After a transaction timeout, a version 1 producer gets an abortable error instead of `ProducerFenced`.
    TimeoutDoesNotFence,
    /// A version 1 request with a foreign producer id gets `ProducerFenced` instead of `TransactionNotFound`.
    ForeignIdIsFenced,
    /// An end of version 1 leaves a transaction of version 2 its epoch: partitions refuse its markers.
    ResumedEndKeepsEpoch,
    /// An end of version 1 that is repeated for a transaction of version 2 is refused, although the transaction has that result.
    ResumedEndNotRepeated,
}
