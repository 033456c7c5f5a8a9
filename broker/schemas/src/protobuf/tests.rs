//! Tests of Protobuf schemas and records.

mod agreement;

use super::imports;
use crate::{Invalid, Message, Referenced, Schema, SchemaType};
use base64::{Engine, prelude::BASE64_STANDARD};
use highwater_protocol::random::Random;
use prost_reflect::prost::encoding::{WireType, encode_key};
use prost_reflect::prost::{Message as _, encoding::encode_varint};
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use serde_json::{Value, json};

const BARE: Message<'_> = Message {
    name: None,
    is_indexed: false,
    has_iso_times: false,
};
const INDEXED: Message<'_> = Message {
    name: None,
    is_indexed: true,
    has_iso_times: false,
};

const RICH: &str = r#"package shop; // Größe {
import public "google/protobuf/descriptor.proto"; import weak "confluent/meta.proto";
option java_package = "a//b"; option optimize_for = CODE_SIZE;
extend google.protobuf.FieldOptions { repeated Size sizes = 5000; optional Order like = 5001; }
message Order {
  reserved 20, 30 to 40; reserved "old"; extensions 100 to max;
  optional string note = 2 [default = "é\n\"", json_name = "N", (sizes) = S, (sizes) = L];
  map<string, Size> by_name = 1 [(like) = { note: "x" rate: -1.5 [shop.Order.more]: 3 }];
  message Line { required bytes raw = 1 [default = "\0\xff"]; }
  oneof pay { int32 cash = 3; group Card = 4 { optional Size size = 1 [default = L]; } }
  optional double rate = 5 [default = -inf, (confluent.field_meta) = {
    params: [{ key: "b", value: "" }, { key: "a", value: "1" }], tags: ["x", "y"] }];
  map<int64, Line> lines = 6; /* last */
  extend Order { optional sint32 more = 100; }
}
enum Size { option allow_alias = true; S = 0; M = -1; L = -1 [deprecated = true]; reserved 5 to max; }
service Shop { rpc Buy(stream Order) returns (Order) { option deprecated = true; } }"#;

const EVENT: &str = "syntax = 'proto3'; package p;
import 'google/protobuf/any.proto'; import 'google/protobuf/timestamp.proto';
message Event {
  Event next = 1; google.protobuf.Any any = 2; string user_name = 3; repeated sint64 counts = 4;
  map<int32, bool> flags = 5; optional float rate = 6; google.protobuf.Timestamp at = 7;
  repeated Event all = 8; message Part { bytes raw = 1; }
}
message Other { enum Kind { NONE = 0; } Kind kind = 1; }";

