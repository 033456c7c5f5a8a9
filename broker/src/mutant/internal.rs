//! The broker's mutants that are not part of its API. They are public only for `tests/mutants`.

highwater_protocol::mutants! {
    /// A client continues, replaces or closes the share session of another principal.
    ShareSessionsShared,
    /// A schema id is refused by a list of versions that is older than the request.
    NewSchemaRefused,
    /// The right to read the settings is enough to change the log level.
    ReaderChangesLogLevel,
    /// A connection goes on with its next request while the schemas of a batch are checked.
    ValidatedBatchOvertaken,
}
