//! A section each for segment rolling, the sparse index and retention.

use hdrhistogram::Histogram;
use itertools::{Itertools, iproduct};

use super::Page;
use super::row::{Contender, ExperimentFigures, Only, PLAIN, RING, Row, amount, only};
use crate::measure::f64_of;
use crate::record::Picture;
use crate::record::latency::total;
use crate::report::chart::{Axis, Chart, Curve, Panel, Point, Scale, digits, factor};
use crate::report::load::{LatencyFile, Run};
use crate::report::markdown::plain;
use crate::report::{pictures, select};

/// A percentile is drawn only if at least this many values lie above it.
const ABOVE_MIN: f64 = 10.0;
const BINS_A_DECADE: f64 = 12.0;
const QUANTILES: [&str; 2] = ["p50", "p90"];
const COLD: &str = "read_at_offset_cold";
/// With one request in flight, plain files do best when they sync on the shard's own thread.
const PLAIN_FORMS: [Contender; 2] = [("plain-file", PLAIN.1), PLAIN];

/// A heading's statement, and the rows besides latencies from which it follows.
type Finding<'a> = Option<(String, Vec<Row<'a>>)>;

struct Subject {
    experiment: &'static str,
    title: &'static str,
    /// The pictures that the experiment declares for the phenomenon and for the latencies.
    pictures: [&'static str; 2],
    /// Each latency's recorded name and its name on the page. The one that the section is about
    /// comes first.
    latencies: [(&'static str, &'static str); 2],
    /// Derives the finding from the figures and the parameters of the phenomenon's picture.
    finding: for<'a> fn(&ExperimentFigures<'a>, &Only) -> Finding<'a>,
}

const SUBJECTS: [Subject; 3] = [
    Subject {
        experiment: "roll-by-size",
        title: "Segment rolling",
        pictures: ["active-segment", "wire-roll-latency"],
        latencies: [
            ("wire_append_that_rolls", "appends that roll"),
            ("wire_other_append", "other appends"),
        ],
        finding: rolling,
    },
    Subject {
        experiment: "sparse-index",
        title: "The sparse index",
        pictures: ["interval-trade", "fetch-latency"],
        latencies: [("read_at_offset", "cached fetches"), (COLD, "cold fetches")],
        finding: index,
    },
    Subject {
        experiment: "retention",
        title: "Retention",
        pictures: ["stages-by-size", "pass-append-latency"],
        latencies: [
            ("append_during_pass", "appends during deletion"),
            ("append_before_pass", "appends before deletion"),
        ],
        finding: retention,
    },
];

fn rolling<'a>(source: &ExperimentFigures<'a>, _: &Only) -> Finding<'a> {
    let median = |name| Some(source.row("", name, &[]).get(RING)?.of.median);
    let times = factor(median("wire_append_that_rolls_p50")? / median("wire_other_append_p50")?);
    Some((
        format!("with io_uring, the median append takes {times} times as long if it rolls"),
        vec![],
    ))
}

fn index<'a>(source: &ExperimentFigures<'a>, drawn: &Only) -> Finding<'a> {
    let by_default = [drawn, &only("sweep_intervals", 4096)].concat();
    let log = source.row("size of the segment", "sweep_log_bytes", &by_default);
    let index = source.row("size of its index", "sweep_index_bytes", &by_default);
    let scan = source.row("scanned by a lookup, mean", "walked_bytes_mean", &by_default);
    let text = format!(
        "with batches of {} it takes {} % of a segment's size, and a lookup scans {}",
        amount(log.parameter("sweep_batches")?, "bytes"),
        digits(100.0 * index.value()? / log.value()?),
        amount(scan.value()?, "bytes"),
    );
    Some((text, vec![log, index, scan]))
}

fn retention<'a>(source: &ExperimentFigures<'a>, drawn: &Only) -> Finding<'a> {
    let mut kept = source.row("", "kept_bytes", drawn);
    let limit = kept.parameter("retention_bytes")?;
    kept.what = format!("kept under a limit of {}", amount(limit, "bytes"));
    let times = factor(kept.value()? / limit);
    Some((
        format!("only whole segments are deleted, so this log keeps {times} times its limit"),
        vec![kept],
    ))
}

/// Adds the sections that the runs have data for.
pub fn sections(page: &mut Page, runs: &[Run]) {
    for subject in &SUBJECTS {
        let Some(source) = ExperimentFigures::of(runs, subject.experiment) else { continue };
        let [phenomenon, latency] = subject.pictures.map(|name| declared(&source, name));
        let [drawn_with, timed_with] = [&phenomenon, &latency]
            .map(|picture| picture.as_ref().map_or(&[][..], |picture| &picture.only));
        let finding = (subject.finding)(&source, drawn_with)
            .map(|finding| (format!(": {}", finding.0), finding.1));
        let (finding, mut rows) = finding.unwrap_or_default();
        page.text += &format!("## {}{finding}\n\n", subject.title);
        let mut kinds = subject.latencies.to_vec();
        let read = source.figures(&format!("{COLD}_device_bytes"), timed_with);
        if read.iter().any(|figure| figure.number() == Some(0.0)) {
            kinds.retain(|kind| kind.0 != COLD);
            page.left_out.push(("Nothing was read from a device", "cold fetches".to_owned()));
        }
        rows.extend(iproduct!(&kinds, QUANTILES).map(|((name, words), quantile)| {
            source.row(&format!("{words}, {quantile}"), &format!("{name}_{quantile}"), timed_with)
        }));
        let has = |form: &Contender| rows.iter().any(|row| row.get(*form).is_some());
        let contenders = [RING, PLAIN_FORMS.into_iter().find(has).unwrap_or(PLAIN_FORMS[0])];
        page.compare(&rows, &[&contenders[..], &[("kafka", "Kafka")]].concat());
        if let Some((picture, chart)) = phenomenon.and_then(|picture| drawn(&source, picture)) {
            page.show(subject.experiment, &chart, &picture.see);
        }
        if let Some(picture) = latency {
            histograms(page, &source, &kinds, contenders, &picture);
        }
    }
}

