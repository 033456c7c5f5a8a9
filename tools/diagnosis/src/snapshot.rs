//! The state of a cluster at one moment, as a client sees it.
//!
//! Every request has a deadline, and every part records its own failure, so that a dead broker or a missing permission leaves
//! the rest intact. The number of requests follows the number of brokers, not that of topics or groups. Each queue adds one.

pub(crate) mod addresses;
mod faults;
mod groups;
mod left_topics;
mod queues;
pub(crate) mod safety;
pub(crate) mod tiers;
mod transactions;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use highwater_client::moment::now;
use highwater_client::{
    Admin, AdminError, BalanceStatus, BrokerDescription, BrokerEpoch, BrokerLoad,
    ClusterDescription, ErrorCode, LoadQuery, NodeId, PartitionDescription, QuorumDescription,
    Timestamp, TopicDescription,
};
use highwater_protocol::internal_topics::is_internal;
use serde::Serialize;

pub use self::addresses::Probe;
use self::addresses::Prober;
pub use self::faults::Faults;
pub use self::groups::{Group, Groups};
pub use self::queues::Queues;
use self::safety::Safety;
pub use self::tiers::{TierPartition, Tiers};
pub use self::transactions::Transactions;
use crate::condition::{Condition, IsrMins};
use crate::demands::Demand;
use crate::finding::Subject;
use crate::lag::Paces;
use crate::reading::Reading;
use crate::text::{listed, short_duration};

/// A broker waits this long for the controller before it describes the cluster by itself.
const WAIT_FOR_CONTROLLER: Duration = Duration::from_secs(2);

/// A part of a snapshot, or the reason why it is missing.
pub type Part<T> = Result<T, Gap>;

/// Why a snapshot lacks the load of a broker that is fenced, and gives no reason itself.
pub(crate) const INACTIVE: &str = "the broker serves no clients";

/// The reason why a part of a snapshot is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gap {
    /// The [`Scope`] does not include it.
    NotRequested,
    /// There was no response within this time.
    TimedOut(Duration),
    /// The client lacks a permission.
    Refused(String),
    /// There is no connection to the broker.
    Unreachable(String),
    /// The broker responded with an error.
    Failed(String),
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotRequested => f.write_str("not requested"),
            Self::TimedOut(after) => write!(f, "no response within {}", short_duration(*after)),
            Self::Refused(why) | Self::Unreachable(why) | Self::Failed(why) => f.write_str(why),
        }
    }
}

impl From<AdminError> for Gap {
    fn from(error: AdminError) -> Self {
        match error.broker_code() {
            Some(ErrorCode::NotAuthorized) => Self::Refused(error.to_string()),
            Some(ErrorCode::NotCoordinator) => {
                Self::Failed("their coordinator is unavailable".to_owned())
            }
            None if error.is_retriable() => Self::Unreachable(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

/// The parts of a snapshot besides brokers and topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// The metadata quorum and the moves of replicas.
    pub controller: bool,
    /// The load of every broker.
    pub load: LoadScope,
    /// Consumer groups.
    pub groups: GroupScope,
    /// Queues. `Lag` measures the first 100.
    pub queues: GroupScope,
    /// Open transactions.
    pub transactions: bool,
    /// A probe of every advertised address.
    pub addresses: bool,
    /// The settings of every topic on which the promises depend, and the subjects that topics demand.
    pub safety: bool,
    /// Time limit of each request.
    pub deadline: Duration,
}

/// How much of its load a broker reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadScope {
    /// Nothing.
    None,
    /// Its metrics, the last 10 minutes as `recent`, and an hour of history.
    Brokers,
    /// The same, and its topics.
    Topics,
    /// The same, and its replicas.
    Replicas,
}

/// How much a snapshot says about consumer groups, or about queues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupScope {
    /// Nothing.
    None,
    /// All groups, without their lag.
    Names,
    /// All groups, and the lag of at most 1,000, those with members first.
    Lag,
    /// All groups, and the lag of each. Too costly to repeat every few seconds.
    All,
    /// All groups, and the lag of these.
    Named(Vec<String>),
}

impl Scope {
    /// Brokers and topics.
    pub const BASIC: Self = Self {
        controller: false,
        load: LoadScope::None,
        groups: GroupScope::None,
        queues: GroupScope::None,
        transactions: false,
        addresses: false,
        safety: false,
        deadline: Duration::from_secs(2),
    };

    /// All that the brokers can tell at a cost that allows frequent snapshots.
    pub const OVERVIEW: Self = Self::whole(GroupScope::Lag, GroupScope::Lag, false);

