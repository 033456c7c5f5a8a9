//! Decides whether a leader *holds* the fetches of its followers, so that each of their commits takes more records.
//!
//! A follower commits once per response, and cannot tell who waits for it. The leader can: it holds fetches only while all of
//! its recent appends were deferrable, and they are a crowd (see `commit_delay`). Any other append releases the fetches at once.
//!
//! A hold does not depend on this broker's commits. So a hung disk cannot extend it, and the commits for partitions that this
//! broker follows do not end it, which would let brokers release each other's fetches all the time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::commit_delay::CommitDelay;
use crate::engine::Engine;

/// After an urgent append nothing is held for this many of the longest lingers, so that a busy follower gets it at once too.
const CALM_LINGERS: u32 = 4;

/// See the module.
pub(super) struct Followers {
    longest: Duration,
    /// Whether there is a `streak`. Without one, neither urgent appends nor fetches take the lock.
    has_streak: AtomicBool,
    streak: Mutex<Option<Streak>>,
}

/// The deferrable appends since the last urgent one.
struct Streak {
    began: Instant,
    pace: CommitDelay,
    /// The end of the latest hold, which all followers share.
    hold_end: Instant,
    /// The fetches in that hold.
    held: Vec<Waker>,
}

impl Followers {
    pub(super) fn new(longest: Duration) -> Self {
        Self {
            longest,
            has_streak: AtomicBool::new(false),
            streak: Mutex::new(None),
        }
    }

    pub(super) fn has_streak(&self) -> bool {
        self.has_streak.load(Ordering::Acquire)
    }

    pub(super) fn on_deferrable(&self, now: Instant) {
        let mut guard = self.streak.lock();
        self.has_streak.store(true, Ordering::Release);
        let streak = guard.get_or_insert_with(|| Streak {
            began: now,
            pace: CommitDelay::new(self.longest),
            hold_end: now,
            held: Vec::new(),
        });
        streak.pace.on_deferrable(0, now);
    }

    pub(super) fn on_urgent(&self) {
        if !self.has_streak() {
            return;
        }
        let mut guard = self.streak.lock();
        self.has_streak.store(false, Ordering::Release);
        let ended = guard.take();
        drop(guard);
        for waker in ended.into_iter().flat_map(|streak| streak.held) {
            waker.wake();
        }
    }

    fn hold(&self, now: Instant) -> Option<Instant> {
        let mut guard = self.streak.lock();
        let streak = guard.as_mut()?;
        if now < streak.began + self.longest * CALM_LINGERS {
            return None;
        }
        let end = streak.pace.until(now, now)?;
        if now >= streak.hold_end {
            streak.hold_end = end;
            // Their timers are due.
            streak.held.clear();
        }
        Some(streak.hold_end)
    }

    fn poll_release(&self, waker: &Waker) -> Poll<()> {
        let mut guard = self.streak.lock();
        // A streak without a hold has replaced the one that held the caller.
        let Some(streak) = guard.as_mut().filter(|one| one.hold_end > one.began) else {
            return Poll::Ready(());
        };
        if !streak.held.iter().any(|known| known.will_wake(waker)) {
            streak.held.push(waker.clone());
        }
        Poll::Pending
    }
}

impl Engine {
    /// The time until which a small response to a follower should wait for more records; `None` if it should be sent at once.
    /// The caller sets a timer, and also waits for [`Self::poll_followers_released`].
    #[must_use]
    pub fn hold_followers(&self) -> Option<Instant> {
        let followers = &self.shared.journal.followers;
        if !followers.has_streak() {
            return None;
        }
        followers.hold(Instant::now())
    }

    /// Is ready when an urgent append has ended the [hold](Self::hold_followers) early.
    pub fn poll_followers_released(&self, waker: &Waker) -> Poll<()> {
        self.shared.journal.followers.poll_release(waker)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use std::task::Wake;

    use super::*;

    const LONGEST: Duration = Duration::from_millis(2);

    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// Appends evenly for a second. Returns the number of responses to a follower that takes no time.
    fn responses(followers: &Followers, now: &mut Instant, appends: u32) -> usize {
        let mut times = BTreeSet::new();
        for _ in 0..appends {
            *now += Duration::from_secs(1) / appends;
            followers.on_deferrable(*now);
            let sent = followers.hold(*now).unwrap_or(*now);
            assert!(sent <= *now + LONGEST);
            times.insert(sent);
        }
        times.len()
    }

    #[test]
    fn only_a_crowd_shares_responses_to_followers() {
        for (longest, appends, expected) in [
            (LONGEST, 900, 900..=900),
            (LONGEST, 5000, 500..=550),
            (Duration::ZERO, 5000, 5000..=5000),
        ] {
            let found = responses(&Followers::new(longest), &mut Instant::now(), appends);
            assert!(expected.contains(&found), "{found} for {appends}");
        }
    }

    #[test]
    fn an_urgent_append_releases_held_fetches_whatever_follows_it() {
        let (followers, mut now) = (Followers::new(LONGEST), Instant::now());
        responses(&followers, &mut now, 5000);
        let flag = Arc::new(Woken(AtomicBool::new(false)));
        let waker = Waker::from(Arc::clone(&flag));
        assert!(followers.poll_release(&waker).is_pending());
        followers.on_urgent();
        assert!(flag.0.load(Ordering::Relaxed));
        for _ in 0..100 {
            followers.on_deferrable(now);
        }
        assert_eq!(followers.hold(now), None);
        assert!(followers.poll_release(&waker).is_ready());
    }
}
