//! `highwater monitoring` with Prometheus and its `promtool`. `.ci/monitoring` installs them and runs these tests.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[allow(dead_code, reason = "the tests in `cli` use the rest")]
#[path = "../cli/harness.rs"]
mod harness;
mod live;
mod rules;
