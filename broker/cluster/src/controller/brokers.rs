//! The lifecycle of a broker: registration, heartbeats, fencing, controlled shutdown.
//!
//! Each decision sees the effect of all decisions before it.
//!
//! # What is trusted after a crash
//!
//! A broker that starts tries to prove how its last incarnation ended: cleanly, or by the death of the process alone, after which
//! the page cache still has everything. So all brokers may be killed at once and come back without an operator. The result decides
//! whether its replicas stay eligible. A *removed* replica is in neither the ISR nor the ELR until it has caught up.
//!
//! | The start finds | Replicas of `synced` topics | Replicas of `replicated` topics |
//! |---|---|---|
//! | a clean end, or that only the process died | stay eligible | stay eligible |
//! | no proof of either | stay eligible, but are *unproven* | are removed |
//! | a log that is damaged, missing, incomplete or suspect | that replica is removed | that replica is removed |
//! | a damaged journal, or a directory from before its last active incarnation | are removed | are removed |
//!
//! A proof shortens the wait for other candidates, but the log is still compared with theirs (`active::empty_isr`). A backup that
//! was made during the last incarnation cannot be recognized. It counts as a wrong disk, which only that comparison finds. The only
//! copy of a partition stays eligible without a proof: see [`register_broker`].
//!
//! # Controlled shutdown
//!
//! 1. The broker's leaderships move to other in-sync replicas. Where there is none, it goes on leading until one has joined. A
//!    member of the ELR is not enough, because its disk may be wrong, whereas joining the ISR compares its log with the leader's.
//! 2. It leaves the ISRs of other leaders once it has applied these elections, and the replicas that remain have been heard.
//! 3. It may stop when every active broker has applied these changes, so that none sends clients to it any more.
//!
//! After `shutdown.timeout` the broker stops anyway, which the cluster treats like a crash.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::{
    BrokerEpoch, LeaderEpoch, NodeId, PartitionId, StartNumber, TopicId,
};
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, PartitionsOfTopic, RegisterBrokerRequest, SessionEnd,
};
use highwater_protocol::metadata_record::MetadataRecord;

use super::listeners::check_listeners;
use super::metadata_version::check_build;
use super::{ControllerError, Decision, changes_of, registered_broker};
use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use crate::mutant::{Mutant, mutate};
use crate::placement::reassignment::{origin_of, partitions_of};
use crate::replication::partition_change::{Election, PartitionChange, Standings};

/// Whether the registration proves how the registered incarnation ended: the broker found on its disk what this very
/// incarnation left behind. So none of its processes is still running, and nothing that it acknowledged is lost.
///
/// A proof about any other incarnation does not count, because the disk may have been rolled back. There is one
/// exception: if the registered start was abandoned before it served any request, a proof about the incarnation before
/// it is enough.
#[must_use]
pub fn proves_end_of_last_life(image: &ClusterImage, request: &RegisterBrokerRequest) -> bool {
    let Some(last_epoch) = request.last_broker_epoch else {
        return false;
    };
    let registered = image
        .broker(request.node_id)
        .and_then(|broker| broker.registration.as_ref());
    matches!(
        request.session_end,
        SessionEnd::Clean | SessionEnd::ProcessCrash
    ) && registered.is_some_and(|registered| {
        registered.epoch == last_epoch || request.abandoned_starts.contains(&registered.incarnation)
    })
}

/// The outcome of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Registered {
    /// The broker is registered under this epoch.
    As(BrokerEpoch),
    /// Refused without any change: the registered start is not earlier than the one in the request.
    Outdated {
        /// Number of the registered start. A running process takes a later number and registers again.
        by: StartNumber,
    },
    /// Not yet: the last incarnation has to be fenced together with other brokers first. The broker repeats its request.
    Deferred,
}

