//! Turns a schema and its references into the one flat document of draft 2020-12 that the library compiles.
//!
//! Each subschema that holds others becomes a numbered entry of `$defs`, and each link, dynamic or not, a plain `$ref` to
//! one. So the library has nothing to fetch, little to recurse into, and a size that is known beforehand. Annotations,
//! `format` among them, are left out. So are the malformed keywords of a stored schema, for which the library would
//! refuse all of it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::documents::{Documents, Draft, Subschema};
use super::drafts::is_schema;
use super::keywords::{MeteredPattern, WrittenAsInteger};
use super::patterns::{self, Cost, Pattern};
use super::values;
use super::wide::TWO_TO_64;
use crate::{DEPTH_MAX, Invalid, invalid};

/// Estimates for a subschema and for an entry of a table, in the flat document and the validator together.
const SUBSCHEMA_BYTES: usize = 1400;
const ENTRY_BYTES: usize = 100;
/// A name or a constant is in the flat document, in the validator, and in its prepared errors.
const COPIES: usize = 3;
/// The library lists the pairs of links that can apply to one value, once for each round of entries with several links to them.
const SHARED_ENTRIES_PER_ROUND: usize = 64;
const PAIR_BYTES: usize = 16;
const PAIRS_IN_ALL_ROUNDS_MAX: usize = 1 << 26;
const TYPES: [&str; 7] = [
    "array", "boolean", "integer", "null", "number", "object", "string",
];
const COMBINATORS: [&str; 3] = ["allOf", "anyOf", "oneOf"];

pub(super) struct Flat {
    pub(super) document: Value,
    /// By their text. None stands for one of a stored schema that does not compile.
    pub(super) patterns: HashMap<String, Option<Arc<Pattern>>>,
    /// The most that one `patternProperties` costs.
    pub(super) name_cost: Cost,
    /// The texts of the patterns in `patternProperties` that backtrack.
    pub(super) backtracking_names: BTreeSet<String>,
    pub(super) memory: usize,
    /// The memory of the largest name or constant, which an error may copy.
    pub(super) largest_constant: usize,
}

/// For each dynamic anchor, the outermost subschema that has it on the way from the root.
type Scope<'a> = BTreeMap<&'a str, Subschema<'a>>;

/// A subschema is translated once for each scope that it is reached in.
#[derive(Clone, Copy)]
struct ScopedSubschema<'a> {
    schema: Subschema<'a>,
    /// An index into `Flattener::scopes`.
    scope: usize,
}

struct Flattener<'a, 'd> {
    documents: &'d Documents<'a>,
    /// What the entries of `$defs` are made from.
    entries: Vec<ScopedSubschema<'a>>,
    /// By the address and the scope.
    entry_numbers: HashMap<(*const Value, usize), usize>,
    /// The number of links that have been made.
    links: usize,
    /// The entries with more than one link to them.
    shared_entries: BTreeSet<usize>,
    scopes: Vec<Scope<'a>>,
    scope_numbers: HashMap<Vec<*const Value>, usize>,
    flat: Flat,
    memory_max: usize,
}

pub(super) fn flatten(documents: &Documents<'_>, memory_max: usize) -> Result<Flat, Invalid> {
    let mut flattener = Flattener {
        documents,
        memory_max,
        entries: Vec::new(),
        entry_numbers: HashMap::new(),
        links: 0,
        shared_entries: BTreeSet::new(),
        scopes: vec![Scope::new()],
        scope_numbers: HashMap::new(),
        flat: Flat {
            document: Value::Null,
            patterns: HashMap::new(),
            name_cost: Cost::default(),
            backtracking_names: BTreeSet::new(),
            memory: 0,
            largest_constant: 0,
        },
    };
    let root = flattener.enter(0, documents.root())?;
    let mut document = flattener.link_to(root)?;
    let mut entries = Map::new();
    let mut pairs = 0usize;
    while let Some(place) = flattener.entries.get(entries.len()).copied() {
        let earlier_links = flattener.links;
        let entry = flattener.translate(place)?;
        pairs = pairs.saturating_add(overlapping_pairs(&entry, flattener.links - earlier_links));
        entries.insert(entries.len().to_string(), entry);
    }
    flattener.charge_pairs(pairs)?;
    for entry in entries.values() {
        if entry.get("unevaluatedProperties").is_some() || entry.get("unevaluatedItems").is_some() {
            flattener.charge_evaluators(&entries, entry, 0)?;
        }
    }
    document["$defs"] = Value::Object(entries);
    Ok(Flat {
        document,
        ..flattener.flat
    })
}

