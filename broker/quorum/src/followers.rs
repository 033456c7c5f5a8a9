//! The part of the metadata log that the other nodes have stored, as the leader knows it.
//!
//! A heartbeat to the controller can claim anything. A response to entries comes from the member's
//! own address, over a connection that names the node. Only these responses decide whether a node
//! gets a vote, because a vote for a node that does not exist can make the quorum unavailable
//! permanently.

use std::collections::HashMap;
use std::time::Duration;

use highwater_protocol::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Entries that an up-to-date follower may lack. The leader's log still has them, so the follower
/// needs no snapshot.
const ENTRIES_BEHIND_MAX: u64 = super::KEPT_ENTRIES;

/// The followers' responses to entries and heartbeats of this node.
#[derive(Debug)]
pub(super) struct Followers {
    by_node: Mutex<HashMap<NodeId, Follower>>,
    responded: Notify,
    /// After a longer silence the measured time of a follower starts again.
    silence_max: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Follower {
    /// The term in which this node led and received the response.
    term: u64,
    /// Index of the last entry that the follower has stored.
    stored: u64,
    /// When the latest message that it accepted in this term was sent.
    sent: Instant,
    /// First and last response without a longer silence between them.
    since: Instant,
    last: Instant,
}

impl Followers {
    pub(super) fn new(silence_max: Duration) -> Self {
        Self {
            by_node: Mutex::default(),
            responded: Notify::new(),
            silence_max,
        }
    }

    /// Records a response to the leader of `term`: the follower has accepted a message that was sent
    /// at `sent` or later, and has stored the log up to `stored`.
    pub(super) fn note(&self, node: NodeId, term: u64, sent: Instant, stored: u64) {
        let now = Instant::now();
        let mut by_node = self.by_node.lock();
        let follower = by_node.entry(node).or_insert(Follower {
            term,
            stored,
            sent,
            since: now,
            last: now,
        });
        if term < follower.term {
            return;
        }
        if term > follower.term {
            // A new leader may have truncated the follower's log.
            follower.term = term;
            follower.stored = stored;
            follower.sent = sent;
        }
        if now.duration_since(follower.last) > self.silence_max {
            follower.since = now;
        }
        follower.last = now;
        follower.stored = follower.stored.max(stored);
        follower.sent = follower.sent.max(sent);
        drop(by_node);
        self.responded.notify_waiters();
    }

    /// Whether a node has accepted a message of this term that was sent after `time`. A response to an
    /// earlier message proves nothing, however late it arrives.
    pub(super) fn has_followed(&self, node: NodeId, term: u64, time: Instant) -> bool {
        let by_node = self.by_node.lock();
        let follower = by_node.get(&node);
        follower.is_some_and(|follower| follower.term == term && follower.sent > time)
    }

    /// Waits until the responses fulfil a condition.
    pub(super) async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let responded = self.responded.notified();
            if holds() {
                return;
            }
            responded.await;
        }
    }

    /// Index of the last entry that a follower has acknowledged in this term.
    pub(super) fn stored(&self, node: NodeId, term: u64) -> Option<u64> {
        let by_node = self.by_node.lock();
        let follower = by_node.get(&node)?;
        (follower.term == term).then_some(follower.stored)
    }

    /// Whether a follower has responded without interruption for `silence_max`, and has the log
    /// except for its last entries.
    pub(super) fn keeps_up(&self, node: NodeId, term: u64, last_index: u64) -> bool {
        let by_node = self.by_node.lock();
        by_node.get(&node).is_some_and(|follower| {
            follower.term == term
                && follower.last.elapsed() <= self.silence_max
                && follower.since.elapsed() >= self.silence_max
                && follower.stored + ENTRIES_BEHIND_MAX >= last_index
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(1);
    const NODE: NodeId = NodeId::new(2);

    #[tokio::test(start_paused = true)]
    async fn a_follower_counts_as_caught_up_only_after_responding_steadily_for_a_while() {
        let followers = Followers::new(SILENCE);
        assert!(!followers.keeps_up(NODE, 1, 0), "no response yet");
        for _ in 0..4 {
            assert!(!followers.keeps_up(NODE, 1, 10));
            followers.note(NODE, 1, Instant::now(), 10);
            tokio::time::advance(SILENCE / 4).await;
        }
        assert!(followers.keeps_up(NODE, 1, 10));
        assert!(followers.keeps_up(NODE, 1, 10 + ENTRIES_BEHIND_MAX));
        assert!(!followers.keeps_up(NODE, 1, 11 + ENTRIES_BEHIND_MAX));
        assert!(!followers.keeps_up(NODE, 2, 10), "no response in term 2");
    }

    #[tokio::test(start_paused = true)]
    async fn one_response_after_a_long_silence_does_not_make_a_follower_count_as_caught_up() {
        let followers = Followers::new(SILENCE);
        followers.note(NODE, 1, Instant::now(), 10);
        tokio::time::advance(SILENCE * 2).await;
        assert!(!followers.keeps_up(NODE, 1, 10), "silent");
        followers.note(NODE, 1, Instant::now(), 10);
        assert!(!followers.keeps_up(NODE, 1, 10), "just back");
    }

    #[tokio::test(start_paused = true)]
    async fn a_followers_acknowledged_index_is_tracked_only_for_the_latest_term() {
        let followers = Followers::new(SILENCE);
        followers.note(NODE, 1, Instant::now(), 10);
        followers.note(NODE, 1, Instant::now(), 4);
        assert_eq!(followers.stored(NODE, 1), Some(10));
        followers.note(NODE, 2, Instant::now(), 7);
        followers.note(NODE, 1, Instant::now(), 12);
        assert_eq!(followers.stored(NODE, 2), Some(7));
        assert_eq!(followers.stored(NODE, 1), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_response_to_an_earlier_request_does_not_confirm_leadership() {
        let followers = Followers::new(SILENCE);
        let sent = Instant::now();
        tokio::time::advance(SILENCE).await;
        let requested_at = Instant::now();
        tokio::time::advance(SILENCE).await;
        followers.note(NODE, 1, sent, 10);
        assert!(!followers.has_followed(NODE, 1, requested_at));
        followers.note(NODE, 1, Instant::now(), 10);
        assert!(followers.has_followed(NODE, 1, requested_at));
        assert!(
            !followers.has_followed(NODE, 2, requested_at),
            "another term"
        );
    }
}
