//! Reports of deaths.

use highwater_protocol::messages::{JoinClusterRequest, ReportDeathRequest};

use super::*;
use crate::controller::test_cluster::join;

impl Bed {
    fn death_of(&self, id: u32) -> ReportDeathRequest {
        ReportDeathRequest {
            node_id: node(id),
            directory: directory(id),
            broker_epoch: self.heartbeat(id).broker_epoch,
        }
    }

    fn report(&mut self, report: &ReportDeathRequest) -> bool {
        let decision = self.ask(|policy, now| policy.decide_death(now, report));
        self.cluster.apply(decision).is_registered
    }

    /// Whether a broker is fenced, and whether it has a session.
    fn standing(&self, id: u32) -> (bool, bool) {
        let registry = self.policy.registry();
        (
            self.cluster.image.broker(node(id)).unwrap().fenced,
            registry.is_alive(node(id), self.now_ms, SESSION),
        )
    }
}

#[test]
fn a_reported_death_fences_that_broker_at_once_and_no_other() {
    let mut bed = Bed::running();
    let (report, late) = (bed.death_of(2), bed.heartbeat(2));
    let decision = bed.ask(|policy, now| policy.decide_death(now, &report));
    assert_eq!(bed.hear(&late), Ok(None), "no lease while it is fenced");
    assert!(bed.cluster.apply(decision).is_registered);
    let standings = [1, 2, 3].map(|id| bed.standing(id));
    assert_eq!(standings, [(false, true), (true, false), (false, true)]);
    let index = bed.index();
    assert!(bed.report(&report));
    assert_eq!(bed.index(), index, "a repetition writes nothing");
}

#[test]
fn a_late_request_replaces_the_directory_of_a_dead_broker_but_never_that_of_the_controller() {
    let mut bed = Bed::running();
    let replaced = [1, 2].map(|id| {
        assert!(bed.report(&bed.death_of(id)));
        assert_eq!(bed.standing(id), (true, false));
        let request = JoinClusterRequest {
            directory: directory(77),
            ..join(id, Some(id))
        };
        let decision = bed.ask(|policy, now| policy.decide_replacement(now, &request));
        decision.map(|decision| decision.reply.map(|reply| reply.node_id))
    });
    let active = ControllerError::FormerDirectoryActive { node_id: node(1) };
    assert_eq!(replaced, [Err(active), Ok(Some(node(2)))]);
}

#[test]
fn the_controller_ignores_a_broker_crash_report_with_a_wrong_epoch_directory_id_or_node_id() {
    let mut bed = Bed::running();
    let right = bed.death_of(2);
    let with_epoch = |epoch| ReportDeathRequest {
        broker_epoch: BrokerEpoch::new(epoch),
        ..right.clone()
    };
    let before = (bed.index(), bed.state());
    for wrong in [
        with_epoch(right.broker_epoch.get() - 1),
        with_epoch(right.broker_epoch.get() + 1),
        ReportDeathRequest {
            directory: directory(3),
            ..right.clone()
        },
        ReportDeathRequest {
            node_id: node(9),
            ..right.clone()
        },
    ] {
        assert!(!bed.report(&wrong), "{wrong:?}");
        assert_eq!((bed.index(), bed.state()), before, "{wrong:?}");
    }
}

/// The report about a controller arrives just when its successor begins, maybe before its first tick.
#[test]
fn a_late_heartbeat_to_a_new_controller_does_not_unfence_a_broker_reported_as_dead() {
    let mut bed = Bed::new(3, settings());
    let report = bed.death_of(2);
    assert!(bed.report(&report));
    bed.tick();
    let late = bed.heartbeat(2);
    assert!(bed.beat(&late).fenced);
    assert_eq!(bed.standing(2), (true, false));
}
