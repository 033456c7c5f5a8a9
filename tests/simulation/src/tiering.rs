//! Tiered storage on a broker: the tier tasks and the cache of `highwater-tier`, in place of the tasks of
//! `broker/src/tasks/tier.rs`. Their futures are polled whenever a wait of the process has ended.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use highwater_cluster::controller::tier as decide;
use highwater_cluster::metadata::image::{ClusterImage, PartitionImage};
use highwater_config::Tiered;
use highwater_protocol::ids::{Offset, TopicId};
use highwater_protocol::messages::{
    CommitTierRequest, ConfigChange, DropTierPartition, DropTierRequest, TierChange, TierCommit,
    TierPointer,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_replica::fetch::{TierRead, TierReads};
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_tier::{Cache, CacheLimits, Conditions, Host, Manifests, TierTask, purge};
use tokio::sync::oneshot;

use crate::cluster::{Cluster, partition_in, partitions, topic_name};
use crate::controller::records_of;
use crate::message::{Message, Name, STORE};
use crate::node::{Operation, node_id, number_of};
use crate::plan::TierPlan;
use crate::schedule::Timer;
use crate::store::{Request, SimHost, StoreResponse, Wait, Waits};

/// A request to the store is given up after this time, in ms.
const STORE_MS: u64 = 100;
/// So is a commit that the broker's metadata does not show yet.
const COMMIT_MS: u64 = 200;

/// What the tasks of a process share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) host: SimHost,
    manifests: Manifests,
    cache: Cache,
}

impl TierReads for Shared {
    fn read(
        &self,
        partition: &Arc<Partition>,
        offset: Offset,
        bytes_max: usize,
        reader: u64,
    ) -> TierRead {
        self.cache.read(
            &self.manifests,
            partition,
            offset,
            bytes_max,
            reader,
            self.host.moment(),
        )
    }
}

/// At most one task runs for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Visit(Key),
    Tidy(Key),
    Purge(TopicId),
    Load(u64),
}

struct Task(Pin<Box<dyn Future<Output = ()>>>);

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Task")
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Tiering {
    plan: TierPlan,
    pub(crate) shared: Arc<Shared>,
    pub(crate) tier_tasks: BTreeMap<Key, Arc<TierTask>>,
    tasks: BTreeMap<Job, Task>,
    loads: u64,
    waits: Waits,
    /// Who waits for each call.
    calls: BTreeMap<u64, oneshot::Sender<StoreResponse>>,
    /// The calls of accepted commits, and the index of the metadata that shows them.
    accepted: Vec<(u64, usize)>,
}

impl Tiering {
    pub(crate) fn new(plan: TierPlan, node: usize, life: u64) -> Self {
        let (host, waits) = SimHost::new(life << 8 | node as u64);
        let cache = Cache::new(CacheLimits {
            bytes: plan.cache_bytes,
            load_bytes: 4000,
            loads_max: 4,
            timeout: Duration::from_millis(3 * STORE_MS),
        });
        Self {
            plan,
            shared: Arc::new(Shared {
                host,
                manifests: Manifests::default(),
                cache,
            }),
            tier_tasks: BTreeMap::new(),
            tasks: BTreeMap::new(),
            loads: 0,
            waits,
            calls: BTreeMap::new(),
            accepted: Vec::new(),
        }
    }

    fn spawn(&mut self, job: Job, steps: impl AsyncFnOnce(&Shared) + 'static) {
        let shared = Arc::clone(&self.shared);
        self.tasks
            .entry(job)
            .or_insert_with(|| Task(Box::pin(async move { steps(&shared).await })));
    }

    /// Begins what is due for a replica.
    fn keep(&mut self, partition: Arc<Partition>, conditions: Conditions) {
        let key = partition.key();
        let known = self
            .tier_tasks
            .remove(&key)
            .filter(|tier_task| Arc::ptr_eq(tier_task.partition(), &partition));
        let tier_task =
            known.unwrap_or_else(|| Arc::new(TierTask::new(partition, self.plan.limits)));
        self.tier_tasks.insert(key, Arc::clone(&tier_task));
        if tier_task.is_due(&self.shared.host, conditions) {
            let tier_task = Arc::clone(&tier_task);
            self.spawn(Job::Visit(key), async move |shared| {
                tier_task
                    .visit(&shared.host, &shared.manifests, conditions)
                    .await;
            });
        }
        self.spawn(Job::Tidy(key), async move |shared| {
            tier_task
                .tidy(&shared.host, &shared.manifests, conditions)
                .await;
        });
    }