impl<'a> Flattener<'a, '_> {
    /// All work is charged as memory, so this bounds the time too.
    fn charge(&mut self, bytes: usize) -> Result<(), Invalid> {
        self.flat.memory = self.flat.memory.saturating_add(bytes);
        if self.flat.memory > self.memory_max {
            return Err(Invalid(format!(
                "its validator would take more than the {} MiB of memory that are left for it; use fewer subschemas or smaller patterns",
                self.memory_max.div_ceil(1 << 20)
            )));
        }
        Ok(())
    }

    fn charge_constant(&mut self, bytes: usize) -> Result<(), Invalid> {
        self.flat.largest_constant = self.flat.largest_constant.max(bytes);
        self.charge(COPIES * bytes)
    }

    /// The library's search for entries that one value reaches twice takes cubic time, and cannot be interrupted.
    fn charge_pairs(&mut self, pairs: usize) -> Result<(), Invalid> {
        let rounds = self.shared_entries.len().div_ceil(SHARED_ENTRIES_PER_ROUND);
        if rounds == 0 {
            return Ok(());
        }
        if pairs.saturating_mul(rounds) > PAIRS_IN_ALL_ROUNDS_MAX {
            return Err(invalid(
                "it takes too long to compile; use fewer options in one `allOf`, `anyOf` or `oneOf`",
            ));
        }
        self.charge(pairs * PAIR_BYTES)
    }

    /// For an `unevaluated` keyword, the library walks all subschemas that apply to the same value. It does not look at
    /// the record on its way, so the budget of a validation could not stop it.
    fn charge_evaluators(
        &mut self,
        entries: &Map<String, Value>,
        schema: &Value,
        depth: usize,
    ) -> Result<(), Invalid> {
        if depth > 2 * DEPTH_MAX {
            return Err(invalid(
                "the subschemas beside an `unevaluated` keyword nest more than 128 levels deep, or in a cycle",
            ));
        }
        let names = schema["properties"]
            .as_object()
            .into_iter()
            .flat_map(Map::keys);
        self.charge(SUBSCHEMA_BYTES + names.map(|name| ENTRY_BYTES + name.len()).sum::<usize>())?;
        let target = schema["$ref"]
            .as_str()
            .and_then(|link| entries.get(link.rsplit('/').next()?));
        let options = COMBINATORS
            .into_iter()
            .filter_map(|keyword| schema[keyword].as_array())
            .flatten();
        let branches = ["if", "then", "else"]
            .into_iter()
            .filter_map(|keyword| schema.get(keyword));
        let dependents = schema["dependentSchemas"]
            .as_object()
            .into_iter()
            .flat_map(Map::values);
        for next in options.chain(branches).chain(dependents).chain(target) {
            self.charge_evaluators(entries, next, depth + 1)?;
        }
        Ok(())
    }

    /// Adds the dynamic anchors of the resource around `schema` to a scope.
    fn enter(
        &mut self,
        scope: usize,
        schema: Subschema<'a>,
    ) -> Result<ScopedSubschema<'a>, Invalid> {
        let documents = self.documents;
        let anchors = documents.dynamic_anchors(schema);
        self.charge(anchors.keys().map(|name| ENTRY_BYTES + name.len()).sum())?;
        if anchors
            .keys()
            .all(|name| self.scopes[scope].contains_key(name))
        {
            return Ok(ScopedSubschema { schema, scope });
        }
        let mut wider = anchors.clone();
        wider.extend(self.scopes[scope].clone());
        self.charge(SUBSCHEMA_BYTES + ENTRY_BYTES * wider.len())?;
        let addresses = wider.values().copied().map(Subschema::address).collect();
        let scope = *self
            .scope_numbers
            .entry(addresses)
            .or_insert(self.scopes.len());
        if scope == self.scopes.len() {
            self.scopes.push(wider);
        }
        Ok(ScopedSubschema { schema, scope })
    }

    /// A `$ref` to the entry for `place`, which is translated later.
    fn link_to(&mut self, place: ScopedSubschema<'a>) -> Result<Value, Invalid> {
        self.charge(SUBSCHEMA_BYTES)?;
        let key = (place.schema.address(), place.scope);
        let number = *self.entry_numbers.entry(key).or_insert(self.entries.len());
        if number == self.entries.len() {
            self.entries.push(place);
        } else {
            self.shared_entries.insert(number);
        }
        self.links += 1;
        Ok(json!({"$ref": format!("#/$defs/{number}")}))
    }

    fn follow(
        &mut self,
        from: ScopedSubschema<'a>,
        keyword: &str,
        link: &str,
    ) -> Result<Value, Invalid> {
        self.charge(link.len())?;
        let target = self.documents.resolve(from.schema, link)?;
        if !is_schema(target.value) {
            return Err(Invalid(format!(
                "{link:.200}: a schema must be an object or a boolean"
            )));
        }
        // A link is dynamic only if its first target has the anchor too.
        let anchor = match keyword {
            "$dynamicRef" => link
                .split('#')
                .nth(1)
                .filter(|name| target.value["$dynamicAnchor"] == *name),
            "$recursiveRef" if target.value["$recursiveAnchor"].as_bool() == Some(true) => Some(""),
            _ => None,
        };
        let outermost = anchor.and_then(|name| self.scopes[from.scope].get(name).copied());
        let place = self.enter(from.scope, outermost.unwrap_or(target))?;
        self.link_to(place)
    }

    fn child(&mut self, parent: ScopedSubschema<'a>, value: &'a Value) -> Result<Value, Invalid> {
        let place = self.enter(parent.scope, self.documents.child(parent.schema, value))?;
        if super::drafts::subschemas(value).is_empty() {
            self.translate(place)
        } else {
            self.link_to(place)
        }
    }

    fn children(
        &mut self,
        parent: ScopedSubschema<'a>,
        values: &'a [Value],
    ) -> Result<Vec<Value>, Invalid> {
        values
            .iter()
            .map(|value| self.child(parent, value))
            .collect()
    }

    fn translate(&mut self, place: ScopedSubschema<'a>) -> Result<Value, Invalid> {
        self.charge(SUBSCHEMA_BYTES)?;
        let Some(keywords) = place.schema.value.as_object() else {
            return Ok(Value::Bool(place.schema.value.as_bool().unwrap_or(true)));
        };
        let mut out = json!({});
        for keyword in keywords.keys() {
            self.charge(ENTRY_BYTES)?;
            if let Some(value) = place.schema.keyword(keyword) {
                self.keyword(place, keyword, value, &mut out)?;
            }
        }
        self.patterns(place, &mut out)?;
        adapt_to_draft(place.schema, &mut out);
        Ok(metered(out))
    }

    fn keyword(
        &mut self,
        place: ScopedSubschema<'a>,
        keyword: &str,
        value: &'a Value,
        out: &mut Value,
    ) -> Result<(), Invalid> {
        match (keyword, value) {
            ("$defs" | "definitions" | "patternProperties", _) => {}
            ("$ref", Value::String(link)) => {
                out[keyword] = self.follow(place, keyword, link)?["$ref"].take();
            }
            ("$dynamicRef" | "$recursiveRef", Value::String(link)) => {
                push(out, "allOf", self.follow(place, keyword, link)?);
            }
            // The library would divide by the stand-in.
            ("multipleOf", _) if value.is_f64() && value.as_f64() >= Some(TWO_TO_64) => {
                return Err(invalid("a `multipleOf` must fit into 64 bits"));
            }
            ("anyOf" | "oneOf", Value::Array(options)) if options.is_empty() => {
                push(out, "allOf", json!(false));
            }
            ("allOf" | "anyOf" | "oneOf", Value::Array(options)) => {
                for option in self.children(place, options)? {
                    push(
                        out,
                        keyword,
                        if option.is_boolean() {
                            metered(json!({"allOf": [option]}))
                        } else {
                            option
                        },
                    );
                }
            }
            ("items" | "prefixItems", Value::Array(items)) if !items.is_empty() => {
                out["prefixItems"] = Value::Array(self.children(place, items)?);
            }
            ("additionalItems", _) if place.schema.value["items"].is_array() => {
                out["items"] = self.child(place, value)?;
            }
            (
                "additionalProperties"
                | "contains"
                | "else"
                | "if"
                | "items"
                | "not"
                | "propertyNames"
                | "then"
                | "unevaluatedItems"
                | "unevaluatedProperties",
                Value::Object(_) | Value::Bool(_),
            ) => out[keyword] = self.child(place, value)?,
            ("properties", Value::Object(members)) => {
                for (name, member) in members {
                    self.charge_name(name, member)?;
                    out[keyword][name] = self.child(place, member)?;
                }
            }
            ("dependencies" | "dependentRequired" | "dependentSchemas", Value::Object(members)) => {
                let mut rules = json!({});
                for (name, member) in members {
                    self.charge_name(name, member)?;
                    if let Value::Array(names) = member {
                        self.charge_constant(values::memory(member))?;
                        rules["dependentRequired"][name] = json!(distinct_strings(names));
                    } else if keyword != "dependentRequired" {
                        rules["dependentSchemas"][name] = self.child(place, member)?;
                    }
                }
                push(out, "allOf", rules);
            }
            _ => {
                self.charge_constant(values::memory(value))?;
                if let Some(value) = assertion(keyword, value) {
                    out[keyword] = value;
                }
            }
        }
        Ok(())
    }

    /// Each keyword of a member keeps its path, which has the member's name.
    fn charge_name(&mut self, name: &str, member: &Value) -> Result<(), Invalid> {
        self.charge_constant(
            name.len()
                .saturating_mul(1 + member.as_object().map_or(0, Map::len)),
        )
    }

    fn patterns(&mut self, place: ScopedSubschema<'a>, out: &mut Value) -> Result<(), Invalid> {
        if let Some(Value::String(text)) = place.schema.keyword("pattern")
            && self.compile(place, text)?.is_some()
        {
            out[MeteredPattern::NAME] = json!(text);
        }
        let Some(Value::Object(members)) = place.schema.keyword("patternProperties") else {
            return Ok(());
        };
        let mut total = Cost::default();
        for (text, member) in members {
            self.charge_name(text, member)?;
            if let Some(cost) = self.compile(place, text)? {
                total = total.plus(cost);
                if cost.backtracks {
                    self.flat.backtracking_names.insert(text.clone());
                }
                out["patternProperties"][text] = self.child(place, member)?;
            } else {
                // Any name might have matched, so none is known to be additional.
                out["additionalProperties"] = Value::Bool(true);
            }
        }
        self.flat.name_cost.states = self.flat.name_cost.states.max(total.states);
        self.flat.name_cost.backtracks |= total.backtracks;
        // The library compiles these once more.
        self.charge(total.bytes)
    }

    /// None if the pattern is unusable, but stored.
    fn compile(&mut self, place: ScopedSubschema<'a>, text: &str) -> Result<Option<Cost>, Invalid> {
        if !self.flat.patterns.contains_key(text) {
            self.charge(patterns::parsing_bytes(text))?;
            let cost = Cost::of_pattern(text);
            self.charge(cost.map_or(0, |cost| cost.bytes))?;
            let pattern = cost.and_then(|cost| Pattern::compile(text, cost));
            self.flat
                .patterns
                .insert(text.to_owned(), pattern.map(Arc::new));
        }
        let cost = self.flat.patterns[text]
            .as_ref()
            .map(|pattern| pattern.cost);
        if cost.is_none() && self.documents.is_new(place.schema) {
            return Err(Invalid(format!(
                "the pattern {text:.200} is not a regular expression of ECMA 262, or is too large"
            )));
        }
        Ok(cost)
    }
}

