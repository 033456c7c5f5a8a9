//! Rules about brokers that are half alive, which unit tests can break on purpose ([`highwater_protocol::mutants`]). The rules
//! whose breach the simulation must notice are in [`crate::mutant`].

highwater_protocol::mutants! {
    /// A replaced leader whose verdicts do not reach the controller stays in the ISR.
    FormerLeaderStaysUnseen,
    /// A leader without a team stays if the replicas with a better one are only in the ELR.
    NoWayForEligibleReplicas,
    /// A leadership returns to its preferred broker although that one has no sound team.
    BalancerIgnoresTeams,
    /// A leader is replaced before the verdicts about a fault have settled.
    FirstVerdictMovesLeaders,
    /// A new controller replaces a leader with a broker from which it has had no heartbeat.
    UnheardBrokerLeads,
    /// A broker that has just come back loses leaderships and places in ISRs for the verdicts on its absence.
    AbsenceCountsAfterReturn,
    /// A replica loses its place in the ISR, or its leadership, in favour of brokers whose heartbeats are overdue.
    SilentBrokerIsSound,
    /// A broker that shuts down leaves its ISRs to brokers that were last heard before the shutdown began.
    ShutdownTrustsOldHeartbeats,
    /// An empty disk replaces a volume that only failed to mount, and has the last copy of a record.
    ReplacesLastCopy,
    /// A second broker that has a node's id by mistake replaces that node while it restarts.
    ReplacesFromAnywhere,
    /// A broker gets a lease during the decision that fences it.
    DeputyAnswersSuspect,
    /// A heartbeat that is answered during a decision renews the lease, but not the session.
    DeputyRenewsNoSession,
    /// A broker that reaches no majority goes on asking for vouches.
    CutOffBrokerPings,
    /// A broker that cannot call a working controller goes on asking for vouches.
    ShutOutBrokerPings,
    /// A broker that was behind or cut off guides clients before it has published what it missed.
    OldPositionGuidesClients,
    /// Probes have no padding, so they pass a link that loses large packets.
    ProbesAreSmall,
    /// A link counts as slow although the calls in its other direction are quick.
    BusyBrokerIsAccused,
    /// A disk counts as slow although it is only full of its broker's own work.
    BusyDiskIsAccused,
    /// A broker with a slow disk excuses the silence of one broker although another one cannot call it.
    SlowDiskHidesCut,
    /// A part that is down recovers without an answer when the other parts fall silent too.
    SilenceIsRecovery,
    /// A slow part is said to work again although it has stalled lately.
    StallingPartRecovers,
    /// A part that fails again soon is held no longer than the first time, so one that flaps keeps interrupting its partitions.
    RelapseIsForgiven,
    /// A log is elected for its better team although it has forgotten a deletion of records.
    TeamOutranksDeletion,
    /// New records count against the rate at which a replica catches up.
    GrowthEarnsNoCredit,
    /// A replica stays throttled although the high watermark waits for it.
    AwaitedReplicaThrottled,
}
