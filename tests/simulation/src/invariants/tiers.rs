//! Tiered storage. The oracle reads the store with the product's loaders, without faults.
//!
//! - Y1: no log starts after the end of the tier, unless the records before it were deleted. No complete replica ends
//!   before it. The start of the tier moves only by retention or on request.
//! - Y2: pieces cover the tier without gap or overlap, and have only committed records (R8) of ended transactions (X8, X9).
//!   Only the present leader adds any. The copy of a compacted log obeys L1 to L4 like a replica.
//! - Y3: no name gets two contents, and nothing that a pointer leads to is deleted. All else is deleted in the end.
//! - Y4: the store, complete replicas and readers agree on every stored batch, also after an unclean election. In the end
//!   a reader gets all records, and so does a recovery from the store alone.
//! - Y5: a complete replica knows the producers of the records before its log. P1 to P3 count these records as well.
//! - Y6: the cluster converges while the store is down, unless a follower would have to give up records for that.
//! - Y7: no broker calls an object lost that the store has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::Tiered;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, ProducerId};
use highwater_protocol::messages::{Isolation, TierPointer, TierProblem};
use highwater_protocol::record_batch::Batches;
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_tier::{
    Entry, Manifest, load_blocks, load_index, load_manifest, names, newest_manifest,
};

use super::compaction::Found;
use super::{Fact, Oracle, Shadow};
use crate::client::client_partitions;
use crate::cluster::{Cluster, SETTLE_MS, partition_in, partitions};
use crate::message::{Name, STORE};

/// What tiered storage has done in a run.
#[derive(Debug, Clone, Copy, Default)]
pub struct TierUse {
    /// Committed rounds.
    pub rounds: usize,
    /// Those for copies of compacted logs.
    pub copies: usize,
    /// Moves of a tier's start.
    pub trims: usize,
    /// How often a replica has removed records that readers still get.
    pub evictions: usize,
    /// How often a follower has skipped stored records.
    pub resumes: usize,
    /// Responses to readers with records from the store.
    pub cold_reads: usize,
    /// Deletions of objects.
    pub swept: usize,
    /// Batches that were recovered from the store alone.
    pub recovered: usize,
    /// Whether the cluster has converged while the store was down.
    pub has_healed_without_store: bool,
}

/// The committed tier of a partition.
#[derive(Debug, Default)]
pub(super) struct Stored {
    pointer: Arc<TierPointer>,
    /// The highest end that it ever had, unless it is a copy. Logs may lack everything before it.
    pub(super) reached: u64,
    /// By base offset; none for a copy.
    pub(super) batches: BTreeMap<u64, Fact>,
    /// The end of the first batch of each producer.
    producers: BTreeMap<ProducerId, u64>,
    /// The objects that the pointer leads to.
    live: BTreeSet<String>,
}

impl Stored {
    /// A stored batch that has an offset of this one, and differs from it.
    pub(super) fn contradiction(&self, fact: &Fact) -> Option<Fact> {
        let (_, stored) = self.batches.range(..fact.next).next_back()?;
        let from = fact.base.max(self.pointer.start.get());
        (from < stored.next.min(fact.next) && stored != fact).then_some(*stored)
    }
}

impl Oracle {
    pub(crate) fn on_object_written(&mut self, name: &str, bytes: &Bytes) {
        let known = self.objects.insert(name.to_owned(), bytes.clone());
        if known.is_some_and(|known| known != *bytes) {
            self.broken("Y3", format!("{name} is written with other bytes"));
        }
    }

    pub(crate) fn on_object_deleted(&mut self, name: &str) {
        self.tier_use.swept += 1;
        if self.is_live(name) {
            self.broken(
                "Y3",
                format!("{name} is deleted, and a pointer leads to it"),
            );
        }
    }

    fn is_live(&self, name: &str) -> bool {
        self.truths
            .values()
            .any(|truth| truth.stored.live.contains(name))
    }

