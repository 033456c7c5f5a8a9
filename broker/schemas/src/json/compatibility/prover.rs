//! The search for a proof: its order, its treatment of recursive schemas, and its limits.

use std::collections::HashMap;

use super::facts::{Facts, OpenChoice};
use super::graph::{NodeKey, Rule, Subschema};
use super::kinds::{Kind, Kinds};
use super::patterns::CompiledPatterns;
use super::problem::{Attempts, Problem, Proof, Remedy};
use super::unchanged::Pair;
use super::values::Validity;
use super::{arrays, bounds};
use crate::Findings;

/// So many levels fit into a stack of 2 MiB in a debug build. Following a `$ref` of the reader is a level, too.
const NESTING_MAX: usize = 100;
/// Going through so much text counts as a step.
const BYTES_PER_STEP: usize = 64;
/// The price of remembering a result, by which the budget also bounds memory.
const STEPS_PER_CLAIM: usize = 4;
/// More steps than the budget has, and few enough to add to without an overflow.
const STEPS_EXHAUSTED: usize = 1 << 30;

/// That `reader` accepts each value that all of `writers` accept.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Claim {
    reader: NodeKey,
    writers: Vec<NodeKey>,
}

/// The state of one comparison. Once its budget is spent, every step fails, and the schemas count as incompatible.
#[derive(Default)]
pub(super) struct Prover<'a> {
    budget: Findings,
    depth: usize,
    /// A claim that is still being proven counts as true.
    results: HashMap<Claim, Proof>,
    /// The true claims, in the order in which they were made. Each may rest on earlier ones, and falls with them.
    trail: Vec<Claim>,
    /// Whether two nodes are the same, with all that they reach.
    pub(super) sameness: HashMap<Pair, bool>,
    pub(super) patterns: CompiledPatterns<'a>,
}

impl<'a> Prover<'a> {
    pub(super) fn steps(&self) -> usize {
        self.budget.steps
    }

    pub(super) fn spend(&mut self, steps: usize) -> Proof {
        self.budget.steps = (self.budget.steps + steps).min(STEPS_EXHAUSTED);
        // `Findings::step` knows the limit, but counts a step of its own.
        let is_within_budget = self.budget.step();
        self.budget.steps -= 1;
        if is_within_budget {
            return Ok(());
        }
        Err(Problem::new("the comparison ends here", Remedy::Simplify))
    }

    pub(super) fn spend_on_bytes(&mut self, bytes: usize) -> Proof {
        self.spend(1 + bytes / BYTES_PER_STEP)
    }

    /// Every recursion without a limit of its own passes through here. Going too deep spends the whole budget.
    pub(super) fn nested<T>(&mut self, work: impl FnOnce(&mut Self) -> Proof<T>) -> Proof<T> {
        let is_too_deep = self.depth == NESTING_MAX;
        self.spend(if is_too_deep { STEPS_EXHAUSTED } else { 1 })?;
        self.depth += 1;
        let result = work(self);
        self.depth -= 1;
        result
    }

