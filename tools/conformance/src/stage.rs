//! The cluster of a scenario: three brokers, two topics with one partition each, a consumer group and a transactional id.

use std::net::SocketAddr;
use std::time::Duration;

use highwater_protocol::ids::{ClusterId, LeaderEpoch, NodeId, ProducerId, TopicId};
use highwater_protocol::limits::FRAME_BYTES_MAX_DEFAULT;
use highwater_protocol::messages::BrokerEndpoint;

use super::group::Group;
use super::journal::Journal;
use super::log::Log;
use super::responses::endpoint;
use super::script::Script;
use super::transactions::Transactions;

/// The topic that the client writes to or reads from.
pub(super) const NUMBERS: &str = "numbers";
/// The topic for the report of the client.
pub(super) const REPORT: &str = "report";
/// The last line of the report.
pub(super) const DONE: &str = "done";

/// The leader of `report`: a broker without failures.
const REPORT_LEADER: NodeId = NodeId::new(3);
/// The first coordinator of the group and of the transactional id.
pub(super) const COORDINATOR: NodeId = NodeId::new(2);

/// The broker that leads a partition, or coordinates the group and the transactional id.
#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) leader: Option<NodeId>,
    pub(super) epoch: LeaderEpoch,
    pub(super) behind: Option<Behind>,
}

/// Brokers that do not know of the last change of leaders yet.
#[derive(Debug)]
pub(super) struct Behind {
    brokers: Vec<NodeId>,
    /// The leader and its epoch in their metadata.
    leader: Option<NodeId>,
    epoch: LeaderEpoch,
    /// Number of times that they told the client so.
    pub(super) responses: usize,
}

impl Leadership {
    const fn new(leader: NodeId) -> Self {
        Self {
            leader: Some(leader),
            epoch: LeaderEpoch::new(1),
            behind: None,
        }
    }

    /// Makes another broker the leader, in the next leader epoch.
    pub(super) fn elect(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
        self.epoch = LeaderEpoch::new(self.epoch.get() + 1);
    }

    /// As [`Self::elect`], but at first these brokers do not know it.
    pub(super) fn elect_without_telling(&mut self, leader: NodeId, brokers: &[NodeId]) {
        self.behind = Some(Behind {
            brokers: brokers.to_vec(),
            leader: self.leader,
            epoch: self.epoch,
            responses: 0,
        });
        self.elect(Some(leader));
    }

    /// The leader and its epoch, as this broker tells a client.
    pub(super) fn told_by(&mut self, node: NodeId) -> (Option<NodeId>, LeaderEpoch) {
        match &mut self.behind {
            Some(behind) if behind.brokers.contains(&node) => {
                behind.responses += 1;
                (behind.leader, behind.epoch)
            }
            _ => (self.leader, self.epoch),
        }
    }
}

/// A topic with one partition.
#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) id: TopicId,
    pub(super) lead: Leadership,
    pub(super) log: Log,
}

impl Topic {
    fn new(name: &'static str, leader: NodeId) -> Self {
        Self {
            name,
            id: TopicId::random(),
            lead: Leadership::new(leader),
            log: Log::default(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Stage {
    pub(super) cluster_id: ClusterId,
    /// Addresses of brokers 1, 2 and 3.
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) numbers: Topic,
    pub(super) report: Topic,
    /// The deleted topics with the name `numbers`.
    pub(super) deleted: Vec<Topic>,
    /// The coordinator of the group and of the transactional id.
    pub(super) coordinator: Leadership,
    pub(super) group: Group,
    pub(super) transactions: Transactions,
    /// A suspended broker: it keeps its connections and does nothing.
    pub(super) hung: Option<NodeId>,
    pub(super) frame_bytes_max: u32,
    next_producer: u64,
    pub(super) journal: Journal,
}

impl Stage {
    pub(super) fn new(addresses: Vec<SocketAddr>) -> Self {
        Self {
            cluster_id: ClusterId::random(),
            addresses,
            numbers: Topic::new(NUMBERS, NodeId::new(1)),
            report: Topic::new(REPORT, REPORT_LEADER),
            deleted: Vec::new(),
            coordinator: Leadership::new(COORDINATOR),
            group: Group::default(),
            transactions: Transactions::default(),
            hung: None,
            frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
            next_producer: 1000,
            journal: Journal::new(),
        }
    }

    /// The addresses for the client, separated by commas.
    pub(super) fn bootstrap(&self) -> String {
        let addresses = self.addresses.iter().map(ToString::to_string);
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Deletes `numbers` and creates it again.
    pub(super) fn recreate(&mut self) {
        let leader = self.numbers.lead.leader.unwrap_or(NodeId::new(1));
        let old = std::mem::replace(&mut self.numbers, Topic::new(NUMBERS, leader));
        self.deleted.push(old);
    }

    /// Lets the script react to the time and to what has happened.
    pub(super) fn advance(&mut self, script: &mut dyn Script) {
        let now = self.journal.elapsed();
        self.group.expire(now);
        script.advance(self);
    }

    /// Whether something has happened, and more than `time` ago.
    pub(super) fn has_passed(&self, time: Duration, since: Option<Duration>) -> bool {
        since.is_some_and(|since| self.journal.elapsed() - since > time)
    }

    /// A broker, as metadata name it.
    pub(super) fn endpoint(&self, node: NodeId) -> BrokerEndpoint {
        endpoint(node, self.addresses[node.get() as usize - 1])
    }

    /// The next producer id.
    pub(super) fn fresh_producer(&mut self) -> ProducerId {
        self.next_producer += 1;
        ProducerId::new(self.next_producer)
    }

    /// Ends the last transaction in the partition, if its result is decided.
    pub(super) fn write_marker(&mut self) {
        if let Some(marker) = self.transactions.unwritten.take() {
            let topic = &mut self.numbers;
            topic.log.put_marker(&marker, topic.lead.epoch);
        }
    }

    /// The report of the client so far.
    pub(super) fn reported(&self) -> Vec<String> {
        self.report.log.values()
    }

    /// Whether the client has reported that it is done, or can only be stopped.
    pub(super) fn is_over(&self) -> bool {
        self.journal.is_flooded() || self.reported().iter().any(|line| line == DONE)
    }
}
