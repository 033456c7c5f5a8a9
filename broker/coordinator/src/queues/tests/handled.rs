//! Dead letters that were redriven or discarded out of turn.

use super::*;

const PAGE: u64 = HandledLetters::OFFSETS;
const OTHER: TopicPartition = TopicPartition {
    partition: PartitionId::new(1),
    ..AT
};

fn letters(at: TopicPartition, offsets: &[u64]) -> Vec<HandledLetters> {
    HandledLetters::of(at, offsets.iter().copied().map(Offset::new))
}

fn request(positions: &[u64], offsets: &[u64]) -> AlterQueueRequest {
    let mut request = AlterQueueRequest::new("q", QueueAction::Change);
    for next in positions.iter().copied().map(Offset::new) {
        request.redriven.push(RedrivePosition { at: AT, next });
    }
    request.handled = letters(AT, offsets);
    request
}

/// Returns whether the coordinator says that it stores handled letters.
fn send(coordinator: &mut Coordinator, request: AlterQueueRequest) -> Result<bool, ErrorCode> {
    let QueueReply::Alter(response) = coordinator.ask(QueueRequest::Alter(request))? else {
        panic!("another reply")
    };
    Ok(response.stores_handled)
}

/// The handled offsets of all partitions, as the next coordinator has them.
fn stored(coordinator: &mut Coordinator) -> Vec<u64> {
    let former = std::mem::take(&mut coordinator.queues);
    coordinator.fail_over();
    assert!(coordinator.queues.has_stored_as(&former));
    let pages = coordinator.described().handled.unwrap();
    let offsets = pages.iter().flat_map(HandledLetters::offsets);
    offsets.map(Offset::get).collect()
}

#[test]
fn handled_letters_add_up_and_outlast_their_coordinator() {
    let mut coordinator = Coordinator::new("");
    assert_eq!(send(&mut coordinator, request(&[], &[3, 100])), Ok(true));
    let mut second = request(&[], &[4, PAGE]);
    second.handled.extend(letters(AT, &[PAGE - 1]));
    send(&mut coordinator, second).unwrap();
    let mut trial = request(&[PAGE], &[PAGE + 1]);
    trial.validate_only = true;
    send(&mut coordinator, trial).unwrap();
    assert_eq!(stored(&mut coordinator), [3, 4, 100, PAGE - 1, PAGE]);
}

#[test]
fn a_page_of_handled_letters_is_dropped_when_the_position_has_passed_all_of_it() {
    let mut coordinator = Coordinator::new("");
    send(&mut coordinator, request(&[], &[PAGE - 1, PAGE + 1])).unwrap();
    send(&mut coordinator, request(&[PAGE - 1], &[])).unwrap();
    assert_eq!(stored(&mut coordinator), [PAGE - 1, PAGE + 1]);
    for _ in 0..2 {
        send(&mut coordinator, request(&[PAGE], &[5])).unwrap();
        assert_eq!(stored(&mut coordinator), [PAGE + 1]);
    }
}

#[test]
fn a_position_that_moves_backwards_replaces_the_handled_letters_of_its_partition() {
    let mut coordinator = Coordinator::new("");
    let mut first = request(&[10], &[12, PAGE]);
    first.handled.extend(letters(OTHER, &[77]));
    send(&mut coordinator, first).unwrap();
    send(&mut coordinator, request(&[0], &[2])).unwrap();
    assert_eq!(stored(&mut coordinator), [2, 77]);
    send(&mut coordinator, request(&[1, 0], &[])).unwrap();
    assert_eq!(stored(&mut coordinator), [77]);
    assert_eq!(coordinator.described().redriven[0].next, Offset::ZERO);
}

#[test]
fn handled_letters_outlast_their_queue_until_their_topic_is_gone_or_capacity_is_short() {
    for is_capacity_short in [false, true] {
        let mut coordinator = Coordinator::new("");
        send(&mut coordinator, request(&[2], &[3])).unwrap();
        let delete = change(QueueAction::Delete, "");
        coordinator.alter(delete.clone()).unwrap();
        coordinator.pass(1000);
        assert!(coordinator.queues.list(true).is_empty());
        let again = coordinator.alter(delete.clone());
        assert_eq!(again, Err(ErrorCode::GroupNotFound));
        coordinator.alter(change(QueueAction::Create, "")).unwrap();
        assert_eq!(stored(&mut coordinator), [3]);
        assert_eq!(coordinator.described().redriven[0].next.get(), 2);

        coordinator.alter(delete).unwrap();
        if is_capacity_short {
            coordinator.budget = 4000;
            coordinator.fail_over();
        } else {
            let deleted = MetadataRecord::TopicDeleted { id: AT.topic_id };
            coordinator.cluster.apply(&deleted).unwrap();
        }
        coordinator.pass(1000);
        coordinator.pass(1000);
        assert_eq!(coordinator.log, BTreeMap::new());
    }
}

#[test]
fn handled_letters_are_deleted_with_their_topic() {
    let mut coordinator = Coordinator::new("");
    let blank = coordinator.log.clone();
    send(&mut coordinator, request(&[], &[4])).unwrap();
    assert_eq!(stored(&mut coordinator), [4]);

    let deleted = MetadataRecord::TopicDeleted { id: AT.topic_id };
    coordinator.cluster.apply(&deleted).unwrap();
    assert_eq!(coordinator.described().handled, Some(Vec::new()));
    coordinator.pass(1000);
    assert_eq!(coordinator.log, blank);
}

#[test]
fn a_request_with_an_invalid_page_of_handled_letters_changes_nothing() {
    let mut coordinator = Coordinator::new("");
    let before = coordinator.log.clone();
    for (partition, number, bytes, code) in [
        (0, 0, 1025, ErrorCode::InvalidRequest),
        (
            0,
            Offset::MAX.get() / PAGE + 1,
            1,
            ErrorCode::InvalidRequest,
        ),
        (PARTITIONS, 0, 1, ErrorCode::UnknownTopicOrPartition),
    ] {
        let mut invalid = request(&[1], &[3, PAGE]);
        let last = &mut invalid.handled[1];
        last.at.partition = PartitionId::new(partition);
        (last.number, last.bits) = (number, Bytes::from(vec![1_u8; bytes]));
        assert_eq!(send(&mut coordinator, invalid), Err(code));
    }
    let mut reserving = AlterQueueRequest::new("another", QueueAction::Reserve);
    reserving.handled = letters(AT, &[3]);
    assert_eq!(
        send(&mut coordinator, reserving),
        Err(ErrorCode::GroupNotFound)
    );
    assert_eq!(coordinator.log, before);
}

#[test]
fn at_the_limit_of_pages_or_of_memory_only_a_further_page_of_handled_letters_is_refused() {
    for (budget, pages) in [(1 << 30, 4096), (14_000, 10)] {
        let mut coordinator = Coordinator::new("");
        coordinator.budget = budget;
        coordinator.fail_over();
        let offsets: Vec<u64> = (0..pages).map(|number: u64| number * PAGE).collect();
        send(&mut coordinator, request(&[], &offsets)).unwrap();
        let refused = send(&mut coordinator, request(&[], &[pages * PAGE]));
        assert_eq!(refused, Err(ErrorCode::QueueFull));
        assert_eq!(stored(&mut coordinator), offsets);
        send(&mut coordinator, request(&[], &[PAGE - 1])).unwrap();
        send(&mut coordinator, request(&[PAGE], &[pages * PAGE])).unwrap();
    }
}
