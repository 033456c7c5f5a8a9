//! Rules of the quorum that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// Messages of other quorum nodes reach openraft without validation, and invalid ones stop it.
    PeersBelieved,
    /// The leader of a copied cluster is followed as soon as the original elects the same node in the same term.
    ImpostorForgotten,
    /// A leader that is cut off confirms its leadership by responses from before the question.
    EarlierRoundConfirms,
    /// A node gets a vote because it claims to be ready. Two nodes that do not exist then make the
    /// quorum unavailable permanently.
    VotesForTheAsking,
    /// The response to a part of the entries counts for all of them, so an entry is committed without a majority.
    UnsentEntriesAcknowledged,
    /// A voter that may have lost entries counts like any other, so a majority elects a log without a committed entry.
    UnprovenVoterCounts,
    /// A candidate that was held up wins by the vote of a node that has lost committed entries in the meantime.
    OldCanvassCounts,
    /// An unproven voter waits only briefly although its supporter was fenced, so the two elect a log without a committed entry.
    FencedVoterIsWitness,
    /// A node that has lost its log votes for a candidate that lacks entries which the node had acknowledged.
    FloorIgnored,
    /// An unfit leader does not stand aside, so a controller that nobody can call is never replaced.
    UnfitLeaderGoesOn,
    /// A leader without a majority goes on sending heartbeats, so the voters that it reaches elect nobody else.
    CutOffLeaderGoesOn,
    /// A former leader goes on sending to a voter that has missed the election, so that voter supports no candidate.
    FormerLeaderGoesOn,
    /// A voter that alone has the entry of its own removal neither stands nor votes, so there is no leader.
    OutgoingVoterRefuses,
    /// Such a voter elects a log of a later term that lacks the committed joint configuration.
    JointEntryAssumed,
    /// The only voter that can win stays a term behind the candidates that it rejects.
    RejectedTermIgnored,
}