/// Decides about a broker that starts. It gets the broker epoch `new_epoch`; a retry gets the epoch that it
/// has already.
///
/// A request may arrive long after its process has died. It must not replace the registration of the running
/// process, which could then serve nothing until its next start. So a start registers only if its number
/// follows the registered one. A running process is refused as well if its directory was copied or restored;
/// the response tells it which number to go past.
///
/// One decision ends the old incarnation and begins the new one: the broker is fenced, and removed from every
/// ISR and leadership. Whether it stays eligible (in the ELR) depends on how the last incarnation ended:
/// - after an end that it [proves](proves_end_of_last_life), it stays eligible everywhere;
/// - otherwise only in topics for which `synced` returns true (what they acknowledged is on disk) and which
///   have settled since they became `synced`, and there as an unproven replica; in other topics, records that were
///   acknowledged from memory may be lost;
/// - nowhere if the data directory has no record of an earlier incarnation (`last_broker_epoch` is `None`), or
///   only of one before the last that was active: the directory was restored from a backup or lost files, and
///   lacks even synced records;
/// - it is never eligible for a partition that it reports as damaged.
///
/// The only copy of a partition is an exception: if no other replica was known to be complete, this one stays
/// eligible even after an unproven end. There is no better replica to wait for, and a broker that is alone
/// must be able to come back by itself. The partition begins a new leader epoch, so that records at offsets
/// which are assigned again can be told from the lost ones. The same holds for the only replica of a
/// partition once it is no longer damaged. An only copy that the registration reports because it is incomplete
/// comes back with the [`heartbeat`] that unfences its broker.
///
/// `has_live_session`: another incarnation of the node has sent a heartbeat within the session timeout.
/// `new_epoch` must be larger than every earlier broker epoch.
///
/// # Errors
/// [`ControllerError`] if the node is unknown or was removed, comes with another directory, or still has
/// another running process.
pub fn register_broker(
    image: &ClusterImage,
    request: &RegisterBrokerRequest,
    new_epoch: BrokerEpoch,
    has_live_session: bool,
    synced: &dyn Fn(&TopicImage) -> bool,
) -> Result<Decision<Registered>, ControllerError> {
    let node_id = request.node_id;
    if image.was_removed(node_id) {
        return Err(ControllerError::NodeWasRemoved { node_id });
    }
    let broker = image
        .broker(node_id)
        .ok_or(ControllerError::NotMember { node_id })?;
    if broker.directory != request.directory {
        return Err(ControllerError::WrongDirectory {
            node_id,
            expected: broker.directory,
            given: request.directory,
        });
    }
    if let Some(registration) = &broker.registration {
        if registration.incarnation == request.incarnation {
            return Ok(Decision::nothing(Registered::As(registration.epoch)));
        }
        if !request.start.follows(registration.start) {
            return Ok(Decision::nothing(Registered::Outdated {
                by: registration.start,
            }));
        }
        if has_live_session {
            return Err(ControllerError::DuplicateBroker { node_id });
        }
    }
    check_build(image, &request.metadata_versions)?;
    check_listeners(&request.listeners)?;
    let highest = image
        .brokers()
        .filter_map(|(_, broker)| broker.epoch())
        .max();
    if highest >= Some(new_epoch) {
        return Err(ControllerError::BrokerEpochUsed { epoch: new_epoch });
    }

    let is_proven = proves_end_of_last_life(image, request);
    // A broker records its epoch in its data directory before its first heartbeat, so before it is active.
    let has_last_life = request
        .last_broker_epoch
        .is_some_and(|last| Some(last) >= broker.last_active);
    let damaged = partition_set(&request.damaged);
    let standings = Standings::of(image).without(node_id);
    let mut records = vec![MetadataRecord::BrokerRegistered {
        node_id,
        broker_epoch: new_epoch,
        directory: request.directory,
        incarnation: request.incarnation,
        start: request.start,
        listeners: request.listeners.clone(),
        rack: request.rack.clone(),
        version: request.version.clone(),
        metadata_versions: request.metadata_versions.clone(),
    }];
    records.extend(changes_of(image, |topic, index, partition| {
        if !partition.replicas.contains(&node_id) {
            return None;
        }
        let is_damaged = damaged.contains(&(topic.id, index));
        let change = PartitionChange::new(partition, topic.isr_min, &standings);
        if partition.isr.contains(&node_id) || partition.elr.contains(&node_id) {
            let change = change.out_of_sync(node_id);
            let is_kept = is_proven
                || is_only_copy(partition, node_id)
                || (has_last_life && synced(topic) && topic.is_settled);
            if is_damaged || mutate!(!is_kept, LostStaysEligible => false) {
                change.lost(node_id).build()
            } else if is_proven {
                change.build()
            } else {
                change.unproven(node_id).build()
            }
        } else if partition.replicas == [node_id] && !is_damaged {
            change.readmitted(node_id).build()
        } else {
            None
        }
    }));
    Ok(Decision::new(records, Registered::As(new_epoch)))
}

