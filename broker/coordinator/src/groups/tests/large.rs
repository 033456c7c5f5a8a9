//! A group as large as the limits allow.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::codec::{ApiVersion, Decoder, Encoder, Wire};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::decode_body;
use highwater_protocol::group_record::{GroupRecord, GroupValue, MemberValue};
use highwater_protocol::ids::{GroupEpoch, PartitionId, TopicName};
use highwater_protocol::limits::REQUEST_ELEMENTS_MAX;
use highwater_protocol::messages::{
    GroupHeartbeatRequest, GroupIntent, GroupState, OffsetCommitPartition, OffsetFetchGroup,
    OffsetFetchRequest,
};
use highwater_protocol::queue_record::OffsetsRecord;

use super::host::{Host, at, code};
use super::readers::{self, GROUP, REBALANCE_MS, heartbeat, joining, request, subscription};
use crate::groups::draft::{new_group, new_member};
use crate::groups::limits::{
    MEMBERS_MAX, PARTITIONS_MAX, PROFILES_BYTES_MAX, TOPIC_COUNTS_AS, check_profiles, profile_bytes,
};
use crate::groups::{GroupReply, GroupRequest, GroupSettings};
use crate::shard::Machine;

const TOPICS: usize = 4_000;
const PARTITIONS: u32 = 10;
const NAMES_OF_MEMBER: usize = 140;

fn name(topic: usize) -> String {
    let letters = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_";
    let letters = [topic / letters.len(), topic % letters.len()].map(|at| char::from(letters[at]));
    letters.into_iter().collect()
}

/// A member with names of topics that no other member has in this combination.
fn member(number: usize, names: &[TopicName], pattern: Option<&str>) -> MemberValue {
    let names =
        (0..NAMES_OF_MEMBER).map(|n| &names[(number * 31 + n * (1 + number % 20)) % TOPICS]);
    let mut topics: Vec<TopicName> = names.cloned().collect();
    topics.sort();
    topics.dedup();
    MemberValue {
        topics,
        pattern: pattern.map(str::to_owned),
        ..new_member("", "", 3_600_000, REBALANCE_MS)
    }
}

/// A group never has more partitions than one request may name, or its only member would be refused for ever.
#[test]
fn the_largest_possible_assignment_fits_in_a_heartbeat_and_an_offset_fetch() {
    for partitions in [1, 100, 100_000] {
        let mut host = Host::new(&[]);
        let topics = 2 + PARTITIONS_MAX / (partitions as usize + 2);
        let names: Vec<String> = (0..topics).map(|number| format!("t{number}")).collect();
        for name in &names {
            host.create_topic(name, partitions);
        }
        let names: Vec<&str> = names.iter().map(|name| &**name).collect();
        let join = joining("x", &names);
        let GroupReply::Heartbeat(response) = host.ask_now(request(join)) else {
            panic!("the member was refused");
        };
        let owned = response.assignment.unwrap();
        let count: usize = owned.iter().map(|topic| topic.partitions.len()).sum();
        assert!(count > PARTITIONS_MAX / 4, "{count}");
        // Kafka's clients repeat their subscription after a failure.
        let names: Vec<&str> = names[..owned.len()].to_vec();
        let report = GroupHeartbeatRequest {
            subscription: Some(subscription(&names)),
            owned: Some(owned.clone()),
            ..heartbeat("x", GroupIntent::Stay, 1)
        };
        let fetch = OffsetFetchRequest {
            groups: vec![OffsetFetchGroup {
                group_id: GROUP.to_owned(),
                topics: Some(owned),
            }],
            stable_only: true,
        };
        assert_eq!(received(&report), report);
        assert_eq!(received(&fetch), fetch);
    }
}

