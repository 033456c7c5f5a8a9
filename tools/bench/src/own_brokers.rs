//! The broker processes that a benchmark starts for itself.

use std::path::Path;

use anyhow::{Context, Result};
use highwater_client::NodeId;
use highwater_rig::{BrokerProcess, Cleanup, Cluster, ClusterPlan, Launch, NO_KAFKA_PORT, node_of};
use highwater_transport::free_loopback_addresses;

use crate::gates::Gates;
use crate::scratch::Scratch;

/// The process of a single broker.
pub(crate) fn process(broker: &Cluster) -> Result<&BrokerProcess> {
    broker.process(0).context("the broker runs")
}

/// Starts `count` brokers of this very binary, which form one cluster, and waits until all serve. Their
/// files lie in new directories of the scratch.
pub(crate) fn start(
    count: u16,
    settings: &[String],
    scratch: &Scratch,
    cleanup: &Cleanup,
) -> Result<Cluster> {
    let launches = launches(None, count, settings, scratch)?;
    Ok(Cluster::start(launches, cleanup)?)
}

/// Like [`start`], with a Kafka listener for each broker, and with `program` if there is one. Returns the addresses of these
/// listeners, too.
pub(crate) fn start_kafka(
    program: Option<&Path>,
    count: u16,
    settings: &[String],
    scratch: &Scratch,
    cleanup: &Cleanup,
) -> Result<(Cluster, Vec<String>)> {
    let listeners = free_addresses(count)?;
    let launches = launches(program, count, settings, scratch)?.into_iter();
    let launches = launches
        .zip(&listeners)
        .map(|(launch, listener)| launch.settings([format!("kafka.listeners={listener}")]));
    let cluster = Cluster::start(launches.collect(), cleanup)?;
    Ok((cluster, listeners))
}

/// Like [`start`], with each broker in the rack that `rack_of` gives.
pub(crate) fn start_in_racks(
    count: u16,
    rack_of: fn(NodeId) -> usize,
    settings: &[String],
    scratch: &Scratch,
    cleanup: &Cleanup,
) -> Result<Cluster> {
    let launches = launches(None, count, settings, scratch)?.into_iter();
    let launches = launches.enumerate().map(|(number, launch)| {
        launch.settings([format!("rack=zone-{}", rack_of(node_of(number)))])
    });
    Ok(Cluster::start(launches.collect(), cleanup)?)
}

/// Like [`start`], with each broker advertising the address of a gate in front of it. It does not use TLS.
pub(crate) fn start_behind_gates(
    count: u16,
    settings: &[String],
    scratch: &Scratch,
    cleanup: &Cleanup,
) -> Result<(Cluster, Gates)> {
    let addresses = free_addresses(2 * count)?;
    let (advertised, listen) = addresses.split_at(count.into());
    let gates = Gates::open(advertised, listen)?;
    let program = std::env::current_exe().context("finding this executable")?;
    let launches = launches_at(&program, listen, advertised, settings, scratch)?;
    let launches = launches.into_iter().zip(advertised);
    let launches = launches
        .map(|(launch, advertised)| launch.settings([format!("advertised.listen={advertised}")]));
    Ok((Cluster::start(launches.collect(), cleanup)?, gates))
}

/// Adds a broker without TLS to a cluster, and waits until it serves.
pub(crate) fn add(
    cluster: &mut Cluster,
    seeds: &[String],
    settings: &[String],
    scratch: &Scratch,
) -> Result<()> {
    let number = cluster.count();
    let program = std::env::current_exe().context("finding this executable")?;
    let dir = scratch.new_directory(number)?;
    let plan = ClusterPlan {
        program: &program,
        dir: &dir,
        seeds,
        settings: &with_defaults(settings),
    };
    cluster.add(plan.launch(node_of(number).get(), &free_addresses(1)?[0]))?;
    Ok(())
}

/// Later settings override earlier ones.
fn with_defaults(settings: &[String]) -> Vec<String> {
    [&[NO_KAFKA_PORT.to_owned()][..], settings].concat()
}

fn free_addresses(count: u16) -> Result<Vec<String>> {
    let free = free_loopback_addresses(count.into()).context("looking for free ports")?;
    Ok(free.iter().map(ToString::to_string).collect())
}

fn launches(
    program: Option<&Path>,
    count: u16,
    settings: &[String],
    scratch: &Scratch,
) -> Result<Vec<Launch>> {
    let program = match program {
        Some(program) => program.to_owned(),
        None => std::env::current_exe().context("finding this executable")?,
    };
    let listen = free_addresses(count)?;
    let launches = launches_at(&program, &listen, &listen, settings, scratch)?;
    Ok(match scratch.tls() {
        Some(certificates) => crate::tls::close(certificates, launches)?,
        None => launches,
    })
}

/// One broker for each address of `listen`, each on its disk.
fn launches_at(
    program: &Path,
    listen: &[String],
    seeds: &[String],
    settings: &[String],
    scratch: &Scratch,
) -> Result<Vec<Launch>> {
    let launch = |(number, listen): (usize, &String)| {
        let plan = ClusterPlan {
            program,
            dir: &scratch.new_directory(number)?,
            seeds,
            settings: &with_defaults(settings),
        };
        Ok(plan.launch(node_of(number).get(), listen))
    };
    listen.iter().enumerate().map(launch).collect()
}
