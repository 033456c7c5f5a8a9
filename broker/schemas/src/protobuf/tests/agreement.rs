//! Cases in which protoc, Confluent's clients or Python's protobuf decide what is right.

use super::*;

fn proto3(body: &str) -> String {
    format!("syntax = 'proto3'; {body}")
}

/// A schema whose message has the one field `a`.
fn with_field(kind: &str) -> Schema {
    let files = [
        "any",
        "duration",
        "empty",
        "field_mask",
        "struct",
        "timestamp",
    ];
    let imports = files
        .map(|name| format!("import 'google/protobuf/{name}.proto';"))
        .concat();
    schema(&proto3(&format!(
        "package google.protobuf.test; {imports} message A {{ {kind} a = 1; }}
        enum E {{ option allow_alias = true; Z = 0; ONE = 1; UNO = 1; EINS = 1; }}"
    )))
}

fn through(schema: &Schema, line: &str) -> Result<String, Invalid> {
    let (mut record, mut shown) = (Vec::new(), Vec::new());
    schema
        .encode(line, INDEXED, &mut record)
        .inspect_err(|_| assert!(record.is_empty()))?;
    schema.validate(&record, INDEXED).unwrap();
    schema.decode(&record, INDEXED, &mut shown).unwrap();
    Ok(String::from_utf8(shown).unwrap())
}

#[test]
fn schemas_share_a_normal_form_only_if_their_message_indexes_agree() {
    let map_first = schema("message T { map<bool, bool> m = 1; message A {} }");
    let map_last = schema("message T { message A {} map<bool, bool> m = 1; }");
    let from_python = compiled(map_first.text());
    assert_eq!(map_first.normal_form(), map_last.normal_form());
    assert_ne!(map_first.normal_form(), from_python.normal_form());
    assert_eq!(
        stored(from_python.text()).normal_form(),
        from_python.normal_form()
    );
    assert_eq!(
        descriptor(&map_first).message_type[0].nested_type[0].name(),
        "A"
    );
    assert_eq!(
        descriptor(&from_python).message_type[0].nested_type[1].name(),
        "A"
    );

    let earlier = r#"syntax = "proto2";
message T {
  repeated .T.MEntry m = 1;
  message MEntry {
    option map_entry = true;
    optional bool key = 1;
    optional bool value = 2;
  }
  message A {
  }
}
"#;
    assert_eq!(map_last.earlier_normal_form(), None);
    for one in [&map_first, &from_python] {
        assert_eq!(one.earlier_normal_form().unwrap(), earlier.as_bytes());
        assert_ne!(one.normal_form(), earlier.as_bytes());
    }

    let normalized = |text: &str| {
        let (_, file) = crate::protobuf::parse(text, &[], crate::Origin::New).unwrap();
        file.normalized_text()
            .map(|text| schema(&text).normal_form())
    };
    assert_eq!(normalized(earlier), Some(map_last.normal_form()));
    assert_eq!(normalized(from_python.text()), None);
    assert_eq!(normalized(&from_python.serialized()), None);
    assert_eq!(normalized(map_first.text()), None);
}

#[test]
fn the_entries_of_maps_are_served_as_protoc_takes_them_and_keep_their_indexes() {
    let entry = "message MEntry { option map_entry = true; bool key = 1; bool value = 2; }";
    let from_java =
        |nested: &str| proto3(&format!("message T {{ repeated MEntry m = 1; {nested} }}"));
    let late = schema(&from_java(&format!("message A {{}} {entry}")));
    assert!(late.text().contains("map<bool, bool> m") && !late.text().contains("MEntry"));

    let expected = r#"syntax = "proto3";
message T {
  // It keeps the indexes of later messages.
  message MEntry_placeholder {}
  message A {
  }
  map<bool, bool> m = 1;
}
"#;
    let spelled = from_java(&format!("{entry} message A {{}}"));
    let pool = &mut prost_reflect::DescriptorPool::new();
    let file = crate::protobuf::read("default", expected).unwrap();
    let from_protoc = crate::protobuf::link(pool, file).unwrap().encode_to_vec();
    for given in [
        compiled(&proto3("message T { map<bool, bool> m = 1; message A {} }")),
        schema(&spelled),
        schema(expected),
        schema(&BASE64_STANDARD.encode(from_protoc)),
    ] {
        assert_eq!(given.text(), expected);
        assert_eq!(given.normal_form(), stored(&spelled).normal_form());
        let nested = descriptor(&given).message_type.remove(0).nested_type;
        assert_eq!([nested[0].name(), nested[1].name()], ["MEntry", "A"]);
        assert_eq!(late.can_read(&given), [""; 0]);
        let a = Message {
            name: Some("T.A"),
            ..INDEXED
        };
        assert_eq!(encode(&given, &json!({}), a).unwrap(), [4, 0, 2]);
    }
}

