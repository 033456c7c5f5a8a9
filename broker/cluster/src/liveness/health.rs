//! Brokers that are half alive: which links and disks work, and what follows for this broker.
//!
//! ```text
//! Monitor: probes every link and the disk -> HealthView: the check results of all brokers -> Outlook
//!   Outlook::followers  a leader drops followers that it cannot work with      (replication/leader/healthy_set.rs)
//!   Outlook::view       the controller replaces a leader without a healthy set (controller/active/healthy_sets.rs)
//!   Outlook::fitness    a controller without a majority stands aside           (the quorum)
//!   Presence            a broker that is behind or cut off falls silent, and is fenced as a dead one is
//! ```
//!
//! All of this is suspicion, and may be wrong. It only chooses among steps that are safe at any time: epochs, leases and
//! handovers do not depend on it.
//!
//! Nothing about health is stored, so these rules need no `metadata.version`.
//!
//! # Conditions
//!
//! Sessions and peer leases do not find a broker that sends heartbeats while its disk hangs, or while others cannot call it. So twice
//! a second by default, each broker syncs one byte and calls every other broker. A link has the worse condition of its two
//! directions.
//!
//! - *Down*: there was no response for the probe timeout, which is a third of `cluster.session.timeout` and at least 2 s.
//! - *Slow*: for three rounds, the usual latency has been above 100 ms, ten times the part's own best, and ten times that of
//!   comparable parts. A disk that takes more than 250 ms, or a link that takes more than 500 ms, need not have been faster before.
//! - *Held*: the part works again, but is not trusted for 5 s. Each relapse doubles that, up to 40 s.
//! - *Sound*: none of these.
//!
//! A broker that is behind the metadata or cut off stops directing clients, and soon falls silent (`presence`).
//!
//! # Limits
//!
//! These cases are exceptions to the promise that writes resume within 10 s:
//!
//! - A leader that gets no metadata must be fenced before its successor can commit. Where the grantors cannot give it up
//!   (`liveness::peer_lease`), that takes a whole session, and the failover can take a little more than 10 s.
//! - If both healthy replicas have left the ISR, and the one with the longer log has missed a deletion of records, electing it
//!   would bring those back. Writes then wait until its own retention has run, or after a trim until the fault ends.
//! - A part that stays below the thresholds goes on slowing its partitions. So does the only link of a cluster of two.
//! - A starved broker whose stalls last 225 ms or less can stay below them. That includes the usual period of a CPU quota.
//! - A link that loses a tenth of its packets usually stays below them. With a fifth, detection can take half a minute. If the
//!   links are the controller's, it may replace a healthy leader before it finds itself at fault.
//! - A disk that hangs in a write can hold up the threads that answer probes, so the links to its broker are blamed too.
//! - A disk that is far busier than the others can count as slow.
//! - A fault that shows only under the load of a leader returns each time that the broker is trusted again.

mod gauge;
mod lateness;
mod monitor;
mod presence;
#[cfg(test)]
mod tests;
mod throughput;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::NodeId;
pub use highwater_protocol::messages::PartCondition as Condition;

pub use self::lateness::Lateness;
pub use self::monitor::{Monitor, PADDING_BYTES_MAX, Round};
pub use self::presence::{Facts, Presence, Stance};
pub use self::throughput::Completed;
pub use self::view::HealthView;
pub(crate) use self::view::worst_of_best;
pub use crate::liveness::timers::ROUNDS_PER_PROBE_TIMEOUT;
use crate::mutant::{Mutant, mutate};

/// Whether a broker is a good choice as the controller.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Fitness {
    /// No voter works better with a majority of the voters.
    #[default]
    Fit,
    /// Another voter is better, because a link or a disk that this broker needs has only just recovered.
    Doubtful,
    /// This broker cannot work with a majority of the voters, and another voter can do so better.
    Unfit,
}

/// How well a leader can work with its followers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FollowerConditions {
    /// For each broker that is not sound: the worse of its disk and of the leader's link with it.
    pub troubled: BTreeMap<NodeId, Condition>,
    /// False if the fault may well be the leader's own. It then drops nobody, so that every follower can succeed it.
    pub may_drop: bool,
}

/// What the health of the cluster means for one broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outlook {
    /// The check results of all brokers, as far as they have reached this one.
    pub view: HealthView,
    /// Whether it should be the controller.
    pub fitness: Fitness,
    /// Whether it is unfit, or its disk or its link with the controller is slow or down.
    pub is_ill: bool,
    /// Whether it cannot call a controller that works with the others. If it hears from none, any voter may be that one.
    pub is_shut_out: bool,
    /// For the partitions that it leads.
    pub followers: FollowerConditions,
}

impl Outlook {
    /// The outlook of the broker `me`. `controller` is the leader of the quorum, if `me` hears from one.
    #[must_use]
    pub fn of(
        view: HealthView,
        me: NodeId,
        controller: Option<NodeId>,
        voters: &BTreeSet<NodeId>,
    ) -> Self {
        let fitness = fitness(&view, me, voters);
        let is_ill = fitness == Fitness::Unfit
            || controller.is_none_or(|controller| view.partner(controller, me) >= Condition::Slow);
        let cannot_call = |node: NodeId| view.calls(me, node) == Condition::Down;
        let is_shut_out = match controller {
            Some(node) => cannot_call(node) && self::fitness(&view, node, voters) != Fitness::Unfit,
            None => voters.iter().any(|node| {
                cannot_call(*node) && with_majority(&view, *node, voters) < Condition::Slow
            }),
        };
        let others = view.troubled_nodes().filter(|node| *node != me);
        let conditions = others.map(|node| (node, view.partner(me, node)));
        let troubled = conditions.filter(|(_, condition)| *condition != Condition::Sound);
        let followers = FollowerConditions {
            troubled: troubled.collect(),
            may_drop: !is_ill,
        };
        Self {
            view,
            fitness,
            is_ill,
            is_shut_out,
            followers,
        }
    }
}

/// How well a broker can work with a majority of the voters.
fn with_majority(view: &HealthView, node: NodeId, voters: &BTreeSet<NodeId>) -> Condition {
    let partners = voters.iter().map(|voter| view.partner(node, *voter));
    worst_of_best(partners, voters.len() / 2 + 1).max(view.disk(node))
}

fn fitness(view: &HealthView, me: NodeId, voters: &BTreeSet<NodeId>) -> Fitness {
    let own = with_majority(view, me, voters);
    let is_outdone = voters
        .iter()
        .any(|voter| with_majority(view, *voter, voters) < own);
    if mutate!(!is_outdone, UnfitControllerStays => true) {
        Fitness::Fit
    } else if own == Condition::Held {
        Fitness::Doubtful
    } else {
        Fitness::Unfit
    }
}
