//! `bench failover`: for how long a partition accepts no records, and a consumer group no commits, when their leader dies,
//! vanishes, stops or is only half alive.
//!
//! A producer with the settings that applications use (idempotent, acks=all) sends one record after the other to one
//! partition. Beside it, offsets of a group are committed, whose coordinator is the same broker. The results are the
//! longest times between two acknowledgements around the fault. They include the detection of the fault, the election, and
//! the client's search for the new leader. Commits also wait until the new coordinator has loaded its log. For a leader
//! that is started again at once they count from that start: the time until then depends on the supervisor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use highwater_client::{
    Election, NodeId, Offset, PartitionId, PartitionName, ProducerRecord, TopicDescription,
};
use highwater_protocol::messages::CoordinatorKind;
use highwater_rig::Cleanup;
use serde::Serialize;

use crate::cluster::{Cluster, ClusterArgs, Layout, zone_of};
use crate::hung_disk::HungDisk;
use crate::median::median;
use crate::probe::{Failed, Probe};

const TOPIC: &str = "highwater-bench";
const PARTITION: PartitionId = PartitionId::new(0);
const GROUP: &str = "highwater-bench";
const OFFSETS_TOPIC: &str = CoordinatorKind::Group.topic();
/// Time without faults before a fault and after a recovery.
const UNDISTURBED: Duration = Duration::from_secs(1);
/// A broker that is half alive may go on acknowledging until its lease ends, so such a fault lasts at least this long.
const HALF_ALIVE_MIN: Duration = Duration::from_secs(10);

/// Options of `bench failover`.
#[derive(Debug, Clone, Args)]
pub(crate) struct FailoverArgs {
    /// Number of repetitions of each fault
    #[arg(long, default_value_t = 5, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) repeat: u32,
    /// Number of partitions of the topic; records go to the first
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) partitions: u32,
    /// Cause only these faults; can be repeated, or separated by commas [default: all]
    #[arg(
        long = "fault",
        value_enum,
        value_delimiter = ',',
        value_name = "FAULT"
    )]
    pub(crate) faults: Vec<Fault>,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
}

/// The fault of the leader. The rows have this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fault {
    /// SIGKILL
    Kill,
    /// SIGKILL, and the broker is started again at once, as by a supervisor
    Restart,
    /// SIGTERM: the broker moves its leaderships before it ends
    Stop,
    /// SIGSTOP: its connections stay open without responses, as when its machine fails
    Vanish,
    /// None of its syncs returns; needs strace
    HungDisk,
    /// The other brokers cannot call it, while it can call them
    Deaf,
    /// SIGSTOP for both brokers of its zone, in a cluster of three zones
    LostZone,
}

impl Fault {
    fn layout(self) -> Layout {
        match self {
            Self::Kill | Self::Restart | Self::Stop | Self::Vanish | Self::HungDisk => {
                Layout::Plain
            }
            Self::Deaf => Layout::Gated,
            Self::LostZone => Layout::Zones,
        }
    }
}

/// A fault that cannot be caused on this machine.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Skipped {
    pub(crate) fault: Fault,
    pub(crate) reason: String,
}

/// The repetitions of one kind of fault.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct FaultReport {
    pub(crate) fault: Fault,
    /// Whether the leader was also the active controller, or in the zone of that.
    pub(crate) is_controller: bool,
    pub(crate) unavailable_ms_p50: f64,
    pub(crate) unavailable_ms_max: f64,
    pub(crate) unavailable_ms: Vec<f64>,
    /// How long the group accepted no commits.
    pub(crate) commits_unavailable_ms_p50: f64,
    pub(crate) commits_unavailable_ms_max: f64,
    pub(crate) commits_unavailable_ms: Vec<f64>,
    /// Records and commits that failed for the caller.
    pub(crate) errors: u64,
}

/// One JSON object of `bench failover`.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct FailoverReport {
    pub(crate) partitions: u32,
    pub(crate) settings: Vec<String>,
    pub(crate) faults: Vec<FaultReport>,
    pub(crate) skipped: Vec<Skipped>,
    /// Acknowledged records. All of them are in the topic at the end.
    pub(crate) acknowledged: u64,
}

