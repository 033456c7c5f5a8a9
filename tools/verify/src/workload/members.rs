//! The members of the consumer groups. Each is a client in a thread of its own. So it can be suspended
//! as a whole, and can end without a word, like a process.

mod copy;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use highwater_client::{
    Client, Commit, ConnectError, ConsumeError, Consumer, Offset, PartitionId, PartitionName,
    ReadBatch, ReadError, Rebalance, Start, TransactionError,
};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

use super::monitor::MemberState;
use super::readers::{ReaderPosition, poll_of};
use super::{GroupPlan, Plan, Shared, Target, WorkloadError};
use crate::event::{Kind, Moment, Op, Ownership, Purpose};
use crate::recorder::Recorder;

/// Session timeout: other members get the partitions of a killed member after this time.
const SESSION: Duration = Duration::from_secs(3);

/// Longest time for which a member may keep partitions that others need.
const REBALANCE: Duration = Duration::from_secs(10);

/// Time between two commits. Each takes some ms.
const COMMIT_EVERY: Duration = Duration::from_millis(50);

/// Longest wait for a commit.
const COMMIT_WITHIN: Duration = Duration::from_secs(5);

/// Time that a member needs to give up partitions, like an application that finishes its work.
const FINISH: Duration = Duration::from_millis(20);

/// Longest time to leave the group.
const LEAVE_WITHIN: Duration = Duration::from_secs(5);

/// Interval at which a member looks whether its life goes on.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Pause after an error, and before a member comes back.
const PAUSE: Duration = Duration::from_millis(100);

/// Lives after the end of the workload, to end a transaction that was left open.
const LAST_LIVES_MAX: u32 = 5;

/// Time between two requests for the committed offsets.
const OFFSETS_EVERY: Duration = Duration::from_millis(250);

/// What happens to a member.
#[derive(Debug, Clone, Copy)]
enum MemberEvent {
    /// It commits and leaves.
    Leave,
    /// It ends without a word.
    Kill,
    /// The application drops it, and it leaves in the background.
    Drop,
    /// It is suspended for this time.
    Suspend(Duration),
}

/// The turns of all members. Each begins at another one.
const TURNS: [MemberEvent; 5] = [
    MemberEvent::Kill,
    MemberEvent::Suspend(Duration::from_secs(1)),
    MemberEvent::Leave,
    // Longer than its session: others take over, and it must notice when it resumes.
    MemberEvent::Suspend(Duration::from_secs(5)),
    MemberEvent::Drop,
];

/// How the life of a member ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// It has left the group, and no transaction is open.
    Left,
    /// It has ended without a word.
    Killed,
}

/// Why the life of a member ended early.
#[derive(Debug, Error)]
enum MemberError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

/// A consumer group of the workload.
#[derive(Debug, Clone)]
pub(super) struct Team {
    group: GroupPlan,
    /// The topic that it reads, and the number of its first partition in the history.
    topic: Arc<str>,
    first: u32,
    /// The topic to which it copies the records.
    copy: Option<Arc<str>>,
}

impl Team {
    /// All groups of a plan.
    pub(super) fn all_of(plan: &Plan, targets: &[Target]) -> Vec<Self> {
        let team = |group: &GroupPlan, topic: &str, copy: Option<&str>| {
            let of_topic = targets.iter().find(|target| *target.topic == *topic)?;
            Some(Self {
                group: group.clone(),
                topic: Arc::clone(&of_topic.topic),
                first: of_topic.number,
                copy: copy.map(Arc::from),
            })
        };
        let readers = plan.group.iter();
        let readers = readers.filter_map(|group| team(group, &plan.topic, None));
        let copiers = plan.copy.iter();
        let copiers = copiers.filter_map(|p| team(&p.group, &p.source, Some(&p.copy)));
        readers.chain(copiers).collect()
    }

    pub(super) fn members(&self) -> u32 {
        self.group.members
    }
}

/// Place of a member in the group. When one ends, the next one begins.
#[derive(Debug, Default)]
pub(super) struct Slot {
    pub(super) state: Mutex<MemberState>,
    /// Whether the member is killed and stays down.
    pub(super) is_down: AtomicBool,
}