/// Whether `node` is the only replica that was known to be complete since the partition last had enough
/// in-sync replicas, and the only one at all except replicas that a move is still filling.
fn is_only_copy(partition: &PartitionImage, node: NodeId) -> bool {
    let complete = [&partition.isr, &partition.elr, &partition.last_known_elr];
    origin_of(partition).all(|id| id == node)
        && complete.into_iter().flatten().all(|id| *id == node)
}

/// Whether `node` is neither in sync nor eligible, although no other replica can be better.
fn is_lost_only_copy(partition: &PartitionImage, node: NodeId) -> bool {
    let counts = partition.isr.contains(&node) || partition.elr.contains(&node);
    let was_last = partition.last_known_elr.contains(&node) && is_only_copy(partition, node);
    !counts && (partition.replicas == [node] || was_last)
}

/// The outcome of a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeartbeatOutcome {
    /// Whether the broker is fenced after the heartbeat.
    pub fenced: bool,
    /// The broker asked to stop, is in no other leader's ISR, and leads no partition that another active replica could take
    /// over, now or once it has caught up. The caller may still make it wait until the other brokers have applied this
    /// decision.
    pub may_shut_down: bool,
    /// Number of partitions that the broker still leads; counted only while it shuts down.
    pub leads: u32,
}

/// Decides about everything in a heartbeat at once; most heartbeats change nothing. A broker has applied its
/// own registration when `metadata_index` has reached its broker epoch, which is at most the position of the
/// registration in the metadata log. Until then the broker asks to be fenced, too.
///
/// `deposed_at` is a position in the metadata log after which the broker has lost no leadership. A broker that shuts down stays
/// in the ISRs of other leaders until it has applied this position: otherwise they would commit while it still acts as the leader.
///
/// # Errors
/// [`ControllerError::UnknownNode`], [`ControllerError::StaleBrokerEpoch`].
pub fn heartbeat(
    image: &ClusterImage,
    request: &BrokerHeartbeatRequest,
    deposed_at: u64,
) -> Result<Decision<HeartbeatOutcome>, ControllerError> {
    let node_id = request.node_id;
    let broker = registered_broker(image, node_id, request.broker_epoch)?;
    let shutting_down = broker.shutting_down || request.wants_shutdown;
    let is_ready = !request.wants_fence
        && !shutting_down
        && request.metadata_index >= request.broker_epoch.get();
    let fenced = if broker.fenced {
        !is_ready
    } else {
        request.wants_fence
    };
    let wanted = Marks {
        fenced,
        shutting_down,
    };
    let mut step = Step::new(image, node_id, broker, wanted, &request.offline);
    step.to_rebuild = request
        .to_rebuild
        .iter()
        .map(|replica| ((replica.topic_id, replica.partition), replica.leader_epoch))
        .collect();
    step.has_stepped_down = request.metadata_index >= deposed_at;
    let records = step.records();
    let (leads, awaited) = if shutting_down {
        step.led_after(&records)
    } else {
        (0, 0)
    };
    Ok(Decision {
        records,
        reply: HeartbeatOutcome {
            fenced,
            may_shut_down: shutting_down && awaited == 0,
            leads,
        },
    })
}

/// Unfences a broker that is ready. It may lead from now on, and does so at once where the partition has no
/// leader and no other eligible replica.
///
/// # Errors
/// [`ControllerError::UnknownNode`], [`ControllerError::StaleBrokerEpoch`].
pub fn unfence_broker(
    image: &ClusterImage,
    node_id: NodeId,
    epoch: BrokerEpoch,
) -> Result<Decision<()>, ControllerError> {
    marked(image, node_id, epoch, |marks| marks.fenced = false)
}

/// Fences a broker that has sent no heartbeat for too long: it is removed from every ISR and leadership. Its
/// incarnation goes on, and its next heartbeat can unfence it.
///
/// # Errors
/// [`ControllerError::UnknownNode`]; [`ControllerError::StaleBrokerEpoch`] if it has registered again
/// meanwhile.
pub fn fence_broker(
    image: &ClusterImage,
    node_id: NodeId,
    epoch: BrokerEpoch,
) -> Result<Decision<()>, ControllerError> {
    marked(image, node_id, epoch, |marks| marks.fenced = true)
}

