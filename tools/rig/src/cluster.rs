//! Several broker processes that form one cluster.

use std::path::Path;
use std::thread;

use highwater_client::NodeId;

use crate::broker_process::{BrokerError, BrokerProcess, Launch};
use crate::cleanup::Cleanup;

/// The setting that keeps a temporary broker off Kafka's default port, where it would take the records of the user's applications.
pub const NO_KAFKA_PORT: &str = "kafka.listeners=off";

/// How the brokers of a cluster are started.
#[derive(Debug, Clone, Copy)]
pub struct ClusterPlan<'a> {
    /// The `highwater` binary.
    pub program: &'a Path,
    /// Directory for the data and the log of each broker: `data-ID` and `broker-ID.log`.
    pub dir: &'a Path,
    /// Addresses of the first brokers, the seeds of all.
    pub seeds: &'a [String],
    /// Settings of all brokers, each `KEY=VALUE`.
    pub settings: &'a [String],
}

impl ClusterPlan<'_> {
    /// One broker for each seed, with node ids from 1.
    #[must_use]
    pub fn launches(&self) -> Vec<Launch> {
        let seeds = self.seeds.iter().zip(1..);
        seeds.map(|(listen, id)| self.launch(id, listen)).collect()
    }

    /// A broker of this cluster on any address.
    #[must_use]
    pub fn launch(&self, id: u32, listen: &str) -> Launch {
        let node = format!("node.id={id}");
        let seeds = format!("cluster.seeds={}", self.seeds.join(","));
        Launch::new(self.program, listen, &self.dir.join(format!("data-{id}")))
            .settings([&node, &seeds])
            .settings(self.settings)
            .log_to(&self.dir.join(format!("broker-{id}.log")))
    }
}

/// Broker processes, numbered from 0; the node id of a broker is its number plus 1. Killed when dropped.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    addresses: Vec<String>,
    cleanup: Cleanup,
}

#[derive(Debug)]
struct Node {
    launch: Launch,
    /// `None` while the broker is down.
    process: Option<BrokerProcess>,
}

impl Cluster {
    /// Starts the brokers and waits until all serve.
    ///
    /// # Errors
    /// The first [`BrokerError`]; the other brokers are killed.
    pub fn start(launches: Vec<Launch>, cleanup: &Cleanup) -> Result<Self, BrokerError> {
        let mut cluster = Self {
            addresses: launches.iter().map(|one| one.listen().to_owned()).collect(),
            nodes: launches.into_iter().map(Node::new).collect(),
            cleanup: cleanup.clone(),
        };
        cluster.restart_all()?;
        Ok(cluster)
    }

    /// Number of brokers, those that are down included.
    #[must_use]
    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Where clients connect: the address of each broker.
    #[must_use]
    pub fn seeds(&self) -> &[String] {
        &self.addresses
    }

    /// How a broker is started.
    ///
    /// # Panics
    /// When there is no broker with this number; the same holds for the other methods.
    #[must_use]
    pub fn launch(&self, at: usize) -> &Launch {
        &self.nodes[at].launch
    }

    /// The process of a broker; `None` while it is down.
    #[must_use]
    pub fn process(&self, at: usize) -> Option<&BrokerProcess> {
        self.nodes[at].process.as_ref()
    }

    /// The brokers that run.
    pub fn processes(&self) -> impl Iterator<Item = &BrokerProcess> {
        self.nodes.iter().filter_map(|node| node.process.as_ref())
    }

    /// Sends a broker SIGKILL and waits until it is gone. Does nothing while it is down.
    ///
    /// # Errors
    /// See [`BrokerProcess::kill`].
    pub fn kill(&mut self, at: usize) -> Result<(), BrokerError> {
        let process = self.nodes[at].process.take();
        process.map_or(Ok(()), BrokerProcess::kill)
    }

    /// Sends SIGTERM to a broker and waits until it has shut down cleanly. Does nothing while it is down.
    ///
    /// # Errors
    /// See [`BrokerProcess::stop`].
    pub fn stop(&mut self, at: usize) -> Result<(), BrokerError> {
        let process = self.nodes[at].process.take();
        process.map_or(Ok(()), BrokerProcess::stop)
    }

    /// Shuts down all brokers cleanly, the last one first.
    ///
    /// # Errors
    /// See [`BrokerProcess::stop`].
    pub fn stop_all(&mut self) -> Result<(), BrokerError> {
        (0..self.nodes.len()).rev().try_for_each(|at| self.stop(at))
    }

    /// Starts a broker that is down, with its old data and address, and waits until it is ready.
    ///
    /// # Errors
    /// See [`BrokerProcess::start`].
    pub fn restart(&mut self, at: usize) -> Result<(), BrokerError> {
        self.nodes[at].start(&self.cleanup)
    }

    /// Starts all brokers that are down, at the same time, because none is ready before there is a quorum.
    ///
    /// # Errors
    /// The first [`BrokerError`].
    pub fn restart_all(&mut self) -> Result<(), BrokerError> {
        let cleanup = &self.cleanup;
        thread::scope(|scope| {
            let nodes = self.nodes.iter_mut();
            let starting = nodes.map(|node| scope.spawn(|| node.start(cleanup)));
            let starting: Vec<_> = starting.collect();
            let started = starting.into_iter().map(|thread| match thread.join() {
                Ok(started) => started,
                Err(panic) => std::panic::resume_unwind(panic),
            });
            started.fold(Ok(()), Result::and)
        })
    }

    /// Starts one more broker and returns its number.
    ///
    /// # Errors
    /// See [`BrokerProcess::start`].
    pub fn add(&mut self, launch: Launch) -> Result<usize, BrokerError> {
        let mut node = Node::new(launch);
        node.start(&self.cleanup)?;
        self.addresses.push(node.launch.listen().to_owned());
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }
}

impl Node {
    fn new(launch: Launch) -> Self {
        let process = None;
        Self { launch, process }
    }

    fn start(&mut self, cleanup: &Cleanup) -> Result<(), BrokerError> {
        if self.process.is_none() {
            self.process = Some(BrokerProcess::start(&self.launch, cleanup)?);
        }
        Ok(())
    }
}

/// The number of a broker in its cluster.
#[must_use]
pub fn number_of(node: NodeId) -> usize {
    (node.get() as usize).saturating_sub(1)
}

/// The node id of the broker with a number.
#[must_use]
pub fn node_of(number: usize) -> NodeId {
    NodeId::new(u32::try_from(number).map_or(u32::MAX, |number| number.saturating_add(1)))
}
