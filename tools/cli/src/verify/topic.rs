//! The topics of a run: created for the run and deleted after it, unless they are evidence.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use highwater_client::{Admin, AdminError, ErrorCode, NewTopic};
use highwater_protocol::messages::PROTECTED;
use highwater_verify::QueuesPlan;

use super::run::{Part, RunArgs};
use crate::exit::{Exit, Failure};
use crate::output;

/// Time for a new cluster to be able to place the replicas.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

const OTHER_NAME: &str = "choose another name with --topic";

/// Partitions of the table.
pub(super) const TABLE_PARTITIONS: u32 = 2;

/// Partitions of the topic that is copied, and of its copy.
pub(super) const COPY_PARTITIONS: u32 = 2;

/// Partitions of the accounts.
pub(super) const ACCOUNT_PARTITIONS: u32 = 2;

/// With these settings, short runs see several compactions, and deletions that are removed.
const TABLE_SETTINGS: [(&str, &str); 7] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "64KiB"),
    ("segment.ms", "1s"),
    ("max.message.bytes", "32KiB"),
    ("min.cleanable.dirty.ratio", "0.2"),
    ("max.compaction.lag.ms", "2s"),
    ("delete.retention.ms", "10s"),
];

/// The checks would take a job or a dead letter that has expired for a skipped one.
const JOB_SETTINGS: [(&str, &str); 2] = [
    ("retention.ms", "unlimited"),
    ("retention.bytes", "unlimited"),
];

/// The topics of a run.
#[derive(Debug)]
pub(super) struct Topics {
    pub(super) stream: String,
    pub(super) table: Option<String>,
    /// One that is copied, and its copy.
    pub(super) copied: Option<[String; 2]>,
    pub(super) accounts: Option<String>,
    pub(super) queues: Option<QueuesPlan>,
}

/// Creates the topics. They must not exist yet: the checks would report the records of others as
/// damage. After an error, none of them is left.
pub(super) async fn create(admin: &Admin, args: &RunArgs, seed: u64) -> Result<Topics, Failure> {
    let numbered = || format!("verify-{seed:016x}");
    let name = args.topic.clone().unwrap_or_else(numbered);
    if args.spawn.is_none() {
        refuse_group(admin, &name).await?;
        refuse_group(admin, &format!("{name}-copy")).await?;
    }
    let mut created = Vec::new();
    let topics = create_all(admin, args, name, &mut created).await;
    if topics.is_err() {
        for topic in &created {
            if let Err(error) = admin.delete_topic(topic).await {
                output::note(format_args!("topic {topic} may be left: {error}"));
            }
        }
    }
    topics
}

/// The run would join a group of this name, and delete it with its offsets.
async fn refuse_group(admin: &Admin, name: &str) -> Result<(), Failure> {
    match admin.describe_group(name).await {
        Ok(_) => Err(Failure::error(format!("group {name} already exists")).hint(OTHER_NAME)),
        Err(error) if error.is_retriable() => Err(error.into()),
        // It does not exist, or the user has no permission on it.
        Err(_) => Ok(()),
    }
}

