//! Keeps text that clients or files have chosen from controlling a terminal.

use std::fmt::Write as _;

/// Whether a character can move the cursor, begin a line or an escape sequence, or reorder the text around it.
pub fn is_unprintable(c: char) -> bool {
    // The separators of lines and paragraphs, and Unicode's `Bidi_Control`.
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text as a part of one line: unprintable characters become U+FFFD.
pub fn printable(text: &str) -> String {
    text.replace(is_unprintable, "\u{fffd}")
}

/// Like [`printable`], but line feeds and tabs stay.
pub fn printable_lines(text: &str) -> String {
    let is_replaced = |c: char| is_unprintable(c) && c != '\n' && c != '\t';
    text.replace(is_replaced, "\u{fffd}")
}

/// The text with `\uXXXX` for unprintable characters. One line of JSON keeps its value, because it has them only in strings.
pub fn escaped(text: &str) -> String {
    escape_if(text, is_unprintable)
}

/// Like [`escaped`], but line feeds stay, as indented JSON needs.
pub fn escaped_lines(text: &str) -> String {
    escape_if(text, |c| is_unprintable(c) && c != '\n')
}

fn escape_if(text: &str, is_escaped: impl Fn(char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_escaped(c) {
            // Writing to a string does not fail.
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    out
}

/// Like [`printable`], for a message. Errors of other crates may have several lines, which are joined.
pub(crate) fn one_line(text: &str) -> String {
    if !text.contains(['\n', '\r']) {
        return printable(text);
    }
    let lines = text.split(['\n', '\r']).map(str::trim);
    let lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
    printable(&lines.join("; "))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const UNPRINTABLE: &str = "\0\x07\x08\x0b\r\x1b\x7f\u{85}\u{9b}\u{61c}\u{200f}\u{2028}\u{202a}\u{202e}\u{2066}\u{2069}";

    #[test]
    fn control_characters_are_replaced_and_ordinary_unicode_is_kept() {
        let replaced = "\u{fffd}".repeat(UNPRINTABLE.chars().count());
        assert_eq!(printable(UNPRINTABLE), replaced);
        assert_eq!(printable_lines(UNPRINTABLE), replaced);
        assert_eq!(printable("a\tb\n"), "a\u{fffd}b\u{fffd}");
        assert_eq!(printable_lines("a\tb\n"), "a\tb\n");
        let ordinary = "Müller 注文 \u{5e9}\u{5dc} 👩\u{200d}💻 C:\\new";
        assert_eq!(printable(ordinary), ordinary);
        assert_eq!(escaped(ordinary), ordinary);
    }

    #[test]
    fn json_escaped_for_the_terminal_parses_to_the_same_value() {
        let value = json!({ UNPRINTABLE: [format!("\\{UNPRINTABLE}\n\t\"ä")] });
        let indented = escaped_lines(&format!("{value:#}"));
        for text in [escaped(&value.to_string()), indented] {
            assert_eq!(printable_lines(&text), text);
            assert_eq!(text.parse::<Value>().unwrap(), value);
        }
    }
}