    /// All that the checks need.
    pub const EVERYTHING: Self = Self::whole(GroupScope::All, GroupScope::All, true);

    const fn whole(groups: GroupScope, queues: GroupScope, is_thorough: bool) -> Self {
        Self {
            controller: true,
            load: LoadScope::Brokers,
            groups,
            queues,
            transactions: true,
            addresses: is_thorough,
            safety: is_thorough,
            deadline: Duration::from_secs(2),
        }
    }
}

/// The state of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterSnapshot {
    /// The start of the snapshot, by the client's clock.
    pub at: Timestamp,
    /// The brokers and the controller.
    pub cluster: Part<ClusterDescription>,
    /// The topics that the client may describe, by name, with the internal ones.
    pub topics: Part<Vec<TopicDescription>>,
    /// `min.insync.replicas` where it matters.
    pub isr_mins: IsrMins,
    /// Why `isr_mins` has only the defaults, if it has.
    pub isr_mins_gap: Option<Gap>,
    /// By topic, without the internal ones.
    pub(crate) safety: Part<BTreeMap<String, Safety>>,
    /// The demands for subjects that have no version.
    pub(crate) unmet_demands: Part<Vec<Demand>>,
    /// The metadata quorum.
    pub quorum: Part<QuorumDescription>,
    /// Moves of replicas, and absent brokers.
    pub moves: Part<BalanceStatus>,
    /// The load of every broker that has ever started; empty if it was not requested.
    pub loads: BTreeMap<NodeId, Part<Reading>>,
    /// The metrics of the brokers that serve no clients but have responded. They are requested with the loads.
    pub inactive: Vec<BrokerLoad>,
    /// Consumer groups.
    pub groups: Part<Groups>,
    /// Queues.
    pub queues: Part<Queues>,
    /// Open transactions.
    pub transactions: Part<Transactions>,
    /// The advertised addresses of the active brokers.
    pub addresses: Part<Vec<Probe>>,
    /// Tiered storage. It is requested with the loads.
    pub tiers: Part<Tiers>,
}

/// The numbers that the state of a cluster follows from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Brokers that have ever started.
    pub brokers: usize,
    /// Those of them that serve no clients.
    pub fenced: Vec<NodeId>,
    /// All partitions.
    pub partitions: usize,
    /// Partitions that no broker serves.
    pub offline: usize,
    /// Partitions with fewer in-sync replicas than `min.insync.replicas`.
    pub below_min_isr: usize,
    /// Partitions with exactly that many, but not all.
    pub at_min_isr: usize,
    /// Partitions with a replica out of sync, including the three kinds above.
    pub under_replicated: usize,
    /// Partitions whose replicas are being moved.
    pub moving: usize,
}

impl ClusterSnapshot {
    /// The condition of a partition.
    #[must_use]
    pub fn condition(&self, topic: &str, partition: &PartitionDescription) -> Condition {
        self.isr_mins.condition(topic, partition)
    }

