//! The one list of conditions that need attention.
//!
//! A new check needs a test that plants its fault and follows its remedy (`tests/faults/remedies`), and its alert rule needs
//! series that make it fire; the tests of this crate and of `highwater monitoring` fail without them. If a command cures the
//! finding, `fixes` makes it. A healthy cluster must have no finding above a note.

mod addresses;
mod brokers;
mod catch_up;
mod groups;
mod half_alive;
mod machines;
mod partitions;
mod promises;
mod queues;
mod security;
mod storage;
mod tier;

use crate::check::Check;

/// All checks. Causes come before their consequences.
pub fn checks() -> impl Iterator<Item = &'static Check> {
    let lists = [
        half_alive::CHECKS,
        brokers::CHECKS,
        addresses::CHECKS,
        partitions::CHECKS,
        catch_up::CHECKS,
        promises::CHECKS,
        tier::CHECKS,
        storage::CHECKS,
        machines::CHECKS,
        groups::CHECKS,
        queues::CHECKS,
        security::CHECKS,
    ];
    lists.into_iter().flatten()
}
