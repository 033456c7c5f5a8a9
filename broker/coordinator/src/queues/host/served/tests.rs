use highwater_protocol::messages::Acks;
use highwater_replica::test_replica::{Replica, batch, wait_for};
use highwater_storage::without_waiting;
use highwater_storage::{Durability, EngineOptions};

use super::*;
use crate::queues::host::LedQueues;
use crate::queues::host::scan::{Stop, read};

fn hear(state: &mut State, id: usize) -> Known {
    let worker = Worker {
        member_id: id.to_string().into(),
        connection: 0,
    };
    state.hear(&worker, Moment::default())
}

#[test]
fn idle_queue_consumers_are_evicted_when_the_partition_or_broker_limit_is_reached() {
    for (elsewhere, most) in [(0, 2 * MEMBERS_MAX), (WORKERS_MAX, 20)] {
        let counter = Arc::new(());
        let _elsewhere = Vec::from_iter(std::iter::repeat_n(Arc::clone(&counter), elsewhere));
        let mut state = State::new(Arc::clone(&counter), Moment::default());
        let waiting = hear(&mut state, 0);
        state.polls.push_back((waiting, Arc::default()));
        for id in 1..3 * MEMBERS_MAX {
            let new = hear(&mut state, id);
            assert_eq!(state.holder(&id.to_string()), Some(new.holder));
            assert!(state.workers.len() <= most);
        }
        assert_eq!(state.holder("0"), Some(waiting.holder));
        assert_eq!(
            Arc::strong_count(&counter),
            2 + elsewhere + state.workers.len()
        );
    }
}

#[test]
fn a_queue_opens_a_closed_segment_only_on_a_thread_that_may_block() {
    let leader = Replica::new(1, Durability::Replicated);
    leader.lead(1, &[1], 1);
    leader.append(1, "x", Acks::Leader).unwrap();
    leader.log().roll().unwrap();
    leader.append(1, "y", Acks::Leader).unwrap();
    wait_for("the seal", || {
        let mut files = std::fs::read_dir(leader.log().dir()).unwrap();
        files.any(|file| file.unwrap().path().extension() == Some("seal".as_ref()))
    });
    let leader = leader.reopened(EngineOptions::default(), |_| {});
    leader.lead(2, &[1], 1);
    wait_for("the high watermark", || {
        leader.partition.high_watermark() > Offset::ZERO
    });
    let (queue, _) = LedQueues::default().open("jobs").unwrap();
    let partition = Arc::clone(&leader.partition);
    let served = Served::new(&queue, partition, Arc::new(()), Moment::default());
    let (fetches, first) = (leader.fetches(), (Offset::ZERO, Isolation::ReadUncommitted));

    let tried = read(&fetches, &served, first, false);
    assert!(matches!(tried, Err(Stop::Blocks)));
    let located = without_waiting(|| leader.log().read(Offset::ZERO, Offset::MAX, 1 << 20));
    assert!(located.unwrap().is_none(), "the segment is still closed");
    let found = read(&fetches, &served, first, true).unwrap();
    assert_eq!(found.records.len(), batch(1, "x").len());
}
