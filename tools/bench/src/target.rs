//! The brokers and the topic of a workload: started by the benchmark, or given by the user.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use highwater_client::{Admin, NewTopic};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::PROTECTED;
use highwater_rig::{BrokerProcess, Cleanup, Cluster, Observer, Undo};
use highwater_terminal::output::note;
use tokio::runtime::Runtime;

use crate::args::WorkloadArgs;
use crate::clients::{connect, local_runtime, records_in};
use crate::own_brokers;
use crate::restricted::restrict;
use crate::scratch::Scratch;

/// Marks a topic as one that benchmarks may fill. Their records would reach the readers of any other, and push out its records.
pub(crate) const TOPIC_PREFIX: &str = "highwater-bench";

/// Time limit for the arrival of unacknowledged records.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Time limit for the replicas of the topic to be in sync.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A broker or a cluster to measure.
#[derive(Debug)]
pub(crate) struct Target {
    own: Option<Cluster>,
    seeds: Vec<String>,
    runtime: Runtime,
    admin: Admin,
    cleanup: Cleanup,
}

impl Target {
    /// Starts as many brokers as there are replicas, or connects to the given ones.
    pub(crate) fn open(args: &WorkloadArgs, scratch: &Scratch, cleanup: &Cleanup) -> Result<Self> {
        let start = || own_brokers::start(args.replicas, &args.settings, scratch, cleanup);
        let own = args.bootstrap.is_empty().then(start).transpose()?;
        let seeds = match &own {
            Some(brokers) => brokers.seeds().to_vec(),
            None => args.bootstrap.clone(),
        };
        let runtime = local_runtime()?;
        if let Some((acls, certificates)) = args.acls.zip(scratch.tls()) {
            runtime.block_on(restrict(&seeds, certificates, &args.topic, acls))?;
        }
        let client = runtime.block_on(connect(&seeds))?;
        Ok(Target {
            own,
            seeds,
            runtime,
            admin: client.admin(),
            cleanup: cleanup.clone(),
        })
    }

    /// Addresses for clients.
    pub(crate) fn seeds(&self) -> &[String] {
        &self.seeds
    }

    /// Process ids of the started brokers.
    pub(crate) fn processes(&self) -> Vec<u32> {
        let own = self.own.iter().flat_map(Cluster::processes);
        own.map(BrokerProcess::pid).collect()
    }

    /// Creates the topic if it does not exist, and waits until its replicas are in sync.
    pub(crate) fn open_topic(&self, args: &WorkloadArgs) -> Result<Topic<'_>> {
        // The benchmark deletes its topic, also where the brokers protect new ones.
        let topic = NewTopic::new(args.topic.as_str())
            .partitions(args.partitions)
            .replicas(args.replicas)
            .config("durability", args.durability.name())
            .config(PROTECTED, "off");
        let created = match self.runtime.block_on(self.admin.create_topic(topic)) {
            Ok(_) => true,
            Err(error) if error.broker_code() == Some(ErrorCode::TopicAlreadyExists) => false,
            Err(error) => return Err(error).context("creating the topic"),
        };
        ensure!(
            created || args.topic.starts_with(TOPIC_PREFIX),
            "topic {} exists, and the benchmark would write to it; name a new topic, or one that begins with {TOPIC_PREFIX}",
            args.topic
        );
        let deletion = (created && self.own.is_none()).then(|| {
            let (seeds, name) = (self.seeds.clone(), args.topic.clone());
            self.cleanup.add_undo(move || delete_or_note(&seeds, &name))
        });
        let observer = Observer::new(self.admin.clone(), SETTLE_TIMEOUT);
        let in_sync = observer.topic(&args.topic, "all replicas are in sync", |topic| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|partition| partition.isr.len() == partition.replicas.len())
        });
        let partitions = self.runtime.block_on(in_sync)?.partitions.len();
        let mut topic = Topic {
            target: self,
            name: args.topic.clone(),
            partitions: u32::try_from(partitions)?,
            created,
            deletion,
            records_before: 0,
        };
        if !created {
            topic.records_before = topic.records()?;
        }
        Ok(topic)
    }

    /// Stops the started brokers.
    pub(crate) fn close(self) -> Result<()> {
        drop(self.admin);
        if let Some(mut brokers) = self.own {
            brokers.stop_all()?;
        }
        Ok(())
    }
}

/// Uses a client of its own, because the benchmark's runs only while its thread waits for it.
fn delete_or_note(seeds: &[String], topic: &str) {
    let deletion = async {
        let client = connect(seeds).await?;
        client.admin().delete_topic(topic).await?;
        anyhow::Ok(())
    };
    if let Err(error) = local_runtime().and_then(|runtime| runtime.block_on(deletion)) {
        note(format!("Topic {topic} may be left: {error}"));
    }
}

/// A topic to measure; deleted at the end if the benchmark created it.
#[derive(Debug)]
pub(crate) struct Topic<'a> {
    target: &'a Target,
    name: String,
    /// A topic that existed before may have another number than the options say.
    pub(crate) partitions: u32,
    created: bool,
    /// Deletes it from the user's cluster after an error or a signal.
    deletion: Option<Undo>,
    /// Records of an existing topic when it was opened.
    records_before: u64,
}

impl Topic<'_> {
    fn records(&self) -> Result<u64> {
        let records = records_in(&self.target.admin, &self.name);
        self.target.runtime.block_on(records)
    }

    /// Waits until all records that were sent without acknowledgements can be read.
    pub(crate) fn wait_for_records(&self, records: u64) -> Result<()> {
        let deadline = Instant::now() + ARRIVAL_TIMEOUT;
        while self.records()? < self.records_before + records {
            if Instant::now() > deadline {
                bail!("not all of {records} records arrived within {ARRIVAL_TIMEOUT:?}");
            }
        }
        Ok(())
    }

    /// Checks that the topic has exactly the acknowledged records. An existing topic is not
    /// checked, because other clients may write to it.
    pub(crate) fn check_records(&self, acknowledged: u64) -> Result<()> {
        if self.created {
            let found = self.records()?;
            ensure!(
                found == acknowledged,
                "{acknowledged} records were acknowledged, but the topic has {found}"
            );
        }
        Ok(())
    }

    /// Deletes the topic if the benchmark created it, and with it its pages in the page cache.
    pub(crate) fn close(self) -> Result<()> {
        if self.created {
            let deletion = self.target.admin.delete_topic(&self.name);
            self.target.runtime.block_on(deletion)?;
        }
        if let Some(deletion) = self.deletion {
            deletion.cancel();
        }
        Ok(())
    }
}
