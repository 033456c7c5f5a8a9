//! Members that outlast their coordinator.

use highwater_protocol::ids::GroupEpoch;

use super::*;

/// `topics` are separated by spaces.
fn heartbeat(id: &str, epoch: u32, topics: Option<&str>) -> QueueHeartbeatRequest {
    let name = |name: &str| TopicName::new(name).unwrap();
    QueueHeartbeatRequest {
        queue: "q".to_owned(),
        member_id: id.to_owned(),
        epoch: GroupEpoch::new(epoch),
        is_leaving: false,
        topics: topics.map(|topics| topics.split_whitespace().map(name).collect()),
        rack: None,
    }
}

fn from_client(request: QueueHeartbeatRequest) -> QueueRequest {
    QueueRequest::Heartbeat(request, "client".to_owned(), "host".to_owned())
}

/// Returns the member's epoch.
fn send(coordinator: &mut Coordinator, request: QueueHeartbeatRequest) -> Result<u32, ErrorCode> {
    let QueueReply::Heartbeat(response) = coordinator.ask(from_client(request))? else {
        panic!("another reply")
    };
    Ok(response.epoch.get())
}

/// The number of records that a heartbeat would write. The log refuses them.
fn refused_writes(coordinator: &mut Coordinator, request: QueueHeartbeatRequest) -> usize {
    let decided = coordinator.with(|queues, at| queues.decide(from_client(request), false, at));
    decided.unwrap().0.len()
}

fn ids(coordinator: &mut Coordinator) -> Vec<String> {
    let members = coordinator.described().members.into_iter();
    members.map(|member| member.member_id).collect()
}

#[test]
fn a_second_redrive_sees_the_first_after_a_change_of_coordinator() {
    let mut coordinator = Coordinator::new("");
    send(&mut coordinator, heartbeat("redrive-1", 0, Some(""))).unwrap();
    send(&mut coordinator, heartbeat("worker", 0, None)).unwrap();
    coordinator.pass(44_000);
    coordinator.fail_over();
    coordinator.pass(44_000);
    send(&mut coordinator, heartbeat("redrive-2", 0, Some(""))).unwrap();
    assert_eq!(ids(&mut coordinator), ["redrive-1", "redrive-2"]);
    let stayed = send(&mut coordinator, heartbeat("redrive-1", 1, Some("")));
    assert_eq!(stayed, Ok(1));
}

#[test]
fn a_share_consumer_goes_on_at_a_new_coordinator_with_its_epoch_and_its_last_subscription() {
    let mut coordinator = Coordinator::new("");
    let mut join = heartbeat("m", 0, Some("missing"));
    join.rack = Some("north".to_owned());
    send(&mut coordinator, join).unwrap();
    assert_eq!(
        send(&mut coordinator, heartbeat("m", 1, Some("t u"))),
        Ok(2)
    );
    let fenced = send(&mut coordinator, heartbeat("m", 3, None));
    assert_eq!(fenced, Err(ErrorCode::FencedMemberEpoch));
    let mut expected = coordinator.described().members;
    coordinator.fail_over();
    assert_eq!(send(&mut coordinator, heartbeat("m", 2, None)), Ok(3));
    expected[0].epoch = GroupEpoch::new(3);
    assert_eq!(coordinator.described().members, expected);

    coordinator.fail_over();
    // A late heartbeat arrives first.
    send(&mut coordinator, heartbeat("m", 1, None)).unwrap();
    assert_eq!(send(&mut coordinator, heartbeat("m", 3, None)), Ok(3));
    coordinator.fail_over();
    let highest = send(&mut coordinator, heartbeat("m", u32::MAX, None));
    assert_eq!(highest, Ok(u32::MAX));
}

#[test]
fn a_heartbeat_writes_until_the_log_has_its_member() {
    let mut coordinator = Coordinator::new("");
    let joining = heartbeat("m", 0, Some("t"));
    assert_eq!(refused_writes(&mut coordinator, joining), 1);
    for _ in 0..2 {
        assert_eq!(refused_writes(&mut coordinator, heartbeat("m", 1, None)), 1);
    }
    send(&mut coordinator, heartbeat("m", 1, None)).unwrap();
    assert_eq!(
        refused_writes(&mut coordinator, heartbeat("m", 1, Some("t"))),
        0
    );
    coordinator.fail_over();
    assert_eq!(refused_writes(&mut coordinator, heartbeat("m", 1, None)), 0);
}

#[test]
fn a_stored_member_is_removed_when_it_leaves_or_is_silent_or_its_queue_is_deleted() {
    let mut coordinator = Coordinator::new("");
    for id in ["leaving", "silent", "staying"] {
        send(&mut coordinator, heartbeat(id, 0, Some("t"))).unwrap();
    }
    let mut leave = heartbeat("leaving", 1, None);
    leave.is_leaving = true;
    send(&mut coordinator, leave).unwrap();
    assert_eq!(ids(&mut coordinator), ["silent", "staying"]);
    coordinator.fail_over();
    assert_eq!(ids(&mut coordinator), ["silent", "staying"]);

    coordinator.pass(30_000);
    send(&mut coordinator, heartbeat("staying", 1, None)).unwrap();
    coordinator.time.now = coordinator.time.now.plus_millis(15_000);
    // The log refuses the first tombstone.
    assert_eq!(coordinator.with(Queues::tick).len(), 1);
    coordinator.pass(1000);
    assert_eq!(ids(&mut coordinator), ["staying"]);
    assert_eq!(coordinator.log.len(), 2);

    coordinator.alter(change(QueueAction::Delete, "")).unwrap();
    assert_eq!(coordinator.log, BTreeMap::new());
    let late = send(&mut coordinator, heartbeat("staying", 1, None));
    assert_eq!(late, Err(ErrorCode::UnknownMember));
}

#[test]
fn restored_members_count_against_the_memory_of_members() {
    let mut coordinator = Coordinator::new("");
    send(&mut coordinator, heartbeat("first", 0, Some(""))).unwrap();
    coordinator.budget = 8000;
    coordinator.fail_over();
    let second = send(&mut coordinator, heartbeat("second", 0, Some("")));
    assert_eq!(second, Err(ErrorCode::GroupFull));
    coordinator.pass(45_000);
    coordinator.pass(1000);
    assert_eq!(
        send(&mut coordinator, heartbeat("second", 0, Some(""))),
        Ok(1)
    );
}

#[test]
fn a_share_group_gets_a_dead_letter_topic_whatever_its_name_and_its_topics_are() {
    for (group, topics, expected) in [
        ("mail", "t", "mail.dead"),
        ("the mail/ü", "t", "the_mail__.dead"),
        ("mail", "t mail.dead", "mail.dead.dead"),
    ] {
        let mut coordinator = Coordinator::new("");
        let mut join = heartbeat("m", 0, Some(topics));
        group.clone_into(&mut join.queue);
        send(&mut coordinator, join).unwrap();
        let settings = coordinator.queues.value(group).unwrap().definition.parse();
        assert_eq!(settings.unwrap().dead_letters.unwrap().as_str(), expected);
    }
}
