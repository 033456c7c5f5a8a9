//! The addresses of pages, and names in them.

use std::fmt::Write as _;

use highwater_client::NodeId;

pub(crate) fn topic(name: &str) -> String {
    format!("/topics/{}", segment(name))
}

pub(crate) fn group(name: &str) -> String {
    format!("/groups/{}", segment(name))
}

pub(crate) fn queue(name: &str) -> String {
    format!("/queues/{}", segment(name))
}

pub(crate) fn subject(name: &str) -> String {
    format!("/schemas/{}", segment(name))
}

pub(crate) fn broker(node: NodeId) -> String {
    format!("/brokers/{node}")
}

/// A path with a query; fields without a value are left out.
pub(crate) fn with(path: &str, fields: &[(&str, &str)]) -> String {
    let mut address = path.to_owned();
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        let separator = if address.contains('?') { '&' } else { '?' };
        let _ = write!(address, "{separator}{}={}", encode(name), encode(value));
    }
    address
}

/// Percent-encodes everything but letters, digits and `-._`.
pub(crate) fn encode(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'-' | b'.' | b'_' => encoded.push(byte.into()),
            _ if byte.is_ascii_alphanumeric() => encoded.push(byte.into()),
            _ => drop(write!(encoded, "%{byte:02X}")),
        }
    }
    encoded
}

/// Browsers resolve the segments `.` and `..` even if they are encoded, and a group may have such a name.
fn segment(name: &str) -> String {
    match name {
        "" | "." | ".." => format!("~{name}"),
        _ => encode(name),
    }
}

/// The name in a segment of a path; `None` if it is not UTF-8.
pub(crate) fn name_of(segment: &str) -> Option<String> {
    match segment.strip_prefix('~') {
        Some(name @ ("" | "." | "..")) => Some(name.to_owned()),
        _ => decode(segment.as_bytes(), b'+'),
    }
}

/// Decodes percent signs, and replaces `+` by `plus`. `None` if the result is not UTF-8.
pub(crate) fn decode(mut text: &[u8], plus: u8) -> Option<String> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut decoded = Vec::with_capacity(text.len());
    while let [first, rest @ ..] = text {
        text = rest;
        if let (b'%', [high, low, rest @ ..]) = (first, rest)
            && let Some((high, low)) = digit(*high).zip(digit(*low))
        {
            decoded.push((high * 16 + low) as u8);
            text = rest;
        } else {
            decoded.push(if *first == b'+' { plus } else { *first });
        }
    }
    String::from_utf8(decoded).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn names_with_special_characters_round_trip_through_url_path_encoding(name in "[.~%+/?#a ä]{0,4}") {
            let segment = segment(&name);
            prop_assert!(!segment.contains(['/', '?', '#']) && !matches!(&*segment, "" | "." | ".."));
            prop_assert_eq!(name_of(&segment), Some(name));
        }
    }
}