    /// Proves that `reader` accepts each value that all of `writers` accept, for a property, an item or the whole document.
    ///
    /// A recursive schema leads back to a claim that is being proven, which is then assumed. That is induction on the depth of
    /// the document, so it is valid only because each call is about a member of the caller's value.
    pub(super) fn covers_member(
        &mut self,
        reader: Subschema<'a>,
        writers: &[Subschema<'a>],
    ) -> Proof {
        self.spend(STEPS_PER_CLAIM + writers.len())?;
        let claim = Claim {
            reader: reader.key,
            writers: writers.iter().map(|writer| writer.key).collect(),
        };
        if let Some(known) = self.results.get(&claim) {
            return known.clone();
        }
        let writer = self.narrow(Facts::any(Kinds::ALL), writers)?;
        let earlier_claims = self.trail.len();
        self.results.insert(claim.clone(), Ok(()));
        self.trail.push(claim.clone());
        let result = self.covers(reader, &writer);
        if let Err(problem) = &result {
            self.retract(earlier_claims);
            self.spend_on_bytes(problem.bytes())?;
            self.results.insert(claim, result.clone());
        }
        result
    }

    fn retract(&mut self, claims_kept: usize) {
        for claim in self.trail.drain(claims_kept..) {
            self.results.remove(&claim);
        }
    }

    /// Proves that `reader` accepts all of the writer's values.
    pub(super) fn covers(&mut self, reader: Subschema<'a>, writer: &Facts<'a>) -> Proof {
        self.spend(1)?;
        for rule in reader.rules() {
            self.prove(reader, rule, writer)?;
        }
        Ok(())
    }

    /// Proves one rule of `reader`: for all of the writer's values at once, or else for each option of one of its choices.
    fn prove(&mut self, reader: Subschema<'a>, rule: &'a Rule, writer: &Facts<'a>) -> Proof {
        if !writer.kinds.overlaps(rule.scope()) {
            return Ok(());
        }
        self.spend(writer.cost())?;
        self.nested(|prover| {
            let writer = &writer.only(rule.scope());
            let result = prover.prove_at_once(reader, rule, writer);
            // The parts of an `allOf` have each been tried by cases already.
            if result.is_ok() || writer.open_choices.is_empty() || matches!(rule, Rule::AllOf(_)) {
                return result;
            }
            let mut attempts = Attempts::default();
            for open in &writer.open_choices {
                prover.spend(1)?;
                match prover.prove_by_cases(reader, rule, writer, *open) {
                    Ok(()) => return Ok(()),
                    Err(problem) => attempts.add(problem),
                }
            }
            Err(attempts.into_problem())
        })
    }

    /// Each value matches some option, so what holds for each option holds for all values.
    fn prove_by_cases(
        &mut self,
        reader: Subschema<'a>,
        rule: &'a Rule,
        writer: &Facts<'a>,
        open: OpenChoice<'a>,
    ) -> Proof {
        for option in open.options() {
            let case = self.case(writer, open, option)?;
            self.prove(reader, rule, &case)?;
        }
        Ok(())
    }

    fn prove_at_once(
        &mut self,
        reader: Subschema<'a>,
        rule: &'a Rule,
        writer: &Facts<'a>,
    ) -> Proof {
        if self.is_unchanged(reader, rule, writer)? {
            return Ok(());
        }
        match self.check_listed(reader, rule, writer)? {
            Validity::Valid => Ok(()),
            Validity::Invalid(problem) => Err(problem),
            Validity::Unknown => self.prove_by_family(reader, rule, writer),
        }
    }

    fn prove_by_family(
        &mut self,
        reader: Subschema<'a>,
        rule: &'a Rule,
        writer: &Facts<'a>,
    ) -> Proof {
        match rule {
            // Only kinds that the type refuses are left.
            Rule::Type(_) => Err(wrong_type(writer.kinds)),
            Rule::Bound(bound) => bound.prove(writer),
            Rule::MultipleOf(divisor) => bounds::prove_multiple(divisor, writer),
            Rule::Items(items) => self.prove_items(reader, items, writer),
            Rule::Contains(contains) => self.prove_contains(reader, contains, writer),
            Rule::UniqueItems => arrays::prove_unique(writer),
            Rule::Properties(properties) => self.prove_properties(reader, properties, writer),
            Rule::PropertyNames(id) => self.prove_names(reader.child(*id), writer),
            Rule::Required(names) => self.prove_required(names, writer),
            Rule::Dependencies(all) => self.prove_dependencies(reader, all, writer),
            Rule::AllOf(parts) => self.prove_all(reader, parts, writer),
            Rule::Choice(choice) => self.prove_choice(reader, choice, writer),
            Rule::Not(id) => self.prove_not(reader.child(*id), writer),
            Rule::Conditional(conditional) => self.prove_conditional(reader, conditional, writer),
            // The rest have no proof but the two general ones.
            Rule::Listed(listed) => Err(Problem::unproven(listed.keyword)),
            Rule::Pattern(_) => Err(Problem::unproven("pattern")),
            Rule::Unevaluated(unevaluated) => Err(Problem::unproven(unevaluated.keyword)),
            Rule::Unmodelled { keyword, .. } => Err(unmodelled(keyword)),
        }
    }
}

/// The writer allows values of these kinds, and the reader does not.
pub(super) fn wrong_type(kinds: Kinds) -> Problem {
    let name = kinds.iter().next().map_or("", Kind::name);
    Problem::new(
        &format!("only the writer allows the type {name}"),
        Remedy::Relax,
    )
}

fn unmodelled(keyword: &str) -> Problem {
    if matches!(keyword, "$dynamicRef" | "$recursiveRef") {
        return Problem::new("dynamic references cannot be compared", Remedy::UseRef);
    }
    let reason = format!("the reader's `{keyword}` cannot be compared");
    Problem::new(&reason, Remedy::Simplify)
}
