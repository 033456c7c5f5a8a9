use std::collections::BTreeSet;

use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::random::Random;

use super::*;

#[test]
fn a_leaders_queue_state_update_is_fenced_if_the_coordinator_lost_the_previous_update() {
    let mut coordinator = Coordinator::new("");
    let mut leader = coordinator.load();
    let before = coordinator.log.clone();
    coordinator.admit(&mut leader, 1024);
    coordinator.store(&mut leader).unwrap();
    coordinator.log = before;
    coordinator.fail_over();
    coordinator.admit(&mut leader, 2048);
    assert_eq!(coordinator.store(&mut leader), Err(ErrorCode::QueueFenced));
}

#[test]
fn a_recreated_queue_refuses_state_updates_and_acks_meant_for_the_deleted_queue() {
    let mut coordinator = Coordinator::new("");
    let mut old = coordinator.load();
    assert_eq!(coordinator.load_in(0, 0).unwrap_err(), ErrorCode::NotLeader);
    coordinator.admit(&mut old, 5000);
    coordinator.store(&mut old).unwrap();
    coordinator
        .alter(AlterQueueRequest::new("q", QueueAction::Delete))
        .unwrap();
    coordinator.pass(1000);
    assert_eq!(coordinator.log, BTreeMap::new());
    coordinator.fail_over();
    coordinator.alter(change(QueueAction::Create, "")).unwrap();
    let mut new = coordinator.load();
    assert_eq!(coordinator.store(&mut old), Err(ErrorCode::QueueFenced));
    coordinator.admit(&mut new, 1);
    let late = new.settle(
        holder(0),
        Some(old.token()),
        &[settlement(Verdict::Accept, (0, 0), 1)],
        coordinator.time.now,
    );
    assert_eq!(late.unwrap_err().code, ErrorCode::LeaseLost);
}

#[test]
fn a_queue_at_its_memory_limit_takes_no_new_jobs_until_some_are_acknowledged() {
    let mut coordinator = Coordinator::new("");
    coordinator.budget = 100_000;
    coordinator.fail_over();
    let mut leader = coordinator.load();
    for _ in 0..40 {
        coordinator.admit(&mut leader, 10_000);
        coordinator.store(&mut leader).unwrap();
    }
    let full = leader.next().get();
    assert!((3000..4000).contains(&full), "{full}");
    assert!(
        leader
            .write(AT, Vec::new(), false, coordinator.time)
            .report
            .is_full
    );
    coordinator
        .alter(AlterQueueRequest::new("another", QueueAction::Create))
        .unwrap();
    coordinator.lease(&mut leader, 0, 1000);
    leader
        .settle(
            holder(0),
            None,
            &[settlement(Verdict::Accept, (0, 999), 0)],
            coordinator.time.now,
        )
        .unwrap();
    coordinator.store(&mut leader).unwrap();
    coordinator.admit(&mut leader, 10_000);
    assert!(leader.next().get() >= full + 900);
}

#[test]
fn a_coordinator_that_has_loaded_more_than_its_budget_can_free_capacity_for_another_queue() {
    let mut coordinator = Coordinator::new("");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 3000);
    coordinator.store(&mut leader).unwrap();
    coordinator.budget = 1000;
    coordinator.fail_over();
    let another = || AlterQueueRequest::new("another", QueueAction::Create);
    assert_eq!(coordinator.alter(another()), Err(ErrorCode::QueueFull));
    coordinator.queues.raise_budget(1 << 20);
    coordinator.alter(another()).unwrap();
}

#[test]
fn invalid_queue_settings_are_refused_and_change_nothing() {
    let mut coordinator = Coordinator::new("");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 1);
    coordinator.store(&mut leader).unwrap();
    let before = coordinator.log.clone();
    for settings in [
        "dead.letters=t",
        "dead.letters=__offsets",
        "order=key",
        "lease=1m attempts=0",
        "colour=red",
    ] {
        assert_eq!(
            coordinator.alter(change(QueueAction::Change, settings)),
            Err(ErrorCode::InvalidConfig),
            "{settings}"
        );
    }
    assert_eq!(coordinator.log, before);
}

