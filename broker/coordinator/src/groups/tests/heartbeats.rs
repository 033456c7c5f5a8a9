//! Single histories of members: every rule of `groups` that random histories would break too rarely.

use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::messages::{
    GroupHeartbeatRequest, GroupHeartbeatResponse, GroupIntent, GroupState, GroupSubscription,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::random::Random;

use super::host::{Host, at, code, topic};
use super::readers::{
    GROUP, REBALANCE_MS, SESSION_MS, commit, heartbeat, joining, member, request, subscription,
    transactional, without,
};
use crate::groups::hand_over::{by_topic, flat};
use crate::groups::{GroupReply, GroupRequest, RebalanceReason, SubscriptionChanges, limits};
use crate::shard::Ticket;

fn join(id: &str) -> GroupHeartbeatRequest {
    joining(id, &["a"])
}

/// A heartbeat that does not say what the member owns.
fn stay(id: &str, epoch: u32) -> GroupHeartbeatRequest {
    heartbeat(id, GroupIntent::Stay, epoch)
}

/// A heartbeat that reports these partitions of `a`.
fn owns(id: &str, epoch: u32, owned: &[u32]) -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        owned: Some(by_topic(owned.iter().map(|partition| at("a", *partition)))),
        ..stay(id, epoch)
    }
}

/// A member leaves in epoch 2.
fn leave(id: &str) -> GroupHeartbeatRequest {
    heartbeat(id, GroupIntent::Leave, 2)
}

fn numbered(number: u32, heartbeat: GroupHeartbeatRequest) -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        number,
        ..heartbeat
    }
}

/// The heartbeat of a static member.
fn fixed(heartbeat: GroupHeartbeatRequest) -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        instance_id: Some("pod-7".to_owned()),
        ..heartbeat
    }
}

fn response(reply: Option<GroupReply>) -> GroupHeartbeatResponse {
    match reply {
        Some(GroupReply::Heartbeat(response)) => response,
        other => panic!("{other:?}"),
    }
}

/// The epoch, and the partitions if the response has an assignment.
fn told(reply: Option<GroupReply>) -> (u32, Option<Vec<u32>>) {
    let response = response(reply);
    let partitions = |at: Vec<TopicPartition>| at.iter().map(|at| at.partition.get()).collect();
    let assignment = response.assignment.map(|topics| partitions(flat(&topics)));
    (response.member_epoch.get(), assignment)
}

impl Host {
    fn beat(&mut self, heartbeat: GroupHeartbeatRequest) -> Ticket {
        self.ask(request(heartbeat))
    }

    fn beat_now(&mut self, heartbeat: GroupHeartbeatRequest) -> (u32, Option<Vec<u32>>) {
        told(Some(self.ask_now(request(heartbeat))))
    }

    /// The partitions in the response, which comes at once and has an assignment.
    fn assigned(&mut self, heartbeat: GroupHeartbeatRequest) -> Vec<TopicPartition> {
        let response = response(Some(self.ask_now(request(heartbeat))));
        flat(&response.assignment.unwrap())
    }

    /// Commits an offset of a partition of `a` as a member.
    fn commit_by(&mut self, id: &str, epoch: u32, number: u32, partition: u32) -> ErrorCode {
        let request = commit(at("a", partition), 7, Some(member(id, epoch, number)));
        self.commit_offsets(request)[0]
    }

    fn refused(&mut self, heartbeat: GroupHeartbeatRequest) -> ErrorCode {
        self.code(request(heartbeat))
    }
}

