//! Heartbeats that arrive during a decision.

use super::*;

const TIMEOUT: u64 = 2 * TICK;

/// The brokers whose heartbeats a new fast path answers.
fn answered(bed: &mut Bed, failover_ms: Option<u64>) -> Vec<u32> {
    let mut fast_path = bed.ask(|policy, now| FastPath::begin(policy, now, failover_ms));
    let mut ids = vec![1, 2, 3];
    ids.retain(|id| {
        let request = bed.heartbeat(*id);
        let response = bed.ask(|_, now| fast_path.on_heartbeat(now, &request));
        response.is_some()
    });
    ids
}

#[test]
fn a_heartbeat_during_a_decision_gets_the_usual_response_and_renews_the_session() {
    let mut bed = Bed::running();
    let mut fast_path = bed.ask(|policy, now| FastPath::begin(policy, now, None));
    bed.now_ms += TICK;
    let request = bed.heartbeat(2);
    let response = bed.ask(|_, now| fast_path.on_heartbeat(now, &request));
    fast_path.end(&mut bed.policy);
    let silent_ms = bed.policy.registry().silent_ms(node(2), bed.now_ms);
    assert_eq!(silent_ms, Some(0));
    assert!(response.is_some());
    assert_eq!(response, bed.hear(&request).unwrap());
}

#[test]
fn a_broker_that_a_decision_may_fence_gets_no_response_during_it() {
    let mut bed = Bed::running();
    bed.alive.remove(&2);
    bed.pass(TIMEOUT);
    assert_eq!(answered(&mut bed, Some(TIMEOUT)), [1, 3]);
    assert_eq!(answered(&mut bed, None), [1, 2, 3]);
    bed.now_ms += SESSION - TIMEOUT;
    assert_eq!(answered(&mut bed, None), [1, 3]);
    bed.policy.memory.registry.fencing_early(node(3));
    assert_eq!(answered(&mut bed, None), [1]);
    bed.term = Some(2);
    assert!(answered(&mut bed, None).is_empty());
}

#[test]
fn a_heartbeat_with_a_wish_or_another_broker_epoch_waits_for_the_end_of_a_decision() {
    let mut bed = Bed::running();
    let mut fast_path = bed.ask(|policy, now| FastPath::begin(policy, now, None));
    let changes: [fn(&mut BrokerHeartbeatRequest); 3] = [
        |request| request.wants_fence = true,
        |request| request.wants_shutdown = true,
        |request| request.broker_epoch = BrokerEpoch::new(999),
    ];
    for change in changes {
        let mut request = bed.heartbeat(2);
        change(&mut request);
        assert_eq!(
            bed.ask(|_, now| fast_path.on_heartbeat(now, &request)),
            None
        );
    }
}
