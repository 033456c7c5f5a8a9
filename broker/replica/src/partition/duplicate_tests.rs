//! A duplicate is acknowledged no sooner than the first append of the same batch is safe.

use bytes::Bytes;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::Acks;

use super::*;
use crate::test_replica::{Replica, stamped};

const EPOCH: LeaderEpoch = LeaderEpoch::new(4);
const NOW: Timestamp = Timestamp::from_millis(1);

fn batch(sequence: u32) -> Bytes {
    let mut builder = stamped(7, 0, sequence);
    for _ in 0..2 {
        builder.push(NOW, None, Some(b"value"), &[]);
    }
    builder.build()
}

/// A leader of a `synced` topic, whose log is only synced when a test does it.
fn leader() -> Replica {
    let leader = Replica::manual(1, Durability::Synced);
    leader.lead_among(EPOCH.get(), &[1], &[1]);
    leader
}

#[test]
fn a_retried_batch_is_not_acknowledged_before_the_original_batch() {
    let leader = leader();
    let partition = &leader.partition;
    let append = |sequence, acks| leader.write(&batch(sequence), acks, NOW);
    for (n, acks) in [Acks::All, Acks::Leader].into_iter().enumerate() {
        let sequence = n as u32 * 4;
        let first = append(sequence, acks);
        let end = first.base_offset.unwrap().get() + 2;
        append(sequence + 2, acks);
        let again = append(sequence, acks);
        assert!(again.is_duplicate && !first.is_duplicate);
        assert_eq!(again.base_offset, first.base_offset);
        let waits_for = match acks {
            Acks::All => AckWhen::Committed(Offset::new(end)),
            _ => AckWhen::Durable(Offset::new(end)),
        };
        assert_eq!((first.ack, again.ack), (waits_for, waits_for));
        let state = partition.acknowledgement(EPOCH, again.ack);
        assert_eq!(state, Acknowledgement::Waiting);
        // The duplicate waits for its own records, not for later ones.
        partition.on_durable(Offset::new(end));
        let state = partition.acknowledgement(EPOCH, again.ack);
        assert_eq!(state, Acknowledgement::Done);
        assert_eq!(append(sequence, acks).ack, AckWhen::Now);
        partition.on_durable(Offset::new(end + 2));
    }
    assert_eq!(partition.log().end(), Offset::new(8));
}

#[test]
fn a_duplicate_of_an_old_batch_is_acknowledged_only_when_the_whole_log_is_committed() {
    let leader = leader();
    let append = |sequence| leader.write(&batch(sequence), Acks::All, NOW);
    for n in 0..8 {
        append(n * 2);
    }
    let again = append(0);
    assert!(again.is_duplicate);
    assert_eq!(again.base_offset, None);
    assert_eq!(again.ack, AckWhen::Committed(Offset::new(16)));
    assert_eq!(leader.log().end(), Offset::new(16));
}
