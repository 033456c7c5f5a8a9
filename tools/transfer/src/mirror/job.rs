//! One run of a mirror: its tasks, and what they report. A topic that cannot continue is left, and the others go on.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use highwater_client::{Admin, ErrorCode, Offset, PartitionName};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::checkpoint::{Checkpoint, Stop, Stored};
use super::partition::{Partition, Topic};
use super::settings::SettingsArgs;
use super::{checkpoint, groups, hidden, queues, topic_sync, worker};
use crate::exit::{Exit, Failure, Failures};
use crate::output::{self, printable};
use crate::pattern::Pattern;
use crate::progress::Progress;
use crate::source::{Cluster, Problem};

/// Interval at which workers are started and obstacles are looked at.
pub(super) const TICK: Duration = Duration::from_millis(50);
/// An obstacle is mentioned after this time, and makes the job ask for the leaders of the source this often.
const NOTE_AFTER: Duration = Duration::from_secs(1);
/// The code of the only obstacle that is no fault of a cluster.
pub(super) const OPEN_TRANSACTION: &str = "OpenTransaction";

/// Bytes that all workers together ask for in one round. Up to four times as many are in memory: the response, the batches made
/// from it, and those of the two rounds before.
const FETCH_BYTES_IN_ALL: usize = 32 << 20;
const FETCH_BYTES_MAX: usize = 16 << 20;

/// What a job does.
#[derive(Debug)]
pub(super) struct Plan<'a> {
    pub(super) topics: &'a [Pattern],
    pub(super) groups: Option<&'a Pattern>,
    pub(super) settings: &'a SettingsArgs,
    /// Of new copies.
    pub(super) replicas: Option<u16>,
    /// Whether it goes on with new records, and waits for every obstacle.
    pub(super) follows: bool,
    pub(super) follows_deletions: bool,
    /// Whether it is a pass of a promotion, which creates no topic and needs the offsets of every group.
    pub(super) is_final: bool,
    pub(super) transaction_wait: Duration,
    /// Time between two looks at topics, settings and groups.
    pub(super) interval: Duration,
    pub(super) json: bool,
}

#[derive(Debug)]
pub(super) struct Job<'a> {
    pub(super) admin: Admin,
    pub(super) cluster: &'a Cluster,
    /// The same source over Highwater's own protocol, once that is connected.
    pub(super) native: OnceCell<Admin>,
    pub(super) plan: &'a Plan<'a>,
    pub(super) topics: RefCell<BTreeMap<String, Rc<Topic>>>,
    pub(super) partitions: RefCell<BTreeMap<PartitionName, Rc<Partition>>>,
    /// The topics that the job does not copy any more.
    pub(super) left: RefCell<BTreeSet<String>>,
    /// Records and bytes that were appended.
    pub(super) totals: Cell<(u64, u64)>,
    pub(super) failures: RefCell<Failures>,
    /// What makes a promotion exit with status 2, although it promotes the topics.
    pub(super) warnings: RefCell<BTreeSet<String>>,
    /// Names the records that only the copy still has. Unlike the warnings, they do not change the exit status.
    pub(super) surplus: RefCell<BTreeSet<String>>,
    /// What the last look at the groups has found.
    pub(super) groups: RefCell<groups::Seen>,
    pub(super) queues: RefCell<BTreeMap<String, queues::Written>>,
    /// The checkpoints of failures that are not stored yet.
    stops: RefCell<BTreeMap<PartitionName, Stored>>,
    /// What is not copied although the records are.
    gaps: RefCell<BTreeSet<Stop>>,
    /// Notes and failures that are printed only once.
    said: RefCell<BTreeSet<String>>,
    /// The obstacles that were mentioned and still last.
    obstacles: RefCell<BTreeSet<String>>,
    workers: Cell<usize>,
    pub(super) progress: Progress,
}

impl<'a> Job<'a> {
    pub(super) fn new(admin: Admin, cluster: &'a Cluster, plan: &'a Plan<'a>) -> Self {
        Self {
            admin,
            cluster,
            native: OnceCell::new(),
            plan,
            topics: RefCell::default(),
            partitions: RefCell::default(),
            left: RefCell::default(),
            totals: Cell::default(),
            failures: RefCell::new(Failures::new(plan.json)),
            warnings: RefCell::default(),
            surplus: RefCell::default(),
            groups: RefCell::default(),
            queues: RefCell::default(),
            stops: RefCell::default(),
            gaps: RefCell::default(),
            said: RefCell::default(),
            obstacles: RefCell::default(),
            workers: Cell::default(),
            progress: Progress::bytes(None),
        }
    }

