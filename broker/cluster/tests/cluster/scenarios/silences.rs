//! Scenarios of early fencings that need several rare events at once.
//!
//! There are four brokers, unless a scenario says otherwise. Broker 1 is the controller, and broker 2 falls silent.

use std::collections::{BTreeMap, BTreeSet};

use highwater_cluster::controller::active::{ActiveController, Inquired, Situation, Tick};
use highwater_cluster::controller::{ControllerError, Decision};
use highwater_cluster::liveness::lease::{LeaseChange, LeaseState, after_heartbeat, is_watched};
use highwater_cluster::liveness::peer_lease::{PeerLeases, to_ping};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_protocol::ids::{BrokerEpoch, DirectoryId, IncarnationId, NodeId};
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, RegisterBrokerRequest, ReportDeathRequest,
};
use highwater_protocol::metadata_record::MetadataRecord;

use super::{POLICY, applied, joined, registered, registration};

const SESSION_MS: u64 = POLICY.session_ms;
const TIMEOUT_MS: u64 = 1200;
const ROUND_MS: u64 = 200;

/// A broker's process.
#[derive(Default)]
struct Broker {
    epoch: BrokerEpoch,
    timeout_ms: Option<u64>,
    image: ClusterImage,
    index: u64,
    lease: LeaseState,
    peer_leases: PeerLeases,
}

/// A cluster with one clock, in which messages take no time. Brokers get metadata only with their heartbeats.
struct Scene {
    image: ClusterImage,
    index: u64,
    now_ms: u64,
    policy: ActiveController,
    brokers: BTreeMap<u8, Broker>,
    /// Links that are cut, in both directions.
    cut: BTreeSet<(u8, u8)>,
}

fn id(number: u8) -> NodeId {
    NodeId::new(number.into())
}

impl Scene {
    /// All brokers serve. `timeout_ms` is the failover timeout of broker 2.
    fn new(timeout_ms: Option<u64>) -> Self {
        Self::of(4, timeout_ms)
    }

    fn of(brokers: u8, timeout_ms: Option<u64>) -> Self {
        let mut scene = Self {
            image: ClusterImage::default(),
            index: 0,
            now_ms: 1,
            policy: ActiveController::new(id(1), IncarnationId::from_bytes([1; 16]), POLICY),
            brokers: BTreeMap::new(),
            cut: BTreeSet::new(),
        };
        for number in 1..=brokers {
            scene.commit(&[joined(id(number), number)]);
            scene.start(number);
        }
        scene.broker(2).timeout_ms = timeout_ms;
        scene.pass(TIMEOUT_MS);
        scene
    }

    fn numbers(&self) -> Vec<u8> {
        self.brokers.keys().copied().collect()
    }

    fn broker(&mut self, number: u8) -> &mut Broker {
        self.brokers.get_mut(&number).unwrap()
    }

    fn commit(&mut self, records: &[MetadataRecord]) {
        if !records.is_empty() {
            self.image = applied(std::mem::take(&mut self.image), records);
            self.index += 1;
        }
    }

