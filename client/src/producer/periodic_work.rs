//! The producer's background task, for work that neither senders nor responses do.
//!
//! It sleeps most of the time. It sends batches whose linger time is over. After a
//! failure (no leader, no connection, a temporary error) it refreshes the metadata, opens
//! connections, and lets the partition continue. It also gives up batches whose delivery timeout
//! has passed.

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_protocol::ids::{NodeId, TopicName};
use highwater_protocol::messages::Acks;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, warn};

use super::core::{ProducerCore, lookup_failed};
use super::identity;
use super::topic::Partition;
use crate::error::{RequestError, SendError};
use crate::retry::bounded;

/// Minimum time between two looks at all partitions.
const SWEEP_PAUSE: Duration = Duration::from_millis(100);

/// The work of the task.
#[derive(Debug, Default)]
pub(super) struct PeriodicWork {
    wake: Notify,
    lists: Mutex<Lists>,
}

#[derive(Debug, Default)]
struct Lists {
    lingering: Vec<(Arc<Partition>, Instant)>,
    troubled: Vec<Arc<Partition>>,
    /// Brokers to which connections are being opened.
    connecting: HashSet<NodeId>,
    /// Topics whose metadata is being requested.
    asking: HashSet<TopicName>,
}

impl PeriodicWork {
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Schedules sending the partition's open batch.
    pub(super) fn linger(&self, partition: &Arc<Partition>, due: Instant) {
        if std::mem::replace(&mut partition.queue.lock().lingering, true) {
            return;
        }
        let entry = (Arc::clone(partition), due);
        self.lists.lock().lingering.push(entry);
        self.wake();
    }

    /// Takes care of a partition that cannot send.
    pub(super) fn trouble(&self, partition: &Arc<Partition>) {
        {
            let mut queue = partition.queue.lock();
            if std::mem::replace(&mut queue.troubled, true) {
                return;
            }
            partition.unwell.store(true, Ordering::Relaxed);
        }
        self.lists.lock().troubled.push(Arc::clone(partition));
        self.wake();
    }
}

/// The state of a partition after a failure.
enum AfterFailure {
    /// It can continue, or has no records left.
    Well,
    /// It waits, and is checked again at this time at the latest.
    Wait(Option<Instant>),
}

