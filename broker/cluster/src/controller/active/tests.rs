use std::collections::BTreeSet;

use highwater_protocol::ids::BrokerEpoch;
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, MoveReason, SessionEnd,
};
use highwater_protocol::metadata_record::MetadataRecord;

use super::*;
use crate::controller::Decision;
use crate::controller::active::rest;
use crate::controller::test_cluster::{TestCluster, directory, is_synced, node, nodes, removal};

mod balancing;
mod comparisons;
mod copies;
mod deaths;
mod disks;
mod fast_path;
mod healthy_sets;
mod presence;
mod silence;
mod voters;

const SESSION: u64 = 1000;
const TICK: u64 = 100;

fn settings() -> PolicySettings {
    PolicySettings {
        session_ms: SESSION,
        voters: 3,
        healing: HealingSettings {
            after_ms: None,
            moves_max: 1,
            disk_percent_max: 100,
        },
        balance_on_add: false,
        balance_disk_percent: None,
        leader_balance_ms: None,
        isr_min_default: Some(1),
    }
}

/// A controller on broker 1, and the brokers that send heartbeats to it.
struct Bed {
    cluster: TestCluster,
    policy: ActiveController,
    term: Option<u64>,
    now_ms: u64,
    idle_since_ms: Option<u64>,
    alive: BTreeSet<u32>,
}

impl Bed {
    fn new(brokers: u32, settings: PolicySettings) -> Self {
        let cluster = TestCluster::of(brokers);
        let controller = cluster.image.broker(node(1)).unwrap();
        let incarnation = controller.registration.as_ref().unwrap().incarnation;
        Self {
            policy: ActiveController::new(node(1), incarnation, settings),
            cluster,
            term: Some(1),
            now_ms: 10_000,
            idle_since_ms: None,
            alive: (1..=brokers).collect(),
        }
    }

    /// Three brokers, after their first heartbeats and the first round of periodic work.
    fn running() -> Self {
        let mut bed = Self::new(3, settings());
        bed.pass(TICK);
        bed
    }

    fn ask<R>(&mut self, ask: impl FnOnce(&mut ActiveController, &Situation<'_>) -> R) -> R {
        let now = Situation {
            term: self.term,
            image: &self.cluster.image,
            index: self.index(),
            now_ms: self.now_ms,
        };
        ask(&mut self.policy, &now)
    }

    /// Every record is an entry of the metadata log, far behind the broker epochs of the test cluster.
    fn index(&self) -> u64 {
        1000 + self.cluster.log.len() as u64
    }

    fn heartbeat(&self, id: u32) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest {
            metadata_index: self.index(),
            log_bytes: 10,
            disk_free_bytes: 1000,
            disk_total_bytes: 1000,
            ..self.cluster.beat(id)
        }
    }

    fn hear(
        &mut self,
        request: &BrokerHeartbeatRequest,
    ) -> Result<Option<BrokerHeartbeatResponse>, ControllerError> {
        self.ask(|policy, now| policy.on_heartbeat(now, request))
    }

    /// Sends a heartbeat, and carries out the decision about it.
    fn beat(&mut self, request: &BrokerHeartbeatRequest) -> BrokerHeartbeatResponse {
        if let Some(response) = self.hear(request).unwrap() {
            return response;
        }
        let decision = self.ask(|policy, now| policy.decide_heartbeat(now, request));
        let decided = self.cluster.apply(decision);
        let index = self.index();
        self.ask(|policy, now| policy.respond_to_heartbeat(now, request, decided, index))
    }

    fn begin_tick(&self) -> Tick {
        Tick::begin(self.idle_since_ms, self.now_ms)
    }

    fn decide(&mut self, tick: Tick) -> Decision<Ticked> {
        let decision = self.ask(|policy, now| policy.on_tick(now, tick)).unwrap();
        let mut changed = BTreeSet::new();
        for record in &decision.records {
            if let MetadataRecord::PartitionChanged {
                topic_id,
                partition,
                ..
            } = record
            {
                assert!(changed.insert((*topic_id, *partition)), "{decision:?}");
            }
        }
        decision
    }

    /// Runs one round of periodic work. Returns the events of each decision that had any.
    fn tick(&mut self) -> Vec<Vec<Event>> {
        self.finish_round(self.begin_tick())
    }