/// Fences several brokers as [`fence_broker`] does, with a single change of each partition. So all of them stay eligible
/// where too few in-sync replicas remain.
#[must_use]
pub fn fence_brokers(image: &ClusterImage, nodes: &BTreeSet<NodeId>) -> Vec<MetadataRecord> {
    let mut standings = Standings::of(image);
    let mut records = Vec::new();
    for (node, broker) in image.brokers() {
        if nodes.contains(&node) && !broker.fenced {
            standings = standings.without(node);
            records.push(broker.changed(node, |broker| broker.fenced = true));
        }
    }
    if records.is_empty() {
        return records;
    }
    records.extend(changes_of(image, |topic, _, partition| {
        if !partition.isr.iter().any(|node| nodes.contains(node)) {
            return None;
        }
        let remaining = partition.isr.iter().filter(|node| !nodes.contains(node));
        PartitionChange::new(partition, topic.isr_min, &standings)
            .isr(remaining.copied())
            .build()
    }));
    records
}

/// Begins the shutdown of a broker: it hands over the partitions that others can lead. Its [`heartbeat`]s do the same, and
/// take it out of the ISRs.
///
/// # Errors
/// [`ControllerError::UnknownNode`], [`ControllerError::StaleBrokerEpoch`].
pub fn shut_down_broker(
    image: &ClusterImage,
    node_id: NodeId,
    epoch: BrokerEpoch,
) -> Result<Decision<()>, ControllerError> {
    marked(image, node_id, epoch, |marks| marks.shutting_down = true)
}

/// Takes replicas offline that are damaged or out of reach on a running broker: the broker neither leads
/// these partitions nor is it in sync or eligible there.
///
/// # Errors
/// [`ControllerError::UnknownNode`], [`ControllerError::StaleBrokerEpoch`].
pub fn take_offline(
    image: &ClusterImage,
    node_id: NodeId,
    epoch: BrokerEpoch,
    partitions: &[PartitionsOfTopic],
) -> Result<Decision<()>, ControllerError> {
    let broker = registered_broker(image, node_id, epoch)?;
    let wanted = Marks::of(broker);
    let records = Step::new(image, node_id, broker, wanted, partitions).records();
    Ok(Decision::new(records, ()))
}

fn marked(
    image: &ClusterImage,
    node_id: NodeId,
    epoch: BrokerEpoch,
    change: impl FnOnce(&mut Marks),
) -> Result<Decision<()>, ControllerError> {
    let broker = registered_broker(image, node_id, epoch)?;
    let mut wanted = Marks::of(broker);
    change(&mut wanted);
    let records = Step::new(image, node_id, broker, wanted, &[]).records();
    Ok(Decision::new(records, ()))
}

/// The flags of a broker that a decision can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Marks {
    fenced: bool,
    shutting_down: bool,
}

impl Marks {
    const fn of(broker: &BrokerImage) -> Self {
        Self {
            fenced: broker.fenced,
            shutting_down: broker.shutting_down,
        }
    }
}

/// The change of one broker from its current flags to the wanted ones.
struct Step<'a> {
    image: &'a ClusterImage,
    node: NodeId,
    broker: &'a BrokerImage,
    wanted: Marks,
    standings: Standings,
    offline: BTreeSet<(TopicId, PartitionId)>,
    /// Offline replicas that are to be recreated empty, each with the last leader epoch in which the old log
    /// may have reported. The replica may be recreated only in a later epoch.
    to_rebuild: BTreeMap<(TopicId, PartitionId), LeaderEpoch>,
    /// The broker has given up every leadership that the image gives to another one.
    has_stepped_down: bool,
}

impl<'a> Step<'a> {
    fn new(
        image: &'a ClusterImage,
        node: NodeId,
        broker: &'a BrokerImage,
        wanted: Marks,
        offline: &[PartitionsOfTopic],
    ) -> Self {
        let now = Standings::of(image);
        let standings = if wanted.fenced {
            now.without(node)
        } else if wanted.shutting_down {
            now.with_leaving(node)
        } else {
            now.with_active(node)
        };
        Self {
            image,
            node,
            broker,
            wanted,
            standings,
            offline: partition_set(offline),
            to_rebuild: BTreeMap::new(),
            has_stepped_down: false,
        }
    }

