//! Compares operations with those that were complete before they began.

use crate::event::Moment;

/// An operation with a number: an offset or an epoch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step<T> {
    pub(super) invoke: Moment,
    pub(super) complete: Moment,
    pub(super) number: u64,
    pub(super) of: T,
}

/// Calls `evaluate` for each of the `later` operations, with the one of the `earlier` operations that
/// has the highest number among those that were complete before it began. O(n log n).
pub(super) fn with_highest_before<T: Copy>(
    mut earlier: Vec<Step<T>>,
    mut later: Vec<Step<T>>,
    mut evaluate: impl FnMut(&Step<T>, &Step<T>),
) {
    earlier.sort_by_key(|step| step.complete);
    later.sort_by_key(|step| step.invoke);
    let mut earlier = earlier.into_iter().peekable();
    let mut highest: Option<Step<T>> = None;
    for step in &later {
        while let Some(before) = earlier.next_if(|before| before.complete < step.invoke) {
            if highest.is_none_or(|highest| highest.number < before.number) {
                highest = Some(before);
            }
        }
        if let Some(highest) = &highest {
            evaluate(highest, step);
        }
    }
}
