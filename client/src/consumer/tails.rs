//! Commits past what the application never sees: markers of transactions, and aborted records.
//!
//! Otherwise a group that has handled everything stays before the end of a partition, and its offset is out of range once
//! retention has deleted the markers. A commit must never pass a record that was handed out and is not marked.

use std::collections::BTreeMap;

use super::commits::Mark;
use crate::reader::Key;

/// The last batch that was handed out in a partition, and the hidden batches after it.
#[derive(Debug)]
struct Tail {
    end: Mark,
    /// Whether the application's latest mark is `end`.
    is_handled: bool,
    hidden_until: Option<Mark>,
}

/// Empty unless the consumer commits in the background.
#[derive(Debug, Default)]
pub(super) struct Tails(BTreeMap<Key, Tail>);

impl Tails {
    pub(super) fn on_handed_out(&mut self, key: Key, end: Mark) {
        let tail = Tail {
            end,
            is_handled: false,
            hidden_until: None,
        };
        self.0.insert(key, tail);
    }

    /// Whether the position after a hidden batch may be committed now.
    pub(super) fn on_hidden(&mut self, key: Key, until: Mark) -> bool {
        match self.0.get_mut(&key) {
            Some(tail) if tail.end.ownership_epoch == until.ownership_epoch => {
                tail.hidden_until = Some(until);
                tail.is_handled
            }
            // Nothing was handed out since the partition was assigned.
            _ => true,
        }
    }

    /// The position to commit for a mark of the application.
    pub(super) fn on_marked(&mut self, key: Key, mark: Mark) -> Mark {
        let Some(tail) = self.0.get_mut(&key) else {
            return mark;
        };
        tail.is_handled = tail.end == mark;
        match tail.hidden_until {
            Some(until) if tail.is_handled && until.offset > mark.offset => until,
            _ => mark,
        }
    }

    /// Records that were handed out before a seek still hold the commit back.
    pub(super) fn on_seek(&mut self, key: Key) {
        if let Some(tail) = self.0.get_mut(&key) {
            tail.hidden_until = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{Offset, PartitionId, TopicId};

    use super::*;

    fn key() -> Key {
        (TopicId::from_bytes([7; 16]), PartitionId::new(0))
    }

    fn at(offset: u64) -> Mark {
        Mark {
            ownership_epoch: 1,
            era: 1,
            offset: Offset::new(offset),
            leader_epoch: None,
        }
    }

    #[test]
    fn the_consumer_commits_past_transaction_markers_only_after_earlier_records_are_processed() {
        let mut tails = Tails::default();
        assert!(tails.on_hidden(key(), at(1)), "nothing was handed out");
        tails.on_handed_out(key(), at(5));
        assert!(!tails.on_hidden(key(), at(6)));
        assert_eq!(tails.on_marked(key(), at(3)), at(3), "part of the batch");
        assert!(!tails.on_hidden(key(), at(7)));
        assert_eq!(tails.on_marked(key(), at(5)), at(7));
        assert!(tails.on_hidden(key(), at(8)));

        tails.on_handed_out(key(), at(10));
        assert!(!tails.on_hidden(key(), at(11)));
        assert_eq!(tails.on_marked(key(), at(5)), at(5), "an earlier batch");
    }

    #[test]
    fn a_consumer_does_not_commit_past_unprocessed_records_even_after_a_seek() {
        let mut tails = Tails::default();
        tails.on_handed_out(key(), at(5));
        assert!(!tails.on_hidden(key(), at(9)));
        tails.on_seek(key());
        assert!(!tails.on_hidden(key(), at(1)));
        assert_eq!(tails.on_marked(key(), at(5)), at(5));

        tails.on_handed_out(key(), at(12));
        assert!(tails.on_hidden(
            key(),
            Mark {
                ownership_epoch: 2,
                ..at(6)
            }
        ));
    }
}