    fn records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        if self.wanted != Marks::of(self.broker) {
            records.push(self.broker.changed(self.node, |broker| {
                broker.fenced = self.wanted.fenced;
                broker.shutting_down = self.wanted.shutting_down;
            }));
        }
        // While the broker shuts down, other replicas may become able to take over at any time.
        if !records.is_empty() || self.wanted.shutting_down {
            records.extend(changes_of(self.image, |topic, index, partition| {
                self.changed(topic, index, partition)
            }));
            return records;
        }
        for (topic_id, index) in &self.offline {
            if let Some(topic) = self.image.topic_by_id(*topic_id)
                && let Some(partition) = topic.partition(*index)
                && let Some(after) = self.changed(topic, *index, partition)
            {
                records.push(after.record(*topic_id, *index));
            }
        }
        records
    }

    fn changed(
        &self,
        topic: &TopicImage,
        index: PartitionId,
        partition: &PartitionImage,
    ) -> Option<PartitionImage> {
        let node = self.node;
        if !partition.replicas.contains(&node) {
            return None;
        }
        let is_in_sync = partition.isr.contains(&node);
        let change = PartitionChange::new(partition, topic.isr_min, &self.standings);
        if self.offline.contains(&(topic.id, index)) {
            let counts = is_in_sync || partition.elr.contains(&node);
            let reported_in = self.to_rebuild.get(&(topic.id, index));
            if reported_in.is_some_and(|epoch| partition.leader_epoch <= *epoch) {
                return change.lost(node).new_leader_epoch().build();
            }
            return counts.then(|| change.lost(node).build()).flatten();
        }
        if self.wanted.fenced {
            return is_in_sync
                .then(|| change.out_of_sync(node).build())
                .flatten();
        }
        if self.wanted.shutting_down {
            let leads = partition.leader == Some(node);
            let may_leave = mutate!(
                self.has_stepped_down && !leads,
                ShutdownDropsFormerLeader => true
            );
            let after = if is_in_sync && may_leave {
                change.out_of_sync(node).build()
            } else if leads {
                change.election(Election::Successor).build()
            } else {
                None
            };
            return after.filter(|after| after.leader.is_some());
        }
        // A registration names incomplete logs and unusable ones alike. A broker that is ready lists the unusable ones as
        // offline, so this one can lead.
        if self.broker.fenced && is_lost_only_copy(partition, node) {
            return change.readmitted(node).build();
        }
        let is_leaderless = partition.leader.is_none();
        is_leaderless.then(|| change.build()).flatten()
    }

    /// How many partitions the broker leads after `records`; and in how many it is still needed, because another replica could
    /// take over once it is in sync, or because another leader has it in the ISR.
    fn led_after(&self, records: &[MetadataRecord]) -> (u32, u32) {
        let changed: BTreeMap<_, _> = records
            .iter()
            .filter_map(|record| match record {
                MetadataRecord::PartitionChanged {
                    topic_id,
                    partition,
                    leader,
                    isr,
                    ..
                } => Some(((*topic_id, *partition), (*leader, isr))),
                _ => None,
            })
            .collect();
        let (mut leads, mut awaited) = (0, 0);
        for (topic, index, partition) in partitions_of(self.image) {
            let after = changed.get(&(topic.id, index));
            let (leader, isr) = after.copied().unwrap_or((partition.leader, &partition.isr));
            if leader != Some(self.node) {
                awaited += u32::from(leader.is_some() && isr.contains(&self.node));
                continue;
            }
            leads += 1;
            let has_heir = partition
                .replicas
                .iter()
                .any(|id| *id != self.node && self.standings.is_active(*id));
            awaited += u32::from(has_heir);
        }
        (leads, awaited)
    }
}

fn partition_set(topics: &[PartitionsOfTopic]) -> BTreeSet<(TopicId, PartitionId)> {
    topics
        .iter()
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|index| (topic.topic_id, *index))
        })
        .collect()
}

#[cfg(test)]
#[path = "brokers_tests.rs"]
mod tests;
