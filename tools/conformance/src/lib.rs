//! Brokers that confront a client in any language with failures, and evaluate
//! its behaviour.
//!
//! Three brokers in this process use the real protocol and serve two topics, a [`group`] and a
//! transactional id ([`transactions`]). A [`scenario`] determines the failures ([`script`]). The client under test writes to `numbers` or reads from
//! it, and reports the result in `report`. So everything that is evaluated ([`evaluation`]) was sent over
//! the network ([`journal`]), and a client needs no other interface to be tested.
//!
//! The fake broker in the tests of the Rust client uses [`log`] and [`responses`], too.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod connection;
mod evaluation;
mod group;
mod journal;
pub mod log;
mod reactions;
pub mod responses;
mod run;
mod scenario;
mod script;
mod scripts;
mod stage;
mod transactions;

pub use run::{ClientReport, RunError, play};
pub use scenario::{SCENARIOS, Scenario, Task, find};
