//! `enum` and `const`. If the writer lists its values, a rule is proven by trying each of them.
//!
//! The validator of records cannot do that: this tries single rules, pays from the comparison's budget, and answers "unknown"
//! where validators disagree.

use std::collections::BTreeSet;

use serde_json::{Map, Number, Value};

use super::arrays::Items;
use super::bounds::{self, Bound};
use super::facts::Facts;
use super::graph::{Rule, Subschema};
use super::kinds::{Kind, Kinds};
use super::logic::{Choice, Conditional};
use super::objects::Properties;
use super::problem::{Attempts, Problem, Proof, Remedy};
use super::prover::{Prover, wrong_type};

/// Parsing or printing JSON takes about so many times as long as going through its text.
const JSON_COST: usize = 4;

/// `enum` or `const`.
#[derive(Debug, PartialEq)]
pub(super) struct Listed {
    pub(super) keyword: &'static str,
    /// The values as JSON, in which equal values have equal texts.
    pub(super) texts: BTreeSet<String>,
    pub(super) kinds: Kinds,
}

impl Listed {
    pub(super) fn new(keyword: &'static str, values: &[Value]) -> Self {
        Self {
            keyword,
            texts: values
                .iter()
                .map(|value| canonical(value).to_string())
                .collect(),
            kinds: values
                .iter()
                .map(Kinds::equal_to)
                .fold(Kinds::NONE, Kinds::union),
        }
    }
}

/// The maps of `Value` are sorted by key, so only numbers have several spellings.
fn canonical(value: &Value) -> Value {
    match value {
        Value::Number(number) => Value::Number(canonical_number(number)),
        Value::Array(items) => items.iter().map(canonical).collect(),
        Value::Object(members) => members
            .iter()
            .map(|(name, member)| (name, canonical(member)))
            .collect(),
        _ => value.clone(),
    }
}

/// Turns 1.0 into 1, since JSON Schema calls them equal.
pub(super) fn canonical_number(number: &Number) -> Number {
    let whole = number
        .as_f64()
        .filter(|float| number.is_f64() && float.fract() == 0.0);
    whole
        .and_then(|float| Number::from_i128(float as i128))
        .unwrap_or_else(|| number.clone())
}

/// Unlike a failed proof, `Invalid` is certain, so that `not` and `oneOf` can build on it.
pub(super) enum Validity {
    Valid,
    Invalid(Problem),
    Unknown,
}

impl Validity {
    fn invalid(reason: &str) -> Self {
        Self::Invalid(Problem::new(reason, Remedy::Relax))
    }

    fn under(keyword: &str, is_valid: Option<bool>) -> Self {
        match is_valid {
            Some(true) => Self::Valid,
            Some(false) => Self::Invalid(Problem::unproven(keyword)),
            None => Self::Unknown,
        }
    }

    fn is_valid(&self) -> Option<bool> {
        match self {
            Self::Valid => Some(true),
            Self::Invalid(_) => Some(false),
            Self::Unknown => None,
        }
    }

    fn within(self, member: &str) -> Self {
        match self {
            Self::Invalid(problem) => Self::Invalid(problem.within(member)),
            other => other,
        }
    }

    /// Valid if all are, and invalid as soon as one is.
    fn all(checks: impl Iterator<Item = Proof<Self>>) -> Proof<Self> {
        let mut validity = Self::Valid;
        for check in checks {
            match check? {
                Self::Valid => {}
                Self::Unknown => validity = Self::Unknown,
                invalid @ Self::Invalid(_) => return Ok(invalid),
            }
        }
        Ok(validity)
    }
}