/// `x` has partitions 0 and 1, `y` 2 and 3, both in epoch 2.
fn two_members() -> Host {
    let mut host = Host::new(&[("a", 4)]);
    assert_eq!(host.beat_now(join("x")), (1, Some(vec![0, 1, 2, 3])));
    let y = host.beat(join("y"));
    assert!(
        host.take_reply(y).is_none(),
        "the join waits for the assignment"
    );
    let x = host.beat(owns("x", 1, &[0, 1, 2, 3]));
    host.pass(100);
    assert_eq!(told(host.take_reply(x)), (1, Some(vec![0, 1])));
    assert_eq!(told(host.take_reply(y)), (2, Some(vec![])));
    assert_eq!(host.state(GROUP), GroupState::Reconciling);
    let y = host.beat(owns("y", 2, &[]));
    host.pass(1000);
    assert!(host.take_reply(y).is_none(), "x still owns everything");
    assert_eq!(host.beat_now(owns("x", 1, &[0, 1])), (2, Some(vec![0, 1])));
    assert_eq!(
        told(host.take_reply(y)),
        (2, Some(vec![2, 3])),
        "without waiting for a tick"
    );
    assert_eq!(host.state(GROUP), GroupState::Stable);
    host
}

/// Kafka's clients name only what has changed, so a member keeps its assignor when its topics change.
#[test]
fn a_kafka_heartbeat_changes_only_the_subscription_fields_that_it_sends() {
    let mut host = Host::new(&[("a", 1), ("b", 1)]);
    let mut heartbeat = |request, changes| {
        let reply = host.ask_now(GroupRequest::HeartbeatWithChanges {
            request: GroupHeartbeatRequest {
                wait_ms_max: 0,
                ..request
            },
            changes,
            client_name: "test".to_owned(),
            client_host: "localhost".to_owned(),
        });
        let epoch = response(Some(reply)).member_epoch.get();
        let member = host.describe(GROUP).members.remove(0).subscription;
        let topics = member.topics.iter().map(|name| name.as_str().to_owned());
        let topics = topics.collect::<Vec<_>>().join(" ");
        (epoch, topics, member.pattern, member.assignor)
    };
    let topics = |names| Some(subscription(names).topics);
    let some = |text: &str| Some(text.to_owned());
    let all = SubscriptionChanges {
        topics: topics(&["a"]),
        pattern: some("b.*"),
        assignor: some("range"),
    };
    let first = GroupHeartbeatRequest {
        subscription: None,
        ..join("x")
    };
    let (epoch, ..) = heartbeat(first, all);
    let other_topics = SubscriptionChanges {
        topics: topics(&["b"]),
        ..SubscriptionChanges::default()
    };
    let (epoch, names, pattern, assignor) = heartbeat(stay("x", epoch), other_topics);
    let expected = ("b".to_owned(), some("b.*"), some("range"));
    assert_eq!((names, pattern, assignor), expected);
    let others = SubscriptionChanges {
        pattern: some(""),
        assignor: some("uniform"),
        ..SubscriptionChanges::default()
    };
    let (_, names, pattern, assignor) = heartbeat(stay("x", epoch), others);
    assert_eq!((&*names, pattern, assignor), ("b", None, some("uniform")));
}

#[test]
fn the_partitions_of_a_leaving_member_go_to_the_remaining_member() {
    let mut host = two_members();
    let x = host.beat(stay("x", 2));
    assert_eq!(host.beat_now(leave("y")), (0, None));
    assert_eq!(
        host.beat_now(leave("y")),
        (0, None),
        "harmless when repeated"
    );
    host.pass(100);
    assert_eq!(told(host.take_reply(x)), (3, Some(vec![0, 1, 2, 3])));
    host.check(&mut Random::new(1));
}

/// A request that waits for its response is older than the assignment that its sender has received since: it must not
/// release partitions.
#[test]
fn a_pending_long_poll_heartbeat_does_not_release_partitions_assigned_after_it_arrived() {
    let mut host = Host::new(&[("a", 2)]);
    host.beat_now(join("x"));
    let y = host.beat(join("y"));
    host.pass(100);
    // Before x has heard of its new assignment, it says that it owns nothing yet: nothing has to be revoked then.
    let told_x = host.beat_now(owns("x", 1, &[]));
    assert_eq!(told_x, (2, Some(vec![0])));
    assert_eq!(told(host.take_reply(y)), (2, Some(vec![])));
    // x owns partition 0 from now on. Its report is held while the partition is revoked.
    let x = host.beat(owns("x", 2, &[0]));
    let z = host.beat(join("y2"));
    host.beat(leave("x"));
    host.pass(100);
    assert_eq!(response(host.take_reply(x)).member_epoch.get(), 0);
    assert!(host.take_reply(z).is_some());
    host.check(&mut Random::new(1));
}

