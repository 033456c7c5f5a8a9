//! A workload of producers, readers and probes that continues through broker failures.

mod final_read;
mod members;
mod monitor;
mod plan;
mod probes;
mod producers;
mod readers;
mod tellers;
mod workers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use highwater_client::{
    AdminError, Client, ConnectError, NodeId, PartitionId, PartitionName, ReadError,
};
use thiserror::Error;
use tokio::task::{JoinError, JoinSet};

use self::members::{Members, Slot, Team};
pub use self::monitor::{MemberState, Monitor, Progress};
pub use self::plan::{AccountsPlan, CopyPlan, GroupPlan, Plan, QueuesPlan, TablePlan};
use self::workers::Workers;
use crate::checks;
use crate::event::{Header, Kind, Moment, Op, Phase, Topic, TopicKind};
use crate::file::{FileError, HistoryWriter};
use crate::history::{History, HistoryError};
use crate::recorder::{RecordError, Recorder};
use crate::verdict::Verdict;

/// Time between two checks of [`Workload::settle`].
const SETTLE_POLL: Duration = Duration::from_millis(100);

/// Longest time after which the offsets of a transaction count.
const OFFSETS_WITHIN: Duration = Duration::from_secs(20);

/// Time after which every other producer looks for a new leader. Without it, a suspended leader
/// would know all records when it resumes. The other producers wait for the client's default time.
const IMPATIENT: Duration = Duration::from_secs(1);

/// Reason why a workload failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum WorkloadError {
    /// No seed broker responds.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The history is invalid.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// The history cannot be written.
    #[error(transparent)]
    File(#[from] FileError),
    /// An event could not be recorded.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The offsets of a partition cannot be listed.
    #[error("the offsets of {partition} cannot be listed: {source}")]
    Ends {
        /// The partition.
        partition: PartitionName,
        /// Reason.
        source: AdminError,
    },
    /// A partition cannot be read to its end.
    #[error("{partition} cannot be read to its end: {source}")]
    FinalRead {
        /// The partition.
        partition: PartitionName,
        /// Reason.
        source: ReadError,
    },
    /// Too few records were acknowledged.
    #[error(
        "the producers make no progress: {acked} of {wanted} records acknowledged within {within:?}"
    )]
    NoProgress {
        /// Records acknowledged.
        acked: u64,
        /// Records expected.
        wanted: u64,
        /// Time limit.
        within: Duration,
    },
    /// A task of the workload panicked.
    #[error("a task of the workload failed: {0}")]
    Task(#[from] JoinError),
}

/// A partition that the workload uses.
#[derive(Debug, Clone)]
struct Target {
    topic: Arc<str>,
    kind: TopicKind,
    id: PartitionId,
    /// Its number in the history.
    number: u32,
}

impl Target {
    /// The partitions of all topics, in the order of the history.
    fn all_of(topics: &[Topic]) -> Vec<Self> {
        let mut targets = Vec::new();
        for topic in topics {
            let name: Arc<str> = Arc::from(topic.name.as_str());
            for id in (0..topic.partitions).map(PartitionId::new) {
                targets.push(Self {
                    topic: Arc::clone(&name),
                    kind: topic.kind,
                    id,
                    number: targets.len() as u32,
                });
            }
        }
        targets
    }

    fn name(&self) -> PartitionName {
        PartitionName::new(&*self.topic, self.id)
    }
}

/// State that the tasks of a workload share.
#[derive(Debug)]
struct Shared {
    plan: Plan,
    /// The racks in which readers and members are.
    racks: Vec<String>,
    recorder: Recorder,
    /// All partitions by their number in the history.
    targets: Vec<Target>,
    teams: Vec<Team>,
    /// The members of all teams.
    members: Vec<Slot>,
    /// Whether all members of the consumer group have to stay.
    is_settling: AtomicBool,
    stop: AtomicBool,
    acked: AtomicU64,
    in_doubt: AtomicU64,
    refused: AtomicU64,
    /// Records that readers got.
    read: AtomicU64,
    /// Records and copies that readers got from followers.
    read_from_followers: AtomicU64,
    /// Copies that readers got.
    copied: AtomicU64,
    /// Acknowledged records by partition.
    acked_in: Vec<AtomicU64>,
    gap_ms_max: AtomicU64,
    /// Time of the last acknowledgement by partition, in ns.
    last_ack: Vec<AtomicU64>,
}