    fn finish_round(&mut self, begun: Tick) -> Vec<Vec<Event>> {
        let mut all = Vec::new();
        let mut next = Some(begun);
        while let Some(tick) = next {
            let decision = self.decide(tick);
            let ticked = self.cluster.apply(Ok(decision));
            all.push(ticked.events);
            next = ticked.next;
        }
        let begun = self.ask(|policy, now| {
            let added = AddedBrokers::find(policy, now)?;
            let shares = added.plan(policy, now)?;
            shares.begin(policy)
        });
        all.push(begun.into_iter().collect());
        self.idle_since_ms = Some(self.now_ms);
        all.retain(|events| !events.is_empty());
        all
    }

    /// Lets time pass, with heartbeats and periodic work. Returns all events.
    fn pass(&mut self, ms: u64) -> Vec<Event> {
        let end = self.now_ms + ms;
        let mut all = Vec::new();
        while self.now_ms < end {
            self.now_ms += TICK;
            for id in self.alive.clone() {
                self.beat(&self.heartbeat(id));
            }
            all.extend(self.tick().into_iter().flatten());
        }
        all
    }

    fn state(&self) -> String {
        format!("{:?}", self.policy)
    }
}

fn is_fencing(event: &Event) -> bool {
    matches!(event, Event::Fenced { .. })
}

#[test]
fn a_heartbeat_of_a_stale_incarnation_changes_nothing() {
    let mut bed = Bed::running();
    let stale = bed.heartbeat(2);
    // The next incarnation is registered and fenced.
    bed.cluster.register(2, SessionEnd::Unclean, &[]);
    bed.policy.registered(node(2), bed.now_ms);
    let before = bed.state();
    bed.now_ms += SESSION / 2;
    let refused = bed.hear(&stale).unwrap_err();
    assert!(
        matches!(refused, ControllerError::StaleBrokerEpoch { .. }),
        "{refused}"
    );
    assert_eq!(bed.state(), before);
    let unknown = BrokerHeartbeatRequest {
        node_id: node(77),
        ..stale
    };
    assert!(bed.hear(&unknown).is_err());
    assert_eq!(bed.state(), before);
}

#[test]
fn the_controller_refuses_requests_while_its_metadata_may_be_stale() {
    let mut bed = Bed::running();
    bed.alive.remove(&3);
    bed.now_ms += 2 * SESSION;
    let before = bed.state();
    let register = bed.cluster.register_request(2, SessionEnd::Unclean, &[]);
    let heartbeat = bed.heartbeat(2);
    let remove = removal(3, true);
    let tick = bed.begin_tick();
    // The outcome of a change is unknown, or this is an old image of an earlier term.
    for term in [None, Some(0)] {
        bed.term = term;
        let refused = [
            bed.ask(|policy, now| policy.on_tick(now, tick).err()),
            bed.ask(|policy, now| policy.on_heartbeat(now, &heartbeat).err()),
            bed.ask(|policy, now| policy.decide_heartbeat(now, &heartbeat).err()),
            bed.ask(|policy, now| policy.decide_registration(now, &register, &is_synced).err()),
            bed.ask(|policy, now| policy.decide_removal(now, &remove).err()),
            bed.ask(|policy, now| {
                policy
                    .decide_displacement(now, directory(9), |_| true)
                    .err()
            }),
            bed.ask(|policy, now| policy.decide_end_of_balancing(now).err()),
        ];
        assert_eq!(refused, [const { Some(ControllerError::NotActive) }; 7]);
        assert_eq!(bed.state(), before);
    }
}

#[test]
fn the_controller_does_not_acknowledge_a_heartbeat_from_a_broker_that_it_is_fencing() {
    let mut bed = Bed::running();
    bed.alive.remove(&3);
    bed.pass(SESSION - TICK);
    bed.now_ms += TICK;
    let late = bed.heartbeat(3);
    let fencing = bed.decide(bed.begin_tick());
    assert_eq!(fencing.reply.events, [Event::Fenced { node: node(3) }]);
    // A response based on this image would renew the lease, although other brokers are about to lead.
    assert_eq!(bed.hear(&late), Ok(None));
    bed.cluster.apply(Ok(fencing));
    assert_eq!(bed.hear(&late), Ok(None));
    assert!(bed.beat(&late).fenced, "it has not applied its fencing");
    let applied = bed.heartbeat(3);
    assert!(!bed.beat(&applied).fenced);
    assert!(bed.hear(&applied).unwrap().is_some());
}

