//! The rule of a broker's lease: until when the broker may answer clients after the response to a heartbeat.
//!
//! The lease must end before the controller gives the broker's partitions to others. So it counts from the
//! moment at which the heartbeat was *sent*, and is shorter than the session, which the controller counts from
//! the moment at which the heartbeat *arrived*.
//!
//! A *watched* broker also needs recent grants of peer leases from other brokers ([`crate::liveness::peer_lease`]), or from the controller.
//! Without them its lease *lapses*: it ends, and returns with the next grant.
//!
//! Leases never compare the clocks of different machines, but the rates of those clocks must be within 20% of each other. If a
//! hypervisor freezes a guest together with its clock until the broker is replaced, the broker can answer with outdated data for
//! the rest of its lease: by default up to 1 s if it is watched, and otherwise up to 5 s.

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::BrokerHeartbeatResponse;

use crate::liveness::peer_lease::GRANTORS_MIN;
use crate::liveness::timers::LEASE_OF_SESSION;
use crate::metadata::image::ClusterImage;
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

/// What the response to a heartbeat changes about the broker's lease.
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
/// A broker that was suspended or cut off gets a response as soon as it is back. Other brokers may have led its
/// partitions for long, so it must first give up what the controller's metadata took away from it.
#[must_use]
pub fn after_heartbeat(
    sent: Moment,
    response: &BrokerHeartbeatResponse,
    session_ms: u64,
    gave_up_at: u64,
) -> LeaseChange {
    if gave_up_at < response.metadata_index {
        return LeaseChange::None;
    }
    if response.fenced {
        return LeaseChange::End;
    }
    let session_ms = session_ms.min(response.session_timeout_ms.into());
    LeaseChange::ValidUntil(sent.plus_millis(lease_ms(session_ms)))
}

/// How long a lease may last that others wait out for `timeout_ms`. Of the failover timeout: how long a peer lease lasts.
#[must_use]
pub const fn lease_ms(timeout_ms: u64) -> u64 {
    let (part, whole) = LEASE_OF_SESSION;
    timeout_ms.saturating_mul(part) / whole
}

/// Whether the lease of the broker `me` needs grants. `image` is the one up to which it has given up leaderships, and
/// `timeout_ms` its failover timeout, if it has one.
///
/// Registered brokers count, not active ones: others may become active before this broker knows, and then give it up.
/// A fenced broker is watched in a cluster of any size, because an early fencing leaves it the rest of its session.
#[must_use]
pub fn is_watched(image: &ClusterImage, me: NodeId, timeout_ms: Option<u64>) -> bool {
    let registered = image.brokers().filter(|(_, one)| one.epoch().is_some());
    let is_fenced = image.broker(me).is_some_and(|broker| broker.fenced);
    timeout_ms.is_some() && (is_fenced || registered.count() > GRANTORS_MIN)
}

/// What a broker's lease is made of. By default there is no lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaseState {
    session_end: Moment,
    granted_until: Moment,
    is_watched: bool,
}

impl LeaseState {
    /// Applies the response to a heartbeat. A late response never shortens the lease, and no grant revives one that has ended.
    pub fn change(&mut self, change: LeaseChange) {
        match change {
            LeaseChange::None => {}
            LeaseChange::End => self.session_end = Moment::default(),
            LeaseChange::ValidUntil(until) => self.session_end = self.session_end.max(until),
        }
    }

    /// Enough pings were answered with yes, or a heartbeat with [`LeaseChange::ValidUntil`]. `sent` is when the earliest of
    /// these requests was sent.
    pub fn on_granted(&mut self, sent: Moment, timeout_ms: u64) {
        let until = sent.plus_millis(lease_ms(timeout_ms));
        self.granted_until = self.granted_until.max(until);
    }

    /// Sets the result of [`is_watched`]. Must precede the pings for the same image.
    pub const fn watch(&mut self, is_watched: bool) {
        self.is_watched = is_watched;
    }

    /// Whether the lease needs grants.
    #[must_use]
    pub const fn is_watched(&self) -> bool {
        self.is_watched
    }

    /// The lease is valid before this time.
    #[must_use]
    pub fn valid_until(&self) -> Moment {
        if mutate!(self.is_watched, LeaseOutlastsGrant => false) {
            self.session_end.min(self.granted_until)
        } else {
            self.session_end
        }
    }

    /// Until when heartbeats alone would give a lease. Before this time, a missing lease is a lapse.
    #[must_use]
    pub const fn session_end(&self) -> Moment {
        self.session_end
    }

    /// Whether this broker may grant others peer leases. It needs no grant itself, so that leases which have all lapsed return
    /// without a controller. `is_stopping`: it has asked to shut down, or is about to; it is then no longer a grantor,
    /// although heartbeats renew its lease.
    #[must_use]
    pub fn may_grant(&self, is_stopping: bool, now: Moment) -> bool {
        !is_stopping && now < self.session_end
    }

