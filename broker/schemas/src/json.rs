//! JSON Schema, drafts 4 to 2020-12, as a graph of constraints. Annotations, `format` among them,
//! are dropped, and patterns are compared but never run.

mod decode;
mod judge;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use serde_json::{Value, json};

pub(crate) use self::decode::decode;
use crate::{Invalid, Referenced, parse_json, rest};

/// A set of kinds has a bit for each of these. That of "number" stands for fractions.
const KINDS: [&str; 7] = [
    "integer", "number", "string", "array", "object", "boolean", "null",
];
/// The keywords beside which `unevaluatedProperties` is not the same as `additionalProperties`.
const EVALUATORS: &str = "additionalProperties allOf anyOf oneOf if dependencies dependentSchemas $ref $dynamicRef $recursiveRef";
/// The node that accepts everything.
const ANY: usize = 0;
const ROOT: usize = 1;
const AVRO: &str =
    ": \"record\" is Avro, but this was read as JSON Schema; name the schema type AVRO";

#[derive(Debug, PartialEq)]
pub(crate) struct JsonSchema(Vec<Node>);

#[derive(Debug, Default, PartialEq)]
struct Node {
    /// The kinds that `type` rules out.
    excluded: u8,
    /// Constraints by keyword. Sets are objects, and a keyword with subschemas is null.
    facts: BTreeMap<String, Value>,
    /// Subschemas by keyword, then by name or index. An only one has the empty name.
    parts: BTreeMap<String, BTreeMap<String, usize>>,
    /// The size of the constraints as text, without those of subschemas.
    bytes: usize,
    has_default: bool,
}

#[derive(Default)]
struct Parser<'a> {
    nodes: Vec<Node>,
    bytes: usize,
    seen: HashMap<*const Value, usize>,
    documents: HashMap<&'a str, &'a Value>,
    anchors: HashMap<(*const Value, &'a str), &'a Value>,
    /// Each `$ref` to resolve, with its node and its document.
    pending: Vec<(&'a str, usize, &'a Value)>,
}