/// Broker 2 is fenced in term 1, comes back under another controller, and is fenced again there.
#[test]
fn a_new_controller_unfences_a_broker_only_after_the_broker_has_caught_up_on_metadata() {
    let mut bed = Bed::running();
    bed.cluster.fence(2);
    let behind = BrokerHeartbeatRequest {
        metadata_index: 1,
        ..bed.heartbeat(2)
    };
    assert!(bed.beat(&behind).fenced);
    let first = bed.index();
    bed.cluster.unfence(2);
    bed.cluster.fence(2);
    bed.term = Some(3);
    let between = BrokerHeartbeatRequest {
        metadata_index: first,
        ..behind
    };
    assert!(bed.beat(&between).fenced);
    assert!(!bed.beat(&bed.heartbeat(2)).fenced);
}

#[test]
fn the_controller_starts_no_reassignment_when_half_of_the_brokers_fail_at_once() {
    let mut settings = settings();
    settings.healing.after_ms = Some(0);
    settings.leader_balance_ms = Some(1);
    settings.balance_on_add = true;
    let mut bed = Bed::new(6, settings);
    bed.cluster.topic("t", &[4, 5, 1], 1);
    let settled = bed.pass(3 * SESSION);
    assert!(settled.contains(&Event::SafeMode { reason: None }));
    bed.alive = BTreeSet::from([1, 2, 3]);
    bed.now_ms += SESSION / 2;
    bed.tick();
    bed.now_ms += SESSION / 2;
    for id in [1, 2, 3] {
        bed.beat(&bed.heartbeat(id));
    }
    let events = bed.tick();
    let fenced = |id| Event::Fenced { node: node(id) };
    assert_eq!(events[0], [fenced(4), fenced(5), fenced(6)]);
    assert!(
        matches!(&events[1][..], [Event::SafeMode { reason: Some(_) }]),
        "{events:?}"
    );
    let moved = events.iter().flatten().any(|event| {
        matches!(
            event,
            Event::MoveBegun(_) | Event::LeadersMoved { .. } | Event::BalancingBegun { .. }
        )
    });
    assert!(!moved, "{events:?}");
}

#[test]
fn replacing_a_lost_replica_takes_priority_over_balancing() {
    let mut settings = settings();
    settings.healing.after_ms = Some(2 * SESSION);
    let mut bed = Bed::new(5, settings);
    bed.cluster.topic("a", &[1, 2, 3], 2);
    bed.cluster.topic("b", &[1, 2, 4], 2);
    bed.cluster.topic("c", &[1, 2, 4], 2);
    bed.pass(3 * SESSION);
    bed.alive.remove(&3);
    bed.pass(3 * SESSION - TICK);
    let (_, plan) = bed.ask(ActiveController::plan_balancing);
    assert!(!plan.moves.is_empty());
    bed.policy.run_balancing(plan);
    let events = bed.pass(TICK);
    let [Event::MoveBegun(healed)] = &events[..] else {
        panic!("{events:?}");
    };
    assert_eq!(healed.reason, MoveReason::Heal);
    assert_eq!(bed.pass(SESSION), [], "one move at a time");
}

#[test]
fn a_balancing_plan_reports_moves_that_are_blocked_by_full_disks() {
    let mut bed = Bed::new(2, settings());
    bed.cluster.topic("a", &[1], 1);
    bed.cluster.topic("b", &[1], 1);
    bed.pass(3 * SESSION);
    let (roomy, _) = bed.ask(ActiveController::plan_balancing);
    assert_eq!((roomy.moves.len(), roomy.waiting), (1, 0));
    assert_eq!(roomy.paused, None);

    bed.beat(&BrokerHeartbeatRequest {
        disk_free_bytes: 0,
        ..bed.heartbeat(2)
    });
    let (full, _) = bed.ask(ActiveController::plan_balancing);
    assert_eq!((full.moves.len(), full.waiting), (0, 1));
    assert!(full.paused.unwrap().contains("too full"));
}

#[test]
fn a_drained_broker_gives_its_leaderships_away_before_its_replicas() {
    let mut bed = Bed::new(4, settings());
    bed.cluster.topic("t", &[2, 1, 3], 2);
    bed.pass(3 * SESSION);
    bed.cluster.drain(2, true);
    assert_eq!(bed.pass(TICK), [Event::LeadersMoved { leaders: 1 }]);
    // A move that the next tick begins is still work to do.
    let status = bed.ask(|policy, now| policy.moves_under_way(now));
    assert_eq!((status.moves.len(), status.waiting), (0, 1));
    let events = bed.pass(TICK);
    let [Event::MoveBegun(target)] = &events[..] else {
        panic!("{events:?}");
    };
    assert_eq!(target.replicas, nodes(&[4, 1, 3]));
    assert_eq!(target.reason, MoveReason::Drain);
}

