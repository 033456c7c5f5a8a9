//! Every broker is a grantor for the others: it grants a *peer lease* to those that ping it, and gives up those that are silent.
//!
//! With sessions alone, a failover takes a session. A shorter session would end all leases during every election of a controller.
//! So the session stays long, and the brokers also watch each other.
//!
//! A watched broker has a lease only while the controller, or enough other brokers ([`grants_needed`]), have granted it a peer lease
//! lately. So the controller may fence a broker before its session ends once so many have given it up that the rest are too few. To
//! give a broker up is a promise: the last grant has run out, and no other follows while it could renew the lease. Any majority of
//! the brokers keeps its leases without a controller, and the brokers of a lost zone cannot keep each other's alive.
//!
//! A grantor can make that promise only about a broker that has pinged it, or that the controller has *introduced* to it
//! ([`PeerLeases::introduction`]). A grantor that has started since the broker fell silent needs the introduction.
//!
//! The caller keeps its [`PeerLeases`] under one lock, and reads the clock while it holds that lock.
//!
//! # Times and limits
//!
//! A broker is given up after the *failover timeout*, a fifth of `cluster.session.timeout`. A grant lasts a sixth of the session.
//! If that would be less than 1 s, two heartbeat intervals or the election timeout, there is no failover timeout, and only the
//! session counts. The same holds in a cluster of one or two brokers. The times below are those of the defaults.
//!
//! - A pause of 0.5 s changes nothing. After 0.8 s a broker's lease may lapse for a round trip, and after 1 s its leaderships may
//!   move.
//! - A broker that reaches neither the controller nor enough others stops serving after 1 s. So while one of three brokers is down,
//!   a pause of the second stops the third for a moment.
//! - If more brokers vanish together than a lease needs grants, they are replaced only after a session, because they may still
//!   reach each other. Brokers that have left within the last session count among them.
//! - A grantor that has started since the failure delays the fencing by a failover timeout. If it is a new node, or the
//!   controller's own broker has started since, the fencing takes a session.
//! - Brokers that are registered but down raise the number of grants that a lease needs, and give none. So operators should remove
//!   brokers that are gone for good.

use std::collections::BTreeMap;

use highwater_protocol::ids::{BrokerEpoch, NodeId};

use crate::liveness::lease::is_watched;
use crate::liveness::timers::MISSED_ROUNDS_MIN;
pub use crate::liveness::timers::{LOOKS_PER_TIMEOUT, ROUNDS_PER_TIMEOUT};
use crate::metadata::image::ClusterImage;
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

/// An early fencing needs this many grantors.
pub(crate) const GRANTORS_MIN: usize = 2;

/// The longest session that can be configured, and so the longest ban.
const SESSION_MAX_MS: u64 = 3_600_000;

/// The number of other brokers whose grants a lease needs, in a cluster with this many registered brokers. It is the most
/// that leaves every lease in a majority of the brokers valid: one among three or four, two among five or six, and so on.
pub(crate) fn grants_needed(brokers: usize) -> usize {
    (brokers.saturating_sub(1) / 2).max(1)
}

/// One registration of a node.
pub type Incarnation = (NodeId, BrokerEpoch);

/// Whether the response of a grantor ends the controller's inquiry without a fencing. A broker that has fallen silent answers
/// without an epoch. It knows nothing about the suspect, so it is only missing, as a dead broker would be.
#[must_use]
pub fn is_objection(agrees: bool, epoch: BrokerEpoch) -> bool {
    !agrees && epoch != BrokerEpoch::ZERO
}

/// One process's record of the brokers in its image: their last pings, their grants to it, and their bans.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PeerLeases {
    peers: BTreeMap<NodeId, Peer>,
    /// Whether any broker has answered a ping of this one since the last round.
    was_answered: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Peer {
    epoch: BrokerEpoch,
    is_fenced: bool,
    /// The position in the metadata log of the first image here in which its node was registered, under any epoch.
    listed_at: u64,
    /// The highest position in the metadata log that its pings have named.
    applied: u64,
    /// Rounds since its last ping or response in which another broker answered.
    missed: u8,
    heard: Option<Heard>,
    ban: Option<Ban>,
    /// When this broker sent the latest ping that the peer has answered with a grant.
    granted: Option<Moment>,
}

