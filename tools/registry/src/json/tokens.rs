//! Splits JSON into tokens, without recursion.
//!
//! Indenting needs the position of every token, also in a text that is cut off, and a search must be able to stop after any token.
//! `serde_json` has no public tokenizer, and the scanners of `highwater-schemas` take only whole records of at most 64 levels.

use super::{DEPTH_MAX, NotJson};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Open,
    Close,
    Key,
    Scalar,
}

/// A token and its bytes. Commas and colons are checked, but are not tokens.
#[derive(Debug, Clone, Copy)]
pub(super) struct Token {
    pub(super) kind: Kind,
    pub(super) start: usize,
    pub(super) end: usize,
    /// Number of objects and arrays around the token.
    pub(super) depth: usize,
}

/// What the grammar allows next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expect {
    Value,
    /// A member, or the end of an empty object or array.
    FirstMember,
    Key,
    Colon,
    /// After a value: a comma, a closing bracket, or the end of the text.
    Separator,
}

/// A tokenizer that checks the grammar of RFC 8259.
pub(super) struct Tokens<'a> {
    bytes: &'a [u8],
    at: usize,
    /// The closing bracket of each open object and array.
    closers: Vec<u8>,
    expect: Expect,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            bytes: text.as_bytes(),
            at: 0,
            closers: Vec::new(),
            expect: Expect::Value,
        }
    }

    fn peek(&self) -> Result<u8, NotJson> {
        self.bytes.get(self.at).copied().ok_or(NotJson::Truncated)
    }

    /// The next token; `None` after a complete value.
    pub(super) fn next(&mut self) -> Result<Option<Token>, NotJson> {
        loop {
            while let Ok(b' ' | b'\t' | b'\n' | b'\r') = self.peek() {
                self.at += 1;
            }
            let closer = self.closers.last().copied();
            if let (Expect::Separator, None, Err(_)) = (self.expect, closer, self.peek()) {
                return Ok(None);
            }
            let start = self.at;
            let byte = self.peek()?;
            let mut depth = self.closers.len();
            let member = match closer {
                Some(b'}') => Expect::Key,
                _ => Expect::Value,
            };
            let (kind, expect) = match (self.expect, byte) {
                (Expect::FirstMember | Expect::Separator, _) if closer == Some(byte) => {
                    self.closers.pop();
                    self.at += 1;
                    depth -= 1;
                    (Kind::Close, Expect::Separator)
                }
                (Expect::FirstMember, _) => {
                    self.expect = member;
                    continue;
                }
                (Expect::Separator, b',') if closer.is_some() => {
                    self.at += 1;
                    self.expect = member;
                    continue;
                }
                (Expect::Colon, b':') => {
                    self.at += 1;
                    self.expect = Expect::Value;
                    continue;
                }
                (Expect::Key, b'"') => {
                    self.string()?;
                    (Kind::Key, Expect::Colon)
                }
                (Expect::Value, b'{' | b'[') if depth < DEPTH_MAX => {
                    self.closers.push(if byte == b'{' { b'}' } else { b']' });
                    self.at += 1;
                    (Kind::Open, Expect::FirstMember)
                }
                (Expect::Value, _) => {
                    self.scalar(byte)?;
                    (Kind::Scalar, Expect::Separator)
                }
                _ => return Err(NotJson::Malformed),
            };
            self.expect = expect;
            return Ok(Some(Token {
                kind,
                start,
                end: self.at,
                depth,
            }));
        }
    }

    fn scalar(&mut self, first: u8) -> Result<(), NotJson> {
        let word: &[u8] = match first {
            b'"' => return self.string(),
            b't' => b"true",
            b'f' => b"false",
            b'n' => b"null",
            _ => return self.number(),
        };
        word.iter()
            .try_for_each(|letter| self.require(|byte| byte == *letter))
    }

    fn require(&mut self, is_right: impl Fn(u8) -> bool) -> Result<(), NotJson> {
        if !is_right(self.peek()?) {
            return Err(NotJson::Malformed);
        }
        self.at += 1;
        Ok(())
    }

    fn string(&mut self) -> Result<(), NotJson> {
        self.at += 1;
        while self.at < self.bytes.len() {
            self.at += 1;
            match self.bytes[self.at - 1] {
                b'"' => return Ok(()),
                b'\\' if self.peek()? == b'u' => {
                    self.at += 1;
                    (0..4).try_for_each(|_| self.require(|byte| byte.is_ascii_hexdigit()))?;
                }
                b'\\' => self.require(|byte| b"\"\\/bfnrt".contains(&byte))?,
                0..0x20 => return Err(NotJson::Malformed),
                _ => {}
            }
        }
        Err(NotJson::Truncated)
    }

    fn number(&mut self) -> Result<(), NotJson> {
        self.skip(b"-");
        if !self.skip(b"0") {
            self.digits()?;
        }
        if self.skip(b".") {
            self.digits()?;
        }
        if self.skip(b"eE") {
            self.skip(b"+-");
            self.digits()?;
        }
        Ok(())
    }

    /// Takes the next byte if it is one of these.
    fn skip(&mut self, bytes: &[u8]) -> bool {
        let is_there = self.peek().is_ok_and(|byte| bytes.contains(&byte));
        self.at += usize::from(is_there);
        is_there
    }

    fn digits(&mut self) -> Result<(), NotJson> {
        self.require(|byte| byte.is_ascii_digit())?;
        while let Ok(b'0'..=b'9') = self.peek() {
            self.at += 1;
        }
        Ok(())
    }
}
