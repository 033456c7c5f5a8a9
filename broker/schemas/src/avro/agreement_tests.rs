//! Where Java and fastavro set the rule: new schemas, references written out, branches, numbers and times.

use serde_json::{Value, json};

use super::{
    array, decimal, decode, encode, field, fixed, fixed_decimal, parse, record, refused, symbols,
    with,
};
use crate::{Message, Schema, SchemaType};

fn parse_new(schema: &Value) -> Result<Schema, String> {
    Schema::parse_new(SchemaType::Avro, &schema.to_string(), &[]).map_err(|error| error.0)
}

fn defaulted(of: impl Into<Value>, default: impl Into<Value>) -> Value {
    record("R", [with(field("a", of), "default", default)])
}

fn logical(base: &str, name: &str) -> Value {
    json!({"type": base, "logicalType": name})
}

#[test]
fn what_java_refuses_is_refused_as_a_new_schema_and_still_opens_as_a_stored_one() {
    let keyed = |key: &str, value: Value| record("R", [with(field("a", "int"), key, value)]);
    for (schema, part) in [
        (
            defaulted("string", ()),
            "the default null of the field a in R is no string",
        ),
        (defaulted("int", "0"), "is no int"),
        (defaulted("int", 1.0), "is no int"),
        (defaulted("int", 1_i64 << 31), "is no int"),
        (defaulted("double", "x"), "is no double"),
        (defaulted(array("int"), ["x"]), "is no array"),
        (defaulted(["null", "int"], "x"), "is no union"),
        (
            defaulted(record("S", [field("b", "int")]), json!({})),
            "is no S",
        ),
        (defaulted("R", json!({})), "is no R"),
        (keyed("aliases", json!("b")), "list of strings"),
        (keyed("aliases", json!([1])), "list of strings"),
        (keyed("order", json!("asc")), "ascending"),
        (keyed("name", json!("m²")), "is no name"),
        (with(fixed(1), "aliases", ["a-b"]), "is no name"),
        (fixed(1 << 31), "2 GiB"),
        (json!([fixed(1), array(fixed(1))]), "two definitions"),
    ] {
        refused(parse_new(&schema), part);
        let text = schema.to_string();
        assert_eq!(parse(&schema).text(), text);
        Schema::parse_new(SchemaType::Avro, "\"int\"", &[("old", &*text)]).unwrap();
    }
}

#[test]
fn a_default_that_parsers_take_and_readers_cannot_use_makes_a_new_field_incompatible() {
    for schema in [
        defaulted(symbols(&["A"]), "B"),
        defaulted(fixed(2), "a"),
        defaulted("bytes", "€"),
        defaulted(decimal(4, 2), ""),
        defaulted(["string", "null"], ()),
    ] {
        let reader = parse_new(&schema).unwrap();
        assert_eq!(reader.can_read(&reader), [""; 0]);
        let reasons = reader.can_read(&parse(&record("R", [])));
        assert!(
            reasons.concat().contains("default does not fit"),
            "{schema}"
        );
    }
}

#[test]
fn what_only_java_takes_is_respelled() {
    let using = |name: Value| json!([fixed(1), array(name)]);
    let noted = || json!({"type": "double", "note": 1});
    for (given, served) in [
        (using(json!({"type": "F"})), using(json!("F"))),
        (using(json!(".F")), using(json!("F"))),
        (with(fixed(1), "namespace", ()), fixed(1)),
        (with(symbols(&["A"]), "default", ()), symbols(&["A"])),
        (defaulted("float", "1.5"), defaulted("float", 1.5)),
        (
            defaulted(json!({"type": "float"}), 1),
            defaulted("float", 1),
        ),
        (defaulted(noted(), 1), defaulted(noted(), 1.0)),
        (
            decimal(1, 2),
            json!({"type": "bytes", "precision": 1, "scale": 2}),
        ),
        (fixed_decimal(4), fixed_decimal(4)),
    ] {
        let text = served.to_string();
        let new = parse_new(&given).unwrap();
        assert_eq!(new.text(), text);
        assert_eq!(new.normal_form(), parse(&served).normal_form());
    }
}

