//! Validates a record with the crate `jsonschema`, within a [`budget`], and words the error.

use std::sync::{Arc, OnceLock};
use std::{mem, panic, thread};

use jsonschema::ValidationError;
use jsonschema::error::ValidationErrorKind as Kind;
use referencing::meta;
use serde_json::Value;

use super::budget::{self, Sizes};
use super::documents::{Documents, Draft, Subschema};
use super::drafts;
use super::flatten::{Flat, flatten};
use super::keywords::{MeteredPattern, WrittenAsInteger};
use super::metered::{Metered, Node};
use super::patterns::{self, Cost, Pattern};
use super::tree::Tree;
use super::wide::StandIns;
use crate::{Invalid, MEMORY_BYTES_MAX, Origin, invalid};

/// An estimate for one of the library's errors, without what it copies from the schema and the record.
const ERROR_BYTES: usize = 4 << 10;
/// The library drops a chain of references by recursion, with at most this much stack for each entry of the flat schema.
const STACK_BYTES_PER_ENTRY: usize = 4 << 10;
/// Up to this many entries fit on the caller's stack.
const SHALLOW_ENTRIES_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Validator {
    /// None only while it is dropped.
    compiled: Option<jsonschema::Validator<Metered>>,
    entries: usize,
    name_cost: Cost,
    /// The patterns in `patternProperties` that backtrack.
    backtracking_names: Vec<Arc<Pattern>>,
    memory: usize,
    largest_constant: usize,
}

impl Validator {
    pub(super) fn build(documents: &Documents<'_>, memory_max: usize) -> Result<Self, Invalid> {
        let Flat {
            document,
            patterns,
            name_cost,
            backtracking_names,
            memory,
            largest_constant,
        } = flatten(documents, memory_max)?;
        let entries = document["$defs"]
            .as_object()
            .map_or(0, serde_json::Map::len);
        let backtracking_names: Vec<Arc<Pattern>> = backtracking_names
            .iter()
            .filter_map(|text| patterns.get(text).cloned().flatten())
            .collect();
        let compile = move || {
            jsonschema::options_for::<Metered>()
                .offline()
                .with_draft(Draft::Draft202012)
                .with_pattern_options(patterns::options(name_cost))
                .with_keyword(WrittenAsInteger::NAME, |_, _, _| {
                    Ok(Box::new(WrittenAsInteger))
                })
                .with_keyword(MeteredPattern::NAME, move |_, text, _| {
                    match text
                        .as_str()
                        .and_then(|text| patterns.get(text))
                        .cloned()
                        .flatten()
                    {
                        Some(pattern) => Ok(Box::new(MeteredPattern { pattern })),
                        None => Err(ValidationError::schema("the pattern is not compiled")),
                    }
                })
                .build(&document)
                .map_err(invalid)
        };
        let compiled = with_stack_for(entries, compile)??;
        Ok(Self {
            compiled: Some(compiled),
            entries,
            name_cost,
            backtracking_names,
            memory,
            largest_constant,
        })
    }

    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    /// An error begins with a path.
    pub(super) fn validate(&self, record: &Tree<'_>, sizes: Sizes) -> Result<(), Invalid> {
        let compiled = self
            .compiled
            .as_ref()
            .expect("the validator is not being dropped");
        let node = Node::new(record);
        let mut is_refused = false;
        let reason = budget::within(sizes, self.name_cost, || {
            if !self.backtracking_names.is_empty() {
                self.rehearse_names(record);
                budget::reserve_spent_time();
            }
            if compiled.is_valid(node) {
                return None;
            }
            is_refused = true;
            // Finding the reason can cost far more than the check itself. An error's path can be as long as the record.
            budget::begin_errors(ERROR_BYTES + sizes.text + self.largest_constant);
            compiled.validate(node).err().map(|error| describe(&error))
        });
        match reason {
            Ok(Some(reason)) => Err(reason),
            _ if is_refused => Err(invalid(
                "/: it violates the schema in too many ways to name one",
            )),
            Ok(None) => Ok(()),
            Err(why) => Err(Invalid(format!("/: it is too costly to validate: {why}"))),
        }
    }

    /// The library matches names itself, and cannot be interrupted there. So each is first matched where it can be.
    fn rehearse_names(&self, value: &Tree<'_>) {
        match value {
            Tree::Array(items) => {
                for item in items {
                    self.rehearse_names(item);
                }
            }
            Tree::Object(members) => {
                for (name, member) in members {
                    // A longer one ends the validation if the library comes to it.
                    if budget::is_short_enough(self.name_cost, name) {
                        for pattern in &self.backtracking_names {
                            pattern.rehearse(name);
                        }
                    }
                    self.rehearse_names(member);
                }
            }
            _ => {}
        }
    }
}

impl Drop for Validator {
    fn drop(&mut self) {
        if with_stack_for(self.entries, || self.compiled = None).is_err() {
            // A leak does less harm than a stack overflow.
            mem::forget(self.compiled.take());
        }
    }
}

