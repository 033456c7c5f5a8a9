//! Members against the coordinator's rules, over a network that loses and delays messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_coordinator::groups::{GroupReply, GroupRequest, Groups};
use highwater_coordinator::shard::Ticket;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{PartitionId, TopicId, TopicName};
use highwater_protocol::messages::{GroupHeartbeatRequest, GroupHeartbeatResponse};
use highwater_protocol::random::Random;
use tokio::time::Instant;

use super::member::{Change, Member, Next, Profile, by_topic};
use crate::error::RequestError;
use crate::reader::Key;

#[path = "../../tests/client/support/shard.rs"]
#[allow(
    dead_code,
    unreachable_pub,
    reason = "the fake broker of other tests uses more of it"
)]
mod shard;

use shard::{Shard, topic_created};

const PARTITIONS: u32 = 7;
const SESSION: Duration = Duration::from_secs(10);
const REBALANCE: Duration = Duration::from_secs(20);

/// A consumer: its member, its heartbeat task and its application, as state machines.
struct Client {
    member: Member,
    /// The heartbeat whose response counts, and whether the response will get lost.
    waiting: Option<(Ticket, bool)>,
    next_heartbeat_at: Instant,
    /// What the application uses.
    using: BTreeSet<Key>,
    /// What the application is giving up, and when it is done.
    giving_up: Option<(Vec<Key>, Instant)>,
    has_ended: bool,
}

impl Client {
    /// The next heartbeat takes the place of the one that waits.
    fn beat_at(&mut self, time: Instant) {
        self.waiting = None;
        self.next_heartbeat_at = time;
    }
}

struct World {
    shard: Shard<Groups>,
    start: Instant,
    now: Instant,
    clients: Vec<Client>,
    late: Vec<GroupHeartbeatRequest>,
    source: Random,
    members: u64,
}

fn topic_id() -> TopicId {
    TopicId::from_bytes([1; 16])
}

fn topic_name() -> TopicName {
    TopicName::new("orders").unwrap()
}

impl World {
    fn new(seed: u64) -> Self {
        let mut shard = Shard::default();
        shard.change(&topic_created(topic_id(), "orders", PARTITIONS));
        let start = Instant::now();
        let mut world = Self {
            shard,
            start,
            now: start,
            clients: Vec::new(),
            late: Vec::new(),
            source: Random::new(seed),
            members: 0,
        };
        world.clients = (0..3).map(|_| world.client()).collect();
        world
    }

    fn client(&mut self) -> Client {
        self.members += 1;
        let profile = Profile {
            group_id: "billing".to_owned(),
            member_id: self.members.to_string(),
            session_timeout: SESSION,
            rebalance_timeout: REBALANCE,
            topics: vec![topic_name()],
            ..Profile::default()
        };
        Client {
            member: Member::new(profile),
            waiting: None,
            next_heartbeat_at: self.now,
            using: BTreeSet::new(),
            giving_up: None,
            has_ended: false,
        }
    }

    fn now_ms(&self) -> u64 {
        1000 + (self.now - self.start).as_millis() as u64
    }

    fn ask(&mut self, heartbeat: GroupHeartbeatRequest) -> Ticket {
        let request = GroupRequest::Heartbeat {
            request: heartbeat,
            client_name: String::new(),
            client_host: String::new(),
        };
        self.shard.ask(request, self.now_ms())
    }

    /// Sends the next heartbeat of a member, and returns the response.
    fn exchange(&mut self, member: &mut Member) -> GroupHeartbeatResponse {
        let ticket = self.ask(member.heartbeat(self.now).unwrap());
        let Some(GroupReply::Heartbeat(response)) = self.shard.respond(ticket) else {
            panic!("no response");
        };
        response
    }

