//! Groups of clients with Kafka's classic protocol.

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::ClassicProtocol;
use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::messages::GroupState;
use highwater_protocol::random::Random;

use super::host::{Host, at, code, seeds};
use super::offsets::deletion;
use super::readers::{GROUP, commit, member};
use crate::groups::classic::*;
use crate::groups::deletion::EMPTY_KEPT_MAX;
use crate::groups::{GroupReply, GroupRequest, limits};
use crate::shard::Ticket;

const SESSION_MS: u32 = 10_000;
const REBALANCE_MS: u32 = 30_000;

pub(super) fn join(id: &str) -> ClassicJoin {
    ClassicJoin {
        group_id: GROUP.to_owned(),
        member_id: String::new(),
        fresh_member_id: id.to_owned(),
        instance_id: None,
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: REBALANCE_MS,
        protocol_type: "consumer".to_owned(),
        protocols: vec![ClassicProtocol {
            name: "range".to_owned(),
            metadata: Bytes::from(id.to_owned()),
        }],
        client_name: "test".to_owned(),
        client_host: "localhost".to_owned(),
        joins_twice: false,
        may_skip_assignment: false,
    }
}

fn again(id: &str) -> ClassicJoin {
    ClassicJoin {
        member_id: id.to_owned(),
        ..join(id)
    }
}

fn fixed(join: ClassicJoin) -> ClassicJoin {
    ClassicJoin {
        instance_id: Some("pod-7".to_owned()),
        ..join
    }
}

pub(super) fn sender(id: &str, generation: u32) -> ClassicSender {
    ClassicSender {
        group_id: GROUP.to_owned(),
        generation: GroupEpoch::new(generation),
        member_id: id.to_owned(),
        instance_id: None,
    }
}

pub(super) fn sync(id: &str, generation: u32, assignments: &[(&str, &str)]) -> GroupRequest {
    let assignments = assignments.iter();
    GroupRequest::SyncClassic(ClassicSync {
        sender: sender(id, generation),
        protocol_type: None,
        protocol: None,
        assignments: assignments
            .map(|(id, bytes)| ((*id).to_owned(), Bytes::from((*bytes).to_owned())))
            .collect(),
    })
}

impl Host {
    pub(super) fn join(&mut self, request: ClassicJoin) -> Ticket {
        self.ask(GroupRequest::JoinClassic(request))
    }

    fn refused_join(&mut self, request: ClassicJoin) -> ErrorCode {
        self.code(GroupRequest::JoinClassic(request))
    }

    /// The generation that a member has joined.
    fn generation(&mut self, ticket: Ticket) -> u32 {
        self.joined(ticket).generation.get()
    }

    pub(super) fn leave(&mut self, ids: &[&str]) -> GroupReply {
        self.ask_now(GroupRequest::LeaveClassic(ClassicLeave {
            group_id: GROUP.to_owned(),
            members: ids.iter().map(|id| ((*id).to_owned(), None)).collect(),
        }))
    }

