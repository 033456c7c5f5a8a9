//! Declaring messages: one list of fields gives the struct, its encoder, its decoder, its layout for
//! [`crate::schema`], and its JSON, in which fields have the same names and values of enums are in
//! `snake_case`.

/// Declares a struct and its [`Wire`] form in one place. `field: Type, since N` marks a field that
/// exists from version N of its API on.
///
/// A struct may have one of these attributes after its comment:
///
/// - `#[non_exhaustive]`, if the client exports it, so that it can get further fields. It gets a function `new`, which takes the
///   fields without `since`.
/// - `#[doc(hidden)]`, to leave it out of the crate's documentation.
///
/// `pub struct Name non_exhaustive` is for a response that the client exports: the default feature `answer` makes it exhaustive.
macro_rules! wire_struct {
    ($(#[doc = $doc:literal])* #[non_exhaustive] pub struct $name:ident { $($fields:tt)* }) => {
        wire_struct!(@declare [#[non_exhaustive]] [$($doc)*] $name { $($fields)* });
        wire_struct!(@new $name [] [] $($fields)*);
    };
    ($(#[doc = $doc:literal])* #[doc(hidden)] pub struct $name:ident { $($fields:tt)* }) => {
        wire_struct!(@declare [#[doc(hidden)]] [$($doc)*] $name { $($fields)* });
    };
    ($(#[doc = $doc:literal])* pub struct $name:ident $($non_exhaustive:ident)? { $($fields:tt)* }) => {
        wire_struct!(
            @declare [$(#[cfg_attr(not(feature = "answer"), $non_exhaustive)])?] [$($doc)*] $name { $($fields)* }
        );
    };
    (
        @declare [$($attribute:tt)*] [$($doc:literal)*] $name:ident {
            $( $(#[doc = $field_doc:literal])* pub $field:ident : $ty:ty $(, since $since:literal)? ; )*
        }
    ) => {
        $(#[doc = $doc])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
        $($attribute)*
        pub struct $name {
            $( $(#[doc = $field_doc])* pub $field: $ty, )*
        }

        impl $crate::codec::Wire for $name {
            const SIZE_MIN: usize = 0 $( + wire_struct!(@size $ty $(, $since)?) )*;

            fn encode(&self, out: &mut $crate::codec::Encoder, version: $crate::codec::ApiVersion) {
                $( wire_struct!(@encode self.$field, out, version $(, $since)?); )*
                let _ = (out, version);
            }

            fn decode(
                input: &mut $crate::codec::Decoder,
                version: $crate::codec::ApiVersion,
            ) -> Result<Self, $crate::codec::DecodeError> {
                $( let $field = wire_struct!(@decode $ty, input, version $(, $since)?); )*
                let _ = (input, version);
                Ok(Self { $( $field, )* })
            }

            fn describe(schema: &mut $crate::schema::Schema) -> $crate::schema::Type {
                let doc = concat!($( $doc, "\n", )*);
                schema.add_struct(stringify!($name), doc, |schema| vec![$(
                    wire_struct!(@field schema, $field, $ty, [$($field_doc)*] $(, $since)?),
                )*])
            }
        }

        #[cfg(test)]
        impl $crate::sample::Sample for $name {
            fn sample(source: &mut $crate::random::Random) -> Self {
                Self { $( $field: $crate::sample::Sample::sample(source), )* }
            }
        }
    };
    // These rules sort the fields, one at a time, into those of version 1 and the later ones.
    (
        @new $name:ident [$($first:tt)*] [$($later:tt)*]
        $(#[doc = $doc:literal])* pub $field:ident : $ty:ty; $($rest:tt)*
    ) => {
        wire_struct!(@new $name [$($first)* $field: $ty,] [$($later)*] $($rest)*);
    };
    (
        @new $name:ident [$($first:tt)*] [$($later:tt)*]
        $(#[doc = $doc:literal])* pub $field:ident : $ty:ty, since $since:literal; $($rest:tt)*
    ) => {
        wire_struct!(@new $name [$($first)*] [$($later)* $field] $($rest)*);
    };
    (@new $name:ident [$($first:ident : $ty:ty,)*] [$($later:ident)*]) => {
        impl $name {
            /// Takes the fields of version 1. Those of later versions get their defaults.
            #[must_use]
            pub fn new($($first: $ty),*) -> Self {
                Self { $( $first, )* $( $later: Default::default(), )* }
            }
        }
    };
    (@field $schema:ident, $field:ident, $ty:ty, [$($doc:literal)*] $(, $since:literal)?) => {
        $crate::schema::Field {
            name: stringify!($field),
            ty: <$ty as $crate::codec::Wire>::describe($schema),
            since: 1 $( * $since )?,
            doc: concat!($( $doc, "\n", )*).trim(),
        }
    };
    (@size $ty:ty) => { <$ty as $crate::codec::Wire>::SIZE_MIN };
    (@size $ty:ty, $since:literal) => { 0 };
    (@encode $value:expr, $out:tt, $version:tt) => {
        $crate::codec::Wire::encode(&$value, $out, $version)
    };
    (@encode $value:expr, $out:tt, $version:tt, $since:literal) => {
        if $version.0 >= $since { $crate::codec::Wire::encode(&$value, $out, $version) }
    };
    (@decode $ty:ty, $input:tt, $version:tt) => {
        <$ty as $crate::codec::Wire>::decode($input, $version)?
    };
    (@decode $ty:ty, $input:tt, $version:tt, $since:literal) => {
        if $version.0 >= $since {
            <$ty as $crate::codec::Wire>::decode($input, $version)?
        } else {
            <$ty>::default()
        }
    };
}

/// Declares an enum that is one byte on the wire. A new one has the same attributes as a new struct.
macro_rules! wire_enum {
    ($(#[doc = $doc:literal])* #[non_exhaustive] pub enum $name:ident { $($values:tt)* }) => {
        $crate::codec::wire_enum!(@declare [#[non_exhaustive]] [$($doc)*] $name { $($values)* });
    };
    ($(#[doc = $doc:literal])* #[doc(hidden)] pub enum $name:ident { $($values:tt)* }) => {
        $crate::codec::wire_enum!(@declare [#[doc(hidden)]] [$($doc)*] $name { $($values)* });
    };
    ($(#[doc = $doc:literal])* pub enum $name:ident { $($values:tt)* }) => {
        $crate::codec::wire_enum!(@declare [] [$($doc)*] $name { $($values)* });
    };
    (
        @declare [$($attribute:tt)*] [$($doc:literal)*]
        $name:ident { $( $(#[doc = $value_doc:literal])* $variant:ident = $value:literal, )* }
    ) => {
        $(#[doc = $doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize)]
        #[serde(rename_all = "snake_case")]
        $($attribute)*
        pub enum $name { $( $(#[doc = $value_doc])* $variant, )* }

        impl $crate::codec::Wire for $name {
            const SIZE_MIN: usize = 1;
            fn encode(&self, out: &mut $crate::codec::Encoder, _: $crate::codec::ApiVersion) {
                out.put_raw(&[match self { $( Self::$variant => $value, )* }]);
            }
            fn decode(
                input: &mut $crate::codec::Decoder,
                version: $crate::codec::ApiVersion,
            ) -> Result<Self, $crate::codec::DecodeError> {
                match <u8 as $crate::codec::Wire>::decode(input, version)? {
                    $( $value => Ok(Self::$variant), )*
                    other => Err($crate::codec::DecodeError::Invalid {
                        what: stringify!($name),
                        value: other.into(),
                    }),
                }
            }

            fn describe(schema: &mut $crate::schema::Schema) -> $crate::schema::Type {
                let doc = concat!($( $doc, "\n", )*);
                schema.add_enum(stringify!($name), doc, vec![$(
                    $crate::schema::EnumValue {
                        name: stringify!($variant),
                        number: $value,
                        holds: None,
                        doc: concat!($( $value_doc, "\n", )*).trim(),
                    },
                )*])
            }
        }

        #[cfg(test)]
        impl $crate::sample::Sample for $name {
            fn sample(source: &mut $crate::random::Random) -> Self {
                *source.one_of(&[$( Self::$variant, )*])
            }
        }
    };
}

pub(crate) use {wire_enum, wire_struct};
