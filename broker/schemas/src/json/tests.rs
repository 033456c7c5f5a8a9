use highwater_protocol::random::Random;
use serde_json::{Value, json};

use crate::{Invalid, Message, Schema, SchemaType};

/// Single quotes stand for double ones, and CLOSED for `additionalProperties: false`.
fn text(short: &str) -> String {
    short
        .replace("CLOSED", "'additionalProperties':false")
        .replace('\'', "\"")
}

fn parse(short: &str) -> Result<Schema, Invalid> {
    Schema::parse(SchemaType::Json, &text(short), &[])
}

fn reasons(reader: &str, writer: &str) -> String {
    parse(reader)
        .unwrap()
        .can_read(&parse(writer).unwrap())
        .concat()
}

fn encode(schema: &Schema, short: &str) -> Result<(), Invalid> {
    schema.encode(&text(short), Message::default(), &mut Vec::new())
}

fn rows<const N: usize>(table: &str) -> impl Iterator<Item = [&str; N]> {
    table.trim().lines().map(|line| {
        Vec::from_iter(line.split('|').map(str::trim))
            .try_into()
            .unwrap()
    })
}

#[test]
fn widening_a_schema_is_compatible_and_narrowing_is_refused_with_the_reason() {
    let table = "
{'type':'number'} | {'type':'integer'} | /: only the writer allows the type number
{'type':['string','null']} | {'type':'string'} | type null
true | false | only the writer
{'enum':['a','b']} | {'const':'a'} | \"b\" is not in
{'enum':['a','b'],'pattern':'.'} | {'enum':['a'],'pattern':'.'} | \"b\" is not in
{'type':'string','maxLength':1} | {'enum':['é']} | `enum`
{'maxLength':9} | {'maxLength':8} | `maxLength`
{'minimum':1} | {'exclusiveMinimum':1} | `exclusiveMinimum`
{'maximum':9007199254740993} | {'maximum':9007199254740992} | `maximum`
{'multipleOf':2} | {'multipleOf':6} | `multipleOf`
{'propertyNames':{'enum':['a','b']}} | {'propertyNames':{'enum':['a']}} | \"b\" is not in
{'propertyNames':{'type':'string'}} | {'propertyNames':{'maxLength':3}} | `maxLength`
{'properties':{'a':{}},'unevaluatedProperties':false} | {'unevaluatedProperties':false} | /a:
{'properties':{'a':{'default':0}},'required':['a'],CLOSED} | {CLOSED} | /a:
{} | {'pattern':'a'} | `pattern`
{} | {'uniqueItems':true} | `uniqueItems`
{'required':['a']} | {'required':['b','a']} | /b: only the reader requires
{} | {CLOSED} | /*: the reader's `additionalProperties`
{} | {'properties':{'a':{'type':'string'}}} | `additionalProperties: false`
{'properties':{'a':{'type':'string'}},CLOSED} | {CLOSED} | /a: the reader's
{'patternProperties':{'x':{}},CLOSED} | {'patternProperties':{'x':{'minimum':1}},CLOSED} | /x:
{'items':{'properties':{'a':{}}}} | {'items':{'properties':{'a':{'minimum':1}}}} | /*/a:
{'items':[{},{}],'additionalItems':false} | {'items':[{}],'additionalItems':false} | /1:
{'oneOf':[{'type':'null'},{'type':'string'}]} | {'type':'string'} | type null
{'anyOf':[{'minimum':5},{'maximum':2}]} | {'anyOf':[{'maximum':1},{'minimum':5}]} | imum`
{'allOf':[{'minimum':1}]} | {'allOf':[{'minimum':1},{'maximum':2}]} | `maximum`
{'not':{'const':1},'minimum':0} | {'not':{'const':1},'minimum':1} | `minimum`
{'properties':{'n':{'$ref':'#'},'a':{}},CLOSED} | {'properties':{'n':{'$ref':'#'}},CLOSED} | /a:";
    for [wide, narrow, expected] in rows(table) {
        assert_eq!(reasons(wide, narrow), "", "{wide} reads {narrow}");
        let found = reasons(narrow, wide);
        assert!(found.contains(expected), "{narrow} reads {wide}: {found}");
    }
}

#[test]
fn schemas_that_differ_only_in_annotations_or_notation_are_compatible() {
    let table = "
{'not':{'title':'a','format':'date'}} | {'not':{'default':1,'connect.index':2}}
{'$dynamicRef':'#a','title':'a'} | {'$dynamicRef':'#a'}
{'$ref':'#'} | {'$ref':'#','description':''}
{'enum':[1.0,2]} | {'enum':[2,1]}
{'minimum':1,'exclusiveMinimum':true} | {'exclusiveMinimum':1}
{'type':['null','string']} | {'oneOf':[{'type':'string'},{'type':'null'}]}
{'$ref':'#/$defs/a~1%20','$defs':{'a/ ':{'minimum':1}}} | {'minimum':1}
{'$ref':'#x','$defs':{'a':{'$anchor':'x','minimum':1}}} | {'minimum':1}
{'$schema':'http://json-schema.org/draft-07/schema#','$ref':'#/x','x':{},'minimum':1} | {}";
    for [one, other] in rows(table) {
        assert_eq!(reasons(one, other) + &reasons(other, one), "", "{one}");
    }
}

#[test]
fn schema_changes_that_the_compatibility_check_cannot_analyze_count_as_incompatible() {
    let table = "
{'pattern':'a'} | {'pattern':'b'}
{'if':{'minimum':1},'then':false} | {'if':{'minimum':2},'then':false}
{'unevaluatedProperties':false} | {'unevaluatedProperties':false,'properties':{'a':{}}}
{'not':{'$ref':'#/x'},'x':{'minimum':1}} | {'not':{'$ref':'#/x'},'x':{'minimum':2}}
{CLOSED} | {'unevaluatedProperties':false,'allOf':[{'properties':{'a':{}}}]}
{'dependencies':{'a':['b']}} | {'dependencies':{'a':['c']}}
{'oneOf':[{'type':'integer'},{'minimum':1}]} | {'type':'integer'}";
    for [reader, writer] in rows(table) {
        assert_ne!(reasons(reader, writer), "", "{reader}");
    }
}

#[test]
fn adding_a_referenced_schema_to_a_tagged_one_of_is_backward_compatible() {
    let union = |names: &[&str], most: u32| {
        let event = |name: &str| {
            json!({"type": "object", "required": ["tag"], "x": {"maximum": most},
                "properties": {"tag": {"const": name}, "n": {"$ref": "#/x"}}})
        };
        let texts = Vec::from_iter(names.iter().map(|name| (*name, event(name).to_string())));
        let references = Vec::from_iter(texts.iter().map(|(name, text)| (*name, &**text)));
        let options: Value = names.iter().map(|name| json!({"$ref": name})).collect();
        Schema::parse(
            SchemaType::Json,
            &json!({"oneOf": options}).to_string(),
            &references,
        )
        .unwrap()
    };
    let old = union(&["a", "b"], 5);
    assert_eq!(union(&["c", "a", "b"], 6).can_read(&old).concat(), "");
    assert_ne!(union(&["a"], 5).can_read(&old).concat(), "");
    assert!(union(&["a", "b"], 4).can_read(&old)[0].starts_with("/n:"));
}

#[test]
fn the_compatibility_error_for_a_oneof_schema_suggests_making_its_discriminator_required() {
    let union = |tags: &str, required: &[&str]| {
        let option = |tag| json!({"type": "object", "required": required, "properties": {"k": {"const": tag, "default": tag}}});
        json!({"oneOf": Value::from_iter(tags.chars().map(option))}).to_string()
    };
    let found = reasons(&union("abc", &[]), &union("ab", &[]));
    assert!(found.contains("apart in `required`"), "{found}");
    assert_eq!(reasons(&union("abc", &["k"]), &union("ab", &[])), "");
}

#[test]
fn bad_keywords_and_unresolved_references_are_refused() {
    let table = "
[] | an object or a boolean
{'type':'record'} | #/type: \"record\" is Avro, but this was read as JSON Schema
{'type':'int'} | #/type: \"int\" is not one of
{'properties':{'a':{'required':true}}} | #/properties/a/required: must
{'$defs':{'a':{'minLength':-1}}} | #/$defs/a/minLength
{'multipleOf':0} | above 0
{'anyOf':{}} | an array
{'$ref':1} | text
{'$ref':'#/missing'} | #/missing: this $ref
{'$ref':'other.json'} | other.json: this $ref";
    for [schema, expected] in rows(table) {
        let found = parse(schema).unwrap_err().0;
        assert!(found.contains(expected), "{schema}: {found}");
    }
}

#[test]
fn a_validation_error_names_the_path_of_the_invalid_field() {
    let schema = "{'required':['a'],CLOSED,'properties':{'a':{'items':{'type':'integer','maximum':5}},'b':{'enum':[1]}}}";
    let schema = parse(schema).unwrap();
    assert_eq!(encode(&schema, "{'a':[1,5.0],'b':1.0}"), Ok(()));
    let table = "
{} | /a: this property is required
{'a':[1,'x']} | /a/1: the schema allows no string
{'a':[6]} | /a/0: 6 violates `maximum: 5`
{'a':[],'b':2} | /b: 2 is not in
{'a':[],'c':2} | /c:
{'a' | it is not JSON";
    for [document, expected] in rows(table) {
        let found = encode(&schema, document).unwrap_err().0;
        assert!(found.starts_with(expected), "{document}: {found}");
    }
}

#[test]
fn decoding_a_json_record_preserves_its_text_except_for_white_space_between_tokens() {
    let decode = |record: &[u8]| {
        let mut out = Vec::new();
        super::decode(record, &mut out).map(|()| String::from_utf8(out).unwrap())
    };
    let record = text(" {'z \\' ]' :\r\n[1.50,\t'\\\\'], 'a': 'é '}\n");
    assert_eq!(
        decode(record.as_bytes()),
        Ok(text("{'z \\' ]':[1.50,'\\\\'],'a':'é '}"))
    );
    for bad in [&b""[..], b"{} {}", b"]", b"\"\n\"", b"\"\xff\"", b"[1,]"] {
        assert!(decode(bad).is_err(), "{bad:?}");
    }
    for levels in [64, 65, 100_000] {
        let nested = "[".repeat(levels) + &"]".repeat(levels);
        assert_eq!(decode(nested.as_bytes()).is_ok(), levels == 64);
    }
}

#[test]
fn the_compatibility_check_rejects_very_long_ref_chains_as_too_complex() {
    let chain = |link: &str, links: usize, end: u32| {
        let links =
            (1..=links).map(|at| link.replace('@', &format!("{{'$ref':'#/x/{at}'}}")) + ",");
        format!(
            "{{'$ref':'#/x/0','x':[{}{{'maximum':{end}}}]}}",
            String::from_iter(links)
        )
    };
    let fork = "{'properties':{'a':@,'b':@}}";
    assert_eq!(reasons(&chain(fork, 30, 2), &chain(fork, 30, 1)), "");
    let rest = "{'additionalProperties':{'patternProperties':{'a':{'items':@}}}}";
    for link in ["@", rest, "{'items':@}", "{'oneOf':[@]}"] {
        let (reader, writer) = (chain(link, 300, 2), chain(link, 300, 1));
        assert!(reasons(&reader, &writer).contains("too complex"), "{link}");
        assert_eq!(reasons(&reader, &reader), "");
        assert_eq!(encode(&parse(&reader).unwrap(), "1"), Ok(()));
    }
}

fn random_document(random: &mut Random, depth: usize) -> Value {
    match random.below(if depth == 0 { 4 } else { 8 }) {
        0 => Value::Null,
        1 => json!(random.below(5)),
        2 => json!(random.below(4) as f64 + 0.5),
        3 => json!("a".repeat(random.below(4))),
        4 => (0..random.below(4))
            .map(|_| random_document(random, depth - 1))
            .collect(),
        _ => (0..random.below(4))
            .map(|_| {
                (
                    *random.one_of(&["a", "b", "ab"]),
                    random_document(random, depth - 1),
                )
            })
            .collect(),
    }
}

/// Sets or removes a keyword, here or in a subschema.
fn change(schema: &mut Value, random: &mut Random, depth: usize) {
    let places = [
        "/properties/a",
        "/items",
        "/anyOf/0",
        "/oneOf/1",
        "/allOf/0",
        "/not",
    ];
    if let Some(place) = places
        .iter()
        .find(|at| schema.pointer(at).is_some_and(Value::is_object) && random.one_in(2))
    {
        return change(schema.pointer_mut(place).unwrap(), random, 0);
    }
    let keys = "type type enum const required minimum exclusiveMinimum maximum multipleOf maxLength \
        minItems pattern properties properties patternProperties additionalProperties items prefixItems anyOf oneOf allOf not";
    let keys = Vec::from_iter(keys.split(' '));
    let key = keys[random.below(if depth == 0 { 12 } else { keys.len() })];
    let member = |random: &mut Random| match random.below(6) {
        0 => json!({"$ref": "#"}),
        1 => json!(false),
        _ => random_schema(random, depth - 1),
    };
    let name = *random.one_of(&["a", "b"]);
    schema[key] = match key {
        "type" => json!([random.one_of(&super::KINDS), random.one_of(&super::KINDS)]),
        "enum" => (0..3).map(|_| random_document(random, 1)).collect(),
        "const" => random_document(random, 0),
        "required" => json!([name]),
        "pattern" => json!(name),
        "properties" | "patternProperties" => json!({name: member(random)}),
        "additionalProperties" | "items" => member(random),
        "prefixItems" => json!([member(random)]),
        "not" => random_schema(random, depth - 1),
        "anyOf" | "oneOf" | "allOf" => (0..2).map(|_| random_schema(random, depth - 1)).collect(),
        _ => json!(1 + random.below(3)),
    };
    schema
        .as_object_mut()
        .unwrap()
        .retain(|_, _| !random.one_in(10));
}

fn random_schema(random: &mut Random, depth: usize) -> Value {
    let mut schema = json!({});
    (0..=random.below(2 + depth)).for_each(|_| change(&mut schema, random, depth));
    schema
}

/// A validator that shares nothing with the shipped one. The random patterns are plain letters.
fn is_valid(root: &Value, schema: &Value, value: &Value) -> bool {
    let Some(keywords) = schema.as_object() else {
        return schema != false;
    };
    let valid = |schema: &Value, value: &Value| is_valid(root, schema, value);
    let members = value.as_object().into_iter().flatten().all(|(name, one)| {
        let patterns = schema["patternProperties"]
            .as_object()
            .into_iter()
            .flatten();
        let matching = patterns
            .filter(|rule| name.contains(rule.0))
            .map(|rule| rule.1);
        let rules = Vec::from_iter(matching.chain(schema["properties"].get(name)));
        rules.iter().all(|rule| valid(rule, one))
            && (!rules.is_empty() || valid(&schema["additionalProperties"], one))
    });
    let mut items = value.as_array().into_iter().flatten().enumerate();
    let items = items.all(|(at, one)| {
        valid(
            schema["prefixItems"].get(at).unwrap_or(&schema["items"]),
            one,
        )
    });
    let holds = |(key, rule): (&String, &Value)| {
        let (mut list, bound) = (
            rule.as_array().into_iter().flatten(),
            rule.as_f64().unwrap_or(0.0),
        );
        match (&**key, value, value.as_f64()) {
            ("type", ..) => list.any(|name| match name.as_str().unwrap() {
                "integer" => value.is_u64(),
                "number" => value.is_number(),
                "string" => value.is_string(),
                "array" => value.is_array(),
                "object" => value.is_object(),
                name => name == "null" && value.is_null(),
            }),
            ("enum", ..) => list.any(|one| one == value),
            ("const", ..) => rule == value,
            ("required", Value::Object(map), _) => map.contains_key(rule[0].as_str().unwrap()),
            ("minimum", _, Some(number)) => number >= bound,
            ("exclusiveMinimum", _, Some(number)) => number > bound,
            ("maximum", _, Some(number)) => number <= bound,
            ("multipleOf", _, Some(number)) => number % bound == 0.0,
            ("maxLength", Value::String(text), _) => text.len() as f64 <= bound,
            ("pattern", Value::String(text), _) => text.contains(rule.as_str().unwrap()),
            ("minItems", Value::Array(items), _) => items.len() as f64 >= bound,
            ("$ref", ..) => valid(root, value),
            ("not", ..) => !valid(rule, value),
            ("allOf", ..) => list.all(|one| valid(one, value)),
            ("anyOf", ..) => list.any(|one| valid(one, value)),
            ("oneOf", ..) => list.filter(|one| valid(one, value)).count() == 1,
            _ => true,
        }
    };
    members && items && keywords.iter().all(holds)
}

#[test]
fn random_documents_valid_for_a_writer_schema_are_valid_for_a_compatible_reader_schema() {
    let mut checked = 0;
    for seed in 0..3000 {
        let random = &mut Random::new(seed);
        let mut pair = vec![random_schema(random, 2); 2];
        (0..=random.below(3)).for_each(|_| change(&mut pair[random.below(2)], random, 2));
        let [reader, writer] = [0, 1].map(|at| parse(&pair[at].to_string()).unwrap());
        if pair[0] == pair[1] || !reader.can_read(&writer).is_empty() {
            continue;
        }
        let documents = (0..40).map(|_| random_document(random, 2));
        for document in documents.filter(|one| is_valid(&pair[1], &pair[1], one)) {
            assert!(
                is_valid(&pair[0], &pair[0], &document),
                "seed {seed}: {} reads {}, but not {document}",
                pair[0],
                pair[1]
            );
            assert_eq!(
                encode(&writer, &document.to_string()),
                Ok(()),
                "seed {seed}"
            );
            checked += 1;
        }
    }
    assert!(checked > 5000, "only {checked} documents");
}
