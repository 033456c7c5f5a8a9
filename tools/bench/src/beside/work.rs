//! The kinds of background work: what each needs, how it is started, and how its end shows.

use std::fs::{self, File};
use std::path::PathBuf;
use std::pin::pin;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use highwater_client::{
    Election, ErrorCode, NewTopic, NodeId, ProducerRecord, ReplicaMove, Start, TopicDescription,
};
use highwater_rig::{node_of, number_of};
use tokio::time::timeout;

use super::bystander::{self, HasFailed};
use crate::clients::connect;
use crate::cluster::{BROKERS, Cluster};
use crate::compaction::keys;
use crate::cpu::resident_anonymous;
use crate::payload::Payload;

const TOPIC: &str = "highwater-bench-history";
const PARTITIONS: u32 = 6;
const RECORD_BYTES: usize = 1024;
/// Scrubbing and compaction leave the newest segment alone, so a partition needs several.
const SEGMENTS: u64 = 4;
const SEGMENT_BYTES_MIN: u64 = 2 << 20;
const SEGMENT_BYTES_MAX: u64 = 256 << 20;
/// The time limit of the work. It allows for the slowest volumes.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1800);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// For the waits of the preparation, during which no producer runs.
const NO_PRODUCER: HasFailed<'static> = &|| false;
const PASSES: &str = "highwater_compaction_passes_total";
const SCRUBBED: &str = "highwater_scrubbed_bytes_total";

/// What the brokers do besides serving the producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Work {
    /// A consumer reads records that are not in memory
    History,
    /// A restarted broker fetches the records that it has missed
    CatchUp,
    /// Each partition of a topic with one replica moves to another broker
    Move,
    /// All replicas are compacted, with two records for each key
    Compaction,
    /// All records expire, and their space is freed
    Retention,
    /// All replicas are read and compared with their checksums
    Scrubbing,
    /// The leaders upload all records to the store of tiered storage
    Uploads,
    /// `highwater backup create` copies the topic to a directory
    Backup,
}

impl Work {
    /// All kinds, unless the user has named some.
    pub(super) fn chosen(named: &[Self]) -> &[Self] {
        if named.is_empty() {
            Self::value_variants()
        } else {
            named
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::History => "history",
            Self::CatchUp => "catch-up",
            Self::Move => "move",
            Self::Compaction => "compaction",
            Self::Retention => "retention",
            Self::Scrubbing => "scrubbing",
            Self::Uploads => "uploads",
            Self::Backup => "backup",
        }
    }

    /// Settings of the brokers that make the work begin without a wait. They leave its rate alone.
    pub(super) const fn settings(self) -> &'static [&'static str] {
        match self {
            Self::Retention => &["storage.retention.check.interval=100ms"],
            Self::Scrubbing => &["storage.scrub.interval=1s"],
            _ => &[],
        }
    }
}

/// The topic that the work is done on.
#[derive(Debug)]
pub(super) struct History {
    work: Work,
    topic: TopicDescription,
    bytes: u64,
    /// The broker that was stopped while the topic was written.
    away: Option<NodeId>,
}

impl History {
    pub(super) const BYTES_MIN: u64 = 2 * SEGMENT_BYTES_MIN * PARTITIONS as u64;

