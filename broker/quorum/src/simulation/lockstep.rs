//! A runtime whose time passes only on request, and whose blocking tasks do not race with the others.
//!
//! A thread for blocking tasks waits until the runtime is idle, and the runtime then waits until that thread has ended. So
//! the order of events does not depend on the scheduler of the operating system.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Runtime};

use super::machine::Machine;

/// Dropping it ends all tasks where they stand, as a kill does.
pub(super) struct Lockstep {
    runtime: Runtime,
    turns: Arc<Turns>,
    machine: Arc<Machine>,
}

#[derive(Default)]
struct Turns {
    thread: Mutex<Thread>,
    changed: Condvar,
}

/// The state of the one thread for blocking tasks.
#[derive(Default, PartialEq)]
enum Thread {
    #[default]
    Absent,
    Waiting,
    Running,
}

impl Turns {
    fn set(&self, state: Thread) {
        *self.thread.lock() = state;
        self.changed.notify_all();
    }

    fn wait_for(&self, state: &Thread) {
        let mut thread = self.thread.lock();
        self.changed.wait_while(&mut thread, |now| now != state);
    }

    fn run_blocking_tasks(&self) {
        if *self.thread.lock() == Thread::Waiting {
            self.set(Thread::Running);
            self.wait_for(&Thread::Absent);
        }
    }
}

impl Lockstep {
    pub(super) fn new(machine: &Arc<Machine>) -> Self {
        let turns = Arc::<Turns>::default();
        let [spawned, started, stopped, idle] = [(); 4].map(|()| Arc::clone(&turns));
        let entered = Arc::clone(machine);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::ZERO)
            // This is the only hook that runs on the thread which spawns.
            .thread_name_fn(move || {
                spawned.set(Thread::Waiting);
                "blocking".to_owned()
            })
            .on_thread_start(move || {
                entered.enter();
                started.wait_for(&Thread::Running);
            })
            .on_thread_stop(move || stopped.set(Thread::Absent))
            .on_thread_park(move || idle.run_blocking_tasks())
            .build();
        Self {
            runtime: runtime.unwrap(),
            turns,
            machine: Arc::clone(machine),
        }
    }

    /// Runs all tasks until this future ends.
    pub(super) fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.machine.enter();
        let result = self.runtime.block_on(future);
        Machine::leave();
        result
    }

    /// Calls a function that reads this runtime's clock.
    pub(super) fn look<T>(&self, look: impl FnOnce() -> T) -> T {
        let _entered = self.runtime.enter();
        look()
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }
}

impl Drop for Lockstep {
    fn drop(&mut self) {
        // The runtime waits for its thread.
        self.turns.run_blocking_tasks();
    }
}
