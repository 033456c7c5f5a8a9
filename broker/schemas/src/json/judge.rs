//! Whether a schema accepts a document, and whether it accepts all documents of another schema.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::{ANY, JsonSchema, KINDS, Node, ROOT, canonical, decode};
use crate::{Findings, Invalid, parse_json};

/// A level takes about 11 KB of stack in a debug build. Following a `$ref` is a level, too.
const NESTING_MAX: usize = 100;
const ALL: u8 = 127;
const OBJECT: u8 = 16;
/// The keywords for the members of a container: by name, by pattern, and for the rest.
const PROPERTIES: [&str; 3] = ["properties", "patternProperties", "additionalProperties"];
const ITEMS: [&str; 3] = ["prefixItems", "", "items"];
const RELAX: &str = "relax the reader's schema, or leave this as it was";
const OPEN: &str = "to add optional properties, begin with `additionalProperties: false`";
const TAG: &str = "list the property that tells them apart in `required`, or use `anyOf`";

/// A path, a reason and a remedy.
type Problem = (String, String, &'static str);
type Verdict<T = ()> = Result<T, Problem>;

fn refuse<T>(reason: &str, remedy: &'static str) -> Verdict<T> {
    Err((String::new(), format!("{reason:.300}"), remedy))
}

fn within(name: &str) -> impl Fn(Problem) -> Problem {
    move |(path, reason, remedy)| (format!("/{name:.100}{path:.400}"), reason, remedy)
}

impl JsonSchema {
    /// Reports the first problem.
    pub(crate) fn can_read(&self, writer: &Self, found: &mut Findings) {
        let is_dynamic = |node: &Node| node.facts.keys().any(|key| key.ends_with("Ref"));
        let mut judge = Judge::default();
        if self == writer {
            return;
        }
        if self.0.iter().any(is_dynamic) {
            found.add("/", "dynamic references cannot be compared", "use $ref");
        } else if let Err((path, why, remedy)) = judge.member(At(self, ROOT), At(writer, ROOT)) {
            found.add(&format!("{path:/<1}"), &why, remedy);
        }
        found.steps += judge.budget.steps;
    }

    pub(crate) fn encode(&self, json: &str, out: &mut Vec<u8>) -> Result<(), Invalid> {
        let verdict = Judge::default().accepts(At(self, ROOT), &parse_json(json)?);
        verdict.map_err(|(path, why, _)| Invalid(format!("{path:/<1}: {why}")))?;
        decode(json.as_bytes(), out)
    }
}

/// A node within its schema.
#[derive(Clone, Copy)]
struct At<'a>(&'a JsonSchema, usize);

impl<'a> At<'a> {
    fn node(self) -> &'a Node {
        &self.0.0[self.1]
    }

    fn fact(self, key: &str) -> Option<&'a Value> {
        self.node().facts.get(key)
    }

    fn set(self, key: &str) -> Option<&'a serde_json::Map<String, Value>> {
        self.fact(key)?.as_object()
    }

    fn parts(self, key: &str) -> impl Iterator<Item = (&'a str, Self)> {
        let parts = self.node().parts.get(key).into_iter().flatten();
        parts.map(move |(name, index)| (&**name, At(self.0, *index)))
    }

    fn part(self, key: &str, name: &str) -> Option<Self> {
        Some(At(self.0, *self.node().parts.get(key)?.get(name)?))
    }

    /// The one subschema of `key`; without it, everything is allowed.
    fn only(self, key: &str) -> Self {
        self.part(key, "").unwrap_or(At(self.0, ANY))
    }

    /// A schema that the member `name` is sure to be held to.
    fn member(self, [named, patterns, rest]: [&str; 3], name: &str) -> Self {
        let rest = self
            .part(rest, "")
            .filter(|_| self.fact(patterns).is_none());
        self.part(named, name).or(rest).unwrap_or(At(self.0, ANY))
    }
}

