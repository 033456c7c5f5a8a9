//! Newtypes for numbers and identifiers that must not be confused, such as offsets and epochs.
//!
//! A missing value is an `Option`; only the codec of the record batch format uses `-1`.

use std::fmt;
use std::sync::Arc;

use serde::{Serialize, Serializer};
use thiserror::Error;
use uuid::Uuid;

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize)]
        #[serde(transparent)]
        pub struct $name($inner);

        impl $name {
            /// Zero, the first value.
            pub const ZERO: Self = Self(0);

            /// Wraps the number.
            #[must_use]
            pub const fn new(value: $inner) -> Self {
                Self(value)
            }

            /// The number itself.
            #[must_use]
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl From<$name> for $inner {
            fn from(number: $name) -> Self {
                number.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = std::num::ParseIntError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.parse().map(Self)
            }
        }
    };
}

number_id! {
    /// Position of a record in a partition: 0 for the first record ever, then without gaps.
    ///
    /// At most `i64::MAX`, because the record batch stores it signed.
    Offset(u64)
}
number_id! {
    /// Counts the leaders of a partition. Every batch has the leader epoch in which it was
    /// appended.
    LeaderEpoch(u32)
}
number_id! {
    /// A broker of the cluster.
    NodeId(u32)
}
number_id! {
    /// A partition's number inside its topic, from 0.
    PartitionId(u32)
}
number_id! {
    /// Matches a response to its request on one connection; chosen by the client.
    CorrelationId(u32)
}
number_id! {
    /// Identity of an idempotent producer. At most `i64::MAX`.
    ProducerId(u64)
}
number_id! {
    /// Fences earlier incarnations of the same producer. At most `i16::MAX`.
    ProducerEpoch(u16)
}
number_id! {
    /// Number of a producer's record in one partition. At most `i32::MAX`, then it wraps to 0.
    Sequence(u32)
}
number_id! {
    /// Identifies a registration of a broker. Messages of earlier incarnations are rejected.
    BrokerEpoch(u64)
}

number_id! {
    /// Counts the changes of a consumer group. Members and assignments have the epoch that they belong to. 0 means that
    /// the member does not belong to the group yet.
    GroupEpoch(u32)
}

number_id! {
    /// A version of the metadata formats, see [`metadata_version`](crate::metadata_version).
    MetadataVersion(u16)
}

impl MetadataVersion {
    /// The first.
    pub const FIRST: Self = Self(1);
}

/// Number of a broker's start on its data directory. It tells which of two registrations is the
/// later one, however late a message arrives.
///
/// Numbers wrap around, so every number has a successor that [follows](Self::follows) it. Whatever
/// number is in the metadata, from a copied directory or a forged registration, the node can use
/// the next one. For the same reason start numbers have no total order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(transparent)]
pub struct StartNumber(u64);

impl StartNumber {
    /// The first start of a directory.
    pub const FIRST: Self = Self(1);

    /// Wraps the number.
    #[must_use]
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// The number itself.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The number of the start after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    /// Whether this start is later than `other`: less than 2^63 ahead of it.
    #[must_use]
    pub const fn follows(self, other: Self) -> bool {
        let ahead = self.0.wrapping_sub(other.0);
        ahead != 0 && ahead < 1 << 63
    }
}

impl fmt::Debug for StartNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StartNumber({})", self.0)
    }
}

impl fmt::Display for StartNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

number_id! {
    /// Identifies one of the metadata quorums that a cluster has had. The upper half counts the
    /// recoveries after a quorum was lost permanently; the lower half is random.
    QuorumGeneration(u64)
}

impl QuorumGeneration {
    /// The number of recoveries before this quorum.
    #[must_use]
    pub const fn number(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// The random part: it distinguishes two recoveries that were made independently.
    #[must_use]
    pub const fn random(self) -> u32 {
        self.0 as u32
    }

    /// The generation after this one. `random` distinguishes two recoveries that were made independently.
    #[must_use]
    pub const fn next(self, random: u32) -> Self {
        Self((self.number() as u64 + 1) << 32 | random as u64)
    }

    /// The id that brokers use in Hello in place of the cluster id, so that brokers of different
    /// generations reject each other. For the first generation it equals the cluster id.
    #[must_use]
    pub fn quorum_id(self, cluster: ClusterId) -> ClusterId {
        let mixed = u128::from_be_bytes(cluster.into_bytes()) ^ u128::from(self.0);
        ClusterId::from_bytes(mixed.to_be_bytes())
    }
}

impl Offset {
    /// The largest offset that a record batch can carry.
    pub const MAX: Self = Self(i64::MAX as u64);

    /// The offset `records` later, or `None` past [`Offset::MAX`].
    #[must_use]
    pub const fn checked_add(self, records: u64) -> Option<Self> {
        match self.0.checked_add(records) {
            Some(value) if value <= Self::MAX.0 => Some(Self(value)),
            _ => None,
        }
    }

