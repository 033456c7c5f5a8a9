//! The items of arrays: `prefixItems`, `items`, `contains` and `uniqueItems`.

use super::facts::Facts;
use super::graph::{NodeId, Rule, Subschema};
use super::problem::{Problem, Proof};
use super::prover::Prover;

#[derive(Debug, PartialEq)]
pub(super) struct Items {
    /// The schemas of the first items, by position.
    pub(super) prefix: Vec<NodeId>,
    /// The schema of all later items.
    pub(super) rest: Option<NodeId>,
}

impl Items {
    pub(super) fn at(&self, position: usize) -> Option<NodeId> {
        self.prefix.get(position).copied().or(self.rest)
    }
}

/// From `least` to `most` of the items are valid under `schema`.
#[derive(Debug, PartialEq)]
pub(super) struct Contains {
    pub(super) schema: NodeId,
    pub(super) least: u64,
    pub(super) most: Option<u64>,
}

impl<'a> Prover<'a> {
    /// The reader must accept the writer's items at each position that an array can reach. All positions after the longest
    /// prefix have the same schemas, so the first of them stands for the rest.
    pub(super) fn prove_items(
        &mut self,
        reader: Subschema<'a>,
        items: &Items,
        writer: &Facts<'a>,
    ) -> Proof {
        let promises = Vec::from_iter(writer.rules().filter_map(|(owner, rule)| match rule {
            Rule::Items(promise) => Some((owner, promise)),
            _ => None,
        }));
        let prefixes = promises.iter().map(|(_, promise)| promise.prefix.len());
        let longest = prefixes.fold(items.prefix.len(), usize::max);
        for position in (0..=longest).take_while(|position| writer.may_have_items(position + 1)) {
            self.spend(writer.cost())?;
            let Some(demand) = items.at(position).map(|id| reader.child(id)) else {
                break;
            };
            let written = Vec::from_iter(
                promises
                    .iter()
                    .filter_map(|(owner, promise)| Some(owner.child(promise.at(position)?))),
            );
            // Where no item can stand, the array ends.
            if written.iter().any(|schema| schema.is_false()) {
                break;
            }
            self.covers_member(demand, &written).map_err(|problem| {
                let problem = if demand.is_false() {
                    Problem::forbidden("items")
                } else {
                    problem
                };
                if position == longest {
                    problem.within("*")
                } else {
                    problem.within(&position.to_string())
                }
            })?;
        }
        Ok(())
    }

    /// A wider schema matches more items. That keeps a minimum, but can exceed a maximum, which only a narrower one keeps.
    pub(super) fn prove_contains(
        &mut self,
        reader: Subschema<'a>,
        contains: &Contains,
        writer: &Facts<'a>,
    ) -> Proof {
        let demanded = reader.child(contains.schema);
        let mut has_enough = contains.least == 0;
        let mut has_few_enough = contains.most.is_none();
        for (owner, rule) in writer.rules() {
            let Rule::Contains(promise) = rule else {
                continue;
            };
            let promised = owner.child(promise.schema);
            if !has_enough && promise.least >= contains.least {
                has_enough = self.covers_member(demanded, &[promised]).is_ok();
            }
            if !has_few_enough && promise.most.is_some() && promise.most <= contains.most {
                has_few_enough = self.covers_member(promised, &[demanded]).is_ok();
            }
        }
        if !has_enough {
            return Err(Problem::unproven("contains"));
        }
        if !has_few_enough {
            return Err(Problem::unproven("maxContains"));
        }
        Ok(())
    }
}

/// `uniqueItems` can be added only if no array has two items that could be equal.
pub(super) fn prove_unique(writer: &Facts<'_>) -> Proof {
    if writer.may_have_items(2) {
        return Err(Problem::unproven("uniqueItems"));
    }
    Ok(())
}