    fn ask<R>(&mut self, ask: impl FnOnce(&mut ActiveController, &Situation<'_>) -> R) -> R {
        let now = Situation {
            term: Some(1),
            image: &self.image,
            index: self.index,
            now_ms: self.now_ms,
        };
        ask(&mut self.policy, &now)
    }

    /// A turn of the controller, with its commit.
    fn turn<R>(
        &mut self,
        decide: impl FnOnce(
            &mut ActiveController,
            &Situation<'_>,
        ) -> Result<Decision<R>, ControllerError>,
    ) -> R {
        let decision = self.ask(decide).unwrap();
        self.commit(&decision.records);
        decision.reply
    }

    /// Registers a new process. It has applied no metadata yet.
    fn start(&mut self, number: u8) {
        let epoch = BrokerEpoch::new(self.index + 1);
        self.commit(&[registered(number, epoch)]);
        let broker = Broker {
            epoch,
            timeout_ms: Some(TIMEOUT_MS),
            ..Broker::default()
        };
        self.brokers.insert(number, broker);
    }

    fn learn(&mut self, number: u8) {
        let (index, image) = (self.index, self.image.clone());
        let broker = self.broker(number);
        let needs_grants = is_watched(&image, id(number), broker.timeout_ms);
        broker.lease.watch(needs_grants);
        broker.peer_leases.on_image(index, &image);
        (broker.index, broker.image) = (index, image);
    }

    fn beat(&mut self, number: u8) {
        let request = BrokerHeartbeatRequest {
            node_id: id(number),
            broker_epoch: self.broker(number).epoch,
            metadata_index: self.index,
            wants_fence: false,
            wants_shutdown: false,
            offline: Vec::new(),
            to_rebuild: Vec::new(),
            log_bytes: 0,
            disk_free_bytes: 1,
            disk_total_bytes: 1,
            clock: None,
            disk: None,
            settings: None,
        };
        let heard = self.ask(|policy, now| policy.on_heartbeat(now, &request));
        let response = heard.unwrap().unwrap_or_else(|| {
            let decided = self.turn(|policy, now| policy.decide_heartbeat(now, &request));
            self.ask(|policy, now| policy.respond_to_heartbeat(now, &request, decided, now.index))
        });
        self.learn(number);
        let sent = Moment::from_millis(self.now_ms);
        let change = after_heartbeat(sent, &response, SESSION_MS, self.index);
        let lease = &mut self.broker(number).lease;
        lease.change(change);
        if matches!(change, LeaseChange::ValidUntil(_)) {
            lease.on_granted(sent, TIMEOUT_MS);
        }
    }

    /// A round of pings of one broker.
    fn ping(&mut self, number: u8) {
        let now = Moment::from_millis(self.now_ms);
        let broker = self.broker(number);
        broker.peer_leases.on_round();
        let (from, index) = ((id(number), broker.epoch), broker.index);
        let others = to_ping(&broker.image, from, broker.timeout_ms);
        for other in self.numbers() {
            if !others.contains(&id(other)) || self.cut.contains(&(number, other)) {
                continue;
            }
            let grantor = self.broker(other);
            let (epoch, may_grant) = (grantor.epoch, grantor.lease.may_grant(false, now));
            let peer_leases = &mut grantor.peer_leases;
            peer_leases.on_position(from, index);
            let agrees = peer_leases.on_ping(from, TIMEOUT_MS, SESSION_MS, may_grant, now);
            let broker = self.broker(number);
            broker.peer_leases.on_response((id(other), epoch));
            if agrees && let Some(since) = broker.peer_leases.on_grant(id(other), now) {
                broker.lease.on_granted(since, TIMEOUT_MS);
            }
        }
    }

    /// Lets time pass, with heartbeats, pings and the controller's periodic work.
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / ROUND_MS {
            self.now_ms += ROUND_MS;
            for number in self.numbers() {
                if !self.cut.contains(&(number, 1)) {
                    self.beat(number);
                }
                self.ping(number);
            }
            let mut next = Some(Tick::begin(Some(self.now_ms), self.now_ms));
            while let Some(tick) = next {
                next = self.turn(|policy, now| policy.on_tick(now, tick)).next;
            }
        }
    }

    /// Cuts a broker off from all but the `spared` ones, until its grantors would give it up.
    fn isolate(&mut self, number: u8, spared: &[u8]) {
        for other in self.numbers().into_iter().filter(|other| *other != number) {
            for link in [(number, other), (other, number)] {
                if spared.contains(&other) {
                    self.cut.remove(&link);
                } else {
                    self.cut.insert(link);
                }
            }
        }
        self.pass(TIMEOUT_MS + 2 * ROUND_MS);
    }

    /// Asks the grantors about a broker, if the controller suspects it.
    fn inquire(&mut self, number: u8) -> Option<Inquired> {
        let suspects = self.ask(|policy, now| policy.suspects(now, TIMEOUT_MS));
        let mut suspects = suspects.into_iter();
        let suspicion = suspects.find(|one| one.subject.0 == id(number))?;
        let now = Moment::from_millis(self.now_ms);
        let mut agreed = suspicion.grantors.clone();
        agreed.retain(|(node, _)| {
            let own = &self.broker(1).peer_leases;
            let introduction = own.introduction(suspicion.subject, *node, TIMEOUT_MS, now);
            let peer_leases = &mut self.broker(node.get() as u8).peer_leases;
            if let Some(session_ms) = introduction {
                peer_leases.on_introduction(suspicion.subject, TIMEOUT_MS, session_ms, now);
            }
            peer_leases.give_up(suspicion.subject, TIMEOUT_MS, suspicion.index, now)
        });
        Some((suspicion, agreed))
    }

    fn decide(&mut self, inquired: &Inquired) -> bool {
        let responses = std::slice::from_ref(inquired);
        let fenced = self.turn(|policy, now| policy.decide_silence(now, responses));
        !fenced.is_empty()
    }

    /// Whether a broker is fenced early now.
    fn try_to_fence(&mut self, number: u8) -> bool {
        let inquired = self.inquire(number);
        inquired.is_some_and(|inquired| self.decide(&inquired))
    }

    /// Brokers 2 and 3 are cut off from brokers 1, 4 and 5, and a process of broker 5 starts. Returns whether broker 2 is then
    /// fenced early, before its lease from heartbeats ends.
    fn fences_with_a_new_grantor(&mut self) -> bool {
        for lost in [2, 3] {
            for other in [1, 4, 5] {
                self.cut.extend([(lost, other), (other, lost)]);
            }
        }
        self.start(5);
        self.pass(TIMEOUT_MS + 2 * ROUND_MS);
        assert!(!self.try_to_fence(2));
        self.pass(TIMEOUT_MS);
        self.try_to_fence(2)
    }

