//! A fake cluster with the topic `t`, and the changes that the model makes to it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use highwater_client::ErrorCode;
use highwater_protocol::api::Api;
use highwater_protocol::random::Random;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::plan::Settings;
use super::receipts::Id;
use super::timing::pause;
use crate::support::{BrokerAction, CoordinatorAction, FakeBroker};

const BROKERS: u32 = 3;

/// A batch from a lost connection is appended after so many further ones have arrived.
pub const LATE_BY: usize = 3;

/// A record in the log.
#[derive(Debug)]
pub struct Stored {
    pub id: Id,
    pub key: Option<Vec<u8>>,
}

/// The records of all partitions. Their places are their offsets.
pub type Log = Vec<Vec<Stored>>;

/// A partition and an offset.
pub type Place = (u32, u64);

pub fn record_at(log: &Log, (partition, offset): Place) -> Option<&Stored> {
    log.get(partition as usize)?.get(offset as usize)
}

pub fn ends_of(log: &Log) -> Vec<u64> {
    log.iter().map(|records| records.len() as u64).collect()
}

/// What happens to a batch. A response never denies an append that has happened.
#[derive(Debug, Clone, Copy)]
pub enum BatchFault {
    RespondSlowly,
    Refuse(ErrorCode),
    AppendAndRefuse(ErrorCode),
    HangUp,
    AppendAndHangUp,
    HangUpAndAppendLate,
    LoseResponse,
}

const CALM_BATCH_FAULTS: [BatchFault; 6] = [
    BatchFault::RespondSlowly,
    BatchFault::RespondSlowly,
    BatchFault::Refuse(ErrorCode::NotEnoughReplicas),
    BatchFault::Refuse(ErrorCode::InvalidTimestamp),
    BatchFault::AppendAndRefuse(ErrorCode::NotLeader),
    BatchFault::AppendAndRefuse(ErrorCode::NotEnoughReplicasAfterAppend),
];

const ROUGH_BATCH_FAULTS: [BatchFault; 4] = [
    BatchFault::HangUp,
    BatchFault::AppendAndHangUp,
    BatchFault::HangUpAndAppendLate,
    BatchFault::LoseResponse,
];

const GROUP_FAULTS: [CoordinatorAction; 4] = [
    CoordinatorAction::Refuse(ErrorCode::CoordinatorLoading),
    CoordinatorAction::Lose,
    CoordinatorAction::RespondToNobody,
    CoordinatorAction::HangUp,
];