async fn create_all(
    admin: &Admin,
    args: &RunArgs,
    name: String,
    created: &mut Vec<String>,
) -> Result<Topics, Failure> {
    let cluster = admin.describe_cluster().await?;
    let brokers = cluster.brokers.len();
    let most = args.spawn.unwrap_or(brokers.try_into().unwrap_or(u16::MAX));
    let replicas = args.replicas.unwrap_or_else(|| most.clamp(1, 3));
    let mut new = async |name: String, partitions: u32, own: &[(&str, &str)]| {
        let chosen = args.configs.iter();
        let chosen = chosen.map(|(key, value)| (key.as_str(), value.as_str()));
        // The run deletes its topics, also where the brokers protect new ones.
        let chosen = std::iter::once((PROTECTED, "off")).chain(chosen);
        let mut topic = NewTopic::new(&name).partitions(partitions);
        for (key, value) in BTreeMap::from_iter(chosen.chain(own.iter().copied())) {
            topic = topic.config(key, value);
        }
        create_one(admin, args, topic.replicas(replicas)).await?;
        created.push(name.clone());
        Ok::<_, Failure>(name)
    };
    let stream = new(name.clone(), args.partitions, &[]).await?;
    let (mut table, mut copied, mut accounts) = (None, None, None);
    if args.has(Part::Table) {
        table = Some(new(format!("{name}-table"), TABLE_PARTITIONS, &TABLE_SETTINGS).await?);
    }
    if args.has(Part::Copy) {
        let source = new(format!("{name}-source"), COPY_PARTITIONS, &[]).await?;
        let copy = new(format!("{name}-copy"), COPY_PARTITIONS, &[]).await?;
        copied = Some([source, copy]);
    }
    if args.has(Part::Transfers) {
        accounts = Some(new(format!("{name}-accounts"), ACCOUNT_PARTITIONS, &[]).await?);
    }
    let mut queues = None;
    if args.has(Part::Queue) {
        let partitions = 2;
        let plan = QueuesPlan {
            topic: new(format!("{name}-jobs"), partitions, &JOB_SETTINGS).await?,
            partitions,
            dead_letters: new(format!("{name}-dead"), 1, &JOB_SETTINGS).await?,
            rate: 100,
            workers: 2,
        };
        queues = create_queues(admin, args, plan).await?;
    }
    Ok(Topics {
        stream,
        table,
        copied,
        accounts,
        queues,
    })
}

/// Goes on without queues, unless the user has asked for them.
fn leave_out_queues(args: &RunArgs, reason: String) -> Result<(), Failure> {
    if args.names(Part::Queue) {
        return Err(Failure::new(Exit::Error, "workload_failed", reason));
    }
    output::note(format_args!("queues are left out: {reason}"));
    Ok(())
}

async fn create_queues(
    admin: &Admin,
    args: &RunArgs,
    plan: QueuesPlan,
) -> Result<Option<QueuesPlan>, Failure> {
    for (created, queue) in plan.new_queues().into_iter().enumerate() {
        let Err(error) = admin.create_queue(queue).await else {
            continue;
        };
        for queue in plan.queues().into_iter().take(created) {
            admin.delete_queue(&queue.name).await?;
        }
        // No other part needs the permission to configure a group.
        if error.broker_code() != Some(ErrorCode::NotAuthorized) {
            return Err(not_created(error));
        }
        leave_out_queues(args, error.to_string())?;
        admin.delete_topic(&plan.topic).await?;
        admin.delete_topic(&plan.dead_letters).await?;
        return Ok(None);
    }
    Ok(Some(plan))
}

async fn create_one(admin: &Admin, args: &RunArgs, topic: NewTopic) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        match admin.create_topic(topic.clone()).await {
            Ok(_) => return Ok(()),
            // The started brokers are not registered yet.
            Err(_) if args.spawn.is_some() && began.elapsed() < WAIT_TIMEOUT => {
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => return Err(not_created(error)),
        }
    }
}

/// The usual hint for a name that is taken has an option that this command lacks.
fn not_created(error: AdminError) -> Failure {
    match error.broker_code() {
        Some(ErrorCode::TopicAlreadyExists | ErrorCode::QueueExists) => {
            Failure::from(error).hint(OTHER_NAME)
        }
        _ => error.into(),
    }
}

impl Topics {
    /// Deletes the topics, and the consumer groups and queues that have read them.
    pub(super) async fn delete(&self, admin: &Admin) -> Result<(), Failure> {
        let is_missing = |error: &AdminError| error.broker_code() == Some(ErrorCode::GroupNotFound);
        let copied = self.copied.iter().flatten();
        let groups = std::iter::once(&self.stream).chain(copied.clone().last());
        for group in groups {
            match admin.delete_group(group).await {
                Err(error) if !is_missing(&error) => return Err(error.into()),
                _ => {}
            }
        }
        if let Some(plan) = &self.queues {
            for queue in plan.queues() {
                admin.delete_queue(&queue.name).await?;
            }
            admin.delete_topic(&plan.topic).await?;
            admin.delete_topic(&plan.dead_letters).await?;
        }
        let topics = std::iter::once(&self.stream).chain(&self.table);
        for topic in topics.chain(copied).chain(&self.accounts) {
            admin.delete_topic(topic).await?;
        }
        Ok(())
    }
}
