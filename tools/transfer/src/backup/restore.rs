//! `highwater backup restore`
//!
//! Every step can be repeated, so the same command continues an interrupted restore. Topics stay locked for producers and
//! consumers until all of them are verified.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{
    Admin, Client, ErrorCode, NewTopic, Offset, PartitionId, Timestamp, TopicDescription, TopicName,
};
use highwater_config::units::{parse_duration, parse_size};
use highwater_config::{RESTORE_ID, TopicOverrides, kafka};
use highwater_objects::Store;
use highwater_protocol::ids::MetadataVersion;
use highwater_registry::Registry;
use ring::digest::{SHA256, digest};
use serde_json::json;

use super::archive::Archive;
use super::queues::{Locked, Queue, existing};
use super::refill::{Destination, Refill};
use super::retention::{self, RETENTION};
use super::scan::{Scanned, scan};
use super::{AT_ONCE, cut, groups, live_letters, manifest, patiently, point_in_time, show};
use crate::connect::connect;
use crate::demands;
use crate::exit::{Exit, Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::moment::{self, Moment};
use crate::options::{ConnectArgs, parse_assignment};
use crate::output::{self, Table, printable};
use crate::progress::Progress;
use crate::queue_starts::QueueStarts;
use crate::schemas::skip_missing_ids;

/// The most bytes of batches in one request.
const REQUEST_BYTES_MAX: u64 = 4 << 20;

const WITHOUT_QUEUES: &str = "--no-groups restores the topics without queues and offsets";

/// Builds that know this version count retention from the arrival of a record, and earlier ones from its timestamp.
const COUNTS_FROM_ARRIVAL: MetadataVersion = MetadataVersion::new(13);

const TIERED: &str = "tiered";

/// A cluster without a store refuses the first.
const TIER_SETTINGS: [&str; 4] = [
    TIERED,
    "tier.upload.interval",
    "local.retention.ms",
    "local.retention.bytes",
];

#[derive(Debug, Args)]
#[command(after_help = "\
The topics must not exist. Producers and consumers wait until the restore is complete and verified. After an
interruption, the same command continues; `highwater topic delete` gives the restore up.")]
pub(super) struct RestoreArgs {
    /// A directory, a tar file, s3://BUCKET/PREFIX, or - for a tar on stdin. A pipe or a gzipped tar is copied to TMPDIR
    pub(super) backup: PathBuf,
    /// Only these topics of the backup, with commas or repeated [default: all]
    #[arg(long = "topic", value_name = "NAME", value_delimiter = ',')]
    topics: Vec<TopicName>,
    /// Restore a single topic under this name
    #[arg(long = "as", value_name = "NAME")]
    name: Option<TopicName>,
    /// End each partition before its first record after this time, such as 2026-01-31T12:00Z or -1h
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = Moment::parse)]
    until: Option<Moment>,
    /// Replicas of each partition [default: as in the backup]
    #[arg(short = 'r', long, value_parser = clap::value_parser!(u16).range(1..))]
    replicas: Option<u16>,
    /// A setting that replaces the one in the backup; can be repeated
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", value_parser = parse_assignment)]
    configs: Vec<(String, String)>,
    /// Do not restore the offsets of consumer groups, and queues
    #[arg(long)]
    no_groups: bool,
    /// Restore queues and the offsets of groups also to a point in time, although they are those of the time of the backup
    #[arg(long, conflicts_with = "no_groups")]
    with_groups: bool,
    /// Do not restore the schema registry
    #[arg(long)]
    no_schemas: bool,
}

/// A verified topic of the backup.
struct Target<'a> {
    index: usize,
    entry: &'a manifest::Topic,
    /// Its name in the cluster.
    name: String,
    /// Equal ids stand for equal batches.
    restore_id: u64,
    partitions: Vec<Scanned>,
    /// An earlier run has created it.
    exists: bool,
    /// The cluster refuses its [`TIER_SETTINGS`].
    is_untiered: bool,
}

impl Target<'_> {
    fn ends(&self) -> Vec<u64> {
        self.partitions.iter().map(|one| one.end).collect()
    }
}