/// The kinds of values that a keyword constrains.
fn scope(key: &str) -> u8 {
    match key {
        _ if key.ends_with("imum") || key == "multipleOf" => 3,
        "minLength" | "maxLength" | "pattern" => 4,
        "propertyNames" => OBJECT,
        _ if key.ends_with("Items") || key == "items" => 8,
        _ if key.ends_with("Properties") || key == "properties" || key == "required" => OBJECT,
        _ => ALL,
    }
}

/// The kind of a value, and what bounds measure of it.
fn measure(value: &Value) -> (u8, Value) {
    match value {
        Value::Number(_) if value.as_f64().map(f64::fract) == Some(0.0) => (1, value.clone()),
        Value::Number(_) => (2, value.clone()),
        Value::String(text) => (4, text.chars().count().into()),
        Value::Array(items) => (8, items.len().into()),
        Value::Object(members) => (OBJECT, members.len().into()),
        Value::Bool(_) => (32, Value::Null),
        Value::Null => (64, Value::Null),
    }
}

/// Whether `number` satisfies the bound `key`. None if `key` is no bound, or rounding could decide.
fn meets(key: &str, bound: &Value, number: &Value) -> Option<bool> {
    let whole = |value: &Value| value.as_number()?.as_i128();
    // The second half tells apart integers that round to one float.
    let exact = |one: &Value| {
        one.as_f64()
            .map(|float| (float, whole(one).unwrap_or(float as i128)))
    };
    let order = exact(number)?.partial_cmp(&exact(bound)?)?;
    match key {
        "multipleOf" => Some(whole(number)?.checked_rem(whole(bound)?)? == 0),
        "exclusiveMinimum" => Some(order.is_gt()),
        "exclusiveMaximum" => Some(order.is_lt()),
        "minContains" | "maxContains" => None,
        _ => Some(order.is_eq() || order.is_gt() == key.starts_with("min")),
    }
}

#[derive(Default)]
struct Judge {
    budget: Findings,
    depth: usize,
    /// Verdicts on pairs of a reader's and a writer's node. One in progress counts as compatible.
    visited: HashMap<(usize, usize), Verdict>,
    /// The compatible pairs in order. Each may rest on the earlier ones, and falls with them.
    trail: Vec<(usize, usize)>,
}

impl Judge {
    fn spend(&mut self, bytes: usize) -> bool {
        self.budget.steps = self.budget.steps.saturating_add(bytes / 64).min(1 << 30);
        self.budget.step()
    }

    /// Every recursion passes through here. None means that steps or stack have run out.
    fn nested<T>(&mut self, bytes: usize, work: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.depth += 1;
        let is_deep = self.depth > NESTING_MAX;
        let goes_on = self.spend(if is_deep { usize::MAX } else { bytes });
        let result = goes_on.then(|| work(self));
        self.depth -= 1;
        result
    }

    /// An error if `value` is certainly invalid, true if it is certainly valid.
    fn accepts(&mut self, schema: At<'_>, value: &Value) -> Verdict<bool> {
        let check = |judge: &mut Self| {
            let (kind, size) = measure(value);
            if schema.node().excluded & kind != 0 {
                let name = KINDS[kind.ilog2() as usize];
                return refuse(&format!("the schema allows no {name} here"), RELAX);
            }
            let mut is_sure = true;
            for (key, fact) in schema
                .node()
                .facts
                .iter()
                .filter(|one| scope(one.0) & kind != 0)
            {
                is_sure &= match meets(key, fact, &size) {
                    Some(false) => refuse(&format!("{size} violates `{key}: {fact}`"), RELAX)?,
                    Some(true) => true,
                    None => judge.satisfies(schema, key, value)?,
                };
            }
            Ok(is_sure)
        };
        self.nested(value.as_str().map_or(0, str::len), check)
            .unwrap_or(Ok(false))
    }