    /// The heartbeat task of a client takes a step.
    fn beat(&mut self, chosen: usize, faulty: bool) {
        let now = self.now;
        let client = &mut self.clients[chosen];
        client.member.name(topic_id(), topic_name());
        if client.member.expire(now) {
            client.beat_at(now);
        }
        if let Some((ticket, is_lost)) = client.waiting {
            let next = match self.shard.respond(ticket) {
                None => return,
                Some(_) if is_lost => {
                    let lost = RequestError::ConnectionLost {
                        address: "b".into(),
                        reason: "lost".into(),
                        sent: true,
                    };
                    client.member.on_error(&lost, now)
                }
                Some(GroupReply::Heartbeat(response)) => client.member.on_response(response, now),
                Some(GroupReply::Refused(error)) => {
                    let refused = RequestError::Refused {
                        code: error.code,
                        message: error.message,
                    };
                    assert_ne!(error.code, ErrorCode::InvalidRequest, "{refused}");
                    client.member.on_error(&refused, now)
                }
                Some(other) => panic!("{other:?}"),
            };
            client.member.name(topic_id(), topic_name());
            let pause = match next {
                Next::Heartbeat(pause) => pause,
                Next::Retry => Duration::from_millis(100),
                Next::Fail => panic!("nothing here is a reason to fail"),
            };
            client.beat_at(now + pause);
            return;
        }
        if now < client.next_heartbeat_at {
            return;
        }
        match client.member.heartbeat(now) {
            None => client.has_ended = true,
            Some(heartbeat) if faulty && self.source.below(2) == 0 => {
                self.late.push(heartbeat);
                self.clients[chosen].next_heartbeat_at = now + Duration::from_secs(1);
            }
            Some(heartbeat) => {
                let ticket = self.ask(heartbeat);
                self.clients[chosen].waiting = Some((ticket, faulty));
            }
        }
    }

    /// The application of a client asks for the next batch. It may take its time.
    fn next_batch(&mut self, chosen: usize) {
        let now = self.now;
        let wait_timeout = (self.source.below(4) * self.source.below(8000)) as u64;
        let client = &mut self.clients[chosen];
        if let Some((keys, done_at)) = &client.giving_up {
            if now < *done_at {
                return;
            }
            if client.member.release(keys) {
                client.beat_at(now);
            }
            client.giving_up = None;
        }
        match client.member.next_change(now) {
            Some(Change::Assigned(keys)) => {
                for key in keys {
                    assert!(client.using.insert(key), "assigned twice");
                }
            }
            Some(Change::Lost(keys)) => {
                for key in keys {
                    assert!(client.using.remove(&key), "lost, but not owned");
                }
            }
            Some(Change::Revoked(keys, until)) => {
                assert!(until > now);
                for key in &keys {
                    assert!(client.using.remove(key), "revoked, but not owned");
                }
                client.giving_up = Some((keys, now + Duration::from_millis(wait_timeout)));
            }
            None => {}
        }
    }

    fn fault(&mut self, chosen: usize) {
        match self.source.below(10) {
            0..3 if !self.late.is_empty() => {
                let place = self.source.below(self.late.len());
                let late = self.late.swap_remove(place);
                self.ask(late);
            }
            3 => {
                self.shard.fail_over(self.now_ms());
                // Late requests go to the old coordinator.
                self.late.clear();
                for client in &mut self.clients {
                    client.beat_at(self.now);
                }
            }
            4 if self.source.below(4) == 0 => self.now += SESSION,
            5 => {
                let client = &mut self.clients[chosen];
                client.member.leave(self.now);
                client.using.clear();
                client.giving_up = None;
                client.beat_at(self.now);
            }
            _ => {}
        }
    }

    fn step(&mut self, has_faults: bool) {
        let chosen = self.source.below(self.clients.len());
        let faulty = has_faults && self.source.below(6) == 0;
        match self.source.below(8) {
            0..3 => self.beat(chosen, faulty),
            3..5 => self.next_batch(chosen),
            5 if has_faults && self.source.below(4) == 0 => self.fault(chosen),
            _ => {
                let longest = if has_faults { 1500 } else { 150 };
                self.now += Duration::from_millis(self.source.below(longest) as u64);
                self.shard.tick(self.now_ms());
            }
        }
        if self.clients[chosen].has_ended {
            self.clients[chosen] = self.client();
        }
        self.check();
    }

    /// G4: whatever an application may do with a partition, no other one may do at the same time.
    fn check(&self) {
        let mut users = BTreeMap::new();
        for (number, client) in self.clients.iter().enumerate() {
            for (key, ownership_epoch) in client.member.in_use() {
                if client.member.may_use(key, ownership_epoch, self.now) {
                    let other = users.insert(key, number);
                    assert_eq!(other, None, "{key:?} has two owners, one is {number}");
                }
            }
        }
    }

