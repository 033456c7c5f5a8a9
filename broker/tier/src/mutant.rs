//! Rules of tiered storage that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A round takes records of open transactions: if they are aborted later, the piece does not say so.
    UploadBeyondStable,
    /// All attempts at a round use the same names: a late PUT overwrites a committed object.
    NamesRepeat,
    /// The sweep deletes objects of the round after the committed one, whose commit may be on its way.
    SweepRunningRound,
    /// A copy is continued although compaction may have removed tombstones after its end.
    CopyAppendedPastSettled,
    /// A new start makes no round due: deleted records stay in the store.
    TrimMakesNoRound,
    /// An object counts as missing or too short although the store lists it in full.
    OneResponseProvesLoss,
    /// The checksum of a block is not compared.
    BlockNotVerified,
    /// Reads from the store list no aborted transactions.
    TierHidesAborted,
}
