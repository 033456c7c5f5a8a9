//! The syntax of `java.util.Properties`, in which Kafka's configuration files are written.

use crate::text::TextError;

/// What the format counts as white space.
const BLANKS: [char; 3] = [' ', '\t', '\u{C}'];

/// One assignment, with its escapes resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Property {
    /// The line on which it starts, from 1.
    pub line: usize,
    /// The name.
    pub key: String,
    /// The value. As in Java, it keeps white space at its end; Kafka trims that.
    pub value: String,
}

/// The assignments of a text from [`decode`](crate::text::decode), in order. A repeated key is returned each
/// time; in Java the last one counts.
///
/// # Errors
/// [`TextError::Invalid`] for a `\u` that is not the escape of a character.
pub fn parse(text: &str) -> Result<Vec<Property>, TextError> {
    let mut properties = Vec::new();
    let mut lines = (1..).zip(text.lines().map(|line| line.trim_start_matches(BLANKS)));
    while let Some((line, mut part)) = lines.next() {
        if part.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = String::new();
        while let Some(start) = continued(part) {
            whole.push_str(start);
            part = lines.next().map_or("", |(_, next)| next);
        }
        whole.push_str(part);
        if whole.is_empty() {
            continue;
        }
        let (key, value) = split(&whole);
        let (Some(key), Some(value)) = (unescape(key), unescape(value)) else {
            let reason = "`\\u` needs four hexadecimal digits that name a character; \
                write a backslash as `\\\\`"
                .to_owned();
            return Err(TextError::Invalid { line, reason });
        };
        properties.push(Property { line, key, value });
    }
    Ok(properties)
}

/// The line without its last backslash, if that continues it on the next line.
fn continued(line: &str) -> Option<&str> {
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    line.strip_suffix('\\')
        .filter(|_| !backslashes.is_multiple_of(2))
}

/// The key ends at the first `=`, `:` or blank that is not escaped.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.char_indices().find(|&(_, c)| {
        let ends_key = !is_escaped && (matches!(c, '=' | ':') || BLANKS.contains(&c));
        is_escaped = !is_escaped && c == '\\';
        ends_key
    });
    let (key, rest) = line.split_at(end.map_or(line.len(), |(at, _)| at));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (key, value.trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Option<String> {
    // `\u` gives code units of UTF-16, two of which can make one character.
    let mut units: Vec<u16> = Vec::new();
    let mut characters = text.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next()? {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\u{C}',
                'u' => {
                    let mut unit = 0;
                    for _ in 0..4 {
                        unit = unit * 16 + characters.next()?.to_digit(16)?;
                    }
                    units.push(u16::try_from(unit).ok()?);
                    continue;
                }
                other => other,
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_value_lines_are_parsed_as_in_java_properties_files() {
        for (text, key, value) in [
            ("a=b", "a", "b"),
            (" \ta = b \n", "a", "b "),
            ("a:b", "a", "b"),
            ("a b c", "a", "b c"),
            ("a", "a", ""),
            ("a==b:c # d", "a", "=b:c # d"),
            ("a\\ b\\=c\\\\=d", "a b=c\\", "d"),
            ("a=x\\://\\t\\n\\q", "a", "x://\t\nq"),
            ("a=M\\u00fcller \\uD83C\\uDF0A ü", "a", "Müller 🌊 ü"),
            ("a=b \\\n   c\\\n#d", "a", "b c#d"),
            ("a=b\\\\\n", "a", "b\\"),
            ("a=b\\", "a", "b"),
        ] {
            let (key, value) = (key.to_owned(), value.to_owned());
            let line = 1;
            assert_eq!(parse(text).unwrap(), [Property { line, key, value }]);
        }
    }

    #[test]
    fn line_numbers_account_for_comments_and_continuation_lines() {
        let properties = parse("# c \\\na=1\\\n 2\n\n  ! c\na=3\\\n\nb=4").unwrap();
        let found: Vec<_> = (properties.iter())
            .map(|property| (property.line, property.value.as_str()))
            .collect();
        assert_eq!(found, [(2, "12"), (6, "3"), (8, "4")]);
    }

    #[test]
    fn a_malformed_escape_is_refused_without_quoting_it() {
        for value in ["C:\\users\\secret", "secret\\u12", "secret\\uD83C"] {
            let message = parse(&format!("\na={value}")).unwrap_err().to_string();
            assert!(message.starts_with("line 2: `\\u` needs"), "{message}");
            assert!(!message.contains("secret"), "{message}");
        }
    }
}