/// How many pairs of an entry's `links` can apply to one value. Those of two properties or positions cannot.
fn overlapping_pairs(entry: &Value, links: usize) -> usize {
    let properties = entry["properties"]
        .as_object()
        .into_iter()
        .flat_map(Map::values);
    let positions = entry["prefixItems"].as_array().into_iter().flatten();
    let apart = properties
        .chain(positions)
        .filter(|member| member.get("$ref").is_some())
        .count();
    let pairs_among = |count: usize| count.saturating_mul(count.saturating_sub(1)) / 2;
    pairs_among(links) - pairs_among(apart)
}

/// The value for a keyword without subschemas. None if it is malformed, or constrains nothing.
fn assertion(keyword: &str, value: &Value) -> Option<Value> {
    let is_well_formed = match keyword {
        "required" => return Some(json!(distinct_strings(value.as_array()?))),
        "type" => {
            let names = distinct_strings(
                value
                    .as_array()
                    .map_or(std::slice::from_ref(value), Vec::as_slice),
            );
            return match names.as_slice() {
                _ if names.is_empty() || !names.iter().all(|name| TYPES.contains(name)) => None,
                [name] => Some(json!(name)),
                _ => Some(json!(names)),
            };
        }
        "const" => true,
        "enum" => value.is_array(),
        "uniqueItems" => value.is_boolean(),
        "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" => value.is_number(),
        "multipleOf" => value.as_f64()? > 0.0,
        "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties"
        | "minContains" | "maxContains" => value
            .as_f64()
            .is_some_and(|count| count >= 0.0 && count.fract() == 0.0),
        _ => false,
    };
    is_well_formed.then(|| value.clone())
}