    fn end_call(&mut self, call: u64, response: Option<StoreResponse>) {
        if let Some((waiter, response)) = self.calls.remove(&call).zip(response) {
            let _ = waiter.send(response);
        }
    }

    /// Lets all tasks go on until they wait.
    fn poll(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        loop {
            self.tasks
                .retain(|_, task| task.0.as_mut().poll(&mut context).is_pending());
            let loads = self.shared.cache.take_loads(self.shared.host.moment());
            if loads.is_empty() {
                return;
            }
            for load in loads {
                self.loads += 1;
                let tier_task = self.tier_tasks.get(&load.key()).cloned();
                self.spawn(Job::Load(self.loads), async move |shared| {
                    let loaded = shared
                        .cache
                        .load(&shared.host, &shared.manifests, load)
                        .await;
                    if let Some((tier_task, error)) = tier_task.zip(loaded.err()) {
                        tier_task.on_damage(&error);
                    }
                });
            }
        }
    }
}

impl Cluster {
    /// That of a running process, with its clock set.
    pub(crate) fn tiering(&mut self, node: usize) -> &mut Tiering {
        let now_ms = self.local_ms(node);
        let tiering = self.nodes[node].running_mut().replicas.tiering.as_mut();
        let tiering = tiering.expect("the plan has tiered storage");
        tiering.shared.host.set_clock(now_ms);
        tiering
    }

    pub(crate) fn tick_tier(&mut self, node: usize) {
        let again = 1 + self.dice.below(40);
        self.plan_timer(node, again, Timer::Tier);
        if self.tiering(node).plan.misleading_seed.is_some() {
            self.check_losses(node);
        }
        let is_disk_low = self.tiering(node).plan.has_low_disks && self.dice.one_in(30);
        let purges = self.nodes[node].running().controller.is_some() && self.dice.one_in(10);
        let process = self.nodes[node].running();
        let (image, online) = (
            Arc::clone(&process.image),
            process.replicas.partitions.online(),
        );
        if self.dice.one_in(3) {
            // In a tiered log, this only finishes an old segment.
            for partition in online.iter().filter(|one| one.uses_tier()) {
                let _ = partition.apply_retention(self.expiry(node));
                self.touched.push((node, partition.key()));
            }
        }
        let tiering = self.tiering(node);
        tiering
            .tier_tasks
            .retain(|_, tier_task| !tier_task.partition().is_retired());
        for partition in online {
            if partition.config().tiered != Tiered::Off || partition.tier().is_some() {
                let is_moving =
                    partition_in(&image, partition.key()).is_some_and(PartitionImage::is_moving);
                tiering.keep(
                    partition,
                    Conditions {
                        is_disk_low,
                        is_moving,
                    },
                );
            }
        }
        // No purge is reported as complete, because PUTs arrive here much later than the sweep delay.
        for topic in image.tier_purges().filter(|_| purges) {
            tiering.spawn(Job::Purge(topic), async move |shared| {
                let _ = purge(&shared.host, topic).await;
            });
        }
        self.run_tasks(node);
    }

    /// Polls the tasks of a process, and sends their requests.
    pub(crate) fn run_tasks(&mut self, node: usize) {
        let applied = self.nodes[node].running().index;
        let tiering = self.tiering(node);
        while let Some(at) = tiering
            .accepted
            .iter()
            .position(|(_, index)| *index <= applied)
        {
            let (call, _) = tiering.accepted.remove(at);
            tiering.end_call(call, Some(StoreResponse::Done));
        }
        let logs = tiering
            .tier_tasks
            .values()
            .map(|tier_task| Arc::clone(tier_task.partition()));
        let before: Vec<_> = logs
            .map(|one| (one.log().log_start(), one.is_offline(), one))
            .collect();
        tiering.poll();
        for (start, was_offline, partition) in before {
            let now = partition.log().log_start();
            if (start, was_offline) != (now, partition.is_offline()) {
                let name = Name(partition.key());
                self.note(format_args!("{node} removes {name} up to {now}"));
                self.oracle.tier_use.evictions += usize::from(now > partition.log_start());
                self.touched.push((node, partition.key()));
            }
        }
        while let Ok((wait, waiter)) = self.tiering(node).waits.try_recv() {
            let call = self.next_call();
            self.tiering(node).calls.insert(call, waiter);
            let time_limit = match wait {
                Wait::Store(mut request) => {
                    if let Request::Put(name, bytes) = &mut request {
                        self.oracle.on_object_written(name, bytes);
                        self.may_flip(bytes);
                    }
                    self.ask_again(node, STORE, call, Message::ToStore(request));
                    STORE_MS
                }
                Wait::Commit(commit) => {
                    self.send_commit(node, call, commit);
                    COMMIT_MS
                }
                Wait::Thread if self.is_faulty && self.dice.one_in(20) => self.dice.below(200),
                Wait::Thread => self.dice.below(2),
            };
            self.plan_timer(node, time_limit, Timer::TierWait(call));
        }
    }