    /// R29 for broker 2.
    fn is_safe(&self) -> bool {
        let has_lease = self.now_ms < self.brokers[&2].lease.valid_until().millis();
        !has_lease || !self.image.broker(id(2)).unwrap().fenced
    }
}

#[test]
fn no_fenced_broker_has_a_lease_if_a_heartbeat_comes_before_the_turn() {
    let mut scene = Scene::new(Some(TIMEOUT_MS));
    scene.isolate(2, &[]);
    let inquired = scene.inquire(2).unwrap();
    scene.beat(2);
    scene.decide(&inquired);
    assert!(scene.is_safe());
}

/// The new process of broker 3 knows nothing of the ban.
#[test]
fn no_fenced_broker_has_a_lease_if_a_grantor_restarts_before_the_turn() {
    let mut scene = Scene::new(Some(TIMEOUT_MS));
    scene.isolate(2, &[]);
    let inquired = scene.inquire(2).unwrap();
    scene.start(3);
    scene.beat(3);
    scene.isolate(2, &[3]);
    scene.decide(&inquired);
    assert!(scene.is_safe());
}

/// The new process of broker 3 knows nothing of the ban, and has only the metadata before the fencing.
#[test]
fn no_fenced_broker_has_a_lease_if_a_grantor_restarts_after_the_fencing() {
    let mut scene = Scene::new(Some(TIMEOUT_MS));
    scene.isolate(2, &[]);
    let (index, before) = (scene.index, scene.image.clone());
    assert!(scene.try_to_fence(2));
    scene.start(3);
    scene.broker(3).peer_leases.on_image(index, &before);
    scene.cut.remove(&(2, 3));
    scene.ping(2);
    assert!(scene.is_safe());
}

/// Broker 3 is fenced by the report of its death, and its last grant has not run out.
#[test]
fn no_fenced_broker_has_a_lease_if_the_last_grantor_is_killed() {
    let mut scene = Scene::new(Some(TIMEOUT_MS));
    scene.isolate(2, &[3]);
    let report = ReportDeathRequest {
        node_id: id(3),
        directory: DirectoryId::from_bytes([3; 16]),
        broker_epoch: scene.broker(3).epoch,
    };
    scene.turn(|policy, now| policy.decide_death(now, &report));
    scene.try_to_fence(2);
    assert!(scene.is_safe());
}

/// Brokers 2 and 3 reach only each other, and neither knows that broker 3 is fenced.
#[test]
fn no_fenced_broker_has_a_lease_if_a_broker_that_was_fenced_early_still_grants_one() {
    let mut scene = Scene::new(Some(TIMEOUT_MS));
    scene.isolate(3, &[]);
    assert!(scene.try_to_fence(3));
    scene.isolate(2, &[3]);
    scene.try_to_fence(2);
    assert!(scene.is_safe());
}

/// Among five brokers, 2 and 3 reach only each other. The other three suffice to fence broker 2.
#[test]
fn no_fenced_broker_has_a_lease_if_two_of_five_brokers_grant_each_other_leases() {
    let mut scene = Scene::of(5, Some(TIMEOUT_MS));
    scene.isolate(3, &[2]);
    scene.isolate(2, &[3]);
    assert!(scene.try_to_fence(2));
    assert!(scene.is_safe());
}

/// Broker 2 knows of four brokers, so the grant of broker 3 holds its lease. It would not if broker 5 had only restarted.
#[test]
fn no_fenced_broker_has_a_lease_if_a_fifth_broker_joins_while_two_are_cut_off() {
    let mut restarted = Scene::of(5, Some(TIMEOUT_MS));
    assert!(restarted.fences_with_a_new_grantor() && restarted.is_safe());
    let mut scene = Scene::new(Some(TIMEOUT_MS));
    scene.commit(&[joined(id(5), 5)]);
    scene.fences_with_a_new_grantor();
    assert!(scene.is_safe());
}

/// It sends no pings, and its lease needs no grant.
#[test]
fn no_fenced_broker_has_a_lease_if_a_broker_without_a_failover_timeout_is_cut_off() {
    let mut scene = Scene::new(None);
    scene.isolate(2, &[]);
    scene.try_to_fence(2);
    assert!(scene.is_safe());
}

/// Broker 2 has only paused, and has records that the copy of its directory lacks.
#[test]
fn a_copy_waits_during_an_early_fencing() {
    let mut scene = Scene::new(Some(TIMEOUT_MS));
    scene.isolate(2, &[]);
    assert!(scene.try_to_fence(2));
    let copy = RegisterBrokerRequest {
        directory: DirectoryId::from_bytes([2; 16]),
        ..registration(id(2), 9)
    };
    let response = scene.ask(|policy, now| policy.decide_registration(now, &copy, &|_| false));
    assert!(matches!(
        response,
        Err(ControllerError::DuplicateBroker { .. })
    ));
}
