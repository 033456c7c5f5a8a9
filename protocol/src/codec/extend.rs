//! Declaring a message that has grown since it was released.
//!
//! Programs build released structs as literals, so such a struct can never get another field. Its
//! later fields go into an *extension*: a non-exhaustive struct that holds the released one as `base`.

/// Declares a released struct and its extension, which are one message on the wire.
///
/// Both types read and write every version. The released one sends the defaults of the later fields,
/// and skips them when it reads, so a program that does not know the extension can use whichever
/// version it negotiates. The schema and the JSON show one struct, under the released name.
macro_rules! extended_struct {
    (
        $(#[doc = $doc:literal])*
        pub struct $name:ident $($non_exhaustive:ident)? {
            $( $(#[doc = $field_doc:literal])* pub $field:ident : $ty:ty $(, since $since:literal)? ; )*
        }

        pub extension $extended:ident {
            $( $(#[doc = $later_doc:literal])* pub $later:ident : $later_ty:ty, since $later_since:literal; )*
        }
    ) => {
        $(#[doc = $doc])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
        $(#[cfg_attr(not(feature = "answer"), $non_exhaustive)])?
        pub struct $name {
            $( $(#[doc = $field_doc])* pub $field: $ty, )*
        }

        #[doc = concat!("A [`", stringify!($name), "`] with the fields of later versions. Create it with `From`.")]
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
        #[non_exhaustive]
        pub struct $extended {
            /// The fields of the released struct.
            #[serde(flatten)]
            pub base: $name,
            $( $(#[doc = $later_doc])* pub $later: $later_ty, )*
        }

        impl From<$name> for $extended {
            fn from(base: $name) -> Self {
                Self { base, $( $later: <$later_ty>::default(), )* }
            }
        }

        impl std::ops::Deref for $extended {
            type Target = $name;

            fn deref(&self) -> &$name {
                &self.base
            }
        }

        impl $crate::codec::Wire for $name {
            const SIZE_MIN: usize = <$extended as $crate::codec::Wire>::SIZE_MIN;

            fn encode(&self, out: &mut $crate::codec::Encoder, version: $crate::codec::ApiVersion) {
                $( $crate::codec::wire_struct!(@encode self.$field, out, version $(, $since)?); )*
                $( $crate::codec::wire_struct!(@encode <$later_ty>::default(), out, version, $later_since); )*
            }

            fn decode(
                input: &mut $crate::codec::Decoder,
                version: $crate::codec::ApiVersion,
            ) -> Result<Self, $crate::codec::DecodeError> {
                <$extended as $crate::codec::Wire>::decode(input, version).map(|extended| extended.base)
            }

            fn describe(schema: &mut $crate::schema::Schema) -> $crate::schema::Type {
                <$extended as $crate::codec::Wire>::describe(schema)
            }
        }

        impl $crate::codec::Wire for $extended {
            const SIZE_MIN: usize = 0 $( + $crate::codec::wire_struct!(@size $ty $(, $since)?) )*;

            fn encode(&self, out: &mut $crate::codec::Encoder, version: $crate::codec::ApiVersion) {
                $( $crate::codec::wire_struct!(@encode self.base.$field, out, version $(, $since)?); )*
                $( $crate::codec::wire_struct!(@encode self.$later, out, version, $later_since); )*
            }

            fn decode(
                input: &mut $crate::codec::Decoder,
                version: $crate::codec::ApiVersion,
            ) -> Result<Self, $crate::codec::DecodeError> {
                $( let $field = $crate::codec::wire_struct!(@decode $ty, input, version $(, $since)?); )*
                $( let $later = $crate::codec::wire_struct!(@decode $later_ty, input, version, $later_since); )*
                Ok(Self { base: $name { $( $field, )* }, $( $later, )* })
            }

            fn describe(schema: &mut $crate::schema::Schema) -> $crate::schema::Type {
                let doc = concat!($( $doc, "\n", )*);
                schema.add_struct(stringify!($name), doc, |schema| vec![
                    $( $crate::codec::wire_struct!(@field schema, $field, $ty, [$($field_doc)*] $(, $since)?), )*
                    $( $crate::codec::wire_struct!(@field schema, $later, $later_ty, [$($later_doc)*], $later_since), )*
                ])
            }
        }

        #[cfg(test)]
        impl $crate::sample::Sample for $extended {
            fn sample(source: &mut $crate::random::Random) -> Self {
                Self {
                    base: $name { $( $field: $crate::sample::Sample::sample(source), )* },
                    $( $later: $crate::sample::Sample::sample(source), )*
                }
            }
        }
    };
}

pub(crate) use extended_struct;