    /// Copies until nothing is left to do. The failures of single topics are in [`Self::failures`].
    pub(super) async fn run(&self) -> Result<(), Failure> {
        self.insist(async || self.check_sight().await).await?;
        self.look().await?;
        if self.topics.borrow().is_empty() && self.left.borrow().is_empty() {
            let message = "no topic of the source fits";
            if !self.plan.follows {
                return Err(Failure::new(
                    Exit::NotFound,
                    "UnknownTopicOrPartition",
                    message,
                ));
            }
            self.note_once(&format!("{message} yet"));
        }
        while !self.is_over() {
            tokio::select! {
                () = self.copy() => {}
                failure = self.watch() => return Err(failure),
                failure = self.keep_house() => return Err(failure),
            }
            // A copy is complete only if the topic is still the same, and has no more partitions.
            if !self.topics.borrow().is_empty() && self.has_caught_up() {
                self.look().await?;
            }
        }
        self.cluster
            .with_retries(Duration::ZERO, async || self.chores().await)
            .await
    }

    async fn check_sight(&self) -> Result<(), Problem> {
        hidden::check(self.cluster, self.plan.topics, self.plan.groups).await
    }

    async fn look(&self) -> Result<(), Failure> {
        self.insist(async || match topic_sync::topic_sync(self).await {
            Err(Problem::Final(failure)) => Err(Problem::Final(failure)),
            // Some topics can be copied, and `watch` looks for the rest.
            Err(_) if self.plan.follows && !self.topics.borrow().is_empty() => Ok(()),
            looked => looked,
        })
        .await
    }

    /// Repeats a step while that can help: for the time limit, or without end if the job follows its source.
    pub(super) async fn insist(
        &self,
        mut step: impl AsyncFnMut() -> Result<(), Problem>,
    ) -> Result<(), Failure> {
        if !self.plan.follows {
            return self.cluster.with_retries(Duration::ZERO, step).await;
        }
        loop {
            match step().await {
                Ok(()) => return Ok(()),
                Err(Problem::Final(failure)) => return Err(failure),
                Err(problem) => self.note_once(&waiting_for(&problem.into_failure())),
            }
            sleep(NOTE_AFTER).await;
        }
    }

    fn is_over(&self) -> bool {
        match self.plan.follows {
            true => self.topics.borrow().is_empty() && !self.left.borrow().is_empty(),
            false => self.open_partitions().is_empty(),
        }
    }

    pub(super) fn all_partitions(&self) -> Vec<Rc<Partition>> {
        self.partitions.borrow().values().map(Rc::clone).collect()
    }

    /// The partitions that are left to copy.
    pub(super) fn open_partitions(&self) -> Vec<Rc<Partition>> {
        let mut partitions = self.all_partitions();
        partitions.retain(|partition| {
            let standing = partition.standing.borrow();
            self.plan.follows || !(standing.is_given_up || standing.has_reached_goal())
        });
        partitions
    }

    /// Whether every partition has what its source had when the job began.
    pub(super) fn has_caught_up(&self) -> bool {
        let partitions = self.partitions.borrow();
        partitions
            .values()
            .all(|one| one.standing.borrow().has_reached_goal())
    }

    pub(super) fn lag(&self) -> u64 {
        let partitions = self.partitions.borrow();
        let lags = partitions.values().map(|one| one.standing.borrow().lag());
        lags.fold(0, u64::saturating_add)
    }

    /// The limit of one fetch.
    pub(super) fn fetch_bytes(&self) -> i32 {
        (FETCH_BYTES_IN_ALL / self.workers.get().max(1)).min(FETCH_BYTES_MAX) as i32
    }

    /// Keeps a worker running for each leader of the source.
    async fn copy(&self) {
        let (mut workers, mut busy) = (FuturesUnordered::new(), BTreeSet::<String>::new());
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !(busy.is_empty() && self.is_over()) {
            tokio::select! {
                Some(address) = workers.next() => {
                    let address: String = address;
                    busy.remove(&address);
                }
                _ = ticks.tick() => {}
            }
            let partitions = self.open_partitions();
            for partition in &partitions {
                if let Some(leader) = &*partition.leader.borrow()
                    && !busy.contains(&leader.address)
                {
                    busy.insert(leader.address.clone());
                    workers.push(worker::run(self, leader.address.clone()));
                }
            }
            self.workers.set(busy.len());
            self.report(&partitions);
        }
    }