/// The threads of the members. They end soon after this is dropped.
#[derive(Debug)]
pub(super) struct Members {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Drop for Members {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

impl Members {
    pub(super) fn start(shared: &Arc<Shared>, seeds: &[String]) -> Self {
        let teams = shared.teams.iter();
        let members = teams.flat_map(|team| (0..team.members()).map(move |_| team));
        let threads = (0u32..).zip(members).map(|(number, team)| {
            let (shared, seeds, team) = (Arc::clone(shared), seeds.to_vec(), team.clone());
            thread::spawn(move || run(&shared, &seeds, &team, number))
        });
        Self {
            threads: threads.collect(),
            shared: Arc::clone(shared),
        }
    }

    /// Waits until all members have left.
    pub(super) async fn join(&mut self) -> Result<(), WorkloadError> {
        let threads = std::mem::take(&mut self.threads);
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                if let Err(panic) = thread.join() {
                    std::panic::resume_unwind(panic);
                }
            }
        });
        Ok(joined.await?)
    }
}

/// The lives of one member, until the workload ends.
fn run(shared: &Arc<Shared>, seeds: &[String], team: &Team, number: u32) {
    let mut turn = number as usize * 2;
    let mut lives_left = LAST_LIVES_MAX;
    let mut has_left = true;
    for life in 0u32.. {
        let slot = &shared.members[number as usize];
        while slot.is_down.load(Ordering::Relaxed) && !shared.is_over() {
            thread::sleep(LOOK_EVERY);
        }
        if shared.is_over() {
            // The next life ends a transaction that the last one has left open.
            let is_clean = has_left || team.copy.is_none();
            if is_clean || lives_left == 0 {
                return;
            }
            lives_left -= 1;
        }
        let runtime = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                tracing::debug!(%error, "no runtime for a member");
                thread::sleep(PAUSE);
                continue;
            }
        };
        let member = Arc::new(Member {
            shared: Arc::clone(shared),
            number,
            process: format!("member-{number}.{life}"),
            team: team.clone(),
            transactions: AtomicU32::new(0),
            owned: Mutex::default(),
        });
        slot.state.lock().is_up = true;
        let lived = runtime.block_on(Arc::clone(&member).live(seeds, &mut turn));
        // Ends the client's tasks, too. So a member that is killed cannot tell the cluster.
        runtime.shutdown_background();
        member.owned.lock().clear();
        member.show(0);
        slot.state.lock().is_up = false;
        has_left = matches!(lived, Ok(End::Left));
        if let Err(error) = lived {
            tracing::debug!(%error, "{} ended", member.process);
            thread::sleep(PAUSE);
        }
    }
}

/// One life of a member.
#[derive(Debug)]
struct Member {
    shared: Arc<Shared>,
    number: u32,
    process: String,
    team: Team,
    /// Number of its transactions.
    transactions: AtomicU32,
    /// By partition.
    owned: Mutex<BTreeMap<u32, Owned>>,
}

/// A partition that the member owns.
#[derive(Debug, Default)]
struct Owned {
    place: Option<ReaderPosition>,
    /// The last records that it handled.
    handled: Option<ReadBatch>,
}

