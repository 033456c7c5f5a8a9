//! The topics of a run: created for the run and deleted after it, unless they are evidence.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use highwater_client::{Admin, AdminError, ErrorCode, NewTopic};

use super::run::{Part, RunArgs};
use crate::exit::Failure;

/// Time for a new cluster to be able to place the replicas.
const PATIENCE: Duration = Duration::from_secs(60);

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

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

/// The topics of a run.
#[derive(Debug)]
pub(super) struct Topics {
    pub(super) stream: String,
    pub(super) table: Option<String>,
    /// One that is copied, and its copy.
    pub(super) copied: Option<[String; 2]>,
    pub(super) accounts: Option<String>,
}

/// Creates the topics. They must not exist yet: the checks would report the records of others as
/// damage.
pub(super) async fn create(admin: &Admin, args: &RunArgs, seed: u64) -> Result<Topics, Failure> {
    let name = args
        .topic
        .clone()
        .unwrap_or_else(|| format!("verify-{seed:016x}"));
    let brokers = admin.describe_cluster().await?.brokers.len();
    let most = args
        .spawn
        .unwrap_or_else(|| brokers.try_into().unwrap_or(u16::MAX));
    let replicas = args.replicas.unwrap_or_else(|| most.clamp(1, 3));
    let new = |name: &str, partitions, settings: BTreeMap<&str, &str>| {
        let topic = NewTopic::new(name).partitions(partitions);
        let settings = settings.into_iter();
        settings.fold(topic.replicas(replicas), |topic, (key, value)| {
            topic.config(key, value)
        })
    };
    let chosen = args.configs.iter();
    let chosen = chosen.map(|(key, value)| (key.as_str(), value.as_str()));
    let stream = new(&name, args.partitions, chosen.clone().collect());
    create_one(admin, args, stream).await?;
    let mut table = None;
    if args.has(Part::Table) {
        let of_table = format!("{name}-table");
        let settings = chosen.clone().chain(TABLE_SETTINGS).collect();
        create_one(admin, args, new(&of_table, TABLE_PARTITIONS, settings)).await?;
        table = Some(of_table);
    }
    let mut copied = None;
    if args.has(Part::Copy) {
        let names = [format!("{name}-source"), format!("{name}-copy")];
        for topic in &names {
            let topic = new(topic, COPY_PARTITIONS, chosen.clone().collect());
            create_one(admin, args, topic).await?;
        }
        copied = Some(names);
    }
    let mut accounts = None;
    if args.has(Part::Transfers) {
        let name = format!("{name}-accounts");
        let topic = new(&name, ACCOUNT_PARTITIONS, chosen.clone().collect());
        create_one(admin, args, topic).await?;
        accounts = Some(name);
    }
    Ok(Topics {
        stream: name,
        table,
        copied,
        accounts,
    })
}

async fn create_one(admin: &Admin, args: &RunArgs, topic: NewTopic) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        match admin.create_topic(topic.clone()).await {
            Ok(_) => return Ok(()),
            // The started brokers are not registered yet.
            Err(_) if args.spawn.is_some() && began.elapsed() < PATIENCE => {
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

impl Topics {
    /// Deletes the topics, and the consumer groups that have read them.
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
        let topics = std::iter::once(&self.stream).chain(&self.table);
        for topic in topics.chain(copied).chain(&self.accounts) {
            admin.delete_topic(topic).await?;
        }
        Ok(())
    }
}
