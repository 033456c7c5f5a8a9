//! The frame with which a broker tells a client that a quota holds its requests back.
//!
//! The broker reads nothing from such a connection, so the client could not tell it from a broker that hangs. A notice is a
//! successful response with the correlation id 0. Its body is a `u32`: the hold lasts for at least so many more milliseconds,
//! unless the quota changes.

use std::time::Duration;

use bytes::Bytes;

use crate::codec::{ApiVersion, DecodeError, Decoder};
use crate::frame::{decode_body, encode_response};
use crate::ids::CorrelationId;

/// Only a client whose `client_version` in Hello ends with this gets notices. Hello cannot get a field for that, because it
/// is sent before any version is agreed.
pub const WANTED: &str = "+hold-notices";

const VERSION: ApiVersion = ApiVersion(1);

/// A notice as a frame: slices to write in order.
#[must_use]
pub fn encode(hold: Duration) -> Vec<Bytes> {
    let millis = u32::try_from(hold.as_micros().div_ceil(1000)).unwrap_or(u32::MAX);
    encode_response(&millis, VERSION, CorrelationId::ZERO)
}

/// The time in the body of a notice.
///
/// # Errors
/// [`DecodeError`] if the body is something else.
pub fn decode(body: Decoder) -> Result<Duration, DecodeError> {
    let millis: u32 = decode_body(body, VERSION)?;
    Ok(Duration::from_millis(millis.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_has_no_correlation_id_and_rounds_its_time_up() {
        let frame = Bytes::from(encode(Duration::from_micros(257_001)).concat());
        assert_eq!(frame[..], [0, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2]);
        let hold = decode(Decoder::new(frame.slice(10..))).unwrap();
        assert_eq!(hold, Duration::from_millis(258));
        assert!(decode(Decoder::new(frame.slice(11..))).is_err());
    }
}
