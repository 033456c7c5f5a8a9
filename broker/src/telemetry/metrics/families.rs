//! Writes the metrics whose values are only read during a scrape.

use std::fmt;

use prometheus_client::encoding::{
    DescriptorEncoder, EncodeGaugeValue, EncodeMetric, MetricEncoder,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

/// The encoder for the series of a family whose description is written.
type Series<'a> = Result<MetricEncoder<'a>, fmt::Error>;

/// Begins a family of series with its name and its help text.
pub(super) trait Families {
    fn counters<'a>(&'a mut self, name: &'a str, help: &str) -> Series<'a>;

    fn gauges<'a>(&'a mut self, name: &'a str, help: &str) -> Series<'a>;

    fn histograms<'a>(&'a mut self, name: &'a str, help: &str) -> Series<'a>;

    /// Writes a gauge without labels.
    fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> fmt::Result {
        ConstGauge::new(value).encode(self.gauges(name, help)?)
    }
}

impl Families for DescriptorEncoder<'_> {
    fn counters<'a>(&'a mut self, name: &'a str, help: &str) -> Series<'a> {
        self.encode_descriptor(name, help, None, MetricType::Counter)
    }

    fn gauges<'a>(&'a mut self, name: &'a str, help: &str) -> Series<'a> {
        self.encode_descriptor(name, help, None, MetricType::Gauge)
    }

    fn histograms<'a>(&'a mut self, name: &'a str, help: &str) -> Series<'a> {
        self.encode_descriptor(name, help, None, MetricType::Histogram)
    }
}
