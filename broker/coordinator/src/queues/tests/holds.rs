//! What retention must keep.

use super::*;

/// The first offset that is held in a partition of the topic with this name and this byte in its id.
fn held(coordinator: &mut Coordinator, (name, id): (&str, u8), partition: u32) -> u64 {
    let Ok(QueueReply::Holds(holds)) = coordinator.ask(QueueRequest::Holds) else {
        panic!("refused")
    };
    let key = (TopicId::from_bytes([id; 16]), PartitionId::new(partition));
    let holds = Holds::from_iter(holds);
    holds.first(&TopicName::new(name).unwrap(), key).get()
}

#[test]
fn a_queue_holds_its_topic_from_the_first_unfinished_job_on() {
    let mut coordinator = Coordinator::new("");
    assert_eq!(held(&mut coordinator, ("t", 1), 0), 0);
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 3000);
    coordinator.lease(&mut leader, 0, 2000);
    let done = [(0, 1499), (1501, 1999)].map(|range| settlement(Verdict::Accept, range, 0));
    leader
        .settle(holder(0), None, &done, coordinator.time.now)
        .unwrap();
    coordinator.store(&mut leader).unwrap();
    coordinator.fail_over();
    assert_eq!(held(&mut coordinator, ("t", 1), 0), 1500);
    assert_eq!(held(&mut coordinator, ("other", 2), 0), Offset::MAX.get());
    coordinator
        .alter(AlterQueueRequest::new("q", QueueAction::Delete))
        .unwrap();
    assert_eq!(held(&mut coordinator, ("t", 1), 0), Offset::MAX.get());
}

#[test]
fn a_queue_that_starts_at_the_end_holds_only_partitions_that_came_later() {
    let mut coordinator = Coordinator::new("start=latest");
    assert_eq!(held(&mut coordinator, ("t", 1), 0), Offset::MAX.get());
    assert_eq!(held(&mut coordinator, ("t", 1), PARTITIONS), 0);
    assert_eq!(held(&mut coordinator, ("t", 2), 0), 0, "created again");
}

#[test]
fn dead_letters_are_held_until_every_queue_of_their_topic_has_passed_them() {
    let mut coordinator = Coordinator::new("");
    for (queue, next, expected) in [("a", 7, 7), ("b", 3, 3), ("b", 9, 7)] {
        let mut request = change(QueueAction::Share, "dead.letters=t");
        (request.queue, request.add_topics) = (queue.to_owned(), Vec::new());
        let next = Offset::new(next);
        request.redriven.push(RedrivePosition { at: AT, next });
        coordinator.alter(request).unwrap();
        let _ = coordinator.alter(AlterQueueRequest::new("q", QueueAction::Delete));
        assert_eq!(held(&mut coordinator, ("t", 1), 0), expected);
        assert_eq!(held(&mut coordinator, ("t", 1), 1), 0);
    }
}
