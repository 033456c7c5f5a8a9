//! The steps of one large group, and of many small ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use highwater_client::{Client, Commit, Offset, PartitionName, Start};
use tokio::sync::oneshot;

use super::dimensions::FIRST_TOPIC;
use super::records;
use super::site::Site;
use crate::clients::connect;
use crate::rebalances::{MEMBERS_OF_CLIENT, Shares};

const GROUP: &str = "scale";
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(120);

/// All members join at once, and stay for the following steps.
pub(super) fn join(site: &mut Site) -> Result<()> {
    let members = site.shape.clients;
    let clients = site.each(members.div_ceil(MEMBERS_OF_CLIENT), async |_| {
        connect(site.cluster.seeds()).await
    })?;
    for number in 0..members {
        let client = clients[(number / MEMBERS_OF_CLIENT) as usize].clone();
        let (topics, shares) = (site.shape.topic_names(), Arc::clone(&site.shares));
        let (end, ended) = oneshot::channel();
        let lasting = site.spawn(end, member(client, topics, number, shares, ended));
        site.lasting.push(lasting);
    }
    until_even(site, members)
}

async fn member(
    client: Client,
    topics: Vec<String>,
    number: u32,
    shares: Arc<Shares>,
    mut ended: oneshot::Receiver<()>,
) -> Result<()> {
    let consumer = client.consumer(GROUP).topics(topics);
    let consumer = consumer.start(Start::Beginning);
    // The time limit of the step decides how long an outage may last.
    let consumer = consumer.retry_timeout(Duration::MAX);
    let consumer = consumer.commit(Commit::Every(COMMIT_INTERVAL));
    let consumer = consumer.on_rebalance(move |change| {
        shares.on_rebalance(number, &change);
        std::future::ready(())
    });
    let mut consumer = consumer.build().await?;
    loop {
        tokio::select! {
            batch = consumer.next_batch() => {
                consumer.mark(&batch?.context("the consumer was closed")?);
            }
            _ = &mut ended => return Ok(consumer.close(CLOSE_TIMEOUT).await?),
        }
    }
}

fn until_even(site: &Site, members: u32) -> Result<()> {
    let partitions = site.shape.partition_count();
    site.until("every member has its share", async || {
        Ok(site.shares.is_even(members, partitions))
    })
}

/// Writes to every partition, and waits until the members have read and committed that.
pub(super) fn commit(site: &mut Site) -> Result<()> {
    records::write(site)?;
    list_offsets(site)
}

/// Waits until the group has an offset for each partition, and has committed all records.
pub(super) fn list_offsets(site: &mut Site) -> Result<()> {
    site.until("the group has all offsets", async || {
        let offsets = site.admin.group_offsets(GROUP).await?;
        let committed: u64 = offsets.values().map(|one| one.offset.get()).sum();
        Ok(offsets.len() == site.shape.partition_count() as usize && committed == site.records)
    })
}

/// One member leaves, and the others take its partitions.
pub(super) fn rebalance(site: &mut Site) -> Result<()> {
    let staying = site.shape.clients - 1;
    site.end_all_but(staying as usize)?;
    until_even(site, staying)
}

pub(super) fn leave(site: &mut Site) -> Result<()> {
    site.end_all_but(0)
}

fn beginnings(site: &Site) -> BTreeMap<PartitionName, Offset> {
    let partitions = site.shape.partition_names().into_iter();
    partitions.map(|at| (at, Offset::ZERO)).collect()
}

/// Commits the beginning of every partition.
pub(super) fn set_offsets(site: &mut Site) -> Result<()> {
    let offsets = beginnings(site);
    site.run(async { Ok(site.admin.set_group_offsets(GROUP, &offsets).await?) })
}

pub(super) fn delete(site: &mut Site) -> Result<()> {
    site.run(async { Ok(site.admin.delete_group(GROUP).await?) })
}

fn group_name(number: u32) -> String {
    format!("{GROUP}-{number}")
}

/// Each group has a member for a moment, because commits without one may create only half of the groups.
pub(super) fn create_many(site: &mut Site) -> Result<()> {
    site.each(site.size, async |number| {
        let consumer = site.client.consumer(group_name(number));
        let consumer = consumer.topics([FIRST_TOPIC]).start(Start::Beginning);
        let mut consumer = consumer.build().await?;
        let batch = consumer.next_batch().await?;
        let batch = batch.context("the consumer was closed")?;
        consumer.commit(&batch).await?;
        Ok(consumer.close(CLOSE_TIMEOUT).await?)
    })?;
    Ok(())
}

pub(super) fn list_many(site: &mut Site) -> Result<()> {
    site.until("all groups are listed", async || {
        Ok(site.admin.list_groups(&[]).await?.groups.len() == site.size as usize)
    })
}

pub(super) fn reset_many(site: &mut Site) -> Result<()> {
    let offsets = beginnings(site);
    site.each(site.size, async |number| {
        let name = group_name(number);
        Ok(site.admin.set_group_offsets(&name, &offsets).await?)
    })?;
    Ok(())
}

pub(super) fn delete_many(site: &mut Site) -> Result<()> {
    site.each(site.size, async |number| {
        Ok(site.admin.delete_group(&group_name(number)).await?)
    })?;
    Ok(())
}
