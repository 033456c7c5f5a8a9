//! Panics: most of them end the process, and a few only a part of the broker.
//!
//! After a panic, state that was changed by half would stay behind, and the broker would go on without the thread or the task.
//! So the process ends at once, as in a crash, and the next start recovers the logs ([`abort_on_panic`]). The exceptions are
//! calls in [`contain`]: what they change belongs to them alone, and their caller drops it. Threads that share no state with the
//! broker, such as those of the console, can be spared as a whole.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
    #[cfg(any(test, feature = "testing"))]
    static CONTAINED: Cell<usize> = const { Cell::new(0) };
}

/// The work has panicked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Panicked;

/// Does some work whose panic must not end the broker. The caller drops everything that the work was changing.
///
/// # Errors
/// [`Panicked`]; the panic was reported on stderr.
pub fn contain<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let before = IS_CONTAINED.replace(true);
    let done = catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINED.set(before);
    done.map_err(|_| {
        #[cfg(any(test, feature = "testing"))]
        CONTAINED.set(CONTAINED.get() + 1);
        Panicked
    })
}

/// The number of panics that this thread has contained. Tests that expect none look at it.
#[cfg(any(test, feature = "testing"))]
#[must_use]
pub fn contained() -> usize {
    CONTAINED.get()
}

/// From now on, every panic ends the process, except in [`contain`] and in threads whose names begin with `spared_threads`.
pub fn abort_on_panic(spared_threads: &'static str) {
    let report = take_hook();
    set_hook(Box::new(move |panic| {
        report(panic);
        let thread = std::thread::current();
        let is_spared = thread
            .name()
            .is_some_and(|name| name.starts_with(spared_threads));
        if !is_spared && !IS_CONTAINED.get() {
            std::process::abort();
        }
    }));
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::{Command, ExitStatus};

    use super::*;

    /// Set in the process that panics.
    const PANICS: &str = "HIGHWATER_TEST_PANICS";
    const SIGABRT: i32 = 6;

    /// Runs this test again in a process of its own, which panics.
    fn run_again(how: &str) -> ExitStatus {
        let name = "panics::tests::a_panic_ends_the_process_unless_it_is_contained";
        let mut test = Command::new(std::env::current_exe().unwrap());
        let test = test.args(["--exact", name, "--nocapture"]).env(PANICS, how);
        test.output().unwrap().status
    }

    #[test]
    fn a_panic_ends_the_process_unless_it_is_contained() {
        let Ok(how) = std::env::var(PANICS) else {
            assert!(run_again("contained").success());
            assert_eq!(run_again("in a thread").signal(), Some(SIGABRT));
            assert_eq!(run_again("after a contained one").signal(), Some(SIGABRT));
            return;
        };
        abort_on_panic("spared");
        if how != "in a thread" {
            assert_eq!(contain(|| 1), Ok(1));
            assert_eq!(
                contain(|| panic!("the test wants it")),
                Err::<(), _>(Panicked)
            );
            assert_eq!(contained(), 1);
        }
        if how != "contained" {
            // Without the hook, nobody would notice.
            let _ = std::thread::spawn(|| panic!("the test wants it")).join();
        }
    }
}