    /// Shows the progress, mentions obstacles, and gives up on those that last too long for a job that ends.
    fn report(&self, partitions: &[Rc<Partition>]) {
        let mut lasting = BTreeSet::new();
        for partition in partitions {
            let Some((failure, since)) = partition.standing.borrow().obstacle.clone() else {
                continue;
            };
            let (note_after, limit) = match (failure.code == OPEN_TRANSACTION, self.plan.follows) {
                (true, true) => (self.plan.transaction_wait, Duration::MAX),
                (true, false) => (NOTE_AFTER, self.plan.transaction_wait),
                (false, true) => (NOTE_AFTER, Duration::MAX),
                (false, false) => (NOTE_AFTER, self.cluster.retry_timeout),
            };
            if since.elapsed() >= limit {
                partition.standing.borrow_mut().is_given_up = true;
                self.fail(failure);
            } else if since.elapsed() >= note_after {
                lasting.insert(failure.message);
            }
        }
        let before = self.obstacles.replace(lasting.clone());
        for message in lasting.difference(&before) {
            self.progress
                .note(&format!("waiting: {}", printable(message)));
        }
        if self.plan.follows && !partitions.is_empty() {
            let is_free = |one: &Rc<Partition>| one.standing.borrow().obstacle.is_none();
            if !before.is_empty() && partitions.iter().all(is_free) {
                self.progress.note("the copy continues");
            }
            if self.has_caught_up() {
                self.note_once("caught up: new records are copied until Ctrl-C");
            }
        }
        if self.progress.is_shown() {
            let records = output::count(self.totals.get().0, "record");
            self.progress.say(format!("{records}, lag {}", self.lag()));
        }
    }

    /// Follows the topics of the source and their leaders. Returns a failure that concerns all topics.
    async fn watch(&self) -> Failure {
        let mut last = Instant::now();
        loop {
            sleep(self.plan.interval.min(NOTE_AFTER)).await;
            let may_have_moved = self.open_partitions().iter().any(|one| {
                let standing = one.standing.borrow();
                let obstacle = standing.obstacle.as_ref();
                obstacle.is_some_and(|(failure, _)| failure.code != OPEN_TRANSACTION)
            });
            if may_have_moved || last.elapsed() >= self.plan.interval {
                match topic_sync::topic_sync(self).await {
                    Err(Problem::Final(failure)) => return failure,
                    // The workers report what concerns records.
                    Err(_) if may_have_moved => {}
                    Err(problem) => self.note_once(&format!(
                        "new topics, partitions and settings are delayed: {}",
                        problem.into_failure()
                    )),
                    Ok(()) => {}
                }
                last = Instant::now();
            }
        }
    }

    /// Repeats the chores. Returns a failure that concerns all topics.
    async fn keep_house(&self) -> Failure {
        loop {
            sleep(self.plan.interval).await;
            match self.chores().await {
                Err(Problem::Final(failure)) => return failure,
                Err(problem) => self.note_once(&format!(
                    "the offsets of groups and queues are delayed: {}",
                    problem.into_failure()
                )),
                // The rules may have changed since the start.
                Ok(()) => match self.check_sight().await {
                    Ok(()) => self.close_gap(Stop::SourceHides),
                    Err(Problem::Final(failure)) => self.open_gap(Stop::SourceHides, failure),
                    Err(_) => {}
                },
            }
        }
    }

    async fn chores(&self) -> Result<(), Problem> {
        let partitions = self.all_partitions();
        let mut result = self.save_stops().await;
        result = result.and(self.tidy_all(&partitions).await);
        let Some(pattern) = self.plan.groups.filter(|_| !partitions.is_empty()) else {
            return result;
        };
        let listed = groups::follow(self, pattern).await;
        // A promotion copies the queues itself, when the mirrors are complete.
        if !self.plan.is_final {
            result = result.and(Box::pin(queues::follow(self, listed.is_ok())).await);
        }
        listed.and(result)
    }

    /// At the end of a run: stores the failures that were found after its last checkpoints.
    pub(super) async fn save_failures(&self) -> Result<(), Problem> {
        let has_gaps = !self.gaps.borrow().is_empty();
        let mut result = Ok(());
        if has_gaps {
            result = self.tidy_all(&self.all_partitions()).await;
        }
        result.and(self.save_stops().await)
    }

    /// Stores why partitions have stopped. No [`Self::tidy`] may be in flight: it would replace that.
    async fn save_stops(&self) -> Result<(), Problem> {
        let stops = self.stops.borrow().clone();
        for (name, stored) in stops {
            match checkpoint::save(&self.admin, [(name.clone(), stored)]).await {
                Err(error) if error.is_retriable() => return Err(error.into()),
                Err(error) => {
                    self.note_once(&format!("the failure of {name} is not stored: {error}"));
                }
                Ok(()) => {}
            }
            self.stops.borrow_mut().remove(&name);
        }
        Ok(())
    }