impl Shared {
    fn is_over(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// The partitions of each topic.
    fn by_topic(&self) -> impl Iterator<Item = &[Target]> {
        self.targets.chunk_by(|a, b| a.topic == b.topic)
    }
}

/// A running workload.
#[derive(Debug)]
pub struct Workload {
    shared: Arc<Shared>,
    producers: JoinSet<()>,
    members: Members,
    workers: Workers,
    others: JoinSet<()>,
    admin: Client,
}

impl Workload {
    /// Starts producers that send to all partitions of a topic until they are stopped, readers that
    /// follow it, and probes.
    ///
    /// # Errors
    /// [`WorkloadError`] when no seed broker responds.
    pub async fn start(
        seeds: &[String],
        topic: &str,
        partitions: u32,
        producers: u32,
    ) -> Result<Self, WorkloadError> {
        let mut plan = Plan::new(topic, partitions);
        plan.producers = producers;
        Self::start_plan(seeds, plan).await
    }

    /// Starts a workload with these parameters.
    ///
    /// # Errors
    /// [`WorkloadError`] when no seed broker responds or the history cannot be written.
    pub async fn start_plan(seeds: &[String], plan: Plan) -> Result<Self, WorkloadError> {
        Self::start_in_racks(seeds, plan, Vec::new()).await
    }

    /// Like [`Self::start_plan`], with one more reader in each of these racks, and with the members of the groups spread
    /// over them. They read from followers if the brokers allow it.
    ///
    /// # Errors
    /// [`WorkloadError`] when no seed broker responds or the history cannot be written.
    pub async fn start_in_racks(
        seeds: &[String],
        plan: Plan,
        racks: Vec<String>,
    ) -> Result<Self, WorkloadError> {
        let header = Header {
            history: Header::VERSION,
            topics: plan.topics(),
            rules: plan.rules,
            faults_wanted: plan.faults_wanted.clone(),
        };
        let create = |path| HistoryWriter::create(path, &header);
        let writer = plan.file.as_deref().map(create).transpose()?;
        let targets = Target::all_of(&header.topics);
        let recorder = Recorder::new(History::new(header)?, writer);
        let began = recorder.now().ns();
        let last_ack = targets.iter().map(|_| AtomicU64::new(began)).collect();
        let acked_in = targets.iter().map(|_| AtomicU64::new(0)).collect();
        let teams = Team::all_of(&plan, &targets);
        let member_count: u32 = teams.iter().map(Team::members).sum();
        let shared = Arc::new(Shared {
            plan,
            racks,
            recorder,
            targets,
            teams,
            members: (0..member_count).map(|_| Slot::default()).collect(),
            is_settling: AtomicBool::new(false),
            stop: AtomicBool::new(false),
            acked: AtomicU64::new(0),
            acked_in,
            in_doubt: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            read: AtomicU64::new(0),
            read_from_followers: AtomicU64::new(0),
            copied: AtomicU64::new(0),
            gap_ms_max: AtomicU64::new(0),
            last_ack,
        });
        let mut producers = JoinSet::new();
        for number in 0..shared.plan.producers {
            let name = format!("verify-producer-{number}");
            let mut client = Client::builder().seeds(seeds).client_name(name);
            if number % 2 == 0 {
                client = client.request_timeout(IMPATIENT);
            }
            let client = client.connect().await?;
            producers::start(&mut producers, &shared, &client, number);
        }
        let tellers = shared.plan.accounts.as_ref().map_or(0, |plan| plan.tellers);
        for number in 0..tellers {
            let client = connect(seeds, &format!("verify-teller-{number}")).await?;
            producers.spawn(tellers::transfer(Arc::clone(&shared), client, number));
        }
        let mut others = start_readers(&shared, seeds).await?;
        Ok(Self {
            workers: Workers::start(&shared, seeds, &mut others).await?,
            members: Members::start(&shared, seeds),
            shared,
            producers,
            others,
            admin: connect(seeds, "verify-admin").await?,
        })
    }

