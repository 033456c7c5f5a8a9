//! Rules of groups that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A partition that moves between two members in one decision loses its owner.
    OwnerLostWhenReassigned,
    /// A heartbeat that waits for its response releases partitions that were revoked after it had arrived.
    HeldReportReleases,
    /// A member gets another assignment without being told.
    AdvancedUnheard,
    /// A commit that arrives after a later one of the same member counts, and moves the offset back.
    LateCommitCounts,
}