impl BatchFault {
    fn verdict(self) -> BrokerAction {
        match self {
            Self::RespondSlowly => {
                let (held, released) = oneshot::channel();
                tokio::spawn(async move {
                    pause(30).await;
                    drop(held);
                });
                BrokerAction::AppendAndHold(released)
            }
            Self::Refuse(code) => BrokerAction::Refuse(code),
            Self::AppendAndRefuse(code) => BrokerAction::AppendAndRefuse(code),
            Self::HangUp => BrokerAction::HangUp,
            Self::AppendAndHangUp => BrokerAction::AppendAndHangUp,
            Self::HangUpAndAppendLate => BrokerAction::HangUpAndAppendLate(LATE_BY),
            Self::LoseResponse => BrokerAction::AppendAndForget,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub enum Change {
    Lead {
        partition: u32,
        leader: Option<u32>,
    },
    AddPartition,
    /// The next batches meet this fault.
    Batches(BatchFault, usize),
    HangUp(u32),
    /// With `is_replaced`, another broker takes over its roles.
    Stop {
        node: u32,
        is_replaced: bool,
    },
    Coordinate(u32),
    /// The next request of this API meets a fault.
    GroupRequest(Api, CoordinatorAction),
    /// All requests to the coordinator meet a fault, until the cluster heals.
    GroupRequests(CoordinatorAction),
    /// The coordinator's clock jumps, so it ends sessions whose members still rely on them.
    SkipSessions,
    /// All brokers run, all partitions have leaders, and no fault is left.
    Heal,
}

impl Change {
    pub fn random(random: &mut Random, is_calm: bool, partitions: u32) -> Self {
        let node = 1 + random.below(BROKERS as usize) as u32;
        let partition = random.below(partitions as usize) as u32;
        match random.below(if is_calm { 5 } else { 16 }) {
            0..=1 => Self::Lead {
                partition,
                leader: Some(node),
            },
            2 => Self::Lead {
                partition,
                leader: None,
            },
            3..=4 => Self::Batches(*random.one_of(&CALM_BATCH_FAULTS), 1 + random.below(4)),
            5..=6 => Self::Batches(*random.one_of(&ROUGH_BATCH_FAULTS), 1),
            7..=8 => Self::HangUp(node),
            9..=10 => Self::Stop {
                node,
                is_replaced: random.one_in(2),
            },
            11 => Self::Coordinate(node),
            12..=13 => {
                let api = *random.one_of(&[Api::GroupHeartbeat, Api::OffsetCommit]);
                Self::GroupRequest(api, *random.one_of(&GROUP_FAULTS))
            }
            14 => Self::GroupRequests(*random.one_of(&GROUP_FAULTS)),
            _ => Self::SkipSessions,
        }
    }
}

/// The faults that wait for their requests.
#[derive(Debug, Default)]
struct Faults {
    batches: VecDeque<BatchFault>,
    group_requests: VecDeque<(Api, CoordinatorAction)>,
    all_group_requests: Option<CoordinatorAction>,
}

impl Faults {
    fn of_group_request(&mut self, api: Api) -> CoordinatorAction {
        let place = self.group_requests.iter().position(|(of, _)| *of == api);
        let own = place.and_then(|place| self.group_requests.remove(place));
        let verdict = own.map(|(_, verdict)| verdict).or(self.all_group_requests);
        verdict.unwrap_or(CoordinatorAction::Respond)
    }
}

pub struct Cluster {
    brokers: Vec<FakeBroker>,
    stopped: BTreeSet<u32>,
    leaders: Vec<Option<u32>>,
    coordinator: u32,
    faults: Arc<Mutex<Faults>>,
}

impl Cluster {
    pub async fn start(settings: Settings) -> Self {
        let brokers = FakeBroker::cluster(BROKERS).await;
        brokers[0].topic("t", settings.partitions as usize);
        let faults = Arc::<Mutex<Faults>>::default();
        let (of_batches, of_groups) = (Arc::clone(&faults), Arc::clone(&faults));
        brokers[0].on_produce(move |call| {
            if call.bytes > settings.batch_bytes_max {
                return BrokerAction::Refuse(ErrorCode::BatchTooLarge);
            }
            let fault = of_batches.lock().batches.pop_front();
            fault.map_or(BrokerAction::Append, BatchFault::verdict)
        });
        brokers[0].on_group_request(move |call| of_groups.lock().of_group_request(call.api));
        Self {
            brokers,
            stopped: BTreeSet::new(),
            leaders: vec![Some(1); settings.partitions as usize],
            coordinator: 1,
            faults,
        }
    }

    pub fn addresses(&self) -> Vec<String> {
        self.brokers.iter().map(FakeBroker::address).collect()
    }

    pub fn log(&self) -> Log {
        let of_partition = |partition: u32| -> Vec<Stored> {
            let records = self.brokers[0].records("t", partition).into_iter();
            let stored = records.map(|record| Stored {
                id: Id::of(&record.value),
                key: record.key,
            });
            stored.collect()
        };
        (0..self.partitions()).map(of_partition).collect()
    }

    /// Refuses all further batches for good, so that the requests of producers which have ended change the log no more.
    pub fn seal(&self) {
        self.brokers[0].on_produce(|_| BrokerAction::Refuse(ErrorCode::InvalidRequest));
    }

    pub async fn change(&mut self, change: Change) {
        match change {
            Change::Lead { partition, leader } => self.lead(partition, leader),
            Change::AddPartition => {
                self.brokers[0].add_partition("t");
                self.leaders.push(Some(1));
            }
            Change::Batches(fault, count) => {
                let faults = std::iter::repeat_n(fault, count);
                self.faults.lock().batches.extend(faults);
            }
            Change::HangUp(node) => self.broker(node).hang_up(),
            Change::Stop { node, is_replaced } => {
                self.stopped.insert(node);
                self.broker(node).stop().await;
                if is_replaced {
                    self.replace(node);
                }
            }
            Change::Coordinate(node) => self.coordinate(node),
            Change::GroupRequest(api, verdict) => {
                self.faults.lock().group_requests.push_back((api, verdict));
            }
            Change::GroupRequests(verdict) => self.faults.lock().all_group_requests = Some(verdict),
            Change::SkipSessions => self.brokers[0].skip(Duration::from_secs(5)),
            Change::Heal => self.heal().await,
        }
    }

    fn partitions(&self) -> u32 {
        self.leaders.len() as u32
    }

    fn broker(&mut self, node: u32) -> &mut FakeBroker {
        &mut self.brokers[node as usize - 1]
    }

    fn lead(&mut self, partition: u32, leader: Option<u32>) {
        self.leaders[partition as usize] = leader;
        self.brokers[0].lead("t", partition, leader);
    }

    fn coordinate(&mut self, node: u32) {
        self.coordinator = node;
        self.broker(node).coordinate();
    }

    fn replace(&mut self, node: u32) {
        let Some(successor) = (1..=BROKERS).find(|other| !self.stopped.contains(other)) else {
            return;
        };
        for partition in 0..self.partitions() {
            if self.leaders[partition as usize] == Some(node) {
                self.lead(partition, Some(successor));
            }
        }
        if self.coordinator == node {
            self.coordinate(successor);
        }
    }

    async fn heal(&mut self) {
        *self.faults.lock() = Faults::default();
        for node in std::mem::take(&mut self.stopped) {
            self.broker(node).restart().await;
        }
        for partition in 0..self.partitions() {
            if self.leaders[partition as usize].is_none() {
                self.lead(partition, Some(1 + partition % BROKERS));
            }
        }
    }
}
