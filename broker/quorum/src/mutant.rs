//! Rules of the quorum that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A leader that is cut off confirms its leadership by responses from before the question.
    EarlierRoundConfirms,
    /// A voter that may have lost entries counts like any other, so a majority elects a log without a committed entry.
    UnprovenVoterCounts,
    /// An unfit leader does not stand aside, so a controller that nobody can call is never replaced.
    UnfitLeaderGoesOn,
    /// A leader without a majority goes on sending heartbeats, so the voters that it reaches elect nobody else.
    CutOffLeaderGoesOn,
}
