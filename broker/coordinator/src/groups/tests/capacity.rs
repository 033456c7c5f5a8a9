//! A shard whose groups use all of their memory.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::limits::LONG_ID_BYTES_MAX;
use highwater_protocol::messages::{GroupHeartbeatRequest, GroupIntent, OffsetCommitRequest};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::random::Random;

use super::host::{Host, at, code, topic};
use super::readers::{
    GROUP, commit, heartbeat, joining, member, request, subscription, transactional,
};
use crate::groups::{GroupReply, GroupRequest, GroupSettings, limits};

const CAPACITY: usize = 256 << 10;

fn host(topics: &[(&str, u32)]) -> Host {
    let settings = GroupSettings {
        bytes_max: CAPACITY,
        ..GroupSettings::default()
    };
    Host::with(settings, topics)
}

/// A commit with as much text as possible.
fn large(group_id: String, partition: u32) -> OffsetCommitRequest {
    let mut large = commit(at("a", partition), 5, None);
    large.group_id = group_id;
    large.topics[0].partitions[0].metadata = Some("x".repeat(limits::METADATA_BYTES_MAX));
    large
}

/// Strangers commit until there is no capacity. Returns the number of their groups.
fn fill(host: &mut Host) -> usize {
    let mut groups = 0;
    while host.code(GroupRequest::Commit(large(format!("g-{groups}"), 0))) == ErrorCode::None {
        groups += 1;
    }
    groups
}

/// Joins the group, or sends a heartbeat. Returns the number of the member's partitions if the response has an assignment.
fn beat(
    host: &mut Host,
    member_id: &str,
    epoch: &mut u32,
    topics: &[&str],
) -> Result<Option<usize>, ErrorCode> {
    let is_new = *epoch == 0;
    let (intent, subscription) = match is_new {
        true => (GroupIntent::Join, Some(subscription(topics))),
        false => (GroupIntent::Stay, None),
    };
    let reply = host.ask_now(request(GroupHeartbeatRequest {
        subscription,
        wait_ms_max: 0,
        ..heartbeat(member_id, intent, *epoch)
    }));
    let GroupReply::Heartbeat(response) = reply else {
        return Err(code(&reply));
    };
    *epoch = response.member_epoch.get();
    let partitions = response.assignment.map(|topics| {
        let partitions = topics.iter().map(|topic| topic.partitions.len());
        partitions.sum()
    });
    Ok(partitions)
}

/// The memory of groups is limited, not only their number: a few large ones could use all of it.
#[test]
fn a_coordinator_at_its_memory_limit_refuses_growth_but_serves_existing_groups() {
    let mut host = host(&[("a", 20)]);
    let mut epoch = 0;
    assert_eq!(beat(&mut host, "m", &mut epoch, &["a"]), Ok(Some(20)));
    let mut own = commit(at("a", 0), 5, Some(member("m", epoch, 0)));
    let ask = |host: &mut Host, request| host.code(GroupRequest::Commit(request));
    assert_eq!(ask(&mut host, own.clone()), ErrorCode::None);

    let groups = fill(&mut host);
    let expected = CAPACITY / 2 / (limits::METADATA_BYTES_MAX + 100);
    assert!((expected - 2..=expected).contains(&groups), "{groups}");
    // Another offset needs capacity, and the next one of the same partition does not.
    let another = large("g-0".to_owned(), 1);
    assert_eq!(ask(&mut host, another.clone()), ErrorCode::Busy);
    assert_eq!(ask(&mut host, large("g-0".to_owned(), 0)), ErrorCode::None);
    own.topics[0].partitions[0].offset = highwater_protocol::ids::Offset::new(6);
    assert_eq!(ask(&mut host, own), ErrorCode::None);
    assert_eq!(host.fetch(GROUP, at("a", 0)), Some(6));
    assert_eq!(beat(&mut host, "m", &mut epoch, &["a"]), Ok(None));
    // So do transactions.
    let transaction = transactional("t", 0, large("g-0".to_owned(), 0));
    assert_eq!(ask(&mut host, transaction), ErrorCode::None);

    // The next coordinator has the same limit.
    let mut source = Random::new(1);
    host.fail_over(&mut source);
    host.check(&mut source);
    assert_eq!(ask(&mut host, another.clone()), ErrorCode::Busy);
    for group in ["g-1", "g-2"] {
        host.ask_now(GroupRequest::Delete(group.to_owned()));
    }
    assert_eq!(ask(&mut host, another), ErrorCode::None);
}

