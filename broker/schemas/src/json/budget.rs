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
const ERRORS_BYTES_MAX: usize = 64 << 20;
/// A match cannot be interrupted, so it does not begin if its [`Cost::work`] is above this.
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
    #[error("the schema's references nest too deeply")]
    Stack,
    #[error("its errors take more than 64 MiB")]
    Errors,
    #[error("a string is too long for the pattern that it must match")]
    Match,
    #[error("a pattern backtracks too often")]
    Backtracking,
}

/// What the budget depends on.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Task {
    pub(super) record_bytes: usize,
    /// The most that matching a name against one `patternProperties` costs.
    pub(super) name_cost: Cost,
    /// If errors are collected, the most that one takes beside its value.
    pub(super) error_bytes: Option<usize>,
}

#[derive(Default)]
struct Budget {
    task: Task,
    steps_left: usize,
    steps_since_clock: usize,
    /// Set at the first reading of the clock, which most records never reach.
    started: Option<Instant>,
    stack_start: usize,
    errors_bytes: usize,
}

thread_local! {
    static BUDGET: RefCell<Option<Budget>> = const { RefCell::new(None) };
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
        if self.started.get_or_insert_with(Instant::now).elapsed() > TIME_MAX {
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
pub(super) fn within<T>(task: Task, work: impl FnOnce() -> T) -> Result<T, Exceeded> {
    BUDGET.set(Some(Budget {
        task,
        steps_left: task
            .record_bytes
            .saturating_mul(STEPS_PER_BYTE)
            .saturating_add(STEPS_PER_RECORD),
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

pub(super) fn match_text(cost: Cost, text: &str) {
    charge(|budget| budget.spend_on_match(cost, text));
}

/// Any name that the library sees may be matched against `patternProperties`.
#[inline]
pub(super) fn match_name(name: &str) {
    charge(|budget| budget.spend_on_match(budget.task.name_cost, name));
}

/// Each error takes the value that it is about, and a failed `anyOf` keeps copies for all errors of all its options.
pub(super) fn copy(bytes: usize) {
    scan(bytes);
    charge(|budget| {
        budget.errors_bytes += budget.task.error_bytes.map_or(0, |rest| bytes + rest);
        if budget.errors_bytes > ERRORS_BYTES_MAX {
            return Err(Exceeded::Errors);
        }
        Ok(())
    });
}