#[test]
fn a_resolved_schema_defines_each_type_at_its_first_use_and_in_its_own_namespace() {
    let outer = record("a.Outer", [field("e", symbols(&["A"]))]).to_string();
    let commented = format!("\u{feff}// A comment\n{}", fixed(1));
    let references = [("outer", &*outer), ("fixed", &*commented)];
    let root = |types: [Value; 4]| {
        let fields = ["a", "b", "c", "d"].into_iter().zip(types);
        record("b.R", fields.map(|(name, of)| field(name, of)))
    };
    let text = root(["a.E", "a.Outer", "F", "a.Outer"].map(Value::from)).to_string();
    let schema = Schema::parse_new(SchemaType::Avro, &text, &references).unwrap();
    let java = root([
        with(symbols(&["A"]), "namespace", "a"),
        with(record("Outer", [field("e", "E")]), "namespace", "a"),
        with(fixed(1), "namespace", ""),
        json!("a.Outer"),
    ]);
    let resolved: Value = schema.resolved(&references).unwrap().parse().unwrap();
    assert_eq!(
        parse_new(&resolved).unwrap().normal_form(),
        parse(&java).normal_form()
    );
}

#[test]
fn resolving_a_long_chain_of_types_is_refused() {
    let link = |at: usize| {
        record(
            &format!("n{at}"),
            [field("a", format!("n{}", at.saturating_sub(1)))],
        )
    };
    let chain = Value::from_iter((0..2000).map(link)).to_string();
    let references = [("chain", &*chain)];
    let resolve = |text: &str| {
        let schema = Schema::parse(SchemaType::Avro, text, &references).unwrap();
        schema.resolved(&references).map_err(|error| error.0)
    };
    resolve("\"n127\"").unwrap();
    refused(resolve("\"n1999\""), "128 types");
}

