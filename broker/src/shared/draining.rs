//! The signal that the broker has begun to shut down.
//!
//! Every connection and every long poll waits for it. A `CancellationToken` locks two mutexes each time that it is polled, and
//! all network threads would contend for them. Here a waiter takes one lock when it begins to wait, and one when it ends.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use tokio::sync::Notify;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Draining {
    is_cancelled: AtomicBool,
    waiters: Notify,
}

impl Draining {
    /// Ends all present and future waits.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::SeqCst);
        self.waiters.notify_waiters();
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::SeqCst)
    }

    /// Waits until the broker shuts down.
    pub(crate) async fn cancelled(&self) {
        // Created before the flag is read, so that it sees every later `notify_waiters`.
        let mut notified = pin!(self.waiters.notified());
        let mut registered: Option<Waker> = None;
        poll_fn(|context| {
            if self.is_cancelled() {
                return Poll::Ready(());
            }
            let waker = context.waker();
            if registered.as_ref().is_some_and(|old| old.will_wake(waker)) {
                return Poll::Pending;
            }
            registered = Some(waker.clone());
            notified.as_mut().poll(context)
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::{Context, Wake};

    use futures_util::FutureExt;

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_shutdown_wakes_the_task_that_polled_last_and_ends_later_waits_at_once() {
        let (draining, woken) = (Draining::default(), Arc::<Woken>::default());
        let mut wait = pin!(draining.cancelled());
        assert!(wait.as_mut().now_or_never().is_none());
        let waker = Waker::from(Arc::clone(&woken));
        let mut context = Context::from_waker(&waker);
        assert!(wait.as_mut().poll(&mut context).is_pending());
        assert!(wait.as_mut().poll(&mut context).is_pending());
        draining.cancel();
        assert!(woken.0.load(Ordering::Relaxed));
        assert!(wait.poll(&mut context).is_ready());
        assert!(draining.cancelled().now_or_never().is_some());
    }
}
