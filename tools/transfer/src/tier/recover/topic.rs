//! `highwater tier recover --topic`: one topic comes back into a running cluster. Its objects are only read.
//!
//! A topic that older metadata hides is *adopted*: it gets its id and its pointers back. Any other is *copied* to a new id,
//! because a purge or another cluster may delete its objects at any time. The topic is locked until it is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{ErrorCode, TopicDescription};
use highwater_protocol::ids::{ClusterId, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::{
    ConfigEntry, DescribeTierRequest, MIRROR_ID, RECOVERY_ID, RESTORE_ID, RecoveryStep,
};
use highwater_registry::Registry;
use highwater_schemas::transfer::{dump, load, restore};
use highwater_tier::catalog::CatalogTopic;
use highwater_tier::copy_lock::{CopyLock, is_copy_of};
use highwater_tier::owner;
use highwater_tier::recover::Found;

use super::plan::{AT_ONCE, Plan};
use super::remote::Remote;
use super::source::{self, Source, former_name};
use super::write::OnLoss;
use super::{RecoverArgs, has_newest_catalog, lock_of, of_store, subjects};
use crate::backup::{groups, patiently};
use crate::connect::Session;
use crate::demands;
use crate::exit::{Exit, Failure, Outcome};
use crate::moment::format_timestamp;
use crate::output::note;
use crate::registry_failure::refused;

/// The beginnings of the settings that need a store.
const TIER_SETTINGS: [&str; 4] = [
    "tier",
    "local.retention.",
    "kafka.remote.",
    "kafka.local.retention.",
];

struct Recovery<'a> {
    args: &'a RecoverArgs,
    session: &'a Session,
    remote: Remote,
    cluster: ClusterId,
    /// The cluster has a store that no other has claimed.
    can_upload: bool,
    source: Source,
    plan: Plan,
}

/// The topic that gets the records.
struct Target {
    /// It has the id of the source if that is adopted.
    topic: CatalogTopic,
    lock: u64,
    /// An earlier run has created it.
    exists: bool,
}

pub(super) async fn run(wanted: &str, args: &RecoverArgs, session: &Session) -> Outcome {
    let new_name = args.new_name.as_deref().map(topic_name).transpose()?;
    let mut remote = Remote::new(session);
    let cluster = remote.admin.describe_cluster().await?.cluster_id;
    let can_upload = open_store(&mut remote, cluster, args).await?;
    let topics = remote.admin.list_topics().await?;
    let mut in_use = BTreeSet::new();
    for topic in &topics {
        let is_target = topic.name == args.new_name.as_deref().unwrap_or(wanted);
        if !is_target
            || lock_of(&remote.admin, &topic.name, remote.retry_timeout)
                .await?
                .is_none()
        {
            in_use.insert(topic.topic_id);
        }
    }
    let (source, plan) = source::find(&remote, wanted, &in_use).await?;
    let name = match new_name {
        Some(name) => name,
        None if source.topic.id.to_string() == wanted => source.topic.name.clone(),
        None => topic_name(wanted)?,
    };
    note(format_args!(
        "found topic {} with the id {} in the catalog of {}",
        source.topic.name,
        source.topic.id,
        format_timestamp(plan.catalog.written)
    ));
    let mut recovery = Recovery {
        args,
        session,
        remote,
        cluster,
        can_upload,
        source,
        plan,
    };
    recovery.plan.find_pointers(&recovery.remote, true).await?;
    let target = match topics.iter().find(|one| one.name == name.as_str()) {
        Some(existing) => recovery.continued(name, existing).await?,
        None => recovery.new_target(name).await?,
    };
    recovery.check_records(&target)?;
    if !args.no_groups {
        recovery.find_readers(&target).await?;
    }
    if !args.no_schemas {
        recovery.find_schemas().await?;
    }
    if !args.dry_run {
        recovery.write(&target).await.map_err(|failure| Failure {
            message: format!(
                "{}; this run is not complete, and the same command continues it",
                failure.message
            ),
            ..failure
        })?;
        let names = [target.topic.name.to_string()];
        demands::warn_of_unmet(&recovery.remote.admin, &names).await;
    }
    for reported in &mut recovery.plan.catalog.topics {
        reported.name = target.topic.name.clone();
    }
    recovery.plan.report(args, session)
}

fn topic_name(name: &str) -> Result<TopicName, Failure> {
    TopicName::new(name).map_err(|error| Failure::usage(error.to_string()))
}

