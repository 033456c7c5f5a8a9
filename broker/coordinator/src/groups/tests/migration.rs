//! Groups that change between the classic protocol and KIP-848 while they run.

use bytes::{BufMut, Bytes};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::ClassicProtocol;
use highwater_protocol::messages::{GroupEngine, GroupHeartbeatRequest, GroupIntent, GroupState};
use highwater_protocol::random::Random;

use super::classic::{join, sender};
use super::host::{Host, at, seeds};
use super::offsets::deletion;
use super::readers::{GROUP, commit, heartbeat, joining, member, request};
use crate::groups::classic::{ClassicJoin, ClassicMember, ClassicSender, ClassicSync};
use crate::groups::hand_over::{by_topic, flat};
use crate::groups::{GroupReply, GroupRequest};
use crate::shard::Ticket;

/// A list with these partitions of `a`.
fn put_partitions(out: &mut Vec<u8>, partitions: &[u32]) {
    out.put_u32(u32::from(!partitions.is_empty()));
    if !partitions.is_empty() {
        out.put_slice(b"\0\x01a");
        out.put_u32(partitions.len() as u32);
    }
    for partition in partitions {
        out.put_u32(*partition);
    }
}

fn assignment(partitions: &[u32]) -> Bytes {
    let mut out = vec![0, 0];
    put_partitions(&mut out, partitions);
    out.put_u32(0);
    out.into()
}

/// The join of a new classic consumer of `a` that owns these partitions.
fn consumer(id: &str, owned: &[u32]) -> ClassicJoin {
    let mut metadata = b"\0\x01\0\0\0\x01\0\x01a\xff\xff\xff\xff".to_vec();
    put_partitions(&mut metadata, owned);
    let protocols = vec![ClassicProtocol {
        name: "range".to_owned(),
        metadata: metadata.into(),
    }];
    ClassicJoin {
        protocols,
        ..join(id)
    }
}

fn again(id: &str, owned: &[u32]) -> ClassicJoin {
    ClassicJoin {
        member_id: id.to_owned(),
        ..consumer(id, owned)
    }
}

fn sync(id: &str, generation: u32, assignments: Vec<(String, Bytes)>) -> GroupRequest {
    GroupRequest::SyncClassic(ClassicSync {
        sender: sender(id, generation),
        protocol_type: None,
        protocol: None,
        assignments,
    })
}

/// A classic group in generation 1, whose only member has this assignment.
fn classic_group(first: ClassicJoin, assigned: Bytes) -> Host {
    let mut host = Host::new(&[("a", 4)]);
    let ticket = host.join(first);
    host.pass(600);
    let id = host.joined(ticket).member_id;
    host.ask_now(sync(&id, 1, vec![(id.clone(), assigned)]));
    host
}

/// Joins, and returns the generation and the assignment.
fn rejoin(host: &mut Host, request: ClassicJoin) -> (u32, Bytes) {
    let ticket = host.join(request);
    let joined = host.joined(ticket);
    assert_eq!(joined.leader, "", "the coordinator assigns");
    let generation = joined.generation.get();
    let ticket = host.ask(sync(&joined.member_id, generation, Vec::new()));
    (generation, host.synced(ticket))
}

/// The first heartbeat of `m`, which uses KIP-848.
fn modern() -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        wait_ms_max: 0,
        ..joining("m", &["a"])
    }
}

/// Sends a heartbeat of `m`, and returns its partitions afterwards.
fn poll(host: &mut Host) -> Vec<u32> {
    let epoch = host.member_epoch(GROUP, "m").unwrap();
    let stay = GroupHeartbeatRequest {
        wait_ms_max: 0,
        ..heartbeat("m", GroupIntent::Stay, epoch)
    };
    assert_eq!(host.code(request(stay)), ErrorCode::None);
    host.check(&mut Random::new(1));
    let members = host.describe(GROUP).members;
    let m = members.iter().find(|one| one.member_id == "m").unwrap();
    let owned = flat(&m.assigned);
    owned.iter().map(|at| at.partition.get()).collect()
}

