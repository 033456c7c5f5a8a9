//! The state of the cluster as clients see it, its changes, and their display.

use std::collections::{BTreeMap, VecDeque};
use std::io::{IsTerminal as _, stderr};
use std::time::{Duration, Instant};

use highwater_client::{ClusterDescription, NodeId, QuorumDescription, TopicDescription};
use highwater_verify::MemberState;
use parking_lot::Mutex;

use crate::demo::TOPIC;
use crate::demo::consumers::{Consumers, KilledConsumer};
use crate::output::{Column, Rows, note, or_dash, text_or};
use crate::replicas::join;

/// Events that fit below the tables on a screen of 24 lines.
const EVENTS_SHOWN: usize = 5;

/// The state of the demo's cluster.
#[derive(Debug)]
pub(crate) struct Board {
    /// Start of the demo.
    pub(crate) start: Instant,
    /// Number of partitions.
    pub(crate) partitions: u32,
    /// Without a terminal, events are printed immediately.
    prints_events: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Partitions by number.
    partitions: BTreeMap<u32, Partition>,
    /// Acknowledgements by number of the partition.
    acks: BTreeMap<u32, Acks>,
    /// Each broker, and whether the cluster has fenced it.
    brokers: BTreeMap<NodeId, bool>,
    controller: Option<NodeId>,
    term: u64,
    down: Option<NodeId>,
    consumers: Consumers,
    events: VecDeque<String>,
    changed: bool,
    /// From now on, silent producers and absent consumers are no failure.
    has_stream_ended: bool,
}

/// Acknowledgements of a partition.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Acks {
    /// Records acknowledged.
    pub(crate) records: u64,
    /// Time since the last acknowledgement.
    pub(crate) silent_for: Duration,
}

#[derive(Debug)]
struct Partition {
    leader: Option<NodeId>,
    epoch: u32,
    replicas: Vec<NodeId>,
    in_sync: Vec<NodeId>,
    /// High watermark and end of the leader's log.
    ends: Option<(u64, u64)>,
}

impl Board {
    /// A board without any state.
    pub(crate) fn new(start: Instant, partitions: u32) -> Board {
        Board {
            start,
            partitions,
            prints_events: !stderr().is_terminal(),
            state: Mutex::default(),
        }
    }

    /// Adds an event.
    pub(crate) fn note(&self, event: impl AsRef<str>) {
        self.add_event(&mut self.state.lock(), event.as_ref());
    }

    fn add_event(&self, state: &mut State, event: &str) {
        let event = format!("{:5.1} s  {event}", self.start.elapsed().as_secs_f64());
        if self.prints_events {
            note(&event);
        }
        if state.events.len() == EVENTS_SHOWN {
            state.events.pop_front();
        }
        state.events.push_back(event);
        state.changed = true;
    }

    /// A broker was killed.
    pub(crate) fn killed(&self, victim: NodeId, led: &[u32]) {
        let mut state = self.state.lock();
        state.down = Some(victim);
        let role = match state.controller == Some(victim) {
            true => ", the controller,",
            false => "",
        };
        let led = names(led.iter().copied());
        let event = format!("broker {victim}{role} is killed; it leads {led}");
        self.add_event(&mut state, &event);
    }

    /// The producers and consumers are about to stop.
    pub(crate) fn end_stream(&self) {
        self.state.lock().has_stream_ended = true;
    }

    /// Whether [`Self::end_stream`] was called.
    pub(crate) fn has_stream_ended(&self) -> bool {
        self.state.lock().has_stream_ended
    }

    /// The killed broker is ready again.
    pub(crate) fn returned(&self) {
        self.state.lock().down = None;
    }

    /// The consumer with this number, from 1 on, is killed.
    pub(crate) fn killed_consumer(&self, number: usize) {
        let mut state = self.state.lock();
        let partitions = &state.consumers.kill(number).partitions;
        let partitions = names(partitions.iter().copied());
        let event = format!("consumer {number} is killed; it reads {partitions}");
        self.add_event(&mut state, &event);
    }

