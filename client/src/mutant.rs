//! Rules of the client that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// The position of a partition passes records that are not finished.
    CommitPassesGap,
    /// A record whose handler has failed no longer holds the position back.
    FailedRecordPassed,
    /// A record from before a seek or a rebalance can still move the position.
    SeekKeepsReceipts,
    /// A member commits although its session is over.
    CommitAfterSession,
    /// Records of one key or partition are handled at the same time.
    OrderIgnored,
    /// A partition that is given up leaves out waiting records, although later ones were started.
    DrainLeavesGaps,
    /// One slow record lets its partition take the memory of all others.
    SlowPartitionNotPaused,
    /// A group that starts at the end also does so in a partition that was added.
    AddedPartitionSkipped,
    /// `close` does not report the records that have failed before it.
    EarlierLossForgotten,
    /// `close` does not count the lost records for which the producer had no memory.
    UnkeptLossNotCounted,
}
