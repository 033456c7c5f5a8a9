//! Rules of the hosts of coordinators that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// A coordinator answers a change as soon as it is appended.
    RespondedBeforeWatermark,
    /// A coordinator answers requests that only read at once, from a map with changes that are not committed.
    ReadNotParked,
    /// The marker of a transaction of version 1 is written after its repetition has arrived.
    OvertakenMarkerWritten,
}