/// `x` is classic and has all partitions in generation 1. `m` has joined, and shall get 2 and 3.
fn upgraded() -> Host {
    let mut host = classic_group(consumer("x", &[]), assignment(&[0, 1, 2, 3]));
    assert_eq!(host.code(request(modern())), ErrorCode::None);
    host.pass(200);
    assert_eq!(host.describe(GROUP).engine, GroupEngine::Consumer);
    assert!(poll(&mut host).is_empty());
    host
}

#[test]
fn a_classic_consumer_using_eager_rebalancing_releases_partitions_when_it_rejoins() {
    let mut host = upgraded();
    host.fail_over(&mut Random::new(1));
    assert!(poll(&mut host).is_empty());
    assert_eq!(host.alive("x", 1), ErrorCode::RebalanceInProgress);
    assert_eq!(rejoin(&mut host, again("x", &[])), (2, assignment(&[0, 1])));
    assert_eq!(poll(&mut host), [2, 3]);
    assert_eq!(host.alive("x", 2), ErrorCode::None);
    assert_eq!(host.alive("x", 1), ErrorCode::IllegalGeneration);
    assert_eq!(host.alive("m", 2), ErrorCode::UnknownMember);
    assert_eq!(host.state(GROUP), GroupState::Stable);
}

#[test]
fn partitions_of_a_cooperative_consumer_are_reassigned_only_after_it_rejoins_without_them() {
    let mut host = upgraded();
    let kept = assignment(&[0, 1]);
    assert_eq!(
        rejoin(&mut host, again("x", &[0, 1, 2, 3])),
        (1, kept.clone())
    );
    host.fail_over(&mut Random::new(1));
    assert!(poll(&mut host).is_empty());
    assert_eq!(host.alive("x", 1), ErrorCode::RebalanceInProgress);
    assert_eq!(rejoin(&mut host, again("x", &[0, 1])), (2, kept));
    assert_eq!(poll(&mut host), [2, 3]);
}

#[test]
fn a_group_upgraded_from_the_classic_protocol_reassigns_partitions_only_after_their_release() {
    let mut host = classic_group(consumer("x", &[0, 1, 2, 3]), assignment(&[0, 1]));
    assert_eq!(host.code(request(modern())), ErrorCode::None);
    host.pass(200);
    assert!(poll(&mut host).is_empty());
    rejoin(&mut host, again("x", &[0, 1]));
    assert_eq!(poll(&mut host), [2, 3]);
}

#[test]
fn classic_and_kip_848_members_of_one_group_commit_offsets_only_for_their_own_partitions() {
    let mut host = upgraded();
    let by = |host: &mut Host, id: &str, epoch: u32, partition: u32| {
        let request = commit(at("a", partition), 7, Some(member(id, epoch, 0)));
        host.commit_offsets(request)[0]
    };
    assert_eq!(by(&mut host, "x", 1, 3), ErrorCode::None);
    assert_eq!(by(&mut host, "m", 2, 3), ErrorCode::StaleMemberEpoch);
    rejoin(&mut host, again("x", &[]));
    poll(&mut host);
    assert_eq!(by(&mut host, "m", 2, 3), ErrorCode::None);
    assert_eq!(by(&mut host, "x", 2, 0), ErrorCode::None);
    assert_eq!(by(&mut host, "x", 2, 3), ErrorCode::RebalanceInProgress);
    let late = commit(at("a", 3), 7, Some(member("x", 1, 0)));
    assert_eq!(
        host.code(GroupRequest::Commit(late)),
        ErrorCode::IllegalGeneration
    );
}