struct Restore<'a> {
    args: &'a RestoreArgs,
    admin: Admin,
    retry_timeout: Duration,
    archive: &'a Archive,
    until: Option<Timestamp>,
    /// The settings of the command line, with canonical names.
    overrides: BTreeMap<String, String>,
    has_groups: bool,
    /// Those that are restored.
    queues: Vec<&'a Queue>,
}

pub(super) async fn run(
    args: &RestoreArgs,
    store: Option<Store>,
    connect_args: &ConnectArgs,
    json: bool,
) -> Outcome {
    let until = point_in_time(args.until)?;
    let overrides =
        TopicOverrides::read(args.configs.clone()).map_err(|e| Failure::usage(e.to_string()))?;
    let archive = Archive::open(&args.backup, store).await?;
    let is_in_time = until.is_some() || archive.manifest.until_ms.is_some();
    let overrides = overrides.iter().map(|(key, value)| (key.to_owned(), value));
    let client = connect(connect_args).await?;
    let admin = client.admin();
    let mut restore = Restore {
        args,
        admin,
        queues: Vec::new(),
        retry_timeout: connect_args.timeout,
        archive: &archive,
        until,
        overrides: overrides.collect(),
        // A group has processed records before the point in time after it, and the results are not restored.
        has_groups: args.with_groups || !args.no_groups && !is_in_time,
    };
    let mut warnings = archive.manifest.warnings.clone();
    let mut targets = restore.sort_out(restore.select()?, &mut warnings).await?;
    restore.verify(&mut targets, &mut warnings).await?;
    if is_in_time
        && !restore.has_groups
        && !args.no_groups
        && targets.iter().any(|one| !one.entry.groups.is_empty())
    {
        output::note(
            "the offsets of groups are left out, because they are later than the point in time; set them with `highwater group reset`",
        );
    }
    let offsets = restore.offsets(&targets).await?;
    restore.queues = restore.select_queues(&targets).await?;
    if let Some(name) = args.name.as_ref().filter(|_| !offsets.is_empty()) {
        output::note(format_args!(
            "committing offsets in {name} for {} of the original topic; --no-groups leaves them out",
            output::count(offsets.len() as u64, "group")
        ));
    }
    restore.schemas(&client).await?;

    let mut interrupt = Interrupt::listen()?;
    let written = tokio::select! {
        written = restore.write(&targets, &offsets, &mut warnings) => written,
        () = interrupt.wait() => Err(Failure::new(Exit::Interrupted, "interrupted", "interrupted")),
    };
    written.map_err(|failure| restore.unfinished(failure))?;
    let names = Vec::from_iter(targets.iter().map(|one| one.name.clone()));
    if archive.manifest.schemas.is_none() && !args.no_schemas {
        let skipped = skip_missing_ids(&client, &names, false).await;
        warnings.extend(skipped.unwrap_or_else(|why| {
            Some(format!("the backup has no schemas, and new ones may get the ids that its records have: {why}"))
        }));
    }
    demands::warn_of_unmet(&restore.admin, &names).await;
    restore.report(&targets, &warnings, json)?;
    Ok(Exit::ok_or_findings(warnings.is_empty()))
}

/// Takes a step for several topics at a time, so that their changes share the controller's commits. The results keep the order.
async fn for_all<T>(
    steps: impl Iterator<Item = impl Future<Output = Result<T, Failure>>>,
) -> Result<Vec<T>, Failure> {
    stream::iter(steps).buffered(AT_ONCE).try_collect().await
}

