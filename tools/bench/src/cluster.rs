//! A cluster of broker processes whose brokers the benchmark kills and stops.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use highwater_client::{
    Admin, Client, NewTopic, NodeId, Producer, QuorumDescription, TopicDescription,
};
use highwater_rig::{BrokerProcess, Cleanup, Observer, node_of, number_of};
use rustix::fs::{Advice, fadvise};
use tokio::runtime::Runtime;

use crate::clients::{background_runtime, connect, records_in};
use crate::counter::read_counter;
use crate::gates::Gates;
use crate::own_brokers;
use crate::scratch::Scratch;

/// Equal to the number of replicas, so that every broker has all partitions.
pub(crate) const BROKERS: u16 = 3;
/// Each zone has one replica of every partition, and two brokers.
const ZONES: u16 = BROKERS;
/// Longest wait for any state of the cluster.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Pause between two looks for files that are being removed.
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// Options of the benchmarks that start a cluster.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClusterArgs {
    /// Directory for the files of the brokers (a new directory inside it is used and removed)
    /// [default: the current directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Setting for all brokers, as in `highwater broker --set`
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
}

impl ClusterArgs {
    /// These options with further settings.
    pub(crate) fn with(&self, settings: &[&str]) -> Self {
        let mut args = self.clone();
        args.settings
            .extend(settings.iter().copied().map(str::to_owned));
        args
    }

    /// These options with settings that take the place of the user's.
    pub(crate) fn replacing(&self, settings: &[&str]) -> Self {
        let mut args = self.clone();
        let is_same = |one: &str, other: &str| one.split('=').next() == other.split('=').next();
        args.settings
            .retain(|own| !settings.iter().any(|other| is_same(own, other)));
        args.with(settings)
    }
}

/// How the brokers are arranged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Three brokers.
    Plain,
    /// Three brokers, each behind a proxy that can make it deaf.
    Gated,
    /// Six brokers in three zones; see [`zone_of`].
    Zones,
}

/// The zone of a broker in [`Layout::Zones`]. With three brokers, each is a zone of its own.
pub(crate) fn zone_of(node: NodeId) -> usize {
    number_of(node) % usize::from(ZONES)
}

/// Brokers, and a client for observation.
#[derive(Debug)]
pub(crate) struct Cluster {
    brokers: highwater_rig::Cluster,
    gates: Option<Gates>,
    /// The runtime of its clients.
    pub(crate) runtime: Runtime,
    client: Client,
    pub(crate) admin: Admin,
    observer: Observer,
    pub(crate) scratch: Scratch,
}

impl Cluster {
    /// Starts three brokers and waits until all of them vote in the metadata quorum.
    pub(crate) fn start(args: &ClusterArgs, cleanup: &Cleanup) -> Result<Cluster> {
        Self::start_as(Layout::Plain, args, cleanup)
    }

    /// Starts the brokers and waits until three of them vote in the metadata quorum.
    pub(crate) fn start_as(
        layout: Layout,
        args: &ClusterArgs,
        cleanup: &Cleanup,
    ) -> Result<Cluster> {
        let scratch = Scratch::create(args.data_dir.as_deref(), cleanup)?;
        let settings = &args.settings;
        let (brokers, gates) = match layout {
            Layout::Plain => (
                own_brokers::start(BROKERS, settings, &scratch, cleanup)?,
                None,
            ),
            Layout::Gated => {
                let (brokers, gates) =
                    own_brokers::start_behind_gates(BROKERS, settings, &scratch, cleanup)?;
                (brokers, Some(gates))
            }
            Layout::Zones => {
                let brokers =
                    own_brokers::start_in_racks(2 * ZONES, zone_of, settings, &scratch, cleanup)?;
                (brokers, None)
            }
        };
        let runtime = background_runtime()?;
        let client = runtime.block_on(connect(brokers.seeds()))?;
        let observer = Observer::new(client.admin(), WAIT_TIMEOUT);
        runtime.block_on(observer.voters(BROKERS.into()))?;
        Ok(Cluster {
            admin: client.admin(),
            observer,
            brokers,
            gates,
            runtime,
            client,
            scratch,
        })
    }

    /// A producer with the settings that applications use: idempotent, acks=all.
    pub(crate) fn producer(&self) -> Producer {
        let _inside = self.runtime.enter();
        self.client.producer().build()
    }

    /// The process of a broker, if it runs.
    pub(crate) fn process(&self, node: NodeId) -> Option<u32> {
        let process = self.brokers.process(number_of(node));
        process.map(BrokerProcess::pid)
    }

    /// The data directory of a broker.
    pub(crate) fn data_dir(&self, node: NodeId) -> &Path {
        self.brokers.launch(number_of(node)).data_dir()
    }

    /// Addresses for clients.
    pub(crate) fn seeds(&self) -> &[String] {
        self.brokers.seeds()
    }

