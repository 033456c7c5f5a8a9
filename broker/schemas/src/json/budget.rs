//! Ends a validation that takes too much time, stack or memory.
//!
//! The library has no such limits, and its callbacks can neither fail nor carry a context. So the budget belongs to the
//! thread, and a callback that finds it spent unwinds to [`within`]. That is no panic: no hook runs, and nothing is
//! logged. It does rule out building with `panic = "abort"`.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::{Duration, Instant};

use super::patterns::Cost;

/// A step is one look at a value of the record.
const STEPS_PER_RECORD: usize = 1_000_000;
const STEPS_PER_BYTE: usize = 1000;
/// Scanning or copying this many bytes counts as a step.
const BYTES_PER_STEP: usize = 16;
/// For large records, and for work that the steps do not show.
const TIME_MAX: Duration = Duration::from_secs(3);
const STEPS_PER_CLOCK_READING: usize = 1024;
/// Half of a thread's stack.
const STACK_BYTES_MAX: usize = 1 << 20;
/// The library may remember the result of a visit to a shared subschema, and does not say when. It remembers few in ordinary
/// records, so a visit counts for less than an entry takes.
const BYTES_PER_VISIT: usize = 16;
/// What the backtracking engine may stack up for each byte of a text.
const BACKTRACKING_BYTES_PER_BYTE: usize = 64;
/// An automaton cannot be interrupted, so a match does not begin if its [`Cost::work`] is above this.
const MATCH_WORK_MAX: usize = 1 << 28;
/// Nearly all matches stay far below their worst case.
const MATCH_WORK_PER_STEP: usize = 256;

/// The limit that a validation has reached.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(super) enum Exceeded {
    #[error("it takes too many steps")]
    Steps,
    #[error("it takes more than 3 seconds")]
    Time,
    #[error("it takes more than 3 seconds, which ran out while a pattern was backtracking")]
    MatchTime,
    #[error("the schema's references nest too deeply")]
    Stack,
    #[error("it takes more memory than one validation may use")]
    Memory,
    #[error("it follows too many references for the memory that one validation may use")]
    Visits,
    #[error("a string is too long for the pattern that it must match")]
    Match,
    #[error("a pattern backtracks too often")]
    Backtracking,
}

/// What the budget depends on, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sizes {
    /// The record as text.
    pub(super) text: usize,
    /// The parsed record; 0 if that is a small part of `memory`.
    pub(super) tree: usize,
    /// What the validation may use, with the parsed record.
    pub(super) memory: usize,
}

#[derive(Default)]
struct Budget {
    sizes: Sizes,
    /// The most that matching a name against one `patternProperties` costs.
    name_cost: Cost,
    /// If errors are collected, the most that one takes beside its value.
    error_bytes: Option<usize>,
    steps_left: usize,
    steps_since_clock: usize,
    /// Set at the first reading of the clock, which most records never reach.
    started: Option<Instant>,
    /// Counts as spent, because work that cannot be interrupted may still need it.
    reserved: Duration,
    stack_start: usize,
    errors_bytes: usize,
    visits: usize,
}

thread_local! {
    static BUDGET: RefCell<Option<Budget>> = const { RefCell::new(None) };
}

impl Sizes {
    fn steps(self) -> usize {
        self.text
            .saturating_mul(STEPS_PER_BYTE)
            .saturating_add(STEPS_PER_RECORD)
    }

    fn check_capacity(self, bytes: usize) -> Result<(), Exceeded> {
        if self.tree.saturating_add(bytes) > self.memory {
            return Err(Exceeded::Memory);
        }
        Ok(())
    }
}

impl Budget {
    #[inline]
    fn spend(&mut self, steps: usize) -> Result<(), Exceeded> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(Exceeded::Steps)?;
        if stack_position().abs_diff(self.stack_start) > STACK_BYTES_MAX {
            return Err(Exceeded::Stack);
        }
        self.steps_since_clock += steps;
        if self.steps_since_clock >= STEPS_PER_CLOCK_READING {
            self.read_clock()?;
        }
        Ok(())
    }

    fn read_clock(&mut self) -> Result<(), Exceeded> {
        self.steps_since_clock = 0;
        if self.started.get_or_insert_with(Instant::now).elapsed() + self.reserved > TIME_MAX {
            return Err(Exceeded::Time);
        }
        Ok(())
    }

    fn spend_on_match(&mut self, cost: Cost, text: &str) -> Result<(), Exceeded> {
        let work = cost.work(text.len());
        if work > MATCH_WORK_MAX {
            return Err(Exceeded::Match);
        }
        if cost.backtracks {
            self.sizes
                .check_capacity(text.len() * BACKTRACKING_BYTES_PER_BYTE)?;
            self.read_clock()?;
        }
        self.spend(1 + text.len() / BYTES_PER_STEP + work / MATCH_WORK_PER_STEP)
    }
}

