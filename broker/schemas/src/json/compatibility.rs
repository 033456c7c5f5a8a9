//! Whether a reader's schema accepts every document that a writer's schema accepts.
//!
//! The general question takes exponential time, so the prover looks for a proof by a fixed set of rules, and refuses a change
//! for which it finds none. Each rule keeps one invariant: **the prover may forget what the writer promises, but never what
//! the reader demands.**
//!
//! `build` translates each draft into the one notation of `graph`. `prover` takes the reader's rules one at a time, and hands
//! each to the module of its family: `bounds`, `objects`, `arrays` or `logic`. These prove it from the `facts` that are known
//! of the writer's values. Two proofs work for all families: the rule is `unchanged`, or the writer lists its `values`, and
//! each satisfies the rule.

mod arrays;
mod bounds;
mod build;
mod facts;
mod graph;
mod kinds;
mod logic;
mod objects;
mod overlap;
mod patterns;
mod problem;
mod prover;
#[cfg(test)]
mod tests;
mod unchanged;
mod values;

use self::build::Dialect;
use self::graph::{Reading, Side};
use self::prover::Prover;
use super::documents::Documents;
use crate::{Findings, Invalid};

/// A schema, prepared for comparisons. A change is compatible only if it is so in each [`Dialect`].
#[derive(Debug)]
pub(super) struct Graph {
    own: Reading,
    /// `None` if Python's reading is the same, as it is for most schemas.
    python: Option<Reading>,
}

impl Graph {
    pub(super) fn build(documents: &Documents<'_>) -> Result<Self, Invalid> {
        let own = build::read(documents, Dialect::Own)?;
        let python = build::read(documents, Dialect::Python)?;
        Ok(Self {
            python: (python != own).then_some(python),
            own,
        })
    }

    /// Reports the first problem, if this schema may refuse a document that `writer` accepts.
    pub(super) fn can_read(&self, writer: &Self, found: &mut Findings) {
        let is_compatible = compare(&self.own, &writer.own, found);
        if is_compatible && (self.python.is_some() || writer.python.is_some()) {
            compare(self.python_reading(), writer.python_reading(), found);
        }
    }

    fn python_reading(&self) -> &Reading {
        self.python.as_ref().unwrap_or(&self.own)
    }
}

/// Returns whether it has found no problem.
fn compare(reader: &Reading, writer: &Reading, found: &mut Findings) -> bool {
    // This takes no steps, so even a schema that is too complex to compare can get new annotations.
    if reader == writer {
        return true;
    }
    let mut prover = Prover::default();
    let result = prover.covers_member(reader.root(Side::Reader), &[writer.root(Side::Writer)]);
    found.steps += prover.steps();
    if let Err(problem) = &result {
        problem.report(found);
    }
    result.is_ok()
}