    /// A wait has ended, unless it had before.
    pub(crate) fn on_tier_response(
        &mut self,
        node: usize,
        call: u64,
        response: Option<StoreResponse>,
    ) {
        let tiering = self.tiering(node);
        if tiering.calls.contains_key(&call) {
            tiering.end_call(call, response);
            self.run_tasks(node);
        }
    }

    fn send_commit(&mut self, node: usize, call: u64, commit: TierCommit) {
        let Some(broker_epoch) = self.nodes[node].broker_epoch() else {
            return;
        };
        let request = CommitTierRequest {
            node_id: node_id(node),
            broker_epoch,
            commits: vec![commit],
            purged: Vec::new(),
        };
        let controller = self.believed_controller(node);
        self.ask_again(node, controller, call, Message::CommitTier(request));
    }

    pub(crate) fn on_tier_committed(&mut self, node: usize, call: u64, index: Option<usize>) {
        match index {
            Some(index) => self.tiering(node).accepted.push((call, index)),
            None => self.tiering(node).end_call(call, None),
        }
        self.run_tasks(node);
    }

    // ---- operators ----

    /// A leader deletes the records of both tiers before an offset.
    pub(crate) fn trim_tier(&mut self, node: usize, partition: &Partition, start: Offset) {
        let Some(leader_epoch) = partition.leads_in() else {
            return;
        };
        let commit = TierCommit {
            topic_id: partition.topic_id(),
            partition: partition.partition(),
            leader_epoch,
            change: TierChange::Trim,
            pointer: TierPointer {
                start,
                end: start,
                ..TierPointer::default()
            },
        };
        let call = self.next_call();
        self.send_commit(node, call, commit);
    }

    /// Turns tiered storage on or off, pauses it, or gives up the stored records.
    pub(crate) fn strike_tiering(&mut self) {
        let topic = topic_name(self.dice.below(self.plan.topics.len() as u64) as usize);
        let value = ["on", "on", "on", "paused", "paused", "off"][self.dice.below(6) as usize];
        if self.dice.one_in(3) {
            self.operate(Operation::DropTier {
                topic: topic.clone(),
            });
        }
        let change = ConfigChange {
            key: "tiered".to_owned(),
            value: Some(value.to_owned()),
        };
        self.operate(Operation::Settings(topic, change));
    }

    /// Acts like `highwater tier drop`. `None`: not every replica is known to be paused.
    pub(crate) fn drop_tier(
        &mut self,
        image: &ClusterImage,
        name: &str,
    ) -> Option<Vec<MetadataRecord>> {
        let topic_id = image.topic(name)?.id;
        let mut dropped = Vec::new();
        for (key, _, partition) in partitions(image)
            .into_iter()
            .filter(|(key, ..)| key.0 == topic_id)
        {
            let mut start = Offset::ZERO;
            for node in partition.replicas.iter().copied().map(number_of) {
                let (tiered, local_start) = self
                    .replica(node, key)
                    .filter(|one| !one.is_offline())?
                    .tier_state();
                if tiered != Tiered::Paused
                    || self.nodes[node].running().index != self.quorum.index()
                {
                    return None;
                }
                start = start.max(local_start);
            }
            dropped.push(DropTierPartition {
                partition: key.1,
                start,
                round_min: 0,
            });
        }
        for one in &dropped {
            self.oracle
                .on_trimmed((topic_id, one.partition), one.start.get());
        }
        let request = DropTierRequest {
            topic_id,
            partitions: dropped,
        };
        Some(records_of(decide::drop_tier(image, &request).ok()))
    }
}