    /// All node ids.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        (0..self.brokers.count()).map(node_of)
    }

    /// Creates a topic with three replicas of each partition. Returns the seconds until it
    /// was created, and until all replicas were in sync.
    pub(crate) fn create(&self, topic: &str, partitions: u32) -> Result<(f64, f64)> {
        let new = NewTopic::new(topic).replicas(BROKERS);
        let new = new.partitions(partitions);
        let began = Instant::now();
        self.runtime.block_on(self.admin.create_topic(new))?;
        let created = began.elapsed().as_secs_f64();
        self.until_whole(topic)?;
        Ok((created, began.elapsed().as_secs_f64()))
    }

    /// Deletes a topic. Returns the seconds until it was deleted, and until no broker had its files.
    pub(crate) fn delete(&self, topic: &str) -> Result<(f64, f64)> {
        let id = self.until_whole(topic)?.topic_id.to_string();
        let began = Instant::now();
        self.runtime.block_on(self.admin.delete_topic(topic))?;
        let deleted = began.elapsed().as_secs_f64();
        for node in self.nodes() {
            while fs::read_dir(self.data_dir(node))?
                .flatten()
                .any(|entry| entry.file_name().to_string_lossy().starts_with(&id))
            {
                ensure!(
                    began.elapsed() < WAIT_TIMEOUT,
                    "broker {node} keeps files of the deleted topic"
                );
                std::thread::sleep(REMOVAL_PAUSE);
            }
        }
        Ok((deleted, began.elapsed().as_secs_f64()))
    }

    /// Waits until all replicas are in sync.
    pub(crate) fn until_whole(&self, topic: &str) -> Result<TopicDescription> {
        let whole = self.observer.whole(topic, BROKERS.into());
        Ok(self.runtime.block_on(whole)?)
    }

    /// Waits until a topic is in a state.
    pub(crate) fn until(
        &self,
        topic: &str,
        what: &str,
        is_so: impl Fn(&TopicDescription) -> bool,
    ) -> Result<TopicDescription> {
        let reached = self.observer.topic(topic, what, is_so);
        Ok(self.runtime.block_on(reached)?)
    }

    /// Waits until the quorum would survive the loss of any zone.
    pub(crate) fn until_voters_are_spread(&self) -> Result<()> {
        let is_spread = |quorum: &QuorumDescription| {
            let voters = quorum.members.iter().filter(|member| member.voter);
            let zones: Vec<usize> = voters.map(|member| zone_of(member.node_id)).collect();
            let voters_in = |zone: usize| zones.iter().filter(|other| **other == zone).count();
            zones.iter().all(|zone| 2 * voters_in(*zone) < zones.len())
        };
        let spread = self
            .observer
            .quorum("no zone has half of the voters", is_spread);
        self.runtime.block_on(spread)?;
        Ok(())
    }

    /// The active controller.
    pub(crate) fn controller(&self) -> Result<NodeId> {
        Ok(self.runtime.block_on(self.observer.controller())?)
    }

    /// The active controller, or the first of the other brokers.
    pub(crate) fn node(&self, is_controller: bool) -> Result<NodeId> {
        let controller = self.controller()?;
        let is_wanted = |node: &NodeId| (*node == controller) == is_controller;
        self.nodes()
            .find(is_wanted)
            .context("there are brokers besides the controller")
    }

    /// The number of records that were written to a topic.
    pub(crate) fn records(&self, topic: &str) -> Result<u64> {
        self.runtime.block_on(records_in(&self.admin, topic))
    }

    /// The value of a counter among a broker's metrics.
    pub(crate) fn counter(&self, node: NodeId, name: &str) -> Result<u64> {
        let process = self.brokers.process(number_of(node));
        let admin = process.context("the broker is down")?.admin_address();
        self.runtime.block_on(read_counter(admin, name))
    }

    /// Starts one more broker, and waits until it is ready.
    pub(crate) fn add_broker(&mut self, args: &ClusterArgs) -> Result<()> {
        let seeds = self.brokers.seeds()[..usize::from(BROKERS)].to_vec();
        own_brokers::add(&mut self.brokers, &seeds, &args.settings, &self.scratch)
    }

    /// Kills a broker's process.
    pub(crate) fn kill(&mut self, node: NodeId) -> Result<()> {
        Ok(self.brokers.kill(number_of(node))?)
    }

    /// Suspends a broker's process.
    pub(crate) fn pause(&self, node: NodeId) -> Result<()> {
        let process = self.brokers.process(number_of(node));
        Ok(process.context("the broker is down")?.pause()?)
    }

    /// Keeps the calls of the other brokers from a broker, or lets them through again.
    pub(crate) fn set_deaf(&self, node: NodeId, is_deaf: bool) -> Result<()> {
        let gates = self.gates.as_ref().context("the brokers have no gates")?;
        gates.set_deaf(node, is_deaf);
        Ok(())
    }

    /// Stops a broker and waits for its end.
    pub(crate) fn stop_one(&mut self, node: NodeId) -> Result<()> {
        Ok(self.brokers.stop(number_of(node))?)
    }

    /// Restarts a broker and waits until it is ready.
    pub(crate) fn restart(&mut self, node: NodeId) -> Result<()> {
        Ok(self.brokers.restart(number_of(node))?)
    }

    /// Restarts all brokers, whose next reads then come from their disks. The kernel would keep the pages that a running broker maps.
    pub(crate) fn restart_without_page_cache(&mut self) -> Result<()> {
        self.brokers.stop_all()?;
        for data_dir in self.nodes().map(|node| self.data_dir(node)) {
            evict(data_dir).with_context(|| format!("evicting {}", data_dir.display()))?;
        }
        Ok(self.brokers.restart_all()?)
    }

    /// Stops all brokers.
    pub(crate) fn close(mut self) -> Result<()> {
        drop(self.observer);
        drop(self.admin);
        drop(self.client);
        Ok(self.brokers.stop_all()?)
    }
}

/// Drops the files in a directory from the page cache. They must be synced.
fn evict(directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            evict(&entry.path())?;
        } else if entry.file_type()?.is_file() {
            fadvise(File::open(entry.path())?, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}
