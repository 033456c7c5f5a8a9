//! Rules of tiered storage that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A round takes records of open transactions: if they are aborted later, the piece does not say so.
    UploadBeyondStable,
    /// A round takes records that its leader could lose in a power cut.
    UploadBeyondDurable,
    /// A flush takes the pointer's word, although the store lacks objects or has another log.
    FlushTrustsPointer,
    /// All attempts at a round use the same names: a late PUT overwrites a committed object.
    NamesRepeat,
    /// Records count as stored, and are evicted, before the replica has read their manifest.
    VerifiedWithoutReading,
    /// The sweep deletes objects of the round after the committed one, whose commit may be on its way.
    SweepRunningRound,
    /// Dead objects are deleted at once, although a reader may still have their manifest.
    SweepWithoutDelay,
    /// A copy is continued although compaction may have removed tombstones after its end.
    CopyAppendedPastSettled,
    /// A copy is continued from a log that lacks its last batch.
    CopyAppendedToOtherLog,
    /// A copy is replaced while the log is being filled from it.
    CopyReplacedWhileLocked,
    /// A leader trusts a pointer that is older than the store.
    StalePointerTrusted,
    /// A newer manifest is adopted although the log has other records.
    AdoptedWithoutAgreement,
    /// A new start makes no round due: deleted records stay in the store.
    TrimMakesNoRound,
    /// Retention counts records twice that are both local and stored.
    RetentionCountsTwice,
    /// The first wrong answer of the store counts as damage.
    WrongBytesAreDamage,
    /// An object counts as missing or too short although the store lists it in full.
    OneAnswerProvesLoss,
    /// A recovery gives up what a single listing omits.
    OneListingIsComplete,
    /// The checksum of a block is not compared.
    BlockNotVerified,
    /// A check passes a manifest that a recovery would not find.
    FooterUnchecked,
    /// An object is accepted under another name than its own.
    ForeignObjectAccepted,
    /// The leader evicts records whose piece it knows to be lost.
    LostPieceEvicted,
    /// Bytes that responses hold do not count against the cache.
    CacheForgetsResponses,
    /// A block is dropped before its reader has got it.
    CacheDropsUnread,
    /// One connection takes all loads.
    LoadsNotInTurns,
    /// Readers get no error while the store hangs.
    ReadersWaitForEver,
    /// Reads from the store list no aborted transactions.
    TierHidesAborted,
    /// A look-up finds deleted records.
    LookupBelowStart,
    /// Two clusters that claim a store at once both use it.
    TiedClaimOwns,
    /// A cluster and its copy both go on using the store.
    TwinUnnoticed,
    /// A copy of a live cluster takes its store after `quorum recover`.
    LiveQuorumSucceeded,
    /// After the claims were deleted, an old catalog hides all new ones.
    CatalogSortedByClaimAlone,
    /// A new owner deletes the last catalog of its predecessor.
    FormerOwnersCatalogPruned,
    /// The catalog of older metadata drops the topics and partitions that the one before has.
    CatalogHidesTopics,
    /// A restored retention deletes records that a later one keeps.
    RestoredMetadataTrusted,
    /// A recovery brings records back that were deleted after the last round.
    RecoveryForgetsDeletions,
    /// The aborted records of a copy come back as committed ones.
    RecoveryKeepsAborted,
    /// Groups get their newest offsets, although what they had produced by then was not uploaded.
    RecoverySkipsWork,
    /// A failed attempt with damaged batches wins over the intact round before it.
    DamagedOrphanPreferred,
}
