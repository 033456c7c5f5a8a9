//! Parameters of a workload.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use highwater_client::NewQueue;

use crate::event::{Queue, Rules, Topic, TopicKind};

/// Parameters of a workload. All except the topic and its partitions have a default.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The topic, which must exist.
    pub topic: String,
    /// Number of its partitions.
    pub partitions: u32,
    /// Producers, each with a connection of its own. Default: 2.
    pub producers: u32,
    /// Readers that follow all partitions. Default: 1.
    pub readers: u32,
    /// Records per second of all producers together; `None`: as many as are acknowledged.
    pub rate: Option<u64>,
    /// Size of a value in bytes; at least the size of its id and checksum, about 20. Default: 64.
    pub value_bytes: usize,
    /// Texts for the values, in turn. Default: none, values are filled up to `value_bytes`.
    pub texts: Arc<[Vec<u8>]>,
    /// Unacknowledged records of one producer. Default: 20.
    pub in_flight: usize,
    /// Delivery timeout of a record. Default: 60 s.
    pub delivery_timeout: Duration,
    /// Interval of the probes of each partition. Default: 100 ms.
    pub probe_every: Duration,
    /// Rules for the checks. They also configure the producers.
    pub rules: Rules,
    /// Kinds of faults without which the run is insufficient.
    pub faults_wanted: Vec<String>,
    /// A consumer group that reads the topic. Default: none.
    pub group: Option<GroupPlan>,
    /// A table in another topic, which is written and read at the same time. Default: none.
    pub table: Option<TablePlan>,
    /// An application that copies a topic exactly once. Default: none.
    pub copy: Option<CopyPlan>,
    /// Transfers between accounts. Default: none.
    pub accounts: Option<AccountsPlan>,
    /// Queues with workers. Default: none.
    pub queues: Option<QueuesPlan>,
    /// File for the history.
    pub file: Option<PathBuf>,
}

/// A consumer group of the workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupPlan {
    /// Its name.
    pub name: String,
    /// Number of its members. Each is a client of its own.
    pub members: u32,
    /// Whether members leave, are killed and suspended, and come back, until
    /// [`Workload::settle`](super::Workload::settle).
    pub turnover: bool,
}

/// A table of the workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TablePlan {
    /// Its topic, which must exist, with `cleanup.policy = compact` and a `delete.retention.ms` of at
    /// least [`TablePlan::DELETIONS_STAY`].
    pub topic: String,
    /// Number of the topic's partitions.
    pub partitions: u32,
    /// Changes per second of all producers together.
    pub rate: u64,
}

/// An application of the workload that reads a topic and writes another one, in transactions. Its
/// instances share a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyPlan {
    /// The topic that it reads, which must exist. The producers of the workload write to it.
    pub source: String,
    /// The topic that it writes, which must exist.
    pub copy: String,
    /// Number of partitions of each of them.
    pub partitions: u32,
    /// Records per second of all producers together.
    pub rate: u64,
    /// Its consumer group.
    pub group: GroupPlan,
}

/// Accounts of the workload. Each transfer is a transaction that writes to two partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountsPlan {
    /// The topic, which must exist.
    pub topic: String,
    /// Number of its partitions.
    pub partitions: u32,
    /// Number of producers, each with a transactional id of its own.
    pub tellers: u32,
}

/// Two queues of the workload, which read the same topic. One of them has order by key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuesPlan {
    /// The topic, which must exist and keep its records. The producers of the workload write to it.
    pub topic: String,
    /// Number of its partitions.
    pub partitions: u32,
    /// The topic for the dead letters of both queues, which must exist.
    pub dead_letters: String,
    /// Records per second of all producers together.
    pub rate: u64,
    /// Workers of each queue.
    pub workers: u32,
}

impl QueuesPlan {
    /// The queues.
    #[must_use]
    pub fn queues(&self) -> [Queue; 2] {
        [("", false), ("-by-key", true)].map(|(suffix, ordered)| Queue {
            name: format!("{}{suffix}", self.topic),
            ordered,
        })
    }

    /// The queues as they must be created. Leases run out during a fault, but attempts never do: the checks rely on that.
    pub fn new_queues(&self) -> [NewQueue; 2] {
        self.queues().map(|queue| {
            NewQueue::new(queue.name)
                .topic(&self.topic)
                .config("order", if queue.ordered { "key" } else { "none" })
                .config("dead.letters", &self.dead_letters)
                .config("lease", "2s")
                .config("backoff", "10ms..100ms")
                .config("attempts", "10000")
        })
    }
}

impl TablePlan {
    /// A reader of the whole table that takes longer may miss deletions.
    pub const DELETIONS_STAY: Duration = Duration::from_secs(10);
}

impl Plan {
    /// A plan with the defaults.
    pub fn new(topic: impl Into<String>, partitions: u32) -> Self {
        Self {
            topic: topic.into(),
            partitions,
            producers: 2,
            readers: 1,
            rate: None,
            value_bytes: 64,
            texts: Arc::new([]),
            in_flight: 20,
            delivery_timeout: Duration::from_secs(60),
            probe_every: Duration::from_millis(100),
            rules: Rules::default(),
            faults_wanted: Vec::new(),
            group: None,
            table: None,
            copy: None,
            accounts: None,
            queues: None,
            file: None,
        }
    }

    /// All topics, in the order in which the history numbers their partitions.
    pub(super) fn topics(&self) -> Vec<Topic> {
        let mut stream = Topic::new(&self.topic, self.partitions, TopicKind::Stream);
        stream.groups = self.group.iter().map(|group| group.name.clone()).collect();
        let mut topics = vec![stream];
        if let Some(plan) = &self.table {
            topics.push(Topic::new(&plan.topic, plan.partitions, TopicKind::Table));
        }
        if let Some(plan) = &self.copy {
            let mut source = Topic::new(&plan.source, plan.partitions, TopicKind::Stream);
            source.groups.push(plan.group.name.clone());
            let mut copy = Topic::new(&plan.copy, plan.partitions, TopicKind::Copy);
            copy.source = Some(plan.source.clone());
            topics.extend([source, copy]);
        }
        if let Some(plan) = &self.accounts {
            let accounts = Topic::new(&plan.topic, plan.partitions, TopicKind::Accounts);
            topics.push(accounts);
        }
        if let Some(plan) = &self.queues {
            let mut jobs = Topic::new(&plan.topic, plan.partitions, TopicKind::Stream);
            jobs.queues = plan.queues().into();
            topics.push(jobs);
        }
        topics
    }
}