/// Causes every kind of fault and measures its effect.
pub(crate) fn measure_failover(args: &FailoverArgs, cleanup: &Cleanup) -> Result<FailoverReport> {
    // With one coordinator, its leader can be chosen.
    let settings = args.cluster.with(&["groups.partitions=1"]);
    let mut report = FailoverReport {
        partitions: args.partitions,
        settings: args.cluster.settings.clone(),
        faults: Vec::new(),
        skipped: Vec::new(),
        acknowledged: 0,
    };
    let mut chosen = Fault::value_variants().to_vec();
    chosen.retain(|fault| args.faults.is_empty() || args.faults.contains(fault));
    for faults in chosen.chunk_by(|one, next| one.layout() == next.layout()) {
        let mut cluster = Cluster::start_as(faults[0].layout(), &settings, cleanup)?;
        cluster.create(TOPIC, args.partitions)?;
        let probes = Probes::start(&cluster);
        for &fault in faults {
            if let Err(error) = check_possible(&cluster, fault) {
                let reason = format!("{error:#}");
                report.skipped.push(Skipped { fault, reason });
                continue;
            }
            for is_controller in [false, true] {
                let row = probes.row(&mut cluster, fault, is_controller, args.repeat)?;
                report.faults.push(row);
            }
        }
        report.acknowledged += probes.stop(&cluster)?;
        cluster.close()?;
    }
    Ok(report)
}

/// Fails if this machine lacks something that the fault needs.
fn check_possible(cluster: &Cluster, fault: Fault) -> Result<()> {
    if fault == Fault::HungDisk {
        drop(hang_disk(cluster, NodeId::new(1))?);
    }
    Ok(())
}

fn hang_disk(cluster: &Cluster, node: NodeId) -> Result<HungDisk> {
    HungDisk::of(cluster.process(node).context("the broker is down")?)
}

struct Probes {
    records: Probe,
    commits: Probe,
}

impl Probes {
    fn start(cluster: &Cluster) -> Self {
        let producer = Arc::new(cluster.producer());
        let records = Probe::start(&cluster.runtime, move || {
            let producer = Arc::clone(&producer);
            async move {
                let record = ProducerRecord::new(TOPIC, "x").partition(PARTITION);
                let sent = producer.send(record).await;
                sent.map(drop).map_err(|error| Failed {
                    in_doubt: error.may_have_committed(),
                })
            }
        });
        let admin = cluster.admin.clone();
        let commits = Probe::start(&cluster.runtime, move || {
            let admin = admin.clone();
            async move {
                let start = (PartitionName::new(TOPIC, PARTITION), Offset::ZERO);
                let offsets = BTreeMap::from([start]);
                let committed = admin.set_group_offsets(GROUP, &offsets).await;
                committed.map_err(|_| Failed { in_doubt: true })
            }
        });
        Self { records, commits }
    }

    fn errors(&self) -> u64 {
        self.records.counts().failed + self.commits.counts().failed
    }

    fn row(
        &self,
        cluster: &mut Cluster,
        fault: Fault,
        is_controller: bool,
        repeat: u32,
    ) -> Result<FaultReport> {
        let (mut records, mut commits) = (Vec::new(), Vec::new());
        let errors_before = self.errors();
        for _ in 0..repeat {
            let [no_records, no_commits] = self.outage(cluster, fault, is_controller)?;
            records.push(no_records.as_secs_f64() * 1e3);
            commits.push(no_commits.as_secs_f64() * 1e3);
        }
        let p50 = |gaps: &[f64]| median(gaps.iter().copied()).context("no fault was caused");
        let max = |gaps: &[f64]| gaps.iter().copied().fold(0.0, f64::max);
        Ok(FaultReport {
            fault,
            is_controller,
            unavailable_ms_p50: p50(&records)?,
            unavailable_ms_max: max(&records),
            unavailable_ms: records,
            commits_unavailable_ms_p50: p50(&commits)?,
            commits_unavailable_ms_max: max(&commits),
            commits_unavailable_ms: commits,
            errors: self.errors() - errors_before,
        })
    }

