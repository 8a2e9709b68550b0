//! The summary of a load, and the files that were asked for.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;

use hdrhistogram::Histogram;
use serde_json::json;

use super::Options;
use super::tally::{Measured, ms};
use crate::failure::{Doing, ExperimentError};
use crate::measure::f64_of;
use crate::record::latency;
use crate::terminal::print_result;

const NS_PER_MS: f64 = 1e6;

/// Prints the summary and writes the files that were asked for; fails when requests did.
pub fn write(measured: &Measured, options: &Options) -> Result<(), ExperimentError> {
    print_result(&summary(measured, options))?;
    if let Some(why) = measured.bottleneck() {
        print_result(&format!("the harness itself is the bottleneck: {why}"))?;
    }
    if let Some(path) = &options.hgrm {
        fs::write(path, hgrm(&measured.tally.latencies.total())).doing("write the distribution")?;
    }
    if let Some(path) = &options.out {
        let file = File::options().create(true).append(true).open(path);
        let mut file = file.doing("open the file for the figures")?;
        writeln!(file, "{}", line(measured, options)).doing("write the figures")?;
    }
    let tally = &measured.tally;
    match (tally.first_error(), tally.open()) {
        (Some(error), _) => {
            Err(ExperimentError::Wrong(format!("{} failed: {error}", tally.failed_count())))
        }
        (None, 0) => Ok(()),
        (None, open) => Err(ExperimentError::Wrong(format!("{open} requests were never answered"))),
    }
}

fn summary(measured: &Measured, options: &Options) -> String {
    let tally = &measured.tally;
    let latencies = measured.tally.latencies.total();
    let at = |quantile| ms(latencies.value_at_quantile(quantile));
    let seconds = f64_of(options.seconds);
    let mut text = format!(
        "{}: {:.0} requests/s of {} offered, {:.1} MB/s; latency ms p50 {:.3} p90 {:.3} p99 {:.3} \
         p99.9 {:.3} max {:.3}",
        measured.plan.kind.name(),
        f64_of(latencies.len()) / seconds,
        options.rate,
        f64_of(tally.bytes()) / seconds / 1e6,
        at(0.5),
        at(0.9),
        at(0.99),
        at(0.999),
        ms(latencies.max()),
    );
    let late = ms(tally.late_p99());
    let failed = tally.failed_count();
    let open = tally.open();
    write!(text, "; failed {failed}, unanswered {open}; sent late p99 {late:.3}")
        .expect("a string takes everything");
    text
}

fn line(measured: &Measured, options: &Options) -> serde_json::Value {
    let tally = &measured.tally;
    let latencies = measured.tally.latencies.total();
    let at = |quantile| ms(latencies.value_at_quantile(quantile));
    json!({
        "experiment": "load",
        "load": measured.plan.kind.name(),
        "rate": options.rate,
        "connections": options.connections,
        "partitions": options.partitions,
        "in_flight": options.in_flight,
        "batch_records": options.batch_records,
        "record_bytes": options.record_bytes,
        "fetch_bytes": options.fetch_bytes,
        "acks": options.acks.to_wire(),
        "seconds": options.seconds,
        "counted": latencies.len(),
        "bytes": tally.bytes(),
        "failed": tally.failed_count(),
        "unanswered": tally.open(),
        "p50_ms": at(0.5),
        "p90_ms": at(0.9),
        "p99_ms": at(0.99),
        "p99_9_ms": at(0.999),
        "max_ms": ms(latencies.max()),
        "late_p99_ms": ms(tally.late_p99()),
        "harness_cpu_seconds": measured.cpu.as_secs_f64(),
        "bottleneck": measured.bottleneck(),
    })
}

/// The percentile distribution in milliseconds.
fn hgrm(latencies: &Histogram<u64>) -> String {
    latency::distribution(latencies, NS_PER_MS, 12)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::{Pace, tally};
    use super::*;

    #[test]
    fn the_distribution_ends_with_all_of_them() {
        let measured =
            tally::tests::measured(Pace::Rate(10.0), Duration::from_millis(2), Duration::ZERO);
        let text = hgrm(&measured.tally.latencies.total());
        assert!(text.contains("Total count    =          100"), "{text}");
        assert!(text.lines().any(|line| line.contains(" 1.000000000000        100")), "{text}");
    }
}
