//! What the subcommands of `highwater` share, in the crates `cli`, `bench` and `transfer`.
//!
//! A subcommand declares its arguments with [`options`], reaches the cluster through [`connect`] or an admin endpoint
//! through [`http`], prints with [`output`], and returns an [`exit::Outcome`].
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

pub mod acks;
pub mod age;
pub mod client_failure;
pub mod connect;
pub mod exit;
pub mod hidden;
pub mod http;
pub mod interrupt;
mod login;
pub mod lost_jobs;
pub mod markers;
pub mod options;
pub mod output;
pub mod packing;
pub mod pattern;
pub mod progress;
pub mod registry_failure;
