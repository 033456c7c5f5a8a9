//! Rules of queues that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A settlement is answered before its write is committed.
    SettledBeforeCommit,
    /// The coordinator accepts the writes of an earlier load.
    LoadDoesNotFence,
    /// The pages of a write with an unknown outcome are not sent again.
    UnconfirmedPageForgotten,
    /// The next record of a key is ready before its predecessor is committed as done.
    KeyFreedEarly,
    /// After a load, a record with a key is ready although a worker may still hold it.
    KeyFreedByLoad,
    /// A dead record is done before its dead letter is committed.
    DoneBeforeDeadLetter,
    /// The state is not cut where an unclean election has cut the log.
    NextSurvivesTruncation,
    /// A verdict on an earlier lease ends the present one.
    LateVerdictCounts,
    /// A record that has crashed workers is delivered with others.
    SuspectNotAlone,
    /// A record that retention or a trim has deleted is not counted as expired.
    ExpiredNotCounted,
    /// A record that compaction has removed is not counted as expired.
    CompactedNotCounted,
    /// An expired record gets no dead letter.
    ExpiredWithoutLetter,
    /// The default retention deletes dead letters that nobody has redriven or discarded.
    LettersNotHeld,
}
