//! Finds what is wrong with a Highwater cluster, and says what to do.
//!
//! A [`SnapshotTaker`] asks a cluster for its state. [`findings`] applies the [`checks`] to that [`ClusterSnapshot`], without I/O or a
//! clock, and [`verdict`] sums them up in a word and a sentence. The console, `cluster health` and `doctor` show the
//! results. The alert rules ([`monitoring`]) and the table in `docs/reference/ALARMS.md` are made from the same checks.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let broker = highwater_broker::EmbeddedBroker::start().await?;
//! # let client = highwater_client::Client::connect(broker.address().to_string()).await?;
//! use highwater_diagnosis::{Scope, SnapshotTaker, findings};
//!
//! let snapshot = SnapshotTaker::new(client.admin()).snapshot(&Scope::OVERVIEW).await;
//! for finding in findings(&snapshot) {
//!     println!("{}: {} {}", finding.check.code, finding.evidence, finding.remedy);
//! }
//! # Ok(()) }
//! ```
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod check;
mod checks;
mod condition;
mod demands;
mod disk_work;
mod expiry;
mod finding;
mod fixes;
mod hidden;
mod job_losses;
mod lag;
pub mod monitoring;
mod reading;
mod report;
mod skew;
mod snapshot;
#[cfg(test)]
mod tests;
pub mod text;
pub mod trim_losses;
pub mod usage;

pub use check::{Alert, Check, Severity};
pub use checks::checks;
pub use condition::{Condition, IsrMins, is_offline};
pub use demands::Demand;
pub use disk_work::DiskWork;
pub use expiry::{Expiry, with_unit};
pub use finding::{Finding, Subject, findings, unchecked};
pub use fixes::Fix;
pub use hidden::{TOPICS_HIDDEN, may_miss_topics};
pub use highwater_protocol::messages::PartCondition;
pub use job_losses::{TopicLimits, job_losses};
pub use lag::{Lag, Pace};
pub use reading::Reading;
pub use report::{Report, State, Unchecked, Verdict, verdict};
pub use skew::TopicSkew;
pub use snapshot::{
    ClusterSnapshot, Counts, Faults, Gap, Group, GroupScope, Groups, LoadScope, Part, Probe,
    Queues, Scope, SnapshotTaker, TierPartition, Tiers, Transactions,
};