#[test]
fn an_upgrade_to_the_consumer_protocol_aborts_a_classic_rebalance() {
    let mut host = classic_group(consumer("x", &[]), assignment(&[0, 1, 2, 3]));
    let y = host.join(consumer("y", &[]));
    assert_eq!(host.code(request(modern())), ErrorCode::None);
    assert_eq!(host.code_of(y), ErrorCode::RebalanceInProgress);
    assert_eq!(rejoin(&mut host, consumer("y", &[])), (2, assignment(&[])));
    assert!(poll(&mut host).is_empty(), "x still owns everything");
    assert_eq!(
        host.leave(&["x"]),
        GroupReply::LeaveClassic(vec![ErrorCode::None])
    );
    host.pass(200);
    assert_eq!(host.alive("y", 2), ErrorCode::RebalanceInProgress);
    assert_eq!(poll(&mut host).len(), 2);
}

#[test]
fn a_classic_group_keeps_working_if_its_upgrade_to_the_new_consumer_protocol_fails() {
    let mut host = classic_group(consumer("x", &[]), assignment(&[0, 1, 2, 3]));
    host.refuses = true;
    assert_eq!(
        host.code(request(modern())),
        ErrorCode::CoordinatorUnavailable
    );
    host.refuses = false;
    host.pass(200);
    assert_eq!(host.alive("x", 1), ErrorCode::None);

    let connect = ClassicJoin {
        protocol_type: "connect".to_owned(),
        ..consumer("x", &[])
    };
    let with_user_data = Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x01!");
    for (first, assigned) in [
        (connect, assignment(&[0])),
        (join("x"), assignment(&[0])),
        (consumer("x", &[]), Bytes::from_static(b"?")),
        (consumer("x", &[]), with_user_data),
    ] {
        let mut host = classic_group(first, assigned);
        assert_eq!(
            host.code(request(modern())),
            ErrorCode::InconsistentGroupProtocol
        );
        assert_eq!(host.alive("x", 1), ErrorCode::None);
    }
}

#[test]
fn a_classic_member_that_does_not_join_again_is_removed() {
    let mut host = upgraded();
    for _ in 0..6 {
        assert_eq!(host.alive("x", 1), ErrorCode::RebalanceInProgress);
        assert!(poll(&mut host).is_empty());
        host.pass(5000);
    }
    host.pass(200);
    assert_eq!(host.alive("x", 1), ErrorCode::UnknownMember);
    assert_eq!(poll(&mut host), [0, 1, 2, 3]);
}

#[test]
fn a_group_with_only_classic_members_left_is_downgraded_after_they_rejoin() {
    let mut host = upgraded();
    rejoin(&mut host, again("x", &[]));
    host.ask_now(request(heartbeat("m", GroupIntent::Leave, 2)));
    host.pass(300);
    assert_eq!(host.describe(GROUP).engine, GroupEngine::Consumer);
    assert_eq!(host.alive("x", 2), ErrorCode::RebalanceInProgress);
    assert_eq!(
        rejoin(&mut host, again("x", &[])),
        (3, assignment(&[0, 1, 2, 3]))
    );
    host.pass(200);
    host.fail_over(&mut Random::new(1));
    host.check(&mut Random::new(1));
    assert_eq!(host.describe(GROUP).engine, GroupEngine::Classic);

    assert_eq!(host.alive("x", 3), ErrorCode::RebalanceInProgress);
    let last = commit(at("a", 3), 7, Some(member("x", 3, 0)));
    assert_eq!(host.commit_offsets(last), [ErrorCode::None]);
    let late = request(heartbeat("m", GroupIntent::Stay, 2));
    assert_eq!(host.code(late), ErrorCode::UnknownMember);
    let ticket = host.join(again("x", &[]));
    let joined = host.joined(ticket);
    assert_eq!((joined.generation.get(), &*joined.leader), (4, "x"));
}