impl Member {
    async fn live(self: Arc<Self>, seeds: &[String], turn: &mut usize) -> Result<End, MemberError> {
        // Without a thread of its own, the client stops with this one, as if its process were killed or suspended.
        let client = Client::builder().seeds(seeds.to_vec()).own_thread(false);
        let client = client.client_name(&self.process).connect().await?;
        let mut copier = match &self.team.copy {
            Some(topic) => Some(self.copier(&client, topic).await?),
            None => None,
        };
        let mut consumer = self.join(&client).await?;
        let mut turn_at = Instant::now() + self.time_to_turn(*turn);
        let mut commit_at = Instant::now();
        let mut interruption = None;
        loop {
            if self.shared.is_over() {
                consumer.close(LEAVE_WITHIN).await?;
                return Ok(End::Left);
            }
            if self.slot().is_down.load(Ordering::Relaxed) {
                return Ok(End::Killed);
            }
            let is_settling = self.shared.is_settling.load(Ordering::Relaxed);
            if self.team.group.turnover && !is_settling && Instant::now() >= turn_at {
                let next = TURNS[*turn % TURNS.len()];
                *turn += 1;
                tracing::debug!("{}: {next:?}", self.process);
                match next {
                    MemberEvent::Leave => {
                        consumer.close(LEAVE_WITHIN).await?;
                        return Ok(End::Left);
                    }
                    MemberEvent::Drop => {
                        drop(consumer);
                        sleep(PAUSE).await;
                        return Ok(End::Left);
                    }
                    MemberEvent::Kill | MemberEvent::Suspend(_) => interruption = Some(next),
                }
                turn_at = Instant::now() + self.time_to_turn(*turn);
            }
            let next = next_batch(&mut consumer, &self.shared.recorder);
            let (at, batch) = match timeout(LOOK_EVERY, next).await {
                // A dropped call loses nothing.
                Err(_) => continue,
                Ok((at, Ok(Some(batch)))) => (at, batch),
                Ok((_, Ok(None))) => return Ok(End::Left),
                Ok((_, Err(error))) if error.is_retriable() => {
                    tracing::debug!(%error, "{} goes on", self.process);
                    sleep(PAUSE).await;
                    continue;
                }
                Ok((_, Err(error))) => return Err(error.into()),
            };
            if let Some(copier) = &mut copier {
                let first = (at, batch);
                let end = self.copy(&mut consumer, copier, first, interruption.take());
                if let Some(end) = end.await? {
                    return Ok(end);
                }
                continue;
            }
            self.handle(at, &batch)?;
            match interruption.take() {
                // Suspends also the client's tasks, which run on this thread. The commit may come too
                // late.
                Some(MemberEvent::Suspend(time)) => thread::sleep(time),
                Some(_) => return Ok(End::Killed),
                None if Instant::now() < commit_at => {
                    // The next commit includes it.
                    consumer.mark(&batch);
                    continue;
                }
                None => {}
            }
            self.commit(&consumer, &batch).await;
            commit_at = Instant::now() + COMMIT_EVERY;
        }
    }

    async fn join(self: &Arc<Self>, client: &Client) -> Result<Consumer, MemberError> {
        let member = Arc::clone(self);
        let mut consumer = client
            .consumer(&self.team.group.name)
            .topics([&*self.team.topic])
            .start(Start::Beginning)
            .commit(Commit::Manual)
            .session_timeout(SESSION)
            .rebalance_timeout(REBALANCE)
            .on_rebalance(move |change| {
                let member = Arc::clone(&member);
                async move { member.follow(change).await }
            });
        let rack = self.shared.racks.iter().cycle().nth(self.number as usize);
        if let Some(rack) = rack {
            consumer = consumer.rack(rack);
        }
        Ok(consumer.build().await?)
    }

    /// The number of a partition in the history.
    fn number_of(&self, partition: PartitionId) -> u32 {
        self.team.first + partition.get()
    }

    fn slot(&self) -> &Slot {
        &self.shared.members[self.number as usize]
    }

    /// Between 2 and 4 s, so that members meet in all states.
    fn time_to_turn(&self, turn: usize) -> Duration {
        let step = (turn * 7 + self.number as usize * 3) % 10;
        Duration::from_millis(2000 + 200 * step as u64)
    }

    fn handle(&self, at: Moment, batch: &ReadBatch) -> Result<(), ReadError> {
        let partition = self.number_of(batch.partition());
        let op = {
            let mut owned = self.owned.lock();
            let owned = owned.entry(partition).or_default();
            let first = batch.records().next().transpose()?;
            let first = first.map_or(batch.base_offset(), |record| record.offset);
            let place = owned
                .place
                .get_or_insert(ReaderPosition::chosen(first.get()));
            let op = poll_of(partition, batch, place, Purpose::Member)?;
            owned.handled = Some(batch.clone());
            op
        };
        self.record(at, Kind::Ok, op);
        self.show(u64::from(batch.header().record_count));
        Ok(())
    }

