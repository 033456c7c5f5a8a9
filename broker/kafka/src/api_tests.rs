//! Compares every message in every version with the crate `kafka-protocol`, which is generated from Kafka's
//! specifications, and with vectors that Kafka's own classes have written.

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::codec::Encoder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::Timestamp;

use super::*;
use crate::sample::{Sample, Source};

fn whole(message: &impl Wire, version: Version) -> Bytes {
    let mut out = Writer::new(Encoder::new(), version);
    message.encode(&mut out);
    out.finish().into_bytes()
}

/// The other crate takes long to compile: `cargo test -p highwater-kafka --features comparison`.
#[cfg(feature = "comparison")]
mod comparison {
    use bytes::BytesMut;
    use kafka_protocol::messages as theirs;
    use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message};

    use super::*;

    const SAMPLES: u64 = 100;
    /// Versions that `kafka-protocol` does not know yet.
    const NEWER: [(ApiKey, i16); 5] = [
        (ApiKey::OffsetCommit, 10),
        (ApiKey::OffsetFetch, 10),
        (ApiKey::ShareFetch, 2),
        (ApiKey::ShareAcknowledge, 2),
        (ApiKey::DescribeShareGroupOffsets, 1),
    ];

    fn compare<Ours, Theirs>(api: ApiKey, number: i16, name: &str)
    where
        Ours: Wire + Sample + PartialEq + std::fmt::Debug,
        Theirs: Decodable + Encodable + Message,
    {
        if number > Theirs::VERSIONS.max {
            assert!(NEWER.contains(&(api, number)), "{name} {number}");
            return;
        }
        // It lacks the versions that Kafka 4 has dropped. The vectors have them.
        if number < Theirs::VERSIONS.min {
            return;
        }
        let version = api.version(number);
        for seed in 0..SAMPLES {
            let ours = Ours::sample(&mut Source::new(seed, number));
            let bytes = whole(&ours, version);
            let mut input = bytes.clone();
            let theirs = Theirs::decode(&mut input, number)
                .unwrap_or_else(|error| panic!("{name} {number}: {error}\n{ours:#?}"));
            assert!(input.is_empty(), "{name} {number}: {ours:#?}");
            let mut again = BytesMut::new();
            theirs.encode(&mut again, number).unwrap();
            assert!(again == bytes, "{name} {number}: {ours:#?}");
            let read: Ours = read_body(Reader::new(bytes, version, 10_000)).unwrap();
            assert_eq!(read, ours, "{name} {number}");
        }
    }

    #[test]
    fn every_message_encodes_as_in_the_kafka_protocol_crate() {
        macro_rules! compare_apis {
        ($( $name:ident $module:ident $request:ident $response:ident; )+) => {$(
            let api = ApiKey::$name;
            for number in api.versions() {
                compare::<$module::$request, theirs::$request>(api, number, stringify!($request));
                compare::<$module::$response, theirs::$response>(
                    api,
                    number,
                    stringify!($response),
                );
                assert_eq!(
                    theirs::$request::header_version(number) == 2,
                    api.version(number).is_flexible,
                    "{api:?} {number}"
                );
                assert_eq!(
                    theirs::$response::header_version(number) == 1,
                    api.response_header(number).is_flexible,
                    "{api:?} {number}"
                );
            }
        )+};
    }
        for_each_kafka_api!(compare_apis);
    }
}

/// Decodes a vector of `vectors/jvm.txt`. Returns the first field that does not have the value of its name.
fn misread<Ours: Wire + Sample + std::fmt::Debug>(
    api: ApiKey,
    number: i16,
    name: &str,
) -> Option<String> {
    let prefix = format!("{name} {number} ");
    let mut lines = include_str!("../vectors/jvm.txt").lines();
    let Some(hex) = lines.find_map(|line| line.strip_prefix(&prefix)) else {
        return Some(format!("{prefix}has no vector"));
    };
    let bytes = (0..hex.len()).step_by(2);
    let bytes = bytes.map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
    let mut input = Reader::new(bytes.collect(), api.version(number), 100);
    let read = Ours::decode(&mut input).unwrap_or_else(|error| panic!("{prefix}{error}"));
    assert_eq!(input.remaining(), 0, "{prefix}");
    let expected = Ours::sample(&mut Source::by_names(number));
    let (read, expected) = (format!("{read:#?}"), format!("{expected:#?}"));
    let mut fields = read.lines().zip(expected.lines());
    let (read, expected) = fields.find(|(read, expected)| read != expected)?;
    Some(format!("{prefix}{} not {}", read.trim(), expected.trim()))
}

