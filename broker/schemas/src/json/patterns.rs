//! Regular expressions, and what they cost. Neither compiling nor an automaton can be interrupted, so both are estimated first.

use fancy_regex::{Assertion, Expr};
use jsonschema::error::ValidationErrorKind;
use jsonschema::{FancyRegex, PatternOptions};
use jsonschema_regex::Search;
use serde_json::json;

use super::backtracking::Backtracker;
use super::budget::{self, Exceeded};
use super::metered::{Metered, Node};

const TEXT_BYTES_MAX: usize = 64 << 10;
pub(super) const COMPILED_BYTES_MAX: usize = 32 << 20;
pub(super) const CACHE_BYTES_MAX: usize = 128 << 10;
const BACKTRACKS_MAX: usize = 100_000;
/// After each time that it backtracks, the engine may pass all states without a look at the text, which could interrupt it.
const BACKTRACKED_STATES_MAX: usize = 1 << 26;
/// A pattern that [only steps](only_steps) backtracks at least once for each character, but then does little.
const STEPPING_BACKTRACKS_MAX: usize = 1_000_000;
const STEPPING_STATES_MAX: usize = 256;
/// Estimates for the parts of a compiled pattern.
const ENGINE_BYTES: usize = 32 << 10;
const STATE_BYTES: usize = 64;
const CLASS_BYTES: usize = 512;
const UNICODE_CLASS_BYTES: usize = 40 << 10;

pub(super) fn options(cost: Cost) -> PatternOptions<FancyRegex> {
    PatternOptions::fancy_regex()
        .backtrack_limit(cost.backtracks_max())
        .size_limit(COMPILED_BYTES_MAX)
        .dfa_size_limit(CACHE_BYTES_MAX)
}

/// What one or more patterns cost.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Cost {
    /// The characters and classes, with counted repetitions written out.
    pub(super) states: usize,
    pub(super) bytes: usize,
    /// Whether there are lookarounds or backreferences, which an automaton cannot match.
    pub(super) backtracks: bool,
    /// Whether the limit of backtracking bounds the work, because the pattern is small and [only steps](only_steps).
    is_stepping: bool,
}

impl Cost {
    /// An automaton may be in all its states at each byte. A lookaround may scan the text again from each byte.
    pub(super) fn work(self, text_bytes: usize) -> usize {
        let scans = if self.backtracks && !self.is_stepping {
            text_bytes
        } else {
            1
        };
        self.states.saturating_mul(text_bytes).saturating_mul(scans)
    }

    /// The most work between two looks of the backtracking engine at the text.
    pub(super) fn work_per_look(self, text_bytes: usize) -> usize {
        if self.is_stepping {
            self.states
        } else {
            self.states.saturating_mul(text_bytes.max(1))
        }
    }

    pub(super) fn backtracks_max(self) -> usize {
        if self.is_stepping {
            STEPPING_BACKTRACKS_MAX
        } else if self.backtracks {
            BACKTRACKS_MAX.min(BACKTRACKED_STATES_MAX / self.states.max(1))
        } else {
            BACKTRACKS_MAX
        }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            states: self.states.saturating_add(other.states),
            bytes: self.bytes.saturating_add(other.bytes),
            backtracks: self.backtracks || other.backtracks,
            is_stepping: false,
        }
    }

    fn of_state(bytes: usize) -> Self {
        Self {
            states: 1,
            bytes,
            ..Self::default()
        }
    }

    /// None if the pattern is invalid or too large.
    pub(super) fn of_pattern(text: &str) -> Option<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let translated = jsonschema_regex::to_rust_regex(text).ok()?;
        // For `^[a-z]{1,9999}$` and its like, the library only counts characters.
        if let Some(Search::RepeatedClass(_)) = jsonschema_regex::search_form(text, &translated) {
            return Some(Self::of_state(ENGINE_BYTES));
        }
        let tree = Expr::parse_tree(&translated).ok()?;
        let mut cost = Self::of_expression(&tree.expr)?.plus(Self::of_state(ENGINE_BYTES));
        cost.backtracks &= !looks_around_only_at_start(&tree.expr);
        cost.is_stepping =
            cost.backtracks && cost.states <= STEPPING_STATES_MAX && only_steps(&tree.expr, false);
        (cost.bytes <= COMPILED_BYTES_MAX).then_some(cost)
    }

    fn of_expression(expression: &Expr) -> Option<Self> {
        let mut inside = Self::default();
        for child in expression.children_iter() {
            inside = inside.plus(Self::of_expression(child)?);
        }
        Some(match expression {
            Expr::Concat(_) | Expr::Alt(_) => inside,
            // The engine leaves these to no automaton.
            Expr::Assertion(
                Assertion::LeftWordHalfBoundary
                | Assertion::RightWordHalfBoundary
                | Assertion::EndTextIgnoreTrailingNewlines { .. },
            ) => Self {
                backtracks: true,
                ..Self::of_state(STATE_BYTES)
            },
            Expr::Empty | Expr::Assertion(_) | Expr::Literal { .. } | Expr::Group(_) => {
                inside.plus(Self::of_state(STATE_BYTES))
            }
            Expr::Any { .. } => Self::of_state(CLASS_BYTES),
            Expr::Delegate { inner, casei } => {
                let tables = inner.matches("\\p").count()
                    + inner.matches("\\P").count()
                    + usize::from(*casei);
                Self::of_state(
                    CLASS_BYTES + inner.len() * STATE_BYTES + tables * UNICODE_CLASS_BYTES,
                )
            }
            Expr::Repeat { child, lo, hi, .. } => {
                // Repetitions that only hold each other have no character that would count for them.
                inside.states = inside
                    .states
                    .saturating_add(usize::from(matches!(**child, Expr::Repeat { .. })));
                let copies = usize::max(1, if *hi == usize::MAX { *lo } else { *hi });
                Self {
                    states: inside.states.saturating_mul(copies),
                    bytes: inside.bytes.saturating_mul(copies),
                    ..inside
                }
            }
            // No client has these, and calls expand exponentially.
            Expr::SubroutineCall(_) | Expr::Absent(_) | Expr::AstNode(..) => return None,
            _ => Self {
                backtracks: true,
                ..inside.plus(Self::of_state(ENGINE_BYTES))
            },
        })
    }
}

