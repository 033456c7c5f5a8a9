//! A leader needs a healthy set: `min.insync.replicas` replicas that work with it, and with the controller.
//!
//! If a leader's healthy set is slow or down and another complete replica has a better one, that replica is elected. **If no
//! healthy set is better, nothing changes**, which covers slow disks everywhere and a partition with one replica.
//!
//! The former leader may not know that it was replaced. So it stays in the ISR, where it keeps its successor from committing,
//! until it has applied the election or has no lease any more.
//!
//! A successor in the ELR must first have its log compared, which takes an empty ISR. For the same reason that needs two
//! steps: the partition loses its leader, and once the ISR has applied that, the ISR is emptied.
//!
//! The controller also removes a follower that holds its leader up, once that follower has applied the present leader epoch. This
//! ends a handover in which the former leader cannot fetch from its successor. It removes nobody while the leader is overdue: the
//! leader may be on the far side of a network split, and the follower the only replica that can take over.
//!
//! A new controller passes over a broker from which it has had no heartbeat. That broker may have restarted, and would lose the
//! leadership again as soon as it registers.

use std::collections::BTreeMap;

use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, TopicId};
use highwater_protocol::metadata_record::MetadataRecord;

use super::presence::{self, Contact};
use super::{ActiveController, Event, Situation};
use crate::liveness::health::{Condition, Fitness, HealthView, Outlook, worst_of_best};
use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::mutant::{Mutant, mutate};
use crate::placement::reassignment::{LeaderTarget, partitions_of};
use crate::replication::partition_change::{Election, PartitionChange, Standings};

type Key = (TopicId, PartitionId);

/// What the controller remembers about healthy sets.
#[derive(Debug, Clone, Default)]
pub(super) struct HealthySets {
    /// The brokers that lead a partition for which another replica has a better healthy set, each with the time since when.
    lacking_since_ms: BTreeMap<NodeId, u64>,
    /// For partitions from whose ISR a replica is to be removed: a position in the metadata log at which they had this epoch.
    epochs: BTreeMap<Key, (LeaderEpoch, u64)>,
    /// The leaders that this controller has replaced and that have not left the ISR since. A partition has several if a
    /// successor was soon replaced too.
    former_leaders: BTreeMap<Key, Vec<NodeId>>,
    /// When partitions last lost their leaders to make way for the ELR.
    vacated_ms: Option<u64>,
    /// No partition is between those two steps. A new controller has to look.
    has_no_vacancy: bool,
}

/// The condition of a replica's best healthy set. Less is better, and the fields are compared in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Strength {
    /// Among the complete replicas, which are those of the ISR and the ELR.
    complete: Condition,
    /// Among all replicas.
    all: Condition,
}

/// The state of a partition's healthy set. It is derived anew in each round, so that a new controller continues where the last one
/// has stopped.
#[derive(Debug)]
enum HealthySetState {
    /// No change would help.
    Steady,
    /// The leader lacks a healthy set, and this election leads to a better one.
    Lacking { leader: NodeId, election: Election },
    /// The leader stays, but these in-sync replicas hold it up. A former leader that cannot end its handover is one of them.
    Burdened {
        leader: NodeId,
        burdens: Vec<NodeId>,
    },
    /// The leader has made way for the ELR, and the ISR is still to be emptied.
    Vacated,
}

/// A partition under review.
#[derive(Debug, Clone, Copy)]
struct Subject<'a> {
    key: Key,
    topic: &'a TopicImage,
    partition: &'a PartitionImage,
}

/// One look at the healthy sets of all partitions. What it does not carry over from `before` to `next` is forgotten.
#[derive(Debug)]
struct Review<'a> {
    controller: &'a ActiveController,
    now: Situation<'a>,
    standings: Standings,
    /// Whether a link or a disk of the active brokers is slow or down.
    has_fault: bool,
    before: HealthySets,
    next: HealthySets,
    /// How many leaderships each broker loses.
    replaced: BTreeMap<NodeId, usize>,
}

impl ActiveController {
    /// Takes the health of the cluster as this broker sees it. A controller that should make way itself moves nobody.
    pub fn on_health(&mut self, outlook: &Outlook) {
        self.health = match outlook.fitness {
            Fitness::Fit | Fitness::Doubtful => outlook.view.clone(),
            Fitness::Unfit => HealthView::default(),
        };
    }

