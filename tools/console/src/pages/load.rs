//! The load of brokers, for the pages that show it.

use std::sync::Arc;

use futures_util::FutureExt as _;
use highwater_client::{BrokerLoad, ClusterRates, LoadQuery, sum_current, sum_history};
use highwater_diagnosis::ClusterSnapshot;
use maud::{Html, html};

use crate::look;
use crate::visit::{PART_TIMEOUT, Visit, lifetime};

/// The responses of the brokers that serve clients. `name` stands for the query in the cache.
pub(super) async fn ask(
    visit: &Visit,
    snapshot: &ClusterSnapshot,
    name: String,
    query: LoadQuery,
) -> Arc<Vec<BrokerLoad>> {
    let Ok(cluster) = &snapshot.cluster else {
        return Arc::default();
    };
    let fetch = async {
        let mut cluster = cluster.clone();
        cluster.brokers.retain(|broker| !broker.fenced);
        let admin = visit.admin();
        let loads = admin.describe_loads(&cluster, &query, PART_TIMEOUT).await;
        let loads: Vec<_> = loads.into_iter().flat_map(|(_, load)| load).collect();
        (loads, lifetime(cluster.partitions as usize))
    };
    visit.viewer.link.cache.get(name, fetch.boxed()).await
}

/// What is written and read, and how fast the brokers acknowledge it.
pub(super) fn charts(loads: &[&BrokerLoad]) -> Html {
    let now = sum_current(loads.iter().copied());
    let mut rates = sum_history(loads.iter().copied());
    rates.push(now);
    let chart = |name, value: fn(&ClusterRates) -> f64, format, detail: String| {
        let points = rates.iter().filter(|_| !loads.is_empty());
        let points: Vec<_> = points.map(|at| (at.end.millis(), value(at))).collect();
        look::chart(name, &points, format, &detail)
    };
    let per_second = |rate: f64, what| format!("{}/s", look::count(rate.ceil() as u64, what));
    let slowest = if loads.len() > 1 {
        "on the slowest broker"
    } else {
        "until the acknowledgement"
    };
    html! {
        (chart("Written", |at| at.produced_bytes, look::rate, per_second(now.produced_records, "record")))
        (chart("Read", |at| at.fetched_bytes, look::rate, "by clients".to_owned()))
        (chart("Produce latency, p99", |at| at.produce_p99_us as f64, look::micros, slowest.to_owned()))
    }
}

/// A rate, which is quiet while nothing happens.
pub(super) fn rate_cell(bytes_per_second: Option<f64>) -> Html {
    match bytes_per_second {
        Some(rate) if rate <= 0.0 => html! { td.n.muted { "0" } },
        other => look::cell(other.map(look::rate)),
    }
}
