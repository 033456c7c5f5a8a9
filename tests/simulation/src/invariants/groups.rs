//! Consumer groups (`docs/internals/INVARIANTS-CLIENTS.md`). The members themselves check G3, G4 and G7 (`members.rs`).
//!
//! - G1: a partition is owned by one member at most, whoever is asked.
//! - G2: the owners in the map of a coordinator are those that follow from the members.
//! - G5, G8: a committed offset that was acknowledged, or read by anybody, is not undone.
//! - G6: the log of every replica, compacted in whole or in part, results in the groups that the coordinator has.
//! - G10: however long a group pauses, it keeps its offsets while one of them points at a kept record.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_cluster::cluster_time::PAUSE_MS;
use highwater_cluster::moment::Moment;
use highwater_coordinator::groups::{GroupSettings, Groups, OffsetsRecord};
use highwater_coordinator::shard::{At, Expired, Machine};
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::record::{RecordIter, RecordLimits};
use highwater_protocol::record_batch::Batches;
use highwater_replica::key::Key;
use highwater_storage::Log;

use super::{Oracle, read_records};
use crate::cluster::Cluster;
use crate::coordinators::Hosted;
use crate::message::Name;
use crate::plan::Coordinated;

/// `offsets.retention` for G10, in ms.
const OFFSETS_KEPT_MS: u64 = 60_000;

impl Cluster {
    /// Compares the groups of all coordinators with the logs. All replicas have the same offsets now.
    pub(crate) fn check_groups(&mut self) {
        let has_groups = matches!(
            self.plan.coordinated,
            Coordinated::Groups | Coordinated::Transactions
        );
        for node in (0..self.nodes.len()).filter(|_| has_groups) {
            let process = self.nodes[node].process.as_mut();
            let shards = process.map_or(Vec::new(), |process| Groups::of(process).shards.all());
            for shard in shards {
                let key = shard.partition().key();
                let replicas = (0..self.nodes.len()).filter_map(|node| self.replica(node, key));
                for replica in replicas.collect::<Vec<_>>() {
                    let loaded = match load(replica.log()) {
                        Ok(loaded) => loaded,
                        Err(error) => return self.oracle.broken("G6", error),
                    };
                    let checked = shard
                        .look(|groups| groups.check().and_then(|()| groups.check_loaded(&loaded)));
                    if let Some(Err((rule, what))) = checked {
                        self.oracle.broken(rule, format!("{}: {what}", Name(key)));
                    }
                    if !self.oracle.is_unclean(key) {
                        self.check_pause(node, loaded);
                    }
                }
            }
        }
    }

    /// Checks G10. A run is too short for any expiry, so these groups get a long time of their own in which no client calls. Each log
    /// starts at the lowest offset that is known to be committed in it.
    fn check_pause(&mut self, node: usize, mut groups: Groups) {
        let image = self.image();
        let (mut starts, mut needed) = (BTreeMap::new(), BTreeSet::new());
        for (&(ref group, (topic_id, partition)), &offset) in &self.oracle.offsets {
            if image.topic_by_id(topic_id).is_some() {
                let start = starts
                    .entry(TopicPartition {
                        topic_id,
                        partition,
                    })
                    .or_insert(Offset::MAX);
                *start = Offset::new(offset).min(*start);
                needed.insert(group.clone());
            }
        }
        let began = self.wall(node).millis();
        let at = |passed_ms: u64| {
            let wall = Timestamp::from_millis(began + passed_ms as i64);
            At {
                now: Moment::from_millis(passed_ms),
                wall,
                expiry: ExpiryTime::exact(wall),
                cluster: &image,
                cluster_index: 0,
                epoch: LeaderEpoch::ZERO,
                fresh_id: None,
            }
        };
        groups.loaded(&at(0));
        groups.note_log_starts(starts);
        for passed_ms in (0..2 * PAUSE_MS).step_by(5000) {
            let decision = groups.tick(&at(passed_ms));
            for expired in &decision.expired {
                if matches!(expired, Expired::Offsets(group) | Expired::Displaced(group) if needed.contains(group))
                {
                    return self
                        .oracle
                        .broken("G10", format!("{expired:?} after {passed_ms} ms"));
                }
            }
            for record in decision.records {
                groups.apply(record);
            }
        }
        self.oracle.reached.paused += groups.unused_partitions().len();
    }
}

/// The groups that a log results in.
fn load(log: &Log) -> Result<Groups, String> {
    let mut groups = Groups::new(&GroupSettings {
        offsets_retention_ms: OFFSETS_KEPT_MS,
        ..GroupSettings::default()
    });
    for batch in Batches::new(&read_records(log, log.log_start())?) {
        let (_, batch) = batch.map_err(|error| error.to_string())?;
        let records = RecordIter::new(Bytes::copy_from_slice(batch), RecordLimits::default());
        for record in records.map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let key = record.key.unwrap_or_default();
            let record = OffsetsRecord::decode(&key, record.value.as_ref());
            groups.apply(record.map_err(|error| error.to_string())?);
        }
    }
    Ok(groups)
}

impl Oracle {
    /// The highest committed offset that any client has heard of.
    pub(crate) fn known_offset(&self, group: &str, key: Key) -> Option<u64> {
        self.offsets.get(&(group.to_owned(), key)).copied()
    }

    /// A client heard that this is the committed offset. `known` is what was known when the request was sent.
    pub(crate) fn on_offset(
        &mut self,
        group: &str,
        key: Key,
        known: Option<u64>,
        offset: Option<u64>,
    ) {
        self.reached.grouped += 1;
        if offset < known {
            let what = format!(
                "{group}: the committed offset of {} went from {known:?} to {offset:?}",
                Name(key)
            );
            return self.broken("G5", what);
        }
        if let Some(offset) = offset {
            let highest = self.offsets.entry((group.to_owned(), key)).or_default();
            *highest = offset.max(*highest);
        }
    }

    /// A coordinator described the members of a group and the partitions that they own.
    pub(crate) fn on_described<'a>(
        &mut self,
        group: &str,
        members: impl Iterator<Item = (&'a String, BTreeSet<Key>)>,
    ) {
        let mut owners: BTreeMap<Key, &String> = BTreeMap::new();
        for (member, owned) in members {
            for key in owned {
                if let Some(other) = owners.insert(key, member) {
                    let what = format!("{group}: {} belongs to {other} and {member}", Name(key));
                    return self.broken("G1", what);
                }
            }
        }
    }
}
