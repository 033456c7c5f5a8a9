//! Regular expressions that select topics.
//!
//! A pattern has to match the whole name of a topic. `subscription` leaves out the internal topics, and `sight` those that the
//! member's user may not describe.

use regex_automata::dfa::{StartKind, dense};
use regex_automata::hybrid::dfa as lazy;
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input, MatchKind};
use regex_syntax::ast::{self, Ast};

/// Longest pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 1024;
/// Maximum size of a compiled pattern, in bytes. It also bounds the time to compile it.
const PROGRAM_BYTES_MAX: usize = 64 << 10;
const DFA_BYTES_MAX: usize = 256 << 10;

/// A compiled pattern. Patterns are compiled again whenever topics change, so the automaton builds only the states that names
/// lead to.
#[derive(Debug)]
pub(super) struct Pattern {
    automaton: lazy::DFA,
    states: lazy::Cache,
}

impl Pattern {
    /// Checks that the whole automaton is small, which bounds the work for any number of names.
    ///
    /// # Errors
    /// The reason why the regular expression is invalid or too large.
    pub(super) fn check(text: &str) -> Result<(), String> {
        let limits = dense::Config::new()
            .match_kind(MatchKind::All)
            .start_kind(StartKind::Anchored)
            .dfa_size_limit(Some(DFA_BYTES_MAX))
            .determinize_size_limit(Some(DFA_BYTES_MAX));
        let built = dense::Builder::new()
            .configure(limits)
            .build_from_nfa(&program(text)?);
        built.map(drop).map_err(|error| error.to_string())
    }

    /// Compiles a regular expression that has passed [`Self::check`].
    ///
    /// # Errors
    /// The reason why it is invalid or too large.
    pub(super) fn new(text: &str) -> Result<Self, String> {
        // With `All`, a search finds the longest match, which tells whether the whole name matches.
        let automaton = lazy::Builder::new()
            .configure(lazy::Config::new().match_kind(MatchKind::All))
            .build_from_nfa(program(text)?)
            .map_err(|error| error.to_string())?;
        Ok(Self {
            states: automaton.create_cache(),
            automaton,
        })
    }

    /// Whether the whole name matches.
    pub(super) fn matches(&mut self, name: &str) -> bool {
        let input = Input::new(name).anchored(Anchored::Yes);
        // A search fails only if the automaton is configured to give up, and ours is not.
        let found = self.automaton.try_search_fwd(&mut self.states, &input);
        found
            .ok()
            .flatten()
            .is_some_and(|end| end.offset() == name.len())
    }
}

fn program(text: &str) -> Result<thompson::NFA, String> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(format!(
            "it has {} bytes; the limit is {PATTERN_BYTES_MAX}",
            text.len()
        ));
    }
    let parsed = ast::parse::Parser::new().parse(text);
    ast::visit(
        &parsed.map_err(|error| error.kind().to_string())?,
        AsciiOnly,
    )?;
    let limits = thompson::Config::new()
        .nfa_size_limit(Some(PROGRAM_BYTES_MAX))
        .which_captures(thompson::WhichCaptures::None);
    thompson::Compiler::new()
        .configure(limits)
        .syntax(
            syntax::Config::new()
                .unicode(false)
                .utf8(false)
                .nest_limit(50),
        )
        .build(text)
        .map_err(|error| error.to_string())
}

/// Refuses the flag `u`: folding the case of Unicode's classes takes seconds, before any limit of size applies.
struct AsciiOnly;

impl ast::Visitor for AsciiOnly {
    type Output = ();
    type Err = &'static str;

    fn visit_pre(&mut self, part: &Ast) -> Result<(), Self::Err> {
        let flags = match part {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        match flags.and_then(|flags| flags.flag_state(ast::Flag::Unicode)) {
            Some(true) => Err("names of topics are ASCII: leave out the flag u"),
            _ => Ok(()),
        }
    }

    fn finish(self) -> Result<(), Self::Err> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_must_match_the_whole_topic_name() {
        let cases: &[(&str, &[&str], &[&str])] = &[
            ("orders", &["orders"], &["orders2", "my-orders", ""]),
            ("orders-.*", &["orders-", "orders-eu"], &["orders"]),
            ("a|ab", &["a", "ab"], &["abc", "b"]),
            ("a)|(b", &[], &[]),
            ("(a+?)(b?)", &["aa", "aab"], &["ba"]),
            ("(?i)Orders", &["ORDERS", "orders"], &["order"]),
            ("^x$", &["x"], &["xx"]),
            ("", &[""], &["x"]),
        ];
        for (text, matching, others) in cases {
            let Ok(mut pattern) = Pattern::new(text) else {
                assert!(matching.is_empty(), "{text} is valid");
                continue;
            };
            for name in *matching {
                assert!(pattern.matches(name), "{text} matches {name}");
            }
            for name in *others {
                assert!(!pattern.matches(name), "{text} does not match {name}");
            }
        }
        assert!(Pattern::new("a)|(b").is_err());
    }

    #[test]
    fn oversized_or_too_complex_subscription_regexes_are_refused() {
        let nested = "(".repeat(200) + &")".repeat(200);
        for text in [
            "a{100000}",
            r"(?iu)\p{any}{0}",
            "(?x)( ?u:a)",
            "(a{50}){50}{50}",
            "(a|b)*a(a|b){20}",
            &"x".repeat(PATTERN_BYTES_MAX + 1),
            &nested,
        ] {
            assert!(Pattern::check(text).is_err(), "{text}");
        }
    }
}
