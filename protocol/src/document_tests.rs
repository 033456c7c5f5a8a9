//! `docs/reference/PROTOCOL.md` and the reference of messages against the code: a client that is written from them must be right.

#[path = "field_table_tests.rs"]
mod field_table_tests;
#[path = "numbered_table_tests.rs"]
mod numbered_table_tests;
#[path = "schema_tests.rs"]
mod schema_tests;
#[path = "vector_tests.rs"]
mod vector_tests;

use std::path::{Path, PathBuf};

use crate::api::Api;
use crate::metadata_record::MetadataRecord;
use crate::partitioner::murmur2;
use crate::schema::Schema;

fn protocol() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn reference() -> PathBuf {
    protocol().join("../docs/reference")
}

fn read_page(name: &str) -> String {
    std::fs::read_to_string(reference().join(name)).unwrap()
}

/// The name of a page's file, and its text.
type Page = (String, String);

/// `MESSAGES.md`, and the page of each topic.
fn message_pages() -> Vec<Page> {
    let mut pages = Vec::new();
    for entry in std::fs::read_dir(reference()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if name.starts_with("MESSAGES") && name.ends_with(".md") {
            let text = read_page(&name);
            pages.push((name, text));
        }
    }
    pages.sort();
    pages
}

/// The name of the one page that describes an API.
fn page_of<'a>(pages: &'a [Page], api: &str, number: u64) -> &'a str {
    let heading = format!("\n## {api} (api {number})\n");
    let found = Vec::from_iter(pages.iter().filter(|(_, text)| text.contains(&heading)));
    assert_eq!(found.len(), 1, "one page must have the line {heading:?}");
    &found[0].0
}

/// All pages as one text.
fn document() -> String {
    let mut texts = vec![read_page("PROTOCOL.md")];
    texts.extend(message_pages().into_iter().map(|(_, text)| text));
    texts.join("\n")
}

fn cells(row: &str) -> Vec<&str> {
    let row = row.strip_prefix('|').and_then(|row| row.strip_suffix('|'));
    row.unwrap().split('|').map(str::trim).collect()
}

/// The cells of the table rows after the line `start`, without the two lines of its head.
fn table<'a>(document: &'a str, start: &str) -> Vec<Vec<&'a str>> {
    let mut lines = document.lines().skip_while(|line| *line != start);
    assert!(lines.next().is_some(), "the pages have no line {start:?}");
    let rows = lines
        .skip_while(|line| !line.starts_with('|'))
        .take_while(|l| l.starts_with('|'));
    rows.skip(2).map(cells).collect()
}

#[test]
fn the_code_the_schema_and_the_docs_have_the_same_number_of_message_structs() {
    // `PartitionRef` is declared with the records of groups.
    let mut declared = 1;
    for entry in std::fs::read_dir(protocol().join("src/messages")).unwrap() {
        let source = std::fs::read_to_string(entry.unwrap().path()).unwrap();
        declared += source.matches("wire_struct! {").count();
    }
    let schema = Schema::of_messages();
    let used = schema.structs().count();
    assert_eq!(used, declared, "no message uses one of the structs");
    let document = document();
    let tables = document.lines().filter(|line| {
        let name = line
            .strip_prefix("**")
            .and_then(|line| line.strip_suffix("**"));
        name.is_some_and(|name| name.chars().all(char::is_alphanumeric))
    });
    assert_eq!(tables.count(), declared, "the pages have a table too many");
}

#[test]
fn every_api_is_documented() {
    let document = document();
    for api in Api::ALL {
        let heading = format!("## {api} (api {})", api.code());
        let has_heading = document.lines().any(|line| line == heading);
        assert!(has_heading, "no line {heading:?}");
    }
}

#[test]
fn the_values_of_enums_are_documented() {
    let document = document();
    // Their list begins at the name of the enum, and ends with the paragraph.
    let list_of = |name: &str| {
        let name = format!("`{name}`: ");
        let mut paragraphs = document.split("\n\n");
        let found = paragraphs.find_map(|paragraph| paragraph.strip_prefix(&name));
        found
            .unwrap_or_else(|| panic!("no paragraph begins with {name}"))
            .replace('\n', " ")
    };
    for layout in Schema::of_messages().enums() {
        let name = layout.name;
        if numbered_table_tests::has_table(name) {
            continue;
        }
        let list = list_of(name);
        for value in &layout.values {
            let entry = format!("{} `{}`", value.number, value.name);
            assert!(list.contains(&entry), "{name} has no {entry}: {list}");
        }
        let last = layout.values.iter().map(|value| value.number).max();
        let behind = last.map_or(0, |last| u32::from(last) + 1);
        assert!(!list.contains(&format!("{behind} `")), "{name}");
    }
}

#[test]
fn the_docs_list_as_many_metadata_record_kinds_as_the_code_defines() {
    let document = document();
    let found = document.lines().filter(|line| line.contains("** (kind "));
    let kinds = MetadataRecord::LAYOUTS.len();
    assert_eq!(found.count(), kinds, "a record too many or too few");
}

#[test]
fn the_documented_examples_match_the_test_vectors() {
    let document = document();
    let mut found = 0;
    for entry in std::fs::read_dir(protocol().join("vectors")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            continue;
        }
        let vector = std::fs::read_to_string(path).unwrap();
        let first = vector.lines().next().unwrap();
        if document.lines().any(|line| line == first) {
            let is_same = document.contains(&vector);
            assert!(is_same, "the example {first:?} differs from its vector");
            found += 1;
        }
    }
    assert_eq!(found, 7);
}

#[test]
fn the_documented_partitioner_hashes_match_murmur2() {
    let document = document();
    let rows = table(&document, "## 9. Which partition a record goes to");
    assert!(!rows.is_empty());
    for row in rows {
        let key = row[0].trim_matches('`');
        let hash = murmur2(key.as_bytes());
        assert_eq!(row[1], format!("{hash:#010x}"), "{key}");
    }
}