    fn satisfies(&mut self, schema: At<'_>, key: &str, value: &Value) -> Verdict<bool> {
        let mut verdicts = schema.parts(key).map(|part| self.accepts(part.1, value));
        match (key, value, schema.set(key)) {
            ("$ref" | "allOf", ..) => verdicts.try_fold(true, |all, one| Ok(all & one?)),
            ("anyOf" | "oneOf", ..) => {
                let verdicts: Vec<_> = verdicts.collect();
                let sure = verdicts.iter().filter(|one| **one == Ok(true)).count();
                match verdicts.iter().flatten().count() {
                    0 => deepest(verdicts.into_iter().filter_map(Result::err)),
                    _ if key == "anyOf" => Ok(sure > 0),
                    _ if sure > 1 => refuse("several options of `oneOf` match", "use `anyOf`"),
                    possible => Ok(possible == sure),
                }
            }
            ("enum" | "const", _, Some(values)) => match canonical(value).to_string() {
                text if !self.spend(8 * text.len()) => Ok(false),
                text if values.contains_key(&text) => Ok(true),
                text => refuse(&format!("{text:.100} is not in the `{key}`"), RELAX),
            },
            ("required", _, Some(names)) => {
                names
                    .keys()
                    .try_fold(true, |_, name| match value.get(name) {
                        Some(_) => Ok(self.spend(name.len())),
                        None => refuse("this property is required", RELAX).map_err(within(name)),
                    })
            }
            ("properties", ..) if schema.fact(PROPERTIES[2]).is_some() => Ok(true),
            ("properties" | "additionalProperties", Value::Object(members), _) => {
                members.iter().try_fold(true, |all, (name, one)| {
                    let verdict = self.accepts(schema.member(PROPERTIES, name), one);
                    Ok(all & verdict.map_err(within(name))?)
                })
            }
            ("prefixItems", ..) if schema.fact("items").is_some() => Ok(true),
            ("prefixItems" | "items", Value::Array(items), _) => {
                items.iter().enumerate().try_fold(true, |all, (at, one)| {
                    let name = at.to_string();
                    let verdict = self.accepts(schema.member(ITEMS, &name), one);
                    Ok(all & verdict.map_err(within(&name))?)
                })
            }
            _ => Ok(false),
        }
    }

    /// Whether the keywords that `picks` chooses are the same in both, with all their subschemas.
    fn same(&mut self, reader: At<'_>, writer: At<'_>, picks: impl Fn(&str) -> bool) -> bool {
        let (mut open, mut seen) = (vec![(reader, writer, false)], HashSet::new());
        while let Some((reader, writer, is_whole)) = open.pop() {
            let (ours, theirs) = (reader.node(), writer.node());
            if !self.spend(ours.bytes.min(theirs.bytes))
                || is_whole && ours.excluded != theirs.excluded
            {
                return false;
            }
            let keys = ours.facts.keys().chain(theirs.facts.keys());
            for key in keys.filter(|key| is_whole || picks(key)) {
                let [left, right] = [reader, writer].map(|at| at.parts(key).map(|part| part.0));
                if reader.fact(key) != writer.fact(key) || left.ne(right) {
                    return false;
                }
                for ((_, left), (_, right)) in reader.parts(key).zip(writer.parts(key)) {
                    open.extend(
                        seen.insert((left.1, right.1))
                            .then_some((left, right, true)),
                    );
                }
            }
        }
        true
    }

    /// Compares the schemas of a member. Only here may a pair be assumed: the value is smaller.
    fn member(&mut self, reader: At<'_>, writer: At<'_>) -> Verdict {
        let (pair, mark) = ((reader.1, writer.1), self.trail.len());
        if self.spend(256)
            && let Some(known) = self.visited.get(&pair)
        {
            return known.clone();
        }
        self.visited.insert(pair, Ok(()));
        self.trail.push(pair);
        self.covers(reader, writer, ALL).inspect_err(|problem| {
            for pair in self.trail.drain(mark..) {
                self.visited.remove(&pair);
            }
            self.visited.insert(pair, Err(problem.clone()));
        })
    }

    /// Whether `reader` accepts all values of these `kinds` that `writer` does.
    fn covers(&mut self, reader: At<'_>, writer: At<'_>, kinds: u8) -> Verdict {
        self.implies(reader, "type", writer, kinds & reader.node().excluded)?;
        let mut keys = reader.node().facts.keys();
        keys.try_for_each(|key| self.implies(reader, key, writer, kinds & scope(key)))
    }

