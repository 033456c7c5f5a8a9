//! Wakes the connections of one thread: many with one system call, and consumers after all others.
//!
//! The runtime writes to its eventfd for every task that another thread wakes. A sync that covers the requests of 50
//! connections would make 50 such calls. Here the first wake-up notifies the thread, which wakes the tasks itself.
//!
//! The runtime also runs tasks in the order of their wake-ups, and one record can wake hundreds of consumers. So consumers are
//! passed on in small groups, and the thread polls its sockets in between. A producer waits for one group at most.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};
use std::thread::ThreadId;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The size of a group of consumers, unless other connections have had more turns than this since the last group. Then it has
/// as many, so that consumers get half of the turns of an overloaded thread.
const GROUP_MIN: usize = 16;

thread_local! {
    /// `std::thread::current` counts references at each call.
    static THREAD: ThreadId = std::thread::current().id();
}

/// The tasks of one thread that are woken, but not yet passed on to the runtime.
#[derive(Debug)]
pub(super) struct WakeQueue {
    thread: ThreadId,
    woken: Mutex<Woken>,
    notify: Notify,
    /// The turns of connections other than consumers since the last group.
    other_turns: AtomicUsize,
}

/// Has each task at most once.
#[derive(Debug, Default)]
struct Woken {
    consumers: VecDeque<Arc<Relay>>,
    others: Vec<Arc<Relay>>,
}

/// The waker of one task.
#[derive(Debug)]
struct Relay {
    task: Waker,
    thread: ThreadId,
    wake_queue: Weak<WakeQueue>,
    is_queued: AtomicBool,
    is_consumer: AtomicBool,
}

