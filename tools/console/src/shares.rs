//! What all viewers share, and how much of it one user gets.
//!
//! A request takes from its user's part first, so the requests of a greedy user wait for each other and not in the queue of
//! all. The viewers of an open cluster cannot be told apart: they have no user, and together get everything.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The pools of one console.
#[derive(Debug)]
pub(crate) struct Pools {
    /// Pages that are being made.
    pub(crate) pages: Pool,
    /// Large forms, until their responses are sent.
    pub(crate) large_forms: Pool,
    /// Requests that read or write records.
    pub(crate) streams: Pool,
    /// The streams that never end.
    pub(crate) followers: Pool,
    /// Threads that examine records.
    pub(crate) threads: Pool,
    /// Bytes of the large batches that pages and downloads hold.
    pub(crate) batch_bytes: Pool,
}

impl Default for Pools {
    fn default() -> Self {
        Self {
            pages: Pool::new(32, 8),
            large_forms: Pool::new(4, 1),
            streams: Pool::new(16, 6),
            followers: Pool::new(10, 6),
            threads: Pool::new(4, 2),
            batch_bytes: Pool::new(256 << 20, 128 << 20),
        }
    }
}

/// A number of places or bytes.
#[derive(Debug)]
pub(crate) struct Pool {
    all: Arc<Semaphore>,
    per_user: usize,
    /// The users who hold something or wait for it.
    users: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Pool {
    fn new(total: usize, per_user: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(total)),
            per_user,
            users: Mutex::default(),
        }
    }

    /// The share of a user. All sessions of the user have the same.
    pub(crate) fn share(&self, user: Option<&str>) -> Share {
        let own = user.map(|user| {
            let mut users = self.users.lock();
            users.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
                users.retain(|_, own| own.strong_count() > 0);
                let own = Arc::new(Semaphore::new(self.per_user));
                users.insert(user.to_owned(), Arc::downgrade(&own));
                own
            })
        });
        let all = Arc::clone(&self.all);
        Share { own, all }
    }
}

/// One user's access to a pool.
#[derive(Debug, Clone)]
pub(crate) struct Share {
    own: Option<Arc<Semaphore>>,
    all: Arc<Semaphore>,
}

/// A part of a pool, until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    _own: Option<OwnedSemaphorePermit>,
    _all: OwnedSemaphorePermit,
}

/// What has no capacity left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Full {
    Share,
    Pool,
}

impl Share {
    /// Waits for one place.
    pub(crate) async fn take(&self) -> Permit {
        let own = match self.own.clone() {
            Some(own) => own.acquire_owned().await.ok(),
            None => None,
        };
        let all = Arc::clone(&self.all).acquire_owned().await;
        Permit {
            _own: own,
            _all: all.expect("a pool is never closed"),
        }
    }

    /// Takes an amount without waiting.
    pub(crate) fn try_take(&self, amount: usize) -> Result<Permit, Full> {
        let amount = u32::try_from(amount).unwrap_or(u32::MAX);
        let take = |from: &Arc<Semaphore>| Arc::clone(from).try_acquire_many_owned(amount);
        let own = self.own.as_ref().map(take).transpose();
        Ok(Permit {
            _own: own.map_err(|_| Full::Share)?,
            _all: take(&self.all).map_err(|_| Full::Pool)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn one_console_user_cannot_take_all_the_capacity_shared_with_other_users() {
        let pool = Pool::new(10, 6);
        let take = |user| pool.share(user).try_take(1);
        let fill = |user| -> Vec<_> { (0..100).map_while(|_| take(user).ok()).collect() };
        assert_eq!(fill(None).len(), 10);
        let (greedy, others) = (fill(Some("eve")), fill(None));
        assert_eq!((greedy.len(), others.len()), (6, 4));
        assert_eq!(take(Some("eve")).err(), Some(Full::Share));
        assert_eq!(take(Some("admin")).err(), Some(Full::Pool));
        drop(greedy);
        assert_eq!(fill(Some("admin")).len(), 6);
        assert_eq!(pool.users.lock().len(), 1);
    }

    #[test]
    fn the_requests_of_one_user_do_not_queue_ahead_of_others() {
        let pages = Pools::default().pages;
        let eve = pages.share(Some("eve"));
        let mut requests: Vec<_> = (0..100).map(|_| Box::pin(eve.take())).collect();
        let polled = requests.iter_mut().map(|one| one.as_mut().now_or_never());
        let served: Vec<_> = polled.flatten().collect();
        assert_eq!(served.len(), 8);
        assert!(pages.share(Some("admin")).take().now_or_never().is_some());
    }
}