    /// Whether to send a heartbeat at this round of pings, because they bring no grants: less than two thirds of one are
    /// left. At their usual interval, heartbeats alone would barely hold the lease.
    #[must_use]
    pub const fn needs_heartbeat(&self, timeout_ms: u64, now: Moment) -> bool {
        self.is_watched && self.granted_until.millis_since(now) < lease_ms(timeout_ms) / 3 * 2
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::SessionEnd;

    use super::*;
    use crate::controller::join_cluster;
    use crate::controller::test_cluster::{TestCluster, join, node};

    const TIMEOUT: u64 = 1200;
    const SENT: Moment = Moment::from_millis(1000);

    fn respond(fenced: bool, session_timeout_ms: u32) -> BrokerHeartbeatResponse {
        BrokerHeartbeatResponse {
            fenced,
            may_shut_down: false,
            session_timeout_ms,
            metadata_index: 7,
            medians: None,
        }
    }

    #[test]
    fn a_broker_without_heartbeat_responses_stops_serving_clients_before_its_session_times_out() {
        let until = |ms| LeaseChange::ValidUntil(Moment::from_millis(ms));
        let active = |session_ms| respond(false, session_ms);
        assert_eq!(after_heartbeat(SENT, &active(600), 600, 7), until(1500));
        assert_eq!(after_heartbeat(SENT, &active(600), 6000, 8), until(1500));
        assert_eq!(after_heartbeat(SENT, &active(6000), 600, 8), until(1500));
    }

    #[test]
    fn a_heartbeat_response_does_not_change_the_leader_lease_while_the_brokers_metadata_is_behind()
    {
        for fenced in [false, true] {
            let change = after_heartbeat(SENT, &respond(fenced, 600), 600, 6);
            assert_eq!(change, LeaseChange::None);
        }
        let change = after_heartbeat(SENT, &respond(true, 600), 600, 7);
        assert_eq!(change, LeaseChange::End);
    }

    const fn at(ms: u64) -> Moment {
        Moment::from_millis(ms)
    }

    /// A watched broker whose session lasts until 5000, without a grant.
    fn watched() -> LeaseState {
        let mut lease = LeaseState::default();
        lease.watch(true);
        lease.change(LeaseChange::ValidUntil(at(5000)));
        lease
    }

    #[test]
    fn with_fast_failover_a_broker_may_serve_clients_only_while_its_pings_get_responses() {
        let mut lease = watched();
        assert_eq!(lease.valid_until(), at(0));
        lease.on_granted(at(400), TIMEOUT);
        assert_eq!(lease.valid_until(), at(1400));
        lease.on_granted(at(200), TIMEOUT);
        assert_eq!(lease.valid_until(), at(1400), "a late grant");
        lease.watch(false);
        assert_eq!(lease.valid_until(), at(5000));
    }

    #[test]
    fn a_ping_response_never_lets_a_broker_serve_clients_beyond_its_controller_session() {
        let mut lease = watched();
        lease.on_granted(at(4500), TIMEOUT);
        lease.change(LeaseChange::ValidUntil(at(4000)));
        lease.change(LeaseChange::None);
        assert_eq!(lease.valid_until(), at(5000));
        assert_eq!(lease.session_end(), at(5000));
    }

    #[test]
    fn a_ping_response_from_another_broker_does_not_renew_a_revoked_leader_lease() {
        let mut lease = watched();
        lease.change(LeaseChange::End);
        lease.on_granted(at(400), TIMEOUT);
        assert_eq!(lease.valid_until(), at(0));
    }

    #[test]
    fn a_broker_confirms_that_others_are_alive_only_while_it_has_a_session_and_is_not_stopping() {
        let lease = watched();
        assert!(lease.may_grant(false, at(4999)), "it needs no grant itself");
        assert!(!lease.may_grant(false, at(5000)));
        assert!(!lease.may_grant(true, at(100)));
        assert!(!LeaseState::default().may_grant(false, at(0)));
    }

    #[test]
    fn a_broker_needs_an_extra_controller_heartbeat_when_other_brokers_stop_confirming_its_pings() {
        let mut lease = watched();
        lease.on_granted(at(1000), TIMEOUT);
        assert!(!lease.needs_heartbeat(TIMEOUT, at(1200)), "after one round");
        assert!(lease.needs_heartbeat(TIMEOUT, at(1400)), "after two");
        lease.watch(false);
        assert!(!lease.needs_heartbeat(TIMEOUT, at(9000)));
    }

    #[test]
    fn fast_failover_needs_at_least_three_registered_brokers() {
        let mut cluster = TestCluster::of(2);
        cluster.apply(join_cluster(&cluster.image, &join(3, Some(3))));
        assert!(!is_watched(&cluster.image, node(1), Some(TIMEOUT)));
        // The third counts from its registration, while it is still fenced.
        cluster.register(3, SessionEnd::Unclean, &[]);
        assert!(is_watched(&cluster.image, node(1), Some(TIMEOUT)));
    }

    #[test]
    fn fast_failover_is_off_without_a_failover_timeout() {
        let cluster = TestCluster::of(3);
        assert!(!is_watched(&cluster.image, node(1), None));
    }

    #[test]
    fn fast_failure_detection_still_covers_a_fenced_broker_after_the_cluster_shrinks_to_two_nodes()
    {
        let mut cluster = TestCluster::of(3);
        cluster.fence(2);
        cluster.fence(3);
        cluster.remove(3, false);
        assert!(is_watched(&cluster.image, node(2), Some(TIMEOUT)));
        assert!(!is_watched(&cluster.image, node(1), Some(TIMEOUT)));
    }
}