#[test]
fn members_can_join_a_coordinator_that_has_loaded_more_than_its_budget() {
    for (raised_bytes_max, expected) in [
        (CAPACITY, Ok(Some(20))),
        (CAPACITY / 4, Err(ErrorCode::Busy)),
    ] {
        let mut host = host(&[("a", 20)]);
        fill(&mut host);
        host.settings.bytes_max = CAPACITY / 8;
        host.settings.raised_bytes_max = raised_bytes_max;
        host.fail_over(&mut Random::new(1));
        assert_eq!(beat(&mut host, "m", &mut 0, &["a"]), expected);
        let stranger = GroupRequest::Commit(large("new".to_owned(), 0));
        assert_eq!(host.code(stranger), ErrorCode::Busy);
    }
}

/// Small groups could otherwise become large ones at once, with a new topic or with new partitions.
///
/// A full coordinator still assigns the partitions of a member that leaves.
#[test]
fn new_partitions_stay_unassigned_while_the_coordinator_is_at_its_memory_limit() {
    for is_new in [true, false] {
        let mut host = host(&[("a", 20), ("b", 10)]);
        let topics = &["a", "b", "c"];
        let mut members = [("m", 0), ("n", 0)];
        // The last assignments that the members have heard of, while heartbeats go on for more than a minute.
        let wait = |host: &mut Host, members: &mut [(&str, u32)]| {
            let mut told = vec![None; members.len()];
            for _ in 0..10 {
                host.pass(7_000);
                for ((id, epoch), told) in members.iter_mut().zip(&mut told) {
                    *told = beat(host, id, epoch, topics).unwrap().or(*told);
                }
            }
            told
        };
        assert_eq!(wait(&mut host, &mut members), [Some(15), Some(15)]);
        let groups = fill(&mut host);
        if is_new {
            host.create_topic("c", 4_000);
        } else {
            let (id, total) = (topic("a"), 4_000);
            host.change(&MetadataRecord::PartitionsAdded { id, total });
        }
        assert_eq!(wait(&mut host, &mut members), [None, None]);
        let message = host.describe(GROUP).message.unwrap();
        assert!(
            message.contains("no memory for more partitions"),
            "{message}"
        );

        host.fail_over(&mut Random::new(1));
        host.pass(200);
        host.ask_now(request(heartbeat("m", GroupIntent::Leave, members[0].1)));
        assert_eq!(wait(&mut host, &mut members[1..]), [Some(30)]);
        for group in 0..groups {
            host.ask_now(GroupRequest::Delete(format!("g-{group}")));
        }
        let all = if is_new { 4_030 } else { 4_010 };
        assert_eq!(wait(&mut host, &mut members[1..]), [Some(all)]);
        host.check(&mut Random::new(1));
    }
}

/// A short name of a topic takes ten times its length in memory.
#[test]
fn subscribed_topic_names_count_against_the_coordinator_memory_limit() {
    let mut host = host(&[]);
    let names: Vec<_> = (0..CAPACITY / 48)
        .map(|number| number.to_string())
        .collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    beat(&mut host, "x", &mut 0, &names).unwrap();
    assert_eq!(beat(&mut host, "y", &mut 0, &names), Err(ErrorCode::Busy));
}

/// Every record of a group repeats its id.
#[test]
fn groups_with_very_long_ids_reach_the_coordinators_size_limits_sooner() {
    let mut host = Host::new(&[("a", 1000)]);
    let long = |number: usize| format!("{number:05}{}", "x".repeat(LONG_ID_BYTES_MAX - 5));
    let join = |group_id: String, number: usize| {
        request(GroupHeartbeatRequest {
            group_id,
            wait_ms_max: 0,
            ..joining(&format!("m-{number}"), &["a"])
        })
    };
    let too_long = "x".repeat(LONG_ID_BYTES_MAX + 1);
    assert_eq!(host.code(join(too_long, 0)), ErrorCode::InvalidGroupId);
    for number in 0..30 {
        assert_eq!(host.code(join(long(0), number)), ErrorCode::None);
    }
    assert_eq!(host.code(join(long(0), 30)), ErrorCode::GroupFull);
    host.pass(200);
    host.check(&mut Random::new(1));

    let mut wide = large(long(1), 0);
    wide.topics[0].partitions = vec![wide.topics[0].partitions[0].clone(); 1000];
    assert_eq!(
        host.code(GroupRequest::Commit(wide)),
        ErrorCode::InvalidRequest
    );
    let codes = (1..1000).map(|number| host.code(GroupRequest::Commit(large(long(number), 0))));
    let groups = codes.take_while(|code| *code == ErrorCode::None).count();
    assert_eq!(
        groups,
        limits::GROUPS_MAX / 2 / LONG_ID_BYTES_MAX.div_ceil(255)
    );
}
