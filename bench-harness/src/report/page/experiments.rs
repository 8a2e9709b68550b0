//! A section each for segment rolling, the sparse index and retention.

use std::ops::RangeInclusive;

use hdrhistogram::Histogram;
use itertools::{Itertools, iproduct};
use serde_json::Value;

use super::contender::{AGAINST_PLAIN, Contender, MAIN, OPPONENT, URINGLOG, label_of};
use super::keys::LONE_WRITES;
use super::row::{ExperimentFigures, Only, Row, Scope, amount, only};
use super::{Page, pauses, setup};
use crate::measure::f64_of;
use crate::record::Picture;
use crate::record::latency::total;
use crate::report::chart::{Axis, Chart, Curve, Panel, Point, Scale, digits, factor};
use crate::report::load::{LatencyFile, Run};
use crate::report::markdown::plain;
use crate::report::{Form, pictures, select};

/// A percentile is drawn only if at least this many values lie above it.
const ABOVE_MIN: f64 = 10.0;
const BINS_A_DECADE: f64 = 12.0;
const QUANTILES: [&str; 2] = ["p50", "p90"];
const COLD: &str = "read_at_offset_cold";
const LOOKUPS: &str = "offset lookups";

/// An experiment's result, which its heading states.
#[derive(Default)]
struct Finding<'a> {
    statement: String,
    /// The sizes from which the statement follows. They are the same with every engine.
    rows: Vec<Row<'a>>,
}

/// A kind of request whose latency an experiment records.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Request {
    /// The name of the recorded latency.
    latency: &'static str,
    /// The name on the page.
    label: &'static str,
    /// The kind of work, as the report's first sentence names it.
    work: &'static str,
}

/// The latencies of one contender and kind of request, in one round.
struct Distribution {
    contender: Contender,
    request: Request,
    histogram: Histogram<u64>,
    /// Whether pauses of the machine have spoiled all rounds.
    is_paused: bool,
}

struct Subject {
    experiment: &'static str,
    title: &'static str,
    /// The name of the picture that the experiment declares for the phenomenon.
    phenomenon_picture: &'static str,
    /// The name of the picture that it declares for the latencies.
    latency_picture: &'static str,
    /// The kind of request that the section is about comes first.
    requests: [Request; 2],
    /// Derives the finding from the figures and the parameters of the phenomenon's picture.
    finding: for<'a> fn(&ExperimentFigures<'a>, &Only) -> Option<Finding<'a>>,
}

const SUBJECTS: [Subject; 3] = [
    Subject {
        experiment: "roll-by-size",
        title: "Segment rolling",
        phenomenon_picture: "active-segment",
        latency_picture: "wire-roll-latency",
        requests: [
            Request {
                latency: "wire_append_that_rolls",
                label: "appends that roll a segment",
                work: "segment rolls",
            },
            Request { latency: "wire_other_append", label: "other appends", work: LONE_WRITES },
        ],
        finding: rolling,
    },
    Subject {
        experiment: "sparse-index",
        title: "The sparse index",
        phenomenon_picture: "interval-trade",
        latency_picture: "fetch-latency",
        requests: [
            Request { latency: "read_at_offset", label: "offset lookups in memory", work: LOOKUPS },
            Request { latency: COLD, label: "offset lookups on disk", work: LOOKUPS },
        ],
        finding: index,
    },
    Subject {
        experiment: "retention",
        title: "Retention",
        phenomenon_picture: "stages-by-size",
        latency_picture: "pass-append-latency",
        requests: [
            Request {
                latency: "append_during_pass",
                label: "appends during deletion",
                work: "writes during deletions",
            },
            Request {
                latency: "append_before_pass",
                label: "appends before deletion",
                work: LONE_WRITES,
            },
        ],
        finding: retention,
    },
];

fn rolling<'a>(source: &ExperimentFigures<'a>, _: &Only) -> Option<Finding<'a>> {
    let rolling = source.row("", "wire_append_that_rolls_p50", &[]);
    let others = source.row("", "wire_other_append_p50", &[]);
    let ratio_of = |contender| Some(rolling.median(contender)? / others.median(contender)?);
    let times = factor(ratio_of(URINGLOG).or_else(|| ratio_of(OPPONENT))?);
    let statement = format!("an append that rolls takes {times} times as long as another one");
    Some(Finding { statement: source.scope().with_name(&statement), rows: Vec::new() })
}