    /// Checks a replica that may lead.
    pub(crate) fn check_tier_member(&mut self, node: usize, replica: &Partition) {
        let key = replica.key();
        let Some((truth, shadow)) = self.truths.get(&key).zip(self.shadows.get(&(node, key)))
        else {
            return;
        };
        let (stored, start) = (&truth.stored, shadow.start);
        let end = if stored.pointer.has_records() {
            stored.pointer.end.get()
        } else {
            0
        };
        // R3 covers the batches between the first and the last one in both tiers.
        let both = &shadow.batches[..shadow.batches.partition_point(|fact| fact.base < end)];
        let other = both
            .first()
            .into_iter()
            .chain(both.last())
            .find_map(|fact| stored.contradiction(fact));
        let producers = stored
            .producers
            .values()
            .filter(|next| **next <= start)
            .count();
        let known = replica.log().producer_count();
        let (rule, what) = if start > stored.reached.max(truth.trimmed_to) || shadow.end() < end {
            ("Y1", format!("{:?}", stored.pointer))
        } else if let Some(other) = other {
            ("Y4", format!("only the store has {other:?}"))
        } else if known < producers && !self.may_refuse_retries(key) {
            ("Y5", format!("it knows {known} of {producers} producers"))
        } else {
            return;
        };
        let what = format!(
            "broker {node} has {} from {start} to {}: {what}",
            Name(key),
            shadow.end()
        );
        self.broken(rule, what);
    }

    /// A leader has answered a reader at an offset from its log start on.
    pub(crate) fn on_tier_read(
        &mut self,
        leader: &Partition,
        offset: Offset,
        response: Result<&Bytes, ErrorCode>,
    ) {
        let is_right = match response.map(|records| Batches::new(records).flatten().next()) {
            Ok(Some((first, _))) => {
                self.tier_use.cold_reads += usize::from(offset < leader.log().log_start());
                (first.base_offset..first.next_offset()).contains(&offset)
            }
            Err(ErrorCode::OffsetOutOfRange) => offset > leader.high_watermark(),
            _ => true,
        };
        if !is_right {
            let what = format!(
                "a reader of {} misses offset {offset}: {:?}",
                Name(leader.key()),
                response.err()
            );
            self.broken("Y4", what);
        }
    }
}

impl Cluster {
    /// Checks the pointers that an entry of the metadata log has changed.
    pub(crate) fn check_pointers(&mut self, image: &ClusterImage) {
        for (key, truth) in &mut self.oracle.truths {
            if partition_in(image, *key).is_none() {
                truth.stored.live.clear();
            }
        }
        for (key, _, partition) in partitions(image) {
            if let Some(pointer) = &partition.tier
                && *pointer != self.oracle.truth(key).stored.pointer
                && let Err(what) = self.on_pointer(key, pointer)
            {
                self.oracle
                    .broken("Y2", format!("{} at {pointer:?}: {what}", Name(key)));
            }
        }
    }

    fn on_pointer(&mut self, key: Key, pointer: &Arc<TierPointer>) -> Result<(), String> {
        let retains_all = self
            .plan
            .tiering
            .is_some_and(|plan| plan.retention.is_none());
        let (start, end) = (pointer.start.get(), pointer.end.get());
        let truth = self.oracle.truth(key);
        let old = std::mem::replace(&mut truth.stored.pointer, Arc::clone(pointer));
        truth
            .stored
            .batches
            .retain(|base, fact| fact.next > start && *base < end && start < end);
        if !truth.is_compacted {
            truth.stored.reached = truth.stored.reached.max(end);
            if pointer.start < old.start || (pointer.end < old.end && pointer.manifest.is_some()) {
                return Err(format!("it goes back from {old:?}"));
            }
        }
        if start > truth.trimmed_to && retains_all {
            self.oracle.broken(
                "Y1",
                format!("nobody has deleted {} up to {start}", Name(key)),
            );
        }
        if pointer.start > old.start {
            self.oracle.on_trimmed(key, start);
            self.oracle.tier_use.trims += 1;
        }
        if pointer.manifest == old.manifest {
            return Ok(());
        }
        let checked = std::mem::take(&mut self.oracle.truth(key).stored.live);
        let Some(place) = &pointer.manifest else {
            return Ok(());
        };
        self.oracle.tier_use.rounds += 1;
        self.oracle.tier_use.copies += usize::from(pointer.is_copy);
        let manifest = self
            .store
            .inspect(async |host| load_manifest(host, key, place).await);
        let manifest = manifest.map_err(|error| error.to_string())?;
        let epoch = partition_in(self.quorum.image(), key).map(|partition| partition.leader_epoch);
        let covers =
            start == end || (manifest.start <= pointer.start && manifest.end == pointer.end);
        // A leader that has trimmed its log before the tier was turned on takes that for an eviction, and adopts a failed round.
        let may_adopt = self.oracle.truth(key).trimmed_to > old.end.max(manifest.start).get();
        if !covers || (Some(manifest.writer) != epoch && !may_adopt) {
            return Err(format!("in epoch {epoch:?} it leads to {manifest:?}"));
        }
        let facts = self.check_pieces(key, &manifest, &checked)?;
        let stored = &mut self.oracle.truth(key).stored;
        stored.live = manifest
            .objects()
            .chain([place.object])
            .map(|object| names::name(key, object))
            .collect();
        for fact in facts
            .into_iter()
            .filter(|fact| pointer.has_records() && fact.next > start)
        {
            stored.batches.insert(fact.base, fact);
            if let Some(((id, _), ..)) = fact.producer.filter(|_| !fact.is_marker()) {
                stored.producers.entry(id).or_insert(fact.next);
            }
        }
        Ok(())
    }

