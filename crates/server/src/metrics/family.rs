//! Metric families whose values are read at each scrape, and their text form.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use quorate_types::Histogram;

/// The names and values of a sample's labels.
pub type Labels = Vec<(&'static str, String)>;

/// The value of a sample.
#[derive(Debug)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum Value {
    Counter(f64),
    Gauge(f64),
    Histogram(Box<Histogram>),
}

/// The samples of one metric.
#[derive(Debug)]
pub struct Family {
    /// The metric name, without a counter's `_total` suffix.
    pub name: &'static str,
    /// The description, without a full stop.
    pub help: &'static str,
    /// All samples must have the same type. A family without samples is omitted.
    pub samples: Vec<(Labels, Value)>,
}

impl Family {
    fn with_sample(name: &'static str, help: &'static str, labels: Labels, value: Value) -> Self {
        let samples = vec![(labels, value)];
        Self { name, help, samples }
    }

    pub(super) fn counter(name: &'static str, help: &'static str, value: f64) -> Self {
        Self::with_sample(name, help, Vec::new(), Value::Counter(value))
    }

    /// A gauge without labels.
    pub fn gauge(name: &'static str, help: &'static str, value: f64) -> Self {
        Self::with_sample(name, help, Vec::new(), Value::Gauge(value))
    }

    pub(super) fn histogram(name: &'static str, help: &'static str, value: Histogram) -> Self {
        Self::with_sample(name, help, Vec::new(), Value::Histogram(Box::new(value)))
    }

    /// A gauge that is always 1 and carries its information in a label.
    pub(super) fn info(name: &'static str, help: &'static str, label: &'static str, text: String) -> Self {
        Self::with_sample(name, help, vec![(label, text)], Value::Gauge(1.0))
    }
}

/// The OpenMetrics text, without the final `# EOF`.
pub fn text(families: Vec<Family>) -> String {
    let mut registry = Registry::default();
    for family in families {
        registry.register_collector(Box::new(family));
    }
    let mut text = String::new();
    let _ = encode_registry(&mut text, &registry);
    text
}

impl Collector for Family {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let kind = match self.samples.first() {
            None => return Ok(()),
            Some((_, Value::Counter(_))) => MetricType::Counter,
            Some((_, Value::Gauge(_))) => MetricType::Gauge,
            Some((_, Value::Histogram(_))) => MetricType::Histogram,
        };
        let help = format!("{}.", self.help);
        let mut encoder = encoder.encode_descriptor(self.name, &help, None, kind)?;
        for (labels, value) in &self.samples {
            if labels.is_empty() {
                value.encode(&mut encoder)?;
            } else {
                value.encode(&mut encoder.encode_family(labels)?)?;
            }
        }
        Ok(())
    }
}

impl Value {
    fn encode(&self, encoder: &mut MetricEncoder<'_>) -> fmt::Result {
        match self {
            Self::Counter(value) => encoder.encode_counter::<NoLabelSet, f64, f64>(value, None),
            Self::Gauge(value) => encoder.encode_gauge(value),
            Self::Histogram(histogram) => {
                // Unlike `as_secs_f64`, a single division prints 1.024 without a rounding error.
                let seconds = |bound: std::time::Duration| bound.as_micros() as f64 / 1e6;
                let buckets = histogram.buckets();
                let buckets = buckets.map(|(bound, count)| (bound.map_or(f64::INFINITY, seconds), count));
                let buckets: Vec<_> = buckets.collect();
                let sum = histogram.sum().as_secs_f64();
                encoder.encode_histogram::<NoLabelSet>(sum, histogram.count(), &buckets, None)
            }
        }
    }
}