    /// Keeps those of the chosen leaders that would have a sound healthy set. The others would soon be replaced again.
    pub(super) fn keep_sound_healthy_sets(
        &self,
        image: &ClusterImage,
        chosen: &mut Vec<LeaderTarget>,
    ) {
        let standings = Standings::of(image);
        let worst = self.health.worst_among(|node| standings.is_active(node));
        if worst == Condition::Sound {
            return;
        }
        chosen.retain(|target| {
            let topic = image.topic_by_id(target.topic_id);
            let partition = image.partition_of(target.topic_id, target.partition);
            topic.zip(partition).is_some_and(|(topic, partition)| {
                let strength = self.strength(&standings, topic, partition, target.to);
                strength.complete == Condition::Sound
            })
        });
    }

    /// How good the healthy set of a replica would be if it led.
    pub(super) fn strength(
        &self,
        standings: &Standings,
        topic: &TopicImage,
        partition: &PartitionImage,
        node: NodeId,
    ) -> Strength {
        let view = &self.health;
        let healthy_set = |members: &mut dyn Iterator<Item = &NodeId>| {
            let members = members.filter(|member| standings.is_up(**member));
            let members =
                members.map(|member| view.partner(node, *member).max(view.link(self.me, *member)));
            worst_of_best(members, topic.isr_min.into()).max(view.partner(self.me, node))
        };
        Strength {
            complete: healthy_set(&mut partition.isr.iter().chain(&partition.elr)),
            all: healthy_set(&mut partition.replicas.iter()),
        }
    }

    /// Replaces the leaders that lack a healthy set, and takes replicas out of ISRs in which they are a burden.
    pub(super) fn follow_healthy_sets(
        &mut self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        let standings = Standings::of(now.image);
        let before = std::mem::take(&mut self.memory.healthy_sets);
        let mut next = HealthySets {
            vacated_ms: before.vacated_ms,
            has_no_vacancy: true,
            ..HealthySets::default()
        };
        let has_fault =
            self.health.worst_among(|node| standings.is_active(node)) >= Condition::Slow;
        if !has_fault && before.has_no_vacancy {
            // A link that is held for a moment may fail again before the handover has ended.
            next.former_leaders = before.former_leaders;
            self.memory.healthy_sets = next;
            return Vec::new();
        }
        let mut review = Review {
            controller: self,
            now: *now,
            standings,
            has_fault,
            before,
            next,
            replaced: BTreeMap::new(),
        };
        let mut records = Vec::new();
        for (topic, index, partition) in partitions_of(now.image) {
            let key = (topic.id, index);
            let after = review.step(Subject {
                key,
                topic,
                partition,
            });
            records.extend(after.map(|after| after.record(topic.id, index)));
        }
        let Review { next, replaced, .. } = review;
        self.memory.healthy_sets = next;
        for (node, partitions) in replaced {
            events.push(Event::LeaderReplaced { node, partitions });
        }
        records
    }
}

