//! The rule of a broker's lease: until when the broker may answer clients after the answer to a heartbeat.
//!
//! The lease must end before the controller gives the broker's partitions to others. So it counts from the
//! moment at which the heartbeat was *sent*, and is shorter than the session, which the controller counts from
//! the moment at which the heartbeat *arrived*.

use highwater_protocol::messages::BrokerHeartbeatResponse;

use crate::moment::Moment;

/// The lease as a fraction of the session. The rest allows for clocks that run at different rates, and for
/// the time between the check of the lease and the answer to the client.
const LEASE_OF_SESSION: (u64, u64) = (5, 6);

/// What the answer to a heartbeat changes about the broker's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseChange {
    /// Nothing: the broker may still lead partitions that other brokers lead by now.
    None,
    /// The lease ends: the broker is fenced.
    End,
    /// The lease is valid until this time, or longer if it already was.
    ValidUntil(Moment),
}

/// Decides about the lease. `sent` is when the broker sent the heartbeat, `session_ms` the session timeout in
/// the broker's own configuration, and `gave_up_at` the position in the metadata log up to which the broker has
/// given up the leaderships that other brokers have.
///
/// A broker that was suspended or cut off gets an answer as soon as it is back. Other brokers may have led its
/// partitions for long, so it must first give up what the controller's metadata took away from it.
#[must_use]
pub fn after_heartbeat(
    sent: Moment,
    answer: &BrokerHeartbeatResponse,
    session_ms: u64,
    gave_up_at: u64,
) -> LeaseChange {
    if gave_up_at < answer.metadata_index {
        return LeaseChange::None;
    }
    if answer.fenced {
        return LeaseChange::End;
    }
    let session_ms = session_ms.min(answer.session_timeout_ms.into());
    let (part, whole) = LEASE_OF_SESSION;
    let lease_ms = session_ms.saturating_mul(part) / whole;
    LeaseChange::ValidUntil(Moment::from_millis(sent.millis().saturating_add(lease_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENT: Moment = Moment::from_millis(1000);

    fn answer(fenced: bool, session_timeout_ms: u32) -> BrokerHeartbeatResponse {
        BrokerHeartbeatResponse {
            fenced,
            may_shut_down: false,
            session_timeout_ms,
            metadata_index: 7,
        }
    }

    #[test]
    fn the_lease_is_shorter_than_the_shorter_session() {
        let until = |ms| LeaseChange::ValidUntil(Moment::from_millis(ms));
        let active = |session_ms| answer(false, session_ms);
        assert_eq!(after_heartbeat(SENT, &active(600), 600, 7), until(1500));
        assert_eq!(after_heartbeat(SENT, &active(600), 6000, 8), until(1500));
        assert_eq!(after_heartbeat(SENT, &active(6000), 600, 8), until(1500));
    }

    #[test]
    fn an_answer_counts_once_leaderships_are_given_up() {
        for fenced in [false, true] {
            let change = after_heartbeat(SENT, &answer(fenced, 600), 600, 6);
            assert_eq!(change, LeaseChange::None);
        }
        let change = after_heartbeat(SENT, &answer(true, 600), 600, 7);
        assert_eq!(change, LeaseChange::End);
    }
}