#[test]
fn an_out_of_order_group_heartbeat_is_refused_and_causes_no_rebalance() {
    let mut host = two_members();
    host.beat(numbered(5, owns("x", 2, &[0, 1])));
    // One without a number does not let earlier ones through.
    host.beat(numbered(0, stay("x", 2)));
    // From before the assignment: believed, it would free partitions that x reads.
    for late in [
        numbered(4, owns("x", 2, &[])),
        numbered(3, join("x")),
        numbered(4, leave("x")),
    ] {
        assert_eq!(host.refused(late), ErrorCode::RequestTimedOut);
    }
    assert_eq!(host.state(GROUP), GroupState::Stable);
}

/// A repeated join must not free the partitions that the member is reading.
#[test]
fn a_duplicate_of_the_heartbeat_that_joined_the_group_is_refused() {
    let mut host = two_members();
    let first = numbered(1, join("x"));
    host.beat(first.clone());
    assert_eq!(host.refused(first), ErrorCode::RequestTimedOut);
}

/// A member that is closed while it joins stays gone, or it would hold partitions until its session ends.
#[test]
fn a_late_heartbeat_does_not_bring_a_member_back() {
    let mut host = two_members();
    // The second one leaves before it has joined.
    for id in ["x", "z"] {
        host.beat(numbered(5, leave(id)));
        let late = host.refused(numbered(4, join(id)));
        assert_eq!(late, ErrorCode::RequestTimedOut);
    }
    assert_eq!(host.describe(GROUP).members.len(), 1);
    // It may join again, and one that does not go on with its numbers has to wait.
    host.beat(numbered(6, join("x")));
    assert_eq!(host.describe(GROUP).members.len(), 2);
    host.pass(30_000);
    host.beat(numbered(1, join("z")));
    assert_eq!(host.describe(GROUP).members.len(), 1);
}

#[test]
fn a_group_member_is_not_fenced_when_heartbeat_responses_with_its_new_assignment_are_lost() {
    let mut host = two_members();
    // Three assignments while x does not ask.
    for id in ["p", "q", "r"] {
        host.beat(join(id));
        host.pass(200);
    }
    assert_eq!(host.beat_now(stay("x", 2)), (2, Some(vec![0])));
    // The response is lost.
    assert_eq!(host.beat_now(owns("x", 2, &[0, 1])), (2, Some(vec![0])));
    let (epoch, _) = host.beat_now(owns("x", 2, &[0]));
    assert_eq!(epoch, 5);
    // This one, too: the previous epoch is still good, and the same is told again.
    assert_eq!(host.beat_now(owns("x", 2, &[0])), (5, Some(vec![0])));
    for (heartbeat, error) in [
        (owns("x", 2, &[0, 3]), ErrorCode::FencedMemberEpoch),
        (stay("x", 1), ErrorCode::FencedMemberEpoch),
        (stay("x", 6), ErrorCode::FencedMemberEpoch),
        (stay("nobody", 1), ErrorCode::UnknownMember),
    ] {
        assert_eq!(host.refused(heartbeat.clone()), error, "{heartbeat:?}");
    }
    // A fenced member joins again, and gets its partition at once.
    assert_eq!(host.beat_now(join("x")), (5, Some(vec![0])));
}

#[test]
fn silent_members_lose_their_partitions() {
    let mut host = two_members();
    for _ in 0..3 {
        host.pass(u64::from(SESSION_MS) / 2);
        host.beat(stay("x", 2));
    }
    assert_eq!(host.refused(stay("y", 2)), ErrorCode::UnknownMember);
    assert_eq!(host.describe(GROUP).members.len(), 1);
}

