//! Queues: workers share a topic record by record. `docs/guides/QUEUES.md` explains leases, attempts, dead letters and redrives.
//!
//! Two brokers share the work for each partition of a queue. The leader of the partition hands out leases and applies verdicts, in
//! a [`QueuePartition`]. The coordinator of the queue's name stores that state in [`Queues`], which shares the log of the consumer
//! groups.
//!
//! - `partition` the leader's decisions; `entries` its unfinished records; `page` their stored form
//! - `coordinator` settings, members, and the loads and writes of leaders
//! - `host` connects the leader's decisions to the log and to requests
//!
//! Leases are not stored, so handing out a record costs no write. A verdict is answered when the write that contains it is
//! committed.
//!
//! # Failures and late messages
//!
//! - **A former leader writes late.** Each load stores a new *token*, and the coordinator refuses a write with any other token.
//!   Tokens only grow, even when the coordinator changes or the queue is deleted.
//! - **A former leader still hands out leases.** The new leader loads the state only when no other broker can still act as the
//!   leader, and when it knows the high watermark. A broker responds to workers only while it holds its own lease.
//! - **A write arrives late.** Each write has a serial number, and the coordinator refuses one that is older than the last.
//! - **An unclean election in `__offsets` loses writes.** Each write names the last write that was confirmed. If the coordinator
//!   does not have that one, the leader loads the state again.
//! - **An unclean election in the topic reuses offsets.** The state includes the last leader epochs before `next`. A load compares
//!   them with the log, and cuts the state off where they differ. A position that a reset has set has no epochs until its first
//!   load.
//! - **A verdict arrives late.** It names its lease by token, worker, offset and attempt, and counts until the record is leased
//!   again or gets another verdict.
//! - **A verdict arrives at the next leader.** It also names the leader epoch of the record's batch, and counts only if that
//!   matches the log and the record lies before the stored `next`. Kafka's protocol has no fields for this, so the leases of its
//!   clients end with each load.
//! - **A queue is reset or deleted.** The partition's state gets a new *generation*, and the coordinator refuses all lower tokens.
//! - **Somebody sets the wall clock.** Leases use monotonic time, and delays use the cluster's time. A back-off that is loaded is
//!   capped at the longest pause of the setting `backoff`.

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

fn rejection(code: ErrorCode, message: impl Into<String>) -> ShardError {
    let message = message.into();
    ShardError { code, message }
}
