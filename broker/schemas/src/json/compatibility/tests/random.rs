//! Random changes of schemas, checked with random documents.

use highwater_protocol::random::Random;
use serde_json::{Value, json};

use super::parse;
use crate::Message;

const TYPES: [&str; 7] = [
    "integer", "number", "string", "array", "object", "boolean", "null",
];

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
        "type" => json!([random.one_of(&TYPES), random.one_of(&TYPES)]),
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
#[ignore = "second tier"]
fn random_documents_valid_for_a_writer_schema_are_valid_for_a_compatible_reader_schema() {
    let mut checked = 0;
    for seed in 0..3000 {
        let random = &mut Random::new(seed);
        let mut pair = vec![random_schema(random, 2); 2];
        (0..=random.below(3)).for_each(|_| change(&mut pair[random.below(2)], random, 2));
        for schema in &mut pair {
            schema["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
        }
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
                writer.validate(document.to_string().as_bytes(), Message::default()),
                Ok(()),
                "seed {seed}"
            );
            checked += 1;
        }
    }
    assert!(checked > 5000, "only {checked} documents");
}
