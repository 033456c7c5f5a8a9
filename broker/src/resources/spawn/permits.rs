//! A fixed number of permits for work, which go to the oldest and to the newest waiter in turn.
//!
//! In the order of arrival, a queue that has grown longer than its clients' time limit would answer only requests that were given up.
//! Their retries would then keep it that long for ever. Here half of the work is for requests that somebody still waits for, and no
//! request waits for more than twice as many others as were before it.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// See the module.
#[derive(Debug)]
pub(super) struct Permits(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// Zero while anybody waits.
    free: usize,
    waiting: VecDeque<oneshot::Sender<Permit>>,
    is_turn_of_newest: bool,
}

/// Goes to the next waiter when it is dropped.
#[derive(Debug)]
pub(super) struct Permit(Option<Arc<Mutex<State>>>);

impl Permits {
    pub(super) fn new(count: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            free: count,
            waiting: VecDeque::new(),
            is_turn_of_newest: false,
        })))
    }

    #[cfg(test)]
    pub(super) fn free(&self) -> usize {
        self.0.lock().free
    }

    /// Waits for a permit.
    ///
    /// Cancel safety: a permit that was given meanwhile goes to the next waiter.
    pub(super) async fn take(&self) -> Option<Permit> {
        let given = {
            let mut state = self.0.lock();
            if state.free > 0 {
                state.free -= 1;
                return Some(Permit(Some(Arc::clone(&self.0))));
            }
            // While all permits hang, nothing else removes the waiters that have left.
            if state.waiting.len() == state.waiting.capacity() {
                state.waiting.retain(|give| !give.is_closed());
                let staying = state.waiting.len();
                state.waiting.reserve(staying);
            }
            let (give, given) = oneshot::channel();
            state.waiting.push_back(give);
            given
        };
        given.await.ok()
    }
}

impl State {
    /// The waiter that gets a permit which has become free. Without one, the permit stays free.
    fn next_waiter(&mut self) -> Option<oneshot::Sender<Permit>> {
        let next = if self.is_turn_of_newest {
            self.waiting.pop_back()
        } else {
            self.waiting.pop_front()
        };
        self.is_turn_of_newest = !self.is_turn_of_newest && !self.waiting.is_empty();
        self.free += usize::from(next.is_none());
        next
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        // A loop, because a recursion over thousands of waiters that have left would overflow the stack.
        while let Some(state) = self.0.take() {
            let next = state.lock().next_waiter();
            if let Some(next) = next
                && let Err(mut unwanted) = next.send(Self(Some(state)))
            {
                self.0 = unwanted.0.take();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;

    use super::*;

    type Waiter<'a> = BoxFuture<'a, Option<Permit>>;

    fn wait(permits: &Permits) -> Waiter<'_> {
        let mut waiter = permits.take().boxed();
        assert!((&mut waiter).now_or_never().is_none());
        waiter
    }

    #[test]
    fn a_free_permit_goes_to_the_oldest_and_to_the_newest_waiter_in_turn() {
        let permits = Permits::new(1);
        let mut permit = permits.take().now_or_never().unwrap();
        let mut waiters: Vec<_> = (0..5).map(|_| wait(&permits)).collect();
        for next in [0, 4, 1, 3, 2] {
            drop(permit);
            permit = (&mut waiters[next]).now_or_never().unwrap();
            assert_eq!(permits.free(), 0);
        }
        drop(permit);
        assert_eq!(permits.free(), 1);
    }

    #[test]
    fn waiters_that_have_left_lose_no_permit() {
        let permits = Permits::new(1);
        let permit = permits.take().now_or_never().unwrap();
        let leaves_too_late = wait(&permits);
        let leave_early: Vec<_> = (0..100_000).map(|_| wait(&permits)).collect();
        drop(leave_early);
        drop(permit);
        assert_eq!(permits.free(), 0);
        drop(leaves_too_late);
        assert_eq!(permits.free(), 1);
    }

    #[test]
    fn waiters_that_have_left_do_not_pile_up_while_no_permit_becomes_free() {
        let permits = Permits::new(0);
        for _ in 0..1000 {
            drop(wait(&permits));
        }
        assert!(permits.0.lock().waiting.len() < 10);
    }
}
