//! Builds the runtimes of servers so that they outlast a limit of threads.
//!
//! tokio panics if it needs the first thread for blocking work and gets none. If it has one, the work waits for that. So these
//! runtimes start one at once, and keep the threads that they have started.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

/// Longer than any process runs.
const KEEP_THREADS: Duration = Duration::from_hours(10 * 365 * 24);

/// Builds a runtime with so many worker threads; 0 if it runs on the caller's thread.
///
/// # Errors
/// The process may not have that many more threads or file descriptors.
pub fn build_runtime(builder: &mut Builder, workers: usize) -> io::Result<Runtime> {
    check_capacity_for(workers + 1)?;
    let runtime = builder.thread_keep_alive(KEEP_THREADS).build()?;
    drop(runtime.spawn_blocking(|| ()));
    Ok(runtime)
}

/// Tries out whether so many threads can run at once, because tokio would panic instead of returning the error.
fn check_capacity_for(threads: usize) -> io::Result<()> {
    let gate = Mutex::new(());
    std::thread::scope(|scope| {
        let closed = gate.lock();
        let mut started = Vec::new();
        for _ in 0..threads {
            started.push(std::thread::Builder::new().spawn_scoped(scope, || drop(gate.lock()))?);
        }
        drop(closed);
        // The end of the scope would not wait until the threads have ended.
        for thread in started {
            let _ = thread.join();
        }
        Ok(())
    })
}