    /// The groups that the snapshot has found.
    pub fn all_groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter().flat_map(|all| &all.groups)
    }

    /// The loads of the brokers that responded.
    pub fn readings(&self) -> impl Iterator<Item = (NodeId, &Reading)> {
        let loads = self.loads.iter();
        loads.filter_map(|(node, reading)| Some((*node, reading.as_ref().ok()?)))
    }

    /// Counts brokers and partitions. Missing parts count as empty.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let brokers = self.brokers().unwrap_or_default();
        let fenced = brokers.iter().filter(|broker| broker.fenced);
        let mut counts = Counts {
            brokers: brokers.len(),
            fenced: fenced.map(|broker| broker.node_id).collect(),
            ..Counts::default()
        };
        for topic in self.topics.iter().flatten() {
            for partition in &topic.partitions {
                let condition = self.condition(&topic.name, partition);
                counts.partitions += 1;
                counts.moving += usize::from(partition.is_moving());
                counts.offline += usize::from(condition == Condition::Offline);
                counts.below_min_isr += usize::from(condition == Condition::BelowMinIsr);
                counts.at_min_isr += usize::from(condition == Condition::AtMinIsr);
                counts.under_replicated += usize::from(condition < Condition::Healthy);
            }
        }
        counts
    }

    /// If some replicas of a broker have nowhere to go, says so in a sentence without its end.
    #[must_use]
    pub fn lack_of_successors(&self, node: NodeId) -> Option<String> {
        self.lack_of_successors_in(node, |_| true)
    }

    /// Like [`Self::lack_of_successors`], for a drain, in which internal topics shrink by themselves.
    #[must_use]
    pub fn obstacle_to_drain(&self, node: NodeId) -> Option<String> {
        self.lack_of_successors_in(node, |topic| !is_internal(topic))
    }

    fn lack_of_successors_in(&self, node: NodeId, counts: fn(&str) -> bool) -> Option<String> {
        let mut others = self.brokers().ok()?;
        others.retain(|broker| !broker.fenced && !broker.draining);
        let topics = self.topics.iter().flatten().filter(|t| counts(&t.name));
        let all = topics.flat_map(|t| &t.partitions);
        let own = all.filter(|partition| partition.replicas.contains(&node));
        let stays = |partition: &&PartitionDescription| {
            let has = |node| partition.replicas.contains(&node);
            others.iter().all(|b| has(b.node_id)) && !partition.removing.contains(&node)
        };
        match own.clone().filter(stays).count() {
            0 => None,
            some if some < own.count() => {
                Some(format!("No other broker can take {some} of its replicas"))
            }
            _ => Some("No other broker can take its replicas".to_owned()),
        }
    }

    /// Without a controller nobody notices failures, so the states of brokers and partitions may be outdated.
    pub(crate) fn lacks_controller(&self) -> bool {
        let Ok(cluster) = &self.cluster else {
            // The description takes `WAIT_FOR_CONTROLLER` then, which may exceed the client's time limit. Loads do not wait.
            let readings = self.readings();
            let known = readings.filter_map(|(_, one)| one.gauge("quorum_leader_known"));
            return known.reduce(f64::max).is_some_and(|most| most < 1.0);
        };
        cluster.controller_id.is_none()
    }

    /// Why the states of partitions may be outdated. A client without permissions on the cluster has to trust them.
    pub(crate) fn controller_gap(&self) -> Option<Gap> {
        if self.lacks_controller() {
            let reason = "without a controller, the state of partitions may be outdated";
            return Some(Gap::Failed(reason.to_owned()));
        }
        let gap = self.cluster.as_ref().err();
        gap.filter(|gap| !matches!(gap, Gap::Refused(_))).cloned()
    }

    /// Whether the topics were described by a broker that is behind or cut off, so that the state of their replicas is not known.
    pub(crate) fn leaders_gap(&self) -> Option<Gap> {
        let mut partitions = self.topics.iter().flatten().flat_map(|t| &t.partitions);
        let reason = "the broker that was asked does not know the leaders";
        partitions
            .any(PartitionDescription::is_leader_unknown)
            .then(|| Gap::Failed(reason.to_owned()))
    }

    /// Names the brokers that have not reported their load.
    pub(crate) fn loads_gap(&self) -> Option<Gap> {
        let loads = self.loads.iter();
        let silent = loads.filter_map(|(node, load)| Some((*node, load.as_ref().err()?.clone())));
        brokers_gap(&silent.collect::<Vec<_>>())
    }

    /// The brokers that have ever started. Nodes that never registered may not exist, so they are not missing.
    pub(crate) fn brokers(&self) -> Part<Vec<&BrokerDescription>> {
        let all = self.cluster.as_ref()?.brokers.iter();
        let started = all.filter(|b| b.broker_epoch != BrokerEpoch::ZERO);
        Ok(started.collect())
    }

    /// Fails unless some broker has reported its load.
    pub(crate) fn require_loads(&self) -> Part<()> {
        if self.readings().next().is_some() {
            return Ok(());
        }
        let mut gaps = self.loads.values().filter_map(|load| load.as_ref().err());
        let gap = gaps.next().or(self.topics.as_ref().err());
        Err(gap.cloned().unwrap_or(Gap::NotRequested))
    }

    /// The reading of the broker whose clock is the lower median of all.
    pub(crate) fn median_clock(&self) -> Option<&Reading> {
        let mut readings: Vec<_> = self.readings().map(|(_, reading)| reading).collect();
        readings.sort_by_key(|reading| reading.clock_offset_ms);
        readings.get(readings.len().checked_sub(1)? / 2).copied()
    }

    /// The time since a moment that a broker has stamped, by the cluster's time: the client's clock may differ from it, and
    /// so may that broker's.
    pub(crate) fn age(&self, node: NodeId, moment: Timestamp) -> Duration {
        let reading = self.loads.get(&node).and_then(|load| load.as_ref().ok());
        let now = reading
            .zip(self.median_clock())
            .map_or(self.at.millis(), |(reading, median)| {
                let ahead_ms = reading
                    .clock_offset_ms
                    .saturating_sub(median.clock_offset_ms);
                reading.load.current.end.millis().saturating_sub(ahead_ms)
            });
        let millis = now.saturating_sub(moment.millis());
        Duration::from_millis(millis.try_into().unwrap_or(0))
    }

    fn note_inactive_brokers(&mut self, errors: Vec<(NodeId, Gap)>) {
        let errors = errors.into_iter();
        self.loads
            .extend(errors.map(|(node, gap)| (node, Err(gap))));
        let brokers = self.brokers().unwrap_or_default();
        let nodes: Vec<NodeId> = brokers.iter().map(|broker| broker.node_id).collect();
        for node in nodes {
            let inactive = || Err(Gap::Failed(INACTIVE.to_owned()));
            self.loads.entry(node).or_insert_with(inactive);
        }
    }

    fn missing(at: Timestamp, gap: &Gap) -> Self {
        Self {
            at,
            cluster: Err(gap.into()),
            topics: Err(gap.into()),
            isr_mins: IsrMins::default(),
            isr_mins_gap: Some(gap.into()),
            safety: Err(gap.into()),
            unmet_demands: Err(gap.into()),
            quorum: Err(gap.into()),
            moves: Err(gap.into()),
            loads: BTreeMap::new(),
            inactive: Vec::new(),
            groups: Err(gap.into()),
            queues: Err(gap.into()),
            transactions: Err(gap.into()),
            addresses: Err(gap.into()),
            tiers: Err(gap.into()),
        }
    }
}

