//! How values of Kafka's protocol lie on the wire, both directions from one declaration.
//!
//! A message has one layout for each of its versions. Since a certain version it is *flexible*: lengths are varints, and
//! each structure ends with tagged fields, which old readers skip. [`message!`] declares the fields with the versions that
//! have them.

use bytes::{Buf, Bytes};
use highwater_protocol::codec::{DecodeError, Encoder};

mod message;
mod values;

pub(crate) use message::{Rule, message, nullable};
pub use values::Nullable;

/// A value with a place on the wire.
pub trait Wire: Sized {
    /// Appends the value.
    fn encode(&self, out: &mut Writer);

    /// Reads a value.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not one.
    fn decode(input: &mut Reader) -> Result<Self, DecodeError>;
}

/// The version of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// The number.
    pub number: i16,
    /// Whether it has compact lengths and tagged fields.
    pub is_flexible: bool,
}

/// Writes a message. Large byte strings are shared, not copied.
#[derive(Debug)]
pub struct Writer {
    out: Encoder,
    version: Version,
    /// Whether the field that is being written may be null in this version.
    pub(crate) may_be_null: bool,
}

impl Writer {
    /// Continues the output with a message of this version.
    #[must_use]
    pub const fn new(out: Encoder, version: Version) -> Self {
        Self {
            out,
            version,
            may_be_null: true,
        }
    }

    /// The output.
    #[must_use]
    pub fn finish(self) -> Encoder {
        self.out
    }

    /// The version of the message.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    pub(crate) fn put(&mut self, bytes: &[u8]) {
        self.out.put_raw(bytes);
    }

    pub(crate) fn put_shared(&mut self, bytes: &Bytes) {
        self.out.put_shared(bytes);
    }

    pub(crate) fn put_varint(&mut self, value: u32) {
        let (bytes, length) = varint(value);
        self.out.put_raw(&bytes[..length]);
    }
}

/// The tagged fields of a structure.
#[derive(Debug, Default)]
pub(crate) struct TaggedFields {
    count: u32,
    bytes: Vec<u8>,
}

impl TaggedFields {
    /// Adds a field. Tags have to ascend.
    pub(crate) fn add(&mut self, tag: u32, value: &impl Wire, version: Version) {
        let mut field = Writer::new(Encoder::new(), version);
        value.encode(&mut field);
        let field = field.finish().into_bytes();
        self.count += 1;
        for number in [tag, length_u32(field.len())] {
            let (bytes, length) = varint(number);
            self.bytes.extend_from_slice(&bytes[..length]);
        }
        self.bytes.extend_from_slice(&field);
    }

    pub(crate) fn write(&self, out: &mut Writer) {
        out.put_varint(self.count);
        if self.count > 0 {
            out.put(&self.bytes);
        }
    }
}

/// A varint and its length.
const fn varint(mut value: u32) -> ([u8; 5], usize) {
    let mut bytes = [0; 5];
    let mut length = 0;
    while value >= 0x80 {
        bytes[length] = value as u8 | 0x80;
        value >>= 7;
        length += 1;
    }
    bytes[length] = value as u8;
    (bytes, length + 1)
}

fn length_u32(length: usize) -> u32 {
    u32::try_from(length).expect("a message is smaller than 4 GiB")
}

/// Reads a message. Byte strings are slices of the input, not copies.
#[derive(Debug)]
pub struct Reader {
    input: Bytes,
    version: Version,
    /// Array elements that may still follow, of `elements_max`.
    elements_left: usize,
    elements_max: usize,
}

impl Reader {
    /// Reads a message of this version from the start of `input`, with at most this many elements in all its arrays:
    /// elements are several times larger in memory than on the wire.
    #[must_use]
    pub const fn new(input: Bytes, version: Version, elements_max: usize) -> Self {
        Self {
            input,
            version,
            elements_left: elements_max,
            elements_max,
        }
    }

    /// The version of the message.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    /// The number of bytes that were not read yet.
    #[must_use]
    pub const fn remaining(&self) -> usize {
        self.input.len()
    }

    /// Checks that nothing is left.
    ///
    /// # Errors
    /// [`DecodeError::TrailingBytes`]
    pub fn finish(&self) -> Result<(), DecodeError> {
        match self.input.len() {
            0 => Ok(()),
            left => Err(DecodeError::TrailingBytes { left }),
        }
    }

    /// Everything that was not read yet.
    #[must_use]
    pub fn rest(self) -> Bytes {
        self.input
    }

    pub(crate) fn take(&mut self, needed: usize, what: &'static str) -> Result<Bytes, DecodeError> {
        let left = self.input.len();
        if needed > left {
            return Err(DecodeError::Truncated { what, needed, left });
        }
        Ok(self.input.split_to(needed))
    }

    /// Copies a string, without the cost of sharing the input.
    pub(crate) fn take_string(&mut self, needed: usize) -> Result<String, DecodeError> {
        let (what, left) = ("string", self.input.len());
        let Some(bytes) = self.input.get(..needed) else {
            return Err(DecodeError::Truncated { what, needed, left });
        };
        let text = std::str::from_utf8(bytes).map_err(|_| DecodeError::Utf8)?;
        let text = text.to_owned();
        self.input.advance(needed);
        Ok(text)
    }

    pub(crate) fn take_array<const N: usize>(
        &mut self,
        what: &'static str,
    ) -> Result<[u8; N], DecodeError> {
        let left = self.input.len();
        let Some((taken, _)) = self.input.split_first_chunk() else {
            return Err(DecodeError::Truncated {
                what,
                needed: N,
                left,
            });
        };
        let taken = *taken;
        self.input.advance(N);
        Ok(taken)
    }

    pub(crate) fn take_varint(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        let mut value = 0_u64;
        for shift in (0..35).step_by(7) {
            let [byte] = self.take_array(what)?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return u32::try_from(value).map_err(|_| DecodeError::Invalid { what, value });
            }
        }
        Err(DecodeError::Invalid { what, value })
    }

    /// Counts the elements of an array against the limit.
    pub(crate) fn take_elements(&mut self, count: usize) -> Result<(), DecodeError> {
        match self.elements_left.checked_sub(count) {
            Some(left) => {
                self.elements_left = left;
                Ok(())
            }
            None => Err(DecodeError::TooManyElements {
                max: self.elements_max,
            }),
        }
    }

    /// Reads the tagged fields at the end of a structure. `read` returns whether it knows the tag.
    pub(crate) fn take_tagged(
        &mut self,
        read: &mut dyn FnMut(u32, &mut Self) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        let count = self.take_varint("number of tagged fields")?;
        self.take_elements(count as usize)?;
        for _ in 0..count {
            let tag = self.take_varint("tag")?;
            let length = self.take_varint("length of a tagged field")? as usize;
            let bytes = self.take(length, "tagged field")?;
            let rest = std::mem::replace(&mut self.input, bytes);
            if read(tag, self)? {
                self.finish()?;
            }
            self.input = rest;
        }
        Ok(())
    }
}