    /// Writes the topic. Unless a broker is to catch up, all are then restarted with nothing of it in memory.
    pub(super) fn prepare(work: Work, cluster: &mut Cluster, bytes: u64) -> Result<Self> {
        let segment_bytes = bytes / u64::from(PARTITIONS) / SEGMENTS;
        let segment_bytes = segment_bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        let new = NewTopic::new(TOPIC)
            .partitions(PARTITIONS)
            .replicas(if work == Work::Move { 1 } else { BROKERS })
            .config("segment.bytes", segment_bytes.to_string());
        cluster.runtime.block_on(cluster.admin.create_topic(new))?;
        until_in_sync(cluster, NO_PRODUCER, TOPIC)?;
        let topic = cluster.admin.describe_topic(TOPIC);
        let topic = cluster.runtime.block_on(topic)?;
        let away = (work == Work::CatchUp).then(|| cluster.node(false));
        let away = away.transpose()?;
        if let Some(node) = away {
            cluster.stop_one(node)?;
        }
        write(cluster, bytes)?;
        if away.is_none() {
            cluster.restart_without_page_cache()?;
            until_in_sync(cluster, NO_PRODUCER, TOPIC)?;
            until_in_sync(cluster, NO_PRODUCER, bystander::TOPIC)?;
            let elected = cluster.admin.elect_leaders(Election::Preferred, None);
            cluster.runtime.block_on(elected)?;
        }
        Ok(Self {
            work,
            topic,
            bytes,
            away,
        })
    }

    /// Starts the work, and returns when it is done.
    pub(super) fn work_on(&self, cluster: &mut Cluster, has_failed: HasFailed<'_>) -> Result<()> {
        match self.work {
            Work::History => read(cluster, has_failed),
            Work::CatchUp => {
                cluster.restart(self.away.context("no broker is away")?)?;
                until_in_sync(cluster, has_failed, TOPIC)?;
                until_in_sync(cluster, has_failed, bystander::TOPIC)
            }
            Work::Move => self.move_partitions(cluster, has_failed),
            Work::Compaction => {
                set(cluster, &[("cleanup.policy", "compact")])?;
                until_counted(cluster, has_failed, PASSES, |_| PARTITIONS.into())
            }
            Work::Retention => self.expire(cluster, has_failed),
            Work::Scrubbing => {
                until_counted(cluster, has_failed, SCRUBBED, |first| first + self.bytes)
            }
            Work::Uploads => self.upload(cluster, has_failed),
            Work::Backup => back_up(cluster, has_failed),
        }
    }

    fn move_partitions(&self, cluster: &Cluster, has_failed: HasFailed<'_>) -> Result<()> {
        let next = |node: &NodeId| node_of((number_of(*node) + 1) % usize::from(BROKERS));
        let moves = self.topic.partitions.iter().map(|one| ReplicaMove {
            topic: TOPIC.to_owned(),
            partition: one.partition,
            replicas: Some(one.replicas.iter().map(next).collect()),
        });
        let moves: Vec<_> = moves.collect();
        let begun = cluster.admin.move_replicas(moves.clone());
        for outcome in cluster.runtime.block_on(begun)? {
            let reason = outcome.message.unwrap_or_default();
            let is_begun = outcome.error == ErrorCode::None;
            ensure!(is_begun, "{} does not move: {reason}", outcome.name);
        }
        until_topic(
            cluster,
            has_failed,
            TOPIC,
            "the moves have ended",
            |topic| {
                let mut pairs = topic.partitions.iter().zip(&moves);
                pairs.all(|(now, wanted)| wanted.replicas.as_ref() == Some(&now.replicas))
            },
        )
    }

    fn expire(&self, cluster: &Cluster, has_failed: HasFailed<'_>) -> Result<()> {
        let id = self.topic.topic_id.to_string();
        let segments = segments_of(cluster, &id)?;
        ensure!(!segments.is_empty(), "no broker has a segment of the topic");
        set(cluster, &[("retention.ms", "1")])?;
        until(
            cluster,
            has_failed,
            "the space of all records is free",
            || {
                let mut brokers = cluster.nodes().filter_map(|node| cluster.process(node));
                Ok(!segments.iter().any(|segment| segment.exists())
                    && !brokers.any(|process| holds_deleted_file(process, &id)))
            },
        )
    }

