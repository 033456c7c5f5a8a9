//! Bytes of a message that must not reach a log.

use std::fmt;

use bytes::Bytes;

use crate::codec::{ApiVersion, DecodeError, Decoder, Encoder, Wire};
use crate::schema::{Schema, Type};

/// A key, a proof or a token. It is `bytes` on the wire, and `***` in `Debug` and JSON, so that messages and records that
/// contain one can be printed.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Masked(Bytes);

impl Masked {
    /// Copies the bytes.
    #[must_use]
    pub fn new(bytes: impl AsRef<[u8]>) -> Self {
        Self(Bytes::copy_from_slice(bytes.as_ref()))
    }

    /// The bytes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Masked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl serde::Serialize for Masked {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("***")
    }
}

impl Wire for Masked {
    const SIZE_MIN: usize = Bytes::SIZE_MIN;

    fn encode(&self, out: &mut Encoder, version: ApiVersion) {
        self.0.encode(out, version);
    }

    /// A copy: keys live long, and a slice would keep the whole receive buffer.
    fn decode(input: &mut Decoder, version: ApiVersion) -> Result<Self, DecodeError> {
        Bytes::decode(input, version).map(Self::new)
    }

    fn describe(schema: &mut Schema) -> Type {
        Bytes::describe(schema)
    }
}

#[cfg(test)]
impl crate::sample::Sample for Masked {
    fn sample(source: &mut crate::random::Random) -> Self {
        Self(Bytes::sample(source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata_record::MetadataRecord;

    #[test]
    fn secrets_are_masked_in_debug_and_json_output() {
        let secret = Masked::new("hunter2");
        assert_eq!(serde_json::to_string(&secret).unwrap(), "\"***\"");
        let record = MetadataRecord::LoginSecretChosen { secret };
        assert_eq!(format!("{record:?}"), "LoginSecretChosen { secret: *** }");
    }
}
