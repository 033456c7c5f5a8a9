//! Processes that wait for the session of another one.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::RegisterBrokerRequest;

use super::*;
use crate::controller::Registered;

impl Bed {
    /// The response to a registration, which is not carried out.
    fn response_to(&mut self, request: &RegisterBrokerRequest) -> Result<Registered, ErrorCode> {
        let decision = self.ask(|policy, now| policy.decide_registration(now, request, &is_synced));
        if matches!(decision, Err(ControllerError::DuplicateBroker { .. })) {
            let claim = self.ask(|policy, now| policy.decide_claim(now, request));
            self.cluster.apply(claim);
        }
        decision
            .map(|decision| decision.reply)
            .map_err(|error| error.code())
    }
}

#[test]
fn a_clone_of_a_running_broker_cannot_register_even_after_the_original_stops() {
    let mut bed = Bed::running();
    let mut copy = bed.cluster.register_request(2, SessionEnd::Unclean, &[]);
    assert_eq!(bed.response_to(&copy), Err(ErrorCode::DuplicateBroker));
    let index = bed.index();
    assert_eq!(bed.response_to(&copy), Err(ErrorCode::DuplicateBroker));
    assert_eq!(bed.index(), index, "a repetition writes nothing");
    bed.pass(TICK);
    bed.alive.remove(&2);
    bed.pass(2 * SESSION);
    for _ in 0..2 {
        let by = copy.start;
        assert_eq!(bed.response_to(&copy), Ok(Registered::Outdated { by }));
    }
    copy.restored_directory(copy.start.next());
    assert_eq!(bed.response_to(&copy), Err(ErrorCode::StaleBrokerEpoch));
    let original = bed.cluster.register_request(2, SessionEnd::Clean, &[]);
    assert!(matches!(bed.response_to(&original), Ok(Registered::As(_))));
}

#[test]
fn a_restarted_broker_can_register_despite_late_heartbeats_of_its_old_process() {
    let mut bed = Bed::running();
    let late = bed.heartbeat(2);
    bed.alive.remove(&2);
    let restarted = bed.cluster.register_request(2, SessionEnd::Unclean, &[]);
    for _ in 0..4 {
        assert_eq!(bed.response_to(&restarted), Err(ErrorCode::DuplicateBroker));
        bed.pass(SESSION / 2);
        bed.beat(&late);
    }
    bed.pass(2 * SESSION);
    assert!(matches!(bed.response_to(&restarted), Ok(Registered::As(_))));
}
