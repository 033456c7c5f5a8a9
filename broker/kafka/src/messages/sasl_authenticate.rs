//! One step of a login.

use bytes::Bytes;

use crate::codec::message;

message! {
    SaslAuthenticateRequest {
        auth_bytes: Bytes;
    }

    SaslAuthenticateResponse {
        error_code: i16;
        error_message: Option<String>;
        auth_bytes: Bytes;
        session_lifetime_ms: i64 [1..];
    }
}
