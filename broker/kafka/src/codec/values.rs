//! Numbers, strings, byte strings and arrays.

use bytes::Bytes;
use highwater_protocol::codec::DecodeError;
use uuid::Uuid;

use super::{Reader, Wire, Writer, length_u32};

/// A longer array grows with the elements that are there, because its count is only a claim.
const RESERVED_ELEMENTS_MAX: usize = 128;

macro_rules! wire_integer {
    ($($ty:ty),*) => {$(
        impl Wire for $ty {
            fn encode(&self, out: &mut Writer) {
                out.put(&self.to_be_bytes());
            }
            fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
                input.take_array(stringify!($ty)).map(Self::from_be_bytes)
            }
        }
    )*};
}
wire_integer!(i8, i16, u16, i32, i64, f64);

impl Wire for bool {
    fn encode(&self, out: &mut Writer) {
        out.put(&[u8::from(*self)]);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        // Kafka takes all other numbers for true.
        input.take_array("bool").map(|[byte]| byte != 0)
    }
}

impl Wire for Uuid {
    fn encode(&self, out: &mut Writer) {
        out.put(self.as_bytes());
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.take_array("uuid").map(Self::from_bytes)
    }
}

/// A value that can be null.
pub trait Nullable: Wire + Default {
    /// Appends a null.
    fn encode_null(out: &mut Writer);

    /// Appends a value where a null could be.
    fn encode_present(&self, out: &mut Writer) {
        self.encode(out);
    }

    /// Reads a value or a null.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are neither.
    fn decode_nullable(input: &mut Reader) -> Result<Option<Self>, DecodeError>;
}

impl<T: Nullable> Wire for Option<T> {
    fn encode(&self, out: &mut Writer) {
        match self {
            Some(value) => value.encode_present(out),
            None if out.may_be_null => T::encode_null(out),
            None => T::default().encode(out),
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        T::decode_nullable(input)
    }
}

/// How the length of a value is written in versions that are not flexible.
#[derive(Clone, Copy)]
enum Plain {
    Short,
    Long,
}

fn put_length(out: &mut Writer, length: Option<usize>, plain: Plain) {
    if out.version().is_flexible {
        out.put_varint(length.map_or(0, |length| length_u32(length) + 1));
        return;
    }
    match plain {
        Plain::Short => {
            let length = length.map_or(-1, |length| i16::try_from(length).unwrap_or(i16::MAX));
            out.put(&length.to_be_bytes());
        }
        Plain::Long => {
            let length = length.map_or(-1, |length| {
                i32::try_from(length).expect("a message is smaller than 2 GiB")
            });
            out.put(&length.to_be_bytes());
        }
    }
}

fn take_length(
    input: &mut Reader,
    plain: Plain,
    what: &'static str,
) -> Result<Option<usize>, DecodeError> {
    let length = if input.version().is_flexible {
        i64::from(input.take_varint(what)?) - 1
    } else {
        match plain {
            Plain::Short => i16::from_be_bytes(input.take_array(what)?).into(),
            Plain::Long => i32::from_be_bytes(input.take_array(what)?).into(),
        }
    };
    match length {
        -1 => Ok(None),
        length => usize::try_from(length)
            .map(Some)
            .map_err(|_| DecodeError::Invalid {
                what,
                value: length as u64,
            }),
    }
}

fn not_null<T>(value: Option<T>, what: &'static str) -> Result<T, DecodeError> {
    value.ok_or(DecodeError::Invalid { what, value: 0 })
}

impl Wire for String {
    /// Longer strings than 32,767 bytes are cut: only messages for people are so long.
    fn encode(&self, out: &mut Writer) {
        let text = &self[..self.floor_char_boundary(i16::MAX as usize)];
        put_length(out, Some(text.len()), Plain::Short);
        out.put(text.as_bytes());
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        not_null(Self::decode_nullable(input)?, "string")
    }
}

impl Nullable for String {
    fn encode_null(out: &mut Writer) {
        put_length(out, None, Plain::Short);
    }
    fn decode_nullable(input: &mut Reader) -> Result<Option<Self>, DecodeError> {
        let Some(length) = take_length(input, Plain::Short, "length of a string")? else {
            return Ok(None);
        };
        // Kafka has this limit in flexible versions, too.
        if length > i16::MAX as usize {
            return Err(DecodeError::Invalid {
                what: "length of a string",
                value: length as u64,
            });
        }
        input.take_string(length).map(Some)
    }
}

impl Reader {
    /// Checks a string that may be null, without copying it.
    pub(crate) fn skip_nullable_string(&mut self) -> Result<(), DecodeError> {
        if let Some(length) = take_length(self, Plain::Short, "length of a string")? {
            let text = self.take(length, "string")?;
            std::str::from_utf8(&text).map_err(|_| DecodeError::Utf8)?;
        }
        Ok(())
    }
}

impl Wire for Bytes {
    fn encode(&self, out: &mut Writer) {
        put_length(out, Some(self.len()), Plain::Long);
        out.put_shared(self);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        not_null(Self::decode_nullable(input)?, "byte string")
    }
}

impl Nullable for Bytes {
    fn encode_null(out: &mut Writer) {
        put_length(out, None, Plain::Long);
    }
    fn decode_nullable(input: &mut Reader) -> Result<Option<Self>, DecodeError> {
        match take_length(input, Plain::Long, "length of a byte string")? {
            Some(length) => input.take(length, "byte string").map(Some),
            None => Ok(None),
        }
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn encode(&self, out: &mut Writer) {
        put_length(out, Some(self.len()), Plain::Long);
        for element in self {
            element.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        not_null(Self::decode_nullable(input)?, "array")
    }
}

impl<T: Wire> Nullable for Vec<T> {
    fn encode_null(out: &mut Writer) {
        put_length(out, None, Plain::Long);
    }
    fn decode_nullable(input: &mut Reader) -> Result<Option<Self>, DecodeError> {
        let Some(count) = take_length(input, Plain::Long, "number of elements")? else {
            return Ok(None);
        };
        input.take_elements(count)?;
        let mut elements = Self::with_capacity(count.min(RESERVED_ELEMENTS_MAX));
        for _ in 0..count {
            elements.push(T::decode(input)?);
        }
        Ok(Some(elements))
    }
}
