//! JSON, token by token, for an encoder that knows from the schema what comes next.
//!
//! `serde_json` reads the escapes and the skipped values. It cannot drive the encoder, which looks ahead for the `@type` of an
//! `Any`: its deserializer cannot go back. It also gives a visitor `9007199254740993.0` as a rounded `f64`.

use crate::protobuf::Result;
use crate::text::{after_number, plain};
use crate::{Invalid, invalid};
use serde::de::{DeserializeOwned, IgnoredAny};
use std::borrow::Cow;

#[derive(Clone)]
pub(super) struct Reader<'a> {
    /// Never begins with white space.
    rest: &'a str,
}

impl<'a> Reader<'a> {
    pub(super) fn new(json: &'a str) -> Self {
        let mut reader = Self { rest: json };
        reader.advance(0);
        reader
    }

    #[inline(always)]
    fn advance(&mut self, mut length: usize) {
        while matches!(
            self.rest.as_bytes().get(length),
            Some(b' ' | b'\t' | b'\n' | b'\r')
        ) {
            length += 1;
        }
        self.rest = &self.rest[length..];
    }

    #[inline(always)]
    pub(super) fn peek(&self) -> Option<u8> {
        self.rest.as_bytes().first().copied()
    }

    /// Takes `token` if it comes next.
    #[inline(always)]
    pub(super) fn take(&mut self, token: &str) -> bool {
        let is_next = self.rest.starts_with(token);
        if is_next {
            self.advance(token.len());
        }
        is_next
    }

    #[inline(always)]
    pub(super) fn require(&mut self, token: &str, description: &str) -> Result {
        if self.take(token) {
            Ok(())
        } else {
            Err(self.expected(description))
        }
    }

    #[cold]
    pub(super) fn expected(&self, description: &str) -> Invalid {
        match self.rest {
            "" => invalid(format_args!(
                "it is not JSON: expected {description}, but it ends"
            )),
            rest => invalid(format_args!("expected {description} at `{rest:.30}`")),
        }
    }

    /// Enters an object, and returns whether it has a member.
    #[inline]
    pub(super) fn open_object(&mut self) -> Result<bool> {
        self.require("{", "a JSON object")?;
        Ok(!self.take("}"))
    }

    /// After a member or an element, returns whether another follows before the bracket `end`.
    #[inline(always)]
    pub(super) fn has_more(&mut self, end: &str) -> Result<bool> {
        if self.take(",") {
            return Ok(true);
        }
        self.require(end, "a comma or a closing bracket")?;
        Ok(false)
    }

    pub(super) fn key(&mut self) -> Result<Cow<'a, str>> {
        let key = self.string()?;
        self.require(":", "a colon")?;
        Ok(key)
    }

    #[inline]
    pub(super) fn string(&mut self) -> Result<Cow<'a, str>> {
        let Some(content) = self.rest.strip_prefix('"') else {
            return Err(self.expected("a string"));
        };
        let (bytes, mut length) = (content.as_bytes(), 0);
        loop {
            length += plain(&bytes[length..]);
            match bytes.get(length) {
                Some(b'"') => break,
                Some(byte) if !byte.is_ascii() => length += 1,
                _ => return self.parse::<String>().map(Cow::Owned),
            }
        }
        self.advance(length + 2);
        Ok(Cow::Borrowed(&content[..length]))
    }

    /// The text of a number, or of a string, which may stand for one.
    #[inline]
    pub(super) fn number(&mut self) -> Result<Cow<'a, str>> {
        if self.peek() == Some(b'"') {
            return self.string();
        }
        let text = self.rest;
        let length = number_length(text.as_bytes()).ok_or_else(|| self.expected("a number"))?;
        self.advance(length);
        Ok(Cow::Borrowed(&text[..length]))
    }

    pub(super) fn skip_value(&mut self) -> Result {
        self.parse::<IgnoredAny>().map(|_| ())
    }

    fn parse<T: DeserializeOwned>(&mut self) -> Result<T> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter::<T>();
        let value = values.next().ok_or_else(|| self.expected("a value"))?;
        let value = value.map_err(|error| invalid(format_args!("it is not JSON: {error}")))?;
        self.advance(values.byte_offset());
        Ok(value)
    }
}

/// The length of the JSON number that `text` begins with.
fn number_length(text: &[u8]) -> Option<usize> {
    let rest = after_number(text.strip_prefix(b"-").unwrap_or(text))?;
    // Only a leading zero leaves a digit behind.
    let is_whole = !rest.first().is_some_and(u8::is_ascii_digit);
    is_whole.then_some(text.len() - rest.len())
}