#[test]
fn revoked_partitions_are_reassigned_after_the_rebalance_timeout() {
    let mut host = Host::new(&[("a", 2)]);
    host.beat_now(join("x"));
    let mut y = host.beat(join("y"));
    host.pass(100);
    assert_eq!(told(host.take_reply(y)), (2, Some(vec![])));
    assert_eq!(host.beat_now(owns("x", 1, &[0, 1])), (1, Some(vec![0])));
    let start = host.now;
    y = host.beat(stay("y", 2));
    let assigned = loop {
        host.beat(stay("x", 1));
        host.pass(1000);
        if let Some(response) = host.take_reply(y) {
            if let (2, Some(assigned)) = told(Some(response)) {
                break assigned;
            }
            y = host.beat(stay("y", 2));
        }
    };
    assert_eq!(assigned, [1]);
    let lasted = host.now - start;
    assert!((u64::from(REBALANCE_MS)..u64::from(REBALANCE_MS) + 1500).contains(&lasted));
    // It keeps the rest: it may not have heard that anything was revoked.
    assert_eq!(host.describe(GROUP).members.len(), 2);
    assert_eq!(host.beat_now(owns("x", 2, &[0, 1])), (2, Some(vec![0])));
}

#[test]
fn a_static_member_comes_back_without_a_rebalance() {
    let mut host = Host::new(&[("a", 4)]);
    host.beat_now(fixed(join("x")));
    assert_eq!(host.refused(fixed(join("x2"))), ErrorCode::InstanceInUse);
    host.beat(join("y"));
    host.pass(100);
    host.beat_now(owns("x", 1, &[0, 1, 2, 3]));
    host.beat_now(owns("x", 1, &[0, 1]));
    let epoch = host.describe(GROUP).epoch;

    assert_eq!(
        host.refused(heartbeat("y", GroupIntent::LeaveForNow, 2)),
        ErrorCode::InvalidRequest
    );
    host.beat_now(heartbeat("x", GroupIntent::LeaveForNow, 2));
    host.pass(u64::from(SESSION_MS) / 2);
    let mut source = Random::new(1);
    host.fail_over(&mut source);
    assert_eq!(host.beat_now(fixed(join("x2"))), (2, Some(vec![0, 1])));
    assert_eq!(host.refused(stay("x", 2)), ErrorCode::UnknownMember);
    assert_eq!(host.describe(GROUP).epoch, epoch);

    // Away for too long.
    host.beat_now(heartbeat("x2", GroupIntent::LeaveForNow, 2));
    for _ in 0..3 {
        host.beat(stay("y", 2));
        host.pass(u64::from(SESSION_MS) / 2);
    }
    assert_eq!(host.describe(GROUP).members.len(), 1);
}

#[test]
fn every_request_of_a_replaced_static_member_is_fenced() {
    let mut host = Host::new(&[("a", 1)]);
    host.beat_now(fixed(join("old")));
    host.beat_now(fixed(heartbeat("old", GroupIntent::LeaveForNow, 1)));
    host.beat_now(fixed(join("new")));
    host.fail_over(&mut Random::new(1));
    for intent in [
        GroupIntent::Stay,
        GroupIntent::Leave,
        GroupIntent::LeaveForNow,
    ] {
        let late = fixed(heartbeat("old", intent, 1));
        assert_eq!(host.refused(late), ErrorCode::FencedInstance, "{intent:?}");
    }
    let plain = commit(at("a", 0), 7, Some(member("old", 1, 0)));
    for request in [plain.clone(), transactional("t", 0, plain)] {
        let late = GroupRequest::CommitClassic {
            request,
            removed: Default::default(),
            instance_id: Some("pod-7".to_owned()),
            verified_from: None,
        };
        assert_eq!(host.code(late), ErrorCode::FencedInstance);
    }
    assert_eq!(host.describe(GROUP).members[0].member_id, "new");

    // Without a successor, the member may join again.
    host.beat_now(fixed(leave("new")));
    assert_eq!(
        host.refused(fixed(stay("old", 1))),
        ErrorCode::UnknownMember
    );
}

