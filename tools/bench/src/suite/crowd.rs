//! The steps of a workload with many clients: first against the bare server, and then against the brokers.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::client::leaders;
use super::connection::Connection;
use super::crowd_clients::{Clients, FIRST_OFFSET, VALUE_BYTES};
use super::report::{Measured, Row};
use super::run::Run;
use super::workloads::{Activity, Crowd, LONE, Shape};
use crate::clients::background_runtime;
use crate::latency::Percentiles;
use crate::peer::{Peer, Role};
use crate::scratch::Scratch;

/// The loopback addresses that clients of the benchmark's own servers come from, as those of a real fleet have many.
const SOURCES: usize = 16;
/// The interval at which the end of a run looks whether the readers have all records.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// What a crowd needs besides the brokers. It must be dropped outside of a runtime.
pub(super) struct Stage {
    bare: Peer,
    bare_address: String,
    /// The readers have their own thread, so that an acknowledgement does not wait behind them in the client.
    readers: Runtime,
    has_own_brokers: bool,
}

/// The brokers, or the bare server.
#[derive(Clone)]
struct Servers {
    /// The address for each partition or group.
    addresses: Vec<String>,
    processes: Vec<u32>,
    are_own: bool,
}

impl Servers {
    /// Opens numbered connections one at a time, which overflows no backlog and no limit of handshakes.
    async fn connect(self, count: usize) -> Result<Vec<(usize, Connection)>> {
        let mut connections = Vec::new();
        for number in 0..count {
            let address = &self.addresses[number % self.addresses.len()];
            let source = Ipv4Addr::new(127, 0, 0, 2 + (number % SOURCES) as u8);
            let opened = match self.are_own {
                true => Connection::open_from(source, address).await,
                false => Connection::open(address).await,
            };
            let connection = opened.with_context(|| {
                format!(
                    "only {number} of {count} clients could connect; lower --clients, or raise the broker's limits of connections in all and for each address"
                )
            })?;
            connections.push((number, connection));
        }
        Ok(connections)
    }
}

impl Stage {
    pub(super) fn start(scratch: &Scratch, has_own_brokers: bool) -> Result<Stage> {
        let mut bare = Peer::start(scratch, Role::Bare, 0, None)?;
        let mut port = [0; 2];
        let announced = bare.stream().read_exact(&mut port);
        announced.context("starting the bare server")?;
        Ok(Stage {
            bare,
            bare_address: format!("{}:{}", Ipv4Addr::LOCALHOST, u16::from_be_bytes(port)),
            readers: background_runtime()?,
            has_own_brokers,
        })
    }

    pub(super) async fn measure(&self, run: &Run, crowd: Crowd) -> Result<Row> {
        let brokers = Servers {
            addresses: prepare(run, crowd).await?,
            processes: run.processes.clone(),
            are_own: self.has_own_brokers,
        };
        let bare = Servers {
            addresses: vec![self.bare_address.clone()],
            processes: vec![self.bare.pid()],
            are_own: true,
        };
        let clients = Arc::new(Clients::new(crowd, &run.topics[0]));
        let limit = self.load(run, crowd, &clients, &bare).await;
        let (limit, limit_alone) = limit.context("measuring the bare server")?;

        let clients = Arc::new(Clients::new(crowd, &run.topics[0]));
        let (measured, alone) = self.load(run, crowd, &clients, &brokers).await?;
        verify(run, &clients, &brokers).await?;

        let mut limit = Row::new(&run.workload, &limit, VALUE_BYTES, None);
        limit.without_readers(limit_alone);
        let mut row = Row::new(&run.workload, &measured, VALUE_BYTES, None);
        row.without_readers(alone);
        row.beside_bare(&limit, crowd.connections());
        Ok(row)
    }

    /// Runs the clients. For a fan-out, it also returns the producer's latency before the readers came.
    async fn load(
        &self,
        run: &Run,
        crowd: Crowd,
        clients: &Arc<Clients>,
        servers: &Servers,
    ) -> Result<(Measured, Option<Percentiles>)> {
        let mut senders = servers.clone().connect(crowd.senders).await?;
        let mut alone = None;
        if crowd.activity == Activity::FanOut {
            let work = clients.send(&mut senders, run.duration, run.size).await?;
            alone = Some(work.latencies.percentiles());
        }
        // A socket belongs to the runtime that has opened it.
        let connecting = servers.clone().connect(crowd.readers * crowd.partitions);
        let mut readers = JoinSet::new();
        for (number, connection) in self.readers.spawn(connecting).await?? {
            let partition = number % crowd.partitions;
            let tail = clients.end(partition);
            let reading = Arc::clone(clients).read(connection, partition, tail, None);
            readers.spawn_on(reading, self.readers.handle());
        }
        let working = async {
            let mut work = clients.send(&mut senders, run.duration, run.size).await?;
            while clients.records_read.load(Relaxed) < work.records * crowd.readers as u64 {
                if let Some(ended) = readers.try_join_next() {
                    ended?.context("reading")?;
                }
                sleep(LOOK_EVERY).await;
            }
            work.requests += clients.fetches.load(Relaxed);
            anyhow::Ok(work)
        };
        let measured = run.metered_on(&servers.processes, working).await?;
        readers.shutdown().await;
        Ok((measured, alone))
    }
}

/// Creates the topic and the groups. Returns the coordinator of each group, or else the leader of each partition.
async fn prepare(run: &Run, crowd: Crowd) -> Result<Vec<String>> {
    let shape = Shape {
        partitions: crowd.partitions,
        ..LONE
    };
    run.open(shape, None).await?;
    if let Some(groups) = run.groups() {
        return groups.create().await;
    }
    let find = || async { leaders(&run.client.metadata(&run.topics).await?, crowd.partitions) };
    let mut addresses = vec![String::new(); crowd.partitions];
    for (address, led) in run.client.retry(find).await? {
        for partition in led {
            addresses[partition].clone_from(&address);
        }
    }
    Ok(addresses)
}

/// Checks that the brokers have what they have acknowledged.
async fn verify(run: &Run, clients: &Arc<Clients>, brokers: &Servers) -> Result<()> {
    if let Some(groups) = run.groups() {
        return groups.verify(&clients.committed()).await;
    }
    for (partition, address) in brokers.addresses.iter().enumerate() {
        let connection = run.client.retry(|| Connection::open(address)).await?;
        let end = Some(clients.end(partition));
        let reading = Arc::clone(clients).read(connection, partition, FIRST_OFFSET, end);
        reading
            .await
            .with_context(|| format!("reading partition {partition}"))?;
    }
    Ok(())
}
