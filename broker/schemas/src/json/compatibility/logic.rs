//! The reader's keywords that combine schemas for one value: `allOf`, `anyOf`, `oneOf`, `not` and `if`.

use super::facts::Facts;
use super::graph::{NodeId, Rule, Subschema};
use super::kinds::Kinds;
use super::problem::{Attempts, Problem, Proof, Remedy};
use super::prover::Prover;

/// `anyOf`, or if it is exclusive, `oneOf`.
#[derive(Debug, PartialEq)]
pub(super) struct Choice {
    pub(super) options: Vec<NodeId>,
    pub(super) is_exclusive: bool,
}

/// `if`, `then` and `else`. A missing branch is a node without rules.
#[derive(Debug, PartialEq)]
pub(super) struct Conditional {
    pub(super) condition: NodeId,
    pub(super) then: NodeId,
    pub(super) otherwise: NodeId,
}

impl<'a> Prover<'a> {
    /// Each part is a demand of its own, so parts can be reordered, widened and dropped.
    pub(super) fn prove_all(
        &mut self,
        reader: Subschema<'a>,
        parts: &[NodeId],
        writer: &Facts<'a>,
    ) -> Proof {
        for id in parts {
            self.covers(reader.child(*id), writer)?;
        }
        Ok(())
    }

    /// Each kind of value may go to another option, so a list of types can become a choice.
    pub(super) fn prove_choice(
        &mut self,
        reader: Subschema<'a>,
        choice: &Choice,
        writer: &Facts<'a>,
    ) -> Proof {
        self.spend_on_bytes(choice.options.len())?;
        let options = Vec::from_iter(choice.options.iter().map(|id| reader.child(*id)));
        for kind in writer.kinds.iter() {
            let writer = &writer.only(Kinds::of(&[kind]));
            let chosen = self.covering_option(&options, writer)?;
            if choice.is_exclusive {
                self.prove_only_match(chosen, &options, writer)?;
            }
        }
        Ok(())
    }

    /// Finds an option that accepts all the values. One is enough, so options can be added and reordered.
    fn covering_option(
        &mut self,
        options: &[Subschema<'a>],
        writer: &Facts<'a>,
    ) -> Proof<Subschema<'a>> {
        // An option with another type or tag is quickly ruled out, and its problem would mislead. It is reported only if there
        // is no other.
        let mut attempts = Attempts::default();
        let mut has_tried = false;
        for (position, option) in options.iter().enumerate() {
            let is_last_resort = !has_tried && position + 1 == options.len();
            if !is_last_resort && self.contradicts(*option, writer)? {
                continue;
            }
            has_tried = true;
            match self.covers(*option, writer) {
                Ok(()) => return Ok(*option),
                Err(problem) => attempts.add(problem),
            }
        }
        Err(attempts.into_problem())
    }

    /// `oneOf` refuses a value that matches two options, so adding or widening an option can refuse old documents.
    fn prove_only_match(
        &mut self,
        chosen: Subschema<'a>,
        options: &[Subschema<'a>],
        writer: &Facts<'a>,
    ) -> Proof {
        for rival in options {
            if rival.key != chosen.key && !self.refuses_all(*rival, writer)? {
                let is_object = writer.kinds == Kinds::OBJECTS;
                let remedy = if is_object {
                    Remedy::RequireTag
                } else {
                    Remedy::UseAnyOf
                };
                return Err(Problem::new("several options of `oneOf` may match", remedy));
            }
        }
        Ok(())
    }

    /// `not` turns the direction around: its schema may be narrowed, since it then forbids less.
    pub(super) fn prove_not(&mut self, forbidden: Subschema<'a>, writer: &Facts<'a>) -> Proof {
        if self.refuses_all(forbidden, writer)? {
            return Ok(());
        }
        Err(Problem::unproven("not"))
    }

    /// Each branch must accept the values that take it, if there are any. Where the writer has the same condition, they have
    /// taken the same branch there, so the branches can be widened.
    pub(super) fn prove_conditional(
        &mut self,
        reader: Subschema<'a>,
        conditional: &Conditional,
        writer: &Facts<'a>,
    ) -> Proof {
        let condition = reader.child(conditional.condition);
        let mut if_met = vec![condition];
        let mut if_unmet = Vec::new();
        for (owner, rule) in writer.rules() {
            if let Rule::Conditional(promise) = rule
                && self.are_same(condition, owner.child(promise.condition))?
            {
                if_met.push(owner.child(promise.then));
                if_unmet.push(owner.child(promise.otherwise));
            }
        }
        if !self.refuses_all(condition, writer)? {
            let met = self.narrow(writer.clone(), &if_met)?;
            self.covers(reader.child(conditional.then), &met)?;
        }
        if self.covers(condition, writer).is_ok() {
            return Ok(());
        }
        let mut unmet = self.narrow(writer.clone(), &if_unmet)?;
        unmet.invalid_under.push(condition);
        self.covers(reader.child(conditional.otherwise), &unmet)
    }
}
