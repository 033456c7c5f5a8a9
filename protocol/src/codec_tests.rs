//! Tests of the encoding, over all messages.

use proptest::prelude::*;

use super::*;
use crate::api::{Api, Request};
use crate::error_code::ErrorCode;
use crate::frame::decode_body;
use crate::ids::{Offset, Timestamp, TopicId, TopicName};
use crate::messages as m;
use crate::random::Random;
use crate::sample::{Sample, SampledVisitor};

const V1: ApiVersion = ApiVersion(1);

fn encoded<T: Wire>(value: &T) -> Bytes {
    encoded_in(V1, value)
}

fn encoded_in<T: Wire>(version: ApiVersion, value: &T) -> Bytes {
    let mut out = Encoder::new();
    value.encode(&mut out, version);
    out.into_bytes()
}

fn decoded<T: Wire>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_body(Decoder::new(Bytes::copy_from_slice(bytes)), V1)
}

/// The newest version has every field. Older ones leave some out, which have their defaults afterwards.
fn round_trip<T: Wire + PartialEq + std::fmt::Debug>(
    value: &T,
    version: ApiVersion,
    newest: ApiVersion,
) {
    let mut out = Encoder::new();
    value.encode(&mut out, version);
    let length = out.len();
    let slices = out.finish();
    let has_empty = slices.iter().any(Bytes::is_empty);
    assert!(!has_empty, "an empty slice in {slices:?}");
    let bytes = Bytes::from(slices.concat());
    assert_eq!(bytes.len(), length);
    assert!(length >= T::SIZE_MIN, "SIZE_MIN of {value:?} is too large");
    let read = decode_body::<T>(Decoder::new(bytes.clone()), version).unwrap();
    if version == newest {
        assert_eq!(&read, value);
    }
    assert_eq!(encoded_in(version, &read), bytes);

    // No prefix is the message, and nothing may follow it.
    for end in (0..length).take(300) {
        assert!(decode_body::<T>(Decoder::new(bytes.slice(..end)), version).is_err());
    }
    let longer = Bytes::from([&bytes[..], &[0]].concat());
    let trailing = Err(DecodeError::TrailingBytes { left: 1 });
    assert_eq!(decode_body::<T>(Decoder::new(longer), version), trailing);
}

struct RoundTrip<'a>(&'a mut Random);

impl SampledVisitor for RoundTrip<'_> {
    fn visit<R: Request<Response: Sample> + Sample>(self) {
        let (lowest, highest) = R::API.versions();
        for version in lowest.0..=highest.0 {
            round_trip(&R::sample(self.0), ApiVersion(version), highest);
            round_trip(&R::Response::sample(self.0), ApiVersion(version), highest);
        }
    }
}

proptest! {
    #[test]
    fn every_message_round_trips(seed: u64) {
        let mut source = Random::new(seed);
        for api in Api::ALL {
            api.visit_sampled(RoundTrip(&mut source));
        }
    }

    #[test]
    fn an_overlong_string_is_truncated_at_a_character_boundary(text in "[aäœ🦀]{0,40}", repeat in 1_usize..3000) {
        let text = text.repeat(repeat);
        let back: String = decoded(&encoded(&text)).unwrap();
        prop_assert!(text.starts_with(&back));
        prop_assert!(back == text || back.len() > usize::from(u16::MAX) - 4);
    }
}

#[test]
fn basic_wire_types_encode_to_the_documented_bytes() {
    assert_eq!(&encoded(&0x1234_u16)[..], [0x12, 0x34]);
    let minus_two = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe];
    assert_eq!(&encoded(&-2_i64)[..], minus_two);
    assert_eq!(&encoded(&true)[..], [1]);
    assert_eq!(&encoded(&"hé".to_owned())[..], [0, 3, b'h', 0xc3, 0xa9]);
    let bytes = Bytes::from_static(b"ab");
    assert_eq!(&encoded(&bytes)[..], [0, 0, 0, 2, b'a', b'b']);
    assert_eq!(&encoded(&vec![1_u8, 2])[..], [0, 0, 0, 2, 1, 2]);
    assert_eq!(&encoded(&Some(7_u8))[..], [1, 7]);
    assert_eq!(&encoded(&None::<u8>)[..], [0]);
    assert_eq!(&encoded(&TopicId::from_bytes([7; 16]))[..], [7; 16]);
    assert_eq!(&encoded(&m::OffsetSpec::LogEnd)[..], [3]);
    let at = m::OffsetSpec::At(Timestamp::from_millis(1));
    assert_eq!(&encoded(&at)[..], [5, 0, 0, 0, 0, 0, 0, 0, 1]);
}

#[test]
fn large_byte_strings_are_encoded_and_decoded_without_copying() {
    let large = Bytes::from(vec![7_u8; 100_000]);
    let mut out = Encoder::new();
    vec![large.clone(), Bytes::from_static(b"small"), large.clone()].encode(&mut out, V1);
    let slices = out.finish();
    assert_eq!(slices.len(), 4);
    assert_eq!(slices[1].as_ptr(), large.as_ptr());
    assert_eq!(slices[3].as_ptr(), large.as_ptr());

    let frame = Bytes::from(slices.concat());
    let back: Vec<Bytes> = decode_body(Decoder::new(frame.clone()), V1).unwrap();
    assert_eq!(back[0], large);
    assert!(frame.as_ptr_range().contains(&back[2].as_ptr()), "copied");
}