fn parse(text: &str, references: &[Referenced<'_>]) -> Result<Schema, Invalid> {
    Schema::parse_new(SchemaType::Protobuf, text, references)
}

fn schema(text: &str) -> Schema {
    parse(text, &[]).unwrap_or_else(|error| panic!("{error}: {text:.2000}"))
}

fn stored(text: &str) -> Schema {
    Schema::parse(SchemaType::Protobuf, text, &[]).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// The schema as Python's client sends it: protoc's descriptor.
fn compiled(text: &str) -> Schema {
    let (_, file) = super::parse(text, &[], crate::Origin::New).unwrap();
    schema(&BASE64_STANDARD.encode(file.descriptor().unwrap().encode_to_vec()))
}

fn descriptor(schema: &Schema) -> FileDescriptorProto {
    FileDescriptorProto::decode(&*BASE64_STANDARD.decode(schema.serialized()).unwrap()).unwrap()
}

fn decode(schema: &Schema, record: &[u8], message: Message<'_>) -> Result<Value, Invalid> {
    let mut out = Vec::new();
    schema.decode(record, message, &mut out)?;
    Ok(serde_json::from_slice(&out).unwrap())
}

fn encode(schema: &Schema, json: &Value, message: Message<'_>) -> Result<Vec<u8>, Invalid> {
    let mut out = Vec::new();
    schema
        .encode(&json.to_string(), message, &mut out)
        .map(|()| out)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Invalid>, words: &str) {
    let reason = result.err().map(|error| error.0).unwrap_or_default();
    assert!(reason.contains(words), "'{reason}' lacks '{words}'");
}

fn assert_printed(text: &str) {
    let given = schema(text);
    let printed = schema(schema(&given.serialized()).text());
    assert_eq!(given.text(), text);
    assert_eq!(given.can_read(&compiled(text)), [""; 0]);
    assert_eq!(descriptor(&given), descriptor(&printed), "{text}");
    assert_eq!(given.normal_form(), printed.normal_form(), "{text}");
    assert_eq!(given.can_read(&printed), [""; 0]);
}

fn many(count: usize, each: impl FnMut(usize) -> String) -> String {
    (1..=count).map(each).collect()
}

fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    encode_varint(content.len() as u64, &mut out);
    [&out, content].concat()
}

fn random_body(random: &mut Random, is_proto3: bool, depth: usize) -> String {
    many(random.below(7), |at| {
        let kind = *random.one_of(&["int32", "bytes", "double", "fixed64", "Top", "E"]);
        let label = *random.one_of(&[
            "optional",
            "repeated",
            if is_proto3 { "" } else { "required" },
        ]);
        let n = at + 10 * random.below(9);
        match random.below(8) {
            0 => format!("map<string, {kind}> m_{n} = {n};"),
            1 => format!("oneof o{n} {{ {kind} a{n} = {n}; bool b{n} = {n}00; }}"),
            2 => format!("reserved {n}; reserved 'r{n}';"),
            3 if depth < 3 => format!(
                "message M{n} {{ {} }}",
                random_body(random, is_proto3, depth + 1)
            ),
            4 if depth < 3 && !is_proto3 => {
                format!(
                    "{label} group G{n} = {n} {{ {} }}",
                    random_body(random, false, depth + 1)
                )
            }
            5 => format!("{label} {kind} f{n} = {n} [deprecated = true, json_name = 'j{n}'];"),
            _ => format!("{label} {kind} f_x{n} = {n};"),
        }
    })
}

fn random_event(random: &mut Random, depth: usize) -> Value {
    let all = Vec::from_iter((0..random.below(3 - depth)).map(|_| random_event(random, depth + 1)));
    let counts = Vec::from_iter((0..random.below(3)).map(|_| (random.bits() as i64).to_string()));
    let name = random
        .one_of(&["é\n\"", "s", "z", "{"])
        .repeat(random.below(300));
    let flags = json!({ (random.bits() as i32).to_string(): random.one_in(2) });
    let mut event = json!({ "user_name": name, "counts": counts, "flags": flags, "all": all });
    if random.one_in(2) {
        event["rate"] = json!(random.below(3) as f64 / 2.0);
        event["at"] = json!("2026-01-02T03:04:05.678Z");
        event["any"] = json!({ "@type": "type.googleapis.com/p.Other", "kind": "NONE" });
    }
    event
}

#[test]
fn a_schema_round_trips_through_printing_and_parsing() {
    assert_printed(RICH);
    let options =
        r#"{ params: { key: "a", value: "1" }, params: { key: "b" }, tags: "x", tags: "y" }"#;
    assert!(schema(&schema(RICH).serialized()).text().contains(options));
    for seed in 0..60 {
        let (version, body) = (
            2 + seed % 2,
            random_body(&mut Random::new(seed), seed % 2 == 1, 0),
        );
        assert_printed(&format!(
            "syntax = 'proto{version}'; message Top {{ {body} }} enum E {{ Z = 0; }}"
        ));
    }
}

/// Registries store the hash of this form.
#[test]
fn java_and_python_renderings_of_a_schema_normalize_to_the_same_expected_text() {
    let written = "syntax = 'proto3'; package p; option go_package = 'g'; /* note */ message A {
        oneof o { A y = 4; bool x = 3; } map<string, A> m = 2; optional int32 a_b = 1; reserved 9; }";
    let java = "syntax = 'proto3'; package p; option go_package = 'g'; message A { reserved 9;
        optional int32 a_b = 1 [json_name = 'aB']; repeated MEntry m = 2; oneof o { bool x = 3; .p.A y = 4; }
        message MEntry { option map_entry = true; string key = 1; .p.A value = 2; } }";
    let normal = r#"syntax = "proto3";
