//! Rules of the storage engine that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A sync covers the bytes of a segment but not its name: a power loss may remove the file after its records
    /// counted as durable.
    DirectoryNotSynced,
    /// The recovery point passes the start of an epoch that is not in the epoch file: after a crash its records are taken
    /// for records of the epoch before.
    CheckpointBeforeEpochs,
    /// The first record of a leader's epoch does not bring that epoch into the epoch file, with the same effect.
    UsedEpochNotWritten,
    /// The log start passes the start of an epoch that is not in the epoch file: after a crash a log without records names
    /// an earlier epoch than that of its last record.
    TrimBeforeEpochs,
    /// The directory of a new log is not synced: its first record counts as durable in a file that a power loss removes.
    NewLogNotSynced,
    /// The slot that names a new log is not synced: after a power loss, the log would count as new if it were lost.
    KnownLogNotSynced,
    /// The epoch file is trusted for a sealed segment although it ends with an earlier epoch than the segment: records
    /// of one epoch are taken for records of another.
    EpochFileBelieved,
    /// A copy of a data directory proves that the last incarnation has ended: a running broker is fenced within its lease.
    CopyProvesDeath,
    /// A clean-shutdown marker is accepted because it exists, whichever session wrote it.
    MarkerByExistence,
    /// A segment gets its name before its space. If there is no space and a power loss brings the name back, the log
    /// ends there, before records that were acknowledged since.
    SegmentNamedEarly,
    /// Tombstones go once this replica has compacted past them, whatever other replicas still have: a deleted key comes
    /// back when one of them leads.
    TombstonesNotSettled,
    /// A compacted segment is sealed before its batches are on the disk.
    SealBeforeSync,
    /// A filler covers batches of two leader epochs: followers then take records of one epoch for records of the other.
    FillerOverEpochs,
    /// The last batch of a pass counts as clean although its keys were not noted: a value survives its tombstone.
    LastBatchClean,
    /// Compaction removes the last record of a log: a reader waits at the end for a record that is not there.
    LastRecordGoes,
    /// A record with an old timestamp, or with none, does not count from its arrival: the next check deletes it.
    ArrivalIgnored,
    /// A follower ignores the floor of its leader: it deletes late records at once, and keeps those without a timestamp too long.
    CopyForgetsArrival,
    /// A crash before the first checkpoint of a late record lets it count from its timestamp.
    CrashForgetsArrival,
    /// Retention never deletes the last segment.
    LastSegmentStays,
    /// The last segment of a log that has expired takes its space for ever if a crash brings it back.
    TrimmedSegmentStays,
    /// Expired tombstones stay until new records make the log due.
    TombstonesAwaitRecords,
    /// A batch of a new transaction is appended although the previous one of its producer has no marker yet: both end
    /// together.
    EpochOfTransactionIgnored,
    /// A batch is appended after the end of its transaction: nobody ends it then.
    GuardNotCompared,
    /// Records of a transaction count as stable before its marker is committed.
    DecidedIsStable,
    /// A segment is sealed without its aborted transactions: readers get their records.
    SealForgetsAborted,
    /// Compaction removes a committed record because of a newer one that was aborted.
    AbortedKeyCounts,
    /// Compaction removes a marker before the last batch of its transaction: a replica that is filled from this log waits
    /// for the end of the transaction for ever.
    MarkerGoesFirst,
    /// An aborted transaction stays listed when its marker is removed: readers leave out what its producer has written
    /// since.
    EntryOutlivesMarker,
    /// A marker of version 1 that finds no open transaction is acknowledged without a write, also by a former leader that lacks
    /// the transaction: the new leader never gets the marker.
    MarkerNotRepeated,
    /// A block of the journal is not synced before its records count as durable.
    JournalNotSynced,
    /// A start ends the journal without writing its entries to the segments.
    JournalNotReplayed,
    /// A truncation writes no fence: replay overwrites new records with truncated ones.
    TruncationNotFenced,
    /// A log restarts without a fence: replay overwrites new records with those of the old log.
    RestartNotFenced,
    /// A fence voids entries whose bytes are not synced in their segment: a crash brings the log back without them.
    FenceBeforeSync,
    /// A commit of the journal counts while an earlier one is in flight: a loss of power tears that one, and replay ends there.
    CommitOvertakes,
    /// A block says that all earlier ones were synced while some are in flight: a loss of power passes for damage.
    FlightsNotNamed,
    /// Replay takes the blocks after a torn one, whose entries follow a hole: a whole log is marked as incomplete.
    BlockAfterTornCounts,
    /// The journal takes bytes for space that was given back after its sync.
    SyncedSpaceOutlastsCut,
    /// A log is created without a fence: replay writes the entries of its predecessor into it.
    NewLogNotFenced,
    /// The journal drops the entries of a deleted log before the deletion is durable: a crash brings the log back shorter.
    UnpinnedBeforeRename,
    /// The journal takes the last append although earlier bytes are not durable: recovery ends the log at the hole.
    JournalSkipsGap,
    /// The journal takes bytes whose file or disk space is not durable: replay has no place for them.
    JournalBeyondSyncedSpace,
    /// A block overwrites space that only its own tail frees: if it is torn, the journal is damaged.
    SpaceFromUnsyncedTail,
    /// A header counts whatever its journal id: a record can imitate a block.
    JournalIdIgnored,
    /// The head of the journal advances only after a successful write: a later fence does not cover the block that failed.
    HeadAfterWrite,
    /// The journal drops the entries of a log when its sync begins: if that fails, they are lost.
    PinReleasedAtSyncBegin,
    /// The tail of the journal passes entries whose bytes are not synced in their segments.
    TailIgnoresPins,
    /// Replay skips bytes that the page cache has: after a failed sync, the disk may lack them.
    ReplaySkipsEqualBytes,
    /// A trim moves the log start or the recovery point over bytes that only the journal has.
    TrimByDurableEnd,
    /// A start ends the journal without a sync of what it has replayed.
    JournalEndedBeforeSync,
    /// A journal that is kept for a log that could not be written counts for all logs: the next start replays old entries
    /// over their new records.
    KeptJournalCountsForAll,
    /// A failed sync of the journal is retried, and records count as durable that never reached the disk.
    FailedCommitRepeated,
    /// A damaged journal is ended before the record of the last incarnation is removed: a crash in between hides the loss.
    JournalEndedBeforeDoubt,
    /// A start ends the journal, after which recovery cuts the log, before it marks the log as incomplete: a crash in between
    /// hides the loss.
    CutBeforeMarker,
    /// A start keeps no copy of the marker of an orderly close: if it is killed, the next one takes an older log for complete.
    CloseForgotten,
    /// The file `restart` lacks the producers: a crash leaves a resumed log without them.
    RestartLacksProducers,
    /// A shared checkpoint passes the start of an epoch that neither it nor the epoch file has.
    SharedCheckpointLacksEpochs,
    /// A log is created while the shared file has a checkpoint of its predecessor: after a crash it counts as damaged.
    NewLogInheritsCheckpoint,
    /// A round takes the report of a failed write from the kernel and drops it: the sync succeeds without the bytes.
    RoundDropsError,
}