/// The last ping of a broker, or else its introduction, with that broker's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Heard {
    at: Moment,
    timeout_ms: u64,
    session_ms: u64,
}

/// No grant to a broker that was given up: its fencing may be committed at any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Ban {
    /// By then the broker needs another heartbeat, which either prevents the fencing or waits for it.
    until: Moment,
    /// The position in the metadata log of the latest question. A fencing up to there is not the one asked about.
    index: u64,
}

impl PeerLeases {
    /// Takes the image, at the position `index` of the metadata log, up to which this broker has given up leaderships. Must
    /// be called before that position counts for the broker's own lease.
    pub fn on_image(&mut self, index: u64, image: &ClusterImage) {
        let before = std::mem::take(&mut self.peers);
        for (node, broker) in image.brokers() {
            let Some(epoch) = broker.epoch() else {
                continue;
            };
            let known = before.get(&node).filter(|peer| peer.epoch == epoch);
            let ban = known.and_then(|peer| peer.ban);
            let peer = Peer {
                epoch,
                is_fenced: broker.fenced,
                listed_at: before.get(&node).map_or(index, |peer| peer.listed_at),
                applied: known.map_or(0, |peer| peer.applied),
                missed: known.map_or(0, |peer| peer.missed),
                heard: known.and_then(|peer| peer.heard),
                granted: known.and_then(|peer| peer.granted),
                ban: ban.filter(|ban| !broker.fenced || index <= ban.index),
            };
            self.peers.insert(node, peer);
        }
    }

    /// This broker begins a round of pings. The last round counts against the silent brokers only if another one answered:
    /// otherwise this broker may have stood still or been cut off itself.
    pub fn on_round(&mut self) {
        if std::mem::take(&mut self.was_answered) {
            for peer in self.peers.values_mut() {
                peer.missed = peer.missed.saturating_add(1);
            }
        }
    }

    /// A ping of this broker was answered, with yes or no. `from` has the epoch that the response names.
    pub fn on_response(&mut self, from: Incarnation) {
        self.was_answered = true;
        if let Some(peer) = self.peer_mut(from) {
            peer.missed = 0;
        }
    }

    /// A ping that this broker has `sent` was answered with a grant. Returns the time for
    /// [`LeaseState::on_granted`](crate::liveness::lease::LeaseState::on_granted): the latest one since which enough brokers have granted a
    /// peer lease.
    #[must_use]
    pub fn on_grant(&mut self, from: NodeId, sent: Moment) -> Option<Moment> {
        let peer = self.peers.get_mut(&from)?;
        peer.granted = peer.granted.max(Some(sent));
        let mut times: Vec<Moment> = self.peers.values().filter_map(|one| one.granted).collect();
        times.sort_unstable();
        let needed = grants_needed(self.peers.len());
        times.into_iter().nth_back(needed - 1)
    }

    /// Notes a ping with the failover timeout and the session of its sender, and returns whether this broker grants a peer lease to
    /// it. `may_grant` is [`LeaseState::may_grant`](crate::liveness::lease::LeaseState::may_grant) after the ping's arrival.
    pub fn on_ping(
        &mut self,
        from: Incarnation,
        timeout_ms: u64,
        session_ms: u64,
        may_grant: bool,
        now: Moment,
    ) -> bool {
        let Some(peer) = self.peer_mut(from) else {
            return false;
        };
        peer.missed = 0;
        peer.heard = Some(Heard {
            at: now,
            timeout_ms,
            session_ms: session_ms.min(SESSION_MAX_MS),
        });
        let is_banned = mutate!(
            peer.ban.is_some_and(|ban| now < ban.until),
            GrantedAfterGivingUp => false
        );
        may_grant && !peer.is_fenced && !is_banned
    }

    /// A ping has named the position `index` of the metadata log, whose image its sender had given to [`Self::on_image`].
    pub fn on_position(&mut self, from: Incarnation, index: u64) {
        if let Some(peer) = self.peer_mut(from) {
            peer.applied = peer.applied.max(index);
        }
    }

