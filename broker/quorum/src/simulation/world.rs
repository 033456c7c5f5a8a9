//! All nodes and their network, advanced in steps, with a caller at each node that believes that it leads.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use openraft::ServerState;

use super::checker::{Checker, Report};
use super::network::Network;
use super::node::{Node, Process};
use super::{Stop, TIMEOUT};
use crate::tests::topic;
use crate::types::{LogId, Vote};

/// Also the least time that a message takes.
const STEP: Duration = Duration::from_millis(20);

pub(super) struct World {
    pub(super) now: Duration,
    pub(super) random: Rng,
    pub(super) nodes: BTreeMap<u32, Node>,
    pub(super) network: Network,
    pub(super) checker: Checker,
    pub(super) events: Vec<String>,
    /// The node whose disk has lost entries.
    pub(super) wrong: Option<u32>,
    /// While that node has not applied a later entry than this, it may lack one that it has acknowledged.
    lost_up_to: Option<u64>,
    /// That node has finished its wait without catching up.
    is_beyond_promise: bool,
    /// When the last change was acknowledged, and by which node.
    pub(super) acknowledged: (Duration, u32),
    /// The leader with its term, and since when.
    leader_since: (Option<(u32, u64)>, Duration),
    topics: u32,
    seen: BTreeMap<u32, Seen>,
}