fn distinct_strings(values: &[Value]) -> Vec<&str> {
    Vec::from_iter(BTreeSet::from_iter(values.iter().filter_map(Value::as_str)))
}

/// Keeps the meaning of the keywords that 2020-12 reads differently.
fn adapt_to_draft(schema: Subschema<'_>, out: &mut Value) {
    for (bound, exclusive) in [
        ("minimum", "exclusiveMinimum"),
        ("maximum", "exclusiveMaximum"),
    ] {
        if schema.value[exclusive].as_bool() == Some(true) && out[bound].is_number() {
            out[exclusive] = out[bound].clone();
        }
    }
    let types = &out["type"];
    let allows = |name: &str| {
        types == name
            || types
                .as_array()
                .is_some_and(|all| all.iter().any(|one| one == name))
    };
    if schema.draft == Draft::Draft4 && allows("integer") && !allows("number") {
        out[WrittenAsInteger::NAME] = Value::Bool(true);
    }
    // In 2019-09, `contains` does not count for `unevaluatedItems`. Nothing under `not` does, and `then` gives the error.
    if schema.draft == Draft::Draft201909
        && let Some(keywords) = out
            .as_object_mut()
            .filter(|keywords| keywords.contains_key("contains"))
    {
        let moved = ["contains", "minContains", "maxContains"]
            .into_iter()
            .filter_map(|name| keywords.remove_entry(name));
        let contains = Value::Object(moved.collect());
        push(
            out,
            "allOf",
            json!({"if": {"not": contains}, "then": contains}),
        );
    }
}

/// Makes a subschema look at its value before it applies others, because only that spends the budget. The library checks
/// `type` and bounds first, and no record reaches this bound.
fn metered(mut schema: Value) -> Value {
    if schema.get("type").is_none() && schema.get("maxProperties").is_none() {
        schema["maxProperties"] = json!(u32::MAX);
    }
    schema
}

fn push(schema: &mut Value, keyword: &str, item: Value) {
    match &mut schema[keyword] {
        Value::Array(items) => items.push(item),
        absent => *absent = Value::Array(vec![item]),
    }
}
