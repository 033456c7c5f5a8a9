//! The declaration of structures.

use highwater_protocol::codec::DecodeError;

use super::{Reader, TaggedFields, Version, Wire, Writer};

/// Which versions have a field, and how.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rule {
    /// The first version.
    pub(crate) from: i16,
    /// The last version.
    pub(crate) to: i16,
    /// The first version in which the field may be null.
    pub(crate) null_from: i16,
    /// The tag, if the field is a tagged one.
    pub(crate) tag: Option<u32>,
}

impl Rule {
    /// A field that all versions have.
    pub(crate) const ALWAYS: Self = Self {
        from: 0,
        to: i16::MAX,
        null_from: 0,
        tag: None,
    };

    const fn has(self, version: Version) -> bool {
        self.from <= version.number && version.number <= self.to
    }

    pub(crate) fn encode(self, value: &impl Wire, out: &mut Writer) {
        if self.tag.is_none() && self.has(out.version) {
            out.may_be_null = out.version.number >= self.null_from;
            value.encode(out);
        }
    }

    /// Tagged fields with their default value are left out.
    pub(crate) fn encode_tagged<T: Wire + PartialEq>(
        self,
        value: &T,
        default: impl FnOnce() -> T,
        version: Version,
        fields: &mut TaggedFields,
    ) {
        if let Some(tag) = self.tag
            && self.has(version)
            && *value != default()
        {
            fields.add(tag, value, version);
        }
    }

    pub(crate) fn decode<T: Wire>(
        self,
        value: &mut T,
        input: &mut Reader,
    ) -> Result<(), DecodeError> {
        if self.tag.is_none() && self.has(input.version) {
            *value = T::decode(input)?;
        }
        Ok(())
    }

    /// Returns whether the tag is that of this field.
    pub(crate) fn decode_tagged<T: Wire>(
        self,
        value: &mut T,
        tag: u32,
        input: &mut Reader,
    ) -> Result<bool, DecodeError> {
        let is_this = self.tag == Some(tag) && self.has(input.version);
        if is_this {
            *value = T::decode(input)?;
        }
        Ok(is_this)
    }
}

/// Declares structures with their fields in the order of the wire:
///
/// ```text
/// Name {
///     field: Type;                  all versions have it
///     field: Type [7..] = -1;       since version 7; before, it is -1
///     field: Type [..=12];          up to version 12
///     field: Type [10.., tag 0];    a tagged field since version 10
///     field: Option<Type> [null 7]; never null before version 7
/// }
/// ```
macro_rules! message {
    ($(
        $(#[$meta:meta])*
        $name:ident { $( $field:ident : $ty:ty $([$($rule:tt)+])? $(= $default:expr)?; )* }
    )+) => {$(
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            $( pub $field: $ty, )*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $( $field: $crate::codec::message!(@default $($default)?), )* }
            }
        }

        impl $crate::codec::Wire for $name {
            fn encode(&self, out: &mut $crate::codec::Writer) {
                $(
                    const { $crate::codec::message!(@rule $($($rule)+)?) }.encode(&self.$field, out);
                )*
                if out.version().is_flexible {
                    let mut fields = $crate::codec::TaggedFields::default();
                    $(
                        const { $crate::codec::message!(@rule $($($rule)+)?) }.encode_tagged(
                            &self.$field,
                            || $crate::codec::message!(@default $($default)?),
                            out.version(),
                            &mut fields,
                        );
                    )*
                    fields.write(out);
                }
            }

            fn decode(
                input: &mut $crate::codec::Reader,
            ) -> Result<Self, highwater_protocol::codec::DecodeError> {
                let mut message = Self::default();
                $(
                    const { $crate::codec::message!(@rule $($($rule)+)?) }
                        .decode(&mut message.$field, input)?;
                )*
                if input.version().is_flexible {
                    input.take_tagged(&mut |tag, input| Ok(false $(
                        || const { $crate::codec::message!(@rule $($($rule)+)?) }
                            .decode_tagged(&mut message.$field, tag, input)?
                    )*))?;
                }
                Ok(message)
            }
        }

        #[cfg(test)]
        impl $crate::sample::Sample for $name {
            fn sample(source: &mut $crate::sample::Source) -> Self {
                let version = source.version;
                Self { $(
                    $field: const { $crate::codec::message!(@rule $($($rule)+)?) }.sample(
                        stringify!($field),
                        version,
                        source,
                        || $crate::codec::message!(@default $($default)?),
                    ),
                )* }
            }
        }
    )+};

    (@default) => { Default::default() };
    (@default $default:expr) => { $default };

    (@rule) => { $crate::codec::Rule::ALWAYS };
    (@rule $from:literal ..) => {
        $crate::codec::Rule { from: $from, ..$crate::codec::Rule::ALWAYS }
    };
    (@rule ..= $to:literal) => {
        $crate::codec::Rule { to: $to, ..$crate::codec::Rule::ALWAYS }
    };
    (@rule $from:literal ..= $to:literal) => {
        $crate::codec::Rule { from: $from, to: $to, ..$crate::codec::Rule::ALWAYS }
    };
    (@rule null $null_from:literal) => {
        $crate::codec::Rule { null_from: $null_from, ..$crate::codec::Rule::ALWAYS }
    };
    (@rule $from:literal .., tag $tag:literal) => {
        $crate::codec::Rule { from: $from, tag: Some($tag), ..$crate::codec::Rule::ALWAYS }
    };
}

/// Makes a structure one that can be null: a byte in front of it says so.
macro_rules! nullable {
    ($name:ident) => {
        impl $crate::codec::Nullable for $name {
            fn encode_null(out: &mut $crate::codec::Writer) {
                $crate::codec::Wire::encode(&-1_i8, out);
            }
            fn encode_present(&self, out: &mut $crate::codec::Writer) {
                $crate::codec::Wire::encode(&1_i8, out);
                $crate::codec::Wire::encode(self, out);
            }
            fn decode_nullable(
                input: &mut $crate::codec::Reader,
            ) -> Result<Option<Self>, highwater_protocol::codec::DecodeError> {
                let flag: i8 = $crate::codec::Wire::decode(input)?;
                if flag < 0 {
                    return Ok(None);
                }
                $crate::codec::Wire::decode(input).map(Some)
            }
        }
    };
}

pub(crate) use {message, nullable};
