//! What a log knows of its idempotent and transactional producers.
//!
//! The state follows from the batches in the log. A snapshot only saves recovery from reading all of them.

pub(crate) mod budget;
pub(crate) mod guards;
pub(crate) mod snapshot;
pub mod state;
pub(crate) mod tracking;
