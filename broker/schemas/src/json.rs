//! JSON Schema, drafts 4 to 2020-12.
//!
//! [`documents`] resolves the links among a schema and its references. From there, [`compatibility`] compares schemas,
//! and [`validator`] has the crate `jsonschema` check records. Decoding a record needs no schema.

mod backtracking;
mod budget;
mod compatibility;
mod decode;
mod documents;
mod drafts;
mod flatten;
mod keywords;
#[cfg(test)]
mod limit_tests;
mod metered;
mod patterns;
mod tree;
#[cfg(test)]
mod validation_tests;
mod validator;
mod values;

use serde_json::Value;

use self::budget::Sizes;
use self::compatibility::Graph;
pub(crate) use self::decode::decode;
use self::documents::{Documents, Reference, Subschema};
use self::tree::Tree;
use self::validator::Validator;
pub(crate) use self::values::read_value;
use crate::{Findings, Invalid, MEMORY_BYTES_MAX, Origin, Referenced, invalid, parse_json};

/// A record of up to this fraction (1/n) of the memory takes less than half of it when it is parsed, so that is not estimated.
const SMALL_RECORD_PART: usize = 64;

/// Only a stored schema holds an error. Its records must stay readable, so the error waits until that part is used.
#[derive(Debug)]
pub(crate) struct JsonSchema {
    graph: Result<Box<Graph>, Invalid>,
    validator: Result<Box<Validator>, Invalid>,
}

pub(crate) fn parse(
    text: &str,
    references: &[Referenced<'_>],
    origin: Origin,
) -> Result<JsonSchema, Invalid> {
    let root = parse_document("", text)?;
    let references = references
        .iter()
        .map(|&(name, text)| parse_document(name, text).map(|value| Reference { name, value }));
    let references = references.collect::<Result<Vec<_>, _>>()?;
    let documents = Documents::new(&root, &references, origin);
    let documents = || documents.as_ref().map_err(Invalid::clone);
    let graph = || Graph::build(documents()?).map(Box::new);
    let validator = || Validator::build(documents()?).map(Box::new);
    if origin == Origin::Stored {
        return Ok(JsonSchema {
            validator: validator(),
            graph: graph(),
        });
    }
    let documents = documents()?;
    validator::check_metaschema(documents.root(), text.len())?;
    check_links(documents, documents.root())?;
    Ok(JsonSchema {
        validator: Ok(validator()?),
        graph: Ok(graph()?),
    })
}

fn parse_document(name: &str, text: &str) -> Result<Value, Invalid> {
    let document = parse_json(text)?;
    if !drafts::is_schema(&document) {
        return Err(Invalid(format!(
            "{name}#: a schema must be an object or a boolean"
        )));
    }
    if document["type"] == "record" {
        return Err(Invalid(format!(
            "{name}#/type: \"record\" is Avro, but this was read as JSON Schema; name the schema type AVRO"
        )));
    }
    Ok(document)
}

/// Resolves each `$ref`, also in definitions that only other schemas will use.
fn check_links<'a>(documents: &Documents<'a>, schema: Subschema<'a>) -> Result<(), Invalid> {
    if let Some(link) = schema.value["$ref"].as_str() {
        documents.resolve(schema, link)?;
    }
    drafts::subschemas(schema.value)
        .into_iter()
        .try_for_each(|value| check_links(documents, documents.child(schema, value)))
}

impl JsonSchema {
    /// An estimate of the bytes that the validator takes. The text does not show them: a short pattern can take megabytes.
    pub(crate) fn memory(&self) -> usize {
        self.validator.as_deref().map_or(0, Validator::memory)
    }

    pub(crate) fn can_read(&self, writer: &Self, found: &mut Findings) {
        match (&self.graph, &writer.graph) {
            (Ok(reader), Ok(writer)) => reader.can_read(writer, found),
            (Err(why), _) | (_, Err(why)) => {
                found.add(
                    "/",
                    &format!("a stored schema cannot be compared: {why}"),
                    "set the level NONE",
                );
            }
        }
    }

    pub(crate) fn validate(&self, record: &[u8], memory: usize) -> Result<(), Invalid> {
        let json = str::from_utf8(record).map_err(|_| invalid("it is not UTF-8"))?;
        self.validate_text(json, memory)
    }

    pub(crate) fn encode(&self, json: &str, out: &mut Vec<u8>) -> Result<(), Invalid> {
        self.validate_text(json, MEMORY_BYTES_MAX)?;
        decode(json.as_bytes(), out)
    }

    fn validate_text(&self, json: &str, memory: usize) -> Result<(), Invalid> {
        let validator = self
            .validator
            .as_ref()
            .map_err(|why| Invalid(format!("the schema cannot validate records: {why}")))?;
        let is_small = json.len() <= memory / SMALL_RECORD_PART;
        let sizes = Sizes {
            text: json.len(),
            tree: if is_small { 0 } else { tree::memory(json) },
            memory,
        };
        if sizes.tree > memory {
            return Err(Invalid(format!(
                "it has too many values to validate in {} MiB of memory",
                memory.div_ceil(1 << 20)
            )));
        }
        let check = |text: &str| -> serde_json::Result<Result<(), Invalid>> {
            let record: Tree<'_> = serde_json::from_str(text)?;
            Ok(validator.validate(&record, sizes))
        };
        check(json)
            .or_else(|_| check(&tree::without_lone_surrogates(json)))
            .map_err(|error| Invalid(format!("it is not JSON: {error}")))?
    }
}
