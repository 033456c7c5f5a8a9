use super::*;

#[test]
fn the_retry_backoff_doubles_up_to_its_maximum() {
    let mut coordinator = Coordinator::new("backoff=1s..6s attempts=9");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 1);
    for (attempt, (least, most)) in (1..).zip([
        (1000, 1250),
        (2000, 2500),
        (4000, 5000),
        (6000, 6000),
        (6000, 6000),
    ]) {
        assert_eq!(coordinator.lease(&mut leader, 0, 1), [(0, attempt)]);
        leader.release(holder(0), Some(Verdict::Retry), coordinator.time.now);
        coordinator.pass(least - 20);
        assert_eq!(coordinator.lease(&mut leader, 0, 1), []);
        coordinator.pass(most - least + 20);
    }
}

#[test]
fn setting_the_clock_back_does_not_delay_the_redelivery_of_a_queue_record() {
    let mut coordinator = Coordinator::new("backoff=1s..2s");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 1);
    coordinator.lease(&mut leader, 0, 1);
    leader.release(holder(0), None, coordinator.time.now);
    coordinator.store(&mut leader).unwrap();
    coordinator.time.expiry = ExpiryTime::exact(Timestamp::from_millis(0));
    let mut leader = coordinator.load();
    coordinator.pass(2000);
    assert_eq!(coordinator.lease(&mut leader, 0, 1), [(0, 2)]);
}

#[test]
fn a_queue_delivers_new_records_at_offsets_reused_after_an_unclean_election() {
    let mut coordinator = Coordinator::new("");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 3000);
    coordinator.lease(&mut leader, 0, 10);
    leader
        .settle(
            holder(0),
            None,
            &[settlement(Verdict::Accept, (1, 9), 0)],
            coordinator.time.now,
        )
        .unwrap();
    coordinator.store(&mut leader).unwrap();
    let mut leader = coordinator.load_in(1, 5).unwrap();
    coordinator.admit(&mut leader, 7);
    coordinator.store(&mut leader).unwrap();
    let mut leader = coordinator.load();
    assert_eq!(
        coordinator.lease(&mut leader, 0, 9),
        [(0, 1), (5, 1), (6, 1)]
    );
    assert_eq!(
        coordinator.log.len(),
        3,
        "the queue, its partition and one page"
    );
}

#[test]
fn acknowledging_several_offset_ranges_fails_entirely_if_one_is_not_leased_to_the_worker() {
    let mut coordinator = Coordinator::new("");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 4);
    coordinator.lease(&mut leader, 0, 2);
    coordinator.lease(&mut leader, 1, 1);
    for other in [(1, 2), (3, 3), (4, Offset::MAX.get())] {
        let requested = [(0, 0), other].map(|range| settlement(Verdict::Accept, range, 0));
        let error = leader
            .settle(holder(0), None, &requested, coordinator.time.now)
            .unwrap_err();
        assert_eq!(
            (error.code, leader.leases()[&holder(0)]),
            (ErrorCode::LeaseLost, 2)
        );
    }
}

#[test]
fn a_queue_keeps_per_key_order_when_records_are_deleted_from_the_log() {
    let mut coordinator = Coordinator::new("order=key");
    let (mut leader, now) = (coordinator.load(), coordinator.time.now);
    let records = (0..4).map(|offset| Seen {
        offset: Offset::new(offset),
        key: Some(NonZeroU32::MIN),
        not_before: now,
        flaw: None,
    });
    leader.admit(records, Offset::new(4), now);
    for (gone, expected) in [(0, &[(1, 1)][..]), (2, &[])] {
        leader.forget(Offset::ZERO..=Offset::MAX, None, |offset| {
            offset.get() == gone
        });
        coordinator.store(&mut leader).unwrap();
        assert_eq!(coordinator.lease(&mut leader, 0, 9), expected);
    }
    // The worker may still be at it.
    leader.release(holder(0), None, now);
    leader
        .settle(
            holder(0),
            None,
            &[settlement(Verdict::Accept, (1, 1), 0)],
            now,
        )
        .unwrap();
    coordinator.store(&mut leader).unwrap();
    assert_eq!(coordinator.lease(&mut leader, 0, 9), [(3, 1)]);
}

#[test]
fn a_record_with_an_unreadable_time_stays_dead_behind_another_of_its_key_after_a_load() {
    let mut coordinator = Coordinator::new("order=key delay=header dead.letters=dead lease=1s");
    let (mut leader, now) = (coordinator.load(), coordinator.time.now);
    let records = (0..3).map(|offset| Seen {
        offset: Offset::new(offset),
        key: Some(NonZeroU32::MIN),
        not_before: now,
        flaw: (offset == 1).then_some("no time"),
    });
    leader.admit(records, Offset::new(3), now);
    coordinator.store(&mut leader).unwrap();
    let mut leader = coordinator.load();
    coordinator.pass(1000);
    for offset in [0, 2] {
        assert_eq!(coordinator.lease(&mut leader, 0, 9), [(offset, 1)]);
        let accept = [settlement(Verdict::Accept, (offset, offset), 1)];
        leader
            .settle(holder(0), None, &accept, coordinator.time.now)
            .unwrap();
        coordinator.store(&mut leader).unwrap();
    }
    let dead = leader.dead().map(|dead| (dead.offset.get(), dead.attempts));
    assert_eq!(dead.collect::<Vec<_>>(), [(1, 0)]);
}