fn index<'a>(source: &ExperimentFigures<'a>, drawn: &Only) -> Option<Finding<'a>> {
    let by_default = [drawn, &only("sweep_intervals", 4096)].concat();
    let log = source.row("size of the segment", "sweep_log_bytes", &by_default);
    let index = source.row("size of its index", "sweep_index_bytes", &by_default);
    let scan = source.row("scanned by a lookup, mean", "walked_bytes_mean", &by_default);
    let statement = format!(
        "with batches of {} it takes {} % of a segment's size, and a lookup scans {}",
        amount(log.parameter("sweep_batches")?, "bytes"),
        digits(100.0 * index.value()? / log.value()?),
        amount(scan.value()?, "bytes"),
    );
    Some(Finding { statement, rows: vec![log, index, scan] })
}

fn retention<'a>(source: &ExperimentFigures<'a>, drawn: &Only) -> Option<Finding<'a>> {
    let mut kept = source.row("", "kept_bytes", drawn);
    let limit = kept.parameter("retention_bytes")?;
    kept.label = format!("kept under a limit of {}", amount(limit, "bytes"));
    let times = factor(kept.value()? / limit);
    let statement =
        format!("only whole segments are deleted, so this log keeps {times} times its limit");
    Some(Finding { statement, rows: vec![kept] })
}

/// Adds the sections that the runs have data for.
pub(super) fn sections(page: &mut Page, scope: Scope) {
    for subject in &SUBJECTS {
        if let Some(source) = scope.experiment(subject.experiment) {
            subject.section(page, scope, &source);
        }
    }
}

pub(super) fn has_section(experiment: &str) -> bool {
    SUBJECTS.iter().any(|subject| subject.experiment == experiment)
}

/// Returns the latencies that the sections' tables show.
pub(super) fn median_rows(scope: Scope<'_>) -> Vec<Row<'_>> {
    SUBJECTS.iter().flat_map(|subject| subject.latency_rows(scope, &["p50"])).collect()
}

/// Returns the quantiles of every latency of the three experiments.
pub(super) fn latency_rows(scope: Scope<'_>) -> Vec<Row<'_>> {
    SUBJECTS.iter().flat_map(|subject| subject.latency_rows(scope, &QUANTILES)).collect()
}

/// Returns the sizes from which the sections' headings follow.
pub(super) fn size_rows(scope: Scope<'_>) -> Vec<Row<'_>> {
    let rows = |subject: &Subject| Some(subject.found(&scope.experiment(subject.experiment)?).rows);
    SUBJECTS.iter().filter_map(rows).flatten().collect()
}

/// Returns the histograms that the sections are drawn from.
pub fn logs(run: &Run) -> Vec<LatencyFile<'_>> {
    let scope = Scope { runs: std::slice::from_ref(run), file_system: None };
    let mut logs = Vec::new();
    for subject in &SUBJECTS {
        let Some(source) = scope.experiment(subject.experiment) else { continue };
        let Some(picture) = declared(&source, subject.latency_picture) else { continue };
        for request in subject.requests {
            logs.extend(files(&source, request.latency, &picture.only));
        }
    }
    logs
}

impl Subject {
    fn section(&self, page: &mut Page, scope: Scope, source: &ExperimentFigures) {
        let statement = self.found(source).statement;
        if statement.is_empty() {
            page.heading(self.title);
        } else {
            let heading = format!("{}: {statement}", self.title);
            page.heading(&heading);
            page.summarize(&heading);
        }

        let requests = self.valid_requests(source);
        if requests.len() < self.requests.len() {
            page.leave_out("Nothing was read from a device", "cold lookups".to_owned());
        }
        for disk in scope.disks() {
            page.compare(disk, &self.latency_rows(disk, &["p50"]), &MAIN, &[AGAINST_PLAIN]);
        }

        let phenomenon = declared(source, self.phenomenon_picture);
        if let Some((picture, chart)) = phenomenon.and_then(|picture| drawn(source, picture)) {
            page.show(self.experiment, &chart, &picture.see);
        }
        if let Some(picture) = declared(source, self.latency_picture) {
            let main_row = self.latency_row(source, self.requests[0], "p50");
            histograms(page, source, &requests, &main_row, &picture);
        }
    }

    fn found<'a>(&self, source: &ExperimentFigures<'a>) -> Finding<'a> {
        let drawn_with = declared(source, self.phenomenon_picture).map(|picture| picture.only);
        (self.finding)(source, &drawn_with.unwrap_or_default()).unwrap_or_default()
    }

    /// Returns the parameters with which the latencies were measured.
    fn timed_with(&self, source: &ExperimentFigures) -> Vec<(String, Value)> {
        declared(source, self.latency_picture).map(|picture| picture.only).unwrap_or_default()
    }

    /// Returns the kinds of request, but for cold lookups that never reached a device.
    fn valid_requests(&self, source: &ExperimentFigures) -> Vec<Request> {
        let read = source.figures(&format!("{COLD}_device_bytes"), &self.timed_with(source));
        let mut requests = self.requests.to_vec();
        if read.iter().any(|figure| figure.number() == Some(0.0)) {
            requests.retain(|request| request.latency != COLD);
        }
        requests
    }

    fn latency_rows<'a>(&self, scope: Scope<'a>, quantiles: &[&str]) -> Vec<Row<'a>> {
        let Some(source) = scope.experiment(self.experiment) else { return Vec::new() };
        let cases = iproduct!(self.valid_requests(&source), quantiles);
        cases.map(|(request, quantile)| self.latency_row(&source, request, quantile)).collect()
    }

    fn latency_row<'a>(
        &self,
        source: &ExperimentFigures<'a>,
        request: Request,
        quantile: &str,
    ) -> Row<'a> {
        let label = format!("{}, {quantile}", request.label);
        let figure = format!("{}_{quantile}", request.latency);
        let mut row = source.row(&label, &figure, &self.timed_with(source));
        row.work = request.work;
        row.is_main = request == self.requests[0] && quantile == "p50";
        row
    }
}

