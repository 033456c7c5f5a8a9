//! Turns the JSON of a key or a value into its bytes.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use memchr::memchr2;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

static BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Format {
    Json,
    Binary,
    String,
}

/// Decodes one field of many records, and uses the same buffer for all of them.
pub(super) struct Field {
    /// Equal keys must have equal bytes, however a library escapes their characters: the bytes choose the partition.
    unifies_escapes: bool,
    buffer: Vec<u8>,
}

impl Field {
    pub(super) const fn for_keys() -> Self {
        Self {
            unifies_escapes: true,
            buffer: Vec::new(),
        }
    }

    pub(super) const fn for_values() -> Self {
        Self {
            unifies_escapes: false,
            buffer: Vec::new(),
        }
    }

    /// An error completes a sentence that begins with the name of the field.
    pub(super) fn decode<'a>(
        &'a mut self,
        format: Format,
        json: Option<&'a RawValue>,
    ) -> Result<Option<&'a [u8]>, &'static str> {
        let Some(json) = json.map(RawValue::get) else {
            return Ok(None);
        };
        self.buffer.clear();
        match format {
            Format::Json => return self.compact(json).map(Some),
            Format::Binary => self
                .decode_base64(json)
                .ok_or("must be a string in base64")?,
            Format::String => self.buffer = unquote(json).ok_or("must be a string")?.into_bytes(),
        }
        Ok(Some(self.buffer.as_slice()))
    }

    fn decode_base64(&mut self, json: &str) -> Option<()> {
        let text = json.strip_prefix('"')?.strip_suffix('"')?;
        if BASE64.decode_vec(text, &mut self.buffer).is_ok() {
            return Some(());
        }
        // Some libraries escape `/`, `+` or `=`.
        self.buffer.clear();
        BASE64.decode_vec(unquote(json)?, &mut self.buffer).ok()
    }

    /// Valid JSON without the white space between its tokens. Copies nothing if there is none.
    fn compact<'a>(&'a mut self, json: &'a str) -> Result<&'a [u8], &'static str> {
        let bytes = json.as_bytes();
        let (mut copied, mut at) = (0, 0);
        while let Some(byte) = bytes.get(at) {
            let start = at;
            at += 1;
            if byte.is_ascii_whitespace() {
                self.buffer.extend_from_slice(&bytes[copied..start]);
                copied = at;
            } else if *byte == b'"' {
                at = end_of_string(bytes, at);
                if self.unifies_escapes && json[start..at].contains('\\') {
                    let invalid = "has a string that is not valid Unicode";
                    let text = unquote(&json[start..at]).ok_or(invalid)?;
                    self.buffer.extend_from_slice(&bytes[copied..start]);
                    serde_json::to_writer(&mut self.buffer, &text).map_err(|_| invalid)?;
                    copied = at;
                }
            }
        }
        if copied == 0 {
            return Ok(bytes);
        }
        self.buffer.extend_from_slice(&bytes[copied..]);
        Ok(self.buffer.as_slice())
    }
}

fn unquote(json: &str) -> Option<String> {
    serde_json::from_str(json).ok()
}

/// The position after the closing quote of the string whose content begins at `at`.
fn end_of_string(json: &[u8], mut at: usize) -> usize {
    while let Some(found) = json.get(at..).and_then(|rest| memchr2(b'"', b'\\', rest)) {
        at += found;
        if json[at] == b'"' {
            return at + 1;
        }
        at += 2;
    }
    json.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(mut field: Field, format: Format, json: &str) -> Result<Vec<u8>, &'static str> {
        let json = serde_json::from_str(json).unwrap();
        let bytes = field.decode(format, json)?;
        Ok(bytes.unwrap().to_vec())
    }

    #[test]
    fn a_json_value_loses_only_the_white_space_between_its_tokens() {
        let sent = "{ \"z\" :\t[1.10, 12345678901234567890123],\r\n\"a b\\\\\": \"\\\" \\u00e9\" }";
        let stored = br#"{"z":[1.10,12345678901234567890123],"a b\\":"\" \u00e9"}"#;
        assert_eq!(
            decoded(Field::for_values(), Format::Json, sent).unwrap(),
            stored
        );
    }

    #[test]
    fn spellings_of_one_json_key_give_the_same_bytes() {
        for sent in [r#"{"id":"é/"}"#, r#"{ "\u0069d": "\u00e9\/" }"#] {
            let key = decoded(Field::for_keys(), Format::Json, sent).unwrap();
            assert_eq!(key, r#"{"id":"é/"}"#.as_bytes());
        }
        assert!(decoded(Field::for_keys(), Format::Json, r#""\ud800""#).is_err());
    }

    #[test]
    fn base64_may_have_escapes_and_may_lack_its_padding() {
        let binary = |json| decoded(Field::for_values(), Format::Binary, json);
        for sent in [r#""/w==""#, r#""/w""#, r#""\/w\u003d\u003d""#] {
            assert_eq!(binary(sent), Ok(vec![255]), "{sent}");
        }
        for sent in ["1234", "{}", r#""a b""#] {
            assert!(binary(sent).is_err(), "{sent}");
        }
    }
}
