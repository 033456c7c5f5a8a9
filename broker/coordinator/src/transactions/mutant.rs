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
}