    /// Proves one keyword of the reader from the writer's own keywords, or from its combinators.
    fn implies(&mut self, reader: At<'_>, key: &str, writer: At<'_>, kinds: u8) -> Verdict {
        let kinds = kinds & !writer.node().excluded;
        let prove = |judge: &mut Self| {
            if kinds == 0 {
                return Ok(());
            }
            let Err(own) = judge.directly(reader, key, writer, kinds) else {
                return Ok(());
            };
            let mut problems = vec![own];
            for combinator in ["$ref", "allOf", "anyOf", "oneOf"] {
                let parts = writer.parts(combinator);
                let mut verdicts = parts.map(|part| judge.implies(reader, key, part.1, kinds));
                let failed = match combinator {
                    _ if writer.fact(combinator).is_none() => continue,
                    "allOf" => verdicts.map(Result::err).collect(),
                    _ => verdicts.find_map(Result::err).map(|one| vec![one]),
                };
                let Some(failed) = failed else { return Ok(()) };
                if writer.node().facts.len() == 1 {
                    problems.clear();
                }
                problems.extend(failed);
            }
            deepest(problems)
        };
        let verdict = self.nested(reader.node().bytes + writer.node().bytes, prove);
        verdict.unwrap_or_else(|| refuse("the comparison ends here", "simplify this part"))
    }

    fn directly(&mut self, reader: At<'_>, key: &str, writer: At<'_>, kinds: u8) -> Verdict {
        // The meaning of some keywords depends on those beside them.
        let groups = [
            PROPERTIES,
            ITEMS,
            ["if", "then", "else"],
            ["contains", "minContains", "maxContains"],
        ];
        let group = groups
            .into_iter()
            .find(|group| group.contains(&key))
            .unwrap_or([key; 3]);
        let picks = |other: &str| group.contains(&other) || key.starts_with("unevaluated");
        if key != "type" && self.same(reader, writer, picks) {
            return Ok(());
        }
        if let Some(values) = writer.set("const").or(writer.set("enum")) {
            let mut is_sure = true;
            for value in values.values().filter(|one| measure(one).0 & kinds != 0) {
                is_sure &= self.accepts(writer, value).is_err() || self.accepts(reader, value)?;
            }
            if is_sure || ["type", "enum", "const"].contains(&key) {
                return Ok(());
            }
        }
        let fact = reader.fact(key).unwrap_or(&Value::Null);
        let plain = |key: &str| key.replace("exclusiveM", "m");
        let is_tighter = |(other, bound): (&String, _)| {
            meets(key, fact, bound) == Some(true) && plain(other) == plain(key)
        };
        match key {
            "type" => {
                let name = KINDS[kinds.trailing_zeros() as usize];
                refuse(&format!("only the writer allows the type {name}"), RELAX)
            }
            "$ref" | "allOf" => reader
                .parts(key)
                .try_for_each(|part| self.covers(part.1, writer, kinds)),
            "anyOf" | "oneOf" => {
                let mut each = (0..7).map(|bit| kinds & 1 << bit).filter(|kind| *kind != 0);
                each.try_for_each(|kind| self.option(reader, key, writer, kind))
            }
            "required" => required(reader, writer),
            "propertyNames" => self.covers(reader.only(key), writer.only(key), 4),
            _ if group == PROPERTIES || group == ITEMS => self.members(reader, group, writer),
            "minLength" | "minItems" | "minProperties" if fact == 0 => Ok(()),
            _ if writer.node().facts.iter().any(is_tighter) => Ok(()),
            _ => refuse(
                &format!("the reader's `{key}` may refuse what the writer allows"),
                RELAX,
            ),
        }
    }

