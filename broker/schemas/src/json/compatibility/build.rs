//! Translates the keywords of each draft into rules. A stored schema can be malformed, so what makes no sense is kept as
//! [`Rule::Unmodelled`] instead of being refused.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::{ptr, slice};

use serde_json::{Number, Value};

use super::arrays::{Contains, Items};
use super::bounds::{Bound, End, Measure};
use super::graph::{Node, NodeId, Reading, Rule, Unevaluated};
use super::kinds::{Kind, Kinds};
use super::logic::{Choice, Conditional};
use super::objects::{Dependency, Properties};
use super::values::{Listed, canonical_number};
use crate::json::documents::{Documents, Draft, Subschema};
use crate::json::drafts;
use crate::{Invalid, invalid};

/// Only references into the values of an `enum` or `const` get near this, since they copy the same text many times.
const RULE_BYTES_MAX: usize = 64 << 20;

/// How a sort of validator settles what the specification leaves open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// As Highwater validates records: by the drafts of [`Documents`], and with `dependencies` in all of them.
    Own,
    /// As Python's `jsonschema`: a root without `$schema` is 2020-12, so a `$ref` does not hide the keywords beside it. A
    /// subschema without one has the draft of the schema that leads to it. `dependencies` ends with draft 7.
    Python,
}

/// A subschema as it is read under one draft.
#[derive(PartialEq, Eq, Hash)]
struct DraftSubschema {
    address: *const Value,
    draft: Draft,
}

type Anchors<'a> = BTreeMap<&'a str, Subschema<'a>>;

struct Builder<'d, 'a> {
    documents: &'d Documents<'a>,
    dialect: Dialect,
    reading: Reading,
    ids: HashMap<DraftSubschema, NodeId>,
    anchor_sets: HashMap<*const Anchors<'a>, usize>,
    /// The nodes that have an id, but no rules yet. A chain of references can be too long for recursion.
    pending: Vec<(NodeId, Subschema<'a>)>,
    /// The subschema that is being translated, and its rules so far.
    schema: Subschema<'a>,
    rules: Vec<Rule>,
    rule_bytes: usize,
}

pub(super) fn read(documents: &Documents<'_>, dialect: Dialect) -> Result<Reading, Invalid> {
    let mut builder = Builder {
        documents,
        dialect,
        reading: Reading::default(),
        ids: HashMap::new(),
        anchor_sets: HashMap::new(),
        pending: Vec::new(),
        schema: documents.root(),
        rules: Vec::new(),
        rule_bytes: 0,
    };
    // What the root inherits in Python's dialect.
    builder.schema.draft = Draft::Draft202012;
    builder.id_of(documents.root());
    while let Some((id, schema)) = builder.pending.pop() {
        let node = builder.translate(schema);
        builder.reading.nodes[id] = node;
        if builder.rule_bytes > RULE_BYTES_MAX {
            return Err(invalid(
                "the subschemas have more than 64 MiB of constraints",
            ));
        }
    }
    Ok(builder.reading)
}

impl<'a> Builder<'_, 'a> {
    /// Rules are always in the same order, in which nodes are compared, and in which problems are found.
    fn translate(&mut self, schema: Subschema<'a>) -> Node {
        self.schema = schema;
        match schema.value {
            Value::Bool(true) => {}
            Value::Bool(false) => self.rules.push(Rule::Type(Kinds::NONE)),
            Value::Object(_) => {
                self.add_plain_keywords();
                self.add_bounds();
                self.add_references();
                self.add_logic();
                self.add_dependencies();
                self.add_arrays();
                self.add_objects();
            }
            other => self.add_unmodelled("schema", other, None),
        }
        self.rule_bytes += self.rules.iter().map(Rule::bytes).sum::<usize>();
        Node {
            rules: std::mem::take(&mut self.rules).into(),
            anchor_set: self.anchor_set(),
        }
    }

    fn id_of(&mut self, mut schema: Subschema<'a>) -> NodeId {
        if self.dialect == Dialect::Python {
            schema.draft = drafts::declared(schema.value).unwrap_or(self.schema.draft);
        }
        let place = DraftSubschema {
            address: schema.address(),
            draft: schema.draft,
        };
        if let Some(id) = self.ids.get(&place) {
            return *id;
        }
        let id = self.new_node(Vec::new());
        self.ids.insert(place, id);
        self.pending.push((id, schema));
        id
    }

    fn new_node(&mut self, rules: Vec<Rule>) -> NodeId {
        self.reading.nodes.push(Node {
            rules: rules.into(),
            anchor_set: None,
        });
        self.reading.nodes.len() - 1
    }