    /// Records acknowledged so far.
    #[must_use]
    pub fn acked(&self) -> u64 {
        self.shared.acked.load(Ordering::Relaxed)
    }

    /// A monitor for the progress.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        Monitor(Arc::clone(&self.shared))
    }

    /// The longest time in which a producer got no acknowledgement in a partition, in ms, since the
    /// last call.
    #[must_use]
    pub fn take_gap_ms_max(&self) -> u64 {
        self.shared.gap_ms_max.swap(0, Ordering::Relaxed)
    }

    /// Waits until `more` further records are acknowledged.
    ///
    /// # Errors
    /// [`WorkloadError::NoProgress`] when that takes longer than `within`.
    pub async fn progress(&self, more: u64, within: Duration) -> Result<(), WorkloadError> {
        let wanted = self.acked() + more;
        let began = Instant::now();
        while self.acked() < wanted {
            if began.elapsed() > within {
                return Err(WorkloadError::NoProgress {
                    acked: self.acked(),
                    wanted,
                    within,
                });
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// Records the start or end of a fault. `invoke` is the time before the change
    /// ([`Recorder::now`]), and `done` says whether the change succeeded.
    pub fn note_fault(&self, invoke: Moment, fault: &str, target: &str, phase: Phase, done: bool) {
        let kind = if done { Kind::Ok } else { Kind::Fail };
        let op = Op::Fault {
            fault: fault.to_owned(),
            target: target.to_owned(),
            phase,
        };
        self.shared.recorder.record("faults", invoke, kind, op);
    }

    /// The time of the history.
    #[must_use]
    pub fn now(&self) -> Moment {
        self.shared.recorder.now()
    }

    /// Kills a member of the consumer group: it ends without leaving the group. Unless it is brought
    /// back, it stays down.
    pub fn kill_member(&self, member: usize) {
        self.set_down(member, true);
    }

    /// Brings back a member that was killed.
    pub fn restart_member(&self, member: usize) {
        self.set_down(member, false);
    }

    fn set_down(&self, member: usize, is_down: bool) {
        if let Some(slot) = self.shared.members.get(member) {
            slot.is_down.store(is_down, Ordering::Relaxed);
        }
    }

    /// Records that all faults are lifted, and waits until every partition has recovered: it
    /// accepts and returns a record, the consumer group commits it, and all its replicas are in
    /// sync. From now on, members of the group stay in it. Returns whether that
    /// happened within [`Rules::heal_ms_max`]; if not, the verdict names the missing conditions.
    pub async fn settle(&self) -> bool {
        let recorder = &self.shared.recorder;
        self.shared.is_settling.store(true, Ordering::Relaxed);
        recorder.record("faults", recorder.now(), Kind::Ok, Op::Settle);
        let bound = Duration::from_millis(self.shared.plan.rules.heal_ms_max);
        let began = Instant::now();
        loop {
            self.describe().await;
            if recorder.look(checks::is_whole) {
                return true;
            }
            if began.elapsed() > bound {
                return false;
            }
            tokio::time::sleep(SETTLE_POLL).await;
        }
    }

    async fn describe(&self) {
        for targets in self.shared.by_topic() {
            let recorder = &self.shared.recorder;
            let invoke = recorder.now();
            let topic = &targets[0].topic;
            let described = match self.admin.admin().describe_topic(topic).await {
                Ok(described) => described,
                Err(error) => {
                    tracing::debug!(%error, "{topic} cannot be described");
                    return;
                }
            };
            for p in described.partitions {
                let ids = |nodes: &[NodeId]| nodes.iter().map(|n| n.get()).collect();
                let op = Op::Describe {
                    partition: targets[0].number + p.partition.get(),
                    leader: p.leader.map(NodeId::get),
                    replicas: ids(&p.replicas),
                    isr: ids(&p.isr),
                };
                recorder.record("admin", invoke, Kind::Ok, op);
            }
        }
    }

    /// Stops the producers once all their records have an outcome, the consumer group once its
    /// members have left, the workers once the queues are empty, then the readers.
    ///
    /// # Errors
    /// [`WorkloadError::Task`] when a task panicked.
    pub async fn stop(mut self) -> Result<Stopped, WorkloadError> {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.producers.join_next().await {
            ended?;
        }
        self.members.join().await?;
        self.workers.finish(&self.shared).await?;
        // Their responses may never come, and unfinished probes are not recorded.
        self.others.abort_all();
        while let Some(ended) = self.others.join_next().await {
            ended.or_else(|e| if e.is_cancelled() { Ok(()) } else { Err(e) })?;
        }
        Ok(Stopped {
            gap_ms_max: self.shared.gap_ms_max.load(Ordering::Relaxed),
            shared: self.shared,
            readings: AtomicU64::new(0),
        })
    }
}

/// A stopped workload.
#[derive(Debug)]
pub struct Stopped {
    shared: Arc<Shared>,
    /// Number of final reads so far.
    readings: AtomicU64,
    /// The longest time in which a producer got no acknowledgement in a partition, in ms, since the
    /// last call of [`Workload::take_gap_ms_max`].
    pub gap_ms_max: u64,
}

impl Stopped {
    /// Records acknowledged.
    #[must_use]
    pub fn acked(&self) -> u64 {
        self.shared.acked.load(Ordering::Relaxed)
    }

    /// Records refused or in doubt: their producer got an error.
    #[must_use]
    pub fn in_doubt(&self) -> u64 {
        let refused = self.shared.refused.load(Ordering::Relaxed);
        refused + self.shared.in_doubt.load(Ordering::Relaxed)
    }

    /// Reads all partitions from start to end and evaluates the history. May be called again: the
    /// records of the first read must then still be there.
    ///
    /// # Errors
    /// [`WorkloadError`] when a partition cannot be read or the history cannot be written.
    pub async fn check(&self, seeds: &[String]) -> Result<Verdict, WorkloadError> {
        let round = self.readings.fetch_add(1, Ordering::Relaxed);
        let client = connect(seeds, "verify-final").await?;
        final_read::read_all(&self.shared, &client, round).await?;
        let recorder = &self.shared.recorder;
        let began = Instant::now();
        loop {
            members::read_offsets(&self.shared, &client).await;
            // The offsets of the last transactions count a little later than their records.
            if recorder.look(checks::is_copied) || began.elapsed() > OFFSETS_WITHIN {
                break;
            }
            tokio::time::sleep(SETTLE_POLL).await;
        }
        recorder.record("workload", recorder.now(), Kind::Ok, Op::End);
        recorder.flush()?;
        Ok(recorder.look(Verdict::of))
    }

    /// Evaluates the history without a final read, for a cluster that cannot be read any more. The
    /// verdict is invalid or insufficient.
    ///
    /// # Errors
    /// [`WorkloadError::Record`] when the history cannot be written.
    pub fn check_unread(&self) -> Result<Verdict, WorkloadError> {
        self.shared.recorder.flush()?;
        Ok(self.shared.recorder.look(Verdict::of))
    }
}

/// Starts everything that reads until it is aborted.
async fn start_readers(
    shared: &Arc<Shared>,
    seeds: &[String],
) -> Result<JoinSet<()>, ConnectError> {
    let mut tasks = JoinSet::new();
    let mut racks: Vec<Option<String>> = vec![None; shared.plan.readers as usize];
    racks.extend(shared.racks.iter().cloned().map(Some));
    for (number, rack) in racks.into_iter().enumerate() {
        let client = connect(seeds, &format!("verify-reader-{number}")).await?;
        for targets in shared.by_topic() {
            let (shared, client) = (Arc::clone(shared), client.clone());
            let reader = readers::follow(shared, client, targets.to_vec(), number, rack.clone());
            tasks.spawn(reader);
        }
    }
    let client = connect(seeds, "verify-probe").await?;
    probes::start(&mut tasks, shared, &client);
    for targets in shared.by_topic() {
        if targets[0].kind == TopicKind::Table {
            let (shared, table) = (Arc::clone(shared), targets.to_vec());
            tasks.spawn(final_read::read_repeatedly(shared, client.clone(), table));
        }
    }
    tasks.spawn(members::watch_offsets(Arc::clone(shared), client));
    Ok(tasks)
}

async fn connect(seeds: &[String], name: &str) -> Result<Client, ConnectError> {
    let builder = Client::builder().seeds(seeds.to_vec());
    builder.client_name(name).connect().await
}