    /// The consumer that was killed.
    pub(crate) fn consumer_kill(&self) -> Option<KilledConsumer> {
        self.state.lock().consumers.killed().cloned()
    }

    /// Whether others have taken over the partitions of the consumer that was killed.
    pub(crate) fn is_consumer_replaced(&self) -> bool {
        let killed = self.consumer_kill();
        killed.is_some_and(|killed| killed.replaced.is_some())
    }

    /// Updates the consumers.
    pub(crate) fn take_consumers(&self, consumers: Vec<MemberState>) {
        let mut state = self.state.lock();
        if !state.has_stream_ended && state.consumers.take(consumers, self.partitions) {
            let event = format!("consumers: {}", state.consumers);
            self.add_event(&mut state, &event);
        }
    }

    /// Whether every partition has had a consumer.
    pub(crate) fn is_shared(&self) -> bool {
        self.state.lock().consumers.have_shared()
    }

    /// Updates the state from the description of a topic.
    pub(crate) fn take_topic(&self, described: &TopicDescription) {
        let mut state = self.state.lock();
        let mut shifts: BTreeMap<Vec<NodeId>, Vec<u32>> = BTreeMap::new();
        for described in &described.partitions {
            let number = described.partition.get();
            let old = state.partitions.get(&number);
            let mut new = Partition {
                leader: described.leader,
                epoch: described.leader_epoch.get(),
                replicas: described.replicas.clone(),
                in_sync: described.isr.clone(),
                ends: old.and_then(|old| old.ends),
            };
            new.in_sync.sort_unstable();
            let Some(old) = old else {
                state.partitions.insert(number, new);
                state.changed = true;
                continue;
            };
            if new.epoch < old.epoch {
                // The response of a broker with outdated metadata.
                continue;
            }
            if new.leader != old.leader {
                let event = format!(
                    "{}: leader {} -> {}, epoch {} -> {}, in sync {}",
                    name(number),
                    name_of(old.leader),
                    name_of(new.leader),
                    old.epoch,
                    new.epoch,
                    join(&new.in_sync)
                );
                self.add_event(&mut state, &event);
            } else if new.in_sync != old.in_sync {
                shifts.entry(new.in_sync.clone()).or_default().push(number);
            }
            state.partitions.insert(number, new);
        }
        for (in_sync, partitions) in shifts {
            let event = format!("{}: in sync {}", names(partitions), join(&in_sync));
            self.add_event(&mut state, &event);
        }
    }

    /// Updates the active controller.
    pub(crate) fn take_quorum(&self, quorum: &QuorumDescription) {
        let mut state = self.state.lock();
        if quorum.term < state.term {
            return;
        }
        let (leader, term) = (quorum.leader_id, quorum.term);
        let before = state.controller.replace(leader);
        state.term = term;
        if let Some(before) = before.filter(|before| *before != leader) {
            let event = format!("controller: broker {before} -> {leader}, term {term}");
            self.add_event(&mut state, &event);
        }
    }

    /// Updates the brokers.
    pub(crate) fn take_brokers(&self, cluster: &ClusterDescription) {
        let mut state = self.state.lock();
        for broker in &cluster.brokers {
            let before = state.brokers.insert(broker.node_id, broker.fenced);
            if before.is_some_and(|fenced| fenced != broker.fenced) {
                let change = match broker.fenced {
                    true => "fenced by the controller",
                    false => "serves again",
                };
                self.add_event(&mut state, &format!("broker {}: {change}", broker.node_id));
            }
        }
    }

    /// Updates the acknowledgements of a partition.
    pub(crate) fn take_acks(&self, number: u32, acks: Acks) {
        self.state.lock().acks.insert(number, acks);
    }

    /// Updates the high watermark and the log end of a partition.
    pub(crate) fn take_ends(&self, number: u32, high_watermark: u64, log_end: u64) {
        if let Some(partition) = self.state.lock().partitions.get_mut(&number) {
            partition.ends = Some((high_watermark, log_end.max(high_watermark)));
        }
    }