/// Points `remote` at the store that has the topic. Returns whether the cluster can upload to its own.
async fn open_store(
    remote: &mut Remote,
    cluster: ClusterId,
    args: &RecoverArgs,
) -> Result<bool, Failure> {
    let request = DescribeTierRequest { topic_id: None };
    let own = remote.admin.ask_any_broker(&request).await?.store;
    let mut can_upload = false;
    if own.is_some() || args.url.is_none() {
        // Directly, so that an error from the broker keeps its exit status.
        remote.ask(RecoveryStep::List, "owners/", 0..0).await?;
        let claims = owner::newest(&*remote).await.map_err(of_store)?;
        can_upload = claims.iter().all(|claim| claim.cluster == cluster);
    }
    if let Some(url) = &args.url
        && own.is_none_or(|own| own.trim_end_matches('/') != url.trim_end_matches('/'))
    {
        let Some(store) = args.bucket.open(Path::new(url), remote.retry_timeout)? else {
            return Err(Failure::usage(
                "a store is named by a URL, such as s3://BUCKET/PREFIX or file:///DIRECTORY",
            ));
        };
        remote.other_store = Some(store);
    }
    Ok(can_upload)
}

impl Recovery<'_> {
    fn adopted(&self, name: TopicName) -> Target {
        Target {
            topic: CatalogTopic {
                name,
                ..self.source.topic.clone()
            },
            lock: RECOVERY_ID,
            exists: false,
        }
    }

    fn copied(&mut self, name: TopicName, id: TopicId) -> Target {
        let pointers = self.plan.found.values().map(|found| &found.pointer);
        let lock = CopyLock::new(self.source.topic.id, pointers).restore_id();
        let mut topic = CatalogTopic {
            id,
            name,
            ..self.source.topic.clone()
        };
        let growing = &mut self.plan.catalog.growing;
        if growing.contains(&self.source.topic.id) {
            growing.push(id);
        }
        topic.configs.retain(|one| one.key != MIRROR_ID);
        topic.configs.push(ConfigEntry {
            key: RESTORE_ID.to_owned(),
            value: lock.to_string(),
        });
        if !self.can_upload {
            let needs_store = |key: &str| TIER_SETTINGS.iter().any(|start| key.starts_with(*start));
            topic.configs.retain(|one| !needs_store(&one.key));
            self.plan.warnings.push(format!(
                "topic {} is not tiered, because this cluster has no store of its own",
                topic.name
            ));
        }
        Target {
            topic,
            lock,
            exists: false,
        }
    }

    /// Chooses between adoption and copy, and has the controller validate the topic.
    async fn new_target(&mut self, name: TopicName) -> Result<Target, Failure> {
        let is_own = self.remote.other_store.is_none()
            && self.can_upload
            && self.source.cluster == self.cluster;
        if is_own && self.source.is_current {
            let target = self.adopted(name.clone());
            match self.plan.create(&self.remote, &target.topic, true).await {
                Ok(()) => return Ok(target),
                // The cluster has or had a topic with this id. A wrong setting is refused for the copy as well.
                Err(failure) if failure.code == ErrorCode::InvalidConfig.name() => {}
                Err(failure) => return Err(failure),
            }
        }
        let target = self.copied(name, TopicId::random());
        self.plan.create(&self.remote, &target.topic, true).await?;
        Ok(target)
    }

    /// Accepts the topic that has the name only if an earlier run has created it from the same source.
    async fn continued(
        &mut self,
        name: TopicName,
        existing: &TopicDescription,
    ) -> Result<Target, Failure> {
        let lock = lock_of(
            &self.remote.admin,
            &existing.name,
            self.remote.retry_timeout,
        )
        .await?;
        let target = match existing.topic_id == self.source.topic.id {
            true => self.adopted(name),
            false => self.copied(name, existing.topic_id),
        };
        let name = &existing.name;
        if lock == Some(RECOVERY_ID) && !has_newest_catalog(&self.remote, self.cluster).await? {
            return Err(Failure::error(format!(
                "topic {name} is locked by the recovery of the whole cluster"
            ))
            .hint("`highwater tier recover` continues that"));
        }
        match lock {
            Some(lock) if lock == target.lock => Ok(Target {
                exists: true,
                ..target
            }),
            Some(lock) if is_copy_of(lock, self.source.topic.id) => {
                let message =
                    format!("the compacted topic has changed in the store since {name} was begun");
                Err(Failure::new(Exit::Error, "source_changed", message)
                    .hint(format!("delete the incomplete topic {name} here, and begin again; tiered=paused keeps the source as it is")))
            }
            _ => Err(Failure::new(
                Exit::Error,
                "TopicAlreadyExists",
                format!("topic {name} exists already"),
            )
            .hint("--as NAME recovers it under another name")),
        }
    }

    /// Refuses to pass off a part of the records as the topic, and sets the range to copy.
    fn check_records(&mut self, target: &Target) -> Result<(), Failure> {
        let (is_adopted, name) = (
            target.topic.id == self.source.topic.id,
            &self.source.topic.name,
        );
        let (all, warnings) = (&mut self.plan.found, &mut self.plan.warnings);
        let has_nothing = |found: &Found| found.manifest.entries.is_empty();
        let may_be_purged =
            !is_adopted && (!self.source.is_current || self.source.cluster == self.cluster);
        if may_be_purged && all.values().all(has_nothing) && !self.args.give_up {
            let message = format!(
                "the store has no records of topic {name}: they were purged, or never uploaded"
            );
            return Err(Failure::new(Exit::NotFound, "no_records", message)
                .hint("--give-up creates the topic without them"));
        }
        for ((_, partition), found) in all {
            // In an adopted topic, `tier repair` can rebuild a manifest.
            let is_unreadable = !is_adopted && found.pointer.has_records() && has_nothing(found);
            if (found.gives_up || is_unreadable) && !self.args.give_up && !self.args.dry_run {
                let message = format!("the newest manifest of {name}/{partition} cannot be used");
                return Err(Failure::error(message).hint("restore its object, or add --give-up"));
            }
            if may_be_purged && found.pointer.round == 0 {
                warnings.push(format!(
                    "{name}/{partition} has no objects: it had no upload, or was purged"
                ));
            }
            if !found.pointer.is_copy {
                // The catalog has deletions that the manifest lacks.
                found.manifest.start = found.pointer.start;
                found.manifest.end = found.pointer.end;
            }
        }
        Ok(())
    }

    /// Finds the groups and queues of the topic, and checks that the groups can take offsets.
    async fn find_readers(&mut self, target: &Target) -> Result<(), Failure> {
        let (plan, topic) = (&mut self.plan, &self.source.topic);
        plan.find_positions(&self.remote, self.args.newest_offsets)
            .await?;
        plan.positions.queues.retain(|_, (queue, _)| {
            queue
                .topics
                .iter()
                .any(|one| one.as_str() == former_name(topic))
                || queue
                    .positions
                    .iter()
                    .any(|one| one.at.topic_id == topic.id)
                || queue.redriven.iter().any(|one| one.at.topic_id == topic.id)
                || plan.positions.handled[&queue.name]
                    .iter()
                    .any(|one| one.at.topic_id == topic.id)
        });
        if target.topic.name.as_str() != former_name(topic) {
            // Their workers would get the jobs of a topic that they have never asked for.
            for queue in std::mem::take(&mut plan.positions.queues).keys() {
                plan.warnings.push(format!(
                    "queue {queue:?} is left out, because the topic has another name"
                ));
            }
        }
        plan.warn_of_positions();
        if !target.exists {
            let names: BTreeSet<_> = plan.positions.all.keys().map(|(group, _)| group).collect();
            for group in names {
                groups::check_idle(&self.remote.admin, group).await?;
            }
        }
        Ok(())
    }

    /// Finds the schemas of the topic that the registry lacks, and checks that it accepts them.
    async fn find_schemas(&mut self) -> Result<(), Failure> {
        self.plan
            .read_schemas(&self.remote, self.source.cluster)
            .await?;
        let Some(saved) = self.plan.schemas.take() else {
            return Ok(());
        };
        let registry = Registry::of(self.session.client());
        let without = |failure| {
            refused(failure).hint(
                "--no-schemas leaves them out; the ids in the records may then mean other schemas",
            )
        };
        let present = dump(&registry).await.map_err(without)?;
        self.plan.schemas = subjects::lacking(saved, former_name(&self.source.topic), &present);
        if let Some(lacking) = &self.plan.schemas {
            load(&registry, lacking, true).await.map_err(without)?;
        }
        Ok(())
    }

    async fn write(&mut self, target: &Target) -> Result<(), Failure> {
        let (plan, remote, name) = (&mut self.plan, &self.remote, target.topic.name.as_str());
        let (admin, retry_timeout) = (&remote.admin, remote.retry_timeout);
        if !target.exists {
            match plan.create(remote, &target.topic, false).await {
                Err(failure) if failure.code == ErrorCode::TopicAlreadyExists.name() => {
                    return Err(failure.hint("another run may be recovering it at this moment"));
                }
                created => created?,
            }
        }
        let topic = patiently(retry_timeout, || admin.describe_topic(name)).await?;
        // Settings and offsets are changed by name, and another run may have completed the topic.
        let check_lock = async || {
            let append_nothing = || {
                admin.restore_batches(&topic, PartitionId::ZERO, target.lock, Bytes::new(), None)
            };
            patiently(retry_timeout, append_nothing).await
        };
        check_lock().await?;
        let warning = plan.keep_defaults(remote, &self.source.topic, name).await?;
        plan.warnings.extend(warning);
        let locked = BTreeMap::from([(self.source.topic.id, topic.clone())]);
        plan.restore_readers(remote, &locked).await?;
        if let Some(lacking) = &plan.schemas {
            let registry = Registry::of(self.session.client());
            restore(&registry, lacking).await.map_err(refused)?;
        }

        let on_loss = if self.args.give_up {
            OnLoss::Skip
        } else {
            OnLoss::Stop
        };
        let fills = plan
            .found
            .keys()
            .map(|key| plan.fill(remote, *key, &topic, target.lock, on_loss));
        let lost: Vec<_> = stream::iter(fills).buffered(AT_ONCE).try_collect().await?;
        plan.warnings.extend(lost.into_iter().flatten());
        check_lock().await?;
        patiently(retry_timeout, || {
            admin.alter_configs(name, [(RESTORE_ID, None::<&str>)])
        })
        .await?;
        Ok(())
    }
}
