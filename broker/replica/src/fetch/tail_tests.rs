//! Consumers that wait at the end of a partition.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::{Acks, FetchPartition, FetchRequest, FetchTopic, Isolation};
use highwater_storage::Durability;

use super::Fetch;
use crate::dirty_keys::DirtyKeys;
use crate::test_replica::{Replica, key};

/// A consumer's long poll from this offset.
pub(super) fn request(leader_epoch: Option<LeaderEpoch>, offset: Offset) -> FetchRequest {
    let requested = FetchPartition {
        partition: key().1,
        leader_epoch,
        offset,
        last_epoch: None,
        durable_end: None,
        log_start: None,
        bytes_max: 1 << 20,
        clean_end: None,
    };
    FetchRequest {
        replica: None,
        wait_ms_max: 500,
        bytes_min: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        topics: vec![FetchTopic {
            topic_id: key().0,
            partitions: vec![requested],
        }],
        ..FetchRequest::default()
    }
}

fn long_poll(leader: &Replica) -> Fetch {
    let partition = &leader.partition;
    let request = request(partition.leads_in(), partition.high_watermark());
    leader
        .fetches()
        .begin(request, Moment::from_millis(1))
        .unwrap()
}

#[test]
fn a_long_poll_notices_what_happened_between_its_first_look_and_its_registration() {
    let events: [fn(&Replica); 5] = [
        |leader| {
            leader.append(1, "x", Acks::All).unwrap();
        },
        |leader| leader.lead(2, &[1], 1),
        |leader| leader.partition.become_idle(LeaderEpoch::new(2)),
        |leader| leader.partition.retire(),
        |leader| leader.partition.quarantine("a test".into()),
    ];
    for (number, event) in events.into_iter().enumerate() {
        let leader = Replica::manual(1, Durability::Replicated);
        leader.lead(1, &[1], 1);
        let mut fetch = long_poll(&leader);
        assert!(fetch.is_at_tail() && !fetch.is_enough());
        event(&leader);
        assert!(!fetch.is_at_tail(), "event {number}");
        fetch.look_again(&leader.fetches());
        assert!(fetch.is_enough(), "event {number}");
        let topics = fetch.finish(leader.fetches().sessions).topics;
        assert_eq!((topics.len(), topics[0].partitions.len()), (1, 1));
    }
}

#[test]
fn a_sync_wakes_readers_only_if_it_commits_records() {
    for (isr, commits) in [(&[1][..], true), (&[1, 2][..], false)] {
        let leader = Replica::manual(1, Durability::Synced);
        leader.lead(1, isr, 1);
        let appended = leader.append(1, "x", Acks::Leader).unwrap();
        let (reader, producer) = (Arc::<DirtyKeys>::default(), Arc::<DirtyKeys>::default());
        let _reading = leader.partition.mark_progress(&reader);
        let _producing = leader
            .partition
            .mark_acknowledgement(&producer, appended.ack);
        leader.log().flush().unwrap();
        leader.partition.on_durable(leader.log().durable_end());
        assert!(!producer.is_empty());
        assert_eq!(!reader.is_empty(), commits);
    }
}

/// A producer's task, which checks at its wake-up what a fetch session would find.
#[derive(Default)]
struct Producer {
    session: Arc<DirtyKeys>,
    has_seen_the_mark: AtomicBool,
}

impl Wake for Producer {
    fn wake(self: Arc<Self>) {
        let is_marked = !self.session.is_empty();
        self.has_seen_the_mark.store(is_marked, Ordering::Relaxed);
    }
}

#[test]
fn a_fetch_session_is_marked_before_the_records_are_acknowledged() {
    let leader = Replica::manual(1, Durability::Synced);
    leader.lead(1, &[1], 1);
    let appended = leader.append(1, "x", Acks::All).unwrap();
    let (producer, acknowledged) = (Arc::<Producer>::default(), Arc::<DirtyKeys>::default());
    let partition = &leader.partition;
    let _reading = partition.mark_progress(&producer.session);
    let _producing = partition.mark_acknowledgement(&acknowledged, appended.ack);
    let waker = Waker::from(Arc::clone(&producer));
    let waiting = pin!(acknowledged.marked());
    assert!(waiting.poll(&mut Context::from_waker(&waker)).is_pending());
    leader.log().flush().unwrap();
    partition.on_durable(leader.log().durable_end());
    assert!(producer.has_seen_the_mark.load(Ordering::Relaxed));
}
