//! A leader needs a team: `min.insync.replicas` replicas that work with it, and with the controller.
//!
//! If a leader's team is slow or down and another complete replica has a better one, that replica is elected. **If no team is
//! better, nothing changes**, which covers slow disks everywhere and a partition with one replica.
//!
//! The former leader may not know that it was replaced. So it stays in the ISR, where it keeps its successor from committing,
//! until it has applied the election or has no lease any more.
//!
//! A successor in the ELR must first have its log compared, which takes an empty ISR. For the same reason that needs two
//! steps: the partition loses its leader, and once the ISR has applied that, the ISR is emptied.

use std::collections::BTreeMap;

use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, TopicId};
use highwater_protocol::metadata_record::ExtendedMetadataRecord as MetadataRecord;

use super::presence::Contact;
use super::{ActiveController, Event, Situation};
use crate::cluster_image::{ClusterImage, PartitionImage, TopicImage};
use crate::health::mutant::{Mutant as HealthMutant, is_on};
use crate::health::{Condition, Fitness, HealthView, Outlook, measures_health, worst_of_best};
use crate::mutant::{self, Mutant};
use crate::partition_change::{Election, PartitionChange, Standings};
use crate::reassignment::{LeaderTarget, partitions_of};

type Key = (TopicId, PartitionId);

/// What the controller remembers about teams.
#[derive(Debug, Clone, Default)]
pub(super) struct Teams {
    /// The brokers that lead a partition for which another replica has a better team, each with the time since when.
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

/// The condition of a replica's best team among the complete replicas, and among all. Less is better.
pub(super) type Strength = (Condition, Condition);

impl ActiveController {
    /// Takes the health of the cluster as this broker sees it. A controller that should make way itself moves nobody.
    pub fn on_health(&mut self, outlook: &Outlook) {
        self.health = match outlook.fitness {
            Fitness::Fit | Fitness::Doubtful => outlook.view.clone(),
            Fitness::Unfit => HealthView::default(),
        };
    }

    /// Keeps those of the chosen leaders that would have a sound team. The others would soon be replaced again.
    pub(super) fn keep_sound_teams(&self, image: &ClusterImage, chosen: &mut Vec<LeaderTarget>) {
        let standings = Standings::of(image);
        if self.health.worst_among(|node| standings.is_active(node)) == Condition::Sound
            || is_on(HealthMutant::BalancerIgnoresTeams)
        {
            return;
        }
        chosen.retain(|target| {
            let topic = image.topic_by_id(target.topic_id);
            let partition = image.partition_of(target.topic_id, target.partition);
            topic.zip(partition).is_some_and(|(topic, partition)| {
                self.strength(&standings, topic, partition, target.to).0 == Condition::Sound
            })
        });
    }

    /// How good the team of a replica would be if it led.
    pub(super) fn strength(
        &self,
        standings: &Standings,
        topic: &TopicImage,
        partition: &PartitionImage,
        node: NodeId,
    ) -> Strength {
        let view = &self.health;
        let team = |members: &mut dyn Iterator<Item = &NodeId>| {
            let members = members.filter(|member| standings.is_up(**member));
            let members =
                members.map(|member| view.partner(node, *member).max(view.link(self.me, *member)));
            worst_of_best(members, topic.isr_min.into()).max(view.partner(self.me, node))
        };
        (
            team(&mut partition.isr.iter().chain(&partition.elr)),
            team(&mut partition.replicas.iter()),
        )
    }

