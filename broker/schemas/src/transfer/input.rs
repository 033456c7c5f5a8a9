//! Schemas and references as people hand them to a tool: in a file, an option or a form.

use std::collections::BTreeMap;

use highwater_protocol::reserved_json::has_reserved_key;
use serde_json::Value;
use serde_json::value::RawValue;

use super::left_behind::is_blank;
use crate::rest::{Entry, Reference};
use crate::{Invalid, SchemaType, invalid, json_memory};

/// The version in a reference that stands for the latest.
pub const LATEST: i32 = -1;

/// The most memory that the parsed fields of an export may take.
const EXPORT_MEMORY_MAX: usize = 16 << 20;

/// The keywords by which a document shows that it is a JSON Schema, in any draft.
const KEYWORDS: &str = "$schema $id $ref $defs $anchor $dynamicRef $dynamicAnchor $recursiveRef $recursiveAnchor \
    definitions type enum const allOf anyOf oneOf not if then else properties patternProperties additionalProperties \
    unevaluatedProperties propertyNames required dependencies dependentRequired dependentSchemas minProperties \
    maxProperties items prefixItems additionalItems unevaluatedItems contains minContains maxContains minItems maxItems \
    uniqueItems minimum maximum exclusiveMinimum exclusiveMaximum multipleOf minLength maxLength pattern format \
    contentEncoding contentMediaType contentSchema";

/// Keywords that prove nothing: they constrain no value, and many other documents have fields with these names.
const ANNOTATIONS: &str =
    "$comment title description default examples deprecated readOnly writeOnly";

type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// The fields of a JSON object. Any other text has none.
fn fields_of(text: &str) -> Fields<'_> {
    serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap_or_default()
}

fn has_keyword(fields: &Fields<'_>) -> bool {
    KEYWORDS
        .split(' ')
        .any(|keyword| fields.contains_key(keyword))
}

/// The registration in a text that a registry has exported, such as `{"schema": "…", "schemaType": "AVRO"}`, without the
/// numbers that it had there. `None` for any other text.
pub fn exported(text: &str) -> Result<Option<Entry>, Invalid> {
    // The parser refuses such a text, which would then seem to have no fields.
    if has_reserved_key(text.as_bytes()) {
        return Err(invalid("it has a reserved key"));
    }
    let fields = fields_of(text);
    let has_text = fields
        .get("schema")
        .is_some_and(|schema| schema.get().starts_with('"'));
    // An Avro schema that is an object has the keyword `type` too.
    if !has_text || has_keyword(&fields) {
        return Ok(None);
    }
    if json_memory(text) > EXPORT_MEMORY_MAX {
        return Err(invalid("the exported version has too many values"));
    }
    let entry: Entry = serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .map_err(|error| invalid(format!("the exported version is malformed: {error}")))?;
    // Metadata that only repeats the number of the version would ask for that number.
    let metadata = match is_blank(&entry.metadata) {
        true => Value::Null,
        false => entry.metadata,
    };
    Ok(Some(Entry {
        subject: None,
        version: None,
        id: None,
        guid: None,
        deleted: None,
        metadata,
        ..entry
    }))
}

/// Refuses a JSON document that was not meant as a JSON Schema. The specification ignores unknown keywords, so a sample
/// record or a saved error would pass for a schema that allows everything.
pub fn check_meant_as(kind: SchemaType, text: &str) -> Result<(), Invalid> {
    if kind != SchemaType::Json {
        return Ok(());
    }
    let fields = fields_of(text);
    let declared = fields.get("type").map(|name| name.get().trim_matches('"'));
    if matches!(declared, Some("record" | "enum" | "fixed" | "map")) {
        return Err(invalid("this is an Avro schema, and no JSON Schema"));
    }
    let is_annotation = |name: &str| ANNOTATIONS.split(' ').any(|known| known == name);
    match fields.keys().find(|name| !is_annotation(name)) {
        Some(name) if !has_keyword(&fields) => Err(invalid(format!(
            "this is no JSON Schema: it has the field \"{name:.80}\", but no keyword such as \"$schema\" or \"type\", so it \
             would allow every record"
        ))),
        _ => Ok(()),
    }
}

/// Parses `NAME=SUBJECT[:VERSION]`.
pub fn reference(text: &str) -> Result<Reference, Invalid> {
    let (name, place) = text.split_once('=').ok_or_else(|| invalid("it has no ="))?;
    let (subject, version) = match place.rsplit_once(':') {
        Some((subject, version)) => {
            let version = version
                .parse::<i32>()
                .map_err(|_| invalid("the version is no number"))?;
            (subject, version)
        }
        None => (place, LATEST),
    };
    Ok(Reference {
        name: name.to_owned(),
        subject: subject.to_owned(),
        version,
    })
}

/// Adds references to an entry. They replace those of its own that have the same names.
pub fn add_references(entry: &mut Entry, references: &[Reference]) {
    let own = entry.references.get_or_insert_default();
    own.retain(|old| references.iter().all(|new| new.name != old.name));
    own.extend_from_slice(references);
}