    /// Checks and returns the batches of a manifest. Except in a copy, it skips the objects that were `checked` before.
    fn check_pieces(
        &mut self,
        key: Key,
        manifest: &Manifest,
        checked: &BTreeSet<String>,
    ) -> Result<Vec<Fact>, String> {
        let (mut all, mut next) = (Shadow::default(), manifest.start);
        for entry in &manifest.entries {
            if entry.first.max(manifest.start) != next {
                return Err(format!("{entry:?} does not begin at {next}"));
            }
            match entry.object() {
                None if entry.end.get() > self.oracle.truth(key).trimmed_to => {
                    return Err(format!("nobody has deleted the records of {entry:?}"));
                }
                Some(object)
                    if manifest.is_copy || !checked.contains(&names::name(key, object)) =>
                {
                    let found = self.check_piece(key, entry, next)?;
                    all.batches.extend(found.facts);
                    all.records.extend(found.records);
                }
                _ => {}
            }
            next = entry.end;
        }
        let facts = all.batches.clone();
        all.start = manifest.start.get();
        self.oracle.shadows.insert((STORE, key), all);
        self.oracle.check_keys(STORE, key);
        self.oracle.shadows.remove(&(STORE, key));
        Ok(facts)
    }

    fn check_piece(&mut self, key: Key, entry: &Entry, from: Offset) -> Result<Found, String> {
        let index = self
            .store
            .inspect(async |host| load_index(host, key, entry).await);
        let index = index.map_err(|error| error.to_string())?;
        let bytes = self
            .store
            .inspect(async |host| load_blocks(host, key, entry, &index.blocks).await);
        let bytes = bytes.map_err(|error| error.to_string())?;
        let deleted = Batches::new(&bytes)
            .flatten()
            .filter(|(header, _)| header.next_offset() <= from);
        let records = &bytes[deleted.map(|(_, batch)| batch.len()).sum::<usize>()..];
        self.oracle.on_shown(key, records);
        self.oracle
            .on_shown_as_committed(key, records, &index.aborted_in(from..entry.end));
        let found = self.oracle.facts_in(key, records, from.get())?;
        let facts = &found.facts;
        let is_whole = facts.first().is_some_and(|first| first.base <= from.get())
            && facts.is_sorted_by(|one, next| one.next == next.base)
            && facts
                .last()
                .is_some_and(|last| last.next == entry.end.get());
        match is_whole {
            true => Ok(found),
            false => Err(format!("{entry:?} has {facts:?}")),
        }
    }

    /// Reads each partition as after the loss of the cluster. Until the tier `is_settled`, the store may have failed rounds
    /// and deleted records.
    pub(crate) fn check_recovery(&mut self, is_settled: bool) {
        for key in client_partitions(&self.image()) {
            if let Err(what) = self.recover(key, is_settled) {
                self.oracle
                    .broken("Y4", format!("the recovery of {}: {what}", Name(key)));
            }
        }
    }

    fn recover(&mut self, key: Key, is_settled: bool) -> Result<(), String> {
        let pointer = Arc::clone(&self.oracle.truth(key).stored.pointer);
        if pointer.manifest.is_none() {
            return Ok(());
        }
        let newest = self
            .store
            .inspect(async |host| newest_manifest(host, key).await);
        let (found, manifest, lost) = newest
            .map_err(|error| error.to_string())?
            .ok_or("no manifest")?;
        let is_right = match is_settled {
            true => found.manifest == pointer.manifest,
            false => !pointer.has_records() || found.end >= pointer.end,
        };
        if !is_right || !lost.is_empty() {
            return Err(format!("{found:?} without {lost:?} stands for {pointer:?}"));
        }
        // An unclean election may have given up the records of a copy or of a failed round.
        if (!pointer.is_copy && found.manifest == pointer.manifest) || !self.oracle.is_unclean(key)
        {
            let batches = self.check_pieces(key, &manifest, &BTreeSet::new())?;
            self.oracle.tier_use.recovered += batches.len();
        }
        Ok(())
    }

