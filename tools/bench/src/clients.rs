//! What the clients of all benchmarks share.

use anyhow::Result;
use highwater_client::{Admin, Client, Offset, OffsetSpec};
use tokio::runtime::{Builder, Runtime};

/// The name by which the clients introduce themselves to brokers.
pub(crate) const CLIENT_NAME: &str = "highwater-bench";

/// A runtime that works on the calling thread.
pub(crate) fn local_runtime() -> Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

/// A runtime with one thread of its own, which works while the caller blocks.
pub(crate) fn background_runtime() -> Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    Ok(builder.worker_threads(1).enable_all().build()?)
}

/// Connects a client of its own.
pub(crate) async fn connect(seeds: &[String]) -> Result<Client> {
    let client = Client::builder().seeds(seeds.iter().cloned());
    let client = client.wait_for_quotas(highwater_terminal::connect::note_quota);
    Ok(client.client_name(CLIENT_NAME).connect().await?)
}

/// Records that were written to all partitions, counted by their offsets. Retention may have deleted some of them since.
pub(crate) async fn records_in(admin: &Admin, topic: &str) -> Result<u64> {
    let ends = admin.list_offsets(topic, OffsetSpec::Latest).await?;
    Ok(ends.iter().filter_map(|p| p.offset).map(Offset::get).sum())
}
