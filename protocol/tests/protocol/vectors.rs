//! The checked-in test vectors against our encoders and decoders, both ways.
//!
//! The files in `vectors/` were not written by this crate: the messages follow the tables of
//! `docs/reference/MESSAGES.md` field by field, the compressed batches come from the reference implementations
//! of their codecs. kafka-python reads the batches, and builds the plain one with the same bytes but
//! for the leader epoch, which no checksum covers. What must be refused lies in `vectors/refused/`;
//! `vectors.json` has all of them with their values, and a test in the library that holds it.

mod access_messages;
mod batches;
mod cluster_messages;
mod group_messages;
mod identity_messages;
mod load_messages;
mod messages;
mod metadata_records;
mod queue_messages;
mod rack_messages;
mod schema_messages;
mod session_messages;
mod tier_messages;
mod transaction_messages;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use highwater_protocol::api::Api;
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;

/// The `metadata.version`s that the brokers in the vectors know.
const KNOWN: MetadataVersions = MetadataVersions {
    lowest: MetadataVersion::FIRST,
    highest: MetadataVersion::FIRST,
};

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("vectors")
}

fn vector(name: &str) -> Bytes {
    read_hex(&directory().join(format!("{name}.hex"))).into()
}

/// The bytes of a file: hex digits, blanks, and comments from `#` to the end of the line.
pub(crate) fn read_hex(path: &Path) -> Vec<u8> {
    let text = std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let code = text.lines().filter_map(|line| line.split('#').next());
    let characters = code.flat_map(str::split_whitespace).flat_map(str::chars);
    let digit = |c: char| match c.to_digit(16) {
        Some(digit) => digit as u8,
        None => panic!("{c:?} in {}", path.display()),
    };
    let digits: Vec<u8> = characters.map(digit).collect();
    let (pairs, rest) = digits.as_chunks::<2>();
    assert!(rest.is_empty(), "half a byte in {}", path.display());
    pairs.iter().map(|[high, low]| high << 4 | low).collect()
}

/// `CreateTopics` as `create_topics`.
fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(c.to_ascii_lowercase());
    }
    snake
}

#[test]
fn the_vector_files_cover_exactly_all_apis_metadata_records_errors_and_batches() {
    assert!(Api::ALL.is_sorted_by_key(|api| api.code()));
    let mut expected: BTreeSet<String> = BTreeSet::new();
    for api in Api::ALL {
        let (lowest, highest) = api.versions();
        for version in lowest.0..=highest.0 {
            let name = snake_case(api.name());
            expected.insert(format!("{name}_request_v{version}"));
            expected.insert(format!("{name}_response_v{version}"));
        }
    }
    for (_, name) in MetadataRecord::KINDS {
        expected.insert(format!("metadata_{}_v1", snake_case(name)));
    }
    expected.extend(messages::ERRORS.iter().map(|(name, ..)| (*name).to_owned()));
    expected.extend(batches::ALL.iter().map(|name| (*name).to_owned()));
    let found: BTreeSet<String> = std::fs::read_dir(directory())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file())
        .map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned())
        .collect();
    assert_eq!(found, expected);
}
