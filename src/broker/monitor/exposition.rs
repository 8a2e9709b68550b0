//! Writes metrics in Prometheus' text format or in OpenMetrics. The two differ in how a counter is
//! declared.
//!
//! The crate `prometheus-client` writes only OpenMetrics, which `promtool check metrics` rejects.

use std::fmt::{Display, Write};

use hdrhistogram::Histogram;

/// The upper bound of each histogram bucket: in microseconds, and as a label in seconds. Prometheus
/// 2 tells series apart by the spelling of the label, so `1.0` must not become `1`.
#[rustfmt::skip]
const BUCKETS: [(u64, &str); 21] = [
    (5, "0.000005"), (10, "0.00001"), (20, "0.00002"), (50, "0.00005"), (100, "0.0001"),
    (200, "0.0002"), (500, "0.0005"), (1_000, "0.001"), (2_000, "0.002"), (5_000, "0.005"),
    (10_000, "0.01"), (20_000, "0.02"), (50_000, "0.05"), (100_000, "0.1"), (200_000, "0.2"),
    (500_000, "0.5"), (1_000_000, "1.0"), (2_000_000, "2.0"), (5_000_000, "5.0"),
    (10_000_000, "10.0"), (u64::MAX, "+Inf"),
];

/// The format of a scrape.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    Text,
    OpenMetrics,
}

/// The response to a scrape, while it is being written.
pub struct Exposition {
    format: Format,
    text: String,
}

/// The labels of a series in their written form: `name="value"`, separated by commas.
#[derive(Clone, Default)]
pub struct Labels(String);

impl Format {
    /// By a request's `Accept`.
    /// Chooses the format by a request's `Accept` header.
    pub fn accepted(accept: &str) -> Format {
        if accept.contains("application/openmetrics-text") {
            Format::OpenMetrics
        } else {
            Format::Text
        }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Format::Text => "text/plain; version=0.0.4; charset=utf-8",
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

impl Labels {
    pub fn of(name: &str, value: impl Display) -> Labels {
        Labels::default().and(name, value)
    }

    /// Returns these labels with one more.
    pub fn and(&self, name: &str, value: impl Display) -> Labels {
        self.and_text(name, value.to_string())
    }

    fn and_text(&self, name: &str, mut value: String) -> Labels {
        if value.contains(['\\', '"', '\n']) {
            value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        }
        let comma = if self.0.is_empty() { "" } else { "," };
        Labels(format!("{}{comma}{name}=\"{value}\"", self.0))
    }
}

impl Exposition {
    pub fn new(format: Format) -> Exposition {
        Exposition { format, text: String::new() }
    }

    /// Writes a metric with one sample for each of `series`: a counter if the name ends in
    /// `_total`, and a gauge otherwise. A series for which `value_of` returns `None` is omitted.
    pub fn family<T, V: Display>(
        &mut self,
        name: &str,
        help: &str,
        series: &[(Labels, T)],
        value_of: impl Fn(&T) -> Option<V>,
    ) {
        self.declare_family(name, help);
        for (Labels(labels), subject) in series {
            if let Some(value) = value_of(subject) {
                self.sample(name, labels, &value);
            }
        }
    }

    /// Writes a counter or gauge that has no labels.
    pub fn single(&mut self, name: &str, help: &str, value: Option<impl Display>) {
        self.family(name, help, &[(Labels::default(), ())], |()| value.as_ref());
    }

    /// Writes histograms of latencies. They are recorded in microseconds, and written in seconds.
    pub fn histograms<'a>(
        &mut self,
        name: &str,
        help: &str,
        series: impl Iterator<Item = (&'a Labels, &'a Histogram<u64>)>,
    ) {
        self.declare(name, help, "histogram");
        for (Labels(labels), histogram) in series {
            let mut counts = [0; BUCKETS.len()];
            let mut sum_us = 0;
            for value in histogram.iter_recorded() {
                let latency_us = value.value_iterated_to();
                let count = value.count_at_value();
                let bucket = BUCKETS.partition_point(|(bound_us, _)| *bound_us < latency_us);
                counts[bucket] += count;
                sum_us += latency_us * count;
            }
            let sum = std::time::Duration::from_micros(sum_us).as_secs_f64();
            self.sample(&format!("{name}_sum"), labels, &sum);
            self.sample(&format!("{name}_count"), labels, &histogram.len());
            let mut cumulative_count = 0;
            for ((_, bound), count) in BUCKETS.iter().zip(counts) {
                cumulative_count += count;
                let bucket_labels = format!("le=\"{bound}\",{labels}");
                self.sample(&format!("{name}_bucket"), &bucket_labels, &cumulative_count);
            }
        }
    }

    /// Returns the text. Its last line marks the end in OpenMetrics, and is a comment in the text
    /// format.
    pub fn finish(self) -> String {
        self.text + "# EOF\n"
    }

    fn declare_family(&mut self, name: &str, help: &str) {
        match (name.strip_suffix("_total"), self.format) {
            (Some(stem), Format::OpenMetrics) => self.declare(stem, help, "counter"),
            (Some(_), Format::Text) => self.declare(name, help, "counter"),
            (None, _) => self.declare(name, help, "gauge"),
        }
    }

    fn declare(&mut self, name: &str, help: &str, kind: &str) {
        self.text += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
    }

    fn sample(&mut self, name: &str, labels: &str, value: &dyn Display) {
        let written = match labels {
            "" => writeln!(self.text, "{name} {value}"),
            _ => writeln!(self.text, "{name}{{{labels}}} {value}"),
        };
        written.expect("a string takes everything");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_declared_as_each_format_wants_and_labels_are_escaped() {
        for (format, name) in [(Format::Text, "a_total"), (Format::OpenMetrics, "a")] {
            let mut out = Exposition::new(format);
            let series = [(Labels::of("g", "\\\"\n"), Some(7)), (Labels::of("g", 2), None)];
            out.family("a_total", "A.", &series, |value| *value);
            let sample = r#"a_total{g="\\\"\n"} 7"#;
            let expected = format!("# HELP {name} A.\n# TYPE {name} counter\n{sample}\n# EOF\n");
            assert_eq!(out.finish(), expected);
        }
    }

    #[test]
    fn buckets_are_cumulative_and_in_seconds() {
        let mut histogram = Histogram::new(2).expect("two digits");
        histogram += 100;
        histogram += 150;
        let mut out = Exposition::new(Format::Text);
        out.histograms("a", "A.", [(&Labels::of("shard", 0), &histogram)].into_iter());
        let text = out.finish();
        assert!(text.contains("a_sum{shard=\"0\"} 0.00025\na_count{shard=\"0\"} 2\n"), "{text}");
        for (bound, count) in [("0.00005", 0), ("0.0001", 1), ("0.0002", 2), ("+Inf", 2)] {
            assert!(text.contains(&format!("{{le=\"{bound}\",shard=\"0\"}} {count}\n")), "{text}");
        }
    }
}
