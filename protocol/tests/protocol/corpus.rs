//! The fuzz targets of this crate over the checked-in corpus, the test vectors and mutations of both, without
//! nightly tools. The same bytes in every run: a failure is reproduced by running the test again.

use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

use highwater_protocol::fuzzing::{TARGETS, Target};
use highwater_protocol::random::Random;
use highwater_protocol::schema_record::SchemaRecord;

use crate::vectors::read_hex;

const MUTATIONS: u64 = 3000;

fn fuzz() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz")
}

fn names_in(directory: &Path) -> BTreeSet<String> {
    std::fs::read_dir(directory)
        .unwrap_or_else(|error| panic!("{}: {error}", directory.display()))
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// The test vectors of a folder by name, without `.hex`.
fn vectors(folder: &str) -> Vec<(String, Vec<u8>)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let names = names_in(&directory).into_iter();
    let vectors = names.filter_map(|name| {
        let vector = name.strip_suffix(".hex")?.to_owned();
        Some((vector, read_hex(&directory.join(&name))))
    });
    vectors.collect()
}

/// The test vectors as input of a target.
fn vectors_for(target: &str) -> Vec<Vec<u8>> {
    const LENGTH_BYTES: usize = 4;
    let valid = vectors("vectors");
    // Number and version of the API.
    let selector = |request: &str| {
        let (_, frame) = valid.iter().find(|(name, _)| name == request)?;
        Some(frame[LENGTH_BYTES..LENGTH_BYTES + 4].to_vec())
    };
    let refused = vectors("vectors/refused");
    let all = valid.iter().chain(&refused);
    let inputs = all.filter_map(|(name, bytes)| match target {
        "request" if name.contains("request_") => Some(bytes[LENGTH_BYTES..].to_vec()),
        "response" if name.contains("_response_") => {
            let selector = selector(&name.replace("_response_", "_request_"))?;
            Some([&selector, &bytes[LENGTH_BYTES..]].concat())
        }
        "response" if name.starts_with("error_") => {
            let selector = selector("produce_request_v1")?;
            Some([&selector, &bytes[LENGTH_BYTES..]].concat())
        }
        "metadata_record" if name.starts_with("metadata_") && !is_message(name) => {
            Some(bytes.clone())
        }
        "record_batch" if name.starts_with("batch_") => Some(bytes.clone()),
        _ => None,
    });
    inputs.collect()
}

fn is_message(vector: &str) -> bool {
    vector.contains("request_") || vector.contains("_response_")
}

fn corpus(target: &str) -> Vec<Vec<u8>> {
    let directory = fuzz().join("corpus").join(target);
    let mut corpus = Vec::new();
    if directory.exists() {
        let read = |name| std::fs::read(directory.join(name)).unwrap();
        corpus.extend(names_in(&directory).into_iter().map(read));
    }
    corpus.extend(vectors_for(target));
    assert!(!corpus.is_empty(), "no corpus for {target}");
    corpus
}

/// One to four small damages, of the kinds that find most bugs.
fn mutate(bytes: &mut Vec<u8>, other: &[u8], random: &mut Random) {
    for _ in 0..=random.below(4) {
        let at = random.below(bytes.len());
        let end = at + random.below(bytes.len() - at + 1).min(16);
        match random.below(8) {
            0 if !bytes.is_empty() => bytes[at] ^= 1 << random.below(8),
            1 if !bytes.is_empty() => bytes[at] = [0, 1, 0x7f, 0x80, 0xff][random.below(5)],
            2 => bytes.truncate(at),
            3 => drop(bytes.drain(at..end)),
            4 => {
                let copy = bytes[at..end].to_vec();
                bytes.splice(at..at, copy);
            }
            5 => {
                let from = random.below(other.len());
                let to = from + random.below(other.len() - from + 1).min(64);
                bytes.splice(at..end, other[from..to].iter().copied());
            }
            6 => {
                let number = [0_u32, 1, 0x7fff_ffff, 0x8000_0000, u32::MAX][random.below(5)];
                let width = bytes.len().min(at + 4) - at;
                bytes[at..at + width].copy_from_slice(&number.to_be_bytes()[..width]);
            }
            _ => bytes.insert(at, random.bits() as u8),
        }
    }
}

