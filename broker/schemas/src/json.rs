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
mod wide;

use std::sync::{Mutex, OnceLock};

use serde_json::Value;

use self::budget::Sizes;
use self::compatibility::Graph;
pub(crate) use self::decode::decode;
use self::documents::{Documents, Reference, Subschema};
use self::tree::Tree;
use self::validator::Validator;
pub(crate) use self::values::read_value;
use self::wide::StandIns;
use crate::{Findings, Invalid, MEMORY_BYTES_MAX, Origin, Referenced, invalid, parse_json};

/// A record of up to this fraction (1/n) of the memory takes less than half of it when it is parsed, so that is not estimated.
const SMALL_RECORD_PART: usize = 64;

/// Compiling takes about three times the memory of its result for a moment, so a process has capacity for one at a time.
static COMPILING: Mutex<()> = Mutex::new(());

/// Only a stored schema holds an error. Its records must stay readable, so the error waits until that part is used.
#[derive(Debug)]
pub(crate) struct JsonSchema {
    graph: Result<Box<Graph>, Invalid>,
    source: Source,
    stand_ins: StandIns,
    /// Compiled at its first use, because a short pattern can take megabytes, and most users of a schema validate nothing.
    validator: OnceLock<Result<Box<Validator>, Invalid>>,
}

#[derive(Debug)]
struct Source {
    text: String,
    /// Their names and texts.
    references: Vec<(String, String)>,
    origin: Origin,
}

impl Source {
    fn texts(&self) -> impl Iterator<Item = &str> {
        let references = self.references.iter().map(|(_, text)| text.as_str());
        references.chain([self.text.as_str()])
    }

    /// Fails if a text is no schema. `use_them` gets the error if the links among the texts cannot be resolved.
    fn with_documents<T>(
        &self,
        stand_ins: &StandIns,
        use_them: impl FnOnce(Result<Documents<'_>, Invalid>) -> Result<T, Invalid>,
    ) -> Result<T, Invalid> {
        let parse = |name: &str, text: &str| parse_document(name, &stand_ins.apply(text));
        let root = parse("", &self.text)?;
        let references = self
            .references
            .iter()
            .map(|(name, text)| parse(name, text).map(|value| Reference { name, value }));
        let references = references.collect::<Result<Vec<_>, _>>()?;
        use_them(Documents::new(&root, &references, self.origin))
    }
}

pub(crate) fn parse(
    text: &str,
    references: &[Referenced<'_>],
    origin: Origin,
) -> Result<JsonSchema, Invalid> {
    let owned = |&(name, text): &Referenced<'_>| (name.to_owned(), text.to_owned());
    let source = Source {
        text: text.to_owned(),
        references: references.iter().map(owned).collect(),
        origin,
    };
    let stand_ins = StandIns::of(source.texts());
    let graph = source.with_documents(&stand_ins, |documents| {
        if origin == Origin::Stored {
            return Ok(documents.and_then(|documents| Graph::build(&documents)));
        }
        let documents = documents?;
        validator::check_metaschema(documents.root(), text)?;
        check_links(&documents, documents.root())?;
        Graph::build(&documents).map(Ok)
    })?;
    Ok(JsonSchema {
        graph: graph.map(Box::new),
        source,
        stand_ins,
        validator: OnceLock::new(),
    })
}

/// The JSON with sorted keys, as the maps of `Value` have them.
pub(crate) fn normal_form(text: &str) -> Vec<u8> {
    let stand_ins = StandIns::of([text]);
    let json = parse_json(&stand_ins.apply(text)).unwrap_or_default();
    format!("{json}{}", stand_ins.legend()).into_bytes()
}

/// The normal form with rounded integers, if that differs.
pub(crate) fn earlier_normal_form(text: &str) -> Option<Vec<u8>> {
    if StandIns::of([text]).legend().is_empty() {
        return None;
    }
    Some(parse_json(text).ok()?.to_string().into_bytes())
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
    /// An estimate of the bytes that the validator takes, once it is compiled.
    pub(crate) fn memory(&self) -> usize {
        let validator = self.validator.get().and_then(|one| one.as_deref().ok());
        validator.map_or(0, Validator::memory)
    }

    /// The first call compiles it, unless it would take more than `memory_max`.
    fn validator(&self, memory_max: usize) -> Result<&Validator, &Invalid> {
        let compile = || -> Result<Box<Validator>, Invalid> {
            self.stand_ins.check()?;
            self.source
                .with_documents(&self.stand_ins, |documents| {
                    Validator::build(&documents?, memory_max)
                })
                .map(Box::new)
        };
        self.validator.get_or_init(compile).as_deref()
    }

    pub(crate) fn compile(&self, memory_max: usize) -> Result<(), Invalid> {
        // A poisoned lock is held too, and protects no data.
        let _turn = COMPILING.lock();
        self.validator(memory_max).map(drop).map_err(Invalid::clone)
    }

    pub(crate) fn can_read(&self, writer: &Self, found: &mut Findings) {
        if let Err(why) = self.compare(writer, found) {
            found.add(
                "/",
                &format!("a stored schema cannot be compared: {why}"),
                "set the level NONE",
            );
        }
    }

    fn compare(&self, writer: &Self, found: &mut Findings) -> Result<(), Invalid> {
        let reader_graph = self.graph.as_deref().map_err(Invalid::clone)?;
        let writer_graph = writer.graph.as_deref().map_err(Invalid::clone)?;
        if self.stand_ins.is_empty() && writer.stand_ins.is_empty() {
            reader_graph.can_read(writer_graph, found);
            return Ok(());
        }
        // Stand-ins can be compared only if they were chosen together.
        let joint = StandIns::of(self.source.texts().chain(writer.source.texts()));
        joint.check()?;
        let graph =
            |source: &Source| source.with_documents(&joint, |documents| Graph::build(&documents?));
        graph(&self.source)?.can_read(&graph(&writer.source)?, found);
        Ok(())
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
            .validator(MEMORY_BYTES_MAX)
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
            let record = Tree::parse(text, &self.stand_ins)?;
            Ok(validator.validate(&record, sizes))
        };
        check(json)
            .or_else(|_| check(&tree::without_lone_surrogates(json)))
            .map_err(|error| Invalid(format!("it is not JSON: {error}")))?
    }
}