impl<'a> Restore<'a> {
    fn select(&self) -> Result<Vec<Target<'a>>, Failure> {
        let (topics, wanted) = (&self.archive.manifest.topics, &self.args.topics);
        let is_missing = |name: &&TopicName| topics.iter().all(|one| one.name != name.as_str());
        if let Some(name) = wanted.iter().find(is_missing) {
            let message = format!("the backup has no topic {name}");
            let failure = Failure::new(Exit::NotFound, "UnknownTopicOrPartition", message);
            return Err(failure.hint("`highwater backup show` lists its topics"));
        }
        let is_wanted =
            |name: &str| wanted.is_empty() || wanted.iter().any(|one| one.as_str() == name);
        let until = self.until.map_or_else(String::new, |at| at.to_string());
        let renamed = self.args.name.as_ref();
        let all = topics.iter().enumerate();
        let selected = all.filter(|(_, one)| is_wanted(&one.name));
        let targets = selected.map(|(index, entry)| {
            let identity = format!("{} {index} {until}", self.archive.checksum);
            let hash = digest(&SHA256, identity.as_bytes());
            let first_bytes = hash.as_ref().first_chunk::<8>().copied();
            Target {
                index,
                entry,
                name: renamed.map_or_else(|| entry.name.clone(), ToString::to_string),
                restore_id: first_bytes.map_or(0, u64::from_be_bytes),
                partitions: Vec::new(),
                exists: false,
                is_untiered: false,
            }
        });
        let targets: Vec<_> = targets.collect();
        if renamed.is_some() && targets.len() != 1 {
            return Err(Failure::usage("--as needs a single topic").hint("choose one with --topic"));
        }
        Ok(targets)
    }

    async fn offsets(
        &self,
        targets: &[Target<'_>],
    ) -> Result<Vec<(String, groups::Offsets)>, Failure> {
        let mut offsets = BTreeMap::new();
        for target in targets.iter().filter(|_| self.has_groups) {
            groups::collect(&mut offsets, target.entry, &target.name, &target.ends());
        }
        groups::missing(&self.admin, offsets).await
    }

    /// All subjects, whichever topics are chosen: a record may have the id of any.
    async fn schemas(&self, client: &Client) -> Result<(), Failure> {
        let manifest = &self.archive.manifest;
        let Some(dump) = manifest.schemas.as_ref().filter(|_| !self.args.no_schemas) else {
            return Ok(());
        };
        let is_home = manifest.cluster_id == client.cluster_id().to_string();
        let hint = "--no-schemas goes on without them, but records may then be decoded wrongly";
        let note = match highwater_schemas::transfer::restore(&Registry::of(client), dump).await {
            Ok(loaded) => format!("{} restored, {} were there", loaded.added, loaded.present),
            // Here no id can mean another schema.
            Err(why) if why.status() == 403 && is_home => format!("left as they are: {why}"),
            Err(why) => return Err(crate::registry_failure::refused(why).hint(hint)),
        };
        output::note(format_args!("schemas: {note}"));
        Ok(())
    }

    /// The queues of these topics; all queues if the whole backup is restored. Fails if the cluster cannot have queues.
    async fn select_queues(&self, targets: &[Target<'_>]) -> Result<Vec<&'a Queue>, Failure> {
        let (args, mut selected) = (self.args, Vec::new());
        let copy = targets.iter().find(|one| one.name != one.entry.name);
        for queue in &self.archive.manifest.queues {
            let is_wanted = match copy {
                Some(copy) => queue.topics.contains_key(&copy.entry.name),
                None => args.topics.is_empty() || targets.iter().any(|one| queue.uses(&one.name)),
            };
            if args.no_groups || !is_wanted {
                continue;
            }
            let leave_out =
                |why| output::note(format_args!("queue {:?} is left out: {why}", queue.name));
            if !self.has_groups {
                leave_out("its state is later than the point in time; --with-groups restores it");
                continue;
            }
            let existing = existing(&self.admin, &queue.name).await;
            let existing = existing.map_err(|error| Failure::from(error).hint(WITHOUT_QUEUES))?;
            match existing.zip(copy) {
                Some((live, copy)) if live.topics.iter().all(|name| name.as_str() != copy.name) => {
                    leave_out("it exists, and would deliver the records of the copy as well");
                }
                _ => selected.push(queue),
            }
        }
        Ok(selected)
    }

    /// Finds the topics that an earlier run has created, and checks that the others can be created.
    async fn sort_out(
        &self,
        targets: Vec<Target<'a>>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Target<'a>>, Failure> {
        let (mut open, mut live) = (Vec::new(), Vec::new());
        for mut target in targets {
            let name = &target.name;
            match self.admin.describe_configs(name, Some(&[RESTORE_ID])).await {
                Err(error) if error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                    self.validate(&mut target, warnings).await?;
                }
                found => match found?.first() {
                    Some(id) if id.value == target.restore_id.to_string() => target.exists = true,
                    Some(_) => {
                        let message = format!(
                            "topic {name} is being restored from another backup, or to another time"
                        );
                        return Err(Failure::new(Exit::Error, "TopicAlreadyExists", message)
                            .hint(format!("continue that restore, or give it up with `highwater topic delete {name}`")));
                    }
                    None => {
                        live.push(target.name);
                        continue;
                    }
                },
            }
            open.push(target);
        }
        // A run that was interrupted while it unlocked its topics has created all of them.
        let continues = !open.is_empty() && open.iter().all(|one| one.exists);
        if let Some(name) = live.first().filter(|_| !continues) {
            let message = format!("topic {name} exists, and a restore never changes a live topic");
            return Err(Failure::new(Exit::Error, "TopicAlreadyExists", message)
                .hint("choose other topics with --topic, or another name with --as; deleting the topic first loses its records since the backup"));
        }
        for name in live {
            warnings.push(format!(
                "topic {name} is live already, and was left as it is"
            ));
        }
        Ok(open)
    }

    /// Checks that a topic can be created, if need be without tiered storage.
    async fn validate(
        &self,
        target: &mut Target<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let topic = self.new_topic(target).validate_only();
        let Err(error) = self.admin.create_topic(topic).await else {
            return Ok(());
        };
        target.is_untiered = !error.is_retriable();
        self.create(target, self.new_topic(target).validate_only())
            .await?;
        let was_tiered = target
            .entry
            .settings
            .get(TIERED)
            .is_some_and(|value| value != "off");
        if target.is_untiered && was_tiered && !self.overrides.contains_key(TIERED) {
            warnings.push(format!(
                "topic {} is restored without tiered storage ({error})",
                target.name
            ));
        }
        Ok(())
    }

    fn new_topic(&self, target: &Target<'_>) -> NewTopic {
        let mut settings = target.entry.settings.clone();
        let is_dropped = |name: &str| self.overrides.contains_key(name);
        settings.retain(|key, _| kafka::of_text_key(key).is_none_or(|of| !is_dropped(of.name)));
        settings.retain(|key, _| !(target.is_untiered && TIER_SETTINGS.contains(&key.as_str())));
        settings.extend(self.overrides.clone());
        let mut topic = NewTopic::new(&target.name)
            .partitions(target.entry.partitions.len() as u32)
            .config(RESTORE_ID, target.restore_id.to_string());
        let saved = (!target.entry.grows).then_some(target.entry.replicas);
        if let Some(replicas) = self.args.replicas.or(saved) {
            topic = topic.replicas(replicas);
        }
        settings
            .into_iter()
            .fold(topic, |topic, (key, value)| topic.config(key, value))
    }

    async fn create(&self, target: &Target<'_>, topic: NewTopic) -> Result<(), Failure> {
        let Err(error) = self.admin.create_topic(topic).await else {
            return Ok(());
        };
        Err(match error.broker_code() {
            Some(ErrorCode::InvalidReplicationFactor) => Failure::from(error).hint(format!(
                "{} had {} replicas; -r chooses another number",
                target.entry.name, target.entry.replicas
            )),
            Some(ErrorCode::InvalidConfig) => {
                Failure::from(error).hint("-c KEY=VALUE replaces a setting of the backup")
            }
            _ => error.into(),
        })
    }

    async fn verify(
        &self,
        targets: &mut [Target<'_>],
        warnings: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let progress = Progress::bytes(Some(targets.iter().map(|one| one.entry.bytes()).sum()));
        progress.say("verifying the backup");
        for target in &mut *targets {
            for partition in 0..target.entry.partitions.len() {
                let place = (target.index, partition);
                let scanned = scan(self.archive, place, self.until, &progress).await?;
                let name = format!("{}/{partition}", target.name);
                if scanned.is_cut && scanned.has_gaps && target.entry.is_compacted() {
                    warnings.push(format!("{name} {}", show::COMPACTED_BEFORE_CUT));
                }
                if scanned.stragglers > 0 {
                    progress.note(&format!(
                        "{name} ends at offset {}; timestamps are out of order, so {} from before the point in time are after that offset",
                        scanned.end,
                        output::count(scanned.stragglers, "record")
                    ));
                }
                if scanned.cut_commits > 0 {
                    warnings.push(format!(
                        "{name} lacks its part of {} from before the point in time, because a record with a later timestamp ends it early",
                        output::count(scanned.cut_commits, "committed transaction")
                    ));
                }
                target.partitions.push(scanned);
            }
            let is_cut = target.partitions.iter().any(|one| one.is_cut);
            if is_cut && target.partitions.iter().all(|one| one.records() == 0) {
                warnings.push(format!(
                    "topic {} is empty: the point in time is before its first record",
                    target.name
                ));
            }
        }
        if self.until.is_some() {
            let ledgers = targets.iter().flat_map(|target| {
                let partitions = target.partitions.iter().enumerate();
                partitions.map(move |(at, one)| {
                    let name = format!("{}/{at}", target.name);
                    (name, &one.ledger, one.committed_below)
                })
            });
            warnings.extend(cut::torn(&ledgers.collect::<Vec<_>>()));
        }
        Ok(())
    }

    async fn write(
        &self,
        targets: &[Target<'_>],
        offsets: &[(String, groups::Offsets)],
        warnings: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let topics = for_all(targets.iter().map(|target| self.prepare(target))).await?;
        let retentions = targets.iter().map(|target| self.restore_retention(target));
        warnings.extend(for_all(retentions).await?.into_iter().flatten());
        // Before the records: consumers that join from now on find their offsets, and wait there.
        groups::commit(&self.admin, offsets, self.retry_timeout).await?;
        let restored = self.write_queues(targets, &topics).await;
        warnings.extend(restored.map_err(|failure| failure.hint(WITHOUT_QUEUES))?);
        let pairs = targets.iter().zip(topics);
        let destinations =
            for_all(pairs.map(|(target, topic)| self.destination(target, topic))).await?;

        let progress = Progress::bytes(Some(targets.iter().map(|one| one.entry.bytes()).sum()));
        progress.say("restoring");
        let (admin, archive, progress) = (&self.admin, self.archive, &progress);
        let refills = targets.iter().zip(&destinations).flat_map(|(target, to)| {
            let partitions = target.partitions.iter().zip(&to.topic.partitions);
            partitions.enumerate().map(move |(at, (scanned, one))| {
                let refill = Refill::new(admin, to, one.partition, scanned);
                refill.run(archive, (target.index, at), self.until, progress)
            })
        });
        let refills = stream::iter(refills).buffer_unordered(AT_ONCE);
        refills.try_collect::<()>().await?;

        for_all(destinations.iter().map(|to| self.unlock(to))).await?;
        Ok(())
    }

    async fn unlock(&self, to: &Destination) -> Result<(), Failure> {
        // Settings are changed by name, and hours may have passed.
        self.check_locked(&to.topic, to.restore_id).await?;
        let (admin, name) = (&self.admin, &to.topic.name);
        let unlock = || admin.alter_configs(name, [(RESTORE_ID, None::<&str>)]);
        patiently(self.retry_timeout, unlock).await?;
        Ok(())
    }

    /// Moves existing queues to the log starts first, so that the backup's positions replace those. Returns warnings.
    async fn write_queues(
        &self,
        targets: &[Target<'_>],
        topics: &[TopicDescription],
    ) -> Result<Vec<String>, Failure> {
        let (admin, retry_timeout) = (&self.admin, self.retry_timeout);
        let unmoved = RefCell::new(Vec::new());
        let warn = |line: &str| unmoved.borrow_mut().push(line.to_owned());
        let (queues, mut locked) = (QueueStarts::new(admin, retry_timeout, &warn), Locked::new());
        for (target, topic) in targets.iter().zip(topics) {
            let partitions = topic.partitions.iter().map(|one| one.partition);
            let starts = target.partitions.iter().map(|one| Offset::new(one.start));
            queues.advance(topic, partitions.zip(starts)).await;
            locked.insert(target.entry.name.as_str(), (topic, target.ends()));
        }
        let (saved, mut warnings) = (&self.archive.manifest.topics, unmoved.take());
        for queue in &self.queues {
            warnings
                .extend(live_letters::check(admin, queue, saved, &locked, retry_timeout).await?);
            warnings.extend(queue.restore(admin, &locked, retry_timeout).await?);
        }
        Ok(warnings)
    }

    /// Creates a locked topic, or takes over that of an earlier run.
    async fn prepare(&self, target: &Target<'_>) -> Result<TopicDescription, Failure> {
        let name = &target.name;
        if !target.exists {
            self.create(target, self.new_topic(target)).await?;
        }
        // Also without changes: the permission to unlock the topic is needed at the end.
        let changes = || self.overrides.iter().map(|(key, value)| (key, Some(value)));
        patiently(self.retry_timeout, || {
            self.admin.alter_configs(name, changes())
        })
        .await?;
        let topic = patiently(self.retry_timeout, || self.admin.describe_topic(name)).await?;
        if topic.partitions.len() < target.partitions.len() {
            let message = format!("topic {name} has too few partitions");
            return Err(Failure::error(message));
        }
        self.check_locked(&topic, target.restore_id).await?;
        Ok(topic)
    }

    /// Lets a locked topic inherit its retention if the original did, and if that deletes no more. Returns a warning.
    async fn restore_retention(&self, target: &Target<'_>) -> Result<Option<String>, Failure> {
        let (entry, name) = (target.entry, target.name.as_str());
        let is_inherited = entry.inherits_retention && !self.overrides.contains_key(RETENTION);
        let Some(before) = entry.settings.get(RETENTION).filter(|_| is_inherited) else {
            return Ok(None);
        };
        let has_jobs = self.archive.manifest.queues.iter().any(|queue| {
            queue.uses(&entry.name) || retention::has_letters_in(&queue.definition(), &entry.name)
        });
        let now = retention::inherit(&self.admin, name, self.retry_timeout).await?;
        let (own, warning) = retention::choose(name, before, now.as_deref(), has_jobs);
        if own.is_some() {
            let set = || self.admin.alter_configs(name, [(RETENTION, own)]);
            patiently(self.retry_timeout, set).await?;
        }
        Ok(warning)
    }

    /// Checks that this very topic still exists, and that no other run has unlocked it.
    async fn check_locked(&self, topic: &TopicDescription, restore_id: u64) -> Result<(), Failure> {
        let nothing =
            self.admin
                .restore_batches(topic, PartitionId::ZERO, restore_id, Bytes::new(), None);
        Ok(nothing.await.map(drop)?)
    }

    /// Checks that the settings in force will keep the records.
    async fn destination(
        &self,
        target: &Target<'_>,
        topic: TopicDescription,
    ) -> Result<Destination, Failure> {
        let name = &target.name;
        let settings = patiently(self.retry_timeout, || {
            self.admin.describe_configs(name, None)
        })
        .await?;
        let find = |key| settings.iter().find(|one| one.key == key);
        let value = |key| find(key).map_or("", |one| &one.value);
        if let Ok(retention) = parse_duration(value("retention.ms"))
            && value("cleanup.policy").contains("delete")
            && !self.overrides.contains_key("retention.ms")
        {
            self.check_ages(target, retention).await?;
        }
        let is_inherited =
            |key| !target.entry.settings.contains_key(key) && !self.overrides.contains_key(key);
        if let Ok(limit) = parse_size(value("retention.bytes"))
            && value("cleanup.policy").contains("delete")
            && is_inherited("retention.bytes")
            && target.entry.partitions.iter().any(|p| p.bytes() > limit)
        {
            let limit = output::bytes(limit);
            let message = format!(
                "a partition of topic {name} is larger than this cluster's retention.bytes of {limit}"
            );
            return Err(Failure::new(Exit::Error, "RecordsExpired", message)
                .hint("add -c retention.bytes=unlimited to keep all records, or any other value to accept their deletion"));
        }
        let request_bytes = parse_size(value("max.message.bytes")).unwrap_or(REQUEST_BYTES_MAX);
        Ok(Destination {
            topic,
            restore_id: target.restore_id,
            request_bytes: request_bytes.min(REQUEST_BYTES_MAX) as usize,
        })
    }

    /// A broker that is not upgraded yet would delete old records as soon as the topic is unlocked.
    async fn check_ages(&self, target: &Target<'_>, retention: Duration) -> Result<(), Failure> {
        let now = moment::now().millis();
        let mut ages = target
            .partitions
            .iter()
            .filter_map(|one| u64::try_from(now.saturating_sub(one.oldest?.millis())).ok());
        if !ages.any(|age_ms| Duration::from_millis(age_ms) > retention) {
            return Ok(());
        }
        let cluster = patiently(self.retry_timeout, || self.admin.describe_cluster()).await?;
        if cluster.metadata_version_possible() >= COUNTS_FROM_ARRIVAL {
            return Ok(());
        }
        let message = format!(
            "topic {} has records that are older than its retention of {}, which brokers before release 0.5 delete at once",
            target.name,
            output::short_duration(retention)
        );
        Err(Failure::new(Exit::Error, "RecordsExpired", message).hint(
            "upgrade all brokers, or add -c retention.ms=unlimited to keep the records, or any other value to accept their deletion",
        ))
    }

    /// Adds the state in which a failure leaves the topics.
    fn unfinished(&self, failure: Failure) -> Failure {
        let until = self
            .until
            .map(|until| format!(" with --until {}", moment::format_timestamp(until)));
        let message = format!(
            "{}; the restore is not complete, and the same command{} continues it",
            printable(&failure.message),
            until.unwrap_or_default()
        );
        match failure.code == "RestoreDiffers" {
            true => failure,
            false => Failure { message, ..failure },
        }
    }

    fn report(
        &self,
        targets: &[Target<'_>],
        warnings: &[String],
        json: bool,
    ) -> Result<(), Failure> {
        let records =
            |target: &Target<'_>| target.partitions.iter().map(Scanned::records).sum::<u64>();
        let groups = |target: &Target<'_>| match self.has_groups {
            true => target.entry.groups.len(),
            false => 0,
        };
        let queues = Vec::from_iter(self.queues.iter().map(|queue| &queue.name));
        if json {
            let topics = targets.iter().map(|target| {
                let partitions = target.partitions.iter().enumerate().map(|(partition, one)| {
                    json!({ "partition": partition, "start": one.start, "end": one.end, "records": one.records() })
                });
                json!({
                    "name": target.name, "from": target.entry.name, "records": records(target), "groups": groups(target),
                    "continued": target.exists, "partitions": partitions.collect::<Vec<_>>(),
                })
            });
            return output::print_json(
                &json!({ "topics": topics.collect::<Vec<_>>(), "queues": queues, "warnings": warnings }),
            );
        }
        let rows = Table::of(targets)
            .text("TOPIC", |target| target.name.clone())
            .number("PARTITIONS", |target| target.partitions.len().to_string())
            .number("RECORDS", |target| records(target).to_string())
            .number("GROUPS", |target| groups(target).to_string());
        let mut topics = output::count(targets.len() as u64, "topic");
        if !queues.is_empty() {
            topics = format!(
                "{topics} and {}",
                output::count(queues.len() as u64, "queue")
            );
        }
        output::print(format_args!(
            "{rows}\n{topics} restored and verified\n{}",
            show::warnings(warnings)
        ))
    }
}
