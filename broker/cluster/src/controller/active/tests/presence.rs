//! The states of a broker's presence, and the moments at which they change.

use super::*;
use crate::controller::active::presence;
use crate::controller::active::presence::{BrokerPresence, Contact, Session, Stability, Standing};

const OVERDUE: u64 = SESSION / 4;

impl Bed {
    fn presence_of(&mut self, id: u32) -> BrokerPresence {
        self.ask(|policy, now| presence::of(policy, now, node(id)))
    }

    /// The presence of broker 2 after a time with neither heartbeats nor periodic work.
    fn presence_after(&mut self, ms: u64) -> BrokerPresence {
        self.now_ms += ms;
        self.presence_of(2)
    }
}

#[test]
fn a_new_controller_gives_sessions_to_registered_brokers_but_has_heard_none() {
    let mut bed = Bed::new(3, settings());
    bed.tick();
    let registered = BrokerPresence {
        standing: Standing::Active,
        session: Session::Live,
        contact: Contact::Unheard,
        stability: Stability::Unsettled,
    };
    assert_eq!(bed.presence_of(2), registered);
    let unknown = BrokerPresence {
        standing: Standing::Unregistered,
        session: Session::Ended,
        ..registered
    };
    assert_eq!(bed.presence_of(9), unknown);
}

#[test]
fn a_silent_broker_is_overdue_then_loses_its_session_and_is_then_fenced() {
    let mut bed = Bed::running();
    bed.pass(TICK);
    assert_eq!(bed.presence_after(OVERDUE).contact, Contact::Recent);
    assert_eq!(bed.presence_after(1).contact, Contact::Overdue);
    assert_eq!(
        bed.presence_after(SESSION - OVERDUE - 2).session,
        Session::Live
    );
    assert_eq!(bed.presence_after(1).session, Session::Ended);
    assert_eq!(bed.presence_of(2).standing, Standing::Active);
    bed.cluster.fence(2);
    assert_eq!(bed.presence_of(2).standing, Standing::Fenced);
}

#[test]
fn a_suspension_of_the_controller_excuses_missing_heartbeats_for_a_limited_time() {
    let mut bed = Bed::running();
    bed.pass(TICK);
    bed.now_ms += 2 * SESSION;
    bed.tick();
    assert_eq!(bed.presence_of(2).session, Session::Live);
    assert_eq!(bed.presence_after(OVERDUE).contact, Contact::Excused);
    assert_eq!(bed.presence_after(1).contact, Contact::Overdue);
    bed.beat(&bed.heartbeat(2));
    assert_eq!(bed.presence_of(2).contact, Contact::Recent);
}

#[test]
fn a_broker_that_asks_to_shut_down_is_leaving() {
    let mut bed = Bed::running();
    let request = BrokerHeartbeatRequest {
        wants_shutdown: true,
        ..bed.heartbeat(2)
    };
    bed.beat(&request);
    assert_eq!(bed.presence_of(2).standing, Standing::Leaving);
}

#[test]
fn a_broker_is_settled_when_it_has_been_active_for_a_session() {
    let mut bed = Bed::running();
    bed.pass(SESSION - TICK);
    assert_eq!(bed.presence_after(TICK - 1).stability, Stability::Unsettled);
    assert_eq!(bed.presence_after(1).stability, Stability::Settled);
}

#[test]
fn an_absent_broker_is_lost_only_with_healing_and_until_the_periodic_work_sees_it_back() {
    let mut healing = settings();
    healing.healing.after_ms = Some(2 * SESSION);
    for (settings, expected) in [
        (healing, Stability::Lost),
        (settings(), Stability::Unsettled),
    ] {
        let mut bed = Bed::new(3, settings);
        bed.pass(TICK);
        bed.alive.remove(&2);
        bed.pass(3 * SESSION - TICK);
        assert_eq!(bed.presence_after(TICK - 1).stability, Stability::Unsettled);
        assert_eq!(bed.presence_after(1).stability, expected);
        bed.beat(&bed.heartbeat(2));
        let back = bed.presence_of(2);
        assert_eq!((back.session, back.stability), (Session::Live, expected));
        bed.tick();
        assert_eq!(bed.presence_of(2).stability, Stability::Unsettled);
    }
}