    fn members(&mut self, reader: At<'_>, group: [&str; 3], writer: At<'_>) -> Verdict {
        let [named, patterns, rest] = group;
        let [ours, theirs] = [reader, writer].map(|at| at.only(rest));
        for (name, part) in reader.parts(named) {
            let is_new = group == PROPERTIES && writer.part(named, name).is_none();
            let verdict = match self.member(part, writer.member(group, name)) {
                Err(_) if is_new => {
                    refuse("the writer's open object allows other values here", OPEN)
                }
                verdict => verdict,
            };
            verdict.map_err(within(name))?;
        }
        let declared = |key| writer.parts(key).map(move |(name, at)| (key, name, at));
        let all = || {
            declared(named)
                .chain(declared(patterns))
                .chain([("", "*", theirs)])
        };
        for (pattern, part) in reader.parts(patterns) {
            let verdict = match writer.part(patterns, pattern) {
                Some(old) => self.member(part, old),
                None => all().try_for_each(|(.., old)| self.member(part, old)),
            };
            verdict.map_err(within(pattern))?;
        }
        for (_, name, part) in all().filter(|(key, name, _)| reader.part(key, name).is_none()) {
            let is_closed = ours.node().excluded == u8::MAX;
            let verdict = match self.member(ours, part) {
                Err(_) if is_closed => refuse(&format!("the reader's `{rest}` forbids it"), RELAX),
                verdict => verdict,
            };
            verdict.map_err(within(name))?;
        }
        Ok(())
    }

    /// Looks for an option of the reader that takes all the writer's values of one kind.
    fn option(&mut self, reader: At<'_>, key: &str, writer: At<'_>, kind: u8) -> Verdict {
        let (mut problems, mut overlap) = (Vec::new(), None);
        let remedy = if kind == OBJECT { TAG } else { "use `anyOf`" };
        for (name, option) in reader.parts(key) {
            let mut rivals = reader
                .parts(key)
                .filter(|one| key == "oneOf" && one.0 != name);
            match self.covers(option, writer, kind) {
                Ok(()) if rivals.all(|one| self.disjoint(one.1, writer, kind)) => return Ok(()),
                Ok(()) => overlap = Some(refuse("several options of `oneOf` may match", remedy)),
                Err(problem) => problems.push(problem),
            }
        }
        overlap.unwrap_or_else(|| deepest(problems))
    }

    /// Whether types, constants or required properties show that no value satisfies both.
    fn disjoint(&mut self, left: At<'_>, right: At<'_>, kinds: u8) -> bool {
        let kinds = kinds & !left.node().excluded & !right.node().excluded;
        let shows = |judge: &mut Self, one: At<'_>, other: At<'_>| {
            let values = one.set("const").or(one.set("enum"));
            let mut parts = one.parts("$ref").chain(one.parts("allOf"));
            let required = one.set("required").filter(|_| kinds == OBJECT);
            values.is_some_and(|all| {
                all.values()
                    .all(|value| judge.accepts(other, value).is_err())
            }) || parts.any(|part| judge.disjoint(part.1, other, kinds))
                || required.into_iter().flatten().any(|(name, _)| {
                    let [one, other] = [one, other].map(|at| at.member(PROPERTIES, name));
                    judge.disjoint(one, other, ALL)
                })
        };
        let either = |judge: &mut Self| shows(judge, left, right) || shows(judge, right, left);
        kinds == 0 || self.nested(left.node().bytes + right.node().bytes, either) == Some(true)
    }
}

/// As at Confluent, the reader is trusted to fill in its defaults, though a validator does not.
fn required(reader: At<'_>, writer: At<'_>) -> Verdict {
    for (name, _) in reader.set("required").into_iter().flatten() {
        let (ours, theirs) = (reader.part("properties", name), writer.set("required"));
        if !ours.is_some_and(|at| at.node().has_default)
            && !theirs.is_some_and(|all| all.contains_key(name))
        {
            let remedy = "keep `required` as it was, or give it a default";
            return refuse("only the reader requires it", remedy).map_err(within(name));
        }
    }
    Ok(())
}

/// Of several failed attempts, the one that came furthest says most.
fn deepest<T>(problems: impl IntoIterator<Item = Problem>) -> Verdict<T> {
    let rank = |one: &Problem| (one.0.matches('/').count(), one.2 != OPEN);
    let problem = problems.into_iter().max_by_key(rank);
    problem.map_or_else(|| refuse("no option matches", RELAX), Err)
}