    /// The active controller, if known.
    pub(crate) fn controller(&self) -> Option<NodeId> {
        self.state.lock().controller
    }

    /// The leader of the partition with the most acknowledged records, and that partition.
    pub(crate) fn busiest_leader(&self) -> Option<(NodeId, String)> {
        let state = self.state.lock();
        let busiest = state.partitions.iter().max_by_key(|(number, _)| {
            let acks = state.acks.get(number).copied();
            acks.unwrap_or_default().records
        });
        let (number, partition) = busiest?;
        Some((partition.leader?, name(*number)))
    }

    /// The partitions that a broker leads.
    pub(crate) fn led_by(&self, node: NodeId) -> Vec<u32> {
        let state = self.state.lock();
        let all = state.partitions.iter();
        let led = all.filter(|(_, partition)| partition.leader == Some(node));
        led.map(|(number, _)| *number).collect()
    }

    /// Whether everything is known, and every partition has a leader and all replicas in sync.
    pub(crate) fn is_whole(&self) -> bool {
        let state = self.state.lock();
        let whole = |partition: &Partition| {
            partition.leader.is_some() && partition.in_sync.len() == partition.replicas.len()
        };
        (0..self.partitions).all(|number| state.partitions.get(&number).is_some_and(whole))
            && state.controller.is_some()
    }

    /// Whether every partition has a leader, and this broker is in no in-sync set.
    pub(crate) fn is_without(&self, node: NodeId) -> bool {
        let state = self.state.lock();
        state.partitions.values().all(|partition| {
            partition.leader.is_some_and(|leader| leader != node)
                && !partition.in_sync.contains(&node)
        })
    }

    /// The tables and the last events, for a screen that is redrawn.
    pub(crate) fn screen(&self) -> String {
        let mut text = format!("\n{}", self.table());
        for event in &self.state.lock().events {
            text.push_str(event);
            text.push('\n');
        }
        text
    }

    /// The tables, if there was an event since the last call.
    pub(crate) fn changed(&self) -> Option<String> {
        let changed = std::mem::take(&mut self.state.lock().changed);
        changed.then(|| self.table())
    }

    /// Fits into 80 columns.
    fn table(&self) -> String {
        let state = self.state.lock();
        let mut rows = Rows::new(&[
            Column::Text("PARTITION"),
            Column::Text("LEADER"),
            Column::Number("EPOCH"),
            Column::Text("REPLICAS"),
            Column::Text("IN SYNC"),
            Column::Number("HIGH WATERMARK"),
            Column::Number("LAG"),
            Column::Number("NO ACK ms"),
        ]);
        for (&number, partition) in &state.partitions {
            let leader = match partition.leader {
                Some(leader) if state.down == Some(leader) => format!("{leader} dead"),
                leader => name_of(leader),
            };
            let (ends, acks) = (partition.ends, state.acks.get(&number));
            let acks = acks.filter(|_| !state.has_stream_ended);
            let silent_for = acks.map(|acks| acks.silent_for.as_millis());
            rows.push([
                name(number),
                leader,
                partition.epoch.to_string(),
                join(&partition.replicas),
                join(&partition.in_sync),
                or_dash(ends.map(|(high_watermark, _)| high_watermark)),
                or_dash(ends.map(|(high_watermark, end)| end.saturating_sub(high_watermark))),
                or_dash(silent_for.and_then(|ms| u64::try_from(ms).ok())),
            ]);
        }
        let brokers = state.brokers.iter().map(|(&node, &fenced)| {
            let what = match (state.down == Some(node), fenced) {
                (true, false) => "killed",
                (true, true) => "killed+fenced",
                (false, true) => "fenced",
                (false, false) => "up",
            };
            format!("{node} {what}")
        });
        let brokers: Vec<_> = brokers.collect();
        let consumers = match state.has_stream_ended {
            true => "finished".to_owned(),
            false => state.consumers.to_string(),
        };
        format!(
            "{rows}Controller: broker {}, term {}\nBrokers: {}\nConsumers: {consumers}\n",
            name_of(state.controller),
            state.term,
            brokers.join(", "),
        )
    }
}