impl<'a> Facts<'a> {
    /// JSON texts that include all of the values, if these can be listed.
    fn candidates(&self) -> Option<Box<dyn Iterator<Item = &'a str> + 'a>> {
        if self
            .kinds
            .without(Kinds::of(&[Kind::Boolean, Kind::Null]))
            .is_empty()
        {
            let constants: [&'a str; 3] = ["false", "true", "null"];
            return Some(Box::new(constants.into_iter()));
        }
        let lists = self.rules().filter_map(|(_, rule)| match rule {
            Rule::Listed(listed) => Some(&listed.texts),
            _ => None,
        });
        let shortest = lists.min_by_key(|texts| texts.len())?;
        Some(Box::new(shortest.iter().map(String::as_str)))
    }
}

impl<'a> Prover<'a> {
    /// Tries a rule on each value that the writer lists. So an `enum` can grow, or give way to any schema that takes its values.
    pub(super) fn check_listed(
        &mut self,
        reader: Subschema<'a>,
        rule: &'a Rule,
        writer: &Facts<'a>,
    ) -> Proof<Validity> {
        let Some(candidates) = writer.candidates() else {
            return Ok(Validity::Unknown);
        };
        Validity::all(candidates.map(|text| {
            let value = self.parse_listed(text)?;
            let validity = self.check_rule(reader, rule, &value)?;
            if matches!(validity, Validity::Valid) {
                return Ok(validity);
            }
            // A listed value does not count if the writer's other keywords refuse it.
            Ok(match self.is_described_by(writer, &value)? {
                Some(true) => validity,
                Some(false) => Validity::Valid,
                None => Validity::Unknown,
            })
        }))
    }

