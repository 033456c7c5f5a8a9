//! The tables of APIs, errors and enum values in the reference of messages, made from the same values as
//! `protocol/schema.json`.
//!
//! A table is found by its first line. Its last column is written on the page, and stays with the number of its row.

use serde_json::{Value, json};

use super::field_table_tests::{list, text};
use super::{Page, cells, page_of};

const APIS: &str = "| api | name | versions | purpose |";
const ERRORS: &str = "| code | name | remedy | meaning |";
/// The enums that have a table, with its first line. The page lists the values of the others in sentences.
const ENUMS: [(&str, &str); 2] = [
    ("Acks", "| acks | name | response |"),
    ("OffsetSpec", "| kind | name | followed by | offset |"),
];

/// The generated cells of a row. The first is its number.
type Row = Vec<String>;

pub(super) fn has_table(name: &str) -> bool {
    ENUMS.iter().any(|(listed, _)| *listed == name)
}

/// The last cell of the row with this number, which is empty if there is no such row yet.
pub(super) fn written_prose<'a>(rows: &[Vec<&'a str>], number: &str) -> &'a str {
    let row = rows.iter().find(|row| row[0] == number);
    row.and_then(|row| row.last().copied()).unwrap_or_default()
}

fn api_row(api: &Value, pages: &[Page]) -> Row {
    let (number, name) = (&api["api"], text(api, "name"));
    let page = page_of(pages, name, number.as_u64().unwrap());
    vec![
        number.to_string(),
        format!("[{name}]({page}#{}-api-{number})", name.to_lowercase()),
        format!("{} to {}", api["version_min"], api["version_max"]),
    ]
}

fn error_row(error: &Value) -> Row {
    vec![
        error["code"].to_string(),
        text(error, "name").to_owned(),
        text(error, "remedy").to_owned(),
    ]
}

fn enum_rows(values: &[Value]) -> Vec<Row> {
    let any_holds = values.iter().any(|value| value["holds"].is_string());
    let rows = values.iter().map(|value| {
        let mut row = vec![value["number"].to_string(), text(value, "name").to_owned()];
        if any_holds {
            let holds = value["holds"].as_str();
            row.push(holds.map_or_else(String::new, |ty| format!("`{ty}`")));
        }
        row
    });
    rows.collect()
}

/// The page with these rows in the one table that begins with the line `head`.
fn with_rows(page: &str, head: &str, rows: &[Row]) -> String {
    let tables: Vec<&str> = page
        .split("\n\n")
        .filter(|paragraph| paragraph.starts_with(head))
        .collect();
    assert_eq!(tables.len(), 1, "the pages must have one table {head}");
    let table = tables[0].trim_end();
    let columns = cells(head).len();
    // Text that touches the table, or precedes a `|` within a cell, would be lost.
    for line in table.lines() {
        let is_row = line.matches('|').count() == columns + 1;
        assert!(is_row, "{line:?} is not a row of the table {head}");
    }
    let written: Vec<Vec<&str>> = table.lines().skip(2).map(cells).collect();
    let mut lines = vec![head.to_owned(), format!("|{}", "---|".repeat(columns))];
    for row in rows {
        assert_eq!(row.len() + 1, columns, "{row:?} does not fit {head}");
        let generated = row.join(" | ");
        let prose = written_prose(&written, &row[0]);
        lines.push(format!("| {} | {prose} |", generated.trim_end()));
    }
    page.replacen(table, &lines.join("\n"), 1)
}

/// The page with the APIs, errors and enum values of the schema. Each API links to its heading in `pages`.
pub(super) fn with_numbered_tables(page: &str, schema: &Value, pages: &[Page]) -> String {
    let apis: Vec<Row> = list(schema, "apis")
        .iter()
        .map(|api| api_row(api, pages))
        .collect();
    let errors: Vec<Row> = list(schema, "errors").iter().map(error_row).collect();
    let mut page = with_rows(page, APIS, &apis);
    page = with_rows(&page, ERRORS, &errors);
    for (name, head) in ENUMS {
        let mut enums = list(schema, "enums").iter();
        let layout = enums.find(|layout| text(layout, "name") == name).unwrap();
        page = with_rows(&page, head, &enum_rows(list(layout, "values")));
    }
    page
}

#[test]
fn regenerating_a_numbered_table_keeps_the_prose_of_each_number() {
    let page = |rows: &str| format!("Before.\n\n{ERRORS}\n|---|---|---|---|\n{rows}\n\nAfter.\n");
    let rows = [
        error_row(&json!({"code": 1, "name": "New", "remedy": "Fail"})),
        error_row(&json!({"code": 2, "name": "Busy", "remedy": "BackOff"})),
    ];
    let outdated = page("| 2 | Occupied | Fail | Try later. |\n| 3 | Gone | Fail | Old. |");
    let expected = page("| 1 | New | Fail |  |\n| 2 | Busy | BackOff | Try later. |");
    assert_eq!(with_rows(&outdated, ERRORS, &rows), expected);
    assert_eq!(with_rows(&expected, ERRORS, &rows), expected);
}

#[test]
#[should_panic(expected = "\"A rule.\" is not a row")]
fn text_that_touches_a_numbered_table_is_not_overwritten() {
    with_rows(&format!("{APIS}\n|---|---|---|---|\nA rule."), APIS, &[]);
}