/// The step that each state calls for. Each returns the changed partition, or `None` if the step has to wait.
impl Review<'_> {
    fn step(&mut self, subject: Subject<'_>) -> Option<PartitionImage> {
        let Subject { key, partition, .. } = subject;
        let former = self.before.former_leaders.get(&key);
        let mut former = former.cloned().unwrap_or_default();
        former.retain(|node| partition.isr.contains(node) && partition.leader != Some(*node));
        let state = self.state(subject, &former);
        if !former.is_empty() {
            self.next.former_leaders.insert(key, former);
        }
        match state {
            HealthySetState::Steady => None,
            HealthySetState::Lacking { leader, election } => {
                self.replace(subject, leader, election)
            }
            HealthySetState::Burdened { leader, burdens } => self.relieve(subject, leader, burdens),
            HealthySetState::Vacated => self.empty_isr(subject),
        }
    }

    fn replace(
        &mut self,
        subject: Subject<'_>,
        leader: NodeId,
        election: Election,
    ) -> Option<PartitionImage> {
        let now_ms = self.now.now_ms;
        let since_ms = self.before.lacking_since_ms.get(&leader).copied();
        let since_ms = since_ms.unwrap_or(now_ms);
        self.next.lacking_since_ms.insert(leader, since_ms);
        let elr = &subject.partition.elr;
        let has_successor = match election {
            Election::Node(node) => !self.may_have_restarted(node),
            _ => elr.iter().any(|node| !self.may_be_split_off(*node)),
        };
        if !has_successor
            || self.has_just_returned(leader)
            || now_ms.saturating_sub(since_ms) < self.settle_ms(subject, leader, election)
        {
            return None;
        }
        if election == Election::Nobody {
            self.next.vacated_ms = Some(now_ms);
            self.next.has_no_vacancy = false;
        }
        // A move that is about to end chooses its own leader.
        let after = self.change(subject).election(election).build();
        let after = after.filter(|after| after.leader != Some(leader))?;
        *self.replaced.entry(leader).or_default() += 1;
        let former = self.next.former_leaders.entry(subject.key).or_default();
        former.push(leader);
        Some(after)
    }

    fn relieve(
        &mut self,
        subject: Subject<'_>,
        leader: NodeId,
        mut burdens: Vec<NodeId>,
    ) -> Option<PartitionImage> {
        let position = self.note_epoch(subject);
        // The follower that complains first may be the only replica that can take over.
        if self.may_be_split_off(leader) {
            return None;
        }
        burdens.retain(|node| !self.has_just_returned(*node) && self.has_applied(*node, position));
        if burdens.is_empty() {
            return None;
        }
        self.shrink_isr(subject, &burdens)
    }

    fn empty_isr(&mut self, subject: Subject<'_>) -> Option<PartitionImage> {
        self.next.has_no_vacancy = false;
        let position = self.note_epoch(subject);
        let isr = &subject.partition.isr;
        // Without a leader, a replica that stayed in the ISR would be elected.
        if !isr.iter().all(|node| self.has_applied(*node, position)) {
            return None;
        }
        self.shrink_isr(subject, isr)
    }

    fn shrink_isr(&mut self, subject: Subject<'_>, leaving: &[NodeId]) -> Option<PartitionImage> {
        let stays = |node: &NodeId| !leaving.contains(node);
        if let Some(former) = self.next.former_leaders.get_mut(&subject.key) {
            former.retain(stays);
        }
        let staying = subject.partition.isr.iter().copied().filter(stays);
        self.change(subject).isr(staying).build()
    }

    /// Returns a position in the metadata log at which the partition had its present leader epoch. The first such position is
    /// kept, so that a broker which is always a little behind a busy log reaches it.
    fn note_epoch(&mut self, subject: Subject<'_>) -> u64 {
        let epoch = subject.partition.leader_epoch;
        let position = match self.before.epochs.get(&subject.key) {
            Some((known, position)) if *known == epoch => *position,
            _ => self.now.index,
        };
        self.next.epochs.insert(subject.key, (epoch, position));
        position
    }

    fn change<'a>(&'a self, subject: Subject<'a>) -> PartitionChange<'a> {
        PartitionChange::new(subject.partition, subject.topic.isr_min, &self.standings)
    }
}

/// What a step waits for.
impl Review<'_> {
    fn has_applied(&self, node: NodeId, position: u64) -> bool {
        let registry = self.controller.registry();
        mutate!(registry.has_applied(node, position), ReplacedLeaderDroppedAtOnce => true)
    }

    fn may_have_restarted(&self, node: NodeId) -> bool {
        let contact = presence::of(self.controller, &self.now, node).contact;
        contact == Contact::Unheard
    }

    /// Whether a broker may be on the far side of a network split, which looks sound until the check results on it arrive.
    fn may_be_split_off(&self, node: NodeId) -> bool {
        let contact = presence::of(self.controller, &self.now, node).contact;
        node != self.controller.me && contact != Contact::Recent
    }

    /// Whether the check results on a broker may still be those on its absence.
    fn has_just_returned(&self, node: NodeId) -> bool {
        let registry = self.controller.registry();
        let back_for_ms = registry.back_for_ms(node, self.now.now_ms);
        let grace_ms = self.controller.timers().return_grace_ms();
        back_for_ms.is_some_and(|ms| ms < grace_ms)
    }

    /// For how long a leader must have lacked its healthy set before this election.
    fn settle_ms(&self, subject: Subject<'_>, leader: NodeId, election: Election) -> u64 {
        let (me, view) = (self.controller.me, &self.controller.health);
        let replicas = subject.partition.replicas.iter().copied();
        let partners = replicas.filter(|node| *node != me).chain([me]);
        let is_cut = |node: &NodeId| {
            self.standings.is_active(*node) && view.link(leader, *node) == Condition::Down
        };
        let is_plainly_ill =
            view.disk(leader) == Condition::Down || partners.filter(is_cut).count() >= 2;
        match election {
            // Further check results cannot put the blame on another broker.
            _ if is_plainly_ill => 0,
            Election::Node(node) if self.strength(subject, node).all != Condition::Sound => {
                self.controller.timers().settle_in_doubt_ms()
            }
            _ => self.controller.timers().settle_ms(),
        }
    }
}