impl WakeQueue {
    /// The wake queue of the calling thread, which must run [`Self::run`].
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            thread: std::thread::current().id(),
            woken: Mutex::default(),
            notify: Notify::new(),
            other_turns: AtomicUsize::new(0),
        })
    }

    /// Passes wake-ups on to their tasks, until cancelled.
    pub(super) async fn run(self: Arc<Self>) {
        let mut next = Vec::new();
        loop {
            self.notify.notified().await;
            // No consumer has waited during the turns so far.
            self.other_turns.store(0, Ordering::Relaxed);
            while self.pass_on(&mut next) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Wakes all other tasks, and then one group of consumers. Returns whether more consumers wait. `next` is only a buffer.
    fn pass_on(&self, next: &mut Vec<Arc<Relay>>) -> bool {
        let group = self.other_turns.swap(0, Ordering::Relaxed).max(GROUP_MIN);
        let mut woken = self.woken.lock();
        let waiting = woken.consumers.len();
        next.append(&mut woken.others);
        next.extend(woken.consumers.drain(..group.min(waiting)));
        drop(woken);
        for relay in next.drain(..) {
            // Before the task runs, so that a wake-up during its run is queued again. The swap also makes the
            // changes visible for which a later waker found the task queued.
            relay.is_queued.swap(false, Ordering::AcqRel);
            relay.task.wake_by_ref();
        }
        waiting > group
    }

    /// Runs a future that is woken through this wake queue. It says in `is_consumer` whether its next turn can wait. The caller
    /// must stay in one task.
    pub(super) async fn relay<F: Future>(
        self: &Arc<Self>,
        mut work: Pin<&mut F>,
        is_consumer: &AtomicBool,
    ) -> F::Output {
        let mut own = None;
        poll_fn(|context| {
            let (relay, waker) = own.get_or_insert_with(|| {
                let relay = Arc::new(Relay {
                    task: context.waker().clone(),
                    thread: self.thread,
                    wake_queue: Arc::downgrade(self),
                    is_queued: AtomicBool::new(false),
                    is_consumer: AtomicBool::new(false),
                });
                (Arc::clone(&relay), Waker::from(relay))
            });
            let polled = work.as_mut().poll(&mut Context::from_waker(waker));
            let is_consumer = is_consumer.load(Ordering::Relaxed);
            relay.is_consumer.store(is_consumer, Ordering::Relaxed);
            if !is_consumer {
                self.other_turns.fetch_add(1, Ordering::Relaxed);
            }
            polled
        })
        .await
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let is_consumer = self.is_consumer.load(Ordering::Relaxed);
        if !is_consumer && THREAD.with(|thread| *thread == self.thread) {
            return self.task.wake_by_ref();
        }
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        // Without a wake queue the thread has ended.
        let Some(wake_queue) = self.wake_queue.upgrade() else {
            return;
        };
        let mut woken = wake_queue.woken.lock();
        let is_first = woken.consumers.is_empty() && woken.others.is_empty();
        match is_consumer {
            true => woken.consumers.push_back(Arc::clone(self)),
            false => woken.others.push(Arc::clone(self)),
        }
        drop(woken);
        if is_first {
            wake_queue.notify.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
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

        /// Gives a new task one turn, and returns its waker.
        fn waker(self: &Arc<Self>, wake_queue: &Arc<WakeQueue>, is_consumer: bool) -> Waker {
            let own_waker = pin!(poll_fn(|context| Poll::Ready(context.waker().clone())));
            let is_consumer = AtomicBool::new(is_consumer);
            match self.poll(pin!(wake_queue.relay(own_waker, &is_consumer))) {
                Poll::Ready(waker) => waker,
                Poll::Pending => unreachable!("the future is ready"),
            }
        }

        fn take(&self) -> usize {
            self.0.swap(0, Ordering::Relaxed)
        }
    }

    #[test]
    fn many_wake_ups_from_another_thread_wake_the_network_thread_only_once() {
        let wake_queue = WakeQueue::new();
        let (notified, tasks) = (Arc::<Count>::default(), Arc::<Count>::default());
        let mut response = pin!(Arc::clone(&wake_queue).run());
        assert!(notified.poll(response.as_mut()).is_pending());
        let wakers: Vec<_> = (0..50).map(|_| tasks.waker(&wake_queue, false)).collect();
        for _ in 0..2 {
            std::thread::scope(|scope| {
                scope.spawn(|| wakers.iter().chain(&wakers).for_each(Waker::wake_by_ref));
            });
            assert_eq!((notified.take(), tasks.take()), (1, 0));
            assert!(notified.poll(response.as_mut()).is_pending());
            assert_eq!(tasks.take(), 50);
        }
        wakers[0].wake_by_ref();
        assert_eq!((notified.take(), tasks.take()), (0, 1), "the same thread");
    }

    #[test]
    fn a_producer_overtakes_woken_consumers_but_they_keep_half_of_the_turns() {
        let wake_queue = WakeQueue::new();
        let [notified, consumers, producers] = [(); 3].map(|()| Arc::<Count>::default());
        let mut response = pin!(Arc::clone(&wake_queue).run());
        let mut next_group = || {
            assert!(notified.poll(response.as_mut()).is_pending());
            (producers.take(), consumers.take())
        };
        for _ in 0..500 {
            consumers.waker(&wake_queue, true).wake();
        }
        assert_eq!(next_group(), (0, GROUP_MIN));
        let producer = producers.waker(&wake_queue, false);
        std::thread::spawn(|| producer.wake()).join().unwrap();
        assert_eq!(next_group(), (1, GROUP_MIN));
        for _ in 0..100 {
            drop(producers.waker(&wake_queue, false));
        }
        assert_eq!(next_group(), (0, 100));
        let rest: usize = (0..500).map(|_| next_group().1).sum();
        assert_eq!(rest, 400 - 2 * GROUP_MIN);
    }

    #[tokio::test]
    async fn tasks_on_a_network_thread_miss_no_wakeup_from_other_threads() {
        let wake_queue = WakeQueue::new();
        tokio::spawn(Arc::clone(&wake_queue).run());
        let talk = |number| {
            let wake_queue = Arc::clone(&wake_queue);
            let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
            std::thread::spawn(move || (0..2000).try_for_each(|n| sender.blocking_send(n)));
            tokio::spawn(async move {
                let listen = pin!(async { while receiver.recv().await.is_some() {} });
                wake_queue
                    .relay(listen, &AtomicBool::new(number % 2 == 0))
                    .await;
            })
        };
        let all = futures_util::future::try_join_all((0..4).map(talk));
        let ended = tokio::time::timeout(Duration::from_secs(60), all).await;
        ended.expect("a task sleeps").unwrap();
    }
}
