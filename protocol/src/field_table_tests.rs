//! The tables of fields in the reference of messages, made from the same values as `protocol/schema.json`.
//!
//! The page decides where a table stands: after its title in bold, from the line `| field | type | meaning |` on.
//! Only the rows are generated. The schema has no meanings for the fields of metadata records, so these are taken
//! from the rows that the page already has.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::numbered_table_tests::with_numbered_tables;
use super::schema_tests::schema;
use super::{message_pages, reference};

const HEAD: &str = "| field | type | meaning |\n|---|---|---|";

/// Ends each page while all are one text, in which every table must occur once. It is a paragraph of its own.
const PAGE_END: &str = "\n\u{c}\n\n";

pub(super) fn list<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().unwrap()
}

/// A text in the schema, which is empty if the schema leaves it out.
pub(super) fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

/// The fields of every struct and metadata record, by the title of their table.
fn fields_by_title(schema: &Value) -> BTreeMap<String, &[Value]> {
    let mut fields = BTreeMap::new();
    for layout in list(schema, "structs") {
        let title = format!("**{}**", text(layout, "name"));
        fields.insert(title, list(layout, "fields"));
    }
    for record in list(schema, "metadata_records") {
        let (name, kind, version) = (text(record, "name"), &record["kind"], &record["version"]);
        let title = format!("**{name}** (kind {kind}, version {version})");
        fields.insert(title, list(record, "fields"));
    }
    fields
}

/// A sentence about an option, without Rust's name for a missing value.
fn with_plain_none(sentence: &str) -> String {
    let sentence = match sentence.strip_prefix("`None`") {
        Some(rest) => format!("None{rest}"),
        None => sentence.to_owned(),
    };
    sentence.replace("`None`", "none")
}

/// The doc comment of a field as one cell, for a reader who knows the wire and not the Rust types.
fn generated_meaning(field: &Value, schema: &Value) -> String {
    let words: Vec<&str> = text(field, "meaning").split_whitespace().collect();
    let mut meaning = words.join(" ").replace('|', "\\|");
    if text(field, "is") == "ErrorCode" {
        meaning = meaning.replace("`None`", "0");
    } else if text(field, "type").starts_with("option<") {
        meaning = meaning.split_inclusive(". ").map(with_plain_none).collect();
    }
    // The type of an enum is only `u8`, so the reader needs its name to find the values.
    let is_enum = |name: &&str| {
        let mut enums = list(schema, "enums").iter();
        enums.any(|layout| text(layout, "name") == *name)
    };
    match text(field, "is").split(['<', '>']).find(is_enum) {
        Some(name) => format!("{meaning} See `{name}`."),
        None => meaning,
    }
}

/// The meaning that a table of the page gives to a field.
fn written_meaning<'a>(table: &'a str, name: &str) -> Option<&'a str> {
    let start = format!("| {name} | `");
    let rest = table.lines().find_map(|row| row.strip_prefix(&start))?;
    let (_, meaning) = rest.split_once("` |")?;
    meaning.strip_suffix('|').map(str::trim)
}

/// The table that replaces the table `written` of the page.
fn generated_table(fields: &[Value], schema: &Value, written: &str) -> String {
    let mut lines = vec![HEAD.to_owned()];
    for field in fields {
        let (name, ty) = (text(field, "name"), text(field, "type"));
        let since = match field["since"].as_u64() {
            Some(since) => format!(", since {since}"),
            None => String::new(),
        };
        let meaning = match field.get("meaning") {
            Some(_) => generated_meaning(field, schema),
            None => written_meaning(written, name).unwrap_or("").to_owned(),
        };
        lines.push(format!("| {name} | `{ty}{since}` | {meaning} |"));
    }
    lines.join("\n")
}

