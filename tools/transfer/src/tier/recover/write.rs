//! Creates the topics locked, fills the compacted ones, restores groups, queues, rules and quotas, and unlocks the topics.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{Offset, PartitionId, PartitionName, TopicDescription};
use highwater_config::kafka;
use highwater_protocol::ids::{ClusterId, TopicId};
use highwater_protocol::messages::{
    ConfigEntry, ConfigSource, NewTopic, RECOVERY_ID, RESTORE_ID, RecoverTopicRequest,
    RecoveredPartition,
};
use highwater_tier::catalog::{self, CatalogTopic};
use highwater_tier::recover::Refill;

use super::plan::{AT_ONCE, Plan};
use super::remote::Remote;
use super::source::former_name;
use super::{check_owner, is_locked, of_store};
use crate::backup::queues::{Locked, Queue};
use crate::backup::retention::{self, RETENTION};
use crate::backup::{groups, patiently};
use crate::exit::Failure;
use crate::queue_starts::QueueStarts;

const ISR_MIN: &str = "min.insync.replicas";
const STOP_CONSUMERS: &str = "consumers must be stopped until their groups have offsets";

/// What a fill does about an object that is missing or damaged. The gap that it would leave in the log is final.
#[derive(Clone, Copy)]
pub(super) enum OnLoss {
    Stop,
    /// Goes on if this cluster still has its claim.
    SkipAsOwner(ClusterId),
    /// Goes on if the store still has catalogs.
    Skip,
}

impl OnLoss {
    async fn check(self, remote: &Remote, place: &str) -> Result<(), Failure> {
        match self {
            Self::Stop => Err(Failure::error(format!("the store lacks the records of {place}"))
                .hint("if their cluster is running, it may have replaced the object: try again. Otherwise restore it, or add --give-up")),
            Self::SkipAsOwner(cluster) => check_owner(remote, cluster).await,
            Self::Skip => match catalog::list(remote).await.map_err(of_store)?.is_empty() {
                true => Err(Failure::error("the store has lost its catalogs").hint("check that it is mounted")),
                false => Ok(()),
            },
        }
    }
}

impl Plan {
    /// Checks that this cluster accepts the topics and offsets, before it takes the store.
    pub(super) async fn validate(&self, remote: &Remote) -> Result<(), Failure> {
        for topic in &self.catalog.topics {
            self.create(remote, topic, true).await?;
        }
        for group in &self.catalog.groups {
            groups::check_idle(&remote.admin, &group.group_id)
                .await
                .map_err(|failure| failure.hint(STOP_CONSUMERS))?;
        }
        Ok(())
    }

    /// A topic whose id the listing does not know gets no pointers.
    pub(super) async fn create(
        &self,
        remote: &Remote,
        topic: &CatalogTopic,
        validate_only: bool,
    ) -> Result<(), Failure> {
        let (mut configs, replicas) = (topic.configs.clone(), self.replicas(topic));
        if topic.setting(ISR_MIN).and_then(|value| value.parse().ok()) > Some(replicas) {
            configs.retain(|one| {
                one.key != ISR_MIN
                    && kafka::of_text_key(&one.key).is_none_or(|of| of.name != ISR_MIN)
            });
        }
        // Without these, this cluster's defaults would decide what the store has of the topic.
        let lock = RECOVERY_ID.to_string();
        for (key, value) in [
            (RESTORE_ID, lock.as_str()),
            ("tiered", "off"),
            ("cleanup.policy", "delete"),
        ] {
            if topic.setting(key).is_none() {
                configs.push(ConfigEntry {
                    key: key.to_owned(),
                    value: value.to_owned(),
                });
            }
        }
        let partitions = topic.keyed().map(|(key, known)| {
            let found = self.found.get(&key);
            RecoveredPartition {
                leader_epoch: found.map_or(known.leader_epoch, |found| found.leader_epoch),
                pointer: found
                    .map(|found| found.pointer.clone())
                    .filter(|one| one.round > 0 || one.end > Offset::ZERO),
            }
        });
        let mut request = RecoverTopicRequest {
            topic_id: topic.id,
            topic: NewTopic {
                name: topic.name.to_string(),
                partitions: Some(topic.partitions.len() as u32),
                replicas: Some(replicas),
                configs,
                assigned: Vec::new(),
            },
            partitions: partitions.collect(),
            producer_id_next: self.catalog.producer_id_next,
            validate_only,
        };
        // A topic grows only if it names no number. This cluster's default may be a fixed one, which is too high or too low.
        if self.catalog.growing.contains(&topic.id) {
            let mut open = request.clone();
            (open.topic.replicas, open.validate_only) = (None, true);
            match patiently(remote.retry_timeout, || remote.admin.ask_any_broker(&open)).await {
                Ok(default) if default.replicas >= replicas => {
                    request.topic.replicas = None;
                    self.grown.borrow_mut().insert(topic.id, default.replicas);
                }
                Err(error) if error.is_retriable() => return Err(error.into()),
                _ => {}
            }
        }
        patiently(remote.retry_timeout, || {
            remote.admin.ask_any_broker(&request)
        })
        .await?;
        Ok(())
    }

