//! Checks whether a cluster keeps its guarantees, by what its clients observe.
//!
//! A [`Workload`] sends records with unique values, reads them at the same time and repeatedly
//! requests the ends of the partitions, while brokers fail. Every request and response becomes an
//! [`Event`](event::Event) of a [`History`]. Afterwards all partitions are read from start to end,
//! and a [`Verdict`] says whether the guarantees of the cluster allow this history. If not, it
//! names the operations that contradict each other.
//!
//! A [`Plan`] can add a consumer group whose members come and go, a table in a compacted topic, an
//! application that copies a topic exactly once, transfers between accounts, and queues.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let broker = highwater_broker::EmbeddedBroker::start().await?;
//! # let seeds = [broker.address().to_string()];
//! use std::time::Duration;
//! use highwater_client::{Client, NewTopic};
//! use highwater_verify::Workload;
//!
//! let client = Client::builder().seeds(&seeds).connect().await?;
//! client.admin().create_topic(NewTopic::new("checked").partitions(2)).await?;
//!
//! let load = Workload::start(&seeds, "checked", 2, 1).await?;
//! load.progress(200, Duration::from_secs(30)).await?; // and break what you like
//! let outcome = load.stop().await?;
//! outcome.check(&seeds).await?.expect_valid();
//! # Ok(()) }
//! ```
//!
//! - [`event`]: the events; [`file`]: their format on disk, JSON lines.
//! - [`History`]: the events in the compact form that the checks need.
//! - `checks/`: one file per check, each with its formal statement.
//! - [`Verdict`]: valid, invalid with evidence, or insufficient if too little happened to prove
//!   anything.
//! - [`Workload`]: producers, readers, members of a group, and probes.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod checks;
pub mod event;
pub mod file;
mod finding;
mod history;
mod offset_ranges;
mod recorder;
#[cfg(test)]
mod tests;
mod unavailability;
mod value;
mod verdict;
mod workload;

pub use finding::{Evidence, Finding};
pub use history::{
    Described, Fault, FinalRead, GroupHistory, GroupOffset, History, HistoryError, JobEvent,
    Listed, OwnerChange, PartitionHistory, Poll, ProcessId, Sighting, TransactionEnd, Write,
};
pub use recorder::{RecordError, Recorder};
pub use unavailability::{FaultWindow, Pauses};
pub use value::{Seen, ValueId, ValueIdError};
pub use verdict::{CheckResult, Outcome, Verdict};
pub use workload::{
    AccountsPlan, CopyPlan, GroupPlan, MemberState, Monitor, Plan, Progress, QueuesPlan, Stopped,
    TablePlan, Workload, WorkloadError,
};