    fn anchor_set(&mut self) -> Option<usize> {
        let documents = self.documents;
        let anchors = documents.dynamic_anchors(self.schema);
        if anchors.is_empty() {
            return None;
        }
        let next = self.reading.anchor_sets.len();
        let index = *self
            .anchor_sets
            .entry(ptr::from_ref(anchors))
            .or_insert(next);
        if index == next {
            let set = anchors
                .iter()
                .map(|(name, target)| ((*name).to_owned(), self.id_of(*target)))
                .collect();
            self.reading.anchor_sets.push(set);
        }
        Some(index)
    }

    fn add_unmodelled(&mut self, keyword: &'static str, value: &Value, target: Option<NodeId>) {
        self.rules.push(Rule::Unmodelled {
            keyword,
            text: value.to_string(),
            target,
        });
    }

    /// The value of a keyword that is in force. If `parse` does not take it, the keyword is added as unmodelled.
    fn parsed<T>(
        &mut self,
        keyword: &'static str,
        parse: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Option<T> {
        let value = self.schema.keyword(keyword)?;
        let parsed = parse(value);
        if parsed.is_none() {
            self.add_unmodelled(keyword, value, None);
        }
        parsed
    }

    fn child(&mut self, value: &'a Value) -> NodeId {
        let child = self.documents.child(self.schema, value);
        self.id_of(child)
    }

    fn only_child(&mut self, keyword: &str) -> Option<NodeId> {
        let value = self.schema.keyword(keyword)?;
        Some(self.child(value))
    }

    fn listed_children(&mut self, keyword: &'static str) -> Option<Vec<NodeId>> {
        let values = self.parsed(keyword, Value::as_array)?;
        Some(values.iter().map(|value| self.child(value)).collect())
    }

    fn named_children(&mut self, keyword: &'static str) -> BTreeMap<String, NodeId> {
        let members = self.parsed(keyword, Value::as_object).into_iter().flatten();
        members
            .map(|(name, value)| (name.clone(), self.child(value)))
            .collect()
    }

    fn add_plain_keywords(&mut self) {
        let draft = self.schema.draft;
        if let Some(kinds) = self.parsed("type", |value| parse_type(value, draft)) {
            self.rules.push(Rule::Type(kinds));
        }
        if let Some(value) = self.schema.keyword("const") {
            self.rules
                .push(Rule::Listed(Listed::new("const", slice::from_ref(value))));
        }
        if let Some(values) = self.parsed("enum", Value::as_array) {
            self.rules.push(Rule::Listed(Listed::new("enum", values)));
        }
        if let Some(divisor) = self.parsed("multipleOf", Value::as_number) {
            self.rules.push(Rule::MultipleOf(divisor.clone()));
        }
        if let Some(pattern) = self.parsed("pattern", Value::as_str) {
            self.rules.push(Rule::Pattern(pattern.to_owned()));
        }
    }

    fn add_bounds(&mut self) {
        for end in [End::Lower, End::Upper] {
            // Draft 4 has a flag on the ordinary bound. Schemas from OpenAPI 3.0 use it without naming that draft.
            let flag = self.schema.value[end.exclusive_keyword()].as_bool();
            for measure in Measure::ALL {
                if let Some(limit) = self.parsed(measure.keyword(end), parse_number) {
                    let is_exclusive = measure == Measure::Number && flag == Some(true);
                    self.rules.push(Rule::Bound(Bound {
                        measure,
                        end,
                        limit,
                        is_exclusive,
                    }));
                }
            }
            if flag.is_none()
                && let Some(limit) = self.parsed(end.exclusive_keyword(), parse_number)
            {
                self.rules.push(Rule::Bound(Bound {
                    measure: Measure::Number,
                    end,
                    limit,
                    is_exclusive: true,
                }));
            }
        }
    }

    fn add_references(&mut self) {
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            let Some(value) = self.schema.keyword(keyword) else {
                continue;
            };
            let target = value
                .as_str()
                .and_then(|link| self.documents.resolve(self.schema, link).ok());
            match target.map(|target| self.id_of(target)) {
                Some(id) if keyword == "$ref" => self.rules.push(Rule::AllOf(vec![id])),
                target => self.add_unmodelled(keyword, value, target),
            }
        }
    }

    fn add_logic(&mut self) {
        if let Some(parts) = self.listed_children("allOf") {
            self.rules.push(Rule::AllOf(parts));
        }
        for (keyword, is_exclusive) in [("anyOf", false), ("oneOf", true)] {
            if let Some(options) = self.listed_children(keyword) {
                self.rules.push(Rule::Choice(Choice {
                    options,
                    is_exclusive,
                }));
            }
        }
        if let Some(id) = self.only_child("not") {
            self.rules.push(Rule::Not(id));
        }
        if let Some(condition) = self.only_child("if") {
            let [then, otherwise] = ["then", "else"].map(|branch| {
                self.only_child(branch)
                    .unwrap_or_else(|| self.new_node(Vec::new()))
            });
            self.rules.push(Rule::Conditional(Conditional {
                condition,
                then,
                otherwise,
            }));
        }
    }

