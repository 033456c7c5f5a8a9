//! Chooses the mechanism of a login. After version 0 its messages follow as frames without a header.

use crate::codec::message;

message! {
    SaslHandshakeRequest {
        mechanism: String;
    }

    SaslHandshakeResponse {
        error_code: i16;
        mechanisms: Vec<String>;
    }
}