/// Lets `?` pass on the gap of a borrowed part.
impl From<&Self> for Gap {
    fn from(gap: &Self) -> Self {
        gap.clone()
    }
}

/// Takes snapshots of one cluster. Remembers the offsets of groups, for their [`Pace`](crate::Pace).
#[derive(Debug)]
pub struct SnapshotTaker {
    admin: Admin,
    paces: Mutex<Paces>,
}

impl SnapshotTaker {
    /// Takes snapshots with the permissions of this client.
    #[must_use]
    pub fn new(admin: Admin) -> Self {
        Self {
            admin,
            paces: Mutex::default(),
        }
    }

    /// Asks the cluster for all parts at the same time.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn snapshot(&self, scope: &Scope) -> ClusterSnapshot {
        let (admin, deadline, at) = (&self.admin, scope.deadline, now());
        let active = match within(deadline, admin.active_brokers()).await {
            Ok(active) => active,
            Err(gap) => return ClusterSnapshot::missing(at, &gap),
        };
        let nodes: Vec<NodeId> = active.iter().map(|broker| broker.node_id).collect();
        let topics_and_groups = async {
            let (topics, listed, queues) = tokio::join!(
                within(deadline, admin.list_all_topics()),
                groups::list(admin, &nodes, scope),
                Queues::list(admin, &nodes, scope)
            );
            let known = topics.as_deref().unwrap_or_default();
            let names = Vec::from_iter(known.iter().map(|topic| topic.name.clone()));
            let (isr_mins, safety, unmet_demands, groups, queues) = tokio::join!(
                within(deadline, IsrMins::ask(admin, known)),
                if_requested(scope.safety, safety::ask(admin, known, deadline)),
                if_requested(
                    scope.safety,
                    within(deadline, Box::pin(Demand::unmet(admin, &names)))
                ),
                async { Ok(groups::locate(admin, listed?, &topics, scope).await) },
                async { queues?.locate(admin, &topics, scope).await }
            );
            (topics, isr_mins, safety, unmet_demands, groups, queues)
        };
        let loads_and_addresses = async {
            if !scope.addresses {
                return (self.loads(&nodes, scope).await, Err(Gap::NotRequested));
            }
            let prober = Prober::new(admin, deadline);
            let (loads, mut probes) =
                tokio::join!(self.loads(&nodes, scope), prober.native(&active));
            probes.extend(prober.kafka(&active, &loads).await);
            (loads, Ok(probes))
        };
        let cluster_and_inactive = async {
            let cluster = within(deadline + WAIT_FOR_CONTROLLER, admin.describe_cluster()).await;
            let inactive = match &cluster {
                // Most of them are dead, and one whose machine is gone costs the whole time limit.
                Ok(cluster) if scope.load != LoadScope::None => {
                    faults::ask_inactive(admin, cluster, &nodes, deadline / 2).await
                }
                _ => (Vec::new(), Vec::new()),
            };
            (cluster, inactive)
        };
        let transactions = transactions::list(admin, &nodes, deadline);
        let tiers = Tiers::ask(admin, &nodes, None, deadline);
        let (of_cluster, quorum, moves, of_topics, (loads, addresses), transactions, tiers) = tokio::join!(
            cluster_and_inactive,
            if_requested(scope.controller, within(deadline, admin.describe_quorum())),
            if_requested(scope.controller, within(deadline, admin.balance_status())),
            topics_and_groups,
            loads_and_addresses,
            if_requested(scope.transactions, transactions),
            if_requested(scope.load != LoadScope::None, tiers),
        );
        let (cluster, (inactive, errors)) = of_cluster;
        let (topics, isr_mins, safety, unmet_demands, mut groups, queues) = of_topics;
        if let (Ok(groups), Ok(mut paces)) = (&mut groups, self.paces.lock()) {
            paces.update(&mut groups.groups, Instant::now());
        }
        let mut snapshot = ClusterSnapshot {
            at,
            cluster,
            topics,
            isr_mins_gap: isr_mins.as_ref().err().cloned(),
            isr_mins: isr_mins.unwrap_or_default(),
            safety,
            unmet_demands,
            quorum,
            moves,
            loads,
            inactive,
            groups,
            queues,
            transactions,
            addresses,
            tiers,
        };
        if scope.load != LoadScope::None {
            snapshot.note_inactive_brokers(errors);
        }
        snapshot
    }

    async fn loads(&self, nodes: &[NodeId], scope: &Scope) -> BTreeMap<NodeId, Part<Reading>> {
        let query = LoadQuery::new()
            .metrics()
            .recent(Reading::RECENT)
            .history(Duration::from_secs(3600));
        let query = &match scope.load {
            LoadScope::None => return BTreeMap::new(),
            LoadScope::Brokers => query,
            LoadScope::Topics => query.topics(),
            LoadScope::Replicas => query.replicas(),
        };
        let loads = of_each(nodes, scope.deadline, |node| async move {
            let (sent, began) = (now(), Instant::now());
            let load = self.admin.describe_load(node, query).await?;
            Ok(Reading::new(load, sent, began.elapsed()))
        });
        loads.await.into_iter().collect()
    }
}