/// Which state a partition is in.
impl Review<'_> {
    /// `former` has the leaders that were replaced and are still in the ISR.
    fn state(&self, subject: Subject<'_>, former: &[NodeId]) -> HealthySetState {
        let Some(leader) = subject.partition.leader else {
            let isr = &subject.partition.isr;
            let could_elect = isr.iter().any(|node| self.standings.is_active(*node));
            return if could_elect {
                HealthySetState::Vacated
            } else {
                HealthySetState::Steady
            };
        };
        if self.has_fault
            && let Some(election) = self.better_leader(subject, leader)
        {
            return HealthySetState::Lacking { leader, election };
        }
        let burdens = self.burdens(subject, leader, former);
        if mutate!(burdens.is_empty(), TroubledFollowerStays => true) {
            HealthySetState::Steady
        } else {
            HealthySetState::Burdened { leader, burdens }
        }
    }

    fn strength(&self, subject: Subject<'_>, node: NodeId) -> Strength {
        self.controller
            .strength(&self.standings, subject.topic, subject.partition, node)
    }

    /// The election that leads to a better healthy set, if the leader needs one.
    fn better_leader(&self, subject: Subject<'_>, leader: NodeId) -> Option<Election> {
        let partition = subject.partition;
        let strength = |node: NodeId| self.strength(subject, node);
        let present = strength(leader);
        if mutate!(present.complete < Condition::Slow, LeaderWithoutHealthySetStays => true) {
            return None;
        }
        let is_active = |node: &&NodeId| self.standings.is_active(**node);
        // A successor that the former leader can fetch from need not wait for it.
        let rank = |node: &&NodeId| {
            (
                strength(**node) >= present,
                self.may_have_restarted(**node),
                strength(**node),
                partition.removing.contains(node),
                self.controller.health.link(leader, **node),
            )
        };
        let best = *partition.isr.iter().filter(is_active).min_by_key(rank)?;
        if strength(best) < present {
            return Some(Election::Node(best));
        }
        let mut eligible = partition.elr.iter().filter(is_active);
        (self.may_vacate() && eligible.any(|node| strength(*node).complete < present.complete))
            .then_some(Election::Nobody)
    }

    fn may_vacate(&self) -> bool {
        let pause_ms = self.controller.timers().vacancy_pause_ms();
        let is_long_ago = |at_ms: u64| self.now.now_ms.saturating_sub(at_ms) >= pause_ms;
        self.before.vacated_ms.is_none_or(is_long_ago)
    }

    /// The in-sync replicas that should leave. A leader drops them itself, unless they may have led before it.
    ///
    /// `former` has the leaders that were replaced. If the controller's link with one of them is down, its check results do not
    /// arrive here, and it may be unable to fetch from its successor. So it leaves once, provided that the successor has a healthy set
    /// without it.
    fn burdens(&self, subject: Subject<'_>, leader: NodeId, former: &[NodeId]) -> Vec<NodeId> {
        let (me, view) = (self.controller.me, &self.controller.health);
        let isr = &subject.partition.isr;
        // A leader that knows nothing of the check results would take them back at once.
        if view.partner(me, leader) >= Condition::Slow {
            return Vec::new();
        }
        let healthy_set_without = |left_out: &[NodeId]| {
            let members = isr.iter().filter(|node| !left_out.contains(node));
            let conditions = members.map(|node| view.partner(leader, *node));
            worst_of_best(conditions, subject.topic.isr_min.into())
        };
        let tolerated = healthy_set_without(&[]).max(Condition::Held);
        let mut unseen = former.to_vec();
        unseen.retain(|node| view.link(me, *node) == Condition::Down);
        let are_needed = healthy_set_without(&unseen) >= Condition::Slow;
        if are_needed {
            unseen.clear();
        }
        let is_burden =
            |node: &&NodeId| view.partner(leader, **node) > tolerated || unseen.contains(node);
        isr.iter().filter(is_burden).copied().collect()
    }
}
