//! The key and the start of the value, by which people recognize a job in a list.

use highwater_registry::{Decoder, Listed, Part, Registry};
use serde_json::Value;

use crate::connect::Session;
use crate::escape::escape;
use crate::log::insert_bytes;
use crate::output::note;

/// The most characters of a value in a table.
const CELL_CHARS: usize = 40;

/// The same for a key. A binary UUID fits even if all of its bytes are escaped.
const KEY_CHARS: usize = 64;

/// Shows parts with a schema as JSON. Unless that `is_requested`, keys stay as `--key` takes them, and scripts get the bytes.
pub(super) async fn decode(rows: Vec<Listed<'_>>, is_requested: bool, session: &Session) {
    if session.json && !is_requested {
        return;
    }
    let parts: &[Part] = if is_requested {
        &[Part::Key, Part::Value]
    } else {
        &[Part::Value]
    };
    let mut decoder = Decoder::new(Registry::of(session.client()));
    let failure = decoder.decode_listed(session.client(), rows, parts).await;
    if let Some(why) = failure.filter(|_| is_requested) {
        note(format_args!(
            "warning: some keys or values are not decoded: {why}"
        ));
    }
}

pub(super) fn cell(bytes: Option<&[u8]>) -> String {
    cut(&String::from_utf8_lossy(bytes.unwrap_or(b"-")), CELL_CHARS)
}

/// A key as `--key` takes it.
pub(super) fn key_cell(key: Option<&[u8]>) -> String {
    cut(&escape(key.unwrap_or(b"-")), KEY_CHARS)
}

fn cut(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Adds the fields `key` and `value_start` to an object.
pub(super) fn add_to(mut object: Value, key: Option<&[u8]>, value_start: Option<&[u8]>) -> Value {
    if let Value::Object(fields) = &mut object {
        insert_bytes(fields, "key", key);
        insert_bytes(fields, "value_start", value_start);
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_key_of_sixteen_bytes_is_shown_whole() {
        assert_eq!(key_cell(Some(&[0xff; 16])), r"\xff".repeat(16));
        assert_eq!(key_cell(Some(&[0xff; 17])), r"\xff".repeat(16) + "…");
    }

    #[test]
    fn a_long_cell_is_cut_between_characters() {
        let longest = "ä".repeat(CELL_CHARS);
        assert_eq!(cell(Some(longest.as_bytes())), longest);
        let longer = format!("{longest}ä");
        assert_eq!(cell(Some(longer.as_bytes())), format!("{longest}…"));
        assert_eq!(cell(None), "-");
    }
}
