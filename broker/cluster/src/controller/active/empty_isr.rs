//! Elections from an empty ISR. The members of the ELR are the *candidates*, and the disk of any one of them may be wrong.
//!
//! ```text
//! log_questions -> ask each broker (ReplicaLogs) -> turn: decide_comparisons
//! ```
//!
//! The controller elects
//!
//! 1. a candidate whose log contains that of another ([`crate::replication::log_comparison`]);
//! 2. else the longest log, if every candidate has answered;
//! 3. else the longest log, after a wait for the others. It lasts a broker session if a candidate that has answered is
//!    proven and none of the others is back, and otherwise until the others have been away for `heal.after`. One that is
//!    starting counts as back for a limited time.
//!
//! A partition with a single candidate needs none of this: [`crate::replication::partition_change`] elects it as soon as it is active.
//!
//! Only the first rule is safe with a wrong disk. The others pass over a log that lacks records below another candidate's high
//! watermark, but that may lag.

use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::{PartitionsOfTopic, ReplicaLogsResponse};

use super::presence::{self, Contact, Standing};
use super::{ActiveController, Situation};
use crate::controller::{ControllerError, Decision};
use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use crate::mutant::{Mutant, mutate};
use crate::placement::reassignment::partitions_of;
use crate::replication::log_comparison::{LogOutline, confirmed, confirmed_by_rank, longest};
use crate::replication::partition_change::{Election, PartitionChange, Standings};

/// One question names at most this many partitions, so that its response fits into a frame.
const PARTITIONS_PER_QUESTION_MAX: usize = 1000;

type Key = (TopicId, PartitionId);

/// A question to one broker about its logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogQuestion {
    /// The broker.
    pub node: NodeId,
    /// The partitions, each with its leader epoch before the question is sent. The response holds only for that epoch.
    partitions: BTreeMap<Key, LeaderEpoch>,
}

impl LogQuestion {
    /// The partitions to ask about.
    #[must_use]
    pub fn topics(&self) -> Vec<PartitionsOfTopic> {
        let mut topics: BTreeMap<TopicId, Vec<PartitionId>> = BTreeMap::new();
        for (topic_id, partition) in self.partitions.keys() {
            topics.entry(*topic_id).or_default().push(*partition);
        }
        let topic = |(topic_id, partitions)| PartitionsOfTopic {
            topic_id,
            partitions,
        };
        topics.into_iter().map(topic).collect()
    }
}

/// The reason why a candidate was elected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grounds {
    /// Its log contains that of another candidate.
    Confirmed,
    /// All candidates have answered, no log contains another, and its log is the longest.
    Longest,
    /// The wait for these candidates is over. If the disk of the new leader is wrong, committed records are lost.
    WaitEnded(Vec<NodeId>),
}

/// An election after a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compared {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: PartitionId,
    /// The new leader.
    pub leader: NodeId,
    /// Why it was elected.
    pub grounds: Grounds,
}

/// The partitions that wait for one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Awaited {
    /// Their number.
    pub partitions: u64,
    /// When the last of their waits ends, on the clock of [`Situation::now_ms`]; `None`: never by itself.
    pub until_ms: Option<u64>,
}

/// A partition that has an active candidate, and waits for others.
#[derive(Debug, Clone)]
pub(super) struct Wait {
    leader_epoch: LeaderEpoch,
    since_ms: u64,
    until_ms: Option<u64>,
    missing: Vec<NodeId>,
}

/// The waits by partition.
pub(super) type Waits = BTreeMap<Key, Wait>;

/// The questions to the active candidates of all partitions that need a comparison.
#[must_use]
pub fn log_questions(image: &ClusterImage) -> Vec<LogQuestion> {
    let mut requested: BTreeMap<NodeId, Vec<(Key, LeaderEpoch)>> = BTreeMap::new();
    for (topic, index, partition) in undecided(image) {
        let is_active = |node: &&NodeId| image.broker(**node).is_some_and(BrokerImage::is_active);
        for node in partition.elr.iter().filter(is_active) {
            let partitions = requested.entry(*node).or_default();
            partitions.push(((topic.id, index), partition.leader_epoch));
        }
    }
    let mut questions = Vec::new();
    for (node, partitions) in requested {
        for part in partitions.chunks(PARTITIONS_PER_QUESTION_MAX) {
            let partitions = part.iter().copied().collect();
            questions.push(LogQuestion { node, partitions });
        }
    }
    questions
}