#[test]
fn a_built_in_type_inside_an_any_needs_no_import() {
    let file = schema(&proto3(
        "import 'google/protobuf/any.proto'; message A { google.protobuf.Any a = 1; B b = 2; } message B {}",
    ));
    let own = r#"{"@type":"x/A","b":{}}"#;
    let option = format!(r#","name":"n","value":{own}"#);
    for (kind, members) in [
        ("protobuf.StringValue", r#","value":"tea""#),
        ("protobuf.BytesValue", r#","value":"/w==""#),
        ("protobuf.BoolValue", r#","value":true"#),
        ("protobuf.Int32Value", r#","value":-1"#),
        ("protobuf.UInt32Value", r#","value":1"#),
        ("protobuf.Int64Value", r#","value":"-1""#),
        ("protobuf.UInt64Value", r#","value":"1""#),
        ("protobuf.FloatValue", r#","value":0.5"#),
        ("protobuf.DoubleValue", r#","value":"NaN""#),
        ("protobuf.Timestamp", r#","value":"2026-01-02T00:00:00Z""#),
        ("protobuf.Duration", r#","value":"3s""#),
        ("protobuf.FieldMask", r#","value":"aB,c""#),
        ("protobuf.Struct", r#","value":{"k":[null,{}]}"#),
        ("protobuf.ListValue", r#","value":["a",true]"#),
        ("protobuf.Value", r#","value":"a""#),
        ("protobuf.Empty", ""),
        ("protobuf.SourceContext", r#","file_name":"f""#),
        ("protobuf.Option", option.as_str()),
        ("type.Date", r#","year":2026,"month":1,"day":2"#),
    ] {
        let line = format!(r#"{{"a":{{"@type":"x/google.{kind}"{members}}},"b":{{}}}}"#);
        assert_eq!(through(&file, &line).as_ref(), Ok(&line));
    }
}

#[test]
fn what_the_runtimes_parse_is_valid_although_json_cannot_show_it() {
    let nested = |levels: usize| (0..levels).fold(vec![], |inner, _| field(1, &inner));
    let number = |value: f64| [&[0x11][..], &value.to_le_bytes()[..]].concat();
    let mut far = vec![8];
    encode_varint(1 << 40, &mut far);
    let broken = [field(1, b"x/google.protobuf.Duration"), field(2, &[8])].concat();
    for (kind, content) in [
        ("FieldMask", field(1, b"address_line_1")),
        ("FieldMask", field(1, b"a").repeat(30_000)),
        ("Value", number(f64::NAN)),
        ("Value", number(f64::INFINITY)),
        ("Timestamp", far.clone()),
        ("Duration", far),
        ("Any", broken),
        ("bytes", vec![0; 20 << 20]),
        ("int32", vec![1]),
        ("A", nested(99)),
    ] {
        let result = with_field(kind).validate(&field(1, &content), BARE);
        assert_eq!(result, Ok(()), "{kind}");
    }
    assert_refused(with_field("A").validate(&nested(101), BARE), "100 nested");
    assert_refused(
        with_field("Value").validate(&field(1, &[0x11]), BARE),
        "ends early",
    );
}

#[test]
fn fields_with_similar_names_are_taken_and_stay_apart() {
    for (version, first, second) in [
        (3, "deleted", "__deleted"),
        (3, "_id", "id"),
        (3, "username", "user_name"),
        (2, "user_id", "userId"),
    ] {
        let text = format!(
            "syntax = 'proto{version}'; message A {{ optional int32 {first} = 1; optional int32 {second} = 2; }}"
        );
        assert_printed(&text);
        let line = format!(r#"{{"{first}":1,"{second}":2}}"#);
        assert_eq!(through(&schema(&text), &line).unwrap(), line);
        assert_eq!(
            descriptor(&schema(&text)).message_type[0].field[1].name(),
            second
        );
    }
}

#[test]
fn what_protoc_refuses_is_refused_when_new_and_decodes_when_stored() {
    let mut forms = std::collections::HashSet::new();
    for (rest, words) in [
        (
            "message B { string b = 1 [(checks.rule).shortest = 1]; }",
            "checks.rule",
        ),
        (
            "message B { string b = 1 [(checks.rule).shortest = 2]; }",
            "checks.rule",
        ),
        ("import 'checks.proto';", "checks.proto"),
        ("enum F { UNKNOWN = 0; }", "UNKNOWN"),
        ("enum F { X = 1; }", "0"),
        ("enum F { X = 0; Y = 0; }", "0"),
        ("enum F { X = 0; F_X = 1; }", "prefix"),
        ("enum F { option allow_alias = true; X = 0; }", "no aliases"),
        ("message B { int32 b = 1 [default = 2]; }", "default"),
        (
            "message B { google.protobuf.Timestamp b = 1; }",
            "Timestamp",
        ),
        ("message B { reserved 1; int32 b = 1; }", "reserved"),
        ("message B { reserved 'b'; int32 b = 1; }", "reserved"),
        (
            "message B { int32 a_b = 1; int32 aB = 2; }",
            "same JSON name",
        ),
        ("message B { string b = 1 [packed = true]; }", "packed"),
        ("message B { extensions 1; }", "extension ranges"),
        ("message B {} # note", "comment"),
    ] {
        let text = proto3(&format!(
            "message A {{ E e = 1; }} enum E {{ UNKNOWN = 0; ON = 1; }} {rest}"
        ));
        assert_refused(parse(&text, &[]), words);
        let kept = stored(&text);
        assert_eq!(kept.text(), text);
        assert_eq!(through(&kept, r#"{"e":"ON"}"#).unwrap(), r#"{"e":"ON"}"#);
        assert!(forms.insert(kept.normal_form()), "{rest}");
        let user = parse(
            &proto3("import 'a'; message U { A a = 1; }"),
            &[("a", &text)],
        )
        .unwrap();
        assert_eq!(
            through(&user, r#"{"a":{}}"#).unwrap(),
            r#"{"a":{"e":"UNKNOWN"}}"#
        );
    }
}

#[test]
fn values_are_taken_as_people_write_them_and_shown_in_canonical_form() {
    for (kind, given, shown) in [
        (
            "repeated int32",
            r#"[2.0, "1e2", -0.0, 150e-1, -3]"#,
            "[2,100,0,15,-3]",
        ),
        (
            "uint64",
            "18446744073709551615.0",
            r#""18446744073709551615""#,
        ),
        ("double", "-0.0", "-0.0"),
        (
            "repeated float",
            r#"[0.1, "NaN", "-Infinity"]"#,
            r#"[0.1,"NaN","-Infinity"]"#,
        ),
        ("string", "null", r#""""#),
        ("string", r#""\u00e9é""#, r#""éé""#),
        ("bytes", r#""_w""#, r#""/w==""#),
        ("repeated E", r#"["UNO", 1.0, 7]"#, r#"["ONE","ONE",7]"#),
        ("Timestamp", r#""2026-01-02""#, r#""2026-01-02T00:00:00Z""#),
        (
            "Timestamp",
            r#""2026-01-02 03:04+01:00""#,
            r#""2026-01-02T02:04:00Z""#,
        ),
        ("Duration", r#""-0.5s""#, r#""-0.500s""#),
        ("FieldMask", r#""aB,c.d""#, r#""aB,c.d""#),
        ("Value", "null", "null"),
        (
            "Struct",
            r#"{"k": [null, "NaN", {}]}"#,
            r#"{"k":[null,"NaN",{}]}"#,
        ),
        ("Any", "{}", "{}"),
        (
            "Any",
            r#"{"value":"/w==","@type":"x/Nope"}"#,
            r#"{"@type":"x/Nope","value":"/w=="}"#,
        ),
        (
            "Any",
            r#"{"@type":"x/google.protobuf.Empty","value":{}}"#,
            r#"{"@type":"x/google.protobuf.Empty"}"#,
        ),
    ] {
        let line = through(&with_field(kind), &format!(r#" {{ "a" : {given} }} "#));
        assert_eq!(line, Ok(format!(r#"{{"a":{shown}}}"#)));
    }
}

#[test]
fn a_line_that_would_change_its_value_or_is_no_json_is_refused() {
    let deep = "[".repeat(9999);
    for (kind, given, words) in [
        ("int32", "2.5", "a: '2.5' is no int32"),
        ("int32", "2147483648", "no int32"),
        ("int64", "1e999999999", "no int64"),
        ("uint32", "-1", "no uint32"),
        ("float", "1e39", "no float"),
        ("int32", "01", "a number"),
        ("int32", "1,", "a string"),
        ("int32", "1}", "the end"),
        ("int32", r#"1,"a":2"#, "twice"),
        ("repeated int32", "[null]", "a number"),
        ("string", r#""\ud800""#, "not JSON"),
        ("E", r#""TWO""#, "no value"),
        ("Timestamp", r#""2026-02-30""#, "no time"),
        ("Duration", r#""0.0000000001s""#, "nanosecond"),
        ("Any", r#"{"a":1}"#, "@type"),
        ("Value", deep.as_str(), "64 levels"),
    ] {
        assert_refused(
            through(&with_field(kind), &format!(r#"{{"a":{given}}}"#)),
            words,
        );
    }
    assert_refused(
        through(&schema(RICH), r#"{"card":{},"cash":1}"#),
        "same oneof",
    );
}

#[test]
fn fields_are_written_by_number_and_packed_as_declared() {
    let file = schema("message A { repeated int32 b = 1 [packed = true]; repeated int32 a = 2; }");
    let record = encode(&file, &json!({ "a": [1, 2], "b": [3, 4] }), BARE);
    assert_eq!(record.unwrap(), [10, 2, 3, 4, 16, 1, 16, 2]);
}

#[test]
fn a_number_that_a_closed_enum_lacks_is_an_unknown_field() {
    let file = schema(
        "message A { optional E e = 1; repeated E l = 2; map<bool, E> m = 3; enum E { Z = 0; } }",
    );
    let record = [8, 7, 18, 2, 7, 0, 26, 2, 16, 7];
    assert_eq!(
        decode(&file, &record, BARE),
        Ok(json!({ "l": ["Z"], "m": {} }))
    );
    assert_eq!(decode(&file, &[8, 0, 8, 7], BARE).unwrap()["e"], "Z");
    assert_refused(encode(&file, &json!({ "e": 7 }), BARE), "no value");
}

#[test]
fn an_entry_of_a_map_without_its_value_lacks_the_required_fields_of_that() {
    let file = schema("message A { map<bool, B> m = 1; } message B { required bool r = 1; }");
    assert_refused(file.validate(&[10, 2, 8, 1], BARE), "B.r is required");
    for record in [&[][..], &[10, 4, 18, 2, 8, 1]] {
        assert_eq!(file.validate(record, BARE), Ok(()));
    }
}

#[test]
fn validation_demands_required_fields_after_merging_and_in_proto3_utf_8_in_every_occurrence() {
    let file = schema(
        "message A { oneof o { B b = 1; string s = 2; } repeated B l = 3; } message B { required bool r = 1; }",
    );
    assert_eq!(
        decode(&file, &[10, 0], BARE),
        Ok(json!({ "b": {}, "l": [] }))
    );
    for record in [
        &[10, 0][..],
        &[10, 2, 8, 1, 18, 0, 10, 0],
        &[26, 2, 8, 1, 26, 0],
    ] {
        assert_refused(file.validate(record, BARE), "B.r is required");
    }
    for record in [&[10, 0, 10, 2, 8, 1][..], &[10, 0, 18, 0], &[18, 1, 255]] {
        assert_eq!(file.validate(record, BARE), Ok(()));
    }
    assert_refused(
        with_field("string").validate(&[10, 1, 255, 10, 0], BARE),
        "UTF-8",
    );
}

#[test]
fn a_type_is_visible_through_a_chain_of_public_imports_and_no_other() {
    let references = [
        ("a", "message A { optional int32 n = 1; }"),
        ("b", "import public 'a';"),
        ("c", "import public 'b';"),
        ("d", "import public 'c'; message D { optional A a = 1; }"),
        ("e", "import public 'd';"),
        ("private", "import 'e';"),
        ("behind", "import public 'private';"),
    ];
    let importing = |name: &str| {
        let text = format!("import '{name}'; message T {{ optional A a = 1; }}");
        parse(&text, &references)
    };
    for name in ["a", "b", "c", "d", "e"] {
        let given = importing(name).unwrap();
        assert_eq!(descriptor(&given).dependency, [name]);
        let from_descriptor = parse(&given.serialized(), &references).unwrap();
        assert_eq!(from_descriptor.normal_form(), given.normal_form());
        let line = r#"{"a":{"n":1}}"#;
        assert_eq!(through(&given, line).unwrap(), line);
    }
    for name in ["private", "behind"] {
        assert_refused(importing(name), "'A'");
    }
}
