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
}
