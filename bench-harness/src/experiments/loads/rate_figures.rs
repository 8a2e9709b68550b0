//! The figures and the table of `end-to-end` and `scale`, in which each point is one turn.
//!
//! # Figures
//!
//! `LOAD` is the load's name with underscores. A closed loop has `maximum_rate`, and also
//! `maximum_throughput`, `maximum_server_cpu`, `maximum_generator_busy` and
//! `maximum_generator_is_bottleneck`. An open loop has:
//!
//! | figure | holds |
//! |---|---|
//! | `LOAD_latency_p50` ... `_max` | from the intended send time; `LOAD` with underscores |
//! | `produce_to_consume_acknowledged_p50` ... | the same to the acknowledgement |
//! | `offered_rate`, `answered_rate` | requests/s by the schedule, and until the last response |
//! | `throughput` | bytes/s of records that were answered |
//! | `scheduled_requests` | warm-up included; checked to be what the rate says |
//! | `unanswered_requests` | 10 s after the last one was due |
//! | `server_cpu_seconds`, `server_cpu_cores` | of its process, while requests counted |
//! | `server_cpu_per_gb` | the same for each 10^9 bytes of records |
//! | `server_memory` | the most that was resident |
//! | `generator_cpu_seconds`, `generator_busy` | without waiting for due times; share of its core |
//! | `generator_late_p99` | how late one request in a hundred was sent |
//! | `generator_is_bottleneck` | 1 when it was late by 1 ms, or busy above 0.95; else 0 |
//!
//! `LOAD_latency_p99_of_a_late_generator` repeats the p99 where the generator was the bottleneck.
//! A point that broke off has only `broken_off_after` and `LOAD_latency_until_broken_off`.

use super::series;
use super::steady::{Entrant, Turn};
use crate::cell::Context;
use crate::experiments::load::drive::scheduled;
use crate::experiments::load::served::{CORES, Observed, REQUESTS_PER_SECOND};
use crate::experiments::load::{Kind, Measured, Pace, Plan};
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::record::{Recorder, Table, unit};

/// Records the points that share a table.
pub struct Points<'a> {
    pub context: &'a Context,
    pub recorder: &'a mut Recorder,
    table: Table,
}

impl<'a> Points<'a> {
    /// Runs `work`, and records the table even if a point breaks off.
    pub fn in_table<T>(
        context: &'a Context,
        recorder: &'a mut Recorder,
        title: &str,
        work: impl FnOnce(&mut Points<'a>) -> Result<T, ExperimentError>,
    ) -> Result<T, ExperimentError> {
        let columns = [
            "point",
            "requests/s",
            "answered/s",
            "MB/s",
            "p50 ms",
            "p99 ms",
            "p99.9 ms",
            "max ms",
            "server cores",
            "CPU s/GB",
            "memory MB",
            "generator busy",
            "mark",
        ];

        let mut points = Points { context, recorder, table: Table::new(title, &columns) };
        let outcome = work(&mut points);
        points.recorder.table(points.table);
        outcome
    }

    /// Runs the load within the entrant's turn, and adds its row to the table. A load that breaks
    /// off is recorded, and then fails.
    pub fn drive(
        &mut self,
        entrant: &Entrant<'_>,
        plan: &Plan,
        label: &str,
    ) -> Result<Observed, ExperimentError> {
        let load = name(plan.kind);
        let event = format!("{load} {label}");
        let recorder = &mut *self.recorder;
        let plan = entrant.own_plan(plan);
        let mut observed = series::drive(self.context, recorder, entrant.server, plan, &event)?;
        self.table.row(row(label, &observed));
        let measured = &mut observed.measured;
        if let Some(failure) = measured.broken_off.take() {
            record_broken_off(recorder, measured, label, &failure);
            return Err(failure);
        }
        if let Some(why) = measured.bottleneck() {
            recorder.note(&format!(
                "Mark: at {label} of {load} the load generator itself was the bottleneck ({why}); \
                 a server may be faster than such a point says. It has one thread; servers have \
                 the other cores."
            ));
        }
        Ok(observed)
    }

    /// Records the figures of a turn that ran to its end.
    pub fn record(&mut self, turn: &Turn<Observed>) {
        let observed = &turn.outcome;
        match observed.measured.plan.pace {
            Pace::Rate(rate) => {
                record_open_loop(self.recorder, observed, rate);
                turn.device.record(self.recorder, observed.measured.tally.bytes_ever());
            }
            Pace::Closed { .. } => record_closed_loop(self.recorder, observed),
        }
        self.recorder.flush();
    }
}

/// The load's name in parameters and tables.
pub fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Produce => "produce",
        Kind::Fetch => "fetch",
        Kind::EndToEnd => "produce-to-consume",
    }
}

