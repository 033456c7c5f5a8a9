//! The layout of every version of every message and metadata record, and the numbers of enums and errors, according to
//! `protocol/schema.json`. The tests of the protocol prove that this file is what the code does.

use highwater_tests::workspace_root;
use serde_json::Value;

use super::surface::{Surface, facts};
use super::{items, read_json, text};

pub(crate) fn observe() -> Surface {
    let schema = read_json(&workspace_root().join("protocol/schema.json"));
    let mut surface = Surface::new();
    let number = |value: &Value| value.as_u64().unwrap();
    for api in items(&schema["apis"]) {
        let facts = facts(&mut surface, format!("api {}", text(&api["name"])));
        facts.insert(format!("number {}", api["api"]));
        for version in number(&api["version_min"])..=number(&api["version_max"]) {
            for side in ["request", "response"] {
                let layout = layout(&schema, text(&api[side]), version);
                facts.insert(format!("v{version} {side} {layout}"));
            }
        }
    }
    for record in items(&schema["metadata_records"]) {
        let facts = facts(&mut surface, format!("record {}", text(&record["name"])));
        facts.insert(format!("number {}", record["kind"]));
        for version in 1..=number(&record["version"]) {
            facts.insert(format!("v{version} {}", fields(&schema, record, version)));
        }
    }
    for declared in items(&schema["enums"]) {
        let facts = facts(&mut surface, format!("enum {}", text(&declared["name"])));
        for value in items(&declared["values"]) {
            let (name, held) = (text(&value["name"]), text(&value["holds"]));
            facts.insert(format!("{} {name}({held})", value["number"]));
        }
    }
    for error in items(&schema["errors"]) {
        let fact = format!("{} {}", error["code"], text(&error["name"]));
        facts(&mut surface, "errors".to_owned()).insert(fact);
    }
    surface
}

/// A type, with the fields of structs in place of their names.
fn layout(schema: &Value, kind: &str, version: u64) -> String {
    if let Some((outer, inner)) = kind.strip_suffix('>').and_then(|kind| kind.split_once('<')) {
        return format!("{outer}<{}>", layout(schema, inner, version));
    }
    let mut structs = items(&schema["structs"]).iter();
    match structs.find(|declared| declared["name"] == kind) {
        Some(declared) => fields(schema, declared, version),
        None => kind.to_owned(),
    }
}

fn fields(schema: &Value, declared: &Value, version: u64) -> String {
    let mut shown = Vec::new();
    for field in items(&declared["fields"]) {
        if field["since"].as_u64().unwrap_or(1) <= version {
            let layout = layout(schema, text(&field["type"]), version);
            shown.push(format!("{}:{layout}", text(&field["name"])));
        }
    }
    format!("{{{}}}", shown.join(","))
}
