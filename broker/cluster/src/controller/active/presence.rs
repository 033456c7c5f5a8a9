//! The controller's view of whether a broker is there.
//!
//! The view has several parts, because their sources change at different moments. A broker that was fenced early still has its
//! session, and one that was allowed to stop has no session but still sends heartbeats.
//!
//! | Part | Source | Question |
//! |---|---|---|
//! | [`Standing`] | the metadata log | May it lead, and be in sync? |
//! | [`Session`] | the registry | May its process still run? |
//! | [`Contact`] | its heartbeats | Can a decision rely on it? |
//! | [`Stability`] | the rounds of periodic work | Has it been there, or away, for long? |
//!
//! [`Standings`](crate::replication::partition_change::Standings) has the first part for all brokers at once. Changes of partitions use that form,
//! because they are planned for standings that the metadata does not have yet.

use highwater_protocol::ids::NodeId;

use super::{ActiveController, Situation};

/// What the controller knows about the presence of one broker at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BrokerPresence {
    pub(super) standing: Standing,
    pub(super) session: Session,
    pub(super) contact: Contact,
    pub(super) stability: Stability,
}

/// The state of a broker in the metadata. It is the only part that outlasts a change of the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// It may be elected, and join an ISR.
    Active,
    /// It shuts down, and may go on leading while no other replica can.
    Leaving,
    /// It neither leads nor is in sync.
    Fenced,
    /// The node has never registered, or is not in the cluster.
    Unregistered,
}

/// The state of a broker's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Session {
    /// Its process may run. A new controller assumes that for a whole session.
    Live,
    /// The session has expired, or the process has died or was allowed to stop.
    Ended,
}

/// How lately a broker has sent a heartbeat, or has registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    /// It is on time. A decision that relies on the broker needs this.
    Recent,
    /// It is late, but this controller was suspended. That is a reason to wait for it, but no proof that it is still there.
    Excused,
    /// It has missed heartbeats.
    Overdue,
    /// This controller has never heard it. Even if it is active, it may have restarted, and will then lose its leaderships when
    /// it registers.
    Unheard,
}

/// For how long a broker has been there or away. A change shows here only after the next round of periodic work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stability {
    /// It has been active for a whole session.
    Settled,
    /// It is neither settled nor lost.
    Unsettled,
    /// It has been fenced and without a session for `heal.after`, so another node gets its vote.
    Lost,
}

/// The presence of any node, also of an unknown one.
pub(super) fn of(policy: &ActiveController, now: &Situation<'_>, node: NodeId) -> BrokerPresence {
    BrokerPresence {
        standing: standing_of(now, node),
        session: session_of(policy, now, node),
        contact: contact_with(policy, now, node),
        stability: stability_of(policy, now, node),
    }
}

fn session_of(policy: &ActiveController, now: &Situation<'_>, node: NodeId) -> Session {
    let registry = &policy.memory.registry;
    if registry.is_alive(node, now.now_ms, policy.settings.session_ms) {
        Session::Live
    } else {
        Session::Ended
    }
}

fn contact_with(policy: &ActiveController, now: &Situation<'_>, node: NodeId) -> Contact {
    let registry = &policy.memory.registry;
    let silent_ms = registry.silent_ms(node, now.now_ms);
    let Some((vitals, silent_ms)) = registry.vitals(node).zip(silent_ms) else {
        return Contact::Unheard;
    };
    let overdue_ms = policy.timers().overdue_ms();
    if silent_ms <= overdue_ms {
        Contact::Recent
    } else if now.now_ms.saturating_sub(vitals.last_seen_ms) <= overdue_ms {
        Contact::Excused
    } else {
        Contact::Overdue
    }
}

fn stability_of(policy: &ActiveController, now: &Situation<'_>, node: NodeId) -> Stability {
    let elapsed = |since_ms: &u64| now.now_ms.saturating_sub(*since_ms);
    let active_ms = policy.memory.active_since.get(&node).map(elapsed);
    let absent_ms = policy.memory.absent_since.get(&node).map(elapsed);
    match (active_ms, absent_ms, policy.settings.healing.after_ms) {
        (Some(ms), _, _) if ms >= policy.settings.session_ms => Stability::Settled,
        (_, Some(ms), Some(after_ms)) if ms >= after_ms => Stability::Lost,
        _ => Stability::Unsettled,
    }
}

pub(super) fn standing_of(now: &Situation<'_>, node: NodeId) -> Standing {
    let broker = now.image.broker(node);
    match broker.filter(|broker| broker.registration.is_some()) {
        None => Standing::Unregistered,
        Some(broker) if broker.is_active() => Standing::Active,
        Some(broker) if broker.fenced => Standing::Fenced,
        Some(_) => Standing::Leaving,
    }
}