#[test]
fn a_static_member_keeps_its_partitions_across_protocol_upgrade_and_downgrade() {
    let instance_id = || Some("pod-7".to_owned());
    let classic = |id: &str| ClassicJoin {
        instance_id: instance_id(),
        ..consumer(id, &[])
    };
    let mut host = classic_group(classic("x"), assignment(&[0, 1, 2, 3]));
    let restarted = GroupHeartbeatRequest {
        instance_id: instance_id(),
        ..modern()
    };
    assert_eq!(host.code(request(restarted)), ErrorCode::None);
    assert_eq!(poll(&mut host), [0, 1, 2, 3]);
    let fenced = GroupRequest::HeartbeatClassic(ClassicSender {
        instance_id: instance_id(),
        ..sender("x", 1)
    });
    assert_eq!(host.code(fenced), ErrorCode::FencedInstance);
    host.pass(200);

    let early = GroupRequest::JoinClassic(classic("y"));
    assert_eq!(host.code(early), ErrorCode::InstanceInUse);
    host.ask_now(request(heartbeat("m", GroupIntent::LeaveForNow, 1)));
    assert_eq!(
        rejoin(&mut host, classic("y")),
        (2, assignment(&[0, 1, 2, 3]))
    );
    let late = GroupHeartbeatRequest {
        instance_id: instance_id(),
        ..heartbeat("m", GroupIntent::Stay, 1)
    };
    assert_eq!(host.code(request(late.clone())), ErrorCode::FencedInstance);
    host.pass(200);
    assert_eq!(host.describe(GROUP).engine, GroupEngine::Classic);
    assert_eq!(host.code(request(late)), ErrorCode::FencedInstance);
    host.check(&mut Random::new(1));
}

#[test]
fn migrating_a_group_to_kip_848_returns_coordinator_loading_until_topic_metadata_arrives() {
    for (owned, assigned) in [(&[][..], &[0, 1, 2, 3][..]), (&[0, 1, 2, 3][..], &[][..])] {
        let mut host = classic_group(consumer("x", owned), assignment(assigned));
        host.forget_topics();
        assert_eq!(host.code(request(modern())), ErrorCode::CoordinatorLoading);
        host.create_topic("a", 4);
        assert_eq!(host.code(request(modern())), ErrorCode::None);
        host.pass(200);
        assert!(poll(&mut host).is_empty());
    }

    let mut host = upgraded();
    host.forget_topics();
    host.pass(200);
    let report = GroupRequest::JoinClassic(again("x", &[0, 1, 2, 3]));
    assert_eq!(host.code(report), ErrorCode::CoordinatorLoading);
    assert_eq!(
        host.code(sync("x", 1, Vec::new())),
        ErrorCode::RebalanceInProgress
    );
    host.create_topic("a", 4);
    host.pass(200);
    assert!(poll(&mut host).is_empty());
}

const PARTITIONS: u32 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Eager,
    Cooperative,
    Modern,
}

/// The next request of a consumer.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Join,
    Sync(Vec<(String, Bytes)>),
    Heartbeat,
}

/// A consumer of `a` in a random history.
#[derive(Debug)]
struct Consumer {
    id: String,
    protocol: Protocol,
    epoch: u32,
    reads: Vec<u32>,
    step: Step,
    waiting: Option<Ticket>,
}

/// The partitions in a list of [`put_partitions`] that begins at `start`.
fn partitions_at(bytes: &[u8], start: usize) -> Vec<u32> {
    let Some(list) = bytes.get(start + 7..).filter(|list| list.len() >= 4) else {
        return Vec::new();
    };
    let mut numbers = list.as_chunks().0.iter().copied().map(u32::from_be_bytes);
    let count = numbers.next().unwrap();
    numbers.take(count as usize).collect()
}

/// A cooperative leader: a partition that another member still owns is assigned to nobody.
fn assign(members: &[ClassicMember]) -> Vec<(String, Bytes)> {
    let owns = |member: &ClassicMember, partition: u32| {
        partitions_at(&member.metadata, 13).contains(&partition)
    };
    let assignments = members.iter().enumerate().map(|(place, member)| {
        let mut share: Vec<u32> = (place as u32..PARTITIONS).step_by(members.len()).collect();
        share.retain(|one| owns(member, *one) || !members.iter().any(|other| owns(other, *one)));
        (member.member_id.clone(), assignment(&share))
    });
    assignments.collect()
}

