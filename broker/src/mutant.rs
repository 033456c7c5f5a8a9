//! Rules of the broker that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// Messages of other quorum nodes reach openraft without validation, and invalid ones stop it.
    PeersBelieved,
    /// A closed broker serves clients that have not logged in.
    LoginNotRequired,
    /// A connection outlives the password or the token with which it has logged in.
    LoginNeverEnds,
    /// An address may guess passwords as fast as it can connect.
    GuessesNotLimited,
    /// A compacted topic accepts records without a key, which stay for ever.
    KeylessAccepted,
    /// A connection that says Hello as one broker may send requests in the name of another. A
    /// client's fetch can then commit records in the name of a follower.
    SenderNotChecked,
    /// A node gets a vote because it claims to be ready. Two nodes that do not exist then make the
    /// quorum unavailable permanently.
    VotesForTheAsking,
    /// A batch of a Kafka client is appended although the one before was refused, which the client then reports as delivered.
    RefusedBatchOvertaken,
    /// A client of a closed cluster is taken for a broker because its Hello says so.
    BrokerByItsWord,
    /// The certificate of one node is good for every node id.
    NodeNameNotChecked,
    /// A node that was removed from the cluster still speaks as a broker.
    RemovedNodeHeard,
    /// A connection outlives the end or the revocation of its certificate.
    CertificateCheckedOnce,
}
