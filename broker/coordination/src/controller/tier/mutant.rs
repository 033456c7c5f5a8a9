//! Rules for pointers that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A round is committed although the one before it was not.
    RoundSkipped,
    /// A manifest that lacks stored records is committed.
    StoredEndGoesBack,
    /// A round brings back the records that were deleted while it ran.
    RoundUndoesTrim,
    /// A setting turns tiering off although records may be only in the store.
    SettingDropsRecords,
    /// A round is committed for a topic that is no longer tiered.
    CommitAfterDrop,
    /// Logs that contradict the store are continued.
    OverrideKeepsLogs,
    /// A copy is given up before the log was filled from it.
    DroppedDuringRecovery,
}
