//! Matches a pattern that backtracks, and reads the clock meanwhile.
//!
//! The engine counts only how often it backtracks, and may scan the whole text each time. But it asks for the text before each scan,
//! so a text of our own type can end the match.

use std::cell::Cell;

use fancy_regex::{Input, Match, Regex, RegexBuilder};

use super::budget;
use super::patterns::{CACHE_BYTES_MAX, COMPILED_BYTES_MAX, Cost};

/// In the units of [`Cost::work`].
const WORK_PER_CLOCK_READING: usize = 1 << 18;
/// An engine keeps the stack of its largest match. So a longer text than this gets an engine of its own.
const SHARED_TEXT_BYTES_MAX: usize = 32 << 10;

#[derive(Debug)]
pub(super) struct Backtracker {
    /// In the engine's syntax.
    source: String,
    cost: Cost,
    engine: Regex,
}

impl Backtracker {
    pub(super) fn compile(pattern: &str, cost: Cost) -> Option<Self> {
        let source = jsonschema_regex::to_rust_regex(pattern).ok()?.into_owned();
        let engine = build_engine(&source, cost)?;
        Some(Self {
            source,
            cost,
            engine,
        })
    }

    /// None if the match backtracks too often.
    pub(super) fn is_match(&self, text: &str) -> Option<bool> {
        let watched = Watched {
            text,
            work_per_look: self.cost.work_per_look(text.len()),
            work: Cell::new(0),
        };
        if text.len() > SHARED_TEXT_BYTES_MAX {
            let engine = build_engine(&self.source, self.cost)?;
            return engine.is_match(&watched).ok();
        }
        self.engine.is_match(&watched).ok()
    }
}

fn build_engine(source: &str, cost: Cost) -> Option<Regex> {
    RegexBuilder::new(source)
        .backtrack_limit(cost.backtracks_max())
        .delegate_size_limit(COMPILED_BYTES_MAX)
        .delegate_dfa_size_limit(CACHE_BYTES_MAX)
        .build()
        .ok()
}

struct Watched<'a> {
    text: &'a str,
    work_per_look: usize,
    /// The most that the engine can have done since the clock was read.
    work: Cell<usize>,
}

impl Input for Watched<'_> {
    type Match<'t>
        = Match<'t>
    where
        Self: 't;

    fn len(&self) -> usize {
        str::len(self.text)
    }

    #[inline]
    fn as_bytes(&self) -> &[u8] {
        let work = self.work.get() + self.work_per_look;
        if work < WORK_PER_CLOCK_READING {
            self.work.set(work);
        } else {
            self.work.set(0);
            budget::read_clock();
        }
        str::as_bytes(self.text)
    }

    fn is_char_boundary(&self, at: usize) -> bool {
        str::is_char_boundary(self.text, at)
    }

    fn is_ascii(&self) -> bool {
        str::is_ascii(self.text)
    }

    fn prev_codepoint_ix(&self, at: usize) -> usize {
        <str as Input>::prev_codepoint_ix(self.text, at)
    }

    fn make_match<'t>(&'t self, start: usize, end: usize) -> Match<'t> {
        <str as Input>::make_match(self.text, start, end)
    }

    fn advance_position(&self, at: usize) -> usize {
        <str as Input>::advance_position(self.text, at)
    }
}