#[test]
fn each_kind_of_invalid_value_has_its_own_decode_error() {
    let invalid = |what, value| DecodeError::Invalid { what, value };
    assert_eq!(decoded::<bool>(&[2]), Err(invalid("bool", 2)));
    assert_eq!(decoded::<Option<u8>>(&[9, 0]), Err(invalid("bool", 9)));
    assert_eq!(decoded::<String>(&[0, 1, 0xff]), Err(DecodeError::Utf8));
    let offset = decoded::<Offset>(&[0xff; 8]);
    assert_eq!(offset, Err(invalid("offset", u64::MAX)));
    assert_eq!(decoded::<m::Acks>(&[3]), Err(invalid("Acks", 3)));
    let name = decoded::<TopicName>(&[0, 1, b'/']);
    assert!(matches!(name, Err(DecodeError::TopicName(_))));
    let truncated = DecodeError::Truncated {
        what: "u32",
        needed: 4,
        left: 2,
    };
    assert_eq!(decoded::<u32>(&[0, 0]), Err(truncated));
}

#[test]
fn an_array_length_larger_than_the_input_is_refused_as_truncated() {
    let mut body = u32::MAX.to_be_bytes().to_vec();
    body.extend([0; 1000]);
    for error in [
        decoded::<Vec<u8>>(&body).unwrap_err(),
        decoded::<Vec<String>>(&body).unwrap_err(),
        decoded::<Vec<m::ProduceTopic>>(&body).unwrap_err(),
        decoded::<Bytes>(&body).map(drop).unwrap_err(),
    ] {
        assert!(matches!(error, DecodeError::Truncated { .. }), "{error}");
    }
}

/// An element of an array must not be much larger in memory than the bytes that can stand for it:
/// a frame would otherwise unfold to many times its size.
#[test]
fn decoded_array_elements_take_at_most_16_times_their_wire_size() {
    fn ratio<T: Wire>() -> usize {
        size_of::<T>().div_ceil(T::SIZE_MIN)
    }
    let ratios = [
        ratio::<String>(),
        ratio::<m::ProduceTopic>(),
        ratio::<m::ProducePartition>(),
        ratio::<m::FetchTopic>(),
        ratio::<m::FetchPartition>(),
        ratio::<m::FetchPartitionResult>(),
        ratio::<m::ListOffsetsPartition>(),
        ratio::<m::DeleteRecordsPartition>(),
        ratio::<m::NewTopic>(),
        ratio::<m::ConfigEntry>(),
        ratio::<m::ConfigChange>(),
        ratio::<m::TopicConfigChanges>(),
        ratio::<m::MorePartitions>(),
        ratio::<m::TopicMetadata>(),
        ratio::<m::PartitionMetadata>(),
        ratio::<m::BrokerDescription>(),
        ratio::<m::ApiRange>(),
    ];
    assert!(ratios.iter().all(|ratio| *ratio <= 16), "{ratios:?}");
}

#[test]
fn unknown_error_codes_round_trip() {
    let code = ErrorCode::from_code(54_321);
    assert_eq!(decoded::<ErrorCode>(&encoded(&code)), Ok(code));
}

#[allow(unreachable_pub)]
mod versions {
    use super::*;

    wire_struct! {
        /// Grew a field.
        #[non_exhaustive]
        pub struct Grown {
            /// There from the start.
            pub old: u16;
            /// Came with version 2.
            pub new: Option<u32>, since 2;
        }
    }

    wire_enum! {
        /// May get further values.
        #[non_exhaustive]
        pub enum Open {
            /// The only one so far.
            First = 3,
        }
    }

    #[test]
    fn a_later_field_does_not_change_the_constructor_of_a_non_exhaustive_struct() {
        assert_eq!(Grown::new(7), Grown { old: 7, new: None });
    }

    #[test]
    fn a_non_exhaustive_enum_still_rejects_unknown_values() {
        assert_eq!(decoded::<Open>(&[3]), Ok(Open::First));
        decoded::<Open>(&[4]).unwrap_err();
    }

    #[test]
    fn a_field_is_omitted_in_api_versions_older_than_the_one_that_added_it() {
        let value = Grown {
            old: 7,
            new: Some(9),
        };
        let bytes = |version| encoded_in(ApiVersion(version), &value);
        let back = |bytes, version| decode_body::<Grown>(Decoder::new(bytes), ApiVersion(version));
        assert_eq!(&bytes(1)[..], [0, 7]);
        assert_eq!(back(bytes(1), 1), Ok(Grown { old: 7, new: None }));
        assert_eq!(&bytes(2)[..], [0, 7, 1, 0, 0, 0, 9]);
        assert_eq!(back(bytes(2), 2), Ok(value.clone()));
        let trailing = DecodeError::TrailingBytes { left: 5 };
        assert_eq!(back(bytes(2), 1), Err(trailing));
        assert_eq!(Grown::SIZE_MIN, 2);
        let mut schema = crate::schema::Schema::default();
        Grown::describe(&mut schema);
        let layout = schema.structs().next().unwrap();
        let fields = layout.fields.iter();
        let fields: Vec<_> = fields
            .map(|f| (f.name, f.ty.wire(), f.since, f.doc))
            .collect();
        let new = ("new", "option<u32>".to_owned(), 2, "Came with version 2.");
        assert_eq!(fields[1], new);
    }
}