/// A member that takes over an instance id gives up its own place: the partitions of both need a new assignment.
#[test]
fn a_member_that_takes_over_an_instance_id_leaves_no_partition_unassigned() {
    let mut host = two_members();
    host.beat(fixed(join("y")));
    host.pass(200);
    host.beat_now(heartbeat("y", GroupIntent::LeaveForNow, 2));
    let x = host.beat(fixed(join("x")));
    host.pass(200);
    let (epoch, assigned) = told(host.take_reply(x));
    assert_eq!((epoch, assigned), (3, Some(vec![0, 1, 2, 3])));
}

/// What a decision was to bring about is still due when it could not be written.
#[test]
fn the_coordinator_retries_member_expiry_and_rebalancing_after_a_failed_log_write() {
    let mut host = two_members();
    host.refuses = true;
    let z = host.beat(join("z"));
    host.pass(100);
    assert_eq!(host.code_of(z), ErrorCode::CoordinatorUnavailable);
    host.pass(u64::from(SESSION_MS) + 1000);
    assert_eq!(host.refused(leave("x")), ErrorCode::CoordinatorUnavailable);
    host.create_topic("b", 3);
    host.pass(1000);
    host.refuses = false;
    host.pass(200);
    assert_eq!(
        host.state(GROUP),
        GroupState::Empty,
        "both sessions are over"
    );
    assert_eq!(host.assigned(joining("z", &["a", "b"])).len(), 7);

    host.change(&MetadataRecord::TopicDeleted { id: topic("b") });
    host.refuses = true;
    host.pass(1000);
    host.refuses = false;
    host.pass(200);
    assert_eq!(host.assigned(stay("z", 3)).len(), 4);
}

#[test]
fn a_regex_subscription_picks_up_newly_created_topics() {
    let mut host = Host::new(&[("orders-eu", 1), ("__offsets", 1), ("other", 1)]);
    let with_pattern = |pattern: &str| GroupHeartbeatRequest {
        subscription: Some(GroupSubscription {
            topics: Vec::new(),
            pattern: Some(pattern.to_owned()),
            assignor: None,
        }),
        ..join("x")
    };
    let assigned = host.assigned(with_pattern("orders-.*|__.*"));
    assert_eq!(assigned, [at("orders-eu", 0)]);
    host.create_topic("orders-us", 2);
    host.pass(200);
    assert_eq!(host.assigned(stay("x", 1)).len(), 3);
    assert_eq!(host.refused(with_pattern("(")), ErrorCode::InvalidPattern);
    let mut refused = 0;
    for number in 0..2 * limits::PATTERNS_MAX {
        let member = GroupHeartbeatRequest {
            member_id: number.to_string(),
            ..with_pattern(&format!("x{number}"))
        };
        let ticket = host.beat(member);
        refused += usize::from(host.take_reply(ticket).is_some());
    }
    assert_eq!(refused, limits::PATTERNS_MAX + 1);
}

/// The largest group, with the longest ids: joining costs few assignments, and everything fits into batches.
#[test]
fn a_group_has_capacity_for_thousands_of_members() {
    let mut host = Host::new(&[("a", 20_000)]);
    let id = |number: usize| format!("{number:0>255}");
    for number in 0..limits::MEMBERS_MAX {
        host.beat(join(&id(number)));
        if number % 500 == 499 {
            host.pass(100);
        }
    }
    let group = host.describe(GROUP);
    assert_eq!(group.members.len(), limits::MEMBERS_MAX);
    assert!(group.epoch.get() <= 12, "{}", group.epoch);
    assert_eq!(host.refused(join("x")), ErrorCode::GroupFull);
    // All sessions end at once.
    host.pass(u64::from(SESSION_MS) + 1000);
    assert_eq!(host.state(GROUP), GroupState::Empty);
}