    /// Replaces the leaders that lack a team, and takes replicas out of ISRs in which they are a burden.
    pub(super) fn follow_teams(
        &mut self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        let standings = Standings::of(now.image);
        let before = std::mem::take(&mut self.memory.teams);
        let mut teams = Teams {
            vacated_ms: before.vacated_ms,
            has_no_vacancy: true,
            ..Teams::default()
        };
        let has_fault =
            self.health.worst_among(|node| standings.is_active(node)) >= Condition::Slow;
        if !has_fault && before.has_no_vacancy {
            // A link that is held for a moment may fail again before the handover has ended.
            teams.former_leaders = before.former_leaders;
            self.memory.teams = teams;
            return Vec::new();
        }
        let has_lasted = |since_ms: u64, ms: u64| now.now_ms.saturating_sub(since_ms) >= ms;
        let may_vacate = standings.compares_logs()
            && !is_on(HealthMutant::NoWayForEligibleReplicas)
            && before
                .vacated_ms
                .is_none_or(|ms| has_lasted(ms, self.timers().vacancy_pause_ms()));
        let mut records = Vec::new();
        let mut replaced: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (topic, index, partition) in partitions_of(now.image) {
            let key = (topic.id, index);
            let mut former = before.former_leaders.get(&key).cloned().unwrap_or_default();
            former.retain(|node| partition.isr.contains(node) && partition.leader != Some(*node));
            if !former.is_empty() {
                teams.former_leaders.insert(key, former.clone());
            }
            let change = PartitionChange::new(partition, topic.isr_min, &standings);
            let election = has_fault
                .then(|| self.better_leader(&standings, topic, partition, may_vacate))
                .flatten();
            let after = if let Some((leader, election)) = partition.leader.zip(election) {
                let since_ms = before.lacking_since_ms.get(&leader).copied();
                let since_ms = since_ms.unwrap_or(now.now_ms);
                teams.lacking_since_ms.insert(leader, since_ms);
                let settle_ms = self.settle_ms(&standings, topic, partition, election);
                let is_unheard = match election {
                    Election::Node(node) => !self.has_heard(node),
                    _ => partition.elr.iter().all(|node| self.is_silent(now, *node)),
                };
                if is_unheard
                    || self.has_just_returned(now, leader)
                    || !has_lasted(since_ms, settle_ms)
                {
                    continue;
                }
                if election == Election::Nobody {
                    (teams.vacated_ms, teams.has_no_vacancy) = (Some(now.now_ms), false);
                }
                // A move that is about to end chooses its own leader.
                let after = change.election(election).build();
                let after = after.filter(|after| after.leader != Some(leader));
                if after.is_some() {
                    *replaced.entry(leader).or_default() += 1;
                    teams.former_leaders.entry(key).or_default().push(leader);
                }
                after
            } else {
                let mut leaving = self.to_leave(now.image, &standings, topic, partition, &former);
                if leaving.is_empty() {
                    continue;
                }
                teams.has_no_vacancy &= partition.leader.is_some();
                let known = before.epochs.get(&key).copied();
                let known = known.filter(|(epoch, _)| *epoch == partition.leader_epoch);
                let (epoch, position) = known.unwrap_or((partition.leader_epoch, now.index));
                teams.epochs.insert(key, (epoch, position));
                // The follower that complains first may be the only replica that can take over.
                if partition
                    .leader
                    .is_some_and(|node| self.is_silent(now, node))
                {
                    continue;
                }
                if partition.leader.is_some() {
                    leaving.retain(|node| !self.has_just_returned(now, *node));
                }
                let wanted = leaving.len();
                leaving.retain(|node| {
                    self.memory.registry.has_applied(*node, position)
                        || mutant::is_on(Mutant::ReplacedLeaderDroppedAtOnce)
                });
                // Without a leader, a replica that stayed in the ISR would be elected.
                if leaving.is_empty() || (partition.leader.is_none() && leaving.len() < wanted) {
                    continue;
                }
                if let Some(former) = teams.former_leaders.get_mut(&key) {
                    former.retain(|node| !leaving.contains(node));
                }
                let staying = partition.isr.iter().filter(|node| !leaving.contains(node));
                change.isr(staying.copied()).build()
            };
            records.extend(after.map(|after| after.record(topic.id, index)));
        }
        self.memory.teams = teams;
        let replaced = replaced.into_iter();
        events
            .extend(replaced.map(|(node, partitions)| Event::LeaderReplaced { node, partitions }));
        records
    }

    /// Whether this controller has had a heartbeat of a broker. Until then it takes the broker for active, although that may have
    /// restarted, and will lose its leaderships when it registers.
    fn has_heard(&self, node: NodeId) -> bool {
        let vitals = self.memory.registry.vitals(node);
        vitals.is_some_and(|vitals| vitals.has_reported) || is_on(HealthMutant::UnheardBrokerLeads)
    }

    /// Whether the verdicts on a broker may still be those on its absence.
    fn has_just_returned(&self, now: &Situation<'_>, node: NodeId) -> bool {
        let back_for_ms = self.memory.registry.back_for_ms(node, now.now_ms);
        back_for_ms.is_some_and(|ms| ms < self.timers().return_grace_ms())
            && !is_on(HealthMutant::AbsenceCountsAfterReturn)
    }