/// The page with the rows that the schema demands. Each struct and record must have exactly one table on it.
fn with_generated_tables(page: &str, schema: &Value) -> String {
    let mut missing = fields_by_title(schema);
    let mut surplus = Vec::new();
    let mut title = "";
    let mut paragraphs = Vec::new();
    for paragraph in page.split("\n\n") {
        if paragraph.starts_with("**") {
            title = paragraph;
        }
        if !paragraph.starts_with(HEAD) {
            paragraphs.push(paragraph.to_owned());
            continue;
        }
        // Text that touches a table would be overwritten with it.
        let has_only_rows = paragraph.lines().all(|line| line.starts_with('|'));
        assert!(has_only_rows, "no empty line follows the table of {title}");
        match missing.remove(title) {
            Some(fields) => paragraphs.push(generated_table(fields, schema, paragraph)),
            None => surplus.push(title),
        }
    }
    let missing: Vec<String> = missing.into_keys().collect();
    assert!(
        missing.is_empty() && surplus.is_empty(),
        "The reference of messages lacks the tables {missing:?}, and should not have the tables {surplus:?}. \
         To add a table, write its title, an empty line, and these two lines:\n{HEAD}"
    );
    paragraphs.join("\n\n")
}

#[test]
fn the_documented_tables_match_the_schema() {
    let (pages, schema) = (message_pages(), schema());
    let texts = pages.iter().flat_map(|(_, text)| [text.as_str(), PAGE_END]);
    let whole = with_generated_tables(&texts.collect::<String>(), &schema);
    let whole = with_numbered_tables(&whole, &schema, &pages);
    for ((name, page), expected) in pages.iter().zip(whole.split(PAGE_END)) {
        if page == expected {
            continue;
        }
        let difference = page.lines().zip(expected.lines()).find(|(a, b)| a != b);
        assert!(
            std::env::var_os("HIGHWATER_TEST_BLESS").is_some(),
            "{name} is out of date: HIGHWATER_TEST_BLESS=1 cargo test -p highwater-protocol --lib\n\
             The first line that differs, and what it should be: {difference:#?}"
        );
        // Other tests read the page at the same time, and must never see a part of it.
        let path = reference().join(name);
        let temporary = path.with_extension("new");
        std::fs::write(&temporary, expected).unwrap();
        std::fs::rename(&temporary, &path).unwrap();
    }
    let unexplained = whole.lines().find(|line| line.ends_with("|  |"));
    assert_eq!(unexplained, None, "write this meaning on its page");
}

fn small_schema() -> Value {
    json!({
        "structs": [{"name": "Reply", "fields": [
            {"name": "error", "type": "u16", "is": "ErrorCode", "meaning": "`None`, or\n why."},
            {"name": "mode", "type": "option<u8>", "is": "option<Mode>", "since": 2, "meaning": "A|B. `None`: any."},
        ]}],
        "enums": [{"name": "Mode"}],
        "metadata_records": [{"name": "Joined", "kind": 8, "version": 1, "fields": [
            {"name": "node", "type": "u32"},
        ]}],
    })
}

#[test]
fn regenerating_field_tables_preserves_prose_and_record_field_descriptions() {
    let page = |reply: &str, joined: &str| {
        format!(
            "**Reply**\n\n{HEAD}\n{reply}\n\nA rule.\n\n\
             **Joined** (kind 8, version 1)\n\nA node joined.\n\n{HEAD}\n{joined}\n\nThe end.\n"
        )
    };
    let outdated = page("| gone | `u8` | Old. |", "| node | `u16` | The node. |");
    let expected = page(
        "| error | `u16` | 0, or why. |\n\
         | mode | `option<u8>, since 2` | A\\|B. None: any. See `Mode`. |",
        "| node | `u32` | The node. |",
    );
    assert_eq!(with_generated_tables(&outdated, &small_schema()), expected);
}

#[test]
#[should_panic(expected = r#""**Reply**"], and should not have the tables ["**Gone**"]"#)]
fn generating_field_tables_panics_with_the_names_of_missing_and_extra_tables() {
    with_generated_tables(&format!("**Gone**\n\n{HEAD}"), &small_schema());
}
