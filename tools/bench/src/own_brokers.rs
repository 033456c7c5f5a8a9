//! The broker processes that a benchmark starts for itself.

use anyhow::{Context, Result};
use highwater_rig::{BrokerProcess, Cleanup, Cluster, ClusterPlan};
use highwater_transport::free_loopback_addresses;

use crate::scratch::Scratch;

/// The process of a single broker.
pub(crate) fn process(broker: &Cluster) -> Result<&BrokerProcess> {
    broker.process(0).context("the broker runs")
}

/// Starts `count` brokers of this very binary, which form one cluster, and waits until all serve. Their
/// files lie in a new directory inside the scratch directory.
pub(crate) fn start(
    count: u16,
    settings: &[String],
    scratch: &Scratch,
    cleanup: &Cleanup,
) -> Result<Cluster> {
    let program = std::env::current_exe().context("finding this executable")?;
    let listen = free_loopback_addresses(count.into()).context("looking for free ports")?;
    let listen: Vec<String> = listen.iter().map(ToString::to_string).collect();
    let dir = scratch.new_directory()?;
    let plan = ClusterPlan {
        program: &program,
        dir: &dir,
        seeds: &listen,
        settings,
    };
    let launches = match scratch.tls() {
        Some(certificates) => crate::tls::close(certificates, plan.launches())?,
        None => plan.launches(),
    };
    Ok(Cluster::start(launches, cleanup)?)
}