/// Runs `work` on a stack that holds a recursion through all `entries` of a flat schema.
fn with_stack_for<T: Send>(entries: usize, work: impl FnOnce() -> T + Send) -> Result<T, Invalid> {
    if entries <= SHALLOW_ENTRIES_MAX {
        return Ok(work());
    }
    let stack_bytes = (SHALLOW_ENTRIES_MAX + entries) * STACK_BYTES_PER_ENTRY;
    let builder = thread::Builder::new()
        .name("json-schema".to_owned())
        .stack_size(stack_bytes);
    thread::scope(|scope| match builder.spawn_scoped(scope, work) {
        Ok(worker) => Ok(worker
            .join()
            .unwrap_or_else(|cause| panic::resume_unwind(cause))),
        Err(error) => Err(Invalid(format!(
            "no thread can be started to compile it: {error}"
        ))),
    })
}

/// Checks a new schema, which was parsed from `text`, against the metaschema of its draft.
pub(super) fn check_metaschema(root: Subschema<'_>, text: &str) -> Result<(), Invalid> {
    let tree = Tree::parse(text, &StandIns::default()).map_err(invalid)?;
    let sizes = Sizes {
        text: text.len(),
        tree: 0,
        memory: MEMORY_BYTES_MAX,
    };
    let check = |draft: Draft| metaschema(draft)?.validate(&tree, sizes);
    match check(root.draft) {
        // Without `$schema`, `$defs` may stand beside a list in `items`, which 2019-09 allows.
        Err(_) if drafts::declared(root.value).is_none() && check(Draft::Draft201909).is_ok() => {
            Ok(())
        }
        result => result.map_err(|why| Invalid(format!("#{why}"))),
    }
}

/// The library's own validators for metaschemas have no budget.
fn metaschema(draft: Draft) -> Result<&'static Validator, Invalid> {
    type Compiled = OnceLock<Result<Validator, Invalid>>;
    static DRAFT_4: Compiled = OnceLock::new();
    static DRAFT_6: Compiled = OnceLock::new();
    static DRAFT_7: Compiled = OnceLock::new();
    static DRAFT_2019: Compiled = OnceLock::new();
    static DRAFT_2020: Compiled = OnceLock::new();
    let (compiled, document) = match draft {
        Draft::Draft4 => (&DRAFT_4, &meta::DRAFT4),
        Draft::Draft6 => (&DRAFT_6, &meta::DRAFT6),
        Draft::Draft7 => (&DRAFT_7, &meta::DRAFT7),
        Draft::Draft201909 => (&DRAFT_2019, &meta::DRAFT201909),
        _ => (&DRAFT_2020, &meta::DRAFT202012),
    };
    let build = || {
        Validator::build(
            &Documents::new(document, &[], Origin::Stored)?,
            MEMORY_BYTES_MAX,
        )
    };
    compiled.get_or_init(build).as_ref().map_err(Invalid::clone)
}

/// The path of the value at fault, and the reason.
fn describe(error: &ValidationError<'_>) -> Invalid {
    let error = most_specific(error);
    let path = error.instance_path().as_str();
    let about_member = |name: Option<&str>, reason: &str| {
        let name = name
            .unwrap_or_default()
            .replace('~', "~0")
            .replace('/', "~1");
        Invalid(format!("{path:.400}/{name:.100}: {reason}"))
    };
    let value = shown(error.instance());
    let reason = match error.kind() {
        Kind::Required { property } => {
            return about_member(property.as_str(), "this property is required");
        }
        Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected } => {
            return about_member(
                unexpected.first().map(String::as_str),
                "the schema does not allow this property",
            );
        }
        // The library would quote the flattened schema.
        Kind::Not { .. } => format!("{value} is ruled out by `not`"),
        Kind::FalseSchema => format!("the schema does not allow {value} here"),
        _ => error.masked_with(value).to_string(),
    };
    let path = if path.is_empty() { "/" } else { path };
    Invalid(format!("{path:.400}: {reason:.500}"))
}

/// If all options of a union but one are for other types, as in an optional field, the error of that one says more.
fn most_specific<'e>(error: &'e ValidationError<'e>) -> &'e ValidationError<'e> {
    let (Kind::AnyOf { context } | Kind::OneOfNotValid { context }) = error.kind() else {
        return error;
    };
    let is_other_type = |inner: &ValidationError<'_>| {
        matches!(inner.kind(), Kind::Type { .. }) && inner.instance_path() == error.instance_path()
    };
    let mut fitting = context
        .iter()
        .filter(|errors| !errors.iter().any(is_other_type));
    match (fitting.next().map(Vec::as_slice), fitting.next()) {
        (Some([first, ..]), None) => most_specific(first),
        _ => error,
    }
}

/// A value in few enough characters to leave space for the reason.
fn shown(value: &Value) -> String {
    match value {
        Value::Object(_) => "the object".to_owned(),
        Value::Array(_) => "the array".to_owned(),
        Value::String(text) if text.len() > 60 => "the string".to_owned(),
        _ => value.to_string(),
    }
}
