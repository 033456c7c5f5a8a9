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
    /// A follower accepts the high watermark of a leader although their logs diverge.
    WatermarkBeforeDivergence,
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
    /// Of the eligible replicas, the longest log leads although it contains no other.
    ElectedByLength,
    /// An eligible replica leads at once, without waiting for another log to compare with.
    CandidateLeadsUnseen,
    /// A broker that has failed leaves the ISR without waiting for others that are overdue.
    FailedLeaveOneByOne,
    /// A late registration of a dead process replaces that of the running process.
    LateRegistrationCounts,
    /// A leader applies new topic settings before the in-sync replicas that were decided with them.
    SettingsBeforeIsr,
    /// A topic that becomes `synced` counts as synced at once, although earlier records were acknowledged
    /// from memory.
    SyncedAtOnce,
    /// A broker on a restored data directory stays eligible in `synced` topics.
    RestoredStaysEligible,
    /// The controller renews the lease of a broker while it makes the fencing of that broker durable.
    AnsweredWhileFencing,
    /// A late report of a death fences the incarnation that has registered since.
    DeathOfAnyIncarnation,
    /// A late heartbeat unfences an incarnation whose death was reported.
    DeadUnfenced,
    /// A topic whose partitions were all moved to more replicas keeps its stored replication factor.
    RaisedFactorForgotten,
    /// A move to fewer replicas leaves the replication factor as it is, so healing adds them again.
    LoweredFactorForgotten,
    /// A partition with more replicas than its topic's factor forgets those of a removed node.
    ExtraReplicaForgotten,
    /// A move takes the leadership from a running broker and removes it from the ISR in one change: it answers clients from
    /// an outdated log while its successor commits.
    MoveDropsFormerLeader,
    /// A broker that shuts down leaves the ISRs before it has given up its leaderships.
    ShutdownDropsFormerLeader,
    /// A leader has an in-sync replica removed that has not fetched in its epoch, while that replica may still have a lease.
    UnheardReplicaDropped,
    /// A follower joins the ISR with records that the leader has deleted: they come back if it is elected.
    JoinsWithDeletedRecords,
    /// A deletion of records is acknowledged while eligible replicas, which do not fetch, still have them.
    TrimmedWithoutEligible,
    /// A balance plan that is empty for lack of room passes for a balanced cluster.
    NoRoomIsBalanced,
    /// A broker stamps by its own wall clock, however far that is from the cluster's time.
    StampsByOwnClock,
    /// A broker deletes and releases by its own wall clock.
    ExpiresByOwnClock,
    /// A node that shuts down is removed before its session ends, although it has replicas and may still lead them.
    RemovedWhileItServes,
    /// A voter that shuts down helps to commit its own removal, although the other voters are no majority.
    NeededVoterRemoved,
    /// A broker that no other vouches for keeps its lease until its session ends.
    LeaseOutlastsVouch,
    /// A witness vouches for a broker that it has given up.
    VouchedAfterGivingUp,
    /// A broker is fenced early although a heartbeat has renewed its lease since the witnesses were asked.
    HeartbeatAfterQuestionIgnored,
    /// A broker is fenced early although only some witnesses have given it up.
    OneWitnessSuffices,
    /// One vouch holds a lease in a cluster of any size, although the controller does not ask every witness.
    OneVouchSuffices,
    /// A broker vouches for others after its own session has ended.
    VouchWithoutSession,
    /// A broker is fenced early although a broker that has just stopped being a witness may have vouched for it.
    FormerWitnessForgotten,
    /// A broker that was fenced early is disregarded after the failover timeout, although it may vouch for a session.
    EarlyFencedForgotten,
    /// The answer of a witness counts for its next incarnation, which knows nothing of it.
    WitnessEpochIgnored,
    /// A witness gives up a broker that has never pinged it, and whose lease may need no vouch.
    UnheardGivenUp,
    /// A broker is introduced to a witness that it does not know, although it then needs fewer vouches than assumed.
    IntroducedToNewcomer,
    /// An early fencing ends the session, so a copy of the broker's directory takes the place of the running broker.
    EarlyFencingEndsSession,
    /// A witness counts the time in which it stood still itself as the silence of others.
    OwnPauseCounts,
    /// A former leader may move the pointer to the tier.
    TierCommitUnfenced,
    /// A follower whose link or disk is slow or down stays in the ISR until it has lagged for too long.
    TroubledFollowerStays,
    /// A leader without a team keeps its partition, although another replica has one.
    LeaderWithoutTeamStays,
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
