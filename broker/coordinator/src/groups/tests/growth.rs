//! The cost of a request does not grow with the size of its group.

use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{GroupHeartbeatRequest, GroupIntent, GroupState};

use super::classic::{join, sender, sync};
use super::host::Host;
use super::large::processor_time;
use super::readers::{GROUP, heartbeat, joining, request};
use crate::groups::classic::{ClassicJoin, ClassicSender};
use crate::groups::{GroupReply, GroupRequest};
use crate::shard::Ticket;

/// Ten times the members would cost a hundred times as much if each request passed over all of them.
fn assert_is_linear(scenario: impl Fn(usize)) {
    let cost = |members| -> Duration {
        let began = processor_time();
        scenario(members);
        processor_time() - began
    };
    let (small, large) = (cost(400), cost(4_000));
    assert!(large < small * 25, "{small:?} and {large:?}");
}

/// Static members form a generation, send heartbeats, restart, and leave one by one.
#[test]
#[ignore = "second tier"]
fn the_life_of_a_classic_group_costs_the_same_for_each_member() {
    assert_is_linear(|members| {
        let mut host = Host::new(&[]);
        let instance = |number| Some(format!("pod-{number}"));
        let start = |host: &mut Host, run: &str, number| {
            host.join(ClassicJoin {
                instance_id: instance(number),
                ..join(&format!("{run}-{number}"))
            })
        };
        let tickets: Vec<Ticket> = (0..members).map(|n| start(&mut host, "a", n)).collect();
        host.pass(1_000);
        for ticket in tickets {
            assert_eq!(host.joined(ticket).generation.get(), 1);
        }
        assert_eq!(host.code(sync("a-0", 1, &[])), ErrorCode::None);
        for number in 0..members {
            let alive = GroupRequest::HeartbeatClassic(ClassicSender {
                instance_id: instance(number),
                ..sender(&format!("a-{number}"), 1)
            });
            assert_eq!(host.code(alive), ErrorCode::None);
            let ticket = start(&mut host, "b", number);
            assert_eq!(host.joined(ticket).generation.get(), 1);
        }
        for number in 0..members {
            host.leave(&[&format!("b-{number}")]);
        }
        assert_eq!(host.state(GROUP), GroupState::Empty);
    });
}

/// Static members with a pattern join in two waves, so that each of the first hands a partition to one of the second.
#[test]
#[ignore = "second tier"]
fn the_hand_over_in_a_consumer_group_costs_the_same_for_each_member() {
    assert_is_linear(|members| {
        let mut host = Host::new(&[("a", members as u32)]);
        let mut waiting: Vec<(String, Ticket)> = Vec::new();
        for wave in [0..members / 2, members / 2..members] {
            for number in wave {
                let id = format!("m-{number}");
                let mut first = joining(&id, &[]);
                first.instance_id = Some(format!("pod-{number}"));
                first.subscription.as_mut().unwrap().pattern = Some("a.*".to_owned());
                waiting.push((id, host.ask(request(first))));
            }
            // After this tick, only the heartbeats of the members can complete the hand-over.
            host.pass(100);
            while acknowledge(&mut host, &mut waiting) {}
            assert_eq!(host.state(GROUP), GroupState::Stable);
        }
    });
}

/// Each member that has got an assignment reports that it owns just that. Returns whether there was one.
fn acknowledge(host: &mut Host, waiting: &mut [(String, Ticket)]) -> bool {
    let mut has_any = false;
    for (id, ticket) in waiting {
        if let Some(reply) = host.take_reply(*ticket) {
            let GroupReply::Heartbeat(response) = reply else {
                panic!("{reply:?}");
            };
            *ticket = host.ask(request(GroupHeartbeatRequest {
                owned: response.assignment,
                ..heartbeat(id, GroupIntent::Stay, response.member_epoch.get())
            }));
            has_any = true;
        }
    }
    has_any
}
