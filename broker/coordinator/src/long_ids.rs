//! The length of group ids and transactional ids, and what a long one costs its coordinator.

use highwater_protocol::limits::{
    LONG_ID_BYTES_MAX, TRANSACTIONAL_ID_BYTES_MAX as SHORT_BYTES_MAX,
};

/// Checks the length of an id.
///
/// # Errors
/// The message for the client.
pub(crate) fn check(what: &str, id: &str) -> Result<(), String> {
    match id.len() {
        0 => Err(format!("the {what} must not be empty")),
        length if length > LONG_ID_BYTES_MAX => Err(format!(
            "the {what} has {length} bytes; the limit is {LONG_ID_BYTES_MAX}"
        )),
        _ => Ok(()),
    }
}

/// How often an id counts towards the number of ids of a coordinator, so that this number bounds their memory.
#[must_use]
pub fn weight(id: &str) -> usize {
    id.len().div_ceil(SHORT_BYTES_MAX).max(1)
}