    pub(super) fn joined(&mut self, ticket: Ticket) -> ClassicJoined {
        match self.take_reply(ticket) {
            Some(GroupReply::JoinClassic(joined)) => joined,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn synced(&mut self, ticket: Ticket) -> Bytes {
        match self.take_reply(ticket) {
            Some(GroupReply::SyncClassic(synced)) => synced.assignment,
            other => panic!("{other:?}"),
        }
    }

    /// The state of a classic group and its members, each with its assignment.
    fn shown(&mut self) -> (ClassicState, Vec<String>) {
        let reply = self.ask_now(GroupRequest::DescribeClassic(GROUP.to_owned()));
        let GroupReply::DescribeClassic(group) = reply else {
            panic!("{reply:?}");
        };
        let members = group.members.iter();
        let members = members.map(|(id, one)| format!("{id}:{}", one.assignment.escape_ascii()));
        (group.state, members.collect())
    }

    pub(super) fn alive(&mut self, id: &str, generation: u32) -> ErrorCode {
        self.code(GroupRequest::HeartbeatClassic(sender(id, generation)))
    }

    fn commit_as(&mut self, id: &str, generation: u32) -> ErrorCode {
        let member = member(id, generation, 0);
        self.code(GroupRequest::Commit(commit(at("a", 0), 1, Some(member))))
    }
}

/// `x` leads, `y` follows, generation 1.
fn two_members() -> Host {
    let mut host = Host::new(&[("a", 4)]);
    let x = host.join(join("x"));
    host.pass(300);
    let y = host.join(join("y"));
    host.pass(300);
    assert!(
        host.take_reply(x).is_none(),
        "the first members wait for others"
    );
    host.pass(300);
    let joined = host.joined(x);
    assert_eq!(
        (joined.generation.get(), &*joined.leader, &*joined.protocol),
        (1, "x", "range")
    );
    let ids = joined.members.iter().map(|member| &*member.member_id);
    assert_eq!(ids.collect::<Vec<_>>(), ["x", "y"]);
    assert_eq!(joined.members[1].metadata, "y");
    assert!(host.joined(y).members.is_empty());

    let y = host.ask(sync("y", 1, &[]));
    assert!(host.take_reply(y).is_none());
    assert_eq!(host.commit_as("x", 1), ErrorCode::RebalanceInProgress);
    assert_eq!(host.state(GROUP), GroupState::Assigning);
    let x = host.ask(sync("x", 1, &[("x", "0 1"), ("y", "2 3")]));
    assert_eq!(
        (host.synced(x), host.synced(y)),
        ("0 1".into(), "2 3".into())
    );
    assert_eq!(host.state(GROUP), GroupState::Stable);
    host
}

/// A group shows the type of its protocols, since Java's tools give up at a group of Connect that passes for one of
/// consumers. A group with only offsets is not dead.
#[test]
fn list_groups_reports_the_protocol_type_of_each_group() {
    let mut host = Host::new(&[("a", 1)]);
    let connect = ClassicJoin {
        protocol_type: "connect".to_owned(),
        ..join("x")
    };
    let x = host.join(connect);
    host.pass(10_000);
    host.joined(x);
    let mut offsets_alone = commit(at("a", 0), 5, None);
    offsets_alone.group_id = "simple".to_owned();
    host.ask_now(GroupRequest::Commit(offsets_alone));
    let GroupReply::List(listed) = host.ask_now(GroupRequest::List { states: Vec::new() }) else {
        panic!("no list");
    };
    let types = listed
        .iter()
        .map(|group| (&*group.group_id, &*group.protocol_type));
    assert_eq!(
        types.collect::<Vec<_>>(),
        [(GROUP, "connect"), ("simple", "")]
    );
    let GroupReply::DescribeClassic(simple) =
        host.ask_now(GroupRequest::DescribeClassic("simple".to_owned()))
    else {
        panic!("no description");
    };
    assert_eq!(
        (simple.state, simple.members.len()),
        (ClassicState::Empty, 0)
    );
    let unknown = host.code(GroupRequest::DescribeClassic("unknown".to_owned()));
    assert_eq!(unknown, ErrorCode::GroupNotFound);
}

/// Clients that join and leave, or are never heard again, a thousand times.
#[test]
fn members_that_leave_or_time_out_leak_no_coordinator_state() {
    let mut host = Host::new(&[("a", 4)]);
    for n in 0..1000 {
        let id = format!("m-{n}");
        let ticket = host.join(ClassicJoin {
            joins_twice: n % 4 == 0,
            ..join(&id)
        });
        match n % 3 {
            0 => host.forget(ticket),
            1 => {
                host.leave(&[id.as_str()]);
            }
            _ => {}
        }
        host.pass(10);
    }
    host.pass(u64::from(SESSION_MS + REBALANCE_MS) * 3);
    assert!(host.groups.held.is_empty());
    for group in host.groups.groups.values() {
        assert!(group.stored.members.is_empty());
        assert!(group.live.sessions.is_empty() && group.live.invited.is_empty());
    }
}

#[test]
fn a_new_generation_begins_when_all_members_have_rejoined() {
    let mut host = two_members();
    // Lost responses: the same again, without a rebalance.
    let y = host.join(again("y"));
    assert_eq!(host.generation(y), 1);
    let y = host.ask(sync("y", 1, &[]));
    assert_eq!(host.synced(y), "2 3");

    // A leader that joins again wants a new assignment.
    let x = host.join(again("x"));
    assert_eq!(host.alive("y", 1), ErrorCode::RebalanceInProgress);
    assert_eq!(
        host.commit_as("y", 1),
        ErrorCode::None,
        "the next owner goes on there"
    );
    assert_eq!(host.commit_as("y", 2), ErrorCode::IllegalGeneration);
    assert!(host.take_reply(x).is_none());
    let y = host.join(again("y"));
    assert_eq!((host.generation(x), host.generation(y)), (2, 2));
    assert_eq!(host.alive("y", 1), ErrorCode::IllegalGeneration);
    assert_eq!(host.alive("y", 2), ErrorCode::None);
    let too_large = "x".repeat(limits::ASSIGNMENTS_BYTES_MAX + 1);
    let refused = host.code(sync("x", 2, &[("x", &too_large)]));
    assert_eq!(refused, ErrorCode::InvalidRequest);

    let left = host.leave(&["x", "z", "y"]);
    let results = vec![ErrorCode::None, ErrorCode::UnknownMember, ErrorCode::None];
    assert_eq!(left, GroupReply::LeaveClassic(results));
    assert_eq!(host.state(GROUP), GroupState::Empty);
    host.check(&mut Random::new(1));
}

/// The stored assignments are those of the last generation until the leader has written new ones. Loaded as stable, the group
/// would give them to new members.
#[test]
fn after_a_coordinator_failover_sync_group_still_waits_for_the_leaders_assignment() {
    let mut host = two_members();
    let z = host.join(join("z"));
    for id in ["x", "y"] {
        host.join(again(id));
    }
    assert_eq!(host.generation(z), 2);
    host.fail_over(&mut Random::new(7));
    assert_eq!(host.state(GROUP), GroupState::Assigning);
    let z = host.ask(sync("z", 2, &[]));
    assert!(host.take_reply(z).is_none());
    host.ask(sync("x", 2, &[("z", "3")]));
    assert_eq!(host.synced(z), "3");
}

#[test]
fn the_rebalance_timeout_removes_only_members_that_have_not_rejoined() {
    let mut host = two_members();
    // x waits for longer than its session, and cannot send heartbeats meanwhile. y is alive, but does not join.
    let x = host.join(again("x"));
    for _ in 0..2 * REBALANCE_MS / SESSION_MS {
        assert!(host.take_reply(x).is_none());
        assert_eq!(host.alive("y", 1), ErrorCode::RebalanceInProgress);
        host.pass(u64::from(SESSION_MS) / 2);
    }
    host.pass(200);
    assert_eq!(host.joined(x).members.len(), 1);
    assert_eq!(host.alive("y", 1), ErrorCode::UnknownMember);
    // The leader does not assign anything, although it is alive.
    while host.alive("x", 2) == ErrorCode::None {
        host.pass(u64::from(SESSION_MS) / 2);
    }
    host.pass(200);
    assert_eq!(host.state(GROUP), GroupState::Empty);
}

#[test]
fn a_member_can_rejoin_after_waiting_in_sync_group_for_a_dead_leader() {
    let mut host = two_members();
    for id in ["x", "y"] {
        host.join(again(id));
    }
    host.pass(200);
    let y = host.ask(sync("y", 2, &[]));
    host.pass(u64::from(SESSION_MS) + 2000);
    assert_eq!(host.code_of(y), ErrorCode::RebalanceInProgress);
    // Another member's request makes the coordinator look at the group.
    host.join(join("z"));
    host.pass(200);
    let y = host.join(again("y"));
    assert_eq!(host.generation(y), 3);
}

#[test]
fn a_rejoined_member_stays_in_the_group_if_writing_the_generation_fails() {
    let mut host = two_members();
    let x = host.join(again("x"));
    host.refuses = true;
    while host.take_reply(x).is_none() {
        host.alive("y", 1);
        host.pass(1000);
    }
    host.refuses = false;
    host.pass(1000);
    assert_eq!(host.alive("x", 1), ErrorCode::RebalanceInProgress);
}

#[test]
fn a_static_member_can_restart_in_a_full_group() {
    let with_metadata = |id: &str, bytes| {
        let mut request = join(id);
        request.protocols[0].metadata = vec![0; bytes].into();
        request
    };
    let mut host = Host::new(&[]);
    let too_large = host.refused_join(with_metadata("x", (1 << 20) + 1));
    assert_eq!(too_large, ErrorCode::InvalidRequest);
    let large = |id| with_metadata(id, 1_000_000);
    for id in ["a", "b", "c", "d"] {
        host.join(large(id));
    }
    host.join(fixed(large("e")));
    host.pass(1000);
    host.ask(sync("a", 1, &[]));
    assert_eq!(host.refused_join(large("f")), ErrorCode::GroupFull);
    let restarted = host.join(fixed(large("f")));
    assert_eq!(host.generation(restarted), 1);
}

#[test]
fn a_new_member_must_join_again_with_the_member_id_it_was_given() {
    let mut host = Host::new(&[]);
    let first = ClassicJoin {
        joins_twice: true,
        ..join("x")
    };
    let required = host.ask_now(GroupRequest::JoinClassic(first));
    assert_eq!(required, GroupReply::MemberIdRequired("x".to_owned()));
    let stranger = host.refused_join(again("z"));
    assert_eq!(stranger, ErrorCode::UnknownMember);
    let x = host.join(again("x"));
    host.pass(1000);
    assert_eq!(host.joined(x).leader, "x");

    // Ids that nobody uses are forgotten, and so is the group.
    let other = ClassicJoin {
        group_id: "other".to_owned(),
        joins_twice: true,
        ..join("y")
    };
    host.join(other);
    assert_eq!(host.groups.groups.len(), 2);
    host.pass(11_000);
    assert!(!host.groups.groups.contains_key("other"));
}

#[test]
fn a_static_member_takes_over_the_assignment_of_its_predecessor() {
    for may_skip_assignment in [false, true] {
        let mut host = Host::new(&[]);
        host.join(fixed(join("x")));
        host.join(join("y"));
        host.pass(1000);
        host.ask(sync("x", 1, &[("x", "0 1"), ("y", "2 3")]));

        let restarted = ClassicJoin {
            may_skip_assignment,
            ..fixed(join("x2"))
        };
        let x2 = host.join(restarted);
        let joined = host.joined(x2);
        assert_eq!(joined.generation.get(), 1);
        assert_eq!(joined.skip_assignment, may_skip_assignment);
        assert_eq!(joined.leader, if may_skip_assignment { "x2" } else { "x" });
        assert_eq!(
            joined.members.len(),
            if may_skip_assignment { 2 } else { 0 }
        );
        assert_eq!(host.alive("y", 1), ErrorCode::None, "no rebalance");
        let x2 = host.ask(sync("x2", 1, &[]));
        assert_eq!(host.synced(x2), "0 1");
        let old = ClassicSender {
            instance_id: Some("pod-7".to_owned()),
            ..sender("x", 1)
        };
        let old = host.code(GroupRequest::HeartbeatClassic(old));
        assert_eq!(old, ErrorCode::FencedInstance);
        let old = host.refused_join(fixed(again("x")));
        assert_eq!(old, ErrorCode::FencedInstance);

        // It stays over a rebalance that it misses, until its session ends.
        let mut z = host.join(join("z"));
        host.join(again("y"));
        while host.take_reply(z).is_none() {
            host.alive("x2", 1);
            host.pass(1000);
        }
        let members = host.describe(GROUP).members;
        assert_eq!(members.len(), 3, "{members:?}");
        host.pass(u64::from(SESSION_MS) + 200);
        z = host.join(join("z2"));
        host.pass(u64::from(REBALANCE_MS) + 200);
        assert_eq!(host.joined(z).members.len(), 1);
    }
}

#[test]
fn offsets_are_deleted_only_in_topics_that_no_member_reads() {
    use ErrorCode::{GroupNotEmpty, GroupSubscribed};
    let reads_a: &'static [u8] = b"\0\x03\0\0\0\x01\0\x01a";
    let cases = [
        ("consumer", reads_a, vec![GroupSubscribed, ErrorCode::None]),
        ("consumer", &reads_a[..7], vec![GroupSubscribed; 2]),
        ("connect", reads_a, vec![GroupNotEmpty]),
    ];
    for (protocol_type, metadata, expected) in cases {
        // While the member joins, and when its generation is stored.
        for waited_ms in [0, 1000] {
            let mut host = Host::new(&[("a", 1), ("b", 1)]);
            let both = [at("a", 0), at("b", 0)];
            for at in both {
                host.commit_offsets(commit(at, 5, None));
            }
            let mut first = join("x");
            first.protocol_type = protocol_type.to_owned();
            first.protocols[0].metadata = Bytes::from_static(metadata);
            host.join(first);
            host.pass(waited_ms);
            let request = GroupRequest::DeleteOffsetsClassic(deletion(&both));
            let errors: Vec<ErrorCode> = match host.ask_now(request) {
                GroupReply::DeleteOffsets(response) => {
                    let topics = response.topics.iter();
                    topics.map(|topic| topic.partitions[0].error).collect()
                }
                other => vec![code(&other)],
            };
            assert_eq!(errors, expected);
            let of_b = (!expected.contains(&ErrorCode::None)).then_some(5);
            assert_eq!(both.map(|at| host.fetch(GROUP, at)), [Some(5), of_b]);
        }
    }
}

#[test]
fn a_group_refuses_a_member_whose_protocol_differs_from_that_of_the_current_members() {
    let mut host = two_members();
    for other in [
        ClassicJoin {
            protocol_type: "connect".to_owned(),
            ..join("z")
        },
        ClassicJoin {
            protocols: Vec::new(),
            ..join("z")
        },
        ClassicJoin {
            protocols: vec![ClassicProtocol {
                name: "sticky".to_owned(),
                metadata: Bytes::new(),
            }],
            ..join("z")
        },
    ] {
        let refused = host.refused_join(other);
        assert_eq!(refused, ErrorCode::InconsistentGroupProtocol);
    }
    assert_eq!(
        host.alive("y", 1),
        ErrorCode::None,
        "a refused member disturbs nobody"
    );
    host.check(&mut Random::new(1));
}

/// A client of the classic protocol.
#[derive(Debug, Default)]
struct Client {
    id: String,
    generation: u32,
    assignment: Option<Bytes>,
    waiting: Option<Ticket>,
}

struct World {
    host: Host,
    source: Random,
    clients: Vec<Client>,
    fresh: usize,
    /// What the leader of each generation has assigned.
    assigned: BTreeMap<u32, BTreeMap<String, Bytes>>,
}

impl World {
    fn act(&mut self, chosen: usize) {
        let client = &mut self.clients[chosen];
        if let Some(ticket) = client.waiting {
            let Some(reply) = self.host.take_reply(ticket) else {
                return;
            };
            client.waiting = None;
            self.hear(chosen, reply);
            return;
        }
        if client.generation == 0 {
            self.fresh += 1;
            let fresh = format!("m{}", self.fresh);
            let join = ClassicJoin {
                member_id: client.id.clone(),
                ..join(&fresh)
            };
            client.waiting = Some(self.host.join(join));
        } else {
            let sender = sender(&client.id, client.generation);
            client.waiting = Some(self.host.ask(GroupRequest::HeartbeatClassic(sender)));
        }
    }

    fn hear(&mut self, chosen: usize, reply: GroupReply) {
        let client = &mut self.clients[chosen];
        match reply {
            GroupReply::JoinClassic(joined) => {
                assert!(
                    joined.generation.get() >= client.generation,
                    "generations never fall"
                );
                client.id = joined.member_id;
                client.generation = joined.generation.get();
                client.assignment = None;
                let mut assignments = BTreeMap::new();
                if joined.leader == client.id {
                    for member in &joined.members {
                        let share = format!("{} of {}", member.member_id, client.generation);
                        assignments.insert(member.member_id.clone(), Bytes::from(share));
                    }
                    self.assigned.insert(client.generation, assignments.clone());
                }
                client.waiting = Some(self.host.ask(GroupRequest::SyncClassic(ClassicSync {
                    sender: sender(&client.id, client.generation),
                    protocol_type: Some("consumer".to_owned()),
                    protocol: Some(joined.protocol),
                    assignments: assignments.into_iter().collect(),
                })));
            }
            GroupReply::SyncClassic(synced) => {
                let expected = &self.assigned[&client.generation][&client.id];
                assert_eq!(
                    &synced.assignment, expected,
                    "the assignment of its generation"
                );
                client.assignment = Some(synced.assignment);
            }
            GroupReply::HeartbeatClassic => {}
            GroupReply::Refused(error) => {
                if error.code == ErrorCode::UnknownMember {
                    client.id.clear();
                }
                client.generation = 0;
                client.assignment = None;
            }
            other => panic!("{other:?}"),
        }
    }

    fn fault(&mut self, chosen: usize) {
        match self.source.below(7) {
            0 => self.host.refuses = !self.host.refuses,
            1 => {
                self.host.lags = !self.host.lags;
                self.host.commit();
            }
            2 | 3 => {
                match self.source.below(2) {
                    0 => self.host.fail_over(&mut self.source),
                    _ => self.host.resume(5_000),
                }
                for client in &mut self.clients {
                    if client.waiting.take().is_some() {
                        client.generation = 0;
                    }
                }
            }
            4 => {
                // The connection breaks.
                let client = &mut self.clients[chosen];
                if let Some(ticket) = client.waiting.take() {
                    self.host.forget(ticket);
                    client.generation = 0;
                }
            }
            5 => self.clients[chosen] = Client::default(),
            _ => self.host.pass(12_000),
        }
    }
}

#[test]
fn every_generation_has_one_assignment_under_random_faults() {
    for seed in seeds(150) {
        let mut world = World {
            host: Host::new(&[]),
            source: Random::new(seed),
            clients: (0..4).map(|_| Client::default()).collect(),
            fresh: 0,
            assigned: BTreeMap::new(),
        };
        for _ in 0..250 {
            let chosen = world.source.below(4);
            match world.source.below(10) {
                0 => world.fault(chosen),
                1..3 => {
                    let millis = world.source.below(2000) as u64;
                    world.host.pass(millis);
                }
                _ => world.act(chosen),
            }
            world.host.check(&mut world.source);
        }
        world.host.refuses = false;
        world.host.lags = false;
        world.host.commit();
        let end = world.host.now + 2 * u64::from(REBALANCE_MS) + u64::from(SESSION_MS);
        while world.host.now < end {
            (0..4).for_each(|chosen| world.act(chosen));
            world.host.pass(200);
        }
        assert_eq!(world.host.state(GROUP), GroupState::Stable, "seed {seed}");
        let generation = world.clients[0].generation;
        for client in &world.clients {
            assert_eq!(client.generation, generation, "seed {seed}");
            assert!(client.assignment.is_some(), "seed {seed}");
        }
        assert_eq!(world.assigned[&generation].len(), 4, "seed {seed}");
    }
}

#[test]
fn a_pending_member_leaves_without_a_rebalance() {
    let mut host = two_members();
    host.join(ClassicJoin {
        joins_twice: true,
        ..join("z")
    });
    let results = vec![ErrorCode::None, ErrorCode::UnknownMember];
    assert_eq!(host.leave(&["z", "z"]), GroupReply::LeaveClassic(results));
    assert_eq!(host.refused_join(again("z")), ErrorCode::UnknownMember);
    assert_eq!(host.alive("x", 1), ErrorCode::None);
}

#[test]
fn a_description_has_the_members_that_are_joining_and_not_those_that_have_left() {
    let mut host = Host::new(&[]);
    host.join(ClassicJoin {
        joins_twice: true,
        ..join("x")
    });
    assert_eq!(host.shown(), (ClassicState::Empty, Vec::new()));
    host.leave(&["x"]);
    assert_eq!(host.shown(), (ClassicState::Empty, Vec::new()));
    host.join(join("y"));
    let first = vec!["y:".to_owned()];
    assert_eq!(host.shown(), (ClassicState::Preparing, first));

    let mut host = two_members();
    host.join(join("z"));
    host.join(again("x"));
    assert_eq!(host.shown().1, ["x:0 1", "y:2 3", "z:"]);
    host.leave(&["x"]);
    assert_eq!(host.shown().1, ["y:2 3", "z:"]);
}

#[test]
fn a_member_that_waits_for_its_first_generation_is_known_but_commits_nothing() {
    let mut host = two_members();
    host.join(join("z"));
    assert_eq!(host.alive("z", u32::MAX), ErrorCode::IllegalGeneration);
    assert_eq!(host.alive("z", 1), ErrorCode::RebalanceInProgress);
    assert_eq!(host.commit_as("z", 1), ErrorCode::RebalanceInProgress);
}

#[test]
fn an_empty_group_keeps_its_generation_for_ten_minutes() {
    let mut host = two_members();
    host.leave(&["x", "y"]);
    host.fail_over(&mut Random::new(1));
    host.pass(9 * 60_000);
    let z = host.join(join("z"));
    host.pass(1000);
    assert_eq!(host.generation(z), 3);
    host.leave(&["z"]);
    host.pass(12 * 60_000);
    assert!(host.groups.groups.is_empty());
}

#[test]
fn only_a_limited_number_of_empty_groups_keep_their_generation() {
    let mut host = Host::new(&[]);
    for number in 0..EMPTY_KEPT_MAX + 10 {
        let group_id = number.to_string();
        host.join(ClassicJoin {
            group_id,
            ..join("x")
        });
    }
    // The sessions end, and a round passes.
    host.pass(90_000);
    assert_eq!(host.groups.groups.len(), EMPTY_KEPT_MAX);
}
