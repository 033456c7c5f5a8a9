//! Rules of replicas that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// Within a fetch session, a leader overlooks that a partition has grown since the last fetch.
    GrowthNotFetched,
    /// Within a fetch session, a follower does not report that it has appended the records of a response.
    ProgressNotFetched,
    /// Within a fetch session, a follower does not repeat a report that the leader did not get.
    LostReportForgotten,
    /// Readers of committed records get those of open transactions.
    OpenTransactionReadable,
    /// A replica that was away while tombstones were removed continues its log without them: deleted keys come back.
    StaleLogContinued,
    /// A replica evicts up to its high watermark, whatever the tier has.
    EvictedBeforeCommit,
    /// A follower resumes without the leader's producers: when it leads, it appends retries again.
    ResumedWithoutProducers,
    /// A log that does not continue the tier is led as it is: an offset gets two records.
    TakeOverIgnoresTier,
    /// A follower serves consumers up to its log end.
    FollowerServesLogEnd,
    /// A follower serves consumers although no response of its leader has confirmed its log.
    FollowerServesBeforeAgreement,
    /// A leader sends a consumer to a follower that has deleted the records, and that sends it back.
    RedirectedBelowFollowerStart,
    /// A broker deletes records by its own defaults, whatever those of the others are.
    OwnSettingsInForce,
}
