//! Rules of replicas that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// The retry of a batch is acknowledged as soon as the leader has it, although the first attempt is not
    /// committed and may still be lost.
    DuplicateNotAwaited,
    /// An append still waits for its acknowledgement after an epoch that its leader has not seen.
    AckAcrossOtherLeader,
    /// An epoch that commits older records is forgotten at a restart, so an unclean election may prefer a log that lacks them.
    DecidingEpochNotKept,
    /// A former leader also acknowledges appends that it had not committed.
    FormerLeaderAcknowledgesAll,
    /// At a start, the directory of a partition that the metadata does not mention is deleted: lost metadata
    /// takes the data along.
    StrayDeleted,
    /// A log keeps the settings with which it was opened: changes that were made while its broker was down
    /// never reach it.
    SettingsOfLastLife,
    /// The text that a Kafka client gave a setting outlasts a native change of the setting.
    KafkaTextKept,
    /// A topic with `protected=records` accepts settings that keep less.
    ProtectedTopicKeepsLess,
    /// A full disk during a change of leaders counts as damage: a replica that lacks nothing is taken
    /// offline.
    FullDiskIsDamage,
    /// A log that is missing at a start is taken for one that has never existed: an empty log passes for one that
    /// has every committed record.
    MissingLogIsNew,
    /// Within a fetch session, a leader overlooks that a partition has grown since the last fetch.
    GrowthNotFetched,
    /// Within a fetch session, a follower does not report that it has appended the records of an answer.
    ProgressNotFetched,
    /// Within a fetch session, a follower does not repeat a report that the leader did not get.
    LostReportForgotten,
    /// Within a fetch session, a fetch cancels the reports that are due, and does not have their partitions.
    DueReportDropped,
    /// A fetch session keeps a partition that the follower no longer fetches there, so its fetches still count for it.
    LeaverNotForgotten,
    /// A coordinator appends a decision in another leader epoch than the one in which it loaded its map.
    DecisionInAnyEpoch,
    /// A coordinator answers a change as soon as it is appended.
    AnsweredBeforeWatermark,
    /// A coordinator answers requests that only read at once, from a map with changes that are not committed.
    ReadNotParked,
    /// A coordinator answers without a lease.
    AnsweredWithoutLease,
    /// The records of a decision are appended in a batch each.
    DecisionInParts,
    /// Readers of committed records get those of open transactions.
    OpenTransactionReadable,
    /// The marker of a transaction of version 1 is repeated while the first one may be on its way to a broker without
    /// fences: it can end the next transaction of the producer.
    MarkerRepeatedAtOnce,
    /// The marker of a transaction of version 1 is written after its repetition has arrived.
    OvertakenMarkerWritten,
    /// The marker of a transaction of version 1 is written in a later leader epoch than it names: its repetition may have gone
    /// to another leader in between.
    MarkerInAnyEpoch,
    /// The marker of a transaction of version 1 is written again when its coordinator names the transaction once more, because it
    /// has not heard yet that the partition has the marker: it can end the next transaction of the producer.
    FinishedMarkerRepeated,
    /// A broker accepts markers of a coordinator although it knows a later one: with version 1, they can end the next
    /// transaction of the producer.
    MarkerOfFormerCoordinator,
    /// A replica that was away while tombstones were removed continues its log without them: deleted keys come back.
    StaleLogContinued,
    /// A replica that is being filled takes the records of a second leader for as compacted as those of the first: a value
    /// stays whose tombstone the first has removed.
    FillsMixed,
    /// A replica that was away while compaction removed the marker of a transaction waits for it for ever.
    LostMarkerAwaited,
    /// A follower keeps the producers of records that diverged before the leader's log start.
    TrimHidesDivergence,
    /// A leader whose log is offline answers reads, while the controller gives the partition to another one.
    OfflineLeaderAnswers,
    /// A coordinator counts sessions while its predecessor may still renew them: two members read one partition.
    SessionsCountBesideRival,
    /// A coordinator refuses the changes that wait for their commit when it learns that it has no rival.
    DecidedChangeRefused,
    /// A new replica takes a marker for removed that compaction has not reached: it empties its log again and again.
    LaterMarkerTakenForLost,
    /// A former leader renews its lease while it leads a deleted topic, whose last records it may lack.
    DeletedTopicLed,
    /// A replica that a move adds stays throttled in the ISR until the move is done: acknowledgements wait for the throttle.
    InSyncReplicaThrottled,
    /// A new replica is throttled although its partition takes no writes until it is in sync.
    NeededReplicaThrottled,
    /// A replica that has caught up stays throttled until the metadata has it in the ISR, although its leader waits for it.
    CaughtUpReplicaThrottled,
    /// The durable end of a deleted log counts for the log that has replaced it: unsynced records are acknowledged.
    FormerLogReports,
    /// A replica evicts up to its high watermark, whatever the tier has.
    EvictedBeforeCommit,
    /// A follower evicts before its leader has compared their logs.
    EvictedBeforeAgreement,
    /// A follower resumes without the leader's producers: when it leads, it appends retries again.
    ResumedWithoutProducers,
    /// A follower gives up its records for a store that it has not read.
    ResumedUnverified,
    /// A follower resumes at the end of a tier that is about to be dropped.
    PausedFollowerResumes,
    /// A follower that ends where the leader's local log starts is continued, although it may have diverged before.
    UnconfirmedFollowerContinued,
    /// A follower of a tiered partition that is cut back to its start forgets its producers.
    CutForgetsProducers,
    /// A log that does not continue the tier is led as it is: an offset gets two records.
    TakeOverIgnoresTier,
    /// A replica of a tiered partition applies retention by itself, and deletes records that are not uploaded.
    TieredLogExpiresAlone,
    /// A leader delivers a queue's jobs by settings that may have been changed.
    OldSettingsUsed,
    /// A consumer gets a batch beyond its limits although the answer has records already.
    LaterBatchExceedsLimit,
    /// A follower serves consumers up to its log end.
    FollowerServesLogEnd,
    /// A follower serves consumers although no answer of its leader has confirmed its log.
    FollowerServesBeforeAgreement,
    /// A leader sends a consumer to a follower that has deleted the records, and that sends it back.
    RedirectedBelowFollowerStart,
    /// A broker deletes records by its own defaults, whatever those of the others are.
    OwnSettingsInForce,
}

