//! Rules of identity that tests can break on purpose ([`highwater_protocol::mutants`]).

highwater_protocol::mutants! {
    /// Of several common names in a certificate, the last one is the user, whatever the others are.
    LastCommonNameCounts,
}