pub(crate) fn parse(text: &str, references: &[Referenced<'_>]) -> Result<JsonSchema, Invalid> {
    let texts = [("", text)].into_iter().chain(references.iter().copied());
    let documents = texts.map(|(name, text)| Ok((name, parse_json(text)?)));
    let documents = documents.collect::<Result<Vec<_>, Invalid>>()?;
    let mut parser = Parser::default();
    parser.nodes.push(Node::default());
    for (name, document) in &documents {
        parser
            .add(document, document)
            .map_err(|why| Invalid(format!("{name}#{why}")))?;
        parser
            .documents
            .insert(name.trim_start_matches("./"), document);
    }
    while let Some((link, node, base)) = parser.pending.pop() {
        let missing = ": this $ref is in neither the schema nor its references; add it there";
        let target = parser.resolve(link, base).ok_or(missing.to_owned());
        let target = target.and_then(|(schema, base)| parser.add(schema, base));
        let target = target.map_err(|why| Invalid(format!("{link:.200}{why}")))?;
        let part = [(String::new(), target)].into();
        parser.nodes[node].parts.insert("$ref".into(), part);
    }
    Ok(JsonSchema(parser.nodes))
}

impl<'a> Parser<'a> {
    /// The schema that `link` names, and its document.
    fn resolve(&self, link: &str, mut base: &'a Value) -> Option<(&'a Value, &'a Value)> {
        let (name, fragment) = link.split_once('#').unwrap_or((link, ""));
        if !name.is_empty() {
            let name = name.trim_start_matches("./");
            let id = base["$id"].as_str().filter(|id| id.len() < 2000);
            let sibling = || Some(format!("{}/{name}", id?.rsplit_once('/')?.0));
            let named = self.documents.get(name);
            base = named.or_else(|| self.documents.get(&*sibling()?))?;
        }
        let fragment = rest::unescape(fragment).ok()?;
        let anchor = self.anchors.get(&(base, &fragment)).copied();
        Some((base.pointer(&fragment).or(anchor)?, base))
    }

    /// Returns the node of `schema`. An error begins with a path.
    fn add(&mut self, schema: &'a Value, mut base: &'a Value) -> Result<usize, String> {
        let index = *self.seen.entry(schema).or_insert(self.nodes.len());
        if index < self.nodes.len() {
            return Ok(index);
        }
        self.nodes.push(Node::default());
        let Some(keywords) = schema.as_object() else {
            let accepts = schema
                .as_bool()
                .ok_or(": a schema must be an object or a boolean")?;
            self.nodes[index].excluded = if accepts { 0 } else { u8::MAX };
            return Ok(index);
        };
        let draft = base["$schema"].as_str().unwrap_or_default();
        let is_old = draft.len() < 100 && draft.contains("/draft-0");
        for key in ["$id", "id", "$anchor", "$dynamicAnchor"] {
            let Some(name) = schema[key].as_str() else {
                continue;
            };
            if name.starts_with('#') || !key.ends_with("id") {
                self.anchors.insert((base, name.trim_matches('#')), schema);
            } else {
                self.documents.insert(name.trim_matches('#'), schema);
                base = if key == "$id" { schema } else { base };
            }
        }
        let is_plain = || !is_old && !EVALUATORS.split(' ').any(|key| keywords.contains_key(key));
        for (key, value) in keywords {
            // Older drafts are translated to 2020-12.
            let modern = match key.as_str() {
                "items" if value.is_array() => "prefixItems",
                "additionalItems" if schema["items"].is_array() => "items",
                "minimum" if schema["exclusiveMinimum"] == true => "exclusiveMinimum",
                "maximum" if schema["exclusiveMaximum"] == true => "exclusiveMaximum",
                "exclusiveMinimum" | "exclusiveMaximum" if value.is_boolean() => continue,
                "unevaluatedProperties" if is_plain() => "additionalProperties",
                "definitions" => "$defs",
                key => key,
            };
            self.keyword(index, modern, value, base)
                .map_err(|why| format!("/{key}{why}"))?;
        }
        if let Some(link) = schema["$ref"].as_str() {
            // Up to draft 7, a `$ref` hides the keywords beside it.
            if is_old {
                self.nodes[index] = Node::default();
            }
            self.nodes[index].facts.insert("$ref".into(), Value::Null);
            self.pending.push((link, index, base));
        }
        self.nodes[index].has_default = keywords.contains_key("default");
        if self.nodes.len() > 100_000 || self.bytes > 2 * crate::REFERENCES_BYTES_MAX {
            return Err(": the limit is 100,000 subschemas with 16 MiB of constraints".into());
        }
        Ok(index)
    }

    fn keyword(
        &mut self,
        index: usize,
        key: &str,
        value: &'a Value,
        base: &'a Value,
    ) -> Result<(), String> {
        let list = value.as_array().ok_or(": must be an array");
        let one = std::slice::from_ref(value);
        let (mut fact, mut parts) = (Value::Null, Vec::new());
        match key {
            "type" if value == "record" => return Err(AVRO.into()),
            "type" => {
                self.nodes[index].excluded = u8::MAX;
                for name in list.map_or(one, Vec::as_slice) {
                    let bit = KINDS.iter().position(|kind| name == kind);
                    let bit = bit.ok_or_else(|| format!(": {name} is not one of {KINDS:?}"))?;
                    self.nodes[index].excluded &= !(1 << bit | u8::from(name == "number"));
                }
                return Ok(());
            }
            "enum" | "const" => {
                let values = if key == "enum" { list? } else { one };
                let values = values.iter().map(canonical);
                fact = values.map(|one| (one.to_string(), one)).collect();
            }
            "required" => {
                let names = list?.iter().map(|name| Some((name.as_str()?, ())));
                fact = names.collect::<Option<_>>().ok_or(": must list names")?;
            }
            "allOf" | "anyOf" | "oneOf" | "prefixItems" => {
                parts.extend((0..).map(|at: usize| at.to_string()).zip(list?));
            }
            "properties" | "patternProperties" | "$defs" | "dependencies" | "dependentSchemas"
            | "dependentRequired" => {
                for (name, part) in value.as_object().ok_or(": must be an object")? {
                    match part.is_array() && key.starts_with("depend") {
                        true => fact[name] = part.clone(),
                        false => parts.push((name.clone(), part)),
                    }
                }
            }
            "additionalProperties"
            | "items"
            | "not"
            | "if"
            | "then"
            | "else"
            | "contains"
            | "propertyNames"
            | "unevaluatedItems"
            | "unevaluatedProperties" => parts.push((String::new(), value)),
            _ if is_scalar(key, value)? => fact = value.clone(),
            _ => return Ok(()),
        }
        let (mut named, mut bytes) = (BTreeMap::new(), fact.to_string().len());
        for (name, part) in parts {
            let slash = if name.is_empty() { "" } else { "/" };
            let place = |why| format!("{slash}{name:.100}{why}");
            bytes += name.len() + 16;
            named.insert(name.clone(), self.add(part, base).map_err(place)?);
        }
        self.bytes += bytes;
        if key != "$defs" {
            let node = &mut self.nodes[index];
            node.bytes += bytes;
            node.facts.insert(key.into(), canonical(&fact));
            node.parts.insert(key.into(), named);
        }
        Ok(())
    }
}

/// Whether `key` is a constraint with a single value. It is an error if that has the wrong type.
fn is_scalar(key: &str, value: &Value) -> Result<bool, String> {
    let (holds, what) = match key {
        "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" => {
            (value.is_number(), "a number")
        }
        "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties"
        | "minContains" | "maxContains" => (canonical(value).is_u64(), "a whole number from 0"),
        "multipleOf" => (value.as_f64() > Some(0.0), "a number above 0"),
        "uniqueItems" if value != false => (value == true, "a boolean"),
        "pattern" | "$ref" | "$dynamicRef" | "$recursiveRef" => (value.is_string(), "text"),
        _ => return Ok(false),
    };
    holds
        .then_some(key != "$ref")
        .ok_or_else(|| format!(": must be {what}"))
}

/// The value with 1.0 as 1, since JSON Schema calls them equal.
fn canonical(value: &Value) -> Value {
    match (value, value.as_f64().filter(|_| value.is_f64())) {
        (Value::Array(items), _) => items.iter().map(canonical).collect(),
        (Value::Object(map), _) => map.iter().map(|(key, one)| (key, canonical(one))).collect(),
        (_, Some(float)) if float.fract() == 0.0 && float.abs() < 9e18 => json!(float as i64),
        _ => value.clone(),
    }
}
