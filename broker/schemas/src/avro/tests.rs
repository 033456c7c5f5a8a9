use std::time::{Duration, Instant};

use highwater_protocol::random::Random;
use serde_json::{Value, json};

use crate::{Message, Schema, SchemaType};

#[path = "agreement_tests.rs"]
mod agreement;
#[path = "generator_tests.rs"]
mod generator;

fn try_parse(schema: &Value) -> Result<Schema, String> {
    Schema::parse(SchemaType::Avro, &schema.to_string(), &[]).map_err(|error| error.0)
}

fn parse(schema: &Value) -> Schema {
    try_parse(schema).unwrap_or_else(|error| panic!("{error}: {:.2000}", schema.to_string()))
}

fn decode(schema: &Schema, record: &[u8]) -> Result<String, String> {
    let mut out = Vec::new();
    let decoded = schema.decode(record, Message::default(), &mut out);
    let validated = schema.validate(record, Message::default());
    // Only decoding is limited by the size and the depth of the JSON.
    if !decoded
        .as_ref()
        .is_err_and(|error| error.0.contains("16 MiB") || error.0.contains("64 levels"))
    {
        assert_eq!(validated, decoded);
    }
    decoded.map_err(|error| error.0)?;
    Ok(String::from_utf8(out).unwrap())
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    schema
        .encode(json, Message::default(), &mut out)
        .map_err(|error| error.0)?;
    Ok(out)
}

#[track_caller]
fn refused<T>(result: Result<T, String>, part: &str) {
    let error = result.err().unwrap_or_else(|| panic!("accepted: {part}"));
    assert!(error.contains(part), "{error} lacks {part}");
}

fn record(name: &str, fields: impl IntoIterator<Item = Value>) -> Value {
    let mut record = json!({"type": "record", "name": name});
    record["fields"] = fields.into_iter().collect();
    record
}

fn field(name: &str, of: impl Into<Value>) -> Value {
    Value::from_iter([("name", name.into()), ("type", of.into())])
}

fn with(mut json: Value, key: &str, value: impl Into<Value>) -> Value {
    json[key] = value.into();
    json
}

fn array(of: impl Into<Value>) -> Value {
    with(json!({"type": "array"}), "items", of)
}

fn symbols(all: &[&str]) -> Value {
    json!({"type": "enum", "name": "E", "symbols": all})
}

fn fixed(size: i64) -> Value {
    json!({"type": "fixed", "name": "F", "size": size})
}

fn decimal(precision: u32, scale: u32) -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
}

fn fixed_decimal(size: u32) -> Value {
    with(
        with(with(decimal(9, 2), "type", "fixed"), "name", "D"),
        "size",
        size,
    )
}

