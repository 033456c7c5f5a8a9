//! Wakes many tasks of one thread from other threads with one system call.
//!
//! The runtime writes to its eventfd for every task that another thread wakes. A sync that covers the requests of 50
//! connections would make 50 such calls. Here the first wake-up rings, and the thread wakes the tasks itself.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};
use std::thread::ThreadId;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The tasks of one thread that other threads have woken.
#[derive(Debug)]
pub(super) struct Doorbell {
    thread: ThreadId,
    /// Each task at most once.
    woken: Mutex<Vec<Arc<Relay>>>,
    ring: Notify,
}

/// The waker of one task.
#[derive(Debug)]
struct Relay {
    task: Waker,
    doorbell: Weak<Doorbell>,
    is_queued: AtomicBool,
}

impl Doorbell {
    /// The doorbell of the calling thread, which must run [`Self::answer`].
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            thread: std::thread::current().id(),
            woken: Mutex::default(),
            ring: Notify::new(),
        })
    }

    /// Passes wake-ups on to their tasks, until cancelled.
    pub(super) async fn answer(self: Arc<Self>) {
        let mut woken = Vec::new();
        loop {
            self.ring.notified().await;
            std::mem::swap(&mut woken, &mut self.woken.lock());
            for relay in woken.drain(..) {
                // Before the task runs, so that a wake-up during its run is queued again. The swap also makes the
                // changes visible for which a later waker found the task queued.
                relay.is_queued.swap(false, Ordering::AcqRel);
                relay.task.wake_by_ref();
            }
        }
    }

    /// Runs a future that other threads wake through this doorbell. The caller must stay in one task.
    pub(super) async fn relay<F: Future>(self: &Arc<Self>, mut work: Pin<&mut F>) -> F::Output {
        let mut waker = None;
        poll_fn(|context| {
            let waker = waker.get_or_insert_with(|| {
                Waker::from(Arc::new(Relay {
                    task: context.waker().clone(),
                    doorbell: Arc::downgrade(self),
                    is_queued: AtomicBool::new(false),
                }))
            });
            work.as_mut().poll(&mut Context::from_waker(waker))
        })
        .await
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // Without a doorbell the thread has ended.
        let Some(doorbell) = self.doorbell.upgrade() else {
            return;
        };
        if std::thread::current().id() == doorbell.thread {
            return self.task.wake_by_ref();
        }
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut woken = doorbell.woken.lock();
        woken.push(Arc::clone(self));
        let is_first = woken.len() == 1;
        drop(woken);
        if is_first {
            doorbell.ring.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::AtomicUsize;
    use std::task::Poll;
    use std::time::Duration;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    impl Count {
        fn poll<F: Future>(self: &Arc<Self>, work: Pin<&mut F>) -> Poll<F::Output> {
            work.poll(&mut Context::from_waker(&Waker::from(Arc::clone(self))))
        }

        fn take(&self) -> usize {
            self.0.swap(0, Ordering::Relaxed)
        }
    }

    #[test]
    fn many_wake_ups_from_another_thread_wake_the_network_thread_only_once() {
        let doorbell = Doorbell::new();
        let (rings, tasks) = (Arc::<Count>::default(), Arc::<Count>::default());
        let mut answer = pin!(Arc::clone(&doorbell).answer());
        assert!(rings.poll(answer.as_mut()).is_pending());
        let waker_of_task = |_| {
            let own_waker = pin!(poll_fn(|context| Poll::Ready(context.waker().clone())));
            match tasks.poll(pin!(doorbell.relay(own_waker))) {
                Poll::Ready(waker) => waker,
                Poll::Pending => unreachable!("the future is ready"),
            }
        };
        let wakers: Vec<_> = (0..50).map(waker_of_task).collect();
        for _ in 0..2 {
            std::thread::scope(|scope| {
                scope.spawn(|| wakers.iter().chain(&wakers).for_each(Waker::wake_by_ref));
            });
            assert_eq!((rings.take(), tasks.take()), (1, 0));
            assert!(rings.poll(answer.as_mut()).is_pending());
            assert_eq!(tasks.take(), 50);
        }
        wakers[0].wake_by_ref();
        assert_eq!((rings.take(), tasks.take()), (0, 1), "the same thread");
    }

    #[tokio::test]
    async fn tasks_on_a_network_thread_miss_no_wakeup_from_other_threads() {
        let doorbell = Doorbell::new();
        tokio::spawn(Arc::clone(&doorbell).answer());
        let talk = |_| {
            let doorbell = Arc::clone(&doorbell);
            let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
            std::thread::spawn(move || (0..2000).try_for_each(|n| sender.blocking_send(n)));
            tokio::spawn(async move {
                let listen = pin!(async { while receiver.recv().await.is_some() {} });
                doorbell.relay(listen).await;
            })
        };
        let all = futures_util::future::try_join_all((0..4).map(talk));
        let ended = tokio::time::timeout(Duration::from_secs(60), all).await;
        ended.expect("a task sleeps").unwrap();
    }
}