/// Whether the pattern is like `^(?!\s*$).+`, whose lookarounds run once.
fn looks_around_only_at_start(expression: &Expr) -> bool {
    let Expr::Concat(parts) = expression else {
        return false;
    };
    let [Expr::Assertion(Assertion::StartText), rest @ ..] = parts.as_slice() else {
        return false;
    };
    let is_plain = |part: &Expr| Cost::of_expression(part).is_some_and(|cost| !cost.backtracks);
    rest.iter()
        .skip_while(|part| matches!(part, Expr::LookAround(inside, _) if is_plain(inside)))
        .all(is_plain)
}

/// Whether the pattern is like `^((?!<script).)*$`, and never scans the text without counting its steps. The library
/// steps through a repetition that has a lookaround inside or after it, and leaves any other to an automaton.
fn only_steps(expression: &Expr, is_stepped: bool) -> bool {
    let looks_around =
        |part: &Expr| part.has_descendant_or_self(|one| matches!(one, Expr::LookAround(..)));
    match expression {
        Expr::Empty
        | Expr::Any { .. }
        | Expr::Assertion(_)
        | Expr::Literal { .. }
        | Expr::Delegate { .. } => true,
        Expr::Group(_) | Expr::Alt(_) => expression
            .children_iter()
            .all(|part| only_steps(part, is_stepped)),
        Expr::Concat(parts) => {
            let last = parts.iter().rposition(looks_around);
            let mut places = parts.iter().enumerate();
            places.all(|(at, part)| only_steps(part, is_stepped || Some(at) < last))
        }
        Expr::Repeat { child, hi, .. } => {
            (*hi != usize::MAX || is_stepped || looks_around(child))
                && only_steps(child, is_stepped)
        }
        Expr::LookAround(inside, _) => {
            let is_endless = |one: &Expr| matches!(one, Expr::Repeat { hi: usize::MAX, .. });
            !inside.has_descendant_or_self(is_endless) && only_steps(inside, false)
        }
        _ => false,
    }
}

/// The bytes that reading a pattern goes through. The library parses it again after each of these escapes.
pub(super) fn parsing_bytes(text: &str) -> usize {
    let escapes: usize = ["\\c", "\\0", "\\b"]
        .into_iter()
        .map(|escape| text.matches(escape).count())
        .sum();
    text.len().saturating_mul(STATE_BYTES * (1 + escapes))
}

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) text: String,
    pub(super) cost: Cost,
    matcher: Matcher,
}

#[derive(Debug)]
enum Matcher {
    Library(Box<jsonschema::Validator<Metered>>),
    Backtracking(Box<Backtracker>),
}

impl Pattern {
    pub(super) fn compile(text: &str, cost: Cost) -> Option<Self> {
        let builder = jsonschema::options_for::<Metered>()
            .offline()
            .with_pattern_options(options(cost));
        // The library must take every pattern, because it compiles those of `patternProperties` itself.
        let library = builder.build(&json!({"pattern": text})).ok()?;
        let matcher = if cost.backtracks {
            Matcher::Backtracking(Box::new(Backtracker::compile(text, cost)?))
        } else {
            Matcher::Library(Box::new(library))
        };
        Some(Self {
            text: text.to_owned(),
            cost,
            matcher,
        })
    }

    pub(super) fn accepts(&self, node: Node<'_>) -> bool {
        let Some(text) = node.look().as_str() else {
            return true;
        };
        budget::match_text(self.cost, text);
        let result = match &self.matcher {
            Matcher::Backtracking(backtracker) => backtracker.is_match(text),
            Matcher::Library(library) => match library.validate(node) {
                Ok(()) => Some(true),
                Err(error) => match error.kind() {
                    ValidationErrorKind::BacktrackLimitExceeded { .. } => None,
                    _ => Some(false),
                },
            },
        };
        // An unfinished match is not a failed one, which `not` would turn into a success.
        result.unwrap_or_else(|| budget::give_up(Exceeded::Backtracking))
    }

    /// Spends what a match of `name` costs, if it backtracks.
    pub(super) fn rehearse(&self, name: &str) {
        if let Matcher::Backtracking(backtracker) = &self.matcher {
            budget::match_text(self.cost, name);
            backtracker.is_match(name);
        }
    }
}
