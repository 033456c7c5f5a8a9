//! The commands that cure findings, with the names and numbers of the snapshot. Other findings need more than a command.

use std::collections::BTreeMap;

use highwater_client::{
    BrokerDescription, GroupPosition, NodeId, PartitionDescription, TopicDescription,
};
use highwater_protocol::internal_topics::is_internal;
use serde::Serialize;

use crate::finding::Subject;
use crate::skew::TopicSkew;
use crate::snapshot::ClusterSnapshot;
use crate::snapshot::safety::Safety;
use crate::text::{arguments, quote};

/// The number of replicas that is recommended, if there are enough brokers.
pub(crate) const REPLICAS: usize = 3;

/// A command that cures a finding. The fixes of a finding are run in their order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Fix {
    /// When or why to run it: a clause that goes before a colon.
    pub purpose: &'static str,
    /// The command, quoted for a shell.
    pub command: String,
}

/// The fixes for these subjects of a finding.
pub(crate) fn fixes(code: &str, subjects: &[Subject], snapshot: &ClusterSnapshot) -> Vec<Fix> {
    let case = Case { subjects, snapshot };
    let (purpose, commands) = match code {
        "broker-down" => (
            "If its disk is lost, start it with an empty one at its old address; its log says if it has to wait. At another \
             address, start a broker with a new id and run `highwater node replace OLD --with NEW`. \
             Remove it only if it will never come back; its id is not freed, and partitions without another replica are lost",
            case.remove_brokers(),
        ),
        "partition-offline" => (
            "Only if no broker that was in sync will ever come back; records may be lost",
            case.elect_unclean(),
        ),
        "under-replicated" => ("If you will not add a broker", case.lower_replicas()),
        "single-replica" => ("To add replicas", case.add_replicas()),
        "weak-topic" => ("To survive the fault of any broker", case.strengthen()),
        "promise-waived" => ("Unless the settings are intended", case.end_waivers()),
        "uneven-replicas" => ("To give all the highest number", case.level_replicas()),
        "single-rack" => ("To use a second rack", case.leave_racks()),
        "leader-skew" => ("To spread the leaders", case.spread_leaders()),
        "group-abandoned" => ("If the group is no longer used", case.each("group delete")),
        "queue-abandoned" => ("If the queue is no longer used", case.each("queue delete")),
        "group-left-topic" => ("If the group has left for good", case.forget_topics()),
        "group-overtaken" => ("To go on with the oldest record", case.reset_groups()),
        "transaction-stuck" => ("To discard its records", case.each("txn abort")),
        _ => return Vec::new(),
    };
    let commands = commands.into_iter();
    commands.map(|command| Fix { purpose, command }).collect()
}

/// `None` if a name has control characters. They are not printed, so the command would name something else.
fn command(words: &str, names: &[impl AsRef<str>]) -> Option<String> {
    let is_printable = |name: &str| !name.contains(char::is_control);
    let is_whole = !names.is_empty() && names.iter().map(AsRef::as_ref).all(is_printable);
    is_whole.then(|| format!("highwater {words} {}", arguments(names)))
}

fn set_replicas(topic: &TopicDescription, replicas: usize) -> Option<String> {
    let words = format!("topic set-replicas --to {replicas}");
    command(&words, &[&topic.name])
}

/// `None` for a name that looks like an option: after `--`, the word `set` would be no subcommand.
fn set(topic: &TopicDescription, assignment: &str) -> Option<String> {
    let start = command("topic config", &[&topic.name])?;
    (!topic.name.starts_with('-')).then(|| format!("{start} set {assignment}"))
}

struct Case<'a> {
    subjects: &'a [Subject],
    snapshot: &'a ClusterSnapshot,
}