#[test]
fn random_bytes_as_queue_state_are_either_refused_or_load_without_error() {
    let (mut coordinator, mut random, mut served) =
        (Coordinator::new("dead.letters=dead"), Random::new(1), 0);
    for _ in 0..3000 {
        let runs = (0..random.below(20))
            .map(|_| {
                if random.one_in(2) {
                    0
                } else {
                    random.bits() as u8
                }
            })
            .collect();
        let pages = vec![QueuePage {
            number: *random.one_of(&[0, 1, Offset::MAX.get() / 1024, u64::MAX]),
            runs,
        }];
        let positions = vec![QueuePosition {
            at: AT,
            next: Offset::MAX,
            pages,
        }];
        if let Err(code) = coordinator.alter(AlterQueueRequest {
            positions,
            ..change(QueueAction::Change, "")
        }) {
            assert_eq!(code, ErrorCode::InvalidRequest);
            continue;
        }
        let mut leader = coordinator.load();
        served += coordinator.lease(&mut leader, 0, 5).len();
        leader.release(holder(0), None, coordinator.time.now);
        coordinator.store(&mut leader).unwrap();
        coordinator.load();
    }
    assert!(served > 100, "{served}");
}

#[test]
fn all_partitions_stay_assigned_when_worker_sessions_expire() {
    let mut coordinator = Coordinator::new("");
    for (workers, each) in [(300, 256), (110, 595), (109, 600), (2, 600), (1, 600)] {
        let mut beat =
            |worker: u32| {
                let request = QueueHeartbeatRequest {
                    queue: "q".to_owned(),
                    member_id: worker.to_string(),
                    epoch: GroupEpoch::ZERO,
                    is_leaving: false,
                    topics: None,
                    rack: None,
                };
                let Ok(QueueReply::Heartbeat(mut response)) = coordinator.ask(
                    QueueRequest::Heartbeat(request, String::new(), String::new()),
                ) else {
                    panic!("refused")
                };
                response.assigned.remove(0).partitions
            };
        for worker in 0..workers {
            beat(worker);
        }
        let assigned: Vec<_> = (0..workers).flat_map(beat).collect();
        assert_eq!(assigned.len() as u32, workers * each);
        assert_eq!(BTreeSet::from_iter(assigned).len() as u32, PARTITIONS);
        coordinator.pass(45_000);
    }
}

#[test]
fn workers_with_the_same_subscription_are_together_assigned_all_its_partitions() {
    let mut coordinator = Coordinator::new("");
    let mut beat = |worker: usize, topics: usize| {
        let names = ["t", "missing"].map(|name| TopicName::new(name).unwrap());
        let request = QueueHeartbeatRequest {
            queue: "q".to_owned(),
            member_id: worker.to_string(),
            epoch: GroupEpoch::ZERO,
            is_leaving: topics == 0,
            topics: Some(names[..topics].to_vec()),
            rack: None,
        };
        let request = QueueRequest::Heartbeat(request, String::new(), String::new());
        let Ok(QueueReply::Heartbeat(response)) = coordinator.ask(request) else {
            panic!("refused")
        };
        response.assigned.into_iter().flat_map(|one| one.partitions)
    };
    // The number of topics of each team of 64 workers. They join, change their subscriptions, and leave. Then come the
    // partitions of each worker, and the workers of each partition.
    for (teams, each, sharers) in [
        ([1, 2, 1, 2], 512, 109..=110),
        ([2, 2, 1, 1], 512, 109..=110),
        ([0, 2, 1, 0], 600, 64..=64),
    ] {
        for worker in 0..256_usize {
            let topics = teams[worker / 64];
            assert_eq!(beat(worker, topics).count() == 0, topics == 0);
        }
        for topics in [1, 2] {
            let mut counts = [0_u32; PARTITIONS as usize];
            for worker in (0..256_usize).filter(|worker| teams[*worker / 64] == topics) {
                let assigned: Vec<_> = beat(worker, topics).collect();
                assert_eq!(assigned.len(), each);
                for partition in assigned {
                    counts[partition.get() as usize] += 1;
                }
            }
            assert!(counts.iter().all(|count| sharers.contains(count)));
        }
    }
}

#[test]
fn a_worker_that_cannot_have_all_partitions_gets_each_of_them_in_turn() {
    let mut coordinator = Coordinator::new("");
    let beat = |coordinator: &mut Coordinator, worker: usize| {
        let request = QueueHeartbeatRequest {
            queue: "q".to_owned(),
            member_id: worker.to_string(),
            epoch: GroupEpoch::ZERO,
            is_leaving: false,
            topics: None,
            rack: None,
        };
        let request = QueueRequest::Heartbeat(request, String::new(), String::new());
        let Ok(QueueReply::Heartbeat(mut response)) = coordinator.ask(request) else {
            panic!("refused")
        };
        response.assigned.remove(0).partitions
    };
    let mut visited = vec![BTreeSet::<PartitionId>::new(); 256];
    for worker in 0..256 {
        beat(&mut coordinator, worker);
    }
    for _ in 0..3 {
        for (worker, own) in visited.iter_mut().enumerate() {
            let assigned = beat(&mut coordinator, worker);
            assert_eq!(assigned.len(), 256);
            own.extend(assigned);
        }
        coordinator.pass(30_000);
    }
    assert!(visited.iter().all(|own| own.len() == PARTITIONS as usize));
}