/// The partitions that have candidates and an empty ISR.
fn undecided(
    image: &ClusterImage,
) -> impl Iterator<Item = (&TopicImage, PartitionId, &PartitionImage)> {
    // The controller asks this after each change of the metadata.
    let count = image.undecided_count();
    let all = partitions_of(image);
    all.filter(|(_, _, partition)| partition.is_undecided())
        .take(count)
}

impl ActiveController {
    /// Elects leaders where the responses to [`log_questions`] suffice, or the wait for more is over. In a turn.
    ///
    /// `open` are the questions that may still be answered. Their partitions get a leader only if no further response could
    /// speak against it. Call this once more when no question is left, so that the last waits are forgotten.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`].
    pub fn decide_comparisons(
        &mut self,
        now: &Situation<'_>,
        responses: &[(LogQuestion, ReplicaLogsResponse)],
        open: &[LogQuestion],
    ) -> Result<Decision<Vec<Compared>>, ControllerError> {
        self.take_turn(now)?;
        let outlines = valid_outlines(now.image, responses);
        let standings = Standings::of(now.image);
        let mut earlier_waits = std::mem::take(&mut self.memory.waits);
        let mut decision = Decision::nothing(Vec::new());
        for (topic, index, partition) in undecided(now.image) {
            let key = (topic.id, index);
            let log_of = |node: &NodeId| Some((*node, outlines.get(&(key, *node))?));
            let logs: Vec<_> = partition.elr.iter().filter_map(log_of).collect();
            let is_open = open.iter().any(|one| one.partitions.contains_key(&key));
            if is_open && !is_conclusive(&logs) {
                self.memory.waits.extend(earlier_waits.remove_entry(&key));
                continue;
            }
            let Some(longest) = longest(&logs) else {
                continue;
            };
            let strength = |node: NodeId| self.strength(&standings, topic, partition, node);
            let (leader, grounds) = match confirmed_by_rank(&logs, strength) {
                Some(leader) => (leader, Grounds::Confirmed),
                None if logs.len() == partition.elr.len() => (longest, Grounds::Longest),
                None => {
                    let wait =
                        self.wait_for_missing(now, partition, &logs, earlier_waits.get(&key));
                    if wait.until_ms.is_none_or(|until_ms| now.now_ms < until_ms) {
                        self.memory.waits.insert(key, wait);
                        continue;
                    }
                    (longest, Grounds::WaitEnded(wait.missing))
                }
            };
            let mut change = PartitionChange::new(partition, topic.isr_min, &standings)
                .election(Election::Compared(leader));
            // A log that lacks some of the new leader's records may lack committed ones.
            for (node, log) in &logs {
                if !log.contains(&outlines[&(key, leader)]) {
                    change = change.unproven(*node);
                }
            }
            if let Some(after) = change.build() {
                decision.records.push(after.record(topic.id, index));
                decision.reply.push(Compared {
                    topic: topic.name.clone(),
                    partition: index,
                    leader,
                    grounds,
                });
            }
        }
        Ok(decision)
    }