    pub(super) async fn write(&mut self, remote: &Remote, on_loss: OnLoss) -> Result<(), Failure> {
        let (admin, retry_timeout) = (&remote.admin, remote.retry_timeout);
        let existing = admin.list_topics().await?;
        let mut locked = BTreeMap::new();
        // Only the lock of a recovery holds catalogs back, so topics with that of a restore come last.
        let mut topics: Vec<_> = self.catalog.topics.iter().collect();
        topics.sort_by_key(|topic| topic.setting(RESTORE_ID).is_some());
        for topic in topics {
            if existing.iter().all(|one| one.topic_id != topic.id) {
                self.create(remote, topic, false).await?;
            }
            let name = topic.name.as_str();
            if is_locked(admin, name, retry_timeout).await? {
                let warning = self.keep_defaults(remote, topic, name).await?;
                self.warnings.extend(warning);
                locked.insert(
                    topic.id,
                    patiently(retry_timeout, || admin.describe_topic(name)).await?,
                );
            }
        }

        self.restore_readers(remote, &locked).await?;
        let fills = self.found.keys().filter_map(|(id, partition)| {
            Some(self.fill(
                remote,
                (*id, *partition),
                locked.get(id)?,
                RECOVERY_ID,
                on_loss,
            ))
        });
        let lost: Vec<_> = stream::iter(fills).buffered(AT_ONCE).try_collect().await?;
        self.warnings.extend(lost.into_iter().flatten());

        for some in self.catalog.acls.chunks(100) {
            patiently(retry_timeout, || admin.create_acls(some.to_vec())).await?;
        }
        for some in self.catalog.quotas.chunks(100) {
            patiently(retry_timeout, || admin.alter_quotas(some.to_vec())).await?;
        }
        for topic in locked.values() {
            patiently(retry_timeout, || {
                admin.alter_configs(&topic.name, [(RESTORE_ID, None::<&str>)])
            })
            .await?;
        }
        Ok(())
    }

    /// Restores groups and queues in the locked topics, which are listed by their former ids. This comes before the records, so
    /// that consumers which join meanwhile find their offsets, and wait there.
    pub(super) async fn restore_readers(
        &mut self,
        remote: &Remote,
        locked: &BTreeMap<TopicId, TopicDescription>,
    ) -> Result<(), Failure> {
        let (admin, retry_timeout) = (&remote.admin, remote.retry_timeout);
        let mut offsets: BTreeMap<String, groups::Offsets> = BTreeMap::new();
        for ((group, (id, partition)), position) in &self.positions.all {
            if let Some(topic) = locked.get(id) {
                let at = PartitionName::new(topic.name.as_str(), *partition);
                offsets
                    .entry(group.clone())
                    .or_default()
                    .insert(at, (position.offset, position.metadata.clone()));
            }
        }
        let offsets = groups::missing(admin, offsets).await;
        let offsets = offsets.map_err(|failure| failure.hint(STOP_CONSUMERS))?;
        groups::commit(admin, &offsets, retry_timeout).await?;
        let warnings = self.advance_queues(remote, locked).await;
        self.warnings.extend(warnings);
        self.restore_queues(remote, locked).await
    }

    /// A cluster without topics can still have queues. The catalog's positions replace these afterwards. Returns warnings.
    async fn advance_queues(
        &self,
        remote: &Remote,
        topics: &BTreeMap<TopicId, TopicDescription>,
    ) -> Vec<String> {
        let warnings = RefCell::new(Vec::new());
        let warn = |line: &str| warnings.borrow_mut().push(line.to_owned());
        let queues = QueueStarts::new(&remote.admin, remote.retry_timeout, &warn);
        for (id, topic) in topics {
            let starts = topic.partitions.iter().filter_map(|one| {
                let found = self.found.get(&(*id, one.partition))?;
                Some((one.partition, found.pointer.start))
            });
            queues.advance(topic, starts).await;
        }
        warnings.take()
    }

