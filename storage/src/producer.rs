//! What a log knows of its idempotent and transactional producers.
//!
//! The state follows from the batches in the log. A snapshot only saves recovery from reading all of them.
//!
//! For each producer, a log keeps the epoch and the last five batches, with their offsets and the checksum of their records. That
//! is enough to recognize a retry, a gap and an old epoch. The checksum leaves out the header, whose timestamps may be rewritten.
//! It can be derived from the header alone, so a start need not read the records.
//!
//! A leader checks a batch and appends it under the same lock. A follower updates the state, but rejects nothing. A trim removes
//! no producer. But a replica that never had the deleted batches does not know their producers, unless it resumes from a snapshot
//! of another replica (`tracking::earlier`).
//!
//! `state` has the rules for batches and markers, `guards` the beginning of a transaction, `tracking` and `snapshot` keep the
//! state in step with the log, and `budget` limits its memory.

pub(crate) mod budget;
pub(crate) mod guards;
pub(crate) mod snapshot;
pub mod state;
pub mod tracking;
