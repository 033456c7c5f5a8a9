//! Compares the topics of the source with their copies: creates copies, adds partitions, applies settings, and finds leaders.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_util::stream::{self, StreamExt as _};
use highwater_client::{AdminError, ErrorCode, NewTopic, PartitionName};
use highwater_config::MIRROR_ID;
use highwater_kafka::error::codes;
use highwater_kafka::messages::describe_configs::DescribeConfigsResult;
use highwater_kafka::messages::metadata::{MetadataResponse, MetadataResponseTopic};
use tokio::time::Instant;

use super::checkpoint::{self, Stored};
use super::job::Job;
use super::link::partition_name;
use super::partition::{Leader, Partition, Standing, Topic};
use super::settings::{Applied, REFUSED_HINT, SourceSettings, differences, keep_protection};
use super::target::{self, mirror_id};
use super::worker::COPY_AGAIN;
use super::{AT_ONCE, selects};
use crate::exit::{Exit, Failure};
use crate::source::{DESCRIBE_CONFIGS_VERSION, Problem, address_of, settings_of};

struct TopicSync<'a> {
    job: &'a Job<'a>,
    source: MetadataResponse,
    settings: BTreeMap<String, DescribeConfigsResult>,
    checkpoints: BTreeMap<PartitionName, Stored>,
}

/// Stops the topics that cannot continue. Returns a problem that may pass, or a failure that concerns all topics.
pub(super) async fn topic_sync(job: &Job<'_>) -> Result<(), Problem> {
    // Without the source, which may be lost.
    let known: Vec<_> = job.topics.borrow().values().map(Rc::clone).collect();
    let checks = known
        .iter()
        .map(|topic| settle(job, &topic.target.name, check_copy(job, topic)));
    let mut results: Vec<_> = stream::iter(checks)
        .buffer_unordered(AT_ONCE)
        .collect()
        .await;
    if job.topics.borrow().is_empty() && !known.is_empty() {
        return Ok(());
    }

    let patterns = job.plan.topics;
    let named = patterns.iter().map(|one| one.name().map(str::to_owned));
    let only: Option<Vec<String>> = named.clone().collect();
    let (mut connection, mut source) = job.cluster.describe(only.as_deref()).await?;
    let described = std::mem::take(&mut source.topics).into_iter();
    let described = described.filter(|topic| !topic.is_internal);
    let mut found: BTreeMap<_, _> = described
        .filter_map(|one| Some((one.name.clone()?, one)))
        .collect();
    found.retain(|name, _| selects(patterns, name));
    let mut names: BTreeSet<String> = found.keys().cloned().chain(named.flatten()).collect();
    names.extend(known.iter().map(|topic| topic.target.name.clone()));
    names.retain(|name| !job.left.borrow().contains(name));

    let request = settings_of(names.iter().map(String::as_str));
    let settings = connection
        .ask(&request, DESCRIBE_CONFIGS_VERSION)
        .await?
        .results;
    let has_new = names
        .iter()
        .any(|name| !job.topics.borrow().contains_key(name));
    let topic_sync = TopicSync {
        job,
        source,
        settings: settings
            .into_iter()
            .map(|one| (one.resource_name.clone(), one))
            .collect(),
        checkpoints: match has_new {
            true => checkpoint::load(&job.admin).await.map_err(of_checkpoints)?,
            false => BTreeMap::new(),
        },
    };
    let looks = names
        .iter()
        .map(|name| settle(job, name, topic_sync.follow(name, found.get(name))));
    results.extend(
        stream::iter(looks)
            .buffer_unordered(AT_ONCE)
            .collect::<Vec<_>>()
            .await,
    );
    results.into_iter().collect()
}

/// Stops a topic if a step for it fails for good.
async fn settle(
    job: &Job<'_>,
    topic: &str,
    step: impl Future<Output = Result<(), Problem>>,
) -> Result<(), Problem> {
    match step.await {
        Err(Problem::Final(failure)) => {
            job.stop(topic, failure);
            Ok(())
        }
        result => result,
    }
}