#[test]
fn a_suspended_controller_fences_no_broker_when_it_resumes() {
    let mut bed = Bed::running();
    bed.now_ms += 5 * SESSION;
    let gap_ms = 5 * SESSION;
    assert_eq!(bed.tick(), [[Event::Suspended { gap_ms }]]);
    bed.now_ms += SESSION / 2;
    assert_eq!(bed.tick(), [] as [Vec<Event>; 0]);

    // The controller is suspended during a round, after the first decision.
    let tick = bed.begin_tick();
    bed.now_ms += 5 * SESSION;
    let events = bed.finish_round(tick);
    assert!(!events.iter().flatten().any(is_fencing), "{events:?}");
}

/// While a change is in doubt, heartbeats are refused. After that, all brokers seem silent.
#[test]
fn a_controller_that_resumes_after_a_pause_restarts_the_session_timeouts_of_brokers() {
    let mut bed = Bed::running();
    bed.now_ms += 3 * SESSION;
    bed.idle_since_ms = None;
    assert!(!bed.tick().iter().flatten().any(is_fencing));
    bed.alive.remove(&2);
    let events = bed.pass(SESSION);
    assert!(
        events.contains(&Event::Fenced { node: node(2) }),
        "{events:?}"
    );
}

#[test]
fn a_stopping_broker_waits_until_the_others_know_the_new_leaders() {
    let mut bed = Bed::running();
    bed.cluster.topic("t", &[2, 1, 3], 2);
    bed.pass(TICK);
    let leaving = |bed: &Bed| BrokerHeartbeatRequest {
        wants_shutdown: true,
        ..bed.heartbeat(2)
    };
    let request = leaving(&bed);
    assert!(!bed.beat(&request).may_shut_down);
    let request = leaving(&bed);
    assert!(!bed.beat(&request).may_shut_down);
    assert_eq!(bed.cluster.partition("t").isr, nodes(&[2, 1, 3]));
    bed.beat(&bed.heartbeat(3));
    assert!(!bed.beat(&request).may_shut_down);
    assert_eq!(bed.cluster.partition("t").isr, nodes(&[1, 3]));
    assert!(
        !bed.beat(&request).may_shut_down,
        "nothing changes any more"
    );
    for id in [1, 3] {
        bed.beat(&bed.heartbeat(id));
    }
    assert!(bed.beat(&request).may_shut_down);
    // The process has ended, so its successor need not wait.
    let next = bed.cluster.register_request(2, SessionEnd::Unclean, &[]);
    let registered = bed.ask(|policy, now| policy.decide_registration(now, &next, &is_synced));
    assert!(registered.is_ok(), "{registered:?}");
}

#[test]
fn when_too_many_nodes_are_joining_the_controller_evicts_one_that_never_replicated_metadata() {
    let mut bed = Bed::new(1, settings());
    for id in 100..116 {
        let request = crate::controller::test_cluster::join(id, Some(id));
        let joined = crate::controller::join_cluster(&bed.cluster.image, &request);
        bed.cluster.apply(joined);
    }
    bed.pass(TICK);
    let capacity = |bed: &mut Bed, stored: u32| {
        let has_stored = |id: NodeId| id.get() < stored;
        let made =
            bed.ask(|policy, now| policy.decide_displacement(now, directory(200), has_stored));
        bed.cluster.apply(made)
    };
    assert_eq!(capacity(&mut bed, 0), None, "it may still come");
    bed.pass(SESSION);
    assert_eq!(
        capacity(&mut bed, 200),
        None,
        "all of them store the metadata"
    );
    assert_eq!(capacity(&mut bed, 105), Some(node(105)));
    assert_eq!(capacity(&mut bed, 105), None, "there is capacity");
    let events = bed.pass(10 * 60 * 1000);
    let removed = |event: &&Event| matches!(event, Event::NewcomerRemoved { .. });
    assert_eq!(events.iter().filter(removed).count(), 15);
    assert_eq!(bed.cluster.epoch(1), BrokerEpoch::new(2));
}

