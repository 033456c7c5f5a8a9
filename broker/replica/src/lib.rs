//! The replicas of partitions on one broker: their logs, the roles that the metadata gives them, and the
//! fetches between leaders and followers.
//!
//! Everything is synchronous and reads no clock: times are parameters. The broker runs this code between its
//! sockets and timers, and `tests/simulation` runs the same code in virtual time.
//!
//! - `partition` one replica, as leader or follower; `partitions` all replicas, by `key`
//! - `reconcile` applies changes of the metadata; `topic_settings` the settings of a topic on this broker
//! - `agreed_settings` the defaults in force, which depend on those of all brokers
//! - `record_protection` what `protected=records` refuses
//! - `suspect_logs` replicas whose logs have opened although the disk was wrong
//! - `fetch` how a leader answers fetches, `leaders` how requests find the partitions that it leads
//! - `following` the followed partitions, by leader; `fetcher` how a follower fetches from one of them
//! - `by_topic` groups partitions by topic, as messages have them
//! - `api_error` why a request is refused; `storage_error` the codes of failures
//! - `progress`, `dirty_keys` wake the tasks that wait for a partition; `volume` counts the readable bytes
//! - `mutant` rules broken on purpose; `test_replica` replicas for tests, without a network
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

pub mod agreed_settings;
pub mod api_error;
pub mod by_topic;
pub mod dirty_keys;
pub mod fetch;
pub mod fetcher;
pub mod following;
pub mod key;
pub mod leaders;
pub mod mutant;
pub mod panics;
pub mod partition;
pub mod partitions;
pub mod progress;
pub mod reconcile;
pub mod record_protection;
pub mod storage_error;
pub mod suspect_logs;
#[cfg(feature = "testing")]
pub mod test_replica;
pub mod topic_settings;
mod volume;