fn declared(source: &ExperimentFigures, name: &str) -> Option<Picture> {
    let all = pictures(std::slice::from_ref(source.run), &source.place.experiment);
    all.into_iter().find(|picture| picture.name == name)
}

fn files<'a>(source: &ExperimentFigures<'a>, name: &str, only: &Only) -> Vec<LatencyFile<'a>> {
    let all = source.run.latencies(&source.place.experiment).into_iter();
    all.filter(|file| file.latency == name && source.has(file.place, file.parameters, only))
        .collect()
}

/// The phenomenon is the same on every engine, so one is drawn.
fn drawn(source: &ExperimentFigures, picture: Picture) -> Option<(Picture, Chart)> {
    let runs = std::slice::from_ref(source.run);
    let place = source.place;
    let mut charts = select::charts(runs, &place.experiment, &picture).into_iter();
    let is_here = |setting: &select::Setting| {
        setting.mode == place.mode && setting.file_system == place.file_system
    };
    let mut chart = charts.find(|entry| is_here(&entry.0))?.1;
    let engine = chart.panels.first()?.curves.first()?.engine.clone();
    chart.panels.truncate(1);
    chart.panels[0].title.clear();
    chart.panels[0].curves.retain(|curve| curve.engine == engine);
    for curve in &mut chart.panels[0].curves {
        let label = curve.label.trim_start_matches(&format!("{engine}, "));
        curve.label = label.replace("walked bytes mean", "bytes that a lookup scans");
    }
    chart.subtitle = format!("Read from the files that {} wrote", label_of(&engine));
    Some((picture, chart))
}