/// Names the brokers without a response, with the reason of the first.
fn brokers_gap(silent: &[(NodeId, Gap)]) -> Option<Gap> {
    let (_, gap) = silent.first()?;
    let brokers = listed(silent.iter().map(|(node, _)| Subject::Broker(*node)));
    Some(Gap::Failed(format!("no data from {brokers}: {gap}")))
}

/// Why a list of groups or transactions is incomplete.
fn coordinators_gap(silent: &[(NodeId, Gap)], loading: u32) -> Option<Gap> {
    let reason = "a coordinator is reading its log, or is unavailable";
    brokers_gap(silent).or_else(|| (loading > 0).then(|| Gap::Failed(reason.to_owned())))
}

async fn within<T>(
    deadline: Duration,
    asking: impl Future<Output = Result<T, AdminError>>,
) -> Part<T> {
    let response = tokio::time::timeout(deadline, asking).await;
    Ok(response.map_err(|_| Gap::TimedOut(deadline))??)
}

async fn if_requested<T>(is_requested: bool, asking: impl Future<Output = Part<T>>) -> Part<T> {
    match is_requested {
        true => asking.await,
        false => Err(Gap::NotRequested),
    }
}

/// Asks several brokers at the same time.
async fn of_each<T, F: Future<Output = Result<T, AdminError>>>(
    nodes: &[NodeId],
    deadline: Duration,
    ask: impl Fn(NodeId) -> F,
) -> Vec<(NodeId, Part<T>)> {
    let mut asking = Vec::new();
    for node in nodes {
        asking.push(within(deadline, ask(*node)));
    }
    let responses = join_all(asking).await;
    nodes.iter().copied().zip(responses).collect()
}

/// Responses by broker, and the brokers without one.
type Responses<T> = (Vec<(NodeId, T)>, Vec<(NodeId, Gap)>);

/// Separates responses from gaps. Without any response the whole part is missing.
fn responses<T>(parts: Vec<(NodeId, Part<T>)>) -> Part<Responses<T>> {
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for (node, part) in parts {
        match part {
            Ok(response) => found.push((node, response)),
            Err(gap) => missing.push((node, gap)),
        }
    }
    match missing.first() {
        Some((_, gap)) if found.is_empty() => Err(gap.into()),
        _ => Ok((found, missing)),
    }
}