/// The histograms that the sections are drawn from.
pub fn logs(run: &Run) -> Vec<LatencyFile<'_>> {
    let of = |subject: &Subject| {
        let source = ExperimentFigures::of(std::slice::from_ref(run), subject.experiment)?;
        let picture = declared(&source, subject.pictures[1])?;
        Some(subject.latencies.map(|kind| files(&source, kind.0, &picture.only)))
    };
    SUBJECTS.iter().filter_map(of).flatten().flatten().collect()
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
    chart.subtitle = format!("Read from the files that the engine {engine} wrote");
    Some((picture, chart))
}

fn histograms(
    page: &mut Page,
    source: &ExperimentFigures,
    kinds: &[(&str, &str)],
    contenders: [Contender; 2],
    picture: &Picture,
) {
    let experiment = &source.place.experiment;
    let all = Vec::from_iter(iproduct!(kinds, contenders).filter_map(|((name, words), of)| {
        let mut files = files(source, name, &picture.only);
        files.retain(|file| file.place.engine == of.0);
        Some((of, *words, median_round(&files).filter(|histogram| !histogram.is_empty())?))
    }));
    let Some((_, words, _)) = all.first() else { return };
    let title = format!("The latency of {words}");
    let subtitle = format!("Each curve is the median round by p90; {}", super::setting(source));
    let chart = Chart { title, subtitle, panels: panels(&all, words) };
    page.show(&format!("{experiment}-latency"), &chart, &picture.see);
    let folder = page.layout.link(&source.run.folder.join(experiment));
    page.text += &format!(
        "Plain files are uringlog without io_uring (`{}`). The raw logs are {} in \
         [{}](<{folder}>).\n\n",
        contenders[1].0,
        kinds.iter().map(|kind| format!("`{}.*.hlog`", kind.0)).join(" and "),
        plain(&folder),
    );
}

/// Returns the histogram of the round with the median p90. In a sum of all rounds, the tail would
/// be that of the machine's worst minute.
fn median_round(files: &[LatencyFile]) -> Option<Histogram<u64>> {
    let rounds = files.iter().map(|file| total(file.slices().iter().map(|slice| &slice.histogram)));
    rounds.sorted_by_key(|histogram| histogram.value_at_quantile(0.9)).nth(files.len() / 2)
}

/// The histogram of one kind of request, and the percentiles of all kinds.
fn panels(histograms: &[(Contender, &str, Histogram<u64>)], first: &str) -> Vec<Panel> {
    let time = || Axis::log("latency", Scale::Time);
    let mut shares = Panel::new(time(), Axis::linear(&format!("% of {first}"), Scale::Plain));
    let mut percentiles = Panel::new(Axis::log("percentile", Scale::Percentile), time());
    let edge = |bin: f64| 10f64.powf(bin / BINS_A_DECADE);
    let bin = |value: u64| (f64_of(value).log10() * BINS_A_DECADE).floor();
    let both = || histograms.iter().filter(|entry| entry.1 == first).map(|entry| &entry.2);
    let from = bin(both().map(Histogram::min).min().unwrap_or(1)) - 1.0;
    let to = bin(both().map(Histogram::max).max().unwrap_or(1)) + 1.0;
    for ((engine, name), words, histogram) in histograms {
        let count = f64_of(histogram.len());
        let curve = |label, points| Curve { label, engine: (*engine).to_owned(), points };
        let mut points = select::percentile_points(histogram);
        // The minimum is left out because it is down to chance. So is a curve with too few values
        // to reach the median.
        points.retain(|point| 1.0 < point.x && point.x.max(2.0) * ABOVE_MIN <= count);
        percentiles.curves.push(curve(format!("{name}, {words}"), points));
        if *words == first {
            let step = |number: f64| {
                let within = histogram
                    .iter_recorded()
                    .filter(|bucket| bin(bucket.value_iterated_to()) == number);
                let y = 100.0 * f64_of(within.map(|bucket| bucket.count_at_value()).sum()) / count;
                [edge(number), edge(number + 1.0)].map(|x| Point { x, low: y, y, high: y })
            };
            let bins = (0..).map(|step| from + f64::from(step)).take_while(|edge| *edge <= to);
            shares
                .curves
                .push(curve(format!("{name} (n = {count})"), bins.flat_map(step).collect()));
        }
    }
    [shares, percentiles].into_iter().filter(|panel| !panel.is_empty()).collect()
}
