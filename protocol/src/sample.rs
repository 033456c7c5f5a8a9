//! Random values of every message, for tests: derived from the same list of fields as its encoding.

use bytes::Bytes;

use crate::api::Request;
use crate::codec::Reserved;
use crate::error_code::ErrorCode;
use crate::ids::{
    BrokerEpoch, ClusterId, DirectoryId, GroupEpoch, IncarnationId, LeaderEpoch, MetadataVersion,
    NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, QuorumGeneration, StartNumber,
    Timestamp, TopicId, TopicName,
};
use crate::random::Random;

/// A type with random values.
pub(crate) trait Sample: Sized {
    fn sample(source: &mut Random) -> Self;
}

/// Something to do with every API's types and their random values.
pub(crate) trait SampledVisitor {
    fn visit<R: Request<Response: Sample> + Sample>(self);
}

macro_rules! sample_integer {
    ($($ty:ty),*) => {$(
        impl Sample for $ty {
            fn sample(source: &mut Random) -> Self {
                let bits = source.bits();
                *source.one_of(&[0, 1, Self::MAX, Self::MIN, bits as Self])
            }
        }
    )*};
}
sample_integer!(u8, u16, u32, u64, i64);

macro_rules! sample_with {
    ($($ty:ty: |$source:ident| $value:expr;)*) => {$(
        impl Sample for $ty {
            fn sample($source: &mut Random) -> Self {
                $value
            }
        }
    )*};
}
sample_with! {
    bool: |source| source.below(2) == 1;
    Reserved: |_source| Self;
    LeaderEpoch: |source| Self::new(u32::sample(source));
    NodeId: |source| Self::new(u32::sample(source));
    PartitionId: |source| Self::new(u32::sample(source));
    BrokerEpoch: |source| Self::new(u64::sample(source));
    StartNumber: |source| Self::new(u64::sample(source));
    MetadataVersion: |source| Self::new(u16::sample(source));
    QuorumGeneration: |source| Self::new(u64::sample(source));
    Offset: |source| Self::new(u64::sample(source).min(Self::MAX.get()));
    Timestamp: |source| Self::from_millis(i64::sample(source));
    TopicId: |source| Self::from_bytes(u128::from(source.bits()).to_be_bytes());
    ProducerId: |source| Self::new(u64::sample(source));
    ProducerEpoch: |source| Self::new(u16::sample(source));
    GroupEpoch: |source| Self::new(u32::sample(source));
    DirectoryId: |source| Self::from_bytes(u128::from(source.bits()).to_be_bytes());
    IncarnationId: |source| Self::from_bytes(u128::from(source.bits()).to_be_bytes());
    ClusterId: |source| Self::from_bytes(u128::from(source.bits()).to_be_bytes());
    ErrorCode: |source| Self::from_code(source.below(140) as u16);
    TopicName: |source| Self::new(["a", "orders", "x.y_z-0"][source.below(3)]).unwrap();
    String: |source| (*source.one_of(&["", "a", "grüße", "\0", "retention.ms", "🦀"])).to_owned();
    Box<str>: |source| String::sample(source).into();
}

impl Sample for Bytes {
    fn sample(source: &mut Random) -> Self {
        // Around the size from which on encoders share instead of copying.
        let length = *source.one_of(&[0, 1, 100, 2047, 2048, 5000]);
        let first = source.bits() as u8;
        (0..length).map(|at| first.wrapping_add(at as u8)).collect()
    }
}

impl<T: Sample> Sample for Option<T> {
    fn sample(source: &mut Random) -> Self {
        bool::sample(source).then(|| T::sample(source))
    }
}

impl<T: Sample> Sample for Vec<T> {
    fn sample(source: &mut Random) -> Self {
        (0..source.below(4)).map(|_| T::sample(source)).collect()
    }
}