    fn is_settled(&self) -> bool {
        let using = self.clients.iter().map(|client| client.using.len());
        let (least, most) = (using.clone().min(), using.clone().max());
        using.sum::<usize>() == PARTITIONS as usize && most <= least.map(|least| least + 1)
    }
}

#[test]
fn a_partition_never_has_two_owners_and_eventually_has_one() {
    for seed in 0..100 {
        let mut world = World::new(seed);
        for _ in 0..600 {
            world.step(true);
        }
        world.late.clear();
        for step in 0.. {
            if world.is_settled() {
                break;
            }
            assert!(step < 20_000, "seed {seed}: not settled after faults");
            world.step(false);
        }
    }
}

/// A member that has the response to its first heartbeat.
fn joined() -> (World, Member) {
    let mut world = World::new(0);
    let mut member = world.client().member;
    let response = world.exchange(&mut member);
    member.on_response(response, world.now);
    (world, member)
}

#[test]
fn a_member_may_not_commit_once_its_session_timeout_has_elapsed() {
    let (world, mut member) = joined();
    member.name(topic_id(), topic_name());
    member.next_change(world.now);
    let (key, ownership_epoch) = member.in_use().next().unwrap();
    let end = world.now + SESSION;
    assert!(member.may_commit(key, ownership_epoch, end - Duration::from_millis(1)));
    assert!(!member.may_commit(key, ownership_epoch, end));
}

#[test]
fn a_consumer_applies_an_assignment_only_after_resolving_its_topic_id_to_a_name() {
    let (world, mut member) = joined();
    assert_eq!(member.unnamed(), BTreeSet::from([topic_id()]));
    assert_eq!(member.next_change(world.now), None);
    member.name(topic_id(), topic_name());
    let all = (0..PARTITIONS).map(|partition| (topic_id(), PartitionId::new(partition)));
    let assigned = Change::Assigned(all.collect());
    assert_eq!(member.next_change(world.now), Some(assigned));
}

/// Otherwise the coordinator waits until the session of the member is over, and nobody reads its partitions.
#[test]
fn a_leaving_member_does_not_mistake_an_earlier_response_for_the_leave_response() {
    let mut world = World::new(0);
    let mut member = world.client().member;
    let joined = world.exchange(&mut member);
    member.leave(Instant::now());
    member.on_response(joined, Instant::now());
    assert!(!member.is_over());
    let left = world.exchange(&mut member);
    member.on_response(left, Instant::now());
    assert!(member.is_over());
}

#[test]
fn a_replaced_static_member_stops_and_fails_unless_it_was_leaving() {
    let fenced = RequestError::Refused {
        code: ErrorCode::FencedInstance,
        message: String::new(),
    };
    for is_leaving in [false, true] {
        let mut world = World::new(0);
        let mut member = world.client().member;
        let joined = world.exchange(&mut member);
        member.on_response(joined, world.now);
        if is_leaving {
            member.leave(world.now);
        }
        member.heartbeat(world.now).unwrap();
        let next = member.on_error(&fenced, world.now);
        assert!(member.is_over());
        assert_eq!(next == Next::Fail, !is_leaving);
    }
}

/// With a search through all partitions in any of these calls, this test would run for many minutes.
#[test]
fn the_cost_of_a_call_does_not_grow_with_the_partitions_that_a_member_owns() {
    const OWNED: u32 = 130_000;
    let mut world = World::new(0);
    let mut member = world.client().member;
    let mut response = world.exchange(&mut member);
    let keys: Vec<Key> = (0..OWNED)
        .map(|n| (topic_id(), PartitionId::new(n)))
        .collect();
    response.assignment = Some(by_topic(&keys));
    member.on_response(response, world.now);
    member.name(topic_id(), topic_name());
    assert_eq!(
        member.next_change(world.now),
        Some(Change::Assigned(keys.clone()))
    );
    for key in keys {
        assert_eq!(member.next_change(world.now), None);
        let (found, ownership_epoch) = member.find("orders", key.1).unwrap();
        assert!(found == key && member.may_use(key, ownership_epoch, world.now));
    }
    assert_eq!(member.find("orders", PartitionId::new(OWNED)), None);
    assert_eq!(member.find("refunds", PartitionId::new(0)), None);
}
