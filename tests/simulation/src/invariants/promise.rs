//! The promise about brokers that are half alive, while their faults last. The *core* is the brokers that no fault is about.
//! A new fault starts all times again. If the core is not in sync at that moment, they start when it is.
//!
//! - R34: every partition acknowledges a write in every 10 s.
//! - R35: after 10 s, a broker names the right leaders or none.
//! - R36: after 10 s, a check reports every fault that stays. Without a fault, no check reports one.
//! - R37: leaders change a few times for each fault, and never without one. A follower whose link keeps failing stays out
//!   of the ISR.

use std::collections::BTreeMap;

use highwater_cluster::liveness::health::{Condition, HealthView};
use highwater_cluster::metadata::image::{BrokerImage, PartitionImage};
use highwater_replica::key::Key;

use super::Oracle;
use crate::ailments::{Ailment, HUNG_MS, Harm, Spell};
use crate::cluster::{Cluster, partitions};
use crate::message::Name;
use crate::node::{Wish, node_id, number_of};
use crate::plan::{LivenessPlan, Trial};

/// The time after a fault from which R35 and R36 hold, in ms.
const NOTICE_MS: u64 = 10_000;
/// Leaders may also change later, and a broker guides clients while its lease lasts. This is a session and a little more, in ms.
const OUTDATED_MS: u64 = 7000;
/// The changes of a partition's leader that are allowed for each fault, and once more for the balancing of leaders.
const CHANGES_PER_FAULT: usize = 3;
/// How often the follower of [`Trial::FlappingFollower`] may return, before its hold outlasts the pauses of the fault.
const RETURNS_MAX: usize = 2;