#[test]
fn an_alter_queue_request_with_too_much_per_record_state_is_refused() {
    let mut coordinator = Coordinator::new("dead.letters=dead");
    // 1,000 dead records, each with a reason of 512 bytes.
    let runs = Bytes::from([&[0x20, 2, 0][..], &[b'x'; 512]].concat().repeat(1000));
    for (count, result) in [(8, Ok(())), (9, Err(ErrorCode::InvalidRequest))] {
        let pages = (0..count).map(|number| QueuePage {
            number,
            runs: runs.clone(),
        });
        let mut request = change(QueueAction::Change, "");
        request.positions.push(QueuePosition {
            at: AT,
            next: Offset::new(count * 1024),
            pages: pages.collect(),
        });
        assert_eq!(coordinator.alter(request), result);
    }
}

#[test]
fn pages_lose_their_failures_when_they_are_described_or_restored() {
    // One ready record, and then the flags that end the runs. The coordinator does not read what follows them.
    let page = |length: usize| QueuePage {
        number: 0,
        runs: Bytes::from_static(&[0x04, 0, 1, 0x80, 7]).slice(..length),
    };
    let has_failures = |coordinator: &Coordinator| {
        let mut values = coordinator.log.values();
        values.any(|value| value.ends_with(&page(5).runs))
    };
    let mut coordinator = Coordinator::new("");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 1);
    let mut write = leader.write(AT, Vec::new(), false, coordinator.time);
    write.pages = vec![page(5)];
    coordinator.receive(write).unwrap();
    assert!(has_failures(&coordinator));
    assert_eq!(coordinator.described().partitions[0].pages, [page(3)]);

    let mut request = change(QueueAction::Change, "");
    request.positions.push(QueuePosition {
        at: AT,
        next: Offset::new(1),
        pages: vec![page(5)],
    });
    coordinator.alter(request).unwrap();
    coordinator.pass(1000);
    assert!(!has_failures(&coordinator));
    assert_eq!(coordinator.described().partitions[0].pages, [page(3)]);
}

#[test]
fn periodic_work_rests_only_while_nobody_uses_the_queues() {
    let mut coordinator = Coordinator::new("");
    coordinator.pass(1000);
    let settled = coordinator.queues.settled().unwrap();
    coordinator.pass(5000);
    assert_eq!(coordinator.queues.settled(), Some(settled));
    coordinator.load();
    coordinator.pass(1000);
    assert_eq!(coordinator.queues.settled(), None);
    coordinator.pass(3_600_000);
    assert_ne!(coordinator.queues.settled().unwrap(), settled);
}

#[test]
fn a_new_queue_and_an_unset_delay_wait_for_headers_but_a_stored_queue_keeps_its_meaning() {
    use highwater_protocol::queue_record::QueueRecord;
    use highwater_protocol::queue_settings::QueueDelay;

    let delay = |coordinator: &Coordinator| {
        let value = coordinator.queues.value("q").unwrap();
        value.definition.parse().unwrap().delay
    };
    assert_eq!(delay(&Coordinator::new("delay=none")), QueueDelay::None);
    let mut coordinator = Coordinator::new("");
    assert_eq!(delay(&coordinator), QueueDelay::Header);
    coordinator.alter(change(QueueAction::Delete, "")).unwrap();
    coordinator.alter(change(QueueAction::Share, "")).unwrap();
    assert_eq!(delay(&coordinator), QueueDelay::Header);

    let mut released = coordinator.queues.value("q").unwrap().clone();
    released.definition.settings.clear();
    let record = QueueRecord::Queue("q".to_owned(), Some(released));
    coordinator.append(vec![record]);
    let mut request = change(QueueAction::Change, "lease=1s");
    coordinator.alter(request.clone()).unwrap();
    assert_eq!(delay(&coordinator), QueueDelay::None);
    let key = "delay".to_owned();
    request.settings.push(ConfigChange { key, value: None });
    coordinator.alter(request).unwrap();
    assert_eq!(delay(&coordinator), QueueDelay::Header);
}
