//! The frame of everything in the store but batches and claims. It names its object, so that a copy under another name is refused.
//! So is an envelope of more than 64 MiB, unless it has schemas, and one of a later version than this build knows.
//!
//! ```text
//! kind (4 letters) | version u16 | topic id | partition u32 | round u64, index u32, nonce u64 | payload | CRC-32C of all before
//! ```
//!
//! The kinds are `HWti` (index), `HWtf` (manifest), `HWtp` (page), `HWtc` (catalog) and `HWts` (schemas). Values are big-endian, in
//! the encoding of the protocol. A struct in `stored!` is written as its fields in their order, so its declaration is the format.

use bytes::Bytes;
use highwater_protocol::checksum::crc32c;
use highwater_protocol::codec::{ApiVersion, Decoder, Encoder, Wire};
use highwater_protocol::messages::TierObject;
use highwater_replica::key::Key;

/// The version in which every envelope has the protocol's types.
pub(crate) const VERSION: ApiVersion = ApiVersion(1);
/// No larger envelope is loaded. The largest one is the index of a piece that consists of aborted transactions.
pub(crate) const BYTES_MAX: u32 = 64 << 20;
/// A piece or head ends with the lengths of its index and its manifest, so that both are found without a pointer.
pub(crate) const FOOTER_BYTES: u64 = 8;

/// Why bytes are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flaw {
    Wrong(&'static str),
    Version(u16),
}

pub(crate) fn require(holds: bool, reason: &'static str) -> Result<(), Flaw> {
    holds.then_some(()).ok_or(Flaw::Wrong(reason))
}

/// What an envelope holds.
pub(crate) trait Payload: Wire {
    const KIND: [u8; 4];
    const VERSION_MAX: u16 = 1;

    /// The lowest version that can hold it, so that older builds read as much as possible.
    fn version(&self) -> u16 {
        1
    }

    /// Whether the fields agree with each other. All later arithmetic relies on it.
    fn is_valid(&self, object: TierObject) -> bool;
}

fn head(kind: [u8; 4], version: u16, key: Key, object: TierObject) -> Encoder {
    let mut out = Encoder::new();
    out.put_raw(&kind);
    version.encode(&mut out, VERSION);
    key.0.encode(&mut out, VERSION);
    key.1.encode(&mut out, VERSION);
    object.encode(&mut out, VERSION);
    out
}

pub(crate) fn with_checksum(bytes: &[u8]) -> Bytes {
    [bytes, &crc32c(bytes).to_be_bytes()].concat().into()
}

pub(crate) fn seal<T: Payload>(key: Key, object: TierObject, payload: &T) -> Bytes {
    let mut out = head(T::KIND, payload.version(), key, object);
    payload.encode(&mut out, ApiVersion(payload.version()));
    with_checksum(&out.into_bytes())
}

pub(crate) fn open<T: Payload>(key: Key, object: TierObject, bytes: &Bytes) -> Result<T, Flaw> {
    let version = bytes
        .get(4..6)
        .map_or(0, |two| u16::from_be_bytes([two[0], two[1]]));
    let head = head(T::KIND, version, key, object).into_bytes();
    require(bytes.len() >= head.len() + 4, "it is too short")?;
    let (body, crc) = bytes.split_at(bytes.len() - 4);
    require(
        crc == crc32c(body).to_be_bytes(),
        "a checksum does not match",
    )?;
    if body.starts_with(&T::KIND) && version > T::VERSION_MAX {
        return Err(Flaw::Version(version));
    }
    require(body.starts_with(&head), "it was written under another name")?;
    let mut input = Decoder::new(bytes.slice(head.len()..body.len()));
    let payload = T::decode(&mut input, ApiVersion(version)).ok();
    payload
        .filter(|payload| payload.version() == version)
        .filter(|payload| input.remaining() == 0 && payload.is_valid(object))
        .ok_or(Flaw::Wrong("its fields contradict each other"))
}

pub(crate) fn footer(index_bytes: u32, manifest_bytes: u32) -> Bytes {
    [index_bytes, manifest_bytes]
        .map(u32::to_be_bytes)
        .concat()
        .into()
}

/// Declares a struct that is stored as its fields, in their order and in the encoding of the protocol. A payload's field with
/// `= since N` is only in envelopes from that version on.
macro_rules! stored {
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$doc:meta])* $vis:vis $field:ident: $ty:ty $(= since $since:literal)?,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name { $($(#[$doc])* $vis $field: $ty,)* }

        const _: () = {
            use highwater_protocol::codec::{ApiVersion, DecodeError, Decoder, Encoder, Wire};
            use highwater_protocol::schema::{Schema, Type};
            use $crate::envelope::VERSION;

            impl Wire for $name {
                const SIZE_MIN: usize = 0 $(+ <$ty as Wire>::SIZE_MIN)*;

                fn encode(&self, out: &mut Encoder, _version: ApiVersion) {
                    $($(if _version.0 >= $since)? { self.$field.encode(out, VERSION); })*
                }

                fn decode(input: &mut Decoder, _version: ApiVersion) -> Result<Self, DecodeError> {
                    Ok(Self { $($field: $(if _version.0 < $since { <$ty>::default() } else)? { Wire::decode(input, VERSION)? },)* })
                }

                // It is in no message, so it is opaque to the protocol's schema.
                fn describe(schema: &mut Schema) -> Type {
                    <bytes::Bytes as Wire>::describe(schema)
                }
            }
        };
    };
}
pub(crate) use stored;