    /// The offset of the next record.
    ///
    /// # Panics
    /// Past [`Offset::MAX`]: a broker would have to append a million records a second for 290,000 years.
    #[must_use]
    pub fn next(self) -> Self {
        self.checked_add(1)
            .expect("offset space is never exhausted")
    }

    /// How many records lie in `earlier..self`; 0 when `earlier` is not earlier.
    #[must_use]
    pub const fn records_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Milliseconds since the Unix epoch: data on a record, never used to decide about safety.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize)]
#[serde(transparent)]
pub struct Timestamp(i64);

impl Timestamp {
    /// Wraps milliseconds since the Unix epoch.
    #[must_use]
    pub const fn from_millis(millis: i64) -> Self {
        Self(millis)
    }

    /// Milliseconds since the Unix epoch.
    #[must_use]
    pub const fn millis(self) -> i64 {
        self.0
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Timestamp({} ms)", self.0)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Uuid);

        impl $name {
            /// A new random id.
            #[must_use]
            pub fn random() -> Self {
                Self(Uuid::new_v4())
            }

            /// From its 16 bytes.
            #[must_use]
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(Uuid::from_bytes(bytes))
            }

            /// Its 16 bytes.
            #[must_use]
            pub const fn into_bytes(self) -> [u8; 16] {
                self.0.into_bytes()
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl std::str::FromStr for $name {
            type Err = uuid::Error;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                Uuid::parse_str(text).map(Self)
            }
        }
    };
}

uuid_id! {
    /// Id of a topic. A topic that is deleted and created again gets a new id, so that it never
    /// gets the old data.
    TopicId
}
uuid_id! {
    /// Id of a cluster, chosen at its first start.
    ClusterId
}

uuid_id! {
    /// Id of a data directory, chosen when it was created. A broker with another directory than
    /// before has lost its data.
    DirectoryId
}

uuid_id! {
    /// Id of an incarnation of a broker. It distinguishes a retry from a second process.
    IncarnationId
}

/// A valid topic name: 1 to 249 of `a-z A-Z 0-9 . _ -`, and neither `.` nor `..`.
///
/// The rule is Kafka's, so that names survive a migration, and it keeps names safe as file names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName(Arc<str>);

/// Why a text is not a topic name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TopicNameError {
    /// The empty text.
    #[error("a topic name must not be empty")]
    Empty,
    /// Longer than [`TopicName::LENGTH_MAX`].
    #[error("topic name is {length} characters long; the limit is 249")]
    TooLong {
        /// Its length in bytes.
        length: usize,
    },
    /// `.` or `..`
    #[error("a topic must not be named \".\" or \"..\"")]
    Dots,
    /// A character outside of the set.
    #[error("topic name {name:?} contains {character:?}; allowed are a-z A-Z 0-9 . _ -")]
    Character {
        /// The refused name.
        name: String,
        /// Its first refused character.
        character: char,
    },
}

impl TopicName {
    /// The longest name, in bytes.
    pub const LENGTH_MAX: usize = 249;

    /// Checks the name.
    ///
    /// # Errors
    /// [`TopicNameError`] says which rule it breaks.
    pub fn new(name: &str) -> Result<Self, TopicNameError> {
        if name.is_empty() {
            return Err(TopicNameError::Empty);
        }
        if name.len() > Self::LENGTH_MAX {
            return Err(TopicNameError::TooLong { length: name.len() });
        }
        if name == "." || name == ".." {
            return Err(TopicNameError::Dots);
        }
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if let Some(character) = name.chars().find(|c| !allowed(*c)) {
            return Err(TopicNameError::Character {
                name: name.to_owned(),
                character,
            });
        }
        Ok(Self(Arc::from(name)))
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicName({:?})", &*self.0)
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for TopicName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl std::str::FromStr for TopicName {
    type Err = TopicNameError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::new(text)
    }
}

impl std::borrow::Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_are_validated_by_length_and_characters() {
        for good in ["a", "orders", "Orders_2-x.y", "...", &"x".repeat(249)] {
            assert_eq!(TopicName::new(good).unwrap().as_str(), good);
        }
        for bad in ["", ".", "..", "a b", "a/b", "ä", "a\0", &"x".repeat(250)] {
            assert!(TopicName::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn broker_start_counters_compare_correctly_across_wraparound() {
        for number in [0, 1, u64::MAX / 2, u64::MAX / 2 + 1, u64::MAX].map(StartNumber::new) {
            assert!(number.next().follows(number));
            assert!(!number.follows(number.next()) && !number.follows(number));
        }
        assert!(StartNumber::new(7).follows(StartNumber::new(5)));
    }

    #[test]
    fn adding_to_an_offset_returns_none_beyond_i64_max() {
        assert_eq!(Offset::MAX.checked_add(0), Some(Offset::MAX));
        assert_eq!(Offset::MAX.checked_add(1), None);
        assert_eq!(Offset::new(u64::MAX).checked_add(1), None);
        assert_eq!(Offset::new(3).records_since(Offset::new(5)), 0);
    }
}