#[test]
fn a_branch_is_named_only_if_its_plain_value_would_go_to_another() {
    let event = |name: &str, of: &str| record(name, [field("n", of)]);
    let events = json!([event("A", "int"), event("B", "int"), event("C", "long")]);
    let texts = json!([symbols(&["A"]), "string", "bytes", {"type": "map", "values": "string"}]);
    let numbers = json!(["int", "long", "float", "double", "string"]);
    for (union, branch, line) in [
        (&events, 0_u8, r#"{"n":1}"#),
        (&events, 1, r#"{"B":{"n":1}}"#),
        (&events, 2, r#"{"C":{"n":1}}"#),
        (&events, 2, r#"{"n":5000000000}"#),
        (&texts, 0, r#""A""#),
        (&texts, 1, r#""B""#),
        (&texts, 1, r#"{"string":"A"}"#),
        (&texts, 2, r#"{"bytes":"ÿ"}"#),
        (&texts, 3, r#"{"a":"b"}"#),
        (&texts, 3, r#"{"bytes":"€"}"#),
        (&texts, 3, r#"{"map":{"bytes":"ÿ"}}"#),
        (&numbers, 0, "2"),
        (&numbers, 1, r#"{"long":2}"#),
        (&numbers, 1, "5000000000"),
        (&numbers, 2, r#"{"float":7.038531e-26}"#),
        (&numbers, 3, "2.0"),
        (&numbers, 3, "-0.0"),
        (&numbers, 3, r#"{"double":"NaN"}"#),
        (&numbers, 4, r#""NaN""#),
    ] {
        let schema = parse(union);
        let bytes = encode(&schema, line).unwrap();
        assert_eq!(bytes[0] / 2, branch, "{line}");
        assert_eq!(decode(&schema, &bytes).unwrap(), line);
    }
}

#[test]
fn whole_numbers_are_taken_in_any_notation_and_never_rounded() {
    let schema = parse(&array(["null", "long"]));
    let bytes = encode(&schema, "[2.0,2.00,1e3,-0,-250E-1,9007199254740993.0]").unwrap();
    assert_eq!(
        decode(&schema, &bytes).unwrap(),
        "[2,2,1000,0,-25,9007199254740993]"
    );
    for numbers in [
        "2.5",
        "1e19",
        "1e-999",
        "-9223372036854775809",
        "2.00000000000000000001,2.0",
    ] {
        refused(
            encode(&schema, &format!("[{numbers}]")),
            "/0: expected long",
        );
    }
}

#[test]
fn times_in_iso_form_round_trip_and_stay_numbers_outside_the_calendar() {
    let message = Message {
        has_iso_times: true,
        ..Message::default()
    };
    for (base, name, count, shown) in [
        ("int", "date", 20516, r#""2026-03-04""#),
        ("int", "date", 3_000_000, "3000000"),
        ("int", "time-millis", 1, r#""00:00:00.001""#),
        ("int", "time-millis", 86_400_000, "86400000"),
        ("long", "time-micros", -1, "-1"),
        ("long", "date", 1, "1"),
        (
            "long",
            "timestamp-millis",
            -1,
            r#""1969-12-31T23:59:59.999Z""#,
        ),
        ("long", "timestamp-millis", i64::MAX, "9223372036854775807"),
        (
            "long",
            "timestamp-nanos",
            i64::MIN,
            r#""1677-09-21T00:12:43.145224192Z""#,
        ),
        (
            "long",
            "local-timestamp-micros",
            1,
            r#""1970-01-01T00:00:00.000001""#,
        ),
    ] {
        let schema = parse(&json!(["null", logical(base, name)]));
        let bytes = encode(&schema, shown).unwrap();
        assert_eq!(decode(&schema, &bytes), Ok(count.to_string()));
        let mut out = Vec::new();
        schema.decode(&bytes, message, &mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), shown);
    }
}

#[test]
fn a_time_is_taken_as_people_write_it_unless_a_part_would_be_lost() {
    let date = parse(&logical("int", "date"));
    let instant = parse(&logical("long", "timestamp-millis"));
    let local = parse(&logical("long", "local-timestamp-millis"));
    for (schema, text, count) in [
        (&date, "1970-01-02T00:00:00.000", Some("1")),
        (&date, "1970-01-02T01:00:00", None),
        (&date, "2026-02-30", None),
        (&date, "26-03-04", None),
        (&instant, "1970-01-01T01:00:00+01:00", Some("0")),
        (&instant, "1970-01-01 00:00-01", Some("3600000")),
        (&instant, "1970-01-01T00:00:00.500000", Some("500")),
        (&instant, "1970-01-02", Some("86400000")),
        (&instant, "1970-01-01T00:00:00.0005Z", None),
        (&instant, "1970-01-01T00:00:00.0000000001Z", None),
        (&instant, "2016-12-31T23:59:60Z", None),
        (&local, "1970-01-01T00:00:00+01:00", None),
    ] {
        let encoded = encode(schema, &format!("{text:?}"));
        match count {
            Some(count) => assert_eq!(decode(schema, &encoded.unwrap()).unwrap(), count),
            None => refused(encoded, "such as"),
        }
    }
}

#[test]
fn validation_bounds_the_values_that_take_no_bytes() {
    let huge = (0..15).fold(record("R", []), |inner, level| {
        let again = ["b", "c", "d"].map(|name| field(name, inner["name"].clone()));
        record(
            &format!("S{level}"),
            [field("a", inner)].into_iter().chain(again),
        )
    });
    let validated = parse(&huge).validate(&[], Message::default());
    refused(validated.map_err(|error| error.0), "too many fields");
    let nulls = parse(&array("null")).validate(b"\x80\x80\x80\x10\0", Message::default());
    refused(nulls.map_err(|error| error.0), "too many items");
}

#[test]
fn a_valid_record_may_be_deeper_and_longer_than_json_can_show() {
    let list = parse(&record("R", [field("a", ["null", "R"])]));
    let result = |levels: usize| {
        let links = [vec![2; levels - 1], vec![0]].concat();
        list.validate(&links, Message::default())
    };
    assert_eq!(result(256), Ok(()));
    refused(result(257).map_err(|error| error.0), "256 levels");
    // One block of 2^23 + 1 items, and the end.
    let flags = [b"\x82\x80\x80\x08".to_vec(), vec![0; (1 << 23) + 2]].concat();
    let many = parse(&array("boolean")).validate(&flags, Message::default());
    assert_eq!(many, Ok(()));
}

#[test]
fn a_map_whose_only_key_is_the_name_of_its_own_branch_is_named() {
    let schema = parse(&json!([record("R", []), {"type": "map", "values": "R"}]));
    let bytes = b"\x02\x02\x06map\x00";
    let line = decode(&schema, bytes).unwrap();
    assert_eq!(line, r#"{"map":{"map":{}}}"#);
    assert_eq!(encode(&schema, &line).unwrap(), bytes);
}