    fn upload(&self, cluster: &Cluster, has_failed: HasFailed<'_>) -> Result<()> {
        let tiered = [("tiered", "on"), ("tier.upload.interval", "100ms")];
        set(cluster, &tiered)?;
        until(cluster, has_failed, "all records are uploaded", || {
            let mut uploaded = 0;
            for node in cluster.nodes() {
                let described = cluster.admin.describe_tier(node, Some(self.topic.topic_id));
                let replicas = cluster.runtime.block_on(described)?.replicas;
                let leaders = replicas.iter().filter(|one| one.is_leader);
                uploaded += leaders
                    .filter(|one| one.stored_bytes > 0 && one.stored_end == one.high_watermark)
                    .count();
            }
            Ok(uploaded >= self.topic.partitions.len())
        })
    }
}

fn write(cluster: &Cluster, bytes: u64) -> Result<()> {
    let (producer, mut payload) = (cluster.producer(), Payload::new(RECORD_BYTES));
    let records = bytes.div_ceil(RECORD_BYTES as u64);
    cluster.runtime.block_on(async {
        for key in keys(records) {
            let record = ProducerRecord::new(TOPIC, payload.next()).key(key.to_vec());
            drop(producer.enqueue(record).await?);
        }
        producer.flush().await?;
        anyhow::Ok(())
    })?;
    let stored = cluster.records(TOPIC)?;
    ensure!(
        stored == records,
        "{stored} of {records} records are stored"
    );
    Ok(())
}

fn read(cluster: &Cluster, has_failed: HasFailed<'_>) -> Result<()> {
    let mut unread = cluster.records(TOPIC)?;
    let mut reading = pin!(async move {
        let client = connect(cluster.seeds()).await?;
        let mut reader = client.reader(TOPIC).start(Start::Beginning).build().await?;
        while unread > 0 {
            let batch = reader.next_batch().await?;
            let batch = batch.context("the reader has ended early")?;
            unread = unread.saturating_sub(batch.header().record_count.into());
        }
        anyhow::Ok(())
    });
    let began = Instant::now();
    cluster.runtime.block_on(async {
        loop {
            if let Ok(ended) = timeout(LOOK_INTERVAL, reading.as_mut()).await {
                return ended;
            }
            ensure_worth_waiting(cluster, has_failed, "all records are read", began)?;
        }
    })
}

/// If the benchmark is interrupted, the backup ends by itself without its brokers.
fn back_up(cluster: &Cluster, has_failed: HasFailed<'_>) -> Result<()> {
    let program = std::env::current_exe().context("finding this executable")?;
    // Nobody would read a pipe during the wait.
    let log = cluster.scratch.remote_path("backup.log");
    let mut backup = Command::new(program)
        .args(["backup", "create", "--topic", TOPIC])
        .args(["-b", &cluster.seeds().join(",")])
        .arg(cluster.scratch.remote_path("backup"))
        // The user's variables and credentials are meant for another cluster.
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(&log).context("creating the log of the backup")?)
        .spawn()
        .context("starting the backup")?;
    let waited = until(cluster, has_failed, "the backup is complete", || {
        Ok(backup.try_wait()?.is_some())
    });
    if waited.is_err() {
        backup.kill().context("ending the backup")?;
    }
    let status = backup.wait().context("waiting for the backup")?;
    waited?;
    ensure!(
        status.success(),
        "the backup failed with {status}: {}",
        fs::read_to_string(&log).unwrap_or_default().trim()
    );
    Ok(())
}

fn set(cluster: &Cluster, settings: &[(&str, &str)]) -> Result<()> {
    let changes = settings.iter().map(|(key, value)| (*key, Some(*value)));
    let changed = cluster.admin.alter_configs(TOPIC, changes);
    Ok(cluster.runtime.block_on(changed)?)
}