package p;
option go_package = "g";
message A {
  reserved 9 to 9;
  map<string, .p.A> m = 2;
  oneof o {
    .p.A y = 4;
    bool x = 3;
  }
  optional int32 a_b = 1;
}
"#;
    for text in [written, java, &schema(written).serialized()] {
        assert_eq!(
            String::from_utf8(schema(text).normal_form()).unwrap(),
            normal
        );
    }
    let orders = ["message A {} message B {}", "message B {} message A {}"];
    assert_ne!(
        schema(orders[0]).normal_form(),
        schema(orders[1]).normal_form()
    );
}

#[test]
fn imports_resolve_only_to_built_in_files_or_schema_references() {
    let files = include_str!("built_in.txt")
        .split("# ")
        .filter_map(|file| file.split_once(' '));
    let all = String::from_iter(files.map(|(name, _)| format!("import '{name}';")));
    let text = all
        + "import 'Cargo.toml'; message A { optional google.type.Money m = 1; optional B b = 2; }";
    assert_eq!(imports(&text), ["Cargo.toml"]);
    assert_refused(parse(&text, &[]), "'Cargo.toml' is unknown");
    let [old, new] = ["bool", "float"].map(|kind| {
        parse(
            &text,
            &[(
                "Cargo.toml",
                &format!("message B {{ optional {kind} x = 1; }}"),
            )],
        )
        .unwrap()
    });
    let reason =
        "B.x: the reader's float cannot read the writer's bool; keep the type, or use a new number";
    assert_eq!(new.can_read(&old), [reason]);
}

#[test]
fn a_protobuf_schema_can_use_confluent_options_without_importing_their_file() {
    let text =
        "import 'confluent/type/decimal.proto'; message A { optional confluent.type.Decimal a = 1
        [(confluent.field_meta) = { params: [{ value: '2', key: 'scale' }] }]; }";
    let explicit = schema(&format!("import 'confluent/meta.proto'; {text}"));
    assert_eq!(schema(text).normal_form(), explicit.normal_form());
    assert!(
        schema(text)
            .text()
            .ends_with("import \"confluent/meta.proto\";\n")
    );
    assert_eq!(stored(text).text(), text);
    assert_printed(schema(text).text());
    assert_refused(parse(&text.replace("field_meta", "typo"), &[]), "typo");
    assert!(
        descriptor(&schema("message A {} // (confluent.field_meta)"))
            .dependency
            .is_empty()
    );
}

/// Python gives `N` the index 1 in the first, and 0 in the second.
#[test]
fn normalization_preserves_the_order_of_map_fields_and_nested_messages() {
    let [before, after] = [
        "map<bool, N> m = 1; message N {}",
        "message N {} map<bool, N> m = 1;",
    ]
    .map(|body| compiled(&format!("message M {{ {body} }}")).normal_form());
    assert_ne!(before, after);
}