fn run((name, target): &Target, bytes: &[u8], what: &str) {
    if catch_unwind(|| target(bytes)).is_err() {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        panic!("{name} failed on {what}: {hex}");
    }
}

fn run_all(target: &Target) {
    let corpus = corpus(target.0);
    for bytes in &corpus {
        run(target, bytes, "a file of the corpus");
    }
    run(target, &[], "no bytes");
    for seed in 0..MUTATIONS {
        let mut random = Random::new(seed);
        let mut bytes = corpus[random.below(corpus.len())].clone();
        let other = &corpus[random.below(corpus.len())];
        mutate(&mut bytes, other, &mut random);
        run(target, &bytes, &format!("mutation {seed}"));
    }
}

fn target(name: &str) -> &'static Target {
    TARGETS.iter().find(|(target, _)| *target == name).unwrap()
}

#[test]
fn the_frame_fuzz_target_passes_on_its_corpus() {
    run_all(target("frame"));
}

#[test]
fn the_request_fuzz_target_passes_on_its_corpus() {
    run_all(target("request"));
}

#[test]
fn the_response_fuzz_target_passes_on_its_corpus() {
    run_all(target("response"));
}

#[test]
fn the_metadata_record_fuzz_target_passes_on_its_corpus() {
    run_all(target("metadata_record"));
}

#[test]
fn the_group_record_fuzz_target_passes_on_its_corpus() {
    run_all(target("group_record"));
}

#[test]
fn the_transaction_record_fuzz_target_passes_on_its_corpus() {
    run_all(target("transaction_record"));
}

#[test]
fn the_schema_record_fuzz_target_passes_on_its_corpus() {
    for name in ["schema", "version", "settings"] {
        let file = std::fs::read(fuzz().join("corpus/schema_record").join(name)).unwrap();
        let (key, value) = file[2..].split_at(file[1].into());
        SchemaRecord::decode(&key.to_vec().into(), Some(&value.to_vec().into())).unwrap();
    }
    run_all(target("schema_record"));
}

#[test]
fn the_record_batch_fuzz_target_passes_on_its_corpus() {
    run_all(target("record_batch"));
}

#[test]
fn the_control_batch_fuzz_target_passes_on_its_corpus() {
    run_all(target("control_batch"));
}

#[test]
fn the_decompress_fuzz_target_passes_on_its_corpus() {
    run_all(target("decompress"));
}

#[test]
fn the_seed_inputs_of_the_fuzz_targets_add_up_to_the_number_of_test_vectors() {
    let inputs = TARGETS.iter().map(|(name, _)| vectors_for(name).len());
    let vectors = vectors("vectors").len() + vectors("vectors/refused").len();
    assert_eq!(inputs.sum::<usize>(), vectors);
}

#[test]
fn every_fuzz_target_has_a_binary_a_wrapper_and_a_corpus_test() {
    let here = include_str!("corpus.rs");
    let manifest = std::fs::read_to_string(fuzz().join("Cargo.toml")).unwrap();
    for (name, _) in TARGETS {
        let call = format!("run_all(target(\"{name}\"))");
        assert!(here.contains(&call), "{name} is not run");
        let binary = format!("\nname = \"{name}\"\n");
        assert!(manifest.contains(&binary), "{name} is no [[bin]]");
        let wrapper = fuzz().join("fuzz_targets").join(format!("{name}.rs"));
        let wrapper = std::fs::read_to_string(wrapper).unwrap();
        let call = format!("fuzzing::{name}(data)");
        assert!(wrapper.contains(&call), "{name}");
    }
}