/// The state of a node after the last step.
#[derive(Clone, Copy, PartialEq)]
struct Seen {
    role: ServerState,
    vote: Vote,
    last: Option<LogId>,
    applied: Option<LogId>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            now: Duration::ZERO,
            random: Rng::with_seed(seed),
            nodes: BTreeMap::new(),
            network: Network::default(),
            checker: Checker::default(),
            events: Vec::new(),
            wrong: None,
            is_beyond_promise: false,
            acknowledged: (Duration::ZERO, 0),
            lost_up_to: None,
            leader_since: (None, Duration::ZERO),
            topics: 0,
            seen: BTreeMap::new(),
        }
    }

    pub(super) fn note(&mut self, event: impl Display) {
        self.events
            .push(format!("{:6} {event}", self.now.as_millis()));
    }

    pub(super) fn node(&mut self, id: u32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub(super) fn ids(&self) -> Vec<u32> {
        self.nodes.keys().copied().collect()
    }

    pub(super) fn processes(&self) -> impl Iterator<Item = (u32, &Process)> {
        let nodes = self.nodes.iter();
        nodes.filter_map(|(id, node)| Some((*id, node.process.as_ref()?)))
    }

    /// The node that may decide in the latest term.
    pub(super) fn leader(&self) -> Option<(u32, &Process)> {
        let term = |(_, process): &(u32, &Process)| process.quorum.deciding_term();
        self.processes()
            .filter(|one| term(one).is_some())
            .max_by_key(term)
    }

    pub(super) fn pass(&mut self, time: Duration) -> Result<(), Stop> {
        let end = self.now + time;
        while self.now < end {
            self.step()?;
        }
        Ok(())
    }

    pub(super) fn until(
        &mut self,
        what: &str,
        limit: Duration,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), Stop> {
        let deadline = self.now + limit;
        while !holds(self) {
            if self.now >= deadline {
                return Err(Stop::Violation(format!(
                    "it takes more than {limit:?} until {what}"
                )));
            }
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Stop> {
        for packet in self.network.arrivals(self.now) {
            let connection = self.nodes[&packet.from].starts;
            self.nodes[&packet.to].receive(packet, connection);
        }
        if self.random.u8(..16) == 0 {
            self.call_leaders();
        }
        self.now += STEP;
        for node in self.nodes.values_mut() {
            if let Some(process) = &mut node.process {
                process.advance(STEP);
            }
            let mut sent = std::mem::take(&mut *node.machine.sent.lock());
            // Tasks that wake at the same instant may run in any order.
            sent.sort_by_key(|packet| (packet.to, packet.api.code()));
            for packet in sent {
                self.network.send(packet, self.now, &mut self.random);
            }
        }
        self.review_loss();
        let leader = self
            .leader()
            .and_then(|(id, process)| Some((id, process.quorum.deciding_term()?)));
        if leader.is_none() || self.leader_since.0 != leader {
            self.leader_since = (leader, self.now);
        }
        self.ids().into_iter().try_for_each(|id| self.check(id))
    }

    /// For how long the same node has been deciding without a break.
    pub(super) fn steady_for(&self) -> Duration {
        self.now - self.leader_since.1
    }

    /// The wrong disk has lost entries. A node that rejoins is no such case, because its floor has no time limit.
    pub(super) fn note_loss(&mut self) {
        let ends = self.seen.values().filter_map(|seen| Some(seen.last?.index));
        self.lost_up_to = self.lost_up_to.max(ends.max());
    }

    fn review_loss(&mut self) {
        let wrong = self.wrong.and_then(|id| self.nodes[&id].process.as_ref());
        let Some((wrong, lost_up_to)) = wrong.zip(self.lost_up_to) else {
            return;
        };
        if wrong.quorum.applied().index > lost_up_to {
            (self.lost_up_to, self.is_beyond_promise) = (None, false);
        } else {
            self.is_beyond_promise |= wrong.has_kept_its_promise();
        }
    }

    /// Proposes a change or asks for a confirmation. A deposed leader that has not noticed it is called, too.
    fn call_leaders(&mut self) {
        for node in self.nodes.values() {
            let Some(process) = &node.process else {
                continue;
            };
            let Some(term) = process.quorum.deciding_term() else {
                continue;
            };
            let (quorum, machine) = (Arc::clone(&process.quorum), Arc::clone(&node.machine));
            self.topics += 1;
            let (number, committed) = (self.topics, self.checker.committed());
            let (proposes, time_limit) = (self.random.u8(..4) > 0, TIMEOUT * self.random.u32(..2));
            process.runtime.spawn(async move {
                let report = if proposes {
                    let proposed = quorum.propose(term, &[topic(number)]).await;
                    proposed.map(|index| Report::Acknowledged {
                        topic: number,
                        index,
                    })
                } else {
                    let confirmed = quorum.confirm_leadership(time_limit).await;
                    let applied = quorum.applied().index;
                    confirmed.map(|()| Report::Confirmed { committed, applied })
                };
                machine.reports.lock().extend(report);
            });
        }
    }

    fn check(&mut self, id: u32) -> Result<(), Stop> {
        let violation = |what: String| Stop::Violation(format!("node {id} {what}"));
        let is_excused = self.is_beyond_promise;
        let loss = |what| {
            if is_excused {
                Stop::BeyondPromise
            } else {
                violation(what)
            }
        };
        let node = &self.nodes[&id];
        for report in std::mem::take(&mut *node.machine.reports.lock()) {
            self.checker.on_report(&report).map_err(violation)?;
            if matches!(report, Report::Acknowledged { .. }) {
                self.acknowledged = (self.now, id);
            }
        }
        let Some(Process {
            quorum, runtime, ..
        }) = &node.process
        else {
            return Ok(());
        };
        if let Some(failure) = &*quorum.failure.borrow() {
            return Err(violation(format!("has failed: {failure}")));
        }
        if runtime.look(|| quorum.divergence()).is_some() {
            return Err(loss(
                "reports that the leader contradicts a committed entry".to_owned(),
            ));
        }
        let seen = quorum.metrics(|metrics| Seen {
            role: metrics.state,
            vote: metrics.vote,
            last: quorum.log.last_id(),
            applied: metrics.last_applied,
        });
        if self.seen.insert(id, seen) == Some(seen) {
            return Ok(());
        }
        let Seen { role, vote, .. } = seen;
        let shown = |id: Option<LogId>| id.map_or("none".to_owned(), |id| id.to_string());
        let (last, applied) = (shown(seen.last), shown(seen.applied));
        self.note(format_args!(
            "    node {id}: {role:?}, vote {vote}, last {last}, applied {applied}"
        ));
        seen.applied
            .map_or(Ok(()), |applied| self.checker.on_applied(applied))
            .map_err(loss)
    }
}
