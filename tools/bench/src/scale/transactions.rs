//! The steps of transactions.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use highwater_client::{Client, PartitionId, ProducerRecord};
use highwater_config::BrokerConfig;
use tokio::sync::oneshot;

use super::dimensions::FIRST_TOPIC;
use super::records::records_of;
use super::site::Site;

fn id_of(number: u32) -> String {
    format!("scale-{number}")
}

/// Opens transactions that each write to all partitions, and that stay open for the following steps.
pub(super) fn open(site: &mut Site) -> Result<()> {
    let shape = site.shape;
    let timeout = BrokerConfig::default().coordinators.transaction_timeout_max;
    let lasting = site.each(shape.clients, async |number| {
        let (is_open, opened) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let open = Open {
            client: site.client.clone(),
            id: id_of(number),
            timeout,
            records: records_of(shape),
        };
        let lasting = site.spawn(end, open.keep(is_open, ended));
        if opened.await.is_err() {
            // The task reports the cause as it ends.
            lasting.end().await?;
            bail!("a transaction was not opened");
        }
        Ok(lasting)
    })?;
    site.lasting = lasting;
    site.records += u64::from(shape.clients) * u64::from(shape.partition_count());
    Ok(())
}

/// A transaction that is to be opened.
struct Open {
    client: Client,
    id: String,
    timeout: Duration,
    records: Vec<ProducerRecord>,
}

impl Open {
    /// Writes the records, and commits them when it is told to end.
    async fn keep(self, is_open: oneshot::Sender<()>, ended: oneshot::Receiver<()>) -> Result<()> {
        let producer = self.client.producer().delivery_timeout(self.timeout);
        let producer = producer.transactional(self.id).timeout(self.timeout);
        let mut producer = producer.build().await?;
        let transaction = producer.begin().await?;
        let mut pending = Vec::new();
        for record in self.records {
            pending.push(transaction.enqueue(record).await?);
        }
        for acknowledged in pending {
            acknowledged.await?;
        }
        is_open.send(()).ok().context("the step has ended")?;
        // The sender is dropped as the signal.
        let _ = ended.await;
        Ok(transaction.commit().await?)
    }
}

pub(super) fn list_open(site: &mut Site) -> Result<()> {
    until_listed(site, Some(Duration::ZERO), site.shape.clients)
}

pub(super) fn commit(site: &mut Site) -> Result<()> {
    site.end_all_but(0)
}

/// Each transactional id starts a producer, and commits one record.
pub(super) fn commit_with_many_ids(site: &mut Site) -> Result<()> {
    site.each(site.size, async |number| {
        let mut producer = site.client.transactional(id_of(number)).build().await?;
        let transaction = producer.begin().await?;
        let partition = PartitionId::new(number % site.shape.partitions);
        let record = ProducerRecord::new(FIRST_TOPIC, "x").partition(partition);
        transaction.send(record).await?;
        transaction.commit().await?;
        Ok(())
    })?;
    site.records += u64::from(site.size);
    Ok(())
}

pub(super) fn list_ids(site: &mut Site) -> Result<()> {
    until_listed(site, None, site.size)
}

fn until_listed(site: &Site, open_for: Option<Duration>, count: u32) -> Result<()> {
    site.until(&format!("{count} transactions are listed"), async || {
        let list = site.admin.list_transactions(open_for).await?;
        Ok(list.transactions.len() == count as usize)
    })
}