#[inline]
fn stack_position() -> usize {
    let marker = 0u8;
    std::ptr::from_ref(&marker).addr()
}

/// Runs `work` with a fresh budget. Calls do not nest.
pub(super) fn within<T>(
    sizes: Sizes,
    name_cost: Cost,
    work: impl FnOnce() -> T,
) -> Result<T, Exceeded> {
    BUDGET.set(Some(Budget {
        sizes,
        name_cost,
        steps_left: sizes.steps(),
        stack_start: stack_position(),
        ..Budget::default()
    }));
    // The library keeps the state of a validation on its stack, so unwinding leaves the validator intact.
    let outcome = catch_unwind(AssertUnwindSafe(work));
    BUDGET.set(None);
    outcome.map_err(|payload| match payload.downcast::<Exceeded>() {
        Ok(exceeded) => *exceeded,
        Err(panic) => resume_unwind(panic),
    })
}

/// Leaves the enclosing [`within`].
#[cold]
pub(super) fn give_up(exceeded: Exceeded) -> ! {
    resume_unwind(Box::new(exceeded))
}

#[inline]
fn charge(spend: impl FnOnce(&mut Budget) -> Result<(), Exceeded>) {
    if let Some(Err(exceeded)) = BUDGET.with_borrow_mut(|budget| budget.as_mut().map(spend)) {
        give_up(exceeded);
    }
}

#[inline]
pub(super) fn step() {
    charge(|budget| budget.spend(1));
}

#[inline]
pub(super) fn scan(bytes: usize) {
    charge(|budget| budget.spend(1 + bytes / BYTES_PER_STEP));
}

/// For the middle of a match.
pub(super) fn read_clock() {
    charge(|budget| budget.read_clock().map_err(|_| Exceeded::MatchTime));
}

/// Sets aside as much time again as has been spent.
pub(super) fn reserve_spent_time() {
    charge(|budget| {
        budget.reserved = budget.started.map_or(Duration::ZERO, |at| at.elapsed());
        budget.read_clock().map_err(|_| Exceeded::MatchTime)
    });
}

/// Demands that `bytes` fit beside the parsed record.
pub(super) fn need_capacity(bytes: usize) {
    charge(|budget| budget.sizes.check_capacity(bytes));
}

/// A value meets a subschema that is shared or recursive.
#[inline]
pub(super) fn visit() {
    charge(|budget| {
        budget.visits += 1;
        if budget.visits > budget.sizes.memory / BYTES_PER_VISIT {
            return Err(Exceeded::Visits);
        }
        Ok(())
    });
}

/// Begins the search for the reason why a record is refused. It gets new steps, but only the time that is left. `error_bytes` is the most
/// that an error takes beside its value.
pub(super) fn begin_errors(error_bytes: usize) {
    charge(|budget| {
        budget.error_bytes = Some(error_bytes);
        budget.steps_left = budget.sizes.steps();
        budget.visits = 0;
        Ok(())
    });
}

/// Whether a match may begin.
pub(super) fn is_short_enough(cost: Cost, text: &str) -> bool {
    cost.work(text.len()) <= MATCH_WORK_MAX
}

pub(super) fn match_text(cost: Cost, text: &str) {
    charge(|budget| budget.spend_on_match(cost, text));
}

/// Any name that the library sees may be matched against `patternProperties`.
#[inline]
pub(super) fn match_name(name: &str) {
    charge(|budget| budget.spend_on_match(budget.name_cost, name));
}

/// Each error takes the value that it is about, and a failed `anyOf` keeps copies for all errors of all its options.
pub(super) fn copy(bytes: usize) {
    scan(bytes);
    charge(|budget| {
        budget.errors_bytes += budget.error_bytes.map_or(0, |rest| bytes + rest);
        if budget.errors_bytes > budget.sizes.memory / 2 {
            return Err(Exceeded::Memory);
        }
        budget.sizes.check_capacity(budget.errors_bytes)
    });
}