    /// Causes one fault and repairs it. Returns the longest time between two acknowledged records, and between two commits.
    fn outage(
        &self,
        cluster: &mut Cluster,
        fault: Fault,
        is_controller: bool,
    ) -> Result<[Duration; 2]> {
        self.wait_for_more()?;
        cluster.until_whole(TOPIC)?;
        cluster.until_whole(OFFSETS_TOPIC)?;
        if fault == Fault::LostZone {
            cluster.until_voters_are_spread()?;
        }
        let (victim, zone) = lead_from(cluster, is_controller)?;
        thread::sleep(UNDISTURBED);
        self.wait_for_more()?;
        let both = [&self.records, &self.commits];
        let _before = both.map(Probe::take_gap);
        let mut since = Instant::now();
        let mut hung_disk = None;
        match fault {
            Fault::Kill => cluster.kill(victim)?,
            Fault::Vanish => cluster.pause(victim)?,
            Fault::Restart => {
                cluster.kill(victim)?;
                since = Instant::now();
                cluster.restart(victim)?;
            }
            Fault::Stop => cluster.stop_one(victim)?,
            Fault::HungDisk => hung_disk = Some(hang_disk(cluster, victim)?),
            Fault::Deaf => cluster.set_deaf(victim, true)?,
            Fault::LostZone => zone.iter().try_for_each(|node| cluster.pause(*node))?,
        }
        if matches!(fault, Fault::HungDisk | Fault::Deaf) {
            thread::sleep(HALF_ALIVE_MIN);
        }
        self.wait_for_more()?;
        thread::sleep(UNDISTURBED);
        let gaps = both.map(Probe::take_gap);
        if fault == Fault::Restart {
            return Ok(gaps.map(|gap| gap.after(since)));
        }
        // A restart also ends the time for which the others distrust a broker that was half alive.
        drop(hung_disk);
        zone.iter().try_for_each(|node| cluster.kill(*node))?;
        if fault == Fault::Deaf {
            cluster.set_deaf(victim, false)?;
        }
        zone.iter().try_for_each(|node| cluster.restart(*node))?;
        Ok(gaps.map(|gap| gap.length))
    }

    fn wait_for_more(&self) -> Result<()> {
        self.records.wait_for_more("record")?;
        self.commits.wait_for_more("commit")
    }

    /// Stops sending and counts the records in the topic. Returns the number of acknowledged records.
    fn stop(self, cluster: &Cluster) -> Result<u64> {
        self.commits.stop(&cluster.runtime)?;
        let records = self.records.stop(&cluster.runtime)?;
        let found = cluster.records(TOPIC)?;
        let (least, most) = (records.done, records.done + records.in_doubt);
        ensure!(
            (least..=most).contains(&found),
            "{least} records were acknowledged and {} are in doubt, but the topic has {found}",
            records.in_doubt
        );
        Ok(records.done)
    }
}

/// Moves the leadership of the partition and of the coordinator into the zone of the active controller, or into another one.
/// Returns the first broker of that zone, and all of them. In a cluster of three, a zone is one broker.
fn lead_from(cluster: &Cluster, is_controller: bool) -> Result<(NodeId, Vec<NodeId>)> {
    let controller = cluster.controller()?;
    let is_wanted = |node: &NodeId| (zone_of(*node) == zone_of(controller)) == is_controller;
    let first = cluster.nodes().find(is_wanted);
    let first = first.context("there are brokers besides the controller")?;
    let in_zone = |node: &NodeId| zone_of(*node) == zone_of(first);
    for topic in [TOPIC, OFFSETS_TOPIC] {
        let leads = |topic: &TopicDescription| topic.partitions[0].leader;
        let now = cluster.until(topic, "the partition has a leader", |topic| {
            leads(topic).is_some()
        })?;
        let wanted = now.partitions[0].replicas.iter().copied().find(in_zone);
        let wanted = wanted
            .with_context(|| format!("{topic} has no replica in the zone of broker {first}"))?;
        if leads(&now) == Some(wanted) {
            continue;
        }
        let partition = [PartitionName::new(topic, PARTITION)];
        // A replica that is out of sync, or held after the last fault, is refused.
        cluster.until(topic, "the wanted broker is in sync", |topic| {
            topic.partitions[0].isr.contains(&wanted)
        })?;
        let admin = &cluster.admin;
        let election = admin.elect_leaders(Election::Node(wanted), Some(&partition));
        cluster.runtime.block_on(election)?;
        cluster.until(topic, "the wanted broker leads", |topic| {
            leads(topic) == Some(wanted)
        })?;
    }
    Ok((first, cluster.nodes().filter(in_zone).collect()))
}
