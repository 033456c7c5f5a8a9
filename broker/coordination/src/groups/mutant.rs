//! Rules of groups that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A partition that moves between two members in one decision loses its owner.
    OwnerLostWhenReassigned,
    /// A heartbeat that waits for its response releases partitions that were revoked after it had arrived.
    HeldReportReleases,
    /// A member gets another assignment without being told.
    AdvancedUnheard,
    /// A heartbeat that arrives after a later one counts.
    LateHeartbeatCounts,
    /// The assignments of the last generation count as those of the present one.
    OldAssignmentIsStable,
    /// Offsets of a producer's next transaction replace those that a marker is about to commit.
    PendingOffsetReplaced,
    /// A commit that arrives after a later one of the same member counts, and moves the offset back.
    LateCommitCounts,
    /// A commit that may only advance offsets moves them back.
    AdvanceRewinds,
    /// A commit in a transaction counts although the marker of its transaction has arrived: nothing ends it.
    CommitAfterMarker,
    /// The end of a transaction undoes a later commit.
    EarlierOffsetReturns,
    /// A marker that finds no pending offsets is acknowledged without a write, also by a former coordinator that lacks them.
    EmptyMarkerNotWritten,
    /// A Kafka consumer with the current epoch gets `StaleMemberEpoch`, and retries its commit indefinitely.
    PresentEpochIsStale,
    /// A classic member whose subscription cannot be read counts as reading nothing, so its offsets can be deleted.
    UnreadableSubscriptionIgnored,
    /// An upgrade frees the partitions that a cooperative member is still giving up.
    UpgradeFreesRevoked,
    /// A classic member of a consumer group counts as owning nothing when it joins again, although it is cooperative.
    ClassicReportIgnored,
    /// A classic member of a consumer group commits for partitions that it does not own.
    ClassicCommitUnchecked,
    /// A group is downgraded while its members are still exchanging partitions.
    DowngradeBeforeStable,
    /// A coordinator with outdated metadata forgets that a classic member has partitions which it does not know.
    UnknownPartitionsAreFree,
    /// The time for which the cluster was switched off counts towards the expiry of offsets.
    DowntimeExpiresOffsets,
    /// Any number of groups without members and offsets stay, and take the room of others.
    EmptyGroupsUnbounded,
}