impl Consumer {
    /// Sends a request, or takes the response to the last one. `loses`: that response is lost.
    fn act(&mut self, host: &mut Host, loses: bool) {
        let Some(ticket) = self.waiting else {
            if self.step == Step::Join && self.protocol != Protocol::Cooperative {
                self.reads.clear();
            }
            self.waiting = Some(host.ask(self.next_request()));
            return;
        };
        match host.take_reply(ticket) {
            None => {}
            Some(_) if loses => self.disconnect(),
            Some(reply) => {
                self.waiting = None;
                self.step = self.hear(reply);
            }
        }
    }

    fn next_request(&self) -> GroupRequest {
        let id = self.id.as_str();
        let owned = self.reads.iter().map(|partition| at("a", *partition));
        match (&self.step, self.protocol) {
            (Step::Join, Protocol::Modern) => request(GroupHeartbeatRequest {
                member_id: id.to_owned(),
                ..modern()
            }),
            (_, Protocol::Modern) => request(GroupHeartbeatRequest {
                owned: Some(by_topic(owned)),
                wait_ms_max: 0,
                ..heartbeat(id, GroupIntent::Stay, self.epoch)
            }),
            (Step::Join, _) => GroupRequest::JoinClassic(consumer(id, &self.reads)),
            (Step::Sync(assignments), _) => sync(id, self.epoch, assignments.clone()),
            (Step::Heartbeat, _) => GroupRequest::HeartbeatClassic(sender(id, self.epoch)),
        }
    }

    fn hear(&mut self, reply: GroupReply) -> Step {
        match reply {
            GroupReply::Heartbeat(response) => {
                self.epoch = response.member_epoch.get();
                if let Some(assigned) = response.assignment {
                    self.reads = flat(&assigned)
                        .iter()
                        .map(|at| at.partition.get())
                        .collect();
                }
                Step::Heartbeat
            }
            GroupReply::JoinClassic(joined) => {
                self.epoch = joined.generation.get();
                Step::Sync(assign(&joined.members))
            }
            GroupReply::SyncClassic(synced) => {
                let before =
                    std::mem::replace(&mut self.reads, partitions_at(&synced.assignment, 2));
                match before.iter().all(|one| self.reads.contains(one)) {
                    true => Step::Heartbeat,
                    false => Step::Join,
                }
            }
            GroupReply::HeartbeatClassic => Step::Heartbeat,
            GroupReply::Refused(_) => Step::Join,
            other => panic!("{other:?}"),
        }
    }

    /// No response will come. Clients join again after a failed SyncGroup, and repeat other requests.
    fn disconnect(&mut self) {
        if self.waiting.take().is_some() && matches!(self.step, Step::Sync(_)) {
            self.step = Step::Join;
        }
    }

    /// Stops, with or without telling the coordinator.
    fn stop(&self, host: &mut Host, leaves: bool) {
        if let Some(ticket) = self.waiting {
            host.forget(ticket);
        }
        if leaves && self.protocol == Protocol::Modern {
            host.ask_now(request(heartbeat(&self.id, GroupIntent::Leave, self.epoch)));
        } else if leaves {
            host.leave(&[self.id.as_str()]);
        }
    }
}

/// The partitions that the consumers read, in order.
fn all_read(consumers: &[Consumer]) -> Vec<u32> {
    let mut all: Vec<u32> = consumers.iter().flat_map(|one| one.reads.clone()).collect();
    all.sort_unstable();
    all
}

