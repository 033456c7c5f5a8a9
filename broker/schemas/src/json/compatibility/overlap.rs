//! Proofs that a schema accepts none of the writer's values, which `oneOf`, `not` and `if` need. `false` means "not shown".

use super::bounds::Measure;
use super::facts::{Facts, OpenChoice};
use super::graph::{Rule, Subschema};
use super::kinds::Kinds;
use super::problem::Proof;
use super::prover::Prover;

/// How many levels of properties and choices are searched for a contradiction. It ends the search in recursive schemas.
const SEARCH_LEVELS: usize = 4;

impl<'a> Prover<'a> {
    pub(super) fn refuses_all(&mut self, schema: Subschema<'a>, writer: &Facts<'a>) -> Proof<bool> {
        if self.contradicts(schema, writer)? {
            return Ok(true);
        }
        // A value that `schema` accepts is none of the writer's if it matches something that the writer rules out.
        let mut both = self.narrow(writer.without_choices(), &[schema])?;
        // They are taken out so that the proof for one cannot come back to it.
        for ruled_out in std::mem::take(&mut both.invalid_under) {
            if self.covers(ruled_out, &both).is_ok() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether types, bounds, listed values or required properties show it.
    pub(super) fn contradicts(&mut self, schema: Subschema<'a>, writer: &Facts<'a>) -> Proof<bool> {
        // If the proof fails, the prover splits the writer by its choices, and comes back with each case.
        let both = self.narrow(writer.without_choices(), &[schema])?;
        self.is_impossible(&both, SEARCH_LEVELS)
    }

    fn is_impossible(&mut self, facts: &Facts<'a>, levels: usize) -> Proof<bool> {
        let mut kinds = facts.kinds;
        for measure in Measure::ALL {
            if kinds.overlaps(measure.scope()) && facts.has_empty_range(measure) {
                kinds = kinds.without(measure.scope());
            }
        }
        if kinds.is_empty() || self.lists_no_possible_value(facts)? {
            return Ok(true);
        }
        let Some(levels) = levels.checked_sub(1) else {
            return Ok(false);
        };
        if kinds == Kinds::OBJECTS && self.requires_impossible_property(facts, levels)? {
            return Ok(true);
        }
        for open in &facts.open_choices {
            if self.has_no_possible_option(facts, *open, levels)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// This is how a tag tells objects apart. It must be required, since an object without it matches every option.
    fn requires_impossible_property(&mut self, facts: &Facts<'a>, levels: usize) -> Proof<bool> {
        // A property that lists its values is likely the tag. The others wait, since they can be whole trees.
        let mut others = Vec::new();
        for name in facts.required().flatten() {
            let schemas = self.promised_for(facts, name)?;
            let is_listed = schemas
                .iter()
                .flat_map(|schema| schema.rules())
                .any(|rule| matches!(rule, Rule::Listed(_)));
            if !is_listed {
                others.push(schemas);
            } else if self.share_no_value(&schemas, levels)? {
                return Ok(true);
            }
        }
        for schemas in &others {
            // Options often share large parts, which cannot tell them apart.
            if let [left, right] = schemas.as_slice()
                && self.are_same(*left, *right)?
            {
                continue;
            }
            if self.share_no_value(schemas, levels)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn share_no_value(&mut self, schemas: &[Subschema<'a>], levels: usize) -> Proof<bool> {
        let values = self.narrow(Facts::any(Kinds::ALL), schemas)?;
        self.is_impossible(&values, levels)
    }

    fn has_no_possible_option(
        &mut self,
        facts: &Facts<'a>,
        open: OpenChoice<'a>,
        levels: usize,
    ) -> Proof<bool> {
        for option in open.options() {
            let case = self.case(facts, open, option)?;
            if !self.is_impossible(&case, levels)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