/// Adds the picture of the latencies. `main_row` tells which plain files are the opponent.
fn histograms(
    page: &mut Page,
    source: &ExperimentFigures,
    requests: &[Request],
    main_row: &Row,
    picture: &Picture,
) {
    let mut distributions = Vec::new();
    let contenders = [URINGLOG].into_iter().chain(main_row.opponent());
    for (request, contender) in iproduct!(requests.iter().copied(), contenders) {
        let mut files = files(source, request.latency, &picture.only);
        files.retain(|file| file.place.engine == contender.engine);
        let is_paused = files.iter().all(pauses::has_spoiled_latency);
        if !is_paused {
            files.retain(|file| !pauses::has_spoiled_latency(file));
        }
        if let Some(histogram) = median_round(&files).filter(|histogram| !histogram.is_empty()) {
            distributions.push(Distribution { contender, request, histogram, is_paused });
        }
    }
    let Some(first) = distributions.first() else { return };
    let title = format!("The latency of {}", first.request.label);
    let subtitle = format!("Each curve shows one typical round; {}", setup::subtitle(source));
    let chart = Chart { title, subtitle, panels: panels(&distributions, first.request) };
    let experiment = &source.place.experiment;
    page.show(&format!("{experiment}-latency"), &chart, &picture.see);

    if page.layout.form != Form::SingleFile {
        let folder = page.layout.link(&source.run.folder.join(experiment));
        let logs = requests.iter().map(|request| format!("`{}.*.hlog`", request.latency));
        page.paragraph(&format!(
            "The raw logs are {} in [{}](<{folder}>).",
            logs.collect_vec().join(" and "),
            plain(&folder),
        ));
    }
}

/// Returns the histogram of the round with the median p90. In a sum of all rounds, the tail would
/// be that of the machine's worst minute.
fn median_round(files: &[LatencyFile]) -> Option<Histogram<u64>> {
    let rounds = files.iter().map(|file| total(file.slices().iter().map(|slice| &slice.histogram)));
    rounds.sorted_by_key(|histogram| histogram.value_at_quantile(0.9)).nth(files.len() / 2)
}

/// Returns the histogram of the `main` kind of request, and the percentiles of all kinds.
fn panels(distributions: &[Distribution], main: Request) -> Vec<Panel> {
    let time = || Axis::log("latency", Scale::Time);
    let share = Axis::linear(&format!("% of {}", main.label), Scale::Plain);
    let mut shares = Panel::new(time(), share);
    let mut percentiles = Panel::new(Axis::log("percentile", Scale::Percentile), time());

    let of_main = distributions.iter().filter(|distribution| distribution.request == main);
    let histograms = of_main.map(|distribution| &distribution.histogram).collect_vec();
    let least = histograms.iter().map(|histogram| histogram.min()).min().unwrap_or(1);
    let most = histograms.iter().map(|histogram| histogram.max()).max().unwrap_or(1);
    let bins = bin_of(least) - 1.0..=bin_of(most) + 1.0;

    for Distribution { contender, request, histogram, is_paused } in distributions {
        let name = if *contender == URINGLOG { "io_uring" } else { "without io_uring" };
        let count = f64_of(histogram.len());
        let curve = |label, points| Curve { label, engine: contender.engine.to_owned(), points };
        let mut points = select::percentile_points(histogram);
        // The minimum is left out because it is down to chance. So is a curve with too few values
        // to reach the median.
        points.retain(|point| 1.0 < point.x && point.x.max(2.0) * ABOVE_MIN <= count);
        if !is_paused {
            percentiles.curves.push(curve(format!("{name}, {}", request.label), points));
        }
        if *request == main {
            shares.curves.push(curve(format!("{name} (n={count})"), steps(histogram, &bins)));
        }
    }
    [shares, percentiles].into_iter().filter(|panel| !panel.is_empty()).collect()
}

/// Returns the number of the logarithmic bin that holds a latency.
fn bin_of(nanoseconds: u64) -> f64 {
    (f64_of(nanoseconds).log10() * BINS_A_DECADE).floor()
}

/// Returns the outline of a histogram: for each bin its share in percent, at both of its edges.
fn steps(histogram: &Histogram<u64>, bins: &RangeInclusive<f64>) -> Vec<Point> {
    let mut points = Vec::new();
    let mut bin = *bins.start();
    while bins.contains(&bin) {
        let buckets = histogram.iter_recorded();
        let within = buckets.filter(|bucket| bin_of(bucket.value_iterated_to()) == bin);
        let count = within.map(|bucket| bucket.count_at_value()).sum();
        let y = 100.0 * f64_of(count) / f64_of(histogram.len());
        for edge in [bin, bin + 1.0] {
            let x = 10_f64.powf(edge / BINS_A_DECADE);
            points.push(Point { x, low: y, y, high: y });
        }
        bin += 1.0;
    }
    points
}
