//! A rule that the writer has too needs no other proof. Its subschemas must be the same as well, wherever references lead.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::mem::discriminant;

use super::facts::Facts;
use super::graph::{NodeId, NodeKey, Rule, Subschema};
use super::problem::Proof;
use super::prover::Prover;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    left: NodeKey,
    right: NodeKey,
}

impl Pair {
    fn of(left: Subschema<'_>, right: Subschema<'_>) -> Self {
        Self {
            left: left.key,
            right: right.key,
        }
    }
}

impl<'a> Prover<'a> {
    pub(super) fn is_unchanged(
        &mut self,
        reader: Subschema<'a>,
        rule: &Rule,
        writer: &Facts<'a>,
    ) -> Proof<bool> {
        for (owner, promise) in writer.rules() {
            if !self.are_same_rules(reader, rule, owner, promise)? {
                continue;
            }
            if !matches!(rule, Rule::Unevaluated(_)) || self.evaluate_alike(reader, owner)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether two nodes leave the same members unevaluated. Rules that evaluate none may differ.
    fn evaluate_alike(&mut self, left: Subschema<'a>, right: Subschema<'a>) -> Proof<bool> {
        let may_evaluate = |rule: &&Rule| {
            rule.evaluates_indirectly() || matches!(rule, Rule::Items(_) | Rule::Properties(_))
        };
        let left_rules = Vec::from_iter(left.rules().iter().filter(may_evaluate));
        let right_rules = Vec::from_iter(right.rules().iter().filter(may_evaluate));
        for (left_rule, right_rule) in left_rules.iter().zip(&right_rules) {
            if !self.are_same_rules(left, left_rule, right, right_rule)? {
                return Ok(false);
            }
        }
        Ok(left_rules.len() == right_rules.len())
    }

    fn are_same_rules(
        &mut self,
        left: Subschema<'a>,
        left_rule: &Rule,
        right: Subschema<'a>,
        right_rule: &Rule,
    ) -> Proof<bool> {
        if !self.are_alike(left_rule, right_rule)? {
            return Ok(false);
        }
        for (left_id, right_id) in subschemas(left_rule)
            .into_iter()
            .zip(subschemas(right_rule))
        {
            if !self.are_same(left.child(left_id), right.child(right_id))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Walks both graphs side by side. It does not recurse, so unchanged parts can be of any depth.
    pub(super) fn are_same(&mut self, left: Subschema<'a>, right: Subschema<'a>) -> Proof<bool> {
        // Each pair that has been reached, with the pair that has led to it.
        let mut parents: HashMap<Pair, Option<Pair>> =
            HashMap::from([(Pair::of(left, right), None)]);
        let mut pending = vec![(left, right)];
        while let Some((left, right)) = pending.pop() {
            let pair = Pair::of(left, right);
            self.spend(1)?;
            let known = self.sameness.get(&pair).copied();
            if known == Some(true) {
                continue;
            }
            if known == Some(false) || !self.have_alike_rules(left, right)? {
                // The prover descends along this path next, and would find the difference again at each level.
                let path = std::iter::successors(Some(pair), |pair| parents[pair]);
                self.sameness.extend(path.map(|pair| (pair, false)));
                return Ok(false);
            }
            let left_ids = left.rules().iter().flat_map(subschemas);
            let right_ids = right.rules().iter().flat_map(subschemas);
            for (left_id, right_id) in left_ids.zip(right_ids) {
                self.spend(1)?;
                let (left, right) = (left.child(left_id), right.child(right_id));
                if let Entry::Vacant(parent) = parents.entry(Pair::of(left, right)) {
                    parent.insert(Some(pair));
                    pending.push((left, right));
                }
            }
        }
        self.sameness
            .extend(parents.into_keys().map(|pair| (pair, true)));
        Ok(true)
    }

    fn have_alike_rules(&mut self, left: Subschema<'a>, right: Subschema<'a>) -> Proof<bool> {
        for (left_rule, right_rule) in left.rules().iter().zip(right.rules()) {
            if !self.are_alike(left_rule, right_rule)? {
                return Ok(false);
            }
        }
        Ok(left.rules().len() == right.rules().len())
    }

    /// Whether two rules differ in nothing but the content of their subschemas.
    fn are_alike(&mut self, left: &Rule, right: &Rule) -> Proof<bool> {
        if discriminant(left) != discriminant(right) {
            return Ok(false);
        }
        self.spend_on_bytes(right.bytes())?;
        Ok(match (left, right) {
            (Rule::Listed(left), Rule::Listed(right)) => left.texts == right.texts,
            (Rule::Items(left), Rule::Items(right)) => {
                left.prefix.len() == right.prefix.len()
                    && left.rest.is_some() == right.rest.is_some()
            }
            (Rule::Contains(left), Rule::Contains(right)) => {
                left.least == right.least && left.most == right.most
            }
            (Rule::Properties(left), Rule::Properties(right)) => {
                left.named.keys().eq(right.named.keys())
                    && left.patterned.keys().eq(right.patterned.keys())
                    && left.rest.is_some() == right.rest.is_some()
            }
            (Rule::Dependencies(left), Rule::Dependencies(right)) => {
                left.len() == right.len()
                    && left
                        .iter()
                        .zip(right)
                        .all(|(left, right)| left.trigger == right.trigger)
            }
            (Rule::AllOf(left), Rule::AllOf(right)) => left.len() == right.len(),
            (Rule::Choice(left), Rule::Choice(right)) => {
                left.is_exclusive == right.is_exclusive && left.options.len() == right.options.len()
            }
            (Rule::Unevaluated(left), Rule::Unevaluated(right)) => {
                left.scope == right.scope && left.sees_contains == right.sees_contains
            }
            (Rule::PropertyNames(_) | Rule::Not(_) | Rule::Conditional(_), _) => true,
            // Its meaning can change with any other part of the schema.
            (Rule::Unmodelled { .. }, _) => false,
            _ => left == right,
        })
    }
}

/// Rules that are alike give their subschemas in the same order.
fn subschemas(rule: &Rule) -> Vec<NodeId> {
    match rule {
        Rule::Items(items) => items.prefix.iter().copied().chain(items.rest).collect(),
        Rule::Contains(contains) => vec![contains.schema],
        Rule::Properties(properties) => {
            let declared = properties
                .named
                .values()
                .chain(properties.patterned.values());
            declared.copied().chain(properties.rest).collect()
        }
        Rule::PropertyNames(id) | Rule::Not(id) => vec![*id],
        Rule::Dependencies(all) => all.iter().map(|one| one.schema).collect(),
        Rule::AllOf(parts) => parts.clone(),
        Rule::Choice(choice) => choice.options.clone(),
        Rule::Conditional(parts) => vec![parts.condition, parts.then, parts.otherwise],
        Rule::Unevaluated(unevaluated) => vec![unevaluated.schema],
        Rule::Type(_)
        | Rule::Listed(_)
        | Rule::Bound(_)
        | Rule::MultipleOf(_)
        | Rule::Pattern(_)
        | Rule::UniqueItems
        | Rule::Required(_)
        | Rule::Unmodelled { .. } => Vec::new(),
    }
}