/// A round trip cannot notice two swapped fields of one type.
#[test]
fn kafka_messages_written_by_the_java_client_decode_into_the_right_fields() {
    let mut wrong = Vec::new();
    macro_rules! read_apis {
        ($( $name:ident $module:ident $request:ident $response:ident; )+) => {$(
            let api = ApiKey::$name;
            for number in api.versions() {
                wrong.extend(misread::<$module::$request>(api, number, stringify!($request)));
                wrong.extend(misread::<$module::$response>(api, number, stringify!($response)));
            }
        )+};
    }
    for_each_kafka_api!(read_apis);
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn requests_and_responses_round_trip_with_their_headers() {
    for version in ApiKey::Metadata.versions() {
        let request = metadata::MetadataRequest::sample(&mut Source::new(1, version));
        let frame = encode_request(&request, version, 77, "tester").concat();
        let length = u32::from_be_bytes(frame[..4].try_into().unwrap());
        assert_eq!(length as usize, frame.len() - 4);
        let (start, rest) = read_start(Bytes::from(frame).slice(4..)).unwrap();
        let expected = RequestStart {
            api: 3,
            version,
            correlation_id: 77,
        };
        assert_eq!(start, expected);
        let (client, body) = read_client(ApiKey::Metadata, version, rest, 1000).unwrap();
        assert_eq!(client.as_deref(), Some("tester"));
        assert_eq!(
            read_body::<metadata::MetadataRequest>(body).unwrap(),
            request
        );

        let response = metadata::MetadataResponse::sample(&mut Source::new(2, version));
        let frame = encode_response(ApiKey::Metadata, version, 77, &response).concat();
        let frame = Bytes::from(frame).slice(4..);
        let read = read_response::<metadata::MetadataRequest>(frame, version, 1000);
        assert_eq!(read.unwrap(), (77, response));
    }
}

/// A claimed number of elements must not be allocated before they are there.
#[test]
fn a_request_with_a_huge_array_length_is_refused_before_memory_is_allocated() {
    let body = [&[0, 0, 0, 0][..], &i32::MAX.to_be_bytes()].concat();
    let version = ApiKey::Metadata.version(0);
    let read = |elements_max| {
        let body = Reader::new(body[4..].to_vec().into(), version, elements_max);
        read_body::<metadata::MetadataRequest>(body).unwrap_err()
    };
    assert_eq!(read(1000), DecodeError::TooManyElements { max: 1000 });
    assert!(matches!(read(usize::MAX), DecodeError::Truncated { .. }));
}

#[test]
fn produced_records_are_not_copied() {
    let now = Timestamp::from_millis(1);
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.push(now, None, Some(b"tea"), &[]);
    let records = builder.build();
    for number in ApiKey::Produce.versions() {
        let mut request = produce::ProduceRequest::sample(&mut Source::by_names(number));
        request.topic_data[0].partition_data[0].records = Some(records.clone());
        let version = ApiKey::Produce.version(number);
        let frame = whole(&request, version);
        let read: produce::ProduceRequest =
            read_body(Reader::new(frame.clone(), version, 10)).unwrap();
        let read = read.topic_data[0].partition_data[0].records.as_ref();
        assert!(frame.as_ptr_range().contains(&read.unwrap().as_ptr()));
    }
}

#[test]
fn skipping_the_name_of_a_client_accepts_the_same_headers_as_reading_it() {
    let headers: [&'static [u8]; 6] = [
        b"\0\x02ab\0body",
        b"\xff\xff\0body",
        b"\xff\xfe\0body",
        b"\0\x01\xff\0body",
        b"\0\x09short",
        b"\0",
    ];
    for header in headers.map(Bytes::from_static) {
        for version in [4, 12] {
            let read = read_client(ApiKey::Fetch, version, header.clone(), 10);
            let skipped = skip_client(ApiKey::Fetch, version, header.clone(), 10);
            assert_eq!(skipped.map(Reader::rest), read.map(|(_, body)| body.rest()));
        }
    }
}