/// The load's name as part of a figure's name.
pub fn figure_name(kind: Kind) -> String {
    name(kind).replace('-', "_")
}

fn record_broken_off(
    recorder: &mut Recorder,
    measured: &Measured,
    label: &str,
    failure: &ExperimentError,
) {
    let load = name(measured.plan.kind);
    let after = measured.after.as_secs_f64();
    let tally = &measured.tally;
    recorder.figure("broken_off_after", after, unit::SECONDS.told());
    let latency = format!("{}_latency_until_broken_off", figure_name(measured.plan.kind));
    recorder.latency(&latency, &tally.latencies);
    recorder.note(&format!(
        "Partial: {load} at {label} broke off after {after:.1} s, with {} requests \
         answered and {} not: {failure}. Points before it are whole; those after it are \
         missing.",
        tally.responses() - tally.failed_count(),
        tally.open() + tally.failed_count(),
    ));
}

fn record_closed_loop(recorder: &mut Recorder, observed: &Observed) {
    let measured = &observed.measured;
    recorder.figure("maximum_rate", measured.answered_rate(), REQUESTS_PER_SECOND);
    recorder.figure("maximum_throughput", measured.bytes_rate().round(), unit::BYTES_PER_SECOND);
    if let Some(cost) = observed.cost() {
        recorder.figure("maximum_server_cpu", cost.cores(), CORES);
    }
    recorder.figure("maximum_generator_busy", measured.busy(), unit::RATIO);
    let is_bottleneck = u64::from(measured.bottleneck().is_some());
    recorder.figure("maximum_generator_is_bottleneck", is_bottleneck, unit::COUNT.told());
}

fn record_open_loop(recorder: &mut Recorder, observed: &Observed, offered: f64) {
    let measured = &observed.measured;
    let of = figure_name(observed.measured.plan.kind);
    observed.record(&of, recorder);
    recorder.figure("offered_rate", offered, REQUESTS_PER_SECOND.told());
    recorder.figure("throughput", measured.bytes_rate().round(), unit::BYTES_PER_SECOND.told());
    if let Some(cost) = observed.cost() {
        recorder.figure("server_cpu_seconds", cost.cpu.as_secs_f64(), unit::SECONDS.told());
    }
    if let Some(memory) = observed.memory() {
        recorder.figure("server_memory", memory, unit::BYTES.told());
    }
    let generator = measured.busy() * measured.wall.as_secs_f64();
    recorder.figure("generator_cpu_seconds", generator, unit::SECONDS.told());
    let p99 = measured.tally.latencies.total().value_at_quantile(0.99);
    if measured.bottleneck().is_some() {
        recorder.figure(&format!("{of}_latency_p99_of_a_late_generator"), p99, unit::NS.told());
    }

    // The check is on the difference, so that all points share one line of the report.
    let beside =
        measured.tally.scheduled_count().abs_diff(scheduled(offered, measured.plan.length()));
    let source = "an open loop offers what its rate says, whatever becomes of it";
    recorder.expect("requests_beside_the_schedule", beside, 0, source);
}

fn row(label: &str, observed: &Observed) -> Vec<String> {
    let measured = &observed.measured;
    let latencies = measured.tally.latencies.total();
    let ms = |quantile| format!("{:.3}", f64_of(latencies.value_at_quantile(quantile)) / 1e6);
    let cost = observed.cost();
    let or_none = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let mark = match (&measured.broken_off, measured.bottleneck(), measured.tally.open()) {
        (Some(_), _, _) => "broke off".to_owned(),
        (None, Some(why), _) => format!("generator: {why}"),
        (None, None, 0) => String::new(),
        (None, None, open) => format!("{open} unanswered"),
    };
    vec![
        label.to_owned(),
        match measured.plan.pace {
            Pace::Rate(rate) => format!("{rate:.0}"),
            Pace::Closed { .. } => "closed loop".to_owned(),
        },
        format!("{:.0}", measured.answered_rate()),
        format!("{:.1}", measured.bytes_rate() / 1e6),
        ms(0.5),
        ms(0.99),
        ms(0.999),
        ms(1.0),
        or_none(cost.map(|cost| format!("{:.2}", cost.cores()))),
        or_none(
            cost.filter(|cost| 0 < cost.bytes).map(|cost| format!("{:.2}", cost.per_gigabyte())),
        ),
        or_none(observed.memory().map(|bytes| format!("{:.1}", f64_of(bytes) / 1e6))),
        format!("{:.0} %", 100.0 * measured.busy()),
        mark,
    ]
}
