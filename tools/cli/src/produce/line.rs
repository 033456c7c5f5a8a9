//! Divides a line of input into key and value.

use crate::escape::{EscapeError, unescape};

/// Format of the lines.
#[derive(Debug, Clone, Default)]
pub(crate) struct LineFormat {
    /// Separator of key and value; without it, lines have no key.
    pub(crate) key_separator: Option<Vec<u8>>,
    /// The key of every record, if lines have none.
    pub(crate) fixed_key: Option<Vec<u8>>,
    /// The text for a missing key or value.
    pub(crate) null: Option<Vec<u8>>,
}

/// A line without the key separator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it has no key separator")]
pub(crate) struct MissingSeparator;

/// Key and value of a record, either of which may be null.
pub(crate) type KeyValue<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

impl LineFormat {
    /// Key and value of a line.
    pub(crate) fn split<'a>(&'a self, line: &'a [u8]) -> Result<KeyValue<'a>, MissingSeparator> {
        let (key, value) = match &self.key_separator {
            None => (self.fixed_key.as_deref(), line),
            Some(separator) => {
                let at = find(line, separator).ok_or(MissingSeparator)?;
                (Some(&line[..at]), &line[at + separator.len()..])
            }
        };
        let not_null = |bytes: &&[u8]| self.null.as_deref() != Some(*bytes);
        Ok((key.filter(not_null), Some(value).filter(not_null)))
    }
}

fn find(line: &[u8], separator: &[u8]) -> Option<usize> {
    match separator {
        [byte] => memchr::memchr(*byte, line),
        _ => memchr::memmem::find(line, separator),
    }
}

/// Parses a delimiter or separator: escapes are allowed, and it must not be empty.
pub(crate) fn parse_separator(text: &str) -> Result<Vec<u8>, SeparatorError> {
    let bytes = unescape(text)?;
    if bytes.is_empty() {
        Err(SeparatorError::Empty)
    } else {
        Ok(bytes)
    }
}

/// Reason why a text is not a separator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SeparatorError {
    /// The empty text.
    #[error("must not be empty")]
    Empty,
    /// A wrong escape.
    #[error(transparent)]
    Escape(#[from] EscapeError),
}

/// A header argument: `name=value`, or `name` for a header without a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HeaderArg {
    /// The name.
    pub(crate) name: String,
    /// The value.
    pub(crate) value: Option<String>,
}

impl std::str::FromStr for HeaderArg {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, value) = match text.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (text, None),
        };
        if name.is_empty() {
            return Err("a header is written name=value");
        }
        Ok(Self {
            name: name.to_owned(),
            value,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn separated_by(separator: &str) -> LineFormat {
        LineFormat {
            key_separator: Some(separator.into()),
            ..LineFormat::default()
        }
    }

    fn both<'a>(key: &'a str, value: &'a str) -> KeyValue<'a> {
        (Some(key.as_bytes()), Some(value.as_bytes()))
    }

    #[test]
    fn a_line_is_split_into_key_and_value_at_the_first_separator() {
        let format = separated_by(":");
        assert_eq!(format.split(b"k:v:w"), Ok(both("k", "v:w")));
        assert_eq!(format.split(b":v"), Ok(both("", "v")));
        assert_eq!(format.split(b"k:"), Ok(both("k", "")));
        assert_eq!(format.split(b"kv"), Err(MissingSeparator));
        assert_eq!(separated_by("::").split(b"a:b::c"), Ok(both("a:b", "c")));
    }

    #[test]
    fn without_a_separator_the_line_is_the_value() {
        let mut format = LineFormat::default();
        assert_eq!(format.split(b"a:b"), Ok((None, Some(&b"a:b"[..]))));
        format.fixed_key = Some(b"k".to_vec());
        assert_eq!(format.split(b"v"), Ok(both("k", "v")));
    }

    #[test]
    fn the_null_marker_gives_a_null_key_or_value() {
        let mut format = separated_by("\t");
        format.null = Some(b"NULL".to_vec());
        assert_eq!(format.split(b"k\tNULL"), Ok((Some(&b"k"[..]), None)));
        assert_eq!(format.split(b"NULL\tv"), Ok((None, Some(&b"v"[..]))));
        assert_eq!(format.split(b"k\tNULLS"), Ok(both("k", "NULLS")));
    }

    #[test]
    fn separator_and_header_arguments_are_parsed() {
        assert_eq!(parse_separator("\\t"), Ok(b"\t".to_vec()));
        assert_eq!(parse_separator(""), Err(SeparatorError::Empty));
        let header: HeaderArg = "a=b=c".parse().unwrap();
        assert_eq!(header.name, "a");
        assert_eq!(header.value.as_deref(), Some("b=c"));
        assert_eq!("a".parse::<HeaderArg>().unwrap().value, None);
        assert!("=b".parse::<HeaderArg>().is_err());
    }
}
