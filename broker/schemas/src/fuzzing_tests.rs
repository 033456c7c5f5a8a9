//! The fuzz targets over their corpus and mutations of it, without nightly tools.

use std::path::Path;

use highwater_protocol::random::Random;

use crate::{Message, Schema, SchemaType};

/// Most changed bytes break the syntax, so whole words are exchanged, too.
fn mutate(bytes: &[u8], random: &mut Random) -> Vec<u8> {
    let mut words = Vec::from_iter(
        bytes.chunk_by(|a, b| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric()),
    );
    let names = Vec::from_iter((0..words.len()).filter(|at| words[*at][0].is_ascii_alphanumeric()));
    let (at, byte) = (random.below(words.len()), [random.bits() as u8]);
    match random.below(6) {
        0 => words[at] = &[],
        1 => words[at] = &byte,
        2 => words.insert(words.len() - at % 12, &byte),
        3 => {
            words[*random.one_of(&names)] = random
                .one_of(&["0", "-1", "4294967296", "1e308", "null", "[]", "{}"])
                .as_bytes();
        }
        _ => words[*random.one_of(&names)] = words[*random.one_of(&names)],
    }
    words.concat()
}

fn run(name: &str, kind: SchemaType) {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz");
    let read = |path: &str| std::fs::read_to_string(fuzz.join(path)).unwrap();
    assert!(read("Cargo.toml").contains(&format!("\nname = \"{name}\"\n")));
    assert!(
        read(&format!("fuzz_targets/{name}.rs")).contains(&format!("SchemaType::{kind:?}, data"))
    );

    // Mutations of an invalid input would reach little.
    let order = read(&format!("corpus/{name}/order"));
    let parts = Vec::from_iter(order.splitn(4, '\0'));
    let [schema, _] = [0, 1].map(|at| Schema::parse(kind, parts[at], &[]).unwrap());
    schema
        .encode(parts[2], Message::default(), &mut Vec::new())
        .unwrap();
    schema
        .decode(parts[3].as_bytes(), Message::default(), &mut Vec::new())
        .unwrap();

    for file in std::fs::read_dir(fuzz.join("corpus").join(name)).unwrap() {
        super::schemas(kind, &std::fs::read(file.unwrap().path()).unwrap());
    }
    for seed in 0..400 {
        let (mut random, mut bytes) = (Random::new(seed), order.clone().into_bytes());
        for _ in 0..=random.below(3) {
            bytes = mutate(&bytes, &mut random);
        }
        let result = std::panic::catch_unwind(|| super::schemas(kind, &bytes));
        assert!(result.is_ok(), "mutation {seed}: {}", bytes.escape_ascii());
    }
}

#[test]
fn the_avro_fuzz_target_passes_on_its_corpus() {
    run("schema_avro", SchemaType::Avro);
}

#[test]
fn the_protobuf_fuzz_target_passes_on_its_corpus() {
    run("schema_protobuf", SchemaType::Protobuf);
}

#[test]
fn the_json_fuzz_target_passes_on_its_corpus() {
    run("schema_json", SchemaType::Json);
}