/// The files with the records of a topic, on all brokers.
fn segments_of(cluster: &Cluster, topic_id: &str) -> Result<Vec<PathBuf>> {
    let mut segments = Vec::new();
    for node in cluster.nodes() {
        for partition in 0..PARTITIONS {
            let directory = cluster
                .data_dir(node)
                .join(format!("{topic_id}-{partition}"));
            for entry in fs::read_dir(directory)? {
                let file = entry?.path();
                if file.extension().is_some_and(|kind| kind == "log") && file.metadata()?.len() > 0
                {
                    segments.push(file);
                }
            }
        }
    }
    Ok(segments)
}

/// A broker keeps a deleted segment open while it frees its space in steps.
fn holds_deleted_file(process: u32, topic_id: &str) -> bool {
    let descriptors = fs::read_dir(format!("/proc/{process}/fd"));
    let descriptors = descriptors.into_iter().flatten().flatten();
    let mut files = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    files.any(|file| {
        let file = file.to_string_lossy();
        file.contains(topic_id) && file.ends_with(" (deleted)")
    })
}

fn until_in_sync(cluster: &Cluster, has_failed: HasFailed<'_>, topic: &str) -> Result<()> {
    until_topic(
        cluster,
        has_failed,
        topic,
        "all replicas are in sync",
        |topic| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|one| one.leader.is_some() && one.isr.len() == one.replicas.len())
        },
    )
}

/// A request may fail while brokers restart, so its error is reported only if the wait ends with it.
fn until_topic(
    cluster: &Cluster,
    has_failed: HasFailed<'_>,
    topic: &str,
    what: &str,
    is_so: impl Fn(&TopicDescription) -> bool,
) -> Result<()> {
    let mut last_error = None;
    let waited = until(cluster, has_failed, what, || {
        let described = cluster
            .runtime
            .block_on(cluster.admin.describe_topic(topic));
        let is_reached = described.as_ref().is_ok_and(&is_so);
        last_error = described.err();
        Ok(is_reached)
    });
    waited.map_err(|why| match last_error {
        Some(error) => {
            anyhow::Error::from(error).context(format!("{why}, and the last request failed"))
        }
        None => why,
    })
}

/// Waits until a counter has reached its goal on every broker. `goal` gets the broker's first value.
fn until_counted(
    cluster: &Cluster,
    has_failed: HasFailed<'_>,
    counter: &str,
    goal: impl Fn(u64) -> u64,
) -> Result<()> {
    let read = || -> Result<Vec<u64>> {
        let values = cluster.nodes().map(|node| cluster.counter(node, counter));
        values.collect()
    };
    let goals: Vec<u64> = read()?.into_iter().map(goal).collect();
    let what = format!("{counter} has reached {goals:?}");
    until(cluster, has_failed, &what, || {
        Ok(read()?.iter().zip(&goals).all(|(now, goal)| now >= goal))
    })
}

fn until(
    cluster: &Cluster,
    has_failed: HasFailed<'_>,
    what: &str,
    mut is_so: impl FnMut() -> Result<bool>,
) -> Result<()> {
    let began = Instant::now();
    while !is_so()? {
        ensure_worth_waiting(cluster, has_failed, what, began)?;
        thread::sleep(LOOK_INTERVAL);
    }
    Ok(())
}

fn ensure_worth_waiting(
    cluster: &Cluster,
    has_failed: HasFailed<'_>,
    what: &str,
    began: Instant,
) -> Result<()> {
    ensure!(!has_failed(), "the producer has failed before {what}");
    for node in cluster.nodes() {
        let memory = cluster.process(node).and_then(resident_anonymous);
        ensure!(memory.is_some(), "broker {node} has ended before {what}");
    }
    ensure!(
        began.elapsed() < WAIT_TIMEOUT,
        "not within {WAIT_TIMEOUT:?}: {what}"
    );
    Ok(())
}

/// Does no work for some time, or until the producer has failed.
pub(super) fn idle(time: Duration, has_failed: HasFailed<'_>) {
    let began = Instant::now();
    while began.elapsed() < time && !has_failed() {
        thread::sleep(time.saturating_sub(began.elapsed()).min(LOOK_INTERVAL));
    }
}
