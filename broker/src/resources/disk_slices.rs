//! Runs requests that consist of many small disk operations in time slices.
//!
//! One request can name a hundred thousand partitions, or one partition a hundred thousand times.
//! Equal operations run only once. The others run for a short time slice, after which the next request
//! gets its turn. So a short request never waits for a long one to complete, and the work for a closed
//! connection ends soon. Each connection has one request in the queue at a time, which bounds the wait
//! by the number of connections. The slices have threads of their own, because reads of cold data can
//! occupy the other blocking threads for seconds.

use std::collections::HashMap;
use std::hash::Hash;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_config::machine_scale;
use highwater_protocol::error_code::ErrorCode;
use highwater_replica::api_error::ApiError;
use highwater_transport::build_runtime;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Mutex, Semaphore};

use crate::resources::machine::Machine;

/// Time slices that run at the same time in the whole broker, to be multiplied by [`machine_scale`].
const TURNS: usize = 4;

/// Length of a time slice.
const TURN: Duration = Duration::from_millis(10);

/// Limits the number of time slices that run at the same time.
#[derive(Debug)]
pub(crate) struct DiskSlices {
    turns: Arc<Semaphore>,
    /// Used only for its blocking threads. `None` after the drop.
    threads: Option<Runtime>,
}

impl DiskSlices {
    /// # Errors
    /// The runtime cannot be created.
    pub(crate) fn new() -> io::Result<Self> {
        // A look-up of a timestamp holds a decompressed batch.
        let turns = TURNS * Machine::take().scale_within_memory(machine_scale());
        let mut builder = Builder::new_current_thread();
        builder
            .max_blocking_threads(turns)
            .thread_name("hw-disk-turn");
        let threads = build_runtime(&mut builder, 0)?;
        Ok(Self {
            turns: Arc::new(Semaphore::new(turns)),
            threads: Some(threads),
        })
    }

    /// Runs all operations, and returns their results in the same order. `own` is held by the request of this connection
    /// that is in the queue.
    ///
    /// Cancel safety: the results are lost, and no operation starts after the current time slice.
    pub(crate) async fn run_all<C, Q, A>(
        &self,
        context: &Arc<C>,
        own: &Mutex<()>,
        operations: impl Iterator<Item = Q>,
        run: fn(&C, &Q) -> A,
    ) -> Result<Vec<A>, ApiError>
    where
        C: Send + Sync + 'static,
        Q: Eq + Hash + Clone + Send + 'static,
        A: Clone + Send + 'static,
    {
        let (distinct, places) = distinct(operations);
        let mut left = distinct.into_iter();
        let mut results = Vec::with_capacity(left.len());
        while left.len() > 0
            && let Some(threads) = &self.threads
        {
            let _own = own.lock().await;
            let turn = Arc::clone(&self.turns).acquire_owned().await;
            let worker = Arc::clone(context);
            let work = threads.spawn_blocking(move || {
                let _turn = turn;
                let began = Instant::now();
                while began.elapsed() < TURN
                    && let Some(operation) = left.next()
                {
                    results.push(run(&worker, &operation));
                }
                (left, results)
            });
            (left, results) = work.await.map_err(|error| {
                tracing::error!(%error, "a disk operation panicked");
                let code = ErrorCode::Internal;
                let message = "the request failed inside the broker; see the broker's log".into();
                ApiError { code, message }
            })?;
        }
        let in_order = places.into_iter().map(|place| results[place].clone());
        Ok(in_order.collect())
    }
}

impl Drop for DiskSlices {
    fn drop(&mut self) {
        // Dropping a runtime waits for its threads, which is forbidden in a task.
        if let Some(threads) = self.threads.take() {
            threads.shutdown_background();
        }
    }
}

/// Removes duplicates. The second result maps every operation to its index among the distinct ones.
fn distinct<Q: Eq + Hash + Clone>(operations: impl Iterator<Item = Q>) -> (Vec<Q>, Vec<usize>) {
    let mut known: HashMap<Q, usize> = HashMap::new();
    let mut distinct: Vec<Q> = Vec::new();
    let mut places: Vec<usize> = Vec::new();
    for operation in operations {
        // Duplicates are mostly adjacent, which avoids the look-up.
        let last = places.last().copied();
        let place = match last.filter(|last| distinct[*last] == operation) {
            Some(last) => last,
            None => *known.entry(operation).or_insert_with_key(|operation| {
                distinct.push(operation.clone());
                distinct.len() - 1
            }),
        };
        places.push(place);
    }
    (distinct, places)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identical_disk_operations_are_deduplicated() {
        let (operations, places) = distinct("aabaccab".chars());
        assert_eq!(operations, ['a', 'b', 'c']);
        assert_eq!(places, [0, 0, 1, 0, 2, 2, 0, 1]);
    }
}