    /// By Y3, the store has every object that a pointer leads to.
    pub(crate) fn check_losses(&mut self, node: usize) {
        let tier_tasks = self.tiering(node).tier_tasks.values();
        let online =
            tier_tasks.filter(|one| !one.partition().is_retired() && !one.partition().is_offline());
        let reports: Vec<String> = online
            .map(|tier_task| tier_task.status())
            .filter(|status| {
                matches!(
                    status.problem,
                    TierProblem::Damaged | TierProblem::Unverified
                )
            })
            .filter_map(|status| status.message)
            .collect();
        for report in reports {
            if report
                .split([' ', ':'])
                .any(|word| self.oracle.is_live(word))
            {
                self.oracle
                    .broken("Y7", format!("{node} reports: {report}"));
            }
        }
    }

    /// Lets the cluster converge while the store is down. Returns whether the run goes on.
    pub(crate) fn heal_without_store(&mut self) -> bool {
        self.store.down_until = u64::MAX;
        let goes_on = self.settle(
            "Y6, everything comes together without the store",
            |cluster| {
                let has_converged = cluster.has_converged();
                cluster.oracle.tier_use.has_healed_without_store = has_converged;
                let processes = cluster
                    .nodes
                    .iter()
                    .filter_map(|node| node.process.as_ref());
                let mut replicas =
                    processes.flat_map(|process| process.replicas.partitions.online());
                has_converged
                    || replicas.any(|one| {
                        one.wants_tier_verified() && one.log().log_start() < one.log().end()
                    })
            },
        );
        self.store.down_until = 0;
        goes_on
    }

    /// The last checks, after the cluster has converged.
    pub(crate) fn check_tiers(&mut self) {
        for key in client_partitions(&self.image()) {
            self.read_through(key);
        }
        if self.settle(
            "Y3, the store has all stable records and nothing else",
            |cluster| cluster.tier_backlog().is_none(),
        ) {
            self.check_recovery(true);
        }
    }

    fn leader_of(&self, key: Key) -> Option<(usize, Arc<Partition>)> {
        let node = Self::leader_in(self.quorum.image(), key)?;
        Some((node, self.replica(node, key)?))
    }

    /// Reads the records that the leader has only in the store.
    fn read_through(&mut self, key: Key) {
        let (mut offset, mut deadline) = (Offset::ZERO, self.now + SETTLE_MS);
        while !self.oracle.is_broken() {
            if let Some((node, leader)) = self.leader_of(key) {
                if offset.max(leader.log_start()) >= leader.log().log_start() {
                    return;
                }
                if let Ok((records, _)) =
                    self.serve_read(node, 0, key, offset, Isolation::ReadUncommitted)
                    && let Some((last, _)) = Batches::new(&records).flatten().last()
                {
                    // Other readers may hold all of a small cache for seconds at a time.
                    (offset, deadline) = (last.next_offset(), self.now + SETTLE_MS);
                    continue;
                }
            }
            if self.now > deadline {
                self.oracle
                    .broken("Y4", format!("{} is never read at {offset}", Name(key)));
            }
            self.run_until(self.now + 3);
        }
    }

    /// Something that tier tasks have yet to do.
    pub(super) fn tier_backlog(&mut self) -> Option<String> {
        self.plan.tiering?;
        for key in client_partitions(&self.image()) {
            let Some((node, leader)) = self.leader_of(key) else {
                return Some(format!("{} has no leader", Name(key)));
            };
            let pointer = Arc::clone(&self.oracle.truth(key).stored.pointer);
            let lacks_records = leader.config().tiered == Tiered::On
                && pointer.end.max(leader.log_start()) < leader.last_stable();
            let has_deleted = pointer.manifest.as_ref().is_some_and(|place| {
                let manifest = self
                    .store
                    .inspect(async |host| load_manifest(host, key, place).await);
                manifest.is_ok_and(|one| one.start < one.end.min(leader.log_start()))
            });
            if lacks_records || has_deleted {
                let status = self
                    .tiering(node)
                    .tier_tasks
                    .get(&key)
                    .map(|tier_task| tier_task.status());
                return Some(format!("{} needs a round: {status:?}", Name(key)));
            }
        }
        let dead = self
            .store
            .objects
            .keys()
            .find(|name| !self.oracle.is_live(name))?;
        Some(format!("nothing leads to {dead}"))
    }
}