/// Consumers of all protocols come and go, responses are lost and other coordinators take over. Then the faults end. Returns
/// the number of downgrades.
fn mixed_history(seed: u64) -> usize {
    const ROUNDS_WITH_FAULTS: usize = 400;
    let mut source = Random::new(seed);
    let mut host = Host::new(&[("a", PARTITIONS)]);
    let mut consumers: Vec<Consumer> = Vec::new();
    let (mut downgrades, mut was_mixed) = (0, false);
    for round in 0..ROUNDS_WITH_FAULTS + 1000 {
        let has_faults = round < ROUNDS_WITH_FAULTS;
        if consumers.is_empty() || (has_faults && consumers.len() < 4 && source.one_in(30)) {
            consumers.push(Consumer {
                id: format!("c{round}"),
                protocol: *source.one_of(&[
                    Protocol::Eager,
                    Protocol::Cooperative,
                    Protocol::Modern,
                ]),
                epoch: 0,
                reads: Vec::new(),
                step: Step::Join,
                waiting: None,
            });
        } else if has_faults && consumers.len() > 1 && source.one_in(30) {
            let gone = consumers.remove(source.below(consumers.len()));
            gone.stop(&mut host, !source.one_in(4));
        } else if has_faults && source.one_in(60) {
            host.fail_over(&mut source);
            consumers.iter_mut().for_each(Consumer::disconnect);
        }
        for _ in 0..2 * consumers.len() {
            let place = source.below(consumers.len());
            consumers[place].act(&mut host, has_faults && source.one_in(10));
            let is_exclusive = all_read(&consumers).is_sorted_by(|a, b| a < b);
            assert!(is_exclusive, "seed {seed}, round {round}: {consumers:?}");
        }
        host.pass(200);
        host.check(&mut source);

        let group = host.describe(GROUP);
        let is_mixed = group.engine == GroupEngine::Consumer && !group.members.is_empty();
        downgrades += usize::from(was_mixed && group.engine == GroupEngine::Classic);
        was_mixed = is_mixed;
        if !has_faults
            && group.state == GroupState::Stable
            && group.members.len() == consumers.len()
            && is_mixed == consumers.iter().any(|one| one.protocol == Protocol::Modern)
            && consumers.iter().all(|one| one.step == Step::Heartbeat)
            && all_read(&consumers).len() == PARTITIONS as usize
        {
            return downgrades;
        }
    }
    panic!("seed {seed}: the group has not settled: {consumers:?}");
}

#[test]
#[ignore = "second tier"]
fn a_group_mixing_classic_and_consumer_protocols_never_gives_a_partition_two_owners() {
    let downgrades: usize = seeds(50).map(mixed_history).sum();
    assert!(downgrades > 0 || seeds(50).count() < 50);
}

#[test]
fn join_group_with_an_unauthorized_topic_is_refused_only_if_the_group_uses_kip_848() {
    let join = || GroupRequest::JoinClassicOnly(again("x", &[]));
    let mut host = classic_group(consumer("x", &[]), assignment(&[0, 1, 2, 3]));
    assert_eq!(host.code(join()), ErrorCode::None);
    assert_eq!(upgraded().code(join()), ErrorCode::NotAuthorized);
}

#[test]
fn a_topic_that_classic_members_do_not_read_counts_as_left_and_can_be_forgotten() {
    let mut host = classic_group(consumer("x", &[]), assignment(&[0, 1, 2, 3]));
    host.create_topic("old", 1);
    let (read, left) = (at("a", 0), at("old", 0));
    for at in [read, left] {
        let stored = host.commit_offsets(commit(at, 5, Some(member("x", 1, 0))));
        assert_eq!(stored, [ErrorCode::None]);
    }
    let found = host.groups.left_topics(GROUP, &host.cluster);
    assert_eq!(Vec::from_iter(found), [left.topic_id]);

    let forget = |at| GroupRequest::DeleteOffsets(deletion(&[at]));
    assert_eq!(host.code(forget(read)), ErrorCode::GroupNotEmpty);
    assert_eq!(host.code(forget(left)), ErrorCode::None);
    assert_eq!(
        [read, left].map(|at| host.fetch(GROUP, at)),
        [Some(5), None]
    );
}