#[test]
fn invalid_heartbeats_are_refused_and_leave_no_state() {
    use ErrorCode::{InvalidGroupId, InvalidRequest, InvalidSessionTimeout};

    let mut host = Host::new(&[("a", 1)]);
    let damaged = |damage: fn(&mut GroupHeartbeatRequest)| {
        let mut heartbeat = join("x");
        damage(&mut heartbeat);
        heartbeat
    };
    let invalid = [
        (damaged(|h| h.group_id.clear()), InvalidGroupId),
        (damaged(|h| h.group_id = "g".repeat(32_768)), InvalidGroupId),
        (join(""), InvalidRequest),
        (join(&"x".repeat(256)), InvalidRequest),
        (damaged(|h| h.subscription = None), InvalidRequest),
        (damaged(|h| h.session_timeout_ms = 1), InvalidSessionTimeout),
        (
            damaged(|h| h.rebalance_timeout_ms = u32::MAX),
            InvalidRequest,
        ),
        (damaged(|h| h.rack = Some(String::new())), InvalidRequest),
        (stay("x", 1), ErrorCode::UnknownMember),
    ];
    for (heartbeat, error) in invalid {
        assert_eq!(host.refused(heartbeat.clone()), error, "{heartbeat:?}");
    }
    let unknown = damaged(|h| h.subscription.as_mut().unwrap().assignor = Some("sticky".into()));
    assert_eq!(host.refused(unknown), ErrorCode::UnsupportedAssignor);
    assert!(host.groups.groups.is_empty() && host.groups.held.is_empty());
    assert_eq!(host.appended, 0);
}

/// Waiting requests are answered in time, replaced by later ones, and forgotten with their connections.
#[test]
fn a_long_poll_heartbeat_ends_on_timeout_disconnect_or_a_newer_heartbeat() {
    let mut host = two_members();
    let first = host.beat(stay("x", 2));
    let second = host.beat(stay("x", 2));
    assert_eq!(host.code_of(first), ErrorCode::RequestTimedOut);
    host.pass(u64::from(SESSION_MS) / 3 - 100);
    assert_eq!(host.take_reply(second), None);
    host.pass(200);
    assert_eq!(told(host.take_reply(second)), (2, None));
    let third = host.beat(stay("x", 2));
    host.forget(third);
    assert!(host.groups.held.is_empty());
    let at_once = GroupHeartbeatRequest {
        wait_ms_max: 0,
        ..stay("x", 2)
    };
    assert_eq!(host.beat_now(at_once), (2, None));
}

#[test]
fn only_the_owner_of_a_partition_can_commit_its_offset() {
    let mut host = two_members();
    // x has had its partitions since epoch 1, and y since epoch 2.
    assert_eq!(host.commit_by("x", 1, 3, 0), ErrorCode::None);
    assert_eq!(host.commit_by("x", 2, 3, 1), ErrorCode::None);
    assert_eq!(host.commit_by("x", 2, 2, 1), ErrorCode::RequestTimedOut);
    // One without a number does not let earlier ones through.
    assert_eq!(host.commit_by("x", 2, 0, 1), ErrorCode::None);
    assert_eq!(host.commit_by("x", 2, 2, 1), ErrorCode::RequestTimedOut);
    // Another coordinator knows the numbers as well: a request can be under way for longer than the first one leads.
    host.fail_over(&mut Random::new(1));
    assert_eq!(host.commit_by("x", 2, 2, 1), ErrorCode::RequestTimedOut);
    assert_eq!(host.commit_by("y", 1, 0, 2), ErrorCode::StaleMemberEpoch);
    assert_eq!(host.commit_by("x", 2, 4, 2), ErrorCode::StaleMemberEpoch);
    assert_eq!(host.commit_by("x", 3, 5, 0), ErrorCode::FencedMemberEpoch);
    assert_eq!(host.commit_by("z", 2, 0, 0), ErrorCode::UnknownMember);
    let memberless = host.code(GroupRequest::Commit(commit(at("a", 0), 9, None)));
    assert_eq!(memberless, ErrorCode::GroupNotEmpty);
}