/// A violated rule, and what was observed.
type Breach = (&'static str, String);

/// See the module. All times are in ms.
#[derive(Debug)]
pub(crate) struct Promise {
    plan: LivenessPlan,
    spells: Vec<Spell>,
    /// The number of faults so far, and the time of the last one.
    faults: usize,
    fault_at: u64,
    /// When the core was first in sync after that fault.
    holds_since: Option<u64>,
    /// The brokers that name a wrong leader, each with the time since when.
    misleading: BTreeMap<usize, u64>,
    histories: BTreeMap<Key, History>,
}

/// What has happened to a partition during the trial.
#[derive(Debug)]
struct History {
    last: PartitionImage,
    leaders: Vec<usize>,
    returns: usize,
}

impl Promise {
    pub(crate) const fn new(plan: LivenessPlan, spells: Vec<Spell>, now: u64) -> Self {
        Self {
            plan,
            spells,
            faults: 0,
            fault_at: now,
            holds_since: None,
            misleading: BTreeMap::new(),
            histories: BTreeMap::new(),
        }
    }

    /// A fault begins, or returns.
    pub(crate) const fn on_fault(&mut self, now: u64) {
        self.faults += 1;
        self.fault_at = now;
        self.holds_since = None;
    }

    /// Checks all rules. It is called at every look.
    pub(crate) fn check(&mut self, cluster: &mut Cluster) {
        if let Err((rule, what)) = self.find_breach(cluster) {
            let (now, fault_at) = (cluster.now, self.fault_at);
            let controller = cluster.quorum.leader.map(|leader| leader.node);
            let state = cluster.describe();
            let what = format!(
                "at {now}, {what}; {:?} with the last new fault at {fault_at}, the ailments {:?} and the controller {controller:?}; {state}",
                self.plan.trial, cluster.ailments.present
            );
            cluster.oracle.broken(rule, what);
        }
    }

    fn find_breach(&mut self, cluster: &mut Cluster) -> Result<(), Breach> {
        if self.holds_since.is_none() && self.is_core_in_sync(cluster) {
            self.holds_since = Some(cluster.now);
        }
        self.check_changes(cluster)?;
        if self.plan.trial.is_harmless() {
            check_no_trouble(cluster)?;
        }
        let Some(since) = self.holds_since else {
            return Ok(());
        };
        cluster.oracle.reached.promised_ms += cluster.plan.pace().look_ms;
        self.check_writes(cluster, since)?;
        self.check_guidance(cluster, since)?;
        // Without a time to recover, a broker may not have measured its links and its disk before they became slow.
        let has_measured = self.plan.trial != Trial::CoreAtOnce;
        if has_measured && !self.plan.trial.is_harmless() && cluster.now >= since + NOTICE_MS {
            self.check_conditions(cluster)?;
        }
        Ok(())
    }

    fn is_core_in_sync(&self, cluster: &Cluster) -> bool {
        let image = cluster.quorum.image();
        let all = partitions(image);
        let is_in_core = |node: &usize| self.spells.iter().all(|spell| spell.node != *node);
        (0..cluster.nodes.len()).filter(is_in_core).all(|node| {
            let id = node_id(node);
            // The usual faults may have told it to stop, which the metadata does not show yet.
            let process = cluster.nodes[node].process.as_ref();
            process.is_some_and(|process| process.liveness.wish == Wish::Serve)
                && image.broker(id).is_some_and(BrokerImage::is_active)
                && cluster.nodes[node].broker_epoch() == Oracle::registration(image, id)
                && all.iter().all(|(_, _, one)| one.isr.contains(&id))
        })
    }

    fn check_writes(&self, cluster: &Cluster, since: u64) -> Result<(), Breach> {
        for (key, ..) in partitions(cluster.quorum.image()) {
            let last = cluster.oracle.acknowledged_at.get(&key).copied();
            let waited_ms = cluster.now - last.unwrap_or(0).max(since);
            if waited_ms > self.plan.within_ms {
                let what = format!(
                    "{} has acknowledged no write for {waited_ms} ms (the last at {last:?}), with the core in sync at {since}",
                    Name(key)
                );
                return Err(("R34", what));
            }
        }
        Ok(())
    }

    fn check_guidance(&mut self, cluster: &mut Cluster, since: u64) -> Result<(), Breach> {
        let (image, now) = (cluster.image(), cluster.now);
        for node in 0..cluster.nodes.len() {
            let is_ready = cluster.health(node).is_some_and(|one| one.was_answered);
            let guides = is_ready && cluster.stance(node).guides_clients;
            let known = cluster.nodes[node].process.as_ref().filter(|_| guides);
            let wrong = known.and_then(|process| {
                partitions(&image).into_iter().find_map(|(key, _, right)| {
                    let named = Cluster::leader_in(&process.image, key)?;
                    (right.leader != Some(node_id(named))).then_some((key, named))
                })
            });
            let Some((key, named)) = wrong else {
                self.misleading.remove(&node);
                continue;
            };
            let began = *self.misleading.entry(node).or_insert(now);
            if now >= (began + OUTDATED_MS).max(since + NOTICE_MS) {
                let what = format!(
                    "broker {node} has named wrong leaders since {began}, such as {named} for {}",
                    Name(key)
                );
                return Err(("R35", what));
            }
        }
        Ok(())
    }

    /// A single fault must be named exactly. Of several, one may hide another, and any check result about the broker will do.
    fn check_conditions(&self, cluster: &Cluster) -> Result<(), Breach> {
        let is_single = self.spells.len() == 1;
        let staying = self.spells.iter().filter(|spell| spell.rhythm.is_none());
        for spell in staying {
            for ailment in &spell.ailments {
                let is_due = match *ailment {
                    // Whether lost packets make a link slow is a matter of luck.
                    Ailment::Link(_, _, Harm::Loss) => false,
                    Ailment::Link(_, _, Harm::Slow(_)) => is_single,
                    Ailment::Link(..) => true,
                    Ailment::Disk(_, sync_ms) => is_single || sync_ms == HUNG_MS,
                };
                let is_named = views(cluster).any(|(_, view)| match is_single {
                    true => condition_for(view, *ailment) >= Condition::Slow,
                    false => accuses(view, spell.node),
                });
                if is_due && !is_named && cluster.ailments.present.contains(ailment) {
                    return Err(("R36", format!("no broker has detected {ailment:?}")));
                }
            }
        }
        Ok(())
    }

    fn check_changes(&mut self, cluster: &Cluster) -> Result<(), Breach> {
        for (key, _, now) in partitions(cluster.quorum.image()) {
            let history = self.histories.entry(key).or_insert_with(|| History {
                last: now.clone(),
                leaders: Vec::new(),
                returns: 0,
            });
            let was = std::mem::replace(&mut history.last, now.clone());
            let leader = now.leader.map(number_of);
            if leader != history.leaders.last().copied() {
                history.leaders.extend(leader);
            }
            history.returns += now.isr.iter().filter(|id| !was.isr.contains(id)).count();
            let (name, trial, faults) = (Name(key), self.plan.trial, self.faults);
            let what = if trial.is_harmless() && was.leader_epoch != now.leader_epoch {
                format!("{name} changes its leader without a fault, from {was:?} to {now:?}")
            } else if history.leaders.len() > 1 + CHANGES_PER_FAULT * (faults + 1) {
                let leaders = &history.leaders;
                format!("{name} has had the leaders {leaders:?} after {faults} faults")
            } else if trial == Trial::FlappingFollower && history.returns > RETURNS_MAX {
                let returns = history.returns;
                format!("a follower has returned to the ISR of {name} {returns} times")
            } else {
                continue;
            };
            return Err(("R37", what));
        }
        Ok(())
    }
}

fn check_no_trouble(cluster: &Cluster) -> Result<(), Breach> {
    match views(cluster).find(|(_, view)| view.troubled_nodes().next().is_some()) {
        Some((node, _)) => Err((
            "R36",
            format!("broker {node} reports trouble without a fault"),
        )),
        None => Ok(()),
    }
}

/// The view of every broker that is up.
fn views(cluster: &Cluster) -> impl Iterator<Item = (usize, &HealthView)> {
    let nodes = 0..cluster.nodes.len();
    nodes.filter_map(move |node| Some((node, &cluster.health(node)?.outlook.view)))
}

fn condition_for(view: &HealthView, ailment: Ailment) -> Condition {
    match ailment {
        Ailment::Disk(node, _) => view.disk(node_id(node)),
        Ailment::Link(from, to, Harm::NoCalls) => view.calls(node_id(from), node_id(to)),
        Ailment::Link(one, other, _) => view.link(node_id(one), node_id(other)),
    }
}

/// Whether the disk or a link of a broker is slow or down in this view.
fn accuses(view: &HealthView, node: usize) -> bool {
    let mut others = view.troubled_nodes();
    others.any(|other| view.partner(other, node_id(node)) >= Condition::Slow)
}