fn name(partition: u32) -> String {
    format!("{TOPIC}/{partition}")
}

/// Formats partitions as a list.
pub(crate) fn names(partitions: impl IntoIterator<Item = u32>) -> String {
    let names: Vec<_> = partitions.into_iter().map(name).collect();
    names.join(", ")
}

fn name_of(node: Option<NodeId>) -> String {
    text_or(node, "none")
}

#[cfg(test)]
mod tests {
    use highwater_client::{ErrorCode, LeaderEpoch, PartitionDescription, PartitionId, TopicId};

    use super::*;

    fn nodes(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    /// A topic of one partition with replicas on 1, 2 and 3.
    fn topic(leader: u32, epoch: u32, isr: &[u32]) -> TopicDescription {
        TopicDescription {
            name: "text".to_owned(),
            topic_id: TopicId::random(),
            partitions: vec![PartitionDescription {
                partition: PartitionId::new(0),
                error: ErrorCode::None,
                leader: Some(NodeId::new(leader)),
                leader_epoch: LeaderEpoch::new(epoch),
                replicas: nodes(&[1, 2, 3]),
                isr: nodes(isr),
                elr: Vec::new(),
                adding: Vec::new(),
                removing: Vec::new(),
                replication_factor: None,
            }],
        }
    }

    fn quorum(leader: u32, term: u64) -> QuorumDescription {
        highwater_protocol::messages::DescribeQuorumResponse {
            leader_id: NodeId::new(leader),
            term,
            last_index: 0,
            commit_index: 0,
            snapshot_index: None,
            members: Vec::new(),
        }
        .into()
    }

    fn board() -> Board {
        let board = Board::new(Instant::now(), 1);
        assert!(!board.is_whole(), "nothing is known");
        board.take_topic(&topic(2, 1, &[2, 1, 3]));
        board.take_quorum(&quorum(2, 4));
        assert!(board.is_whole());
        board
    }

    #[test]
    fn the_demo_screen_shows_each_leader_and_isr_change_of_a_failover() {
        let board = board();
        let dead = NodeId::new(2);
        let led = board.led_by(dead);
        assert_eq!(led, [0]);
        board.killed(dead, &led);
        assert!(!board.is_without(dead));
        board.take_topic(&topic(3, 2, &[1, 3]));
        assert!(board.is_without(dead));
        assert!(!board.is_whole());
        board.take_topic(&topic(3, 2, &[1, 2, 3]));
        assert!(board.is_whole());
        let screen = board.screen();
        for event in [
            "broker 2, the controller, is killed; it leads text/0",
            "text/0: leader 2 -> 3, epoch 1 -> 2, in sync 1,3",
            "text/0: in sync 1,2,3",
        ] {
            assert!(screen.contains(event), "{event:?} is not in {screen}");
        }
    }

    #[test]
    fn the_demo_display_ignores_metadata_with_an_older_leader_epoch_or_raft_term() {
        let board = board();
        board.take_topic(&topic(3, 2, &[1, 3]));
        board.take_topic(&topic(2, 1, &[1, 2, 3]));
        assert!(board.is_without(NodeId::new(2)));
        board.take_quorum(&quorum(1, 5));
        board.take_quorum(&quorum(2, 4));
        assert_eq!(board.controller(), Some(NodeId::new(1)));
    }

    #[test]
    fn the_demo_dashboard_fits_in_80_columns() {
        let board = board();
        board.take_ends(0, 123_456_789, 123_556_789);
        let acks = Acks {
            records: 1,
            silent_for: Duration::from_secs(100),
        };
        board.take_acks(0, acks);
        for line in board.screen().lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
        // The last screen must not look like a failure.
        board.end_stream();
        let screen = board.screen();
        assert!(screen.contains(" -\nController") && screen.contains("Consumers: finished"));
    }
}
