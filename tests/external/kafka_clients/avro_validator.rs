//! Confluent's checker evaluates pairs of Avro schemas beside ours, and Java's Avro reads and writes our records.

use std::process::Command;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use highwater_schemas::{Message, Schema, SchemaType};
use highwater_tests::workspace_root;

#[path = "../../../broker/schemas/src/avro/generator_tests.rs"]
mod generator;

/// What we refuse although Confluent does not: a value that Java and fastavro give to different fields, and one that a reader
/// rounds or gives another meaning.
const STRICTER: [&str; 2] = ["two fields of the reader", "without changing values"];

/// A pair is `unreadable` if Confluent's checker passes it and Java's reader fails on it.
fn agrees(pair: &[String; 2], verdict: &str) -> bool {
    let parsed = pair
        .each_ref()
        .map(|text| Schema::parse(SchemaType::Avro, text, &[]));
    let [Ok(reader), Ok(writer)] = parsed else {
        return verdict == "invalid";
    };
    let reasons = reader.can_read(&writer);
    match verdict {
        "compatible" => reasons
            .iter()
            .all(|reason| STRICTER.iter().any(|words| reason.contains(words))),
        "incompatible" | "unreadable" => !reasons.is_empty(),
        _ => false,
    }
}

fn encode(schema: &str, json: &str) -> String {
    let (schema, mut out) = (Schema::parse(SchemaType::Avro, schema, &[]), Vec::new());
    schema
        .unwrap()
        .encode(json, Message::default(), &mut out)
        .unwrap();
    BASE64.encode(out)
}

/// Schemas, each with a record from the tests' writer and one from the encoder.
fn records() -> Vec<[String; 2]> {
    let of_seed = |seed| {
        let schema = generator::schema(seed, 0);
        let (bytes, json) = generator::record(&schema, seed);
        // Java would apply the aliases to the writer's schema, and parse the defaults.
        let text = schema
            .to_string()
            .replace("aliases", "x")
            .replace("default", "y");
        [BASE64.encode(bytes), encode(&text, &json.to_string())]
            .map(|record| [text.clone(), record])
    };
    (0..300).flat_map(of_seed).collect()
}

#[tokio::test]
async fn avro_compatibility_and_encoding_match_confluents_library() {
    let random = (0..).map(|seed| {
        [seed % 2, 1 - seed % 2].map(|variant| generator::schema(seed, variant).to_string())
    });
    let mut pairs = Vec::from_iter(
        random
            .filter(|[reader, writer]| reader != writer)
            .take(3000),
    );
    let table = include_str!("../../../broker/schemas/src/avro/validity_tests.txt").lines();
    pairs.extend(table.filter_map(|line| Some([line.split_once(" | ")?.1; 2].map(str::to_owned))));
    let (file, records) = (tempfile::NamedTempFile::new().unwrap(), records());
    let lines = |verb, all: &[[String; 2]]| {
        String::from_iter(all.iter().map(|[a, b]| format!("{verb}\t{a}\t{b}\n")))
    };
    std::fs::write(&file, lines("pair", &pairs) + &lines("record", &records)).unwrap();

    let mut java = Command::new("timeout");
    java.args([
        "300",
        "java",
        "-XX:TieredStopAtLevel=1",
        "tests/kafka/AvroJudge.java",
    ]);
    java.arg(file.path()).current_dir(workspace_root());
    java.env("CLASSPATH", super::variable("KAFKA_SCHEMAS_CLASSPATH"));
    let theirs = super::finish(java).await;
    assert_eq!(theirs.lines().count(), pairs.len() + records.len());
    for ([schema, record], line) in records.iter().zip(theirs.lines().skip(pairs.len())) {
        let (rewritten, json) = line.split_once('\t').unwrap();
        assert_eq!(rewritten, record, "{schema}");
        // In a union with a map, `{"int": 1}` may be that map.
        if !schema.contains("map") {
            assert_eq!(encode(schema, json), *record, "{schema} {json}");
        }
    }
    let differences = Vec::from_iter(
        pairs
            .iter()
            .zip(theirs.lines())
            .filter(|(pair, theirs)| !agrees(pair, theirs)),
    );
    if let Some(([reader, writer], theirs)) =
        differences.iter().min_by_key(|(pair, _)| pair[0].len())
    {
        panic!(
            "{} results differ; for Confluent this is {theirs}:\n{reader}\n{writer}",
            differences.len()
        );
    }
    for verdict in ["compatible", "incompatible"] {
        let count = theirs.lines().filter(|line| *line == verdict).count();
        assert!(count >= 750, "only {count} pairs are {verdict}");
    }
}
