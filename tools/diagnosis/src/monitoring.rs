//! Alert rules for Prometheus and dashboards for Grafana, made from the [`checks`](crate::checks).

mod alerts;
mod dashboard;
mod panels;

pub use alerts::{alert_name, alert_rules};
pub use dashboard::{cluster_dashboard, topic_dashboard};
