//! Queues: workers share a topic record by record. `docs/internals/QUEUE-DESIGN.md` has the rules.
//!
//! The leader of a partition keeps a [`QueuePartition`] for each queue. The coordinator of the queue's name stores it in
//! [`Queues`], which shares the log of the consumer groups.
//!
//! - `partition` the leader's decisions; `entries` its unfinished records; `page` their stored form
//! - `coordinator` settings, members, and the loads and writes of leaders

use highwater_protocol::error_code::ErrorCode;

use crate::shard::ShardError;

mod coordinator;
mod entries;
pub mod host;
pub mod mutant;
mod page;
mod partition;
#[cfg(test)]
mod tests;

pub use coordinator::{Holds, PARTITIONS_MAX, QueueReply, QueueRequest, Queues, TOPICS_MAX};
pub use entries::Holder;
pub use partition::{Dead, Grant, Loss, QueuePartition, Seen, Serial, Time, check_settlements};

fn refusal(code: ErrorCode, message: impl Into<String>) -> ShardError {
    let message = message.into();
    ShardError { code, message }
}