    /// Whether the values are listed, and the other facts refuse each of them.
    pub(super) fn lists_no_possible_value(&mut self, facts: &Facts<'a>) -> Proof<bool> {
        let Some(candidates) = facts.candidates() else {
            return Ok(false);
        };
        for text in candidates {
            let value = self.parse_listed(text)?;
            if self.is_described_by(facts, &value)? != Some(false) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn parse_listed(&mut self, text: &str) -> Proof<Value> {
        self.spend_on_bytes(JSON_COST * text.len())?;
        crate::json::read_value(text).map_err(|_| Problem::unproven("enum"))
    }

    fn is_described_by(&mut self, facts: &Facts<'a>, value: &Value) -> Proof<Option<bool>> {
        if !facts.kinds.overlaps(Kinds::equal_to(value)) {
            return Ok(Some(false));
        }
        self.spend(facts.cost())?;
        // The parts of an `allOf` are among the facts themselves. Choices come last, since they cost most.
        let plain = facts
            .rules()
            .filter(|(_, rule)| !matches!(rule, Rule::AllOf(_) | Rule::Choice(_)));
        let choices = facts
            .rules()
            .filter(|(_, rule)| matches!(rule, Rule::Choice(_)));
        let checks = plain
            .chain(choices)
            .map(|(owner, rule)| self.check_rule(owner, rule, value));
        Ok(Validity::all(checks)?.is_valid())
    }

    fn check(&mut self, schema: Subschema<'a>, value: &Value) -> Proof<Validity> {
        self.nested(|prover| {
            Validity::all(
                schema
                    .rules()
                    .iter()
                    .map(|rule| prover.check_rule(schema, rule, value)),
            )
        })
    }

    fn check_rule(
        &mut self,
        owner: Subschema<'a>,
        rule: &'a Rule,
        value: &Value,
    ) -> Proof<Validity> {
        let kinds = Kinds::equal_to(value);
        if !kinds.overlaps(rule.scope()) {
            return Ok(Validity::Valid);
        }
        match (rule, value) {
            (Rule::Type(allowed), _) if !kinds.overlaps(*allowed) => {
                Ok(Validity::Invalid(wrong_type(kinds)))
            }
            (Rule::Listed(listed), _) => self.check_membership(listed, value),
            (Rule::Bound(bound), _) => self.check_bound(bound, value),
            (Rule::MultipleOf(divisor), Value::Number(number)) => Ok(Validity::under(
                "multipleOf",
                bounds::is_multiple(number, divisor),
            )),
            (Rule::Pattern(pattern), Value::String(text)) => {
                Ok(Validity::under("pattern", self.is_match(pattern, text)?))
            }
            (Rule::Items(items), Value::Array(array)) => self.check_items(owner, items, array),
            (Rule::Properties(properties), Value::Object(object)) => {
                self.check_properties(owner, properties, object)
            }
            (Rule::Required(names), Value::Object(object)) => self.check_required(names, object),
            (Rule::AllOf(parts), _) => {
                Validity::all(parts.iter().map(|id| self.check(owner.child(*id), value)))
            }
            (Rule::Choice(choice), _) => self.check_choice(owner, choice, value),
            (Rule::Not(id), _) => {
                let is_forbidden = self.check(owner.child(*id), value)?.is_valid();
                Ok(Validity::under(
                    "not",
                    is_forbidden.map(|is_forbidden| !is_forbidden),
                ))
            }
            (Rule::Conditional(conditional), _) => {
                self.check_conditional(owner, conditional, value)
            }
            _ => Ok(Validity::Unknown),
        }
    }

    /// `value` comes from a [`Listed`], so it is canonical already.
    fn check_membership(&mut self, listed: &Listed, value: &Value) -> Proof<Validity> {
        let text = value.to_string();
        self.spend_on_bytes(JSON_COST * text.len())?;
        if listed.texts.contains(&text) {
            return Ok(Validity::Valid);
        }
        let reason = format!("{text:.100} is not in the `{}`", listed.keyword);
        Ok(Validity::invalid(&reason))
    }

    fn check_bound(&mut self, bound: &Bound, value: &Value) -> Proof<Validity> {
        self.spend_on_bytes(value.as_str().map_or(0, str::len))?;
        Ok(match bounds::size(value) {
            Some(size) if !bound.admits(&size) => {
                let reason = format!("{size} violates `{}: {}`", bound.keyword(), bound.limit);
                Validity::invalid(&reason)
            }
            _ => Validity::Valid,
        })
    }

    fn check_items(
        &mut self,
        owner: Subschema<'a>,
        items: &Items,
        array: &[Value],
    ) -> Proof<Validity> {
        Validity::all(array.iter().enumerate().map_while(|(position, item)| {
            let checked = self.check(owner.child(items.at(position)?), item);
            Some(checked.map(|validity| validity.within(&position.to_string())))
        }))
    }

    fn check_properties(
        &mut self,
        owner: Subschema<'a>,
        properties: &'a Properties,
        object: &Map<String, Value>,
    ) -> Proof<Validity> {
        Validity::all(object.iter().map(|(name, member)| {
            let schemas = self.applicable(owner, properties, name)?;
            let checks = schemas
                .certain
                .iter()
                .map(|schema| self.check(*schema, member));
            let validity = Validity::all(checks)?;
            Ok(match validity {
                Validity::Valid if schemas.is_incomplete => Validity::Unknown,
                validity => validity.within(name),
            })
        }))
    }

    fn check_required(
        &mut self,
        names: &BTreeSet<String>,
        object: &Map<String, Value>,
    ) -> Proof<Validity> {
        for name in names {
            self.spend_on_bytes(name.len())?;
            if !object.contains_key(name) {
                return Ok(Validity::invalid("this property is required").within(name));
            }
        }
        Ok(Validity::Valid)
    }

    fn check_choice(
        &mut self,
        owner: Subschema<'a>,
        choice: &Choice,
        value: &Value,
    ) -> Proof<Validity> {
        let mut attempts = Attempts::default();
        let mut has_match = false;
        let mut has_unknown = false;
        for id in &choice.options {
            match self.check(owner.child(*id), value)? {
                Validity::Valid if !choice.is_exclusive => return Ok(Validity::Valid),
                Validity::Valid if has_match => {
                    let problem =
                        Problem::new("several options of `oneOf` match", Remedy::UseAnyOf);
                    return Ok(Validity::Invalid(problem));
                }
                Validity::Valid => has_match = true,
                Validity::Unknown => has_unknown = true,
                Validity::Invalid(problem) => attempts.add(problem),
            }
        }
        Ok(if has_unknown {
            Validity::Unknown
        } else if has_match {
            Validity::Valid
        } else {
            Validity::Invalid(attempts.into_problem())
        })
    }

    fn check_conditional(
        &mut self,
        owner: Subschema<'a>,
        conditional: &Conditional,
        value: &Value,
    ) -> Proof<Validity> {
        match self.check(owner.child(conditional.condition), value)? {
            Validity::Valid => self.check(owner.child(conditional.then), value),
            Validity::Invalid(_) => self.check(owner.child(conditional.otherwise), value),
            Validity::Unknown => Ok(Validity::Unknown),
        }
    }
}