#[test]
fn a_schema_is_stored_as_minified_json() {
    for (text, stored) in [
        (r#"{ "type": "string" }"#, r#""string""#),
        (
            r#"{ "type": "int", "doc": "a b" }"#,
            r#"{"type":"int","doc":"a b"}"#,
        ),
    ] {
        assert_eq!(
            Schema::parse(SchemaType::Avro, text, &[]).unwrap().text(),
            stored
        );
    }
}

#[test]
fn schemas_are_accepted_or_refused_as_in_confluents_registry() {
    let cases = include_str!("validity_tests.txt").lines().skip(1);
    for (expected, text) in cases.map(|line| line.split_once(" | ").unwrap()) {
        let json = serde_json::from_str(text).unwrap();
        match expected {
            "ok" => assert_eq!(parse(&json).can_read(&parse(&json)), [""; 0]),
            part => refused(try_parse(&json), part),
        }
    }
}

#[test]
fn a_schema_with_transitive_and_duplicate_schema_references_can_decode_records() {
    let first = symbols(&["A", "B"]).to_string();
    let second = record("shop.Item", [field("e", "E")]).to_string();
    let references = [("E", &*first), ("again", &first), ("shop.Item", &second)];
    let schema = Schema::parse(SchemaType::Avro, r#"["null","shop.Item"]"#, &references);
    assert_eq!(decode(&schema.unwrap(), &[2, 2]).unwrap(), r#"{"e":"B"}"#);
}

#[test]
fn an_incompatibility_message_names_the_path_and_the_remedy() {
    let one = |field| record("R", [field]);
    let (a, b) = (|| field("a", "int"), || field("b", "int"));
    let moved = with(fixed(1), "namespace", "n");
    let twins = json!([record("x.R", [a()]), record("y.R", [b()])]);
    let nested = |of| one(field("lines", array(record("L", [field("n", of)]))));
    for (reader, writer, expected) in [
        (json!("double"), json!(["int", "float"]), ""),
        (
            json!("string"),
            decimal(4, 2),
            "decimal(4, 2) cannot be read as string",
        ),
        (
            decimal(9, 1),
            decimal(4, 2),
            "cannot be read as decimal(9, 1)",
        ),
        (
            decimal(3, 2),
            decimal(4, 2),
            "cannot be read as decimal(3, 2)",
        ),
        (
            decimal(9, 2),
            json!("bytes"),
            "bytes cannot be read as decimal",
        ),
        (decimal(9, 2), decimal(4, 2), ""),
        (twins.clone(), twins, ""),
        (one(with(a(), "default", 1)), one(b()), ""),
        (
            one(with(a(), "default", ())),
            one(b()),
            "default does not fit int",
        ),
        (
            record("R", [with(a(), "aliases", ["b"]), b()]),
            one(b()),
            "/b: two fields of the reader",
        ),
        (
            record("n.R", [with(a(), "aliases", ["b"])]),
            one(b()),
            "/a: Java ignores the field's aliases",
        ),
        (json!(["null", moved]), json!(["null", fixed(1)]), ""),
        (
            json!(["null", moved]),
            fixed(1),
            "union lacks F; keep the full name",
        ),
        (
            json!(["null", with(moved.clone(), "aliases", [".F"])]),
            fixed(1),
            "",
        ),
        (one(with(a(), "aliases", ["b"])), one(b()), ""),
        (
            with(record("n.S", []), "aliases", ["R"]),
            record("n.R", []),
            "",
        ),
        (record("x.R", []), record("y.R", []), ""),
        (with(symbols(&["A"]), "default", "A"), symbols(&["B"]), ""),
        (
            nested("int"),
            nested("long"),
            "/lines/*/n: long cannot be read as int; keep the type",
        ),
        (
            one(a()),
            one(b()),
            "/a: the writer lacks this field, and the reader has no default; give",
        ),
        (
            one(with(a(), "aliases", ["b"])),
            record("R", [a(), b()]),
            "/a: two fields match",
        ),
        (record("S", []), record("R", []), "add it to \"aliases\""),
        (symbols(&["A"]), symbols(&["A", "B"]), "has no B"),
        (fixed(2), fixed(3), "F of 3 bytes cannot"),
        (
            json!(["null", "int"]),
            json!("string"),
            "union lacks string",
        ),
        (json!("int"), json!(["null", "int"]), "/: null cannot"),
    ] {
        let found = parse(&reader).can_read(&parse(&writer));
        assert_eq!(
            found.len(),
            usize::from(!expected.is_empty()),
            "{reader} {found:?}"
        );
        assert!(found.concat().contains(expected), "{found:?}");
    }
}

#[test]
fn a_type_reads_only_those_whose_values_it_keeps() {
    let plain =
        ["int", "long", "float", "double", "string", "bytes"].map(|name| (name, json!(name)));
    let logical = [
        ("int", "date"),
        ("int", "time-millis"),
        ("long", "time-micros"),
        ("long", "timestamp-millis"),
        ("long", "timestamp-micros"),
        ("long", "timestamp-nanos"),
        ("long", "local-timestamp-millis"),
        ("long", "local-timestamp-micros"),
        ("long", "local-timestamp-nanos"),
    ]
    .map(|(base, name)| (name, json!({"type": base, "logicalType": name})));
    let accepted = |types: &[(&str, Value)]| {
        let mut changes = Vec::new();
        for (old, writer) in types {
            for (new, reader) in types.iter().filter(|(new, _)| new != old) {
                if parse(reader).can_read(&parse(writer)).is_empty() {
                    changes.push(format!("{old} to {new}"));
                }
            }
        }
        changes
    };
    let widenings = [
        "int to long",
        "int to double",
        "float to double",
        "string to bytes",
    ];
    assert_eq!(accepted(&plain), widenings);
    assert_eq!(accepted(&logical), [""; 0]);
    assert_eq!(accepted(&[plain[1].clone(), logical[3].clone()]).len(), 2);
    let big = json!({"type": "bytes", "logicalType": "big-decimal"});
    assert_eq!(
        accepted(&[("big", big), ("decimal", decimal(4, 2))]),
        [""; 0]
    );
}

#[test]
fn records_convert_between_avro_binary_and_json() {
    let cases: &[(Value, &[u8], &str)] = &[
        (
            json!("long"),
            b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
            "-9223372036854775808",
        ),
        (json!("float"), &0.1f32.to_le_bytes(), "0.1"),
        (
            json!("float"),
            &f32::NEG_INFINITY.to_le_bytes(),
            "\"-Infinity\"",
        ),
        (json!("double"), &f64::NAN.to_le_bytes(), "\"NaN\""),
        (json!("bytes"), b"\x06\x1b\"\xff", r#""\u001b\"ÿ""#),
        (json!(["float", "long"]), &[2, 2], "1"),
        (
            json!(["int", {"type": "map", "values": "int"}]),
            b"\x02\x02\x06int\x02\0",
            r#"{"int":1}"#,
        ),
        (array("null"), &[4, 0], "[null,null]"),
        (decimal(4, 2), &[2, 0], "\"0.00\""),
        (decimal(4, 2), &[2, 0x80], "\"-1.28\""),
        (decimal(4, 0), &[4, 0, 0x80], "\"128\""),
        (decimal(1, 2), b"\x02a", "\"a\""),
        (fixed_decimal(20), &[0xff; 20], "\"-0.01\""),
        (fixed_decimal(3), &[0xff; 3], "\"-0.01\""),
    ];
    for (schema, bytes, json) in cases {
        assert_eq!(decode(&parse(schema), bytes).unwrap(), *json);
        assert_eq!(encode(&parse(schema), json).unwrap(), *bytes);
    }
    assert_eq!(
        decode(&parse(&array("int")), &[3, 4, 2, 4, 2, 6, 0]).unwrap(),
        "[1,2,3]"
    );
}

#[test]
fn decimals_of_any_length_round_trip() {
    let (schema, mut random) = (parse(&decimal(200, 5)), Random::new(1));
    // -2^128
    let bytes = [&[34, 0xff][..], &[0; 16]].concat();
    assert_eq!(
        decode(&schema, &bytes).unwrap(),
        "\"-3402823669209384634633746074317682.11456\""
    );
    for length in 0..195 {
        let digits = String::from_iter((0..length).map(|_| random.below(10).to_string()));
        let text = format!("\"{}1{digits}.{length:05}\"", random.one_of(&["", "-"]));
        assert_eq!(decode(&schema, &encode(&schema, &text).unwrap()), Ok(text));
    }
}

#[test]
fn json_to_avro_encoding_applies_defaults_and_reports_the_path_of_an_invalid_field() {
    let line = record("shop.Line", [field("n", "int")]);
    let schema = parse(&record(
        "R",
        [
            with(field("line", json!(["null", line])), "default", ()),
            with(field("price", decimal(30, 2)), "default", "\u{ff}"),
            with(field("tags", array(symbols(&["A"]))), "default", ["A"]),
        ],
    ));
    for (json, line, price) in [
        ("{}", "null", "-0.01"),
        (
            r#"{"price":1234567890123456.78}"#,
            "null",
            "1234567890123456.78",
        ),
        (
            r#"{"line":{"shop.Line":{"n":1}},"price":2.5}"#,
            r#"{"n":1}"#,
            "2.50",
        ),
    ] {
        let expected = format!(r#"{{"line":{line},"price":"{price}","tags":["A"]}}"#);
        assert_eq!(
            decode(&schema, &encode(&schema, json).unwrap()),
            Ok(expected)
        );
    }
    for (json, part) in [
        (r#"{"lien":1}"#, "/lien: the schema has no such field"),
        (r#"{"line":{}}"#, "/line/n: the field has no default"),
        (r#"{"line":{"n":2147483648}}"#, "/line/n: expected int"),
        (
            r#"{"line":{"shop.Line":{"n":"1"}}}"#,
            "/line/n: expected int",
        ),
        (r#"{"line":1}"#, "/line: expected union [null, shop.Line]"),
        (r#"{"tags":["A","B"]}"#, "/tags/1: expected E [A]"),
        (r#"{"price":"1.234"}"#, "/price: expected decimal(30, 2)"),
        (r#"{"price":1234567890123456.789}"#, "as a string"),
        (r#"{"price":"1e999999999"}"#, "decimal"),
    ] {
        refused(encode(&schema, json), part);
    }
    for (schema, json, part) in [
        (
            record("R", [with(field("a", "int"), "default", "x")]),
            "{}",
            "/a: the schema's default",
        ),
        (json!("float"), "1e39", "float"),
        (json!("bytes"), "\"€\"", "bytes"),
        (fixed(2), "\"a\"", "2 bytes"),
        (fixed_decimal(1), "1.28", "decimal"),
        (decimal(2, 0), "100", "decimal"),
    ] {
        refused(encode(&parse(&schema), json), part);
    }
}

#[test]
fn the_decoder_refuses_corrupt_oversized_and_too_deeply_nested_records() {
    let wide = record("R", [field(&"a".repeat(1000), "null")]);
    let cases: &[(Value, &[u8], &str)] = &[
        (json!("int"), &[0, 0], "bytes are left"),
        (json!("int"), b"\x80\x80\x80\x80\x10", "not an int"),
        (json!("long"), &[0xff; 11], "64 bits"),
        (json!("boolean"), &[2], "boolean"),
        (json!("string"), &[2, 0xff], "UTF-8"),
        (
            record("R", [field("a", "bytes")]),
            &[1],
            "/a: the record ends early",
        ),
        (json!(["null"]), &[2], "index"),
        (decimal(4, 2), &[0], "decimal"),
        (
            array("null"),
            b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\0",
            "16 MiB",
        ),
        (array(wide), b"\x80\x80\x40\0", "16 MiB"),
        (record("R", [field("a", "R")]), &[], "64 levels"),
        (record("R", [field("a", ["R"])]), &[0; 100], "64 levels"),
    ];
    for (schema, bytes, part) in cases {
        refused(decode(&parse(schema), bytes), part);
    }
}

#[test]
fn encoding_nested_unions_and_defaults_does_not_take_exponential_time() {
    // Which branch is wrong shows only after its inner value.
    let b = record("B", [field("in", ["null", "A", "B"]), field("v", "string")]);
    let a = record(
        "A",
        [field("in", json!(["null", "A", b])), field("v", "int")],
    );
    let schema = parse(&json!([a, "B"]));
    let json = r#"{"in":"#.repeat(64) + "null" + &r#","v":""}"#.repeat(64);
    refused(
        encode(&schema, &json.replace("null", "1")),
        "expected union",
    );
    assert_eq!(decode(&schema, &encode(&schema, &json).unwrap()), Ok(json));

    let filled = |name: &str, of| with(field(name, of), "default", json!({}));
    refused(
        encode(&parse(&record("R", [filled("a", json!(["R"]))])), "{}"),
        "64 levels",
    );
    let huge = (0..15).fold(record("R0", []), |inner, level| {
        let again = ["b", "c", "d"].map(|name| filled(name, inner["name"].clone()));
        record(
            &format!("S{level}"),
            [filled("a", inner)].into_iter().chain(again),
        )
    });
    refused(encode(&parse(&huge), "{}"), "too large or complex");
}

#[test]
fn schemas_at_the_size_and_depth_limits_are_parsed_and_compared_in_time() {
    let names = |count| (0..count).map(|at| format!("n{at}"));
    let wide = record("R", names(17_000).map(|name| field(&name, "int")));
    let link = |at: usize| {
        record(
            &format!("n{at}"),
            [field("a", format!("n{}", at.max(1) - 1))],
        )
    };
    for schema in [
        with(wide, "aliases", Value::from_iter(names(50_000))),
        (0..14_000).map(link).collect(),
        (0..64).fold(json!("int"), |inner, _| array(inner)),
        names(21).fold(json!("int"), |inner, name| {
            record(&name, [field("a", inner)])
        }),
    ] {
        let (start, schema) = (Instant::now(), parse(&schema));
        assert_eq!(schema.can_read(&schema), [""; 0]);
        assert!(start.elapsed() < Duration::from_secs(30));
    }
    refused(
        try_parse(&(0..65).fold(json!("int"), |inner, _| array(inner))),
        "64 levels",
    );
    refused(
        try_parse(&with(fixed(1), "namespace", "n".repeat(1001))),
        "1,000 bytes",
    );
}

/// The generator's named types all have a namespace, and none of its fields or keys looks like a type.
fn without_branch_names(json: Value) -> Value {
    let unnamed = ["int", "long", "float", "string", "bytes", "map"];
    let is_branch = |key: &String| key.contains('.') || unnamed.contains(&key.as_str());
    match json {
        Value::Array(items) => items.into_iter().map(without_branch_names).collect(),
        Value::Object(keys) if keys.keys().any(is_branch) => {
            without_branch_names(keys.into_values().next().unwrap())
        }
        Value::Object(keys) => keys
            .into_iter()
            .map(|(key, value)| (key, without_branch_names(value)))
            .collect(),
        scalar => scalar,
    }
}

#[test]
fn random_records_round_trip_and_corrupt_ones_do_not_panic() {
    for seed in 0..600 {
        let (schema, mut random) = (generator::schema(seed, 0), Random::new(seed));
        let (ours, (mut bytes, json)) = (parse(&schema), generator::record(&schema, seed));
        let shown = decode(&ours, &bytes).unwrap();
        assert_eq!(without_branch_names(shown.parse().unwrap()), json, "{seed}");

        let again = encode(&ours, &shown).unwrap();
        assert_eq!(again, bytes, "{seed}");

        for at in 0..bytes.len().min(20) {
            assert!(at > 0 || decode(&ours, &bytes[..bytes.len() - 1]).is_err());
            let bit = 1 << random.below(8);
            bytes[at] ^= bit;
            if let Ok(shown) = decode(&ours, &bytes) {
                assert_eq!(encode(&ours, &shown).err(), None, "{seed}: {shown}");
            }
            bytes[at] ^= bit;
        }
    }
}

#[test]
fn an_avro_schema_normalizes_to_the_same_text_after_the_java_library_has_reformatted_it() {
    let normal =
        |text: &str| String::from_utf8(parse(&text.parse().unwrap()).normal_form()).unwrap();
    let file = r#"{"type":"record","name":"a.R","doc":"d","aliases":["a.Q","b.Q"],"fields":[
        {"name":"e","order":"ascending","aliases":[],"doc":null,
            "type":{"type":"enum","name":"E","namespace":"a","symbols":["A"]}},
        {"name":"f","type":{"type":"array","name":"x","items":[{"type":"int"},{"type":"a.E"}]}},
        {"name":"g","type":[{"type":"fixed","name":".F","size":1},{"type":"map","values":".F"}]},
        {"name":"h","type":{"type":"double"},"default":"1.5","order":"IGNORE","p":{"type":"int"}}]}"#;
    let java = r#"{"type":"record","name":"R","namespace":"a","doc":"d","fields":[
        {"name":"e","type":{"type":"enum","name":"E","symbols":["A"]}},
        {"name":"f","type":{"type":"array","items":["int","E"]}},
        {"name":"g","type":[{"type":"fixed","name":"F","namespace":"","size":1},{"type":"map","values":"F"}]},
        {"name":"h","type":"double","default":1.5,"order":"ignore","p":{"type":"int"}}],"aliases":["Q","b.Q"]}"#;
    let expected = r#"{"aliases":["Q","b.Q"],"doc":"d","fields":[
        {"name":"e","type":{"name":"E","symbols":["A"],"type":"enum"}},
        {"name":"f","type":{"items":["int","E"],"type":"array"}},
        {"name":"g","type":[{"name":".F","size":1,"type":"fixed"},{"type":"map","values":".F"}]},
        {"default":1.5,"name":"h","order":"ignore","p":{"type":"int"},"type":"double"}],"name":"a.R","type":"record"}"#;
    assert_eq!(normal(file), crate::compact(expected));
    assert_eq!(normal(java), normal(file));

    // Schemas without namespaces, as in the fixture of `metadata.version` 7, are only sorted.
    let plain = record("R", [field("a", symbols(&["A"])), field("b", "E")]).to_string();
    assert_eq!(normal(&plain), plain);
}

#[test]
fn a_top_level_bytes_value_is_encoded_without_a_length_prefix() {
    let long = "a".repeat(200);
    let message = Message {
        is_indexed: true,
        ..Message::default()
    };
    for (schema, text, record) in [
        ("bytes", "", ""),
        ("bytes", &long, &long),
        ("string", "a", "\x02a"),
    ] {
        let (schema, json) = (parse(&json!(schema)), format!("{text:?}"));
        let mut out = vec![0];
        schema.validate(record.as_bytes(), message).unwrap();
        schema.encode(&json, message, &mut out).unwrap();
        schema.decode(record.as_bytes(), message, &mut out).unwrap();
        assert_eq!(out, format!("\0{record}{json}").as_bytes());
    }
}

#[test]
fn comments_and_byte_order_marks_are_skipped() {
    let stored = |kind, text: &str| {
        let parsed = Schema::parse(kind, &format!("\u{feff}{text}"), &[]);
        parsed.map(|one| one.text).map_err(|error| error.0)
    };
    let text = "/*/ \"é */{\"type\": // \"\n\"int\",\"doc\":\"é//b/*\"} // end";
    assert_eq!(
        stored(SchemaType::Avro, text).unwrap(),
        r#"{"type":"int","doc":"é//b/*"}"#
    );
    refused(
        stored(SchemaType::Avro, "/*\n*/\"int\" /*"),
        "line 2 column 9",
    );
    for (kind, text) in [
        (SchemaType::Json, "{}"),
        (SchemaType::Protobuf, "message A {}"),
    ] {
        assert_eq!(stored(kind, text).unwrap(), text);
    }
}

#[test]
fn schemas_that_would_take_too_much_memory_are_refused_unparsed() {
    for (kind, text) in [
        (SchemaType::Avro, "/*\"*/".to_owned() + &"{".repeat(15_000)),
        (SchemaType::Json, "{".repeat(15_000)),
        (SchemaType::Protobuf, "{;".repeat(5000)),
    ] {
        let parsed = Schema::parse(kind, "", &[("a", &*text); 8]);
        refused(parsed.map_err(|error| error.0), "the limit is 128 MiB");
    }
    assert_eq!(crate::json_memory(r#""{[,""#), 5);
    let wide = record("R", (0..34_000).map(|at| field(&format!("n{at}"), "int")));
    assert!((32 << 20..64 << 20).contains(&parse(&wide).memory()));
}