    async fn tidy_all(&self, partitions: &[Rc<Partition>]) -> Result<(), Problem> {
        let mut result = Ok(());
        for of_topic in partitions.chunk_by(|a, b| a.name.topic == b.name.topic) {
            result = result.and(self.tidy(of_topic).await);
        }
        result
    }

    /// Stores the checkpoints of one topic, and follows its log starts.
    async fn tidy(&self, partitions: &[Rc<Partition>]) -> Result<(), Problem> {
        let (mut checkpoints, mut starts) = (Vec::new(), Vec::new());
        for partition in partitions {
            let standing = partition.standing.borrow();
            let Some(copied) = standing.copied else {
                continue;
            };
            let stored = standing.checkpoint.map(|one| {
                let gap = self.gaps.borrow().first().copied();
                let stop = one.stop.filter(|stop| !stop.is_gap()).or(gap);
                partition.topic.stored(Checkpoint { stop, ..one })
            });
            checkpoints.extend(stored.map(|one| (partition.name.clone(), one)));
            let start = standing.source_start.min(copied);
            if self.plan.follows_deletions && start > 0 {
                starts.push((partition.name.partition, Some(Offset::new(start))));
            }
        }
        let topic = &partitions[0].name.topic;
        if !self.topics.borrow().contains_key(topic) {
            return Ok(());
        }
        checkpoint::save(&self.admin, checkpoints).await?;
        match self.admin.delete_records(topic, &starts).await {
            // No broker deletes protected records. A promotion names what stays.
            Err(error) if error.broker_code() == Some(ErrorCode::TopicProtected) => {
                self.note_once(&format!(
                    "warning: the deletions in topic {topic} are not followed: {error}"
                ));
                Ok(())
            }
            trimmed => Ok(trimmed.map(drop)?),
        }
    }

    pub(super) fn count(&self, records: u64, bytes: u64) {
        let before = self.totals.get();
        self.totals.set((before.0 + records, before.1 + bytes));
        self.progress.add_bytes(bytes);
    }

    pub(super) fn note_once(&self, line: &str) {
        if self.said.borrow_mut().insert(line.to_owned()) {
            self.progress.note(&printable(line));
        }
    }

    pub(super) fn fail(&self, failure: Failure) {
        if self.said.borrow_mut().insert(failure.message.clone()) {
            self.progress
                .suspend(|| self.failures.borrow_mut().add(failure));
        }
    }

    /// Reports a failure that stops no records. The next checkpoints have it, for `mirror status` and a forced promotion.
    pub(super) fn open_gap(&self, gap: Stop, failure: Failure) {
        self.gaps.borrow_mut().insert(gap);
        self.fail(failure);
    }

    pub(super) fn close_gap(&self, gap: Stop) {
        self.gaps.borrow_mut().remove(&gap);
    }

    pub(super) fn on_problem(&self, partition: &Partition, problem: Problem) {
        match problem {
            Problem::Final(failure) => {
                let last = partition.standing.borrow().checkpoint;
                if let (Some(last), stop @ Some(_)) = (last, Stop::of_code(&failure.code)) {
                    let stored = partition.topic.stored(Checkpoint { stop, ..last });
                    self.stops
                        .borrow_mut()
                        .insert(partition.name.clone(), stored);
                }
                self.stop(&partition.name.topic, failure);
            }
            passing => partition
                .standing
                .borrow_mut()
                .hinder(passing.into_failure()),
        }
    }

    pub(super) fn stop(&self, topic: &str, failure: Failure) {
        if self.leave(topic) {
            self.fail(failure);
        }
    }

    pub(super) fn on_promoted(&self, topic: &str) {
        if self.leave(topic) {
            self.note_once(&format!(
                "topic {topic} was promoted, and is not copied any more"
            ));
        }
    }

    /// Returns `false` if the job has left the topic before.
    fn leave(&self, topic: &str) -> bool {
        self.topics.borrow_mut().remove(topic);
        self.partitions
            .borrow_mut()
            .retain(|name, _| name.topic != topic);
        self.left.borrow_mut().insert(topic.to_owned())
    }
}

/// The note for a cluster that does not respond at the start. It has the hint, because the cause may be a wrong option.
pub(super) fn waiting_for(failure: &Failure) -> String {
    match &failure.hint {
        Some(hint) => format!("waiting: {failure} ({hint})"),
        None => format!("waiting: {failure}"),
    }
}