    /// Whether a broker may be on the far side of a network split, which looks sound until the verdicts on it arrive.
    fn is_silent(&self, now: &Situation<'_>, node: NodeId) -> bool {
        node != self.me
            && self.presence(now, node).contact != Contact::Recent
            && !is_on(HealthMutant::SilentBrokerIsSound)
    }

    /// For how long a leader must have lacked its team before this election.
    fn settle_ms(
        &self,
        standings: &Standings,
        topic: &TopicImage,
        partition: &PartitionImage,
        election: Election,
    ) -> u64 {
        let is_plainly_ill = partition.leader.is_some_and(|leader| {
            let others = partition.replicas.iter().filter(|node| **node != self.me);
            let is_cut = |node: &&NodeId| {
                standings.is_active(**node) && self.health.link(leader, **node) == Condition::Down
            };
            self.health.disk(leader) == Condition::Down
                || others.chain([&self.me]).filter(is_cut).count() >= 2
        });
        match election {
            // Further verdicts cannot put the blame on another broker.
            _ if is_plainly_ill || is_on(HealthMutant::FirstVerdictMovesLeaders) => 0,
            Election::Node(node)
                if self.strength(standings, topic, partition, node).1 != Condition::Sound =>
            {
                self.timers().settle_in_doubt_ms()
            }
            _ => self.timers().settle_ms(),
        }
    }

    /// The election that leads to a better team, if the leader needs one.
    fn better_leader(
        &self,
        standings: &Standings,
        topic: &TopicImage,
        partition: &PartitionImage,
        may_vacate: bool,
    ) -> Option<Election> {
        let leader = partition.leader?;
        let strength = |node: NodeId| self.strength(standings, topic, partition, node);
        let present = strength(leader);
        if present.0 < Condition::Slow || mutant::is_on(Mutant::LeaderWithoutTeamStays) {
            return None;
        }
        let is_active = |node: &&NodeId| standings.is_active(**node);
        // A successor that the former leader can fetch from need not wait for it.
        let rank = |node: &&NodeId| {
            (
                strength(**node) >= present,
                !self.has_heard(**node),
                strength(**node),
                partition.removing.contains(node),
                self.health.link(leader, **node),
            )
        };
        let best = *partition.isr.iter().filter(is_active).min_by_key(rank)?;
        if strength(best) < present {
            return Some(Election::Node(best));
        }
        let mut eligible = partition.elr.iter().filter(is_active);
        (may_vacate && eligible.any(|node| strength(*node).0 < present.0))
            .then_some(Election::Nobody)
    }

    /// The in-sync replicas that should leave. A leader drops them itself, unless they may have led before it.
    ///
    /// `former` has the leaders that were replaced. If the controller's link with one of them is down, its verdicts do not
    /// arrive here, and it may be unable to fetch from its successor. So it leaves once, provided that the successor has a team
    /// without it.
    fn to_leave(
        &self,
        image: &ClusterImage,
        standings: &Standings,
        topic: &TopicImage,
        partition: &PartitionImage,
        former: &[NodeId],
    ) -> Vec<NodeId> {
        let (view, isr) = (&self.health, &partition.isr);
        let Some(leader) = partition.leader else {
            let is_vacated = isr.iter().any(|node| standings.is_active(*node));
            return if is_vacated { isr.clone() } else { Vec::new() };
        };
        // A leader that knows nothing of the verdicts would take them back at once.
        if view.partner(self.me, leader) >= Condition::Slow
            || !image.broker(leader).is_some_and(measures_health)
            || mutant::is_on(Mutant::TroubledFollowerStays)
        {
            return Vec::new();
        }
        let team_without = |left_out: &[NodeId]| {
            let members = isr.iter().filter(|node| !left_out.contains(node));
            let conditions = members.map(|node| view.partner(leader, *node));
            worst_of_best(conditions, topic.isr_min.into())
        };
        let tolerated = team_without(&[]).max(Condition::Held);
        let mut unseen = former.to_vec();
        unseen.retain(|node| view.link(self.me, *node) == Condition::Down);
        if team_without(&unseen) >= Condition::Slow || is_on(HealthMutant::FormerLeaderStaysUnseen)
        {
            unseen.clear();
        }
        let is_burden =
            |node: &&NodeId| view.partner(leader, **node) > tolerated || unseen.contains(node);
        isr.iter().filter(is_burden).copied().collect()
    }
}
