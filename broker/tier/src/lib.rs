//! Tiered storage: how records get into an object store, are read from it, and leave it.
//!
//! The steps are async functions over a [`Host`], which has the store, the controller, the clock and randomness. The
//! broker runs them on a runtime, and `tests/simulation` polls the same code in virtual time.
//!
//! A partition's leader uploads its records in *rounds*. It writes the new batches as *pieces*, and then a *manifest* that lists
//! all pieces. The round counts once the controller has committed the partition's *pointer* to that manifest, which it does only
//! with the right broker epoch, leader epoch and round number. Replicas may then evict the uploaded segments. Pieces do not
//! correspond to segments, because replicas roll their segments at different offsets.
//!
//! ```text
//!  cluster metadata      store
//! +----------------+    +----------+    +-------+-------+-------+
//! |    pointer     | -> | manifest | -> | piece | piece | piece |
//! +----------------+    +----------+    +-------+-------+-------+
//!                                     start                    end
//!                                                       +--------+---------+
//!                                 a replica's local log | stored | pending |
//!                                                       +--------+---------+
//! ```
//!
//! The store has to support only PUT, ranged GET, LIST and DELETE. No write is conditional, and a broker reads every object back
//! before it relies on it.
//!
//! # Invariants
//!
//! The simulation checks these against a faulty store.
//!
//! - Y1: Every committed record from the pointer's start on is in the store, or in the log of every complete replica.
//! - Y2: The entries of a manifest cover the pointer's start to its end without overlap, and pieces have only stable records.
//! - Y3: No name gets two different contents. Nothing that the pointer leads to is deleted, and all else is deleted eventually.
//! - Y4: The store returns the same records as a replica.
//! - Y5: A replica that resumes at the end of the stored records knows the same producers as its leader.
//! - Y6: Appends and elections never wait for the store.
//! - Y7: No broker calls an object lost that the store has.
//!
//! # Modules
//!
//! - `host` what the steps need, and their limits; `error` how they fail
//! - `names` of objects; `envelope` the frame of everything but batches; `index` of a piece; `manifest` of a partition
//! - `load` verified reads; `manifests` those that a broker has in memory; `listing` what the store has of a partition
//! - `tier_task` the work for one replica: audit, rounds, retention, eviction, sweep, check and repair
//! - `cache` the blocks that readers need; `lookup` finds stored records by time; `epochs` their leader epochs
//! - `owner` whose store it is; `catalog` topics and group offsets; `queues` their saved state; `schemas` the registry
//! - `recover` what a lost cluster gets back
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
