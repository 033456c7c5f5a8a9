//! Keeps one user, or followers, which never end, from taking all streams of the console.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::visit::Problem;

const FOLLOWERS_MAX: usize = 10;
const STREAMS_PER_USER_MAX: usize = 6;

/// A search or a follower. It counts until it is dropped.
#[derive(Debug)]
pub(super) struct Share {
    user: Option<String>,
    follows: bool,
}

/// The searches and followers of one console.
#[derive(Debug, Default)]
pub(super) struct Shares(Mutex<Vec<Weak<Share>>>);

impl Shares {
    /// Admits a stream. On an open cluster, viewers have no user.
    pub(super) fn take(&self, user: Option<&str>, follows: bool) -> Result<Arc<Share>, Problem> {
        let mut all = self.0.lock();
        all.retain(|share| share.strong_count() > 0);
        let open = || all.iter().filter_map(Weak::upgrade);
        let own = open().filter(|share| share.user.as_deref() == user).count();
        if user.is_some() && own >= STREAMS_PER_USER_MAX {
            let message =
                format!("You already search or follow in {own} places. Stop one of them.");
            return Err(Problem::unavailable(message));
        }
        if follows && open().filter(|share| share.follows).count() >= FOLLOWERS_MAX {
            return Err(
                Problem::unavailable("Too many viewers are following topics.")
                    .hint("Try again later, or run highwater console on your own machine."),
            );
        }
        let share = Arc::new(Share {
            user: user.map(str::to_owned),
            follows,
        });
        all.push(Arc::downgrade(&share));
        Ok(share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_one_user_nor_followers_take_all_streams() {
        let shares = Shares::default();
        let fill = |user| -> Vec<_> {
            (0..100)
                .map_while(|_| shares.take(user, true).ok())
                .collect()
        };
        let (greedy, others) = (fill(Some("eve")), fill(None));
        assert_eq!((greedy.len(), others.len()), (6, 4));
        assert!(shares.take(Some("eve"), false).is_err());
        assert!(shares.take(Some("admin"), false).is_ok());
        drop(greedy);
        assert!(shares.take(Some("eve"), true).is_ok());
    }
}
