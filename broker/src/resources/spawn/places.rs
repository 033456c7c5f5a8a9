//! A fixed number of places for work, which go to the oldest and to the newest waiter in turn.
//!
//! In the order of arrival, a queue that has grown longer than its clients' patience would answer only requests that were given up.
//! Their retries would then keep it that long for ever. Here half of the work is for requests that somebody still waits for, and no
//! request waits for more than twice as many others as were before it.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// See the module.
#[derive(Debug)]
pub(super) struct Places(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// Zero while anybody waits.
    free: usize,
    waiting: VecDeque<oneshot::Sender<Place>>,
    is_turn_of_newest: bool,
}

/// Goes to the next waiter when it is dropped.
#[derive(Debug)]
pub(super) struct Place(Option<Arc<Mutex<State>>>);

impl Places {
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

    /// Waits for a place.
    ///
    /// Cancel safety: a place that was given meanwhile goes to the next waiter.
    pub(super) async fn take(&self) -> Option<Place> {
        let given = {
            let mut state = self.0.lock();
            if state.free > 0 {
                state.free -= 1;
                return Some(Place(Some(Arc::clone(&self.0))));
            }
            // While all places hang, nothing else removes the waiters that have left.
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
    /// The waiter that gets a place which has become free. Without one, the place stays free.
    fn next_waiter(&mut self) -> Option<oneshot::Sender<Place>> {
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

impl Drop for Place {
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

    type Waiter<'a> = BoxFuture<'a, Option<Place>>;

    fn wait(places: &Places) -> Waiter<'_> {
        let mut waiter = places.take().boxed();
        assert!((&mut waiter).now_or_never().is_none());
        waiter
    }

    #[test]
    fn a_free_place_goes_to_the_oldest_and_to_the_newest_waiter_in_turn() {
        let places = Places::new(1);
        let mut place = places.take().now_or_never().unwrap();
        let mut waiters: Vec<_> = (0..5).map(|_| wait(&places)).collect();
        for next in [0, 4, 1, 3, 2] {
            drop(place);
            place = (&mut waiters[next]).now_or_never().unwrap();
            assert_eq!(places.free(), 0);
        }
        drop(place);
        assert_eq!(places.free(), 1);
    }

    #[test]
    fn waiters_that_have_left_lose_no_place() {
        let places = Places::new(1);
        let place = places.take().now_or_never().unwrap();
        let leaves_too_late = wait(&places);
        let leave_early: Vec<_> = (0..100_000).map(|_| wait(&places)).collect();
        drop(leave_early);
        drop(place);
        assert_eq!(places.free(), 0);
        drop(leaves_too_late);
        assert_eq!(places.free(), 1);
    }

    #[test]
    fn waiters_that_have_left_do_not_pile_up_while_no_place_becomes_free() {
        let places = Places::new(0);
        for _ in 0..1000 {
            drop(wait(&places));
        }
        assert!(places.0.lock().waiting.len() < 10);
    }
}