/// Resolves all records when the task has ended for good, also if that is because no runtime is left for it.
struct Guard(Arc<ProducerCore>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// Starts the task. It outlives its runtime if the producer has a handle then.
pub(super) fn start(core: &Arc<ProducerCore>) {
    let guard = Arc::new(Guard(Arc::clone(core)));
    let has_begun = AtomicBool::new(false);
    core.client.spawn(move || {
        if has_begun.swap(true, Ordering::Relaxed) {
            on_end_of_runtime(&guard.0);
        }
        run(Arc::clone(&guard))
    });
}

/// Runs while the runtime shuts down, so what it logs is written even if the process ends next.
fn on_end_of_runtime(core: &ProducerCore) {
    if core.handles.load(Ordering::Acquire) == 0 {
        core.end();
        return;
    }
    core.loss_log.write();
    if core.has_unresolved() {
        let bytes = core.buffered_bytes();
        warn!(
            bytes,
            "the runtime of a producer has ended; its buffered records are lost if the process ends before `close`"
        );
    }
}

/// Runs until all handles are dropped and every record is resolved.
async fn run(guard: Arc<Guard>) {
    let core = &guard.0;
    let mut sweep_at = Instant::now();
    let mut timer = pin!(sleep_until(sweep_at));
    loop {
        if sweep_at <= Instant::now() {
            sweep_at = sweep(core);
        }
        let next = earlier(pass(core), core.loss_log.write_if_due());
        if core.handles.load(Ordering::Acquire) == 0 && !core.has_unresolved() {
            return;
        }
        let next = next.map_or(sweep_at, |next| next.min(sweep_at));
        if next != timer.deadline() {
            timer.as_mut().reset(next);
        }
        tokio::select! {
            () = core.periodic_work.wake.notified() => {}
            () = &mut timer => {}
        }
    }
}

/// Gives up the batches whose time is over, whatever they wait for. Returns the time of the next sweep. A batch that is opened
/// later is not due before a whole delivery timeout, so senders need not wake the task.
fn sweep(core: &Arc<ProducerCore>) -> Instant {
    let (now, options) = (Instant::now(), &core.options);
    let mut next = now + options.delivery_timeout;
    for partition in core.all_partitions() {
        let mut queue = partition.queue.lock();
        let mut expired = if core.acks == Acks::None {
            queue.expire_unwritten(now, options)
        } else {
            Vec::new()
        };
        let is_unread = !expired.is_empty();
        expired.append(&mut queue.expire(now, options));
        let deadline = earlier(
            queue.next_deadline(options),
            queue.deadline_in_flight(options),
        );
        next = deadline.map_or(next, |deadline| deadline.min(next));
        let readiness = core.readiness(&queue);
        drop(queue);
        if is_unread {
            // Only a request with a response lets the client notice that the broker is silent.
            ask(core, &partition);
        }
        if !expired.is_empty() {
            core.finish(&partition, expired);
            core.act_on(&partition, readiness);
        }
    }
    next.max(now + SWEEP_PAUSE)
}

/// Checks everything once. Returns the time of the next check.
fn pass(core: &Arc<ProducerCore>) -> Option<Instant> {
    let now = Instant::now();
    let lingering = send_lingering(core, now);
    let troubled = std::mem::take(&mut core.periodic_work.lists.lock().troubled);
    let mut next = lingering;
    let mut still = Vec::new();
    for partition in troubled {
        match look_at(core, &partition, now) {
            AfterFailure::Well => {
                partition.queue.lock().troubled = false;
                partition.unwell.store(false, Ordering::Relaxed);
                let readiness = core.readiness(&partition.queue.lock());
                core.act_on(&partition, readiness);
            }
            AfterFailure::Wait(due) => {
                next = earlier(next, due);
                still.push(partition);
            }
        }
    }
    core.periodic_work.lists.lock().troubled.append(&mut still);
    next
}

fn earlier(a: Option<Instant>, b: Option<Instant>) -> Option<Instant> {
    a.into_iter().chain(b).min()
}

/// Sends batches whose linger time is over. Returns the next such time.
fn send_lingering(core: &Arc<ProducerCore>, now: Instant) -> Option<Instant> {
    let mut due = Vec::new();
    let mut next = None;
    let hurry = core.hurries();
    let lists = &core.periodic_work.lists;
    lists.lock().lingering.retain(|(partition, at)| {
        if *at <= now || hurry {
            due.push(Arc::clone(partition));
            return false;
        }
        next = earlier(next, Some(*at));
        true
    });
    for partition in due {
        let readiness = {
            let mut queue = partition.queue.lock();
            queue.lingering = false;
            queue.readiness(&core.options, hurry)
        };
        core.act_on(&partition, readiness);
    }
    // Batches that still linger have woken the task again.
    next
}

/// Determines what a partition needs, and starts it.
fn look_at(core: &Arc<ProducerCore>, partition: &Arc<Partition>, now: Instant) -> AfterFailure {
    let mut queue = partition.queue.lock();
    let nameless = queue.lacks_identity() && !core.identify(&mut queue);
    let expired = queue.expire(now, &core.options);
    let deadline = queue.next_deadline(&core.options);
    let waiting = queue.has_waiting();
    let (hold_until, needs_newer) = (queue.hold_until(), queue.needs_newer());
    drop(queue);
    core.finish(partition, expired);
    if !waiting {
        return AfterFailure::Well;
    }
    if let Some(until) = hold_until
        && until > now
    {
        if pauses_long(core, partition) {
            ask(core, partition);
        }
        return AfterFailure::Wait(earlier(Some(until), deadline));
    }
    let topic = core.client.metadata.topic(partition.topic.as_str());
    let fresh = topic.filter(|topic| needs_newer.is_none_or(|seen| topic.generation > seen));
    let Some(node) = fresh.and_then(|topic| topic.leader(partition.id)?.node) else {
        ask(core, partition);
        return AfterFailure::Wait(deadline);
    };
    if core.client.brokers.live(node).is_none() {
        connect(core, partition, node);
        return AfterFailure::Wait(deadline);
    }
    if nameless {
        identity::ask(core);
        return AfterFailure::Wait(deadline);
    }
    let mut queue = partition.queue.lock();
    if hold_until.is_some() || needs_newer.is_some() {
        queue.release();
    }
    AfterFailure::Well
}

/// Whether a partition pauses for so long that it is worth looking for another leader meanwhile.
fn pauses_long(core: &ProducerCore, partition: &Partition) -> bool {
    let soon = Instant::now() + bounded(core.options.backoff.first);
    partition.queue.lock().waits_for_leader_beyond(soon)
}

/// Requests the metadata of the partition's topic. Only one request runs at a time.
pub(super) fn ask(core: &Arc<ProducerCore>, partition: &Arc<Partition>) {
    let name = partition.topic.clone();
    if !core.periodic_work.lists.lock().asking.insert(name.clone()) {
        return;
    }
    let shared = Arc::clone(core);
    core.client.spawn(move || {
        let (core, name) = (Arc::clone(&shared), name.clone());
        async move {
            refresh(&core, &name).await;
            core.periodic_work.lists.lock().asking.remove(&name);
            core.periodic_work.wake();
        }
    });
}

/// Requests the metadata of a topic. If the topic no longer exists, its records fail.
async fn refresh(core: &Arc<ProducerCore>, name: &TopicName) {
    let before = core.client.metadata.topic(name.as_str());
    let seen = before.as_ref().map(|topic| topic.generation);
    match core.client.refresh(name, seen).await {
        Ok(topic) => {
            core.adopt(&topic);
            let leaderless =
                |p: &Arc<Partition>| topic.leader(p.id).is_some_and(|l| l.node.is_none());
            for partition in troubled_of(core, name) {
                if topic.leader(partition.id).is_none() {
                    let error = SendError::UnknownPartition {
                        topic: name.clone(),
                        partition: partition.id,
                        partitions: topic.partition_count(),
                    };
                    fail(core, &partition, &error);
                } else if let Some(before) = &before
                    && before.leader(partition.id) != topic.leader(partition.id)
                {
                    partition.queue.lock().end_pause(Instant::now());
                }
            }
            let waits = |p: &Arc<Partition>| leaderless(p) || pauses_long(core, p);
            if troubled_of(core, name).iter().any(waits) {
                // The other partitions go on. Elections take a moment, so avoid a tight loop.
                core.periodic_work.wake();
                tokio::time::sleep(core.options.backoff.wait(2)).await;
            }
        }
        Err(error) => {
            let error = lookup_failed(name, error);
            debug!(topic = %name, %error, "cannot get the metadata");
            if error.is_retriable() {
                tokio::time::sleep(core.options.backoff.wait(2)).await;
            } else {
                for partition in troubled_of(core, name) {
                    fail(core, &partition, &error);
                }
            }
        }
    }
}

fn troubled_of(core: &ProducerCore, name: &TopicName) -> Vec<Arc<Partition>> {
    let lists = core.periodic_work.lists.lock();
    let of_topic = lists.troubled.iter().filter(|p| p.topic == *name);
    of_topic.cloned().collect()
}

fn fail(core: &ProducerCore, partition: &Partition, error: &SendError) {
    let finished = partition.queue.lock().fail_waiting(error);
    core.finish(partition, finished);
}

/// Fails the records that wait for a producer id which the cluster refuses to assign.
pub(super) fn fail_without_identity(core: &ProducerCore, source: &RequestError) {
    let troubled = core.periodic_work.lists.lock().troubled.clone();
    for partition in troubled {
        if partition.queue.lock().lacks_identity() {
            let error = SendError::NoProducerId {
                topic: partition.topic.clone(),
                source: source.clone(),
            };
            fail(core, &partition, &error);
        }
    }
}

/// Opens a connection to the broker. Only one attempt runs at a time.
fn connect(core: &Arc<ProducerCore>, partition: &Arc<Partition>, node: NodeId) {
    if !core.periodic_work.lists.lock().connecting.insert(node) {
        return;
    }
    let (shared, name) = (Arc::clone(core), partition.topic.clone());
    let begin = move || try_to_connect(Arc::clone(&shared), name.clone(), node);
    core.client.spawn(begin);
}

async fn try_to_connect(core: Arc<ProducerCore>, name: TopicName, node: NodeId) {
    let told = || core.periodic_work.wake();
    let topics = std::slice::from_ref(&name);
    if let Err(error) = core.client.connect_or_learn(node, topics, told).await {
        if error.is_retriable() {
            // The leaderships of an unavailable broker may have moved.
            ask_elsewhere(&core, &name).await;
        } else {
            warn!(%node, %error, "the broker cannot be used");
            fail_all_of(&core, node, &error.into());
        }
    }
    core.periodic_work.lists.lock().connecting.remove(&node);
    core.periodic_work.wake();
}

/// Refreshes the topic's metadata if another broker can be asked.
async fn ask_elsewhere(core: &Arc<ProducerCore>, name: &TopicName) {
    if core.client.brokers.has_live() {
        refresh(core, name).await;
    }
}

/// Fails the records that wait for a broker that can never be used.
fn fail_all_of(core: &ProducerCore, node: NodeId, source: &RequestError) {
    let troubled = core.periodic_work.lists.lock().troubled.clone();
    for partition in troubled {
        let topic = core.client.metadata.topic(partition.topic.as_str());
        let leader = topic.and_then(|topic| topic.leader(partition.id)?.node);
        if leader == Some(node) {
            let error = SendError::Request {
                topic: partition.topic.clone(),
                partition: partition.id,
                source: source.clone(),
            };
            fail(core, &partition, &error);
        }
    }
}