#[test]
fn bad_schemas_are_refused_with_the_cause() {
    let within = |body: String| format!("message A {{ {body} }}");
    let ranges = many(2000, |n| format!("{n},"));
    let extend = |body: &str| format!("message A {{ extensions 1 to max; }} extend A {{ {body} }}");
    for (text, words) in [
        (String::new(), "empty"),
        ("import '../x.proto';".into(), "invalid import path"),
        ("// new\nedition = '2023';".into(), "editions"),
        (BASE64_STANDARD.encode(field(12, b"editions")), "editions"),
        (
            BASE64_STANDARD.encode(field(8, b"\xc0\xb8\x02\x01")),
            "/options cannot be printed",
        ),
        (
            BASE64_STANDARD.encode(field(4, &field(1, b"A {} message B"))),
            "cannot be printed",
        ),
        (
            BASE64_STANDARD.encode(field(4, &(0..98).fold(vec![], |inner, _| field(3, &inner)))),
            "64 levels",
        ),
        (
            "/*\n*/ message A { optional B b = 1; }".into(),
            "2:25: name 'B'",
        ),
        ("message A {".repeat(9999), "64 levels"),
        (
            format!("option (a) = {{ {} }};", "a <".repeat(9999)),
            "64 levels",
        ),
        (
            format!("option (a){} = 1;", ". /*;*/ a".repeat(9999)),
            "64 levels",
        ),
        (format!("package {};", "a".repeat(600)), "512 bytes"),
        (within("option map_entry = true;".into()), "no map entry"),
        (within("reserved 1 to 5, 5;".into()), "overlap"),
        (within(format!("reserved {ranges} 9999;")), "1,000 ranges"),
        (
            within(format!("extensions {ranges} 9999 [a = '{ranges}'];")),
            "share options",
        ),
        (
            extend("optional bool a = 1; optional A b = 1;"),
            "share a number",
        ),
        (
            extend(&many(1001, |n| format!("optional A a{n} = {n};"))),
            "1,000 extensions",
        ),
        (
            "message google { message protobuf { message FileOptions {} } }".into(),
            "built in",
        ),
    ] {
        assert_refused(parse(&text, &[]), words);
    }
    let file = |n: usize| {
        (
            n.to_string(),
            many(n - 1, |at| format!("import public '{at}';")) + ";",
        )
    };
    let files = Vec::from_iter((1..60).map(file));
    let references = Vec::from_iter(files.iter().map(|(name, text)| (&**name, &**text)));
    assert_refused(parse("import '59';", &references), "256 imports");
}