    /// The session of a silent broker, if the controller's question may introduce that broker to the grantor `to`.
    ///
    /// The subject's pings here have proved that its lease needs grants, and how long they last. They must also have proved
    /// that it knows the node `to`. Otherwise it needs fewer grants than the controller assumes, and `to` must count as
    /// missing to make up for that.
    #[must_use]
    pub fn introduction(
        &self,
        subject: Incarnation,
        to: NodeId,
        timeout_ms: u64,
        now: Moment,
    ) -> Option<u64> {
        let (peer, peer_leases) = (self.peers.get(&subject.0)?, self.peers.get(&to)?);
        let is_known = peer.applied >= peer_leases.listed_at;
        let heard = peer.heard?;
        (is_known && self.is_silent(subject, timeout_ms, now)).then_some(heard.session_ms)
    }

    /// A question with this failover timeout has introduced a broker with this session. This process must be registered.
    ///
    /// If that broker was never heard here, this counts as its last ping. The last process of this node may have granted it a peer lease
    /// until the registration of this one, and that grant must run out too.
    pub fn on_introduction(
        &mut self,
        subject: Incarnation,
        timeout_ms: u64,
        session_ms: u64,
        now: Moment,
    ) {
        if let Some(peer) = self.peer_mut(subject)
            && peer.heard.is_none()
        {
            peer.heard = Some(Heard {
                at: now,
                timeout_ms,
                session_ms: session_ms.min(SESSION_MAX_MS),
            });
        }
    }

    /// Whether [`Self::give_up`] would agree now. Changes nothing.
    ///
    /// Only a ping or an introduction proves that a broker's lease needs grants, and says how long they last.
    #[must_use]
    pub fn is_silent(&self, subject: Incarnation, timeout_ms: u64, now: Moment) -> bool {
        let (node, epoch) = subject;
        let Some(peer) = self.peers.get(&node).filter(|peer| peer.epoch == epoch) else {
            return false;
        };
        let has_run_out = peer.heard.is_some_and(|heard| {
            heard.timeout_ms <= timeout_ms && now.millis_since(heard.at) >= timeout_ms
        });
        let was_missed = mutate!(peer.missed >= MISSED_ROUNDS_MIN, OwnPauseCounts => true);
        has_run_out && was_missed && !peer.is_fenced
    }

    /// Answers the controller's question, which has its failover timeout and its position `index` in the metadata log.
    /// After a yes, this broker grants the subject no peer lease for a session, or until it has seen it fenced.
    pub fn give_up(
        &mut self,
        subject: Incarnation,
        timeout_ms: u64,
        index: u64,
        now: Moment,
    ) -> bool {
        if !self.is_silent(subject, timeout_ms, now) {
            return false;
        }
        if let Some(peer) = self.peer_mut(subject)
            && let Some(heard) = peer.heard
        {
            let ban = peer.ban.get_or_insert_default();
            ban.until = ban.until.max(now.plus_millis(heard.session_ms));
            ban.index = ban.index.max(index);
        }
        true
    }

    fn peer_mut(&mut self, (node, epoch): Incarnation) -> Option<&mut Peer> {
        self.peers.get_mut(&node).filter(|peer| peer.epoch == epoch)
    }
}

/// The brokers that `me` pings in each round: all other active ones, while it is watched and not fenced.
#[must_use]
pub fn to_ping(image: &ClusterImage, me: Incarnation, timeout_ms: Option<u64>) -> Vec<NodeId> {
    let (node, epoch) = me;
    let own = image.broker(node);
    let is_unfenced = own.is_some_and(|own| own.epoch() == Some(epoch) && !own.fenced);
    if !is_unfenced || !is_watched(image, node, timeout_ms) {
        return Vec::new();
    }
    let others = grantors_of(image, node);
    others.map(|(other, _)| other).collect()
}

/// The grantors of a broker: all other active brokers, by id.
pub(crate) fn grantors_of(
    image: &ClusterImage,
    subject: NodeId,
) -> impl Iterator<Item = Incarnation> {
    image
        .brokers()
        .filter(move |(node, broker)| *node != subject && broker.is_active())
        .filter_map(|(node, broker)| Some((node, broker.epoch()?)))
}

#[cfg(test)]
#[path = "peer_lease_tests.rs"]
mod tests;