    async fn commit(&self, consumer: &Consumer, batch: &ReadBatch) {
        let invoke = self.shared.recorder.now();
        let kind = match timeout(COMMIT_WITHIN, consumer.commit(batch)).await {
            Ok(Ok(())) => Kind::Ok,
            _ => Kind::Info,
        };
        let op = Op::Commit {
            partition: self.number_of(batch.partition()),
            group: self.team.group.name.clone(),
            offset: batch.next_offset().get(),
        };
        self.record(invoke, kind, op);
    }

    /// Takes note of new partitions, and of those that are gone.
    async fn follow(&self, change: Rebalance) {
        let recorder = &self.shared.recorder;
        match change {
            Rebalance::Assigned(new) => {
                for partition in new.partitions() {
                    let number = self.number_of(partition.partition);
                    self.owned.lock().insert(number, Owned::default());
                    self.note(partition, recorder.now(), Ownership::Assigned);
                }
            }
            Rebalance::Revoking(old) => {
                sleep(FINISH).await;
                for partition in old.partitions() {
                    let number = self.number_of(partition.partition);
                    let owned = self.owned.lock().remove(&number);
                    let at = recorder.now();
                    // Committed when this function has returned. A transaction commits by itself.
                    let owned = owned.filter(|_| self.team.copy.is_none());
                    let handled = owned.and_then(|owned| owned.handled);
                    let is_owned = handled.is_some_and(|batch| old.mark(&batch));
                    match is_owned {
                        true => self.note(partition, at, Ownership::Released),
                        false => self.note(partition, at, Ownership::Lost),
                    }
                }
            }
            Rebalance::Lost(lost) => {
                for partition in &lost {
                    let number = self.number_of(partition.partition);
                    self.owned.lock().remove(&number);
                    self.note(partition, recorder.now(), Ownership::Lost);
                }
            }
            _ => {}
        }
        self.show(0);
    }

    fn note(&self, partition: &PartitionName, invoke: Moment, change: Ownership) {
        let op = Op::Owner {
            partition: self.number_of(partition.partition),
            group: self.team.group.name.clone(),
            change,
        };
        self.record(invoke, Kind::Ok, op);
    }

    fn record(&self, invoke: Moment, kind: Kind, op: Op) {
        self.shared.recorder.record(&self.process, invoke, kind, op);
    }

    /// Updates the state that monitors see.
    fn show(&self, handled: u64) {
        let partitions = self.owned.lock().keys().copied().collect();
        let mut state = self.slot().state.lock();
        state.partitions = partitions;
        state.handled += handled;
    }
}

/// The next records, and a moment before the client returned them. At that moment the member owned
/// the partition, as far as the client knew.
async fn next_batch(
    consumer: &mut Consumer,
    recorder: &Recorder,
) -> (Moment, Result<Option<ReadBatch>, ConsumeError>) {
    let mut next = pin!(consumer.next_batch());
    let mut at = recorder.now();
    let batch = poll_fn(|context| {
        at = recorder.now();
        next.as_mut().poll(context)
    });
    let batch = batch.await;
    (at, batch)
}

/// Requests the committed offsets of all groups until it is aborted.
pub(super) async fn watch_offsets(shared: Arc<Shared>, client: Client) {
    loop {
        sleep(OFFSETS_EVERY).await;
        read_offsets(&shared, &client).await;
    }
}

/// Requests the committed offsets of all groups.
pub(super) async fn read_offsets(shared: &Shared, client: &Client) {
    for team in &shared.teams {
        let recorder = &shared.recorder;
        let (invoke, group) = (recorder.now(), &team.group.name);
        let positions = match client.admin().group_positions(group).await {
            Ok(positions) => positions,
            Err(error) => {
                tracing::debug!(%error, "no offsets of group {group}");
                continue;
            }
        };
        for position in positions {
            let op = Op::Committed {
                partition: team.first + position.partition.partition.get(),
                group: group.clone(),
                offset: position.committed.map(Offset::get),
            };
            recorder.record("offsets", invoke, Kind::Ok, op);
        }
    }
}
