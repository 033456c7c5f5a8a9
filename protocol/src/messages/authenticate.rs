//! Authenticate: one step of a login with SASL.

use crate::codec::wire_struct;
use crate::masked::Masked;

wire_struct! {
    /// The next message of the client.
    pub struct AuthenticateRequest {
        /// `SCRAM-SHA-256`, `SCRAM-SHA-512`, `PLAIN` or `OAUTHBEARER`; the same in all steps of a login.
        pub mechanism: String;
        /// The message, as the mechanism defines it.
        pub bytes: Masked;
    }
}

wire_struct! {
    /// The next message of the broker.
    pub struct AuthenticateResponse {
        /// The message, as the mechanism defines it.
        pub bytes: Masked;
        /// Whether the client has logged in.
        pub done: bool;
        /// The time within which the client has to log in again; none: the login does not expire.
        pub expires_in_ms: Option<u64>;
    }
}
