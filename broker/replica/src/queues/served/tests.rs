use super::*;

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
