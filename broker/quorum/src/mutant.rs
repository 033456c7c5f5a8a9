//! Rules of the quorum that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A leader that is cut off confirms its leadership by responses from before the question.
    EarlierRoundConfirms,
    /// A voter that may have lost entries counts like any other, so a majority elects a log without a committed entry.
    UnprovenVoterCounts,
    /// A candidate that was held up wins by the vote of a node that has lost committed entries in the meantime.
    OldCanvassCounts,
    /// A node that has lost its log votes for a candidate that lacks entries which the node had acknowledged.
    FloorIgnored,
    /// An unfit leader does not stand aside, so a controller that nobody can call is never replaced.
    UnfitLeaderGoesOn,
    /// A leader without a majority goes on sending heartbeats, so the voters that it reaches elect nobody else.
    CutOffLeaderGoesOn,
    /// A voter that alone has the entry of its own removal neither stands nor votes, so there is no leader.
    OutgoingVoterRefuses,
    /// The only voter that can win stays a term behind the candidates that it rejects.
    RejectedTermIgnored,
}
