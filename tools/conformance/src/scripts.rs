//! The scripts of the scenarios.

pub(super) mod connect;
pub(super) mod consume;
pub(super) mod groups;
mod handover;
pub(super) mod produce;
pub(super) mod transactions;