#[test]
fn a_kafka_member_of_the_largest_group_commits_whole_topics_if_the_coordinator_has_the_memory() {
    let half = (PARTITIONS_MAX / 2 - TOPIC_COUNTS_AS) as u32;
    for (bytes_max, last) in [(16 << 20, ErrorCode::Busy), (21 << 20, ErrorCode::None)] {
        let settings = GroupSettings {
            bytes_max,
            ..GroupSettings::default()
        };
        let mut host = Host::with(settings, &[("a", half), ("b", half)]);
        assert_eq!(
            host.code(request(joining("x", &["a", "b"]))),
            ErrorCode::None
        );
        let epoch = host.member_epoch(GROUP, "x").unwrap();
        for (topic, expected) in [("a", ErrorCode::None), ("b", last)] {
            let mut whole = readers::commit(at(topic, 0), 5, Some(readers::member("x", epoch, 0)));
            let first = whole.topics[0].partitions[0].clone();
            let partitions = (0..half).map(|number| OffsetCommitPartition {
                partition: PartitionId::new(number),
                ..first.clone()
            });
            whole.topics[0].partitions = partitions.collect();
            let own = GroupRequest::Commit(whole.clone());
            assert_eq!(host.code(own), ErrorCode::InvalidRequest);
            let reply = host.ask_now(GroupRequest::CommitClassic {
                request: whole,
                removed: BTreeSet::new(),
                instance_id: None,
                verified_from: None,
            });
            assert_eq!(code(&reply), expected);
            if let GroupReply::Refused(error) = reply {
                assert!(error.message.contains("16777216 bytes"), "{error:?}");
            }
            let stored = (expected == ErrorCode::None).then_some(5);
            assert_eq!(host.committed(GROUP, at(topic, half - 1)), stored);
        }
    }
}

#[test]
fn each_of_the_most_members_can_name_25_topics_and_the_error_of_more_names_their_share() {
    let check = |topics: usize| {
        let names = (0..topics).map(|number| format!("{number:022}"));
        let member = MemberValue {
            topics: names
                .map(|name| TopicName::new(name.as_str()).unwrap())
                .collect(),
            ..new_member(
                "billing-service-consumer-1",
                "192.0.2.100",
                45_000,
                REBALANCE_MS,
            )
        };
        check_profiles(MEMBERS_MAX * profile_bytes(&"m".repeat(36), &member))
    };
    assert_eq!(check(25), Ok(()));
    let error = check(27).unwrap_err();
    assert_eq!(error.code, ErrorCode::GroupFull);
    assert!(error.message.contains("1048 to each of 5000 members"));
}

/// A message as a broker decodes it.
fn received<M: Wire>(message: &M) -> M {
    const VERSION: ApiVersion = ApiVersion(1);
    let mut sent = Encoder::new();
    message.encode(&mut sent, VERSION);
    let body = Bytes::from(sent.finish().concat());
    let input = Decoder::new(body).limit_elements(REQUEST_ELEMENTS_MAX);
    decode_body(input, VERSION).unwrap()
}

/// All groups of a coordinator wait for an assignment. Its cost is compared with that of loading the group, which is linear in
/// the subscriptions, so that the speed of the machine does not matter.
#[test]
#[ignore = "second tier"]
fn very_different_subscriptions_are_assigned_quickly() {
    let names: Vec<String> = (0..TOPICS).map(name).collect();
    let topics: Vec<(&str, u32)> = names.iter().map(|name| (&**name, PARTITIONS)).collect();
    let names: Vec<TopicName> = names
        .iter()
        .map(|name| TopicName::new(name).unwrap())
        .collect();
    for pattern in [None, Some(".*")] {
        let mut host = Host::new(&topics);
        let group_id = || GROUP.to_owned();
        host.groups.apply(OffsetsRecord::Group(GroupRecord::Group {
            group_id: group_id(),
            value: Some(GroupValue {
                epoch: GroupEpoch::new(1),
                ..new_group()
            }),
        }));
        let began = processor_time();
        for number in 0..MEMBERS_MAX {
            host.groups.apply(OffsetsRecord::Group(GroupRecord::Member {
                group_id: group_id(),
                member_id: format!("m-{number}"),
                value: Some(Box::new(member(number, &names, pattern))),
            }));
        }
        let loading = processor_time() - began;
        let stored = &host.groups.groups[GROUP].stored;
        let profiles = stored.totals().profiles_bytes;
        assert!(
            (PROFILES_BYTES_MAX * 8 / 10..PROFILES_BYTES_MAX).contains(&profiles),
            "{profiles}"
        );
        host.resume(0);

        let began = processor_time();
        host.pass(100);
        let took = processor_time() - began;
        println!("pattern {pattern:?}: {took:?}, loading {loading:?}");
        assert_eq!(host.state(GROUP), GroupState::Reconciling);
        let targets = host.groups.groups[GROUP].stored.targets.values();
        let loads: Vec<usize> = targets.map(Vec::len).collect();
        let partitions = TOPICS * PARTITIONS as usize;
        assert_eq!(loads.iter().sum::<usize>(), partitions);
        assert!(loads.iter().max() <= Some(&(partitions / MEMBERS_MAX + 2)));
        assert!(took < loading * 8, "{took:?}, loading {loading:?}");
    }
}

/// The processor time of this thread, which does not depend on how busy the machine is.
pub(super) fn processor_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(stat.split(' ').next().unwrap().parse().unwrap())
}