    fn add_dependencies(&mut self) {
        let is_dropped = self.dialect == Dialect::Python && self.schema.draft > Draft::Draft7;
        let mut dependencies = Vec::new();
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            if keyword == "dependencies" && is_dropped {
                continue;
            }
            for (trigger, value) in self.parsed(keyword, Value::as_object).into_iter().flatten() {
                let schema = match parse_names(value) {
                    Some(names) => self.new_node(vec![Rule::Required(names)]),
                    None => self.child(value),
                };
                dependencies.push(Dependency {
                    trigger: trigger.clone(),
                    schema,
                });
            }
        }
        if !dependencies.is_empty() {
            self.rules.push(Rule::Dependencies(dependencies));
        }
    }

    fn add_arrays(&mut self) {
        if let Some(schema) = self.only_child("contains") {
            let least = self.parsed("minContains", parse_count).unwrap_or(1);
            let most = self.parsed("maxContains", parse_count);
            self.rules.push(Rule::Contains(Contains {
                schema,
                least,
                most,
            }));
        }
        // Up to 2019-09, a list in `items` is the prefix. It can mean nothing else in a later draft.
        let is_old_tuple = self.schema.keyword("items").is_some_and(Value::is_array)
            && self.schema.keyword("prefixItems").is_none();
        let (prefix, rest) = if is_old_tuple {
            let rest = self.schema.value.get("additionalItems");
            (
                self.listed_children("items"),
                rest.map(|value| self.child(value)),
            )
        } else {
            (
                self.listed_children("prefixItems"),
                self.only_child("items"),
            )
        };
        let prefix = prefix.unwrap_or_default();
        let rest = rest.or_else(|| self.unevaluated_as_rest("unevaluatedItems", Kinds::ARRAYS));
        if !prefix.is_empty() || rest.is_some() {
            self.rules.push(Rule::Items(Items { prefix, rest }));
        }
        if self.parsed("uniqueItems", Value::as_bool) == Some(true) {
            self.rules.push(Rule::UniqueItems);
        }
    }

    fn add_objects(&mut self) {
        let named = self.named_children("properties");
        let patterned = self.named_children("patternProperties");
        let rest = self.only_child("additionalProperties");
        let rest =
            rest.or_else(|| self.unevaluated_as_rest("unevaluatedProperties", Kinds::OBJECTS));
        if !named.is_empty() || !patterned.is_empty() || rest.is_some() {
            self.rules.push(Rule::Properties(Properties {
                named,
                patterned,
                rest,
            }));
        }
        if let Some(id) = self.only_child("propertyNames") {
            self.rules.push(Rule::PropertyNames(id));
        }
        if let Some(names) = self.parsed("required", parse_names) {
            self.rules.push(Rule::Required(names));
        }
    }

    /// Where no other subschema can evaluate members, an `unevaluated` keyword is simply the schema of the rest, which this
    /// returns. Otherwise it is added as a rule of its own. The rules that can evaluate must have been added already.
    fn unevaluated_as_rest(&mut self, keyword: &'static str, scope: Kinds) -> Option<NodeId> {
        let schema = self.only_child(keyword)?;
        let has_evaluators = self
            .rules
            .iter()
            .any(|rule| rule.evaluates_indirectly() && rule.scope().overlaps(scope));
        if !has_evaluators {
            return Some(schema);
        }
        let sees_contains = scope == Kinds::ARRAYS && self.schema.draft >= Draft::Draft202012;
        self.rules.push(Rule::Unevaluated(Unevaluated {
            keyword,
            scope,
            schema,
            sees_contains,
        }));
        None
    }
}

fn parse_type(value: &Value, draft: Draft) -> Option<Kinds> {
    let mut kinds = Kinds::NONE;
    for name in value
        .as_array()
        .map_or(slice::from_ref(value), Vec::as_slice)
    {
        kinds = kinds.union(match name.as_str()? {
            "integer" if draft == Draft::Draft4 => Kinds::of(&[Kind::Integer]),
            "integer" => Kinds::INTEGERS,
            "number" => Kinds::NUMBERS,
            "string" => Kinds::STRINGS,
            "array" => Kinds::ARRAYS,
            "object" => Kinds::OBJECTS,
            "boolean" => Kinds::of(&[Kind::Boolean]),
            "null" => Kinds::of(&[Kind::Null]),
            _ => return None,
        });
    }
    Some(kinds)
}

fn parse_number(value: &Value) -> Option<Number> {
    value.as_number().map(canonical_number)
}

fn parse_count(value: &Value) -> Option<u64> {
    parse_number(value)?.as_u64()
}

fn parse_names(value: &Value) -> Option<BTreeSet<String>> {
    value
        .as_array()?
        .iter()
        .map(|name| name.as_str().map(str::to_owned))
        .collect()
}
