//! Highwater with the programs of others. Each module names the script in `.ci` that installs what it needs.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod buckets;
mod containers;
mod kafka_clients;
mod monitoring;
mod typed_records;