#[test]
fn the_controller_may_defer_processing_only_punctual_heartbeats_that_report_no_change() {
    let mut bed = Bed::new(3, settings());
    let time_limit =
        |bed: &mut Bed, request| bed.ask(|policy, now| policy.time_limit_ms(now, request));
    let routine = bed.heartbeat(2);
    let [mut stopping, mut fenced, mut further] = [(); 3].map(|()| routine.clone());
    stopping.wants_shutdown = true;
    fenced.wants_fence = true;
    further.metadata_index += 1;
    bed.tick();
    assert_eq!(time_limit(&mut bed, &routine), 0, "the first one");
    bed.beat(&routine);
    bed.now_ms += SESSION / 4;
    assert_eq!(time_limit(&mut bed, &routine), SESSION / 24);
    for news in [&stopping, &fenced, &further] {
        assert_eq!(time_limit(&mut bed, news), 0, "{news:?}");
    }
    bed.now_ms += 1;
    assert_eq!(time_limit(&mut bed, &routine), 0, "a late one");
}

#[test]
fn a_suspension_of_the_controller_does_not_count_as_a_heartbeat() {
    let mut bed = Bed::running();
    bed.pass(TICK);
    let paused_ms = bed.now_ms;
    bed.now_ms += SESSION;
    bed.tick();
    bed.beat(&bed.heartbeat(1));
    let registry = bed.policy.registry();
    assert!(registry.is_alive(node(2), bed.now_ms, SESSION));
    assert_eq!(registry.silent_ms(node(2), bed.now_ms), Some(SESSION));
    let silent = registry.silent_since(&bed.cluster.image, paused_ms);
    assert_eq!(silent, nodes(&[2, 3]));
    // Its lease has run out, so the response must not wait.
    let late = bed.heartbeat(2);
    assert_eq!(bed.ask(|policy, now| policy.time_limit_ms(now, &late)), 0);
}

#[test]
fn the_periodic_work_skips_the_topics_of_an_idle_cluster_until_a_topic_or_a_broker_changes() {
    let is_at_rest = |bed: &mut Bed| bed.ask(|policy, now| rest::is_at_rest(policy, now));
    let mut bed = Bed::running();
    let id = bed.cluster.topic("t", &[1, 2], 1);
    bed.pass(5 * SESSION);
    assert!(is_at_rest(&mut bed));

    let unsettled = MetadataRecord::TopicSettled { id, settled: false };
    bed.cluster.apply_records(vec![unsettled]);
    assert!(!is_at_rest(&mut bed));
    let events = bed.pass(SESSION);
    assert!(events.contains(&Event::TopicsSettled { topics: 1 }));
    assert!(is_at_rest(&mut bed));

    // The absence of a broker needs healing after some time, without another change of the metadata.
    bed.alive.remove(&2);
    bed.pass(5 * SESSION);
    assert!(!is_at_rest(&mut bed));
}

#[test]
fn topics_stay_regular_while_a_broker_is_away_but_not_while_one_of_them_needs_periodic_work() {
    let review = |bed: &mut Bed| {
        bed.ask(|policy, now| {
            policy.memory.regular.review(now, &policy.settings);
            policy.memory.regular.holds(now, &policy.settings)
        })
    };
    let mut bed = Bed::running();
    let id = bed.cluster.topic("t", &[1, 2], 1);
    assert!(review(&mut bed));
    bed.cluster.topic("u", &[1, 2], 1);
    assert!(!bed.ask(|policy, now| policy.memory.regular.holds(now, &policy.settings)));
    assert!(review(&mut bed));

    let unsettled = MetadataRecord::TopicSettled { id, settled: false };
    bed.cluster.apply_records(vec![unsettled]);
    assert!(!review(&mut bed));
    // The change of another topic must not hide the irregular one.
    bed.cluster.topic("v", &[1, 2], 1);
    assert!(!review(&mut bed));
    let settled = MetadataRecord::TopicSettled { id, settled: true };
    bed.cluster.apply_records(vec![settled]);
    assert!(review(&mut bed));

    bed.cluster.fence(2);
    assert!(review(&mut bed));
    assert_eq!(bed.ask(|policy, now| policy.healing_plan(now)).waiting, 0);
    bed.cluster.drain(2, true);
    assert!(review(&mut bed));
    let plan = bed.ask(|policy, now| policy.healing_plan(now));
    assert_eq!(plan.begin.len() + plan.waiting, 3);
}
