//! `highwater monitoring` with Prometheus and its `promtool`. `.ci/monitoring` installs them and runs these tests.

mod live;
mod rules;
