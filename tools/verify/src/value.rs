//! Values that identify their producer and carry a checksum.
//!
//! ```text
//! PRODUCER:NUMBER:TEXT:CRC      for example 3:1742:3:1742:3:17:5f0c21aa
//! ```
//! The text is arbitrary; without one, `PRODUCER:NUMBER:` is repeated up to the size of the value.
//! The CRC-32C, eight hex digits, covers everything before it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Bits of a [`ValueId`] for the number of the value.
const NUMBER_BITS: u32 = 44;

/// Length of the checksum and the colon before it.
const CRC_BYTES: usize = 9;

/// Identity of a value: its producer and its number. Eight bytes; `PRODUCER:NUMBER` as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ValueId(u64);

/// The text is not a value id.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{text:?} is not of the form PRODUCER:NUMBER")]
pub struct ValueIdError {
    text: String,
}

impl ValueId {
    /// Most producers of a history.
    pub const PRODUCERS_MAX: u32 = 1 << (64 - NUMBER_BITS);

    /// The value with this number, counted from 0 for each producer; `None` if a number is out of
    /// range.
    #[must_use]
    pub fn new(producer: u32, number: u64) -> Option<Self> {
        let fits = producer < Self::PRODUCERS_MAX && number < 1 << NUMBER_BITS;
        fits.then_some(Self(u64::from(producer) << NUMBER_BITS | number))
    }

    /// The producer.
    #[must_use]
    pub fn producer(self) -> u32 {
        u32::try_from(self.0 >> NUMBER_BITS).unwrap_or(u32::MAX)
    }

    /// Its number. A producer sends its values in this order.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0 & ((1 << NUMBER_BITS) - 1)
    }

    /// The value in `bytes` bytes, or in as few as possible if that is too short.
    #[must_use]
    pub fn encode(self, bytes: usize) -> Vec<u8> {
        let head = format!("{self}:");
        let body = bytes.saturating_sub(CRC_BYTES).max(head.len() - 1);
        seal(head.bytes().cycle().take(body).collect())
    }

    /// The value with a text in it.
    #[must_use]
    pub fn encode_text(self, text: &[u8]) -> Vec<u8> {
        let mut value = format!("{self}:").into_bytes();
        value.extend_from_slice(text);
        seal(value)
    }
}

fn seal(mut value: Vec<u8>) -> Vec<u8> {
    let crc = crc32c::crc32c(&value);
    value.extend_from_slice(format!(":{crc:08x}").as_bytes());
    value
}

impl fmt::Display for ValueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.producer(), self.number())
    }
}

impl FromStr for ValueId {
    type Err = ValueIdError;

    fn from_str(text: &str) -> Result<Self, ValueIdError> {
        let parse = || {
            let (producer, number) = text.split_once(':')?;
            Self::new(producer.parse().ok()?, number.parse().ok()?)
        };
        parse().ok_or_else(|| ValueIdError {
            text: text.chars().take(64).collect(),
        })
    }
}

impl From<ValueId> for String {
    fn from(id: ValueId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for ValueId {
    type Error = ValueIdError;

    fn try_from(text: String) -> Result<Self, ValueIdError> {
        text.parse()
    }
}

/// The value of a record as a reader found it. As text: the id, or `!` and the first bytes in hex
/// if the record is not a value of the workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Seen {
    /// A value with a valid checksum.
    Value(ValueId),
    /// Other bytes.
    Damaged(String),
}

impl Seen {
    /// Decodes the value of a record.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Self {
        Self::sound(bytes).map_or_else(|| Self::damaged(bytes), Self::Value)
    }

    /// A record that is not a value of the workload.
    pub(crate) fn damaged(bytes: &[u8]) -> Self {
        let start = bytes.iter().take(32);
        Self::Damaged(start.map(|byte| format!("{byte:02x}")).collect())
    }

    fn sound(bytes: &[u8]) -> Option<ValueId> {
        let (body, crc) = bytes.split_at_checked(bytes.len().checked_sub(CRC_BYTES)?)?;
        let crc = std::str::from_utf8(crc.strip_prefix(b":")?).ok()?;
        if u32::from_str_radix(crc, 16).ok()? != crc32c::crc32c(body) {
            return None;
        }
        let mut parts = body.splitn(3, |byte| *byte == b':');
        let mut number = || std::str::from_utf8(parts.next()?).ok()?.parse().ok();
        let (producer, number) = (number()?, number()?);
        ValueId::new(u32::try_from(producer).ok()?, number)
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(id) => id.fmt(f),
            Self::Damaged(hex) => write!(f, "!{hex}"),
        }
    }
}

impl From<Seen> for String {
    fn from(seen: Seen) -> Self {
        seen.to_string()
    }
}

impl TryFrom<String> for Seen {
    type Error = ValueIdError;

    fn try_from(text: String) -> Result<Self, ValueIdError> {
        match text.strip_prefix('!') {
            Some(hex) => Ok(Self::Damaged(hex.to_owned())),
            None => text.parse().map(Self::Value),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // In a test, a panic is the report.
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_truncated_or_bit_flipped_value_decodes_as_damaged() {
        let id = ValueId::new(3, 1742).unwrap();
        let bytes = id.encode(60);
        assert_eq!(bytes.len(), 60);
        assert_eq!(Seen::decode(&bytes), Seen::Value(id));
        assert!(matches!(Seen::decode(&bytes[..59]), Seen::Damaged(_)));
        assert!(matches!(Seen::decode(b""), Seen::Damaged(_)));
        for at in 0..bytes.len() {
            let mut other = bytes.clone();
            other[at] ^= 1;
            let seen = Seen::decode(&other);
            assert!(matches!(seen, Seen::Damaged(_)), "byte {at}");
        }
    }

    #[test]
    fn a_test_record_id_with_an_out_of_range_producer_or_sequence_number_is_refused() {
        assert_eq!(ValueId::new(ValueId::PRODUCERS_MAX, 0), None);
        assert_eq!(ValueId::new(0, 1 << NUMBER_BITS), None);
        for text in ["", ":", "1", "1:", "x:1", "1:99999999999999999999", "-1:2"] {
            assert!(text.parse::<ValueId>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn value_ids_round_trip_through_bytes_and_text(
            producer in 0..ValueId::PRODUCERS_MAX, number in 0u64..1 << NUMBER_BITS, bytes in 0usize..300,
        ) {
            let id = ValueId::new(producer, number).unwrap();
            prop_assert_eq!((id.producer(), id.number()), (producer, number));
            prop_assert_eq!(Seen::decode(&id.encode(bytes)), Seen::Value(id));
            let text = vec![b':'; bytes];
            prop_assert_eq!(Seen::decode(&id.encode_text(&text)), Seen::Value(id));
            prop_assert_eq!(id.to_string().parse::<ValueId>().unwrap(), id);
            let seen = Seen::Value(id);
            prop_assert_eq!(Seen::try_from(String::from(seen.clone())).unwrap(), seen);
        }

        #[test]
        fn random_bytes_are_not_mistaken_for_a_valid_test_record(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            prop_assert!(matches!(Seen::decode(&bytes), Seen::Damaged(_)));
        }
    }
}