async fn check_copy(job: &Job<'_>, topic: &Topic) -> Result<(), Problem> {
    let name = &topic.target.name;
    match target::find(&job.admin, name).await? {
        Some(found) if found.topic.topic_id == topic.target.topic_id => {
            if found.mirror_id.is_none() {
                job.on_promoted(name);
            }
            Ok(())
        }
        // A broker may not know a new topic yet.
        None if topic.adopted.elapsed() < job.cluster.retry_timeout => {
            Err(Problem::OfTarget(no_copy(name)))
        }
        _ => Err(no_copy(name).into()),
    }
}

impl TopicSync<'_> {
    async fn follow(
        &self,
        name: &str,
        source: Option<&MetadataResponseTopic>,
    ) -> Result<(), Problem> {
        let job = self.job;
        let known = job.topics.borrow().get(name).map(Rc::clone);
        let is_unknown = |code| {
            matches!(
                code,
                codes::UNKNOWN_TOPIC_OR_PARTITION | codes::INVALID_TOPIC
            )
        };
        let Some(source) = source.filter(|source| !is_unknown(source.error_code)) else {
            let failure = Problem::UnknownTopic(name.to_owned()).into_failure();
            if known.is_none() {
                return Err(failure.into());
            }
            // A broker that has just started may not know it yet.
            for partition in job
                .all_partitions()
                .iter()
                .filter(|one| one.name.topic == name)
            {
                partition.leader.replace(None);
                partition.standing.borrow_mut().hinder(failure.clone());
            }
            return Ok(());
        };
        if source.error_code != codes::NONE || source.partitions.is_empty() {
            return Err(Problem::refused(name, source.error_code));
        }
        let id = mirror_id(&self.source, source);
        let settings = self.settings_of(name);
        let is_new = known.is_none();
        let topic = match known {
            Some(topic) => topic,
            None => self.adopt(name, source, id, &settings.clone()?).await?,
        };
        if !target::is_source(topic.mirror_id, &self.source, source) {
            let message = format!(
                "topic {name} mirrors another topic: the source was created again, or is another cluster"
            );
            let hint = "delete the mirror to copy this topic, or keep what it has with `highwater mirror promote --force`";
            return Err(Failure::new(Exit::Error, "SourceChanged", message)
                .hint(hint)
                .into());
        }
        let wanted = source.partitions.len();
        // Only at first: later, a broker with old metadata could report fewer partitions than another did.
        if is_new && topic.partitions.get() > wanted {
            let message = format!(
                "the mirror {name} has {} partitions and its source has {wanted}, so keys would change their partitions",
                topic.partitions.get()
            );
            let hint = format!("add the partitions to the source; or {COPY_AGAIN}");
            job.fail(Failure::new(Exit::Error, "TooManyPartitions", message).hint(hint));
        }
        if topic.partitions.get() < wanted {
            self.grow(name, wanted).await?;
            topic.partitions.set(wanted);
        }
        let applied = match settings {
            Ok(settings) => self.apply(&topic, settings).await,
            Err(problem) => Err(problem),
        };
        // A worker must know whether the source is compacted.
        if *topic.settings.borrow() != SourceSettings::default() {
            self.enlist(&topic, source);
        }
        applied
    }

    fn settings_of(&self, name: &str) -> Result<SourceSettings, Problem> {
        match self.settings.get(name) {
            Some(found) if found.error_code == codes::NONE && !found.configs.is_empty() => {
                Ok(SourceSettings::new(found.configs.clone()))
            }
            Some(found) if found.error_code == codes::TOPIC_AUTHORIZATION_FAILED => {
                let message = format!(
                    "the source does not allow this user to read the settings of topic {name}"
                );
                let failure = Failure::new(Exit::Denied, "NotAuthorized", message);
                Err(failure
                    .hint("the user needs DescribeConfigs on the topic there")
                    .into())
            }
            _ => Err(Problem::Passing(format!(
                "the settings of topic {name} are not available"
            ))),
        }
    }

    /// Finds the copy of a topic, or creates it.
    async fn adopt(
        &self,
        name: &str,
        source: &MetadataResponseTopic,
        id: u64,
        settings: &SourceSettings,
    ) -> Result<Rc<Topic>, Problem> {
        let (admin, plan) = (&self.job.admin, self.job.plan);
        let (kept, mut given) = (plan.settings.names()?, SourceSettings::default());
        let mut found = target::find(admin, name).await?;
        if found.is_none() {
            if plan.is_final {
                return Err(no_copy(name).into());
            }
            let mut new = NewTopic::new(name).partitions(source.partitions.len() as u32);
            if let Some(replicas) = plan.replicas {
                new = new.replicas(replicas);
            }
            for (key, value) in plan.settings.of_copy(name, settings, &kept)? {
                if let Some(value) = value {
                    new = new.config(key, value);
                }
            }
            let new = new.config(MIRROR_ID, id.to_string()).if_not_exists();
            if admin.create_topic(new).await.map_err(of_settings)?.created {
                given = settings.clone();
            }
            found = target::find(admin, name).await?;
        }
        let found = found.ok_or_else(|| Problem::OfTarget(no_copy(name)))?;
        let Some(mirror_id) = found.mirror_id else {
            let message = format!("topic {name} exists, and is not a mirror or was promoted");
            let hint = "a mirror creates its topic: delete this one, or select other topics";
            return Err(Failure::new(Exit::Error, "TopicAlreadyExists", message)
                .hint(hint)
                .into());
        };
        if given == *settings {
            self.pin(name, settings, &kept).await?;
        }
        let applied = if plan.is_final {
            let mut stored = self
                .checkpoints
                .range(partition_name(name, 0)..=partition_name(name, i32::MAX));
            let mut applied = stored.find_map(|(_, one)| one.applied.clone());
            if let Some(applied) = &mut applied {
                applied.kept.extend(kept);
            }
            applied
        } else {
            let digest = given.digest();
            Some(Applied { digest, kept })
        };
        Ok(Rc::new(Topic {
            partitions: Cell::new(found.topic.partitions.len()),
            target: found.topic,
            mirror_id,
            source_id: source.topic_id,
            adopted: Instant::now(),
            settings: RefCell::new(given),
            applied: RefCell::new(applied),
        }))
    }

    async fn grow(&self, name: &str, wanted: usize) -> Result<(), Problem> {
        let admin = &self.job.admin;
        let Err(error) = admin.add_partitions(name, wanted as u32).await else {
            return Ok(());
        };
        // Another process has added them, or an earlier request whose response was lost.
        match admin.describe_topic(name).await?.partitions.len() >= wanted {
            true => Ok(()),
            false => Err(error.into()),
        }
    }

    /// Gives the copy the settings of the source if they have changed. An error is reported, but does not stop the records.
    async fn apply(&self, topic: &Topic, settings: SourceSettings) -> Result<(), Problem> {
        if *topic.settings.borrow() == settings {
            return Ok(());
        }
        match self.alter(topic, &settings).await {
            Err(Problem::Final(failure)) => self.job.fail(failure),
            altered => altered?,
        }
        topic.settings.replace(settings);
        Ok(())
    }

    /// A promotion takes the settings of the source only if they have changed since the last run, and if it knows that run's `-c`.
    async fn alter(&self, topic: &Topic, settings: &SourceSettings) -> Result<(), Problem> {
        let (job, name, args) = (self.job, &topic.target.name, self.job.plan.settings);
        let last = topic.applied.borrow().clone();
        let (digest, is_known) = (settings.digest(), last.is_some());
        let is_current = last.as_ref().is_some_and(|last| last.digest == digest);
        let kept = last.map_or_else(|| args.names(), |last| Ok(last.kept))?;
        let only_options = args.of_copy(name, &SourceSettings::default(), &kept)?;
        let mut changes = match job.plan.is_final && is_current {
            true => only_options.clone(),
            false => args.of_copy(name, settings, &kept)?,
        };
        let mut replaced = Vec::new();
        let present = job.admin.describe_configs(name, None).await?;
        keep_protection(&present, &kept, &mut changes);
        settings.keep_pins(&topic.settings.borrow(), &present, &mut changes);
        if job.plan.is_final && !changes.is_empty() {
            if !is_known {
                let warnings = differences(&present, &changes).into_iter().map(|change| {
                    format!("topic {name}: the options of the last run are unknown, so nothing has changed {change} as in the source")
                });
                job.warnings.borrow_mut().extend(warnings);
                changes = only_options;
            }
            replaced = differences(&present, &changes);
        }
        if !changes.is_empty() {
            job.admin
                .alter_configs(name, changes)
                .await
                .map_err(of_settings)?;
        }
        if is_known {
            self.pin(name, settings, &kept).await?;
        }
        for change in replaced {
            job.note_once(&format!("topic {name}: changed {change}"));
        }
        topic
            .applied
            .replace(is_known.then_some(Applied { digest, kept }));
        Ok(())
    }

    /// Sets the source's values where this cluster has other defaults. If that is refused, the promotion names the difference.
    async fn pin(
        &self,
        name: &str,
        settings: &SourceSettings,
        kept: &BTreeSet<String>,
    ) -> Result<(), Problem> {
        let admin = &self.job.admin;
        let pinned = async {
            let pins = settings.pins(&admin.describe_configs(name, None).await?, kept);
            if pins.is_empty() {
                return Ok(());
            }
            admin.alter_configs(name, pins).await
        };
        let pinned: Result<(), AdminError> = Box::pin(pinned).await;
        match pinned {
            Err(error) if error.is_retriable() => return Err(error.into()),
            Err(error) => self.job.note_once(&format!(
                "topic {name} keeps the defaults of this cluster: {error}"
            )),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Hands the partitions of a topic to the workers.
    fn enlist(&self, topic: &Rc<Topic>, source: &MetadataResponseTopic) {
        let (job, topic_name) = (self.job, &topic.target.name);
        if job.left.borrow().contains(topic_name) {
            return;
        }
        job.topics
            .borrow_mut()
            .insert(topic_name.clone(), Rc::clone(topic));
        let mut partitions = job.partitions.borrow_mut();
        for one in &source.partitions {
            let name = partition_name(topic_name, one.partition_index);
            let partition = partitions.entry(name.clone()).or_insert_with(|| {
                Rc::new(Partition {
                    standing: RefCell::new(Standing::new(
                        self.checkpoints.get(&name).map(|one| one.checkpoint),
                    )),
                    name,
                    topic: Rc::clone(topic),
                    leader: RefCell::default(),
                })
            });
            let epoch = one.leader_epoch;
            let leader =
                address_of(&self.source, one.leader_id).map(|address| Leader { address, epoch });
            if leader.is_none() {
                let problem = Problem::Passing(format!("{} has no leader", partition.name));
                partition
                    .standing
                    .borrow_mut()
                    .hinder(problem.into_failure());
            }
            partition.leader.replace(leader);
        }
    }
}

fn no_copy(name: &str) -> Failure {
    let message = format!("this cluster has no mirror of topic {name}");
    Failure::new(Exit::NotFound, "UnknownTopicOrPartition", message)
        .hint("`highwater mirror run` creates it")
}

fn of_settings(error: AdminError) -> Problem {
    // `mirror.id` is refused if the cluster has an old `metadata.version`, and that message has the remedy.
    match error.broker_code() {
        Some(ErrorCode::InvalidConfig | ErrorCode::TopicProtected)
            if !error.to_string().contains(MIRROR_ID) =>
        {
            Failure::from(error).hint(REFUSED_HINT).into()
        }
        _ => error.into(),
    }
}

fn of_checkpoints(error: AdminError) -> Problem {
    match error.broker_code() {
        Some(ErrorCode::NotAuthorized) => {
            let hint = format!("the user needs Read on the group {}", checkpoint::GROUP);
            Failure::from(error).hint(hint).into()
        }
        _ => error.into(),
    }
}
