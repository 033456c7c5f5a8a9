//! The steps that change the brokers, and those of connections.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use highwater_client::{BalanceStatus, Election, NodeId};
use highwater_protocol::limits::FRAME_BYTES_MAX_DEFAULT;
use highwater_protocol::messages::MetadataRequest;
use highwater_rig::number_of;
use highwater_transport::Dialer;

use super::site::Site;
use crate::clients::CLIENT_NAME;

/// The time limit of connecting, and of one request.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn idle(site: &mut Site) -> Result<()> {
    std::thread::sleep(site.idle);
    Ok(())
}

/// A rolling restart. Afterwards each broker leads its share again, so that a failover has something to hand over.
pub(super) fn restart(site: &mut Site) -> Result<()> {
    let nodes: Vec<NodeId> = site.cluster.nodes().collect();
    for node in nodes {
        site.cluster.stop_one(node)?;
        site.cluster.restart(node)?;
        site.until_whole()?;
    }
    site.until("the preferred leaders are elected", async || {
        site.admin.elect_leaders(Election::Preferred, None).await?;
        Ok(true)
    })
}

/// Kills the broker that has the most to hand over, and waits until whatever has further replicas goes on without it.
pub(super) fn fail_over(site: &mut Site) -> Result<()> {
    let victim = victim(site)?;
    site.cluster.kill(victim)?;
    site.until("other brokers lead", async || {
        let topics = site.admin.list_all_topics().await?;
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.all(|one| {
            one.replicas.len() == 1 || (one.leader.is_some() && !one.isr.contains(&victim))
        }))
    })
}

fn victim(site: &Site) -> Result<NodeId> {
    if let Some(connection) = site.connections.first() {
        return Ok(connection.node_id());
    }
    let Some(holder) = site.holder else {
        return site.cluster.controller();
    };
    let topic = site.cluster.until_whole(holder)?;
    let leader = topic.partitions.first().and_then(|first| first.leader);
    leader.with_context(|| format!("{holder} has no leader"))
}

/// Starts the killed broker again.
pub(super) fn rejoin(site: &mut Site) -> Result<()> {
    let nodes: Vec<NodeId> = site.cluster.nodes().collect();
    for node in nodes {
        if site.cluster.process(node).is_none() {
            site.cluster.restart(node)?;
        }
    }
    site.until_whole()
}

/// Adds a broker, and waits until it has its share.
pub(super) fn add(site: &mut Site) -> Result<()> {
    site.cluster.add_broker(&site.options)?;
    let is_empty = |status: &BalanceStatus| status.moves.is_empty() && status.waiting == 0;
    site.until("the new broker has its share", async || {
        if !is_empty(&site.admin.balance_status().await?) {
            return Ok(false);
        }
        if is_empty(&site.admin.plan_balance().await?) {
            return Ok(true);
        }
        site.admin.run_balance().await?;
        Ok(false)
    })?;
    site.until_whole()
}

/// Asks for the list of brokers on every connection. A connection that is missing or lost is opened to the first broker that runs.
pub(super) fn ask_on_each_connection(site: &mut Site) -> Result<()> {
    let cluster = &site.cluster;
    let running = cluster
        .nodes()
        .find(|node| cluster.process(*node).is_some());
    let running = number_of(running.context("no broker runs")?);
    let address: Arc<str> = Arc::from(site.cluster.seeds()[running].as_str());
    let dialer = Dialer {
        name: Arc::from(CLIENT_NAME),
        node_id: None,
        credentials: None,
        cluster_id: None,
        connect_timeout: TIMEOUT,
        frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
        silence_max: TIMEOUT,
        on_silence: None,
        spins: false,
        tls: None,
    };
    let request = MetadataRequest {
        topics: Some(Vec::new()),
    };
    // The lost ones free their descriptors first.
    site.connections.retain(|connection| connection.is_live());
    let connections = site.each(site.size, async |number| {
        if let Some(open) = site.connections.get(number as usize)
            && open.call(&request, TIMEOUT).await.is_ok()
        {
            return Ok(Arc::clone(open));
        }
        let new = dialer.open(&address).await?;
        new.call(&request, TIMEOUT).await?;
        Ok(Arc::new(new))
    })?;
    site.connections = connections;
    Ok(())
}

pub(super) fn close_connections(site: &mut Site) -> Result<()> {
    site.connections.clear();
    site.until_whole()
}