    /// The wait of a partition for the candidates that are not among `logs`.
    fn wait_for_missing(
        &self,
        now: &Situation<'_>,
        partition: &PartitionImage,
        logs: &[(NodeId, &LogOutline)],
        earlier: Option<&Wait>,
    ) -> Wait {
        let memory = &self.memory;
        let earlier = earlier.filter(|wait| wait.leader_epoch == partition.leader_epoch);
        let since_ms = earlier.map_or(now.now_ms, |wait| wait.since_ms);
        let since = |times: &BTreeMap<NodeId, u64>, node: &NodeId| {
            times.get(node).map_or(since_ms, |ms| since_ms.min(*ms))
        };
        let (answered, missing): (Vec<NodeId>, Vec<NodeId>) = partition
            .elr
            .iter()
            .partition(|node| logs.iter().any(|(other, _)| other == *node));
        // Brokers that are started together do not become active at the same moment.
        let first_active_ms = answered
            .iter()
            .map(|node| since(&memory.active_since, node));
        let short_ms = first_active_ms.min().unwrap_or(since_ms) + self.settings.session_ms;
        let last_gone_ms = missing.iter().map(|node| since(&memory.absent_since, node));
        let last_gone_ms = last_gone_ms.max().unwrap_or(since_ms);
        let is_proven = |node: &NodeId| !partition.unproven.contains(node);
        let is_back = |node: &NodeId| {
            let presence = presence::of(self, now, *node);
            // An early fencing comes before the broker is overdue.
            let is_heard = matches!(presence.contact, Contact::Recent | Contact::Excused)
                && !memory.registry.is_given_up(*node);
            is_heard || presence.standing == Standing::Active
        };
        // The next process of a broker reports the death of the last one long before it has opened its logs.
        let end_of_start = |node: &NodeId| {
            let reported_ms = self
                .dead
                .reported_ms(*node, now.image.broker(*node)?.epoch()?)?;
            Some(reported_ms + self.timers().start_ms())
        };
        let after_ms = self.settings.healing.after_ms;
        let long_ms = after_ms.map(|after_ms| short_ms.max(last_gone_ms.saturating_add(after_ms)));
        let until_ms = if answered.iter().any(is_proven) && !missing.iter().any(is_back) {
            let starts = missing.iter().filter_map(end_of_start);
            let started_ms = starts.fold(short_ms, u64::max);
            Some(long_ms.map_or(started_ms, |long_ms| long_ms.min(started_ms)))
        } else {
            long_ms
        };
        Wait {
            leader_epoch: partition.leader_epoch,
            since_ms,
            until_ms: mutate!(until_ms, CandidateLeadsUnseen => Some(now.now_ms)),
            missing,
        }
    }

    /// The brokers for which partitions wait, as of the last comparison.
    #[must_use]
    pub fn awaited_brokers(&self, image: &ClusterImage) -> BTreeMap<NodeId, Awaited> {
        let mut awaited: BTreeMap<NodeId, Awaited> = BTreeMap::new();
        for ((topic_id, index), wait) in &self.memory.waits {
            let partition = image.partition_of(*topic_id, *index);
            if partition.is_none_or(|partition| partition.leader_epoch != wait.leader_epoch) {
                continue;
            }
            for node in &wait.missing {
                let known = awaited.entry(*node).or_insert(Awaited {
                    partitions: 0,
                    until_ms: wait.until_ms,
                });
                known.partitions += 1;
                known.until_ms = known.until_ms.zip(wait.until_ms).map(|(a, b)| a.max(b));
            }
        }
        awaited
    }
}

/// Whether a log is confirmed, and has every deletion of records that another one knows of. If it lacks one, a further
/// response may show a complete log that has it.
fn is_conclusive(logs: &[(NodeId, &LogOutline)]) -> bool {
    let leader = confirmed(logs);
    let highest_start = logs.iter().map(|(_, log)| log.start).max();
    logs.iter()
        .any(|(node, log)| Some(*node) == leader && Some(log.start) == highest_start)
}

/// The usable logs in the responses that still hold: the broker is active under the same broker epoch, and the partition has
/// had no leader since the question.
fn valid_outlines(
    image: &ClusterImage,
    responses: &[(LogQuestion, ReplicaLogsResponse)],
) -> BTreeMap<(Key, NodeId), LogOutline> {
    let mut outlines = BTreeMap::new();
    for (question, response) in responses {
        let broker = image.broker(question.node).filter(|one| one.is_active());
        if broker.and_then(BrokerImage::epoch) != Some(response.broker_epoch) {
            continue;
        }
        for (log, history) in response.logs.iter().zip(&response.histories) {
            let key = (log.topic_id, log.partition);
            let Some(partition) = image.partition_of(key.0, key.1) else {
                continue;
            };
            let outline = LogOutline {
                start: history.start,
                end: log.end,
                high_watermark: log.high_watermark,
                epochs: history.epochs.clone(),
            };
            // No checksum covers the leader epoch of a batch. One that has had no leader yet shows that this disk is the wrong
            // one, so its log counts as empty.
            let is_possible = outline.last_epoch() < Some(partition.leader_epoch);
            let outline = if is_possible {
                outline
            } else {
                LogOutline::default()
            };
            if log.error == ErrorCode::None
                && question.partitions.get(&key) == Some(&partition.leader_epoch)
            {
                outlines.insert((key, question.node), outline);
            }
        }
    }
    outlines
}
