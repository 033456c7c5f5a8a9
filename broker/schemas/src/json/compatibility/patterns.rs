//! Whether a regular expression matches a property's name or a listed string. Two expressions are never compared.
//!
//! Clients use the engines of Python, Java and JavaScript, so there is a result only where these agree.

use std::collections::HashMap;

use regex_automata::Input;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;

use super::problem::Proof;
use super::prover::Prover;

const PATTERN_BYTES_MAX: usize = 1000;
const PROGRAM_BYTES_MAX: usize = 64 << 10;
/// Compiling recurses, on top of the prover's own recursion.
const NESTING_MAX: u32 = 16;
/// With this price, the programs of one comparison take at most 32 MiB.
const STEPS_PER_COMPILATION: usize = 2000;
/// At worst, a search goes through the whole program for each byte of text. So much of that counts as a step.
const SEARCHED_BYTES_PER_STEP: usize = 4096;

/// `None` stands for a pattern that is too large, or that the engines read differently.
pub(super) type CompiledPatterns<'a> = HashMap<&'a str, Option<Box<DFA>>>;

impl<'a> Prover<'a> {
    /// `None` if it is not known.
    pub(super) fn is_match(&mut self, pattern: &'a str, text: &str) -> Proof<Option<bool>> {
        self.spend_on_bytes(pattern.len() + text.len())?;
        // The engines differ on line ends, and on whether `\w`, `\d` and `\s` go beyond ASCII.
        if !is_printable_ascii(text) {
            return Ok(None);
        }
        if !self.patterns.contains_key(pattern) {
            self.spend(STEPS_PER_COMPILATION)?;
            self.patterns.insert(pattern, compile(pattern));
        }
        let program_bytes = self
            .automaton(pattern)
            .map_or(0, |automaton| automaton.get_nfa().memory_usage());
        self.spend((text.len() + 1).saturating_mul(program_bytes) / SEARCHED_BYTES_PER_STEP)?;
        Ok(self.automaton(pattern).and_then(|automaton| {
            let input = Input::new(text).earliest(true);
            let found = automaton.try_search_fwd(&mut automaton.create_cache(), &input);
            Some(found.ok()?.is_some())
        }))
    }

    fn automaton(&self, pattern: &str) -> Option<&DFA> {
        self.patterns.get(pattern)?.as_deref()
    }
}

fn compile(pattern: &str) -> Option<Box<DFA>> {
    if pattern.len() > PATTERN_BYTES_MAX || !is_portable(pattern) {
        return None;
    }
    let syntax = syntax::Config::new()
        .unicode(false)
        .utf8(false)
        .nest_limit(NESTING_MAX);
    let program = thompson::Config::new()
        .utf8(false)
        .nfa_size_limit(Some(PROGRAM_BYTES_MAX));
    let built = DFA::builder()
        .syntax(syntax)
        .thompson(program)
        .build(pattern);
    built.ok().map(Box::new)
}

fn is_printable_ascii(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b' '..=b'~'))
}

/// Whether a pattern keeps to the syntax that all engines share.
fn is_portable(pattern: &str) -> bool {
    let mut is_in_class = false;
    let mut rest = pattern.as_bytes();
    loop {
        rest = match rest {
            [] => return !pattern.is_empty() && is_printable_ascii(pattern),
            [b'\\', escaped, rest @ ..] if br"dDsSwW^$\.*+?()[]{}|/-".contains(escaped) => rest,
            [b'\\', ..] => return false,
            // Classes within classes, and operations on them.
            [b'[', ..] | [b'&', b'&', ..] | [b'-', b'-', ..] | [b'~', b'~', ..] if is_in_class => {
                return false;
            }
            [byte, rest @ ..] if is_in_class => {
                is_in_class = *byte != b']';
                rest
            }
            // An empty class in JavaScript, and the start of a longer one elsewhere.
            [b'[', b']', ..] | [b'[', b'^', b']', ..] => return false,
            [b'[', rest @ ..] => {
                is_in_class = true;
                rest
            }
            [b'(', b'?', b':', rest @ ..] => rest,
            // Flags, look-around, and possessive repetition.
            [b'(', b'?', ..] | [b'*' | b'+' | b'?' | b'}', b'+', ..] => return false,
            // Counts with spaces or without a minimum, which some engines take as plain text.
            [b'{', b' ' | b',', ..] | [b',', b' ', ..] | [b' ', b',' | b'}', ..] => return false,
            [_, rest @ ..] => rest,
        };
    }
}
