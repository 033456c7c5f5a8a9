//! The frames and records of the schema registry.

use bytes::Bytes;
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::messages::*;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::SCHEMAS;
use highwater_protocol::schema_record::*;

use super::messages::check;
use super::metadata_records::check_since;

#[test]
fn call_registry_request_and_response_match_their_vectors() {
    let request = CallRegistryRequest {
        method: "GET".into(),
        target: "/schemas/ids/7".into(),
        body: Bytes::new(),
        is_relayed: false,
    };
    let response = CallRegistryResponse {
        status: 200,
        body: r#"{"schema":"\"int\""}"#.into(),
        valid_for: Some("orders-value".into()),
    };
    check(119, &request, &response);
}

#[test]
fn allocate_schema_ids_request_and_response_match_their_vectors() {
    let request = AllocateSchemaIdsRequest {
        lowest: 8,
        count: 100,
    };
    check(120, &request, &AllocateSchemaIdsResponse { first: 101 });
    let record = MetadataRecord::SchemaIdsAllocated { next: 201 };
    check_since(SCHEMAS, &record);
    assert!(record.encode(MetadataVersion::new(6)).is_err());
}

fn bytes(hex: &str) -> Bytes {
    let hex = hex.replace(' ', "");
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// The bytes follow the tables of `broker/coordinator/src/schemas.rs`.
#[track_caller]
fn check_stored(record: &SchemaRecord, key: &str, value: Option<&str>) {
    let (key, value) = (bytes(key), value.map(bytes));
    assert_eq!((&record.key(), &record.value()), (&key, &value));
    assert_eq!(&SchemaRecord::decode(&key, value.as_ref()).unwrap(), record);
}

fn version() -> VersionKey {
    VersionKey {
        subject: "s".into(),
        version: 3,
    }
}

fn schema(kind: &str, text: &str) -> SchemaRecord {
    let schema = StoredSchema {
        kind: kind.parse().unwrap(),
        text: text.into(),
        references: vec![StoredReference {
            name: "n".into(),
            at: version(),
        }],
        hash: Digest { high: 1, low: 2 },
        guid: Digest { high: 3, low: 4 },
    };
    SchemaRecord::Schema(7, schema.into())
}

#[test]
fn schema_registry_records_encode_to_the_expected_bytes() {
    for (number, kind) in ["AVRO", "PROTOBUF", "JSON"].iter().enumerate() {
        let value = format!(
            "0001 0{number} 00000002 7b7d 00000001 0001 6e 0001 73 00000003 \
             0000000000000001 0000000000000002 0000000000000003 0000000000000004"
        );
        check_stored(&schema(kind, "{}"), "0001 00000007", Some(&value));
    }
    let (id, is_deleted, key) = (7, true, "0002 0001 73 00000003");
    let deleted = SchemaRecord::Version(version(), Some(VersionValue { id, is_deleted }));
    check_stored(&deleted, key, Some("0001 00000007 01"));
    check_stored(&SchemaRecord::Version(version(), None), key, None);

    let check_settings = |level, mode, value: String| {
        let record = SchemaRecord::Settings("s".into(), Some(SubjectSettings { level, mode }));
        check_stored(&record, "0003 0001 73", Some(&value));
    };
    let levels =
        "NONE BACKWARD BACKWARD_TRANSITIVE FORWARD FORWARD_TRANSITIVE FULL FULL_TRANSITIVE";
    for (number, level) in levels.split(' ').enumerate() {
        check_settings(level.parse().ok(), None, format!("0001 01 0{number} 00"));
    }
    let modes = "READWRITE READONLY READONLY_OVERRIDE IMPORT";
    for (number, mode) in modes.split(' ').enumerate() {
        check_settings(None, mode.parse().ok(), format!("0001 00 01 0{number}"));
    }
    check_stored(
        &SchemaRecord::Settings(String::new(), None),
        "0003 0000",
        None,
    );
}

#[test]
fn a_schema_of_the_largest_size_is_stored_whole() {
    let record = schema("AVRO", &"x".repeat(1 << 20));
    let read = SchemaRecord::decode(&record.key(), record.value().as_ref());
    assert!(read.is_ok_and(|read| read == record));
}

#[test]
fn malformed_or_unknown_schema_registry_records_fail_to_decode() {
    for (key, value) in [
        ("0005 0000", None),
        ("0001 00000007", None),
        ("0003 0000", Some("0002 00 00")),
        ("0003 0000", Some("0001 01 07 00")),
        ("0003 0000", Some("0001 00")),
    ] {
        let read = SchemaRecord::decode(&bytes(key), value.map(bytes).as_ref());
        assert!(read.is_err(), "{key} {value:?}");
    }
}