impl Mutant {
    /// Those that the simulation must notice. Others concern several brokers, too, but need several rare events at once, and
    /// have their own tests:
    ///
    /// - `AnsweredWithoutLease`: a coordinator that is cut off soon has a change that is never committed, and its later answers
    ///   wait for that. So stale ones are too rare.
    /// - `DecisionInAnyEpoch`: a broker must lose the leadership and get it back while it decides.
    /// - `DecisionInParts`: a leader must fail between two parts of one decision that are replicated apart.
    /// - `FinishedMarkerRepeated`: a coordinator must lose its lease between a marker and the response, and get it back while its
    ///   log waits for other replicas.
    /// - `MarkerInAnyEpoch`: a partition must change its leader twice while one marker is on its way.
    /// - `FillsMixed`: two leaders that have compacted to different offsets must fill one replica, one after the other.
    /// - `LostMarkerAwaited`: replicas must have forgotten a silent producer at different times.
    pub const IN_SIMULATION: [Self; 13] = [
        Self::GrowthNotFetched,
        Self::ProgressNotFetched,
        Self::LostReportForgotten,
        Self::AnsweredBeforeWatermark,
        Self::ReadNotParked,
        Self::OpenTransactionReadable,
        Self::MarkerRepeatedAtOnce,
        Self::OvertakenMarkerWritten,
        Self::StaleLogContinued,
        Self::FollowerServesLogEnd,
        Self::FollowerServesBeforeAgreement,
        Self::RedirectedBelowFollowerStart,
        Self::OwnSettingsInForce,
    ];
}