#[test]
fn deeply_nested_protobuf_schemas_do_not_overflow_the_stack() {
    assert_printed(&("message A {".repeat(31) + &"}".repeat(31)));
    assert_printed(&format!(
        "// {0}\noption go_package = '{0}';",
        "é".repeat(10_000)
    ));
    assert_printed(&format!(
        "import 'google/protobuf/descriptor.proto'; message A {{ optional A a = 1; }}
        extend google.protobuf.FileOptions {{ optional A a = 5000; }} option (a) = {{ {}{};",
        "a {".repeat(63),
        "}".repeat(64)
    ));
}

#[test]
fn a_scalar_type_reads_only_those_whose_values_it_holds() {
    let types = "bool int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 float double string bytes E";
    let file = |of: &str| {
        schema(&format!(
            "syntax = 'proto3'; message A {{ {of} a = 1; }} enum E {{ X = 0; }}"
        ))
    };
    let files = Vec::from_iter(types.split(' ').map(|name| (name, file(name))));
    let mut accepted = Vec::new();
    for (old, writer) in &files {
        let readers = files
            .iter()
            .filter(|(new, reader)| new != old && reader.can_read(writer).is_empty());
        accepted.extend(readers.map(|(new, _)| format!("{old}>{new}")));
    }
    let widenings = "bool>int32 bool>int64 bool>uint32 bool>uint64 bool>E int32>int64 int32>E uint32>int64 uint32>uint64 \
        sint32>sint64 string>bytes E>int32 E>int64";
    assert_eq!(accepted.join(" "), widenings);
}

#[test]
fn compatibility_is_decided_by_the_wire_format() {
    // Writer | reader | what the error says.
    let cases = "int32 a = 1; bool gone = 2; | int64 renamed = 1; bool new = 3; |
        bytes a = 1; | string a = 1; |A.a: the reader's string
        repeated int32 a = 1 [packed = false]; | int32 a = 1; |A.a: only the writer
        int64 account = 1; int64 cents = 2; | int64 cents = 1; int64 account = 2; |A.account: the reader takes it for the writer's field cents
        int64 a = 1; | string a = 2; |
        E a = 1; enum E { X = 0; Y = 1; } | E a = 1; enum E { W = 0; X = 1; Y = 2; } |A.a: the reader takes the value Y for X
        E a = 1; enum E { X = 0; Y = 1; } | E a = 1; enum E { X = 0; Z = 1; } |
        required bool r = 2; optional int32 a = 1 [default = 1]; | required bool r = 2; optional int32 a = 1; |A.a: the reader has another default
        required bool r = 2; optional int32 a = 1; | required bool r = 2; optional int64 a = 1 [default = 0]; |
        required bool r = 2; repeated int32 a = 1 [packed = true]; | required bool r = 2; optional int32 a = 1; |A.a: only the writer
        required E a = 1; enum E { X = 0; Y = 1; } | required E a = 1; enum E { X = 0; } |A.a: it is required
        required E a = 1; enum E { X = 0; } | required E a = 1; enum E { X = 0; Y = 1; } |
        required bool r = 2; extensions 1; extend A { optional bytes a = 1; } | required bool r = 2; optional B a = 1; |A.[A.a]: the
        string a = 1; | repeated bytes a = 1; |
        bool a = 1; bool b = 2; | optional bool a = 1; oneof o { bool b = 2; bool c = 3; } |
        optional bool a = 1; | bool a = 1; |
        oneof o { bool a = 1; bool b = 2; } | oneof p { bool a = 1; bool b = 2; } |
        map<int32, A> a = 1; | map<int64, A> b = 1; |
        map<int32, A> a = 1; | map<int32, B> a = 1; |A.AEntry.value: the reader's B
        int32 a = 1; | sint32 a = 1; |A.a: the reader's sint32
        fixed32 a = 1; | float a = 1; |A.a: the reader's float
        A a = 1; | B a = 1; |A.a: the reader's B
        repeated int32 a = 1; | int32 a = 1; |A.a: only the writer repeats
        message C {} | |A.C: the reader lacks
        oneof o { bool a = 1; } | optional bool a = 1; |
        oneof o { bool a = 1; bool b = 2; } | |
        oneof o { bool a = 1; bool b = 2; } | oneof o { bool a = 1; } bool b = 2; |
        oneof o { bool a = 1; bool b = 2; } | oneof o { bool a = 1; } oneof p { bool b = 2; } |
        oneof o { bool a = 1; bool b = 2; } | oneof p { bool a = 1; } |A.b: the reader lacks
        oneof o { bool a = 1; bool b = 2; } | bool a = 1; |A.b: the reader lacks
        oneof o { bool a = 1; } oneof p { bool b = 2; } | oneof p { bool a = 1; bool b = 2; } |A.b: it joins
        oneof o { bool a = 1; bool b = 2; } | oneof o { bool a = 1; } |A.b: the reader lacks
        bool a = 1; bool b = 2; | oneof o { bool a = 1; bool b = 2; } |A.b: it joins
        required bool a = 1; | optional bool a = 1; |A.a: only one schema requires
        | required bool a = 1; |A.a: only one schema requires";
    for case in cases.lines() {
        let (parts, version) = (
            Vec::from_iter(case.split('|')),
            3 - u8::from(case.contains("required")),
        );
        let file = |body| {
            schema(&format!(
                "syntax = 'proto{version}'; message A {{ {body} }} message B {{}}"
            ))
        };
        let found = file(parts[1]).can_read(&file(parts[0])).concat();
        assert!(
            found.starts_with(parts[2]) && found.is_empty() == parts[2].is_empty(),
            "{case}: {found}"
        );
    }
    assert!(schema("package a;").can_read(&schema("package b;"))[0].starts_with("package:"));
}

#[test]
fn the_message_type_is_selected_by_its_indexes_or_its_name() {
    let file = schema(EVENT);
    let named = |name| Message {
        name: Some(name),
        ..INDEXED
    };
    for (name, record, json) in [
        (
            "Event",
            &[0][..],
            json!({ "user_name": "", "counts": [], "flags": {}, "all": [] }),
        ),
        ("p.Other", &[2, 2], json!({ "kind": "NONE" })),
        (
            "Event.Part",
            &[4, 0, 0, 10, 1, 255],
            json!({ "raw": "/w==" }),
        ),
    ] {
        assert_eq!(encode(&file, &json, named(name)).unwrap(), record);
        assert_eq!(decode(&file, record, INDEXED).unwrap(), json);
    }
    assert_eq!(
        decode(&file, &[4, 0, 2], INDEXED).unwrap(),
        json!({ "raw": "" })
    );
    for record in [&[][..], &[1], &[2, 4], &[254, 127, 0]] {
        assert_refused(decode(&file, record, INDEXED), "indexes");
    }
    assert_refused(encode(&file, &json!({}), named("Nope")), "no message Nope");
    assert_refused(encode(&file, &json!({ "typo": 1 }), BARE), "typo");
    assert_refused(
        encode(&schema(RICH), &json!({ "lines": { "1": {} } }), BARE),
        "Line.raw is required",
    );
}

#[test]
fn records_over_the_size_or_depth_limit_are_refused() {
    let file = schema(EVENT);
    let nested = |levels| (1..levels).fold(vec![], |inner, _| field(1, &inner));
    let url = field(1, b"type.googleapis.com/google.protobuf.Any");
    let any = |levels| {
        let last = field(1, b"type.googleapis.com/p.Other");
        field(
            2,
            &(0..levels).fold(last, |inner, _| [url.clone(), field(2, &inner)].concat()),
        )
    };
    for record in [nested(64), any(60)] {
        let json = decode(&file, &record, BARE).unwrap();
        assert!(json.is_object());
    }
    let deep = (1..64).fold(json!({}), |inner, _| json!({ "next": inner }));
    assert_eq!(encode(&file, &deep, BARE).unwrap(), nested(64));
    for record in [
        nested(65),
        any(500),
        field(8, &[]).repeat(1_800_000),
        field(4, &vec![0; 4 << 20]),
    ] {
        assert_refused(
            decode(&file, &record, BARE),
            "too large, or has over 64 levels",
        );
    }
    assert_refused(decode(&file, &[0x7b; 9999], BARE), "recursion");
    let wide = schema(&format!(
        "message A {{ repeated A {} = 1; }}",
        "a".repeat(500)
    ));
    assert_refused(decode(&wide, &field(1, &[]).repeat(40_000), BARE), "16 MiB");
}

#[test]
fn a_message_with_required_fields_is_merged_from_a_limited_number_of_parts() {
    let file = schema("syntax = 'proto2'; message A { required bool r = 1; optional A a = 2; }");
    let record = |parts: usize| [vec![8, 1], field(2, &[8, 1]).repeat(parts)].concat();
    assert_eq!(file.validate(&record(1000), BARE), Ok(()));
    assert_refused(file.validate(&record(300_000), BARE), "too many parts");
}

fn mutate(random: &mut Random, mut bytes: Vec<u8>) -> Vec<u8> {
    let (at, other) = (random.below(bytes.len()), *random.one_of(&bytes));
    bytes[at] = *random.one_of(&[other, bytes[at] ^ 1, bytes[at] ^ 8]);
    bytes
}

#[test]
fn random_records_round_trip_and_mutated_ones_decode_or_are_refused() {
    let (file, mut random, mut refused) = (schema(EVENT), Random::new(1), 0);
    for _ in 0..300 {
        let json = random_event(&mut random, 0);
        let record = encode(&file, &json, INDEXED).unwrap();
        assert_eq!(decode(&file, &record, INDEXED).unwrap(), json);
        refused += usize::from(decode(&file, &mutate(&mut random, record), INDEXED).is_err());
    }
    assert!((1..300).contains(&refused));
}

#[test]
fn a_mutated_schema_is_refused_or_round_trips_through_its_stored_text() {
    let (bytes, mut random, mut taken) =
        (descriptor(&schema(RICH)).encode_to_vec(), Random::new(2), 0);
    for _ in 0..50 {
        let text = String::from_utf8_lossy(&mutate(&mut random, RICH.into())).into_owned();
        let texts = [
            text,
            BASE64_STANDARD.encode(mutate(&mut random, bytes.clone())),
        ];
        for parsed in texts.iter().flat_map(|text| parse(text, &[])) {
            assert_eq!(schema(parsed.text()).normal_form(), parsed.normal_form());
            taken += 1;
        }
    }
    assert!((1..100).contains(&taken));
}

#[test]
fn message_indexes_follow_the_declarations_in_the_stored_schema_text() {
    let written = schema(
        "syntax = 'proto3'; message T { map<bool, bool> map_entry = 1;
        message A { bool a = 1; } message B { bool b = 1; } }",
    );
    let from_python = schema(compiled(written.text()).text());
    for (file, keys, index_of_b) in [
        (written, ["a", "b", "b"], 2),
        (from_python, ["a", "a", "b"], 4),
    ] {
        for (index, key) in [0, 2, 4].into_iter().zip(keys) {
            assert_eq!(
                decode(&file, &[4, 0, index], INDEXED),
                Ok(json!({ key: false }))
            );
        }
        let b = Message {
            name: Some("T.B"),
            ..INDEXED
        };
        assert_eq!(encode(&file, &json!({}), b).unwrap(), [4, 0, index_of_b]);
    }
}

#[test]
fn an_unknown_type_in_a_protobuf_any_field_is_decoded_as_base64() {
    let file = schema(EVENT);
    let any = field(2, &[field(1, b"x/Nope"), field(2, &[255])].concat());
    assert_eq!(
        decode(&file, &any, BARE).unwrap()["any"],
        json!({ "@type": "x/Nope", "value": "/w==" })
    );
    let overrun = [field(1, &[10, 100]), field(8, &[]).repeat(50)].concat();
    assert_refused(decode(&file, &overrun, BARE), "ends early");
    assert_refused(
        decode(&file, &[24, 0], BARE),
        "\"user_name\": wrong wire type",
    );
}

/// Fields in any order and number, packed or not, and an unknown one.
fn random_wire(random: &mut Random, of: &MessageDescriptor, depth: usize) -> Vec<u8> {
    if of.name() == "Any" {
        let name = *random.one_of(&[
            "Top",
            "Nil",
            "google.protobuf.Value",
            "google.protobuf.Duration",
        ]);
        let inner = random_wire(
            random,
            &of.parent_pool().get_message_by_name(name).unwrap(),
            depth + 1,
        );
        return [field(2, &inner), field(1, format!("x/{name}").as_bytes())].concat();
    }
    let mut all = Vec::from_iter(
        of.fields()
            .map(|one| (one.number(), one.kind(), one.is_group(), one.is_list())),
    );
    all.extend(
        of.extensions()
            .map(|one| (one.number(), one.kind(), false, false)),
    );
    all.push((99_999, Kind::Bytes, false, false));
    let (mut out, few) = (Vec::new(), [(); 4].map(|()| random.one_of(&all)));
    for _ in 0..random.below(12usize.saturating_sub(3 * depth).max(1)) {
        let (number, kind, is_group, is_list) = *random.one_of(&few);
        let (mut wire, mut value, any) = (kind.wire_type(), Vec::new(), random.bits());
        // The library refuses, or shows as null, the extremes of well-known types.
        let choices = if of.package_name().is_empty() { 7 } else { 2 };
        let bits = [0, 1, 1 << 32, u64::MAX, 0x7ff << 52, 0xff80_0000, any][random.below(choices)];
        match (kind, wire) {
            (Kind::Message(inner), _) => value = random_wire(random, inner, depth + 1),
            (Kind::Enum(one), _) if one.name() == "NullValue" => value.push(0),
            // The library keeps numbers that a closed enum lacks.
            (Kind::Enum(one), _) if one.parent_file().syntax() == prost_reflect::Syntax::Proto2 => {
                encode_varint(*random.one_of(&[0, 1 << 32, u64::MAX]), &mut value);
            }
            (_, WireType::Varint) => encode_varint(bits, &mut value),
            (_, WireType::ThirtyTwoBit) => value.extend((bits as u32).to_le_bytes()),
            (_, WireType::SixtyFourBit) => value.extend(bits.to_le_bytes()),
            _ => value.extend(random.one_of(&["", "a_b", "é\n\","]).bytes()),
        }
        if *is_group {
            wire = WireType::StartGroup;
            encode_key(*number, WireType::EndGroup, &mut value);
        } else if *is_list && random.one_in(2) && wire != WireType::LengthDelimited {
            (wire, value) = (WireType::LengthDelimited, value.repeat(random.below(3)));
        }
        encode_key(*number, wire, &mut out);
        if wire == WireType::LengthDelimited {
            encode_varint(value.len() as u64, &mut out);
        }
        out.extend(value);
    }
    out
}

#[test]
fn random_records_decode_to_the_same_json_as_with_prost_reflect() {
    let own = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string float double bytes E Top";
    let known = "Timestamp Duration FieldMask Struct Value Empty Int64Value BytesValue FloatValue";
    let known = known
        .split(' ')
        .map(|name| format!("google.protobuf.{name}"));
    let kinds = Vec::from_iter(own.split(' ').map(String::from).chain(known));
    let files = "any timestamp duration field_mask struct empty wrappers".split(' ');
    let imports =
        String::from_iter(files.map(|name| format!("import 'google/protobuf/{name}.proto';")));
    let groups = "repeated group G = 5 { optional group H = 500 { repeated Top t = 1; } }
        extensions 6 to 7; extend Top { optional E e = 6; repeated int32 r = 7; }";
    let style = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false);
    for (version, label, more) in [(2, "optional", groups), (3, "", "optional int32 p = 5;")] {
        let fields = many(kinds.len(), |n| {
            let (kind, key) = (&kinds[n - 1], &kinds[n % 12]);
            format!(
                "{label} {kind} s{n} = {n}0; repeated {kind} r{n} = {n}1; map<{key}, {kind}> m{n} = {n}2;"
            )
        });
        let text = format!(
            "syntax = 'proto{version}'; {imports} message Top {{ {fields} }} message Nil {{}} enum E {{ Z = 0; N = -1; }}
            message Few {{ oneof o {{ Few a = 1; string b = 3; E c = 4; }} {label} google.protobuf.Any any = 2; {} }}",
            more.replace("Top", "Few")
        );
        let (file, mut random) = (
            super::parse(&text, &[], crate::Origin::New).unwrap().1,
            Random::new(version),
        );
        for name in ["Top", "Few"].repeat(250) {
            let kind = file.file.parent_pool().get_message_by_name(name).unwrap();
            let (record, mut ours, mut theirs) =
                (random_wire(&mut random, &kind, 0), vec![], vec![]);
            let message = DynamicMessage::decode(kind, &*record).unwrap();
            message
                .serialize_with_options(&mut serde_json::Serializer::new(&mut theirs), &style)
                .unwrap();
            let of = Message {
                name: Some(name),
                ..BARE
            };
            file.decode(&record, of, &mut ours).unwrap();
            // The library's maps have no order. The length reveals a key that is printed twice.
            let read = |json: &[u8]| (serde_json::from_slice::<Value>(json).unwrap(), json.len());
            assert_eq!(read(&ours), read(&theirs), "{record:?}");
            let (in_order, mut again) = (
                prost_reflect::prost::Message::encode_to_vec(&message),
                vec![],
            );
            file.decode(&in_order, of, &mut again).unwrap();
            assert_eq!(read(&again), read(&theirs), "{in_order:?}");
            let (mut encoded, mut shown) = (vec![], vec![]);
            file.encode(str::from_utf8(&ours).unwrap(), of, &mut encoded)
                .unwrap();
            file.decode(&encoded, of, &mut shown).unwrap();
            assert_eq!(read(&shown), read(&ours), "{record:?}");
            if !record.is_empty() {
                let (mutant, mut out) = (mutate(&mut random, record), vec![]);
                assert!(file.decode(&mutant, of, &mut out).is_err() || read(&out).0.is_object());
            }
        }
    }
}
