//! Lists as CSV. The rows are made from a subcommand's JSON, so the columns have its stable names and its exact numbers.

use std::collections::BTreeSet;

use serde_json::Value;

use super::escape::escaped;

/// Fields beside a list that say what it lacks.
const REMARKS: [&str; 4] = ["failed", "has_more", "problems", "unchecked"];

/// A spreadsheet runs a cell that begins with one of these, also in quotes. The last four are the wide forms.
const FORMULA_SIGNS: [char; 8] = [
    '=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}',
];

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Where a subcommand's JSON has its list, and how the table begins.
#[derive(Debug, Clone, Copy)]
pub struct CsvLayout {
    /// The JSON pointer of the list; empty if the result is the list.
    pub list: &'static str,
    /// The columns that identify a row. The other fields follow in the order of the alphabet.
    pub first_columns: &'static [&'static str],
}

impl CsvLayout {
    /// The line of the headings, and one for each item.
    pub(super) fn render(&self, result: &Value) -> String {
        let items = match result.pointer(self.list).unwrap_or(result) {
            Value::Array(items) => items.as_slice(),
            only => std::slice::from_ref(only),
        };
        let fields = items.iter().filter_map(Value::as_object).flatten();
        let mut others: BTreeSet<&str> = fields.map(|(name, _)| name.as_str()).collect();
        for name in self.first_columns {
            others.remove(*name);
        }
        let mut columns: Vec<&str> = self.first_columns.to_vec();
        columns.extend(others);
        let mut text = columns.join(",") + "\n";
        for item in items {
            let cells: Vec<String> = columns.iter().map(|name| cell(&item[*name])).collect();
            text.push_str(&cells.join(","));
            text.push('\n');
        }
        text
    }
}

/// What the result says about missing rows, for which a table has no place.
pub(super) fn remarks(result: &Value) -> Vec<String> {
    let remarks = REMARKS.into_iter().filter_map(|name| match &result[name] {
        Value::Null | Value::Bool(false) => None,
        Value::Array(items) if items.is_empty() => None,
        value => Some(format!("{name}: {value}")),
    });
    remarks.collect()
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) => quoted(text, looks_like_value(text)),
        Value::Array(_) | Value::Object(_) => quoted(&value.to_string(), false),
    }
}

/// An apostrophe keeps a spreadsheet from interpreting what follows. In many countries spreadsheets split lines at
/// semicolons, so a formula may also begin after one.
fn quoted(text: &str, is_marked: bool) -> String {
    let text = escaped(text);
    let parts = text.split(';').enumerate().map(|(index, part)| {
        let start = part.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
        let needs_mark = start.starts_with(FORMULA_SIGNS) || part.starts_with('\'');
        let mark = if needs_mark || (index == 0 && is_marked) {
            "'"
        } else {
            ""
        };
        format!("{mark}{}", part.replace('"', "\"\""))
    });
    format!("\"{}\"", parts.collect::<Vec<_>>().join(";"))
}

/// Whether a spreadsheet may turn the text into a number, a date, a truth value or an error, like `007`, `1e5` or `mar-1`.
fn looks_like_value(text: &str) -> bool {
    let text = text.trim().to_lowercase();
    let is_part_of_value = |word: &str| {
        let is_month = word.len() >= 3 && MONTHS.iter().any(|month| month.starts_with(word));
        is_month || matches!(word, "" | "e" | "t" | "am" | "pm")
    };
    let mut words = text.split(|c: char| !c.is_alphabetic());
    let is_number = text.contains(char::is_numeric) && words.all(is_part_of_value);
    is_number || text.starts_with('#') || text == "true" || text == "false"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_that_a_spreadsheet_would_interpret_gets_an_apostrophe() {
        let formulas = ["=1+1", "+a", "-a", "@SUM(A1)", "  =a", "\u{ff1d}a", "'a"];
        let values = ["007", "1E5", "2026-01-31", "MARCH1", "5%", "TRUE", "#N/A"];
        for text in formulas.into_iter().chain(values) {
            assert_eq!(cell(&json!(text)), format!("\"'{text}\""));
        }
        for text in ["", "orders-7", "7d", "a,b", "a=b;c", "may", "注文"] {
            assert_eq!(cell(&json!(text)), format!("\"{text}\""));
        }
        assert_eq!(cell(&json!("a;=b")), r#""a;'=b""#);
        assert_eq!(cell(&json!("a\",=b\n=c")), r#""a"",=b\u000a=c""#);
    }

    #[test]
    fn the_columns_are_the_fields_of_all_items_and_numbers_stay_numbers() {
        let layout = CsvLayout {
            list: "/jobs",
            first_columns: &["name"],
        };
        let jobs = json!([{"name": "a", "lag": -1}, {"name": "b", "isr": [1, 2], "ok": true}]);
        let result = json!({"jobs": jobs, "has_more": true, "failed": []});
        assert_eq!(
            layout.render(&result),
            "name,isr,lag,ok\n\"a\",,-1,\n\"b\",\"[1,2]\",,true\n"
        );
        assert_eq!(remarks(&result), ["has_more: true"]);
        assert_eq!(layout.render(&json!({"jobs": []})), "name\n");
    }
}
