//! Rules of replication that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// The high watermark waits for the committed in-sync replicas only, not for those of a proposal in
    /// flight.
    CommittedIsrOnly,
    /// A follower joins the ISR as soon as it reaches the high watermark, although the high watermark of a
    /// new leader may be behind the true one, which is at most the start of its epoch.
    JoinsBelowEpochStart,
    /// A follower that has not fetched in this epoch is assumed to hold what the previous epoch required.
    UnseenCounts,
    /// The controller adds a replica to the ISR on the progress of an earlier incarnation.
    BrokerEpochIgnored,
    /// The high watermark moves while fewer replicas are in sync than `min.insync.replicas`.
    CommitsBelowMinimum,
    /// A replica that may have lost records stays eligible.
    LostStaysEligible,
    /// A follower that has not received a record in a leader epoch does not report the last epoch of its log.
    LastEpochForgotten,
    /// A follower whose log diverges from the leader's truncates it at its own high watermark.
    CutAtWatermark,
    /// With `synced`, records in a follower's memory count as written.
    MemoryCountsAsDisk,
    /// The leader gives up a proposal whose outcome is unknown.
    RollBackWhenUnknown,
    /// `min.insync.replicas` changes, but the eligible replicas stay the same.
    MinimumKeepsEligible,
    /// An eligible replica leads at once, without waiting for another log to compare with.
    CandidateLeadsUnseen,
    /// The controller renews the lease of a broker while it makes the fencing of that broker durable.
    RespondedWhileFencing,
    /// A late report of a death fences the incarnation that has registered since.
    DeathOfAnyIncarnation,
    /// A move takes the leadership from a running broker and removes it from the ISR in one change: it answers clients from
    /// an outdated log while its successor commits.
    MoveDropsFormerLeader,
    /// A broker that shuts down leaves the ISRs before it has given up its leaderships.
    ShutdownDropsFormerLeader,
    /// A leader has an in-sync replica removed that has not fetched in its epoch, while that replica may still have a lease.
    UnheardReplicaDropped,
    /// A broker stamps by its own wall clock, however far that is from the cluster's time.
    StampsByOwnClock,
    /// A broker deletes and releases by its own wall clock.
    ExpiresByOwnClock,
    /// A broker to which no other grants a peer lease keeps its lease until its session ends.
    LeaseOutlastsGrant,
    /// A grantor grants a peer lease to a broker that it has given up.
    GrantedAfterGivingUp,
    /// A broker is fenced early although only some grantors have given it up.
    OneGrantorSuffices,
    /// A grantor counts the time in which it stood still itself as the silence of others.
    OwnPauseCounts,
    /// A former leader may move the pointer to the tier.
    TierCommitUnfenced,
    /// A follower whose link or disk is slow or down stays in the ISR until it has lagged for too long.
    TroubledFollowerStays,
    /// A leader without a healthy set keeps its partition, although another replica has one.
    LeaderWithoutHealthySetStays,
    /// The controller takes a leader that it has replaced out of the ISR before that broker knows of it.
    ReplacedLeaderDroppedAtOnce,
    /// A controller that cannot work with a majority goes on leading the quorum.
    UnfitControllerStays,
    /// A broker that gets no metadata goes on with its heartbeats and pings.
    BehindBrokerStays,
    /// A broker that is behind or cut off tells clients the leaders of its outdated metadata.
    LostBrokerGuidesClients,
    /// A link or a disk is trusted as soon as it works again.
    NothingIsHeld,
    /// A link or a disk is accused although all others are as slow.
    SlownessIsNotCompared,
    /// A new partition's replica on a broker that is away counts as in sync.
    AbsentReplicaBeginsInSync,
}
