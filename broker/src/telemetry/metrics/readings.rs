//! The metrics as numbers, for DescribeLoad.

use std::collections::HashMap;

use highwater_protocol::api::Api;
use highwater_protocol::messages::MetricValue;

use super::histogram::Counts;
use super::{Metrics, Scrape};

/// Series with one of these as their first label name something that a client may not be allowed to see, and their
/// number has no small bound.
const NAMING_LABELS: [&str; 3] = ["topic=", "group=", "queue="];

/// The counters from which the history of the load is made.
#[derive(Debug, Clone, Default)]
pub(crate) struct Totals {
    pub(crate) produced_bytes: u64,
    pub(crate) fetched_bytes: u64,
    pub(crate) replication_received_bytes: u64,
    pub(crate) replication_sent_bytes: u64,
    /// Of both protocols.
    pub(crate) requests: u64,
    /// Of both protocols.
    pub(crate) produce: Counts,
    pub(crate) connections: u32,
}

/// The durations of the requests of one API since the start.
#[derive(Debug, Clone)]
pub(crate) struct ApiDurations {
    pub(crate) api: &'static str,
    pub(crate) is_kafka: bool,
    pub(crate) counts: Counts,
}

impl Metrics {
    pub(crate) fn totals(&self) -> Totals {
        let (replication_received_bytes, replication_sent_bytes) = self.replication.bytes();
        let mut totals = Totals {
            produced_bytes: self.produced_bytes.get(),
            fetched_bytes: self.fetched_bytes.get(),
            replication_received_bytes,
            replication_sent_bytes,
            connections: u32::try_from(self.connections.get()).unwrap_or(0),
            ..Totals::default()
        };
        for durations in self.api_durations() {
            totals.requests += durations.counts.iter().sum::<u64>();
            // Both protocols have the same name for it.
            if durations.api == Api::Produce.name() {
                for (sum, count) in totals.produce.iter_mut().zip(durations.counts) {
                    *sum += count;
                }
            }
        }
        totals
    }

    /// The APIs that have had requests.
    pub(crate) fn api_durations(&self) -> Vec<ApiDurations> {
        let own = self.apis.all();
        let own = own.map(|metric| (metric.api.name(), false, &metric.duration));
        let kafka = self.kafka.durations();
        let kafka = kafka.map(|(api, duration)| (api, true, duration));
        let all = own.chain(kafka).map(|(api, is_kafka, of)| ApiDurations {
            api,
            is_kafka,
            counts: of.counts(),
        });
        all.filter(|api| api.counts != Counts::default()).collect()
    }

    /// The counters and gauges. The `growth` of a counter is that since the start.
    ///
    /// They are read from the text of `/metrics`, because the registry has no other way to list them. So a new metric needs
    /// no second registration.
    pub(crate) fn values(&self, scrape: Scrape) -> Vec<MetricValue> {
        values(&self.render(scrape))
    }
}

fn values(text: &str) -> Vec<MetricValue> {
    let mut values: Vec<MetricValue> = Vec::new();
    // The position of the maximum of each metric whose series are reduced.
    let mut maxima = HashMap::new();
    let (mut name, mut kind) = ("", "");
    for line in text.lines() {
        if let Some(comment) = line.strip_prefix('#') {
            let declared = comment.strip_prefix(" TYPE ");
            let declared = declared.and_then(|declared| declared.split_once(' '));
            (name, kind) = declared.unwrap_or((name, kind));
            continue;
        }
        let sample = line.rsplit_once(' ');
        let Some((series, number)) = sample.filter(|_| matches!(kind, "counter" | "gauge")) else {
            continue;
        };
        let labels = series.split_once('{');
        let labels = labels.and_then(|(_, labels)| labels.strip_suffix('}'));
        let labels = labels.unwrap_or_default();
        let is_reduced = NAMING_LABELS.iter().any(|first| labels.starts_with(first));
        let mut value = MetricValue {
            name: name.strip_prefix("highwater_").unwrap_or(name).to_owned(),
            labels: if is_reduced { "" } else { labels }.to_owned(),
            value: number.to_owned(),
            growth: None,
        };
        value.growth = (kind == "counter").then(|| value.number() as u64);
        let position = match is_reduced {
            true => *maxima.entry(name).or_insert(values.len()),
            false => values.len(),
        };
        match values.get_mut(position) {
            None => values.push(value),
            Some(maximum) if maximum.number() < value.number() => *maximum = value,
            Some(_) => {}
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn per_group_metric_series_are_merged_into_one_unlabeled_maximum() {
        let text = r#"# HELP highwater_request_errors Requests that failed.
# TYPE highwater_request_errors counter
highwater_request_errors_total{api="Fetch",code="Busy"} 3
# TYPE highwater_sync_duration_seconds histogram
highwater_sync_duration_seconds_sum 0.5
# TYPE highwater_group_lag_seconds gauge
highwater_group_lag_seconds{group="a",topic="t",partition="0"} 2.5
highwater_group_lag_seconds{group="b c",topic="t",partition="0"} 10.25
highwater_group_lag_seconds{group="d",topic="t",partition="0"} 9.0
# TYPE process_threads gauge
process_threads 12.0
# EOF
"#;
        let values = values(text);
        let values = values.iter();
        let values = values.map(|one| (&*one.name, &*one.labels, one.number(), one.growth));
        let expected = [
            ("request_errors", r#"api="Fetch",code="Busy""#, 3.0, Some(3)),
            ("group_lag_seconds", "", 10.25, None),
            ("process_threads", "", 12.0, None),
        ];
        assert_eq!(values.collect::<Vec<_>>(), expected);
    }
}
