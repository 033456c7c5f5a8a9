//! What is known of the writer's values at one place in a document.

use std::collections::BTreeMap;

use super::graph::{NodeKey, Rule, Subschema};
use super::kinds::Kinds;
use super::logic::Choice;
use super::problem::Proof;
use super::prover::Prover;

/// Describes a set of values. Dropping a fact makes the set larger, which can lose a proof, but cannot make a wrong one.
#[derive(Clone)]
pub(super) struct Facts<'a> {
    /// Each value is of one of these kinds.
    pub(super) kinds: Kinds,
    /// Each value is valid under all of these.
    valid_under: BTreeMap<NodeKey, Subschema<'a>>,
    /// Each value is invalid under all of these.
    pub(super) invalid_under: Vec<Subschema<'a>>,
    /// The choices in `valid_under` by which the set can still be split into cases.
    pub(super) open_choices: Vec<OpenChoice<'a>>,
}

#[derive(Clone, Copy)]
pub(super) struct OpenChoice<'a> {
    owner: Subschema<'a>,
    choice: &'a Choice,
}

impl<'a> OpenChoice<'a> {
    pub(super) fn options(self) -> impl Iterator<Item = Subschema<'a>> {
        self.choice
            .options
            .iter()
            .map(move |id| self.owner.child(*id))
    }
}

impl<'a> Facts<'a> {
    /// All values of these kinds.
    pub(super) fn any(kinds: Kinds) -> Self {
        Self {
            kinds,
            valid_under: BTreeMap::new(),
            invalid_under: Vec::new(),
            open_choices: Vec::new(),
        }
    }

    /// Those of the values that are of these kinds.
    pub(super) fn only(&self, kinds: Kinds) -> Self {
        Self {
            kinds: self.kinds.intersection(kinds),
            ..self.clone()
        }
    }

    /// The same values, no longer to be split into cases.
    pub(super) fn without_choices(&self) -> Self {
        Self {
            open_choices: Vec::new(),
            ..self.clone()
        }
    }

    /// The rules that each value satisfies, with the nodes that have them.
    pub(super) fn rules(&self) -> impl Iterator<Item = (Subschema<'a>, &'a Rule)> {
        let owners = self.valid_under.values().copied();
        owners.flat_map(|owner| owner.rules().iter().map(move |rule| (owner, rule)))
    }

    /// The steps that it takes to copy these facts, or to go through them.
    pub(super) fn cost(&self) -> usize {
        self.valid_under.len() / 4 + self.invalid_under.len() / 256
    }
}

impl<'a> Prover<'a> {
    /// Those of the values that are also valid under all of `schemas`.
    pub(super) fn narrow(
        &mut self,
        mut facts: Facts<'a>,
        schemas: &[Subschema<'a>],
    ) -> Proof<Facts<'a>> {
        self.spend(facts.cost())?;
        let mut pending = schemas.to_vec();
        while let Some(owner) = pending.pop() {
            if facts.valid_under.insert(owner.key, owner).is_some() {
                continue;
            }
            for rule in owner.rules() {
                match rule {
                    Rule::Type(kinds) => facts.kinds = facts.kinds.intersection(*kinds),
                    Rule::Listed(listed) => facts.kinds = facts.kinds.intersection(listed.kinds),
                    Rule::AllOf(parts) => {
                        self.spend(parts.len())?;
                        pending.extend(parts.iter().map(|id| owner.child(*id)));
                    }
                    Rule::Choice(choice) => facts.open_choices.push(OpenChoice { owner, choice }),
                    Rule::Not(id) => facts.invalid_under.push(owner.child(*id)),
                    _ => {}
                }
            }
        }
        self.spend(schemas.len())?;
        Ok(facts)
    }

    /// Those of the values that match one option of a choice. In a `oneOf`, they then match no other. The other open choices
    /// are dropped, since their combinations are exponentially many.
    pub(super) fn case(
        &mut self,
        facts: &Facts<'a>,
        open: OpenChoice<'a>,
        option: Subschema<'a>,
    ) -> Proof<Facts<'a>> {
        let mut case = facts.without_choices();
        if open.choice.is_exclusive {
            let others = open.options().filter(|other| other.key != option.key);
            case.invalid_under.extend(others);
        }
        self.narrow(case, &[option])
    }
}
