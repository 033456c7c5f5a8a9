//! The subcommands that move records between a cluster and files, buckets or another cluster.
//!
//! `backup`, `mirror`, `import` and `tier` have one module each, and `source` reads the other cluster for `mirror` and `import`.
//! All of them are clients of running brokers.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod backup;
mod demands;
mod import;
mod mirror;
mod queue_starts;
mod schemas;
mod source;
mod tier;

use std::pin::Pin;

use highwater_client::moment;
use highwater_terminal::{
    age, client_failure, connect, exit, hidden, interrupt, markers, options, output, packing,
    pattern, progress, registry_failure,
};

pub use crate::backup::BackupArgs;
use crate::exit::Outcome;
pub use crate::import::ImportArgs;
pub use crate::mirror::MirrorArgs;
pub use crate::tier::TierArgs;

/// The future of a subcommand. The box keeps its code in this crate: an `async fn` is compiled by the crate that polls it.
pub type SubcommandFuture<'a> = Pin<Box<dyn Future<Output = Outcome> + 'a>>;

/// Runs `highwater backup`.
pub fn run_backup(args: &BackupArgs) -> SubcommandFuture<'_> {
    Box::pin(backup::run(args))
}

/// Runs `highwater import`.
pub fn run_import(args: &ImportArgs) -> SubcommandFuture<'_> {
    Box::pin(import::run(args))
}

/// Runs `highwater mirror`.
pub fn run_mirror(args: &MirrorArgs) -> SubcommandFuture<'_> {
    Box::pin(mirror::run(args))
}

/// Runs `highwater tier`.
pub fn run_tier(args: &TierArgs) -> SubcommandFuture<'_> {
    Box::pin(tier::run(args))
}