    async fn restore_queues(
        &mut self,
        remote: &Remote,
        topics: &BTreeMap<TopicId, TopicDescription>,
    ) -> Result<(), Failure> {
        let (mut names, mut locked) = (BTreeMap::new(), Locked::new());
        for ((id, _), found) in &self.found {
            if let Some(topic) = topics.get(id) {
                names.insert(*id, topic.name.as_str());
                let (_, ends) = locked.entry(&topic.name).or_insert((topic, Vec::new()));
                ends.push(found.pointer.end.get());
            }
        }
        for (saved, _) in self.positions.queues.values() {
            let handled = &self.positions.handled[&saved.name];
            let queue = Queue::of(saved, &names).with_handled(handled, &names);
            let restored = queue.restore(&remote.admin, &locked, remote.retry_timeout);
            self.warnings.extend(restored.await?);
        }
        Ok(())
    }

    /// Gives a topic the lost cluster's defaults, where this cluster has others. `name` is its name here. Returns a warning.
    pub(super) async fn keep_defaults(
        &self,
        remote: &Remote,
        saved: &CatalogTopic,
        name: &str,
    ) -> Result<Option<String>, Failure> {
        let admin = &remote.admin;
        let now = patiently(remote.retry_timeout, || admin.describe_configs(name, None)).await?;
        let differing = self.catalog.defaults.iter().filter(|old| {
            now.iter().any(|one| {
                one.key == old.key && one.value != old.value && one.source != ConfigSource::Topic
            })
        });
        let has_jobs = self.catalog.queues.iter().any(|queue| {
            queue.topics.contains(&saved.name)
                || retention::has_letters_in(&queue.definition, former_name(saved))
        });
        let default = now.iter().find(|one| one.key == RETENTION);
        let default = default.map(|one| one.value.as_str());
        // In one change, because some settings limit each other.
        let (mut changes, mut warning) = (Vec::new(), None);
        for old in differing {
            let mut own = Some(old.value.as_str());
            if old.key == RETENTION {
                (own, warning) = retention::choose(name, &old.value, default, has_jobs);
            }
            changes.extend(own.map(|own| (&old.key, Some(own))));
        }
        if !changes.is_empty() {
            patiently(remote.retry_timeout, || {
                admin.alter_configs(name, changes.clone())
            })
            .await?;
        }
        Ok(warning)
    }

    /// Waits until a partition is ready, and appends the stored records that it cannot read in place. Returns what those lack.
    pub(super) async fn fill(
        &self,
        remote: &Remote,
        (source, partition): (TopicId, PartitionId),
        topic: &TopicDescription,
        lock: u64,
        on_loss: OnLoss,
    ) -> Result<Option<String>, Failure> {
        let (admin, key, name) = (&remote.admin, (source, partition), &topic.name);
        let append = async |batches: Bytes| {
            let send = || admin.restore_batches(topic, partition, lock, batches.clone(), None);
            patiently(remote.retry_timeout, send)
                .await
                .map(|log| log.end)
        };
        let (mut end, copy) = (append(Bytes::new()).await?, &self.found[&key].manifest);
        if !copy.is_copy && source == topic.topic_id {
            return Ok(None);
        }
        let mut refill = Refill::new(key, copy);
        while end < copy.end {
            let lost = refill.lost;
            let batches = refill.after(remote, end).await.map_err(of_store)?;
            let from = end.max(copy.start);
            let was_given_up = copy
                .entry_at(from)
                .is_some_and(|entry| entry.piece.is_none());
            if refill.lost > lost && !was_given_up {
                on_loss
                    .check(remote, &format!("{name}/{partition} at offset {from}"))
                    .await?;
            }
            end = append(batches).await?;
        }
        if copy.start > Offset::ZERO {
            admin
                .delete_records(name, &[(partition, Some(copy.start))])
                .await?;
        }
        let lost = refill.lost;
        let effect = match copy.is_copy {
            true => "so keys may be missing or have older values",
            false => "which readers skip",
        };
        Ok((lost > 0).then(|| format!("{name}/{partition} lacks {lost} offsets, {effect}")))
    }
}
