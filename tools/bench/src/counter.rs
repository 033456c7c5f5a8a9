//! Reads a counter among a broker's metrics.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use highwater_terminal::http;

/// The value of a counter without labels, at the admin endpoint with this address.
pub(crate) async fn read_counter(admin: SocketAddr, name: &str) -> Result<u64> {
    let (_, text) = http::get(&admin.to_string(), "/metrics", usize::MAX).await?;
    let mut lines = text.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let value = value.with_context(|| format!("the broker has no metric {name}"))?;
    Ok(value.parse()?)
}