/// Commits offset 7 with Kafka's protocol.
fn commit_of_kafka(host: &mut Host, id: &str, epoch: u32, at: TopicPartition) -> ErrorCode {
    let reply = host.ask_now(without(commit(at, 7, Some(member(id, epoch, 0))), &[]));
    match reply {
        GroupReply::Commit(response) => response.topics[0].partitions[0].error,
        other => code(&other),
    }
}

/// librdkafka repeats a commit for as long as its epoch is said to be stale.
#[test]
fn a_kafka_offset_commit_with_the_current_member_epoch_is_never_refused_as_stale() {
    let mut host = two_members();
    host.create_topic("b", 1);
    for (epoch, at, expected) in [
        (1, at("b", 0), ErrorCode::StaleMemberEpoch),
        (1, at("a", 2), ErrorCode::StaleMemberEpoch),
        (2, at("a", 2), ErrorCode::UnknownMember),
        (2, at("a", 0), ErrorCode::None),
        (2, at("b", 0), ErrorCode::UnknownMember),
    ] {
        assert_eq!(commit_of_kafka(&mut host, "x", epoch, at), expected);
        let stored = (expected == ErrorCode::None).then_some(7);
        assert_eq!(host.fetch(GROUP, at), stored);
    }
    let own = commit(at("b", 0), 8, Some(member("x", 2, 0)));
    assert_eq!(host.commit_offsets(own), [ErrorCode::StaleMemberEpoch]);
}

/// The member commits by name before it gives the partition up, and must then read the new topic from its start.
#[test]
fn an_offset_commit_for_a_deleted_topic_is_not_applied_to_the_recreated_topic() {
    let mut host = two_members();
    host.change(&MetadataRecord::TopicDeleted { id: topic("a") });
    host.create_topic_as(topic("new"), "a", 4);
    let new = at("new", 0);
    assert_eq!(
        commit_of_kafka(&mut host, "x", 2, new),
        ErrorCode::UnknownMember
    );
    assert_eq!(host.fetch(GROUP, new), None);
}

/// A member that was paused processes records of a partition that another one has read since.
#[test]
fn a_transactional_offset_commit_is_refused_if_the_member_no_longer_owns_the_partition() {
    let mut host = two_members();
    let commit_as = |host: &mut Host, id: &str, partition: u32| {
        let request = commit(at("a", partition), 7, Some(member(id, 2, 1)));
        host.commit_offsets(transactional(id, 0, request))[0]
    };
    assert_eq!(commit_as(&mut host, "x", 2), ErrorCode::StaleMemberEpoch);
    let group = &host.groups.groups[GROUP];
    assert!(group.stored.pending.is_empty());
    assert_eq!(commit_as(&mut host, "y", 2), ErrorCode::None);
}

#[test]
fn rebalance_metrics_count_only_rebalances_written_to_the_log() {
    let mut host = two_members();
    host.pass(100);
    let news = host.groups.take_rebalances();
    assert_eq!(news.begun, BTreeMap::from([(RebalanceReason::Join, 2)]));
    // No tick has seen the group between them.
    assert!(
        matches!(news.took_ms[..], [took] if took > 1000),
        "{news:?}"
    );

    host.refuses = true;
    host.beat(leave("y"));
    assert!(host.groups.take_rebalances().begun.is_empty());
    host.refuses = false;
    host.beat(leave("y"));
    let news = host.groups.take_rebalances();
    assert_eq!(news.begun, BTreeMap::from([(RebalanceReason::Leave, 1)]));
    assert!(news.took_ms.is_empty());
}
