//! Tiered storage: how records get into an object store, are read from it, and leave it.
//!
//! The steps are async functions over a [`Host`], which has the store, the controller, the clock and randomness. The
//! broker runs them on a runtime, and `tests/simulation` polls the same code in virtual time.
//! `docs/internals/TIER-DESIGN.md` has the formats, rules and invariants.
//!
//! - `host` what the steps need, and their limits; `error` how they fail
//! - `names` of objects; `envelope` the frame of everything but batches; `index` of a piece; `manifest` of a partition
//! - `load` verified reads; `manifests` those that a broker has in memory; `listing` what the store has of a partition
//! - `tier_task` the work for one replica: audit, rounds, retention, eviction, sweep, check and repair
//! - `cache` the blocks that readers need; `lookup` finds stored records by time; `epochs` their leader epochs
//! - `owner` whose store it is; `catalog` topics and group offsets; `queues` their saved state; `schemas` the registry; `recover` what a lost cluster gets back
//! - `copy_lock` ties a topic that is being filled from a store to its source
//! - `fuzzing` what must hold of any bytes; `mutant` rules broken on purpose
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod cache;
pub mod catalog;
pub mod copy_lock;
mod envelope;
mod epochs;
mod error;
#[cfg(any(test, feature = "testing"))]
pub mod fuzzing;
mod host;
mod index;
mod listing;
mod load;
mod lookup;
mod manifest;
mod manifests;
pub mod mutant;
pub mod names;
pub mod owner;
pub mod queues;
pub mod recover;
pub mod schemas;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod tier_task;

pub use cache::{Cache, CacheLimits, Load, Miss, Reader, Waits};
pub use error::TierError;
pub use highwater_replica::api_error::ApiError;
pub use host::{Host, Limits, StoreError};
pub use index::{AbortedRange, Block, Index};
pub use listing::{newest_manifest, purge};
pub use load::{load_blocks, load_index, load_manifest};
pub use lookup::{Hit, Wanted};
pub use manifest::{Entry, Manifest, Piece};
pub use manifests::Manifests;
pub use tier_task::{Conditions, TierTask};