impl Case<'_> {
    /// The brokers that can get replicas.
    fn serving(&self) -> Vec<&BrokerDescription> {
        let mut brokers = self.snapshot.brokers().unwrap_or_default();
        brokers.retain(|broker| !broker.fenced && !broker.draining);
        brokers
    }

    /// The topics that are subjects, or have a partition that is one. The controller looks after internal topics.
    fn topics(&self) -> impl Iterator<Item = &TopicDescription> {
        self.snapshot.topics.iter().flatten().filter(|topic| {
            let is_meant = self.subjects.iter().any(|subject| match subject {
                Subject::Topic(name) => *name == topic.name,
                Subject::Partition(name) => name.topic == topic.name,
                _ => false,
            });
            is_meant && !is_internal(&topic.name)
        })
    }

    fn partitions(&self) -> impl Iterator<Item = (&Subject, &PartitionDescription)> {
        self.subjects.iter().filter_map(|subject| {
            let Subject::Partition(name) = subject else {
                return None;
            };
            let mut topics = self.snapshot.topics.iter().flatten();
            let mut all = topics.find(|t| t.name == name.topic)?.partitions.iter();
            Some((subject, all.find(|p| p.partition == name.partition)?))
        })
    }

    /// A broker that runs is fenced because of a link or a disk, and the fault may not even be its own.
    fn remove_brokers(&self) -> Vec<String> {
        let mut brokers = self.snapshot.brokers().unwrap_or_default();
        brokers.retain(|broker| self.subjects.contains(&Subject::Broker(broker.node_id)));
        brokers.retain(|broker| !self.snapshot.shows_life(broker.node_id));
        let remove = |broker: &BrokerDescription| {
            let force = if broker.replicas > 0 { " --force" } else { "" };
            format!("highwater node remove {}{force}", broker.node_id)
        };
        brokers.into_iter().map(remove).collect()
    }

    /// Only a replica on a running broker can be elected.
    fn elect_unclean(&self) -> Vec<String> {
        let brokers = self.snapshot.brokers().unwrap_or_default();
        let is_up = |node: &NodeId| brokers.iter().any(|b| b.node_id == *node && !b.fenced);
        let electable = self.partitions().filter(|(_, partition)| {
            let replicas = &partition.replicas;
            partition.leader.is_none()
                && !partition.is_leader_unknown()
                && replicas.len() > 1
                && replicas.iter().any(is_up)
        });
        let names: Vec<_> = electable.map(|(name, _)| name.to_string()).collect();
        Vec::from_iter(command(
            "partition elect --unclean --accept-data-loss",
            &names,
        ))
    }

    /// Brokers that are only down count, because their replicas come back.
    fn lower_replicas(&self) -> Vec<String> {
        let brokers = self.snapshot.brokers().unwrap_or_default().len();
        let has_too_few = |topic: &&TopicDescription| {
            (1..usize::from(topic.replication_factor())).contains(&brokers)
        };
        let topics = self.topics().filter(has_too_few);
        topics.filter_map(|t| set_replicas(t, brokers)).collect()
    }

    fn add_replicas(&self) -> Vec<String> {
        let replicas = self.serving().len().min(REPLICAS);
        let topics = self.topics().filter(|_| replicas > 1);
        let add = |topic: &TopicDescription| set_replicas(topic, replicas.max(widest(topic)));
        topics.filter_map(add).collect()
    }

    fn safety(&self, topic: &TopicDescription) -> Safety {
        let all = self.snapshot.safety.as_ref().ok();
        all.and_then(|all| all.get(&topic.name).copied())
            .unwrap_or_default()
    }

    /// A minimum of `auto` follows the replicas by itself.
    fn strengthen(&self) -> Vec<String> {
        let mut commands = Vec::new();
        for topic in self.topics() {
            if usize::from(topic.replication_factor()) < REPLICAS {
                commands.extend(set_replicas(topic, REPLICAS.max(widest(topic))));
            }
            if self.safety(topic).isr_min == Some(1) {
                commands.extend(set(topic, "min.insync.replicas=2"));
            }
        }
        commands
    }

    fn end_waivers(&self) -> Vec<String> {
        let mut commands = Vec::new();
        for topic in self.topics() {
            let (safety, replicas) = (self.safety(topic), topic.replication_factor());
            if safety.is_unsynced {
                commands.extend(set(topic, "durability=synced"));
            }
            if safety.needs_all(replicas) {
                commands.extend(set(topic, &format!("min.insync.replicas={}", replicas - 1)));
            }
        }
        commands
    }

    fn level_replicas(&self) -> Vec<String> {
        let brokers = self.serving().len();
        let topics = self.topics().filter(|topic| widest(topic) <= brokers);
        topics.filter_map(|t| set_replicas(t, widest(t))).collect()
    }

    /// Replaces the last replica of each partition with the broker in another rack that has the fewest.
    fn leave_racks(&self) -> Vec<String> {
        let brokers = self.snapshot.brokers().unwrap_or_default();
        let serving = self.serving().into_iter();
        let mut targets: Vec<_> = serving.map(|broker| (broker.replicas, broker)).collect();
        let moves = self.partitions().filter_map(|(name, partition)| {
            let (last, kept) = partition.replicas.split_last()?;
            let rack = &brokers.iter().find(|b| b.node_id == *last)?.rack;
            let others = targets.iter_mut();
            let others = others.filter(|(_, b)| b.rack.is_some() && b.rack != *rack);
            let fewest = others.min_by_key(|(replicas, _)| *replicas);
            let (replicas, target) = fewest.filter(|_| !partition.is_moving())?;
            *replicas += 1;
            let nodes = kept.iter().chain([&target.node_id]);
            let nodes: Vec<_> = nodes.map(NodeId::to_string).collect();
            Some(format!("{name}={}", nodes.join(",")))
        });
        let moves: Vec<_> = moves.collect();
        Vec::from_iter(command("partition move --wait", &moves))
    }

    /// An election is enough unless the preferred leaders are uneven, too: in all, or in a topic.
    fn spread_leaders(&self) -> Vec<String> {
        let serving = self.serving().into_iter();
        let mut preferred: BTreeMap<_, usize> = serving.map(|b| (b.node_id, 0)).collect();
        let topics = self.snapshot.topics.iter().flatten();
        let all = topics.flat_map(|topic| &topic.partitions);
        for first in all.filter_map(|partition| partition.replicas.first()) {
            preferred.entry(*first).and_modify(|count| *count += 1);
        }
        let extremes = preferred.values().max().zip(preferred.values().min());
        let is_uneven = extremes.is_some_and(|(most, least)| *most > 2 * least);
        let skews = TopicSkew::all(self.snapshot, |partition| {
            partition.replicas.first().copied()
        });
        let balance = (is_uneven || !skews.is_empty()).then_some("highwater balance run --watch");
        let commands = balance.into_iter().chain(["highwater partition elect"]);
        commands.map(str::to_owned).collect()
    }

    /// The same command for each subject.
    fn each(&self, words: &str) -> Vec<String> {
        let one = |subject: &Subject| command(words, &[subject.to_string()]);
        // A broker stands in for a name that the user may not see.
        let subjects = self.subjects.iter();
        let named = subjects.filter(|subject| !matches!(subject, Subject::Broker(_)));
        named.filter_map(one).collect()
    }

    fn forget_topics(&self) -> Vec<String> {
        let mut commands = Vec::new();
        for group in self.snapshot.all_groups() {
            if !self.subjects.contains(&Subject::Group(group.name.clone())) {
                continue;
            }
            for topic in &group.left_topics {
                let words = format!("group forget --topic={}", quote(topic));
                commands.extend(command(&words, &[&group.name]));
            }
        }
        commands
    }

    /// Names only the overtaken partitions, because the others would be read again. A group with members cannot be reset.
    fn reset_groups(&self) -> Vec<String> {
        let mut commands = Vec::new();
        for group in self
            .snapshot
            .all_groups()
            .filter(|group| group.members == 0)
        {
            if !self.subjects.contains(&Subject::Group(group.name.clone())) {
                continue;
            }
            let is_overtaken = |one: &&GroupPosition| {
                let known = one.committed.zip(one.start);
                known.is_some_and(|(committed, start)| committed < start)
            };
            let mut by_topic: BTreeMap<&str, Vec<String>> = BTreeMap::new();
            for one in group.positions.iter().flatten().filter(is_overtaken) {
                let numbers = by_topic.entry(&one.partition.topic).or_default();
                numbers.push(one.partition.partition.to_string());
            }
            for (topic, numbers) in by_topic {
                let (topic, numbers) = (quote(topic), numbers.join(","));
                let words = format!("group reset --topic={topic} -p {numbers} --to start");
                commands.extend(command(&words, &[&group.name]));
            }
        }
        commands
    }
}

/// The highest number of replicas among the partitions of a topic.
fn widest(topic: &TopicDescription) -> usize {
    let counts = topic.partitions.iter();
    let counts = counts.map(PartitionDescription::replicas_after_move);
    counts.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggested_shell_command_quotes_resource_names_safely() {
        let delete = |names: &[&str]| command("group delete", names);
        let expected = "highwater group delete -- 'a b' -y";
        assert_eq!(delete(&["a b", "-y"]).as_deref(), Some(expected));
        assert_eq!(delete(&["a\n"]), None);
        assert_eq!(delete(&[]), None);
    }
}
