//! A section each for segment rolling, the sparse index and retention.

use hdrhistogram::Histogram;
use itertools::Itertools;

use super::Page;
use super::ratio::{Direction, Ratio};
use super::row::{CONTENDERS, Only, PLAIN, RING, Row, Source, amount, compared};
use crate::measure::f64_of;
use crate::record::Picture;
use crate::record::latency::total;
use crate::report::chart::{Axis, Chart, Curve, Panel, Point, Scale, digits, factor};
use crate::report::load::{LatencyFile, Run};
use crate::report::markdown::plain;
use crate::report::{pictures, select};

/// A percentile is drawn if so many values lie above it.
const ABOVE_MIN: f64 = 10.0;
const BINS_A_DECADE: f64 = 12.0;
const QUANTILES: [&str; 2] = ["p50", "p90"];
const COLD: &str = "read_at_offset_cold";

struct Subject {
    experiment: &'static str,
    title: &'static str,
    /// The pictures that the experiment declares for the phenomenon and for the latencies.
    pictures: [&'static str; 2],
    /// Names and what they are of; the one that the section is about comes first.
    latencies: [(&'static str, &'static str); 2],
    /// From the figures, and the parameters of the phenomenon's picture.
    finding: fn(&Source, &Only) -> Option<String>,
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

fn rolling(source: &Source, _: &Only) -> Option<String> {
    let rolls = source.row("", "wire_append_that_rolls_p50", &[]);
    let others = source.row_like(&rolls, "", "wire_other_append_p50", &[]);
    let at = rolls.cells.iter().position(Option::is_some)?;
    let ratio = Ratio::paired(&rolls.get(at)?.values, &others.get(at)?.values)?;
    let (name, times) = (CONTENDERS[at].name, factor(ratio.of.median));
    let found = match ratio.direction {
        Direction::Level => format!("are {}", ratio.against("the others")),
        Direction::Open => format!("took {times}× as long as the others in this run"),
        Direction::Higher | Direction::Lower => format!("take {times}× as long as the others"),
    };
    Some(format!("with {name}, appends that roll {found}"))
}

fn index(source: &Source, only: &Only) -> Option<String> {
    let only = [only, &[("sweep_intervals".to_owned(), serde_json::Value::from(4096))]].concat();
    let value = |name| source.figures(name, &only).first()?.number();
    let percent = digits(100.0 * value("sweep_index_bytes")? / value("sweep_log_bytes")?);
    let scanned = amount(value("walked_bytes_mean")?, "bytes");
    let parameters = &source.figures("sweep_log_bytes", &only).first()?.parameters;
    let batch = amount(parameters.get("sweep_batches")?.as_f64()?, "bytes");
    Some(format!(
        "by default, with batches of {batch}, it takes {percent} % of the log's size and a lookup \
         scans {scanned}"
    ))
}

fn retention(source: &Source, only: &Only) -> Option<String> {
    let kept = *source.figures("kept_bytes", only).first()?;
    let times = factor(kept.number()? / kept.parameters.get("retention_bytes")?.as_f64()?);
    Some(format!("only whole segments are deleted, so this log keeps {times}× its size limit"))
}

/// Adds the sections that the runs have data for.
pub fn sections(page: &mut Page, runs: &[Run]) {
    for subject in &SUBJECTS {
        let Some(source) = Source::of(runs, subject.experiment) else { continue };
        let [phenomenon, latency] = subject.pictures.map(|it| declared(&source, it));
        let finding =
            (subject.finding)(&source, phenomenon.as_ref().map_or(&[][..], |it| &it.only));
        let finding = finding.map_or_else(String::new, |it| format!(": {it}"));
        page.text += &format!("## {}{finding}\n\n", subject.title);
        if let Some((picture, chart)) = phenomenon.and_then(|it| drawn(&source, it)) {
            page.show(subject.experiment, &chart, &picture.see);
        }
        if let Some(picture) = latency {
            latencies(page, &source, subject, &picture);
        }
    }
}

/// The histograms that the sections are drawn from.
pub fn logs(run: &Run) -> Vec<LatencyFile<'_>> {
    let of = |subject: &Subject| {
        let source = Source::of(std::slice::from_ref(run), subject.experiment)?;
        let picture = declared(&source, subject.pictures[1])?;
        Some(subject.latencies.map(|it| files(&source, it.0, &picture.only)))
    };
    SUBJECTS.iter().filter_map(of).flatten().flatten().collect()
}

fn declared(source: &Source, name: &str) -> Option<Picture> {
    let all = pictures(std::slice::from_ref(source.run), &source.place.experiment);
    all.into_iter().find(|it| it.name == name)
}

fn files<'a>(source: &Source<'a>, name: &str, only: &Only) -> Vec<LatencyFile<'a>> {
    let all = source.run.latencies(&source.place.experiment).into_iter();
    all.filter(|it| it.latency == name && source.has(it.place, it.parameters, only)).collect()
}

/// The phenomenon is the same on every engine, so one is drawn.
fn drawn(source: &Source, picture: Picture) -> Option<(Picture, Chart)> {
    let (runs, place) = (std::slice::from_ref(source.run), source.place);
    let mut charts = select::charts(runs, &place.experiment, &picture).into_iter();
    let is_here =
        |it: &select::Setting| it.tier == place.tier && it.file_system == place.file_system;
    let mut chart = charts.find(|it| is_here(&it.0))?.1;
    let engine = chart.panels.first()?.curves.first()?.engine.clone();
    chart.panels.truncate(1);
    chart.panels[0].title.clear();
    chart.panels[0].curves.retain(|it| it.engine == engine);
    for curve in &mut chart.panels[0].curves {
        let label = curve.label.trim_start_matches(&format!("{engine}, "));
        curve.label = label.replace("walked bytes mean", "bytes that a lookup scans");
    }
    chart.subtitle = format!("Read from the files that the engine {engine} wrote");
    Some((picture, chart))
}

fn latencies(page: &mut Page, source: &Source, subject: &Subject, picture: &Picture) {
    let (only, mut kinds) = (&picture.only, subject.latencies.to_vec());
    let read = source.figures(&format!("{COLD}_device_bytes"), only);
    if read.iter().any(|it| it.number() == Some(0.0)) {
        kinds.retain(|it| it.0 != COLD);
        page.leave_out("Nothing was read from a device", "cold fetches".to_owned());
    }
    let lead = source.row("", &format!("{}_p50", kinds[0].0), only);
    let rows = kinds.iter().flat_map(|(name, words)| {
        let row =
            |it| source.row_like(&lead, &format!("{words}, {it}"), &format!("{name}_{it}"), only);
        QUANTILES.map(row)
    });
    let rows: Vec<Row> = rows.collect();
    let mut histograms = Vec::new();
    for (name, words) in &kinds {
        for at in [RING, PLAIN] {
            let Some(cell) = &lead.cells[at] else { continue };
            let mut files = files(source, name, only);
            files.retain(|it| it.place.engine == cell.engine);
            histograms.extend(median_round(&files).map(|it| (at, *words, it)));
        }
    }
    histograms.retain(|it| !it.2.is_empty());
    if let Some((_, words, _)) = histograms.first() {
        let shown = rows.iter().find(|it| it.what.starts_with(words));
        let title = match shown.and_then(|it| it.ratio(RING, PLAIN)) {
            Some(it) => {
                format!("For {words}, io_uring's median is {}", it.against("that of plain files"))
            }
            None => format!("The latency of {words}"),
        };
        let subtitle = format!("Each curve is the median round by p90; {}", super::setting(source));
        let chart = Chart { title, subtitle, panels: panels(&histograms, words) };
        page.show(&format!("{}-latency", subject.experiment), &chart, &picture.see);
    }
    page.text += &compared("latency", &rows);
    if let Some(cell) = &lead.cells[PLAIN] {
        page.text += &format!("Plain files are `{}` here. ", super::answer::options(cell.engine));
    }
    let folder = page.layout.link(&source.run.folder.join(subject.experiment));
    let names: Vec<_> = kinds.iter().map(|it| format!("`{}.*.hlog`", it.0)).collect();
    let (name, names) = (plain(&folder), names.join(" and "));
    page.text += &format!("The raw logs are {names} in [{name}](<{folder}>).\n\n");
    page.rows.extend(rows);
}

/// In a sum of all rounds, the tail would be that of the machine's worst minute.
fn median_round(files: &[LatencyFile]) -> Option<Histogram<u64>> {
    let rounds = files.iter().map(|file| total(file.slices().iter().map(|it| &it.histogram)));
    rounds.sorted_by_key(|it| it.value_at_quantile(0.9)).nth(files.len() / 2)
}

/// The histogram of one kind of request, and the percentiles of all kinds.
fn panels(histograms: &[(usize, &str, Histogram<u64>)], first: &str) -> Vec<Panel> {
    let time = || Axis::log("latency", Scale::Time);
    let mut shares = Panel::new(time(), Axis::linear(&format!("% of {first}"), Scale::Plain));
    let mut percentiles = Panel::new(Axis::log("percentile", Scale::Percentile), time());
    let edge = |bin: f64| 10f64.powf(bin / BINS_A_DECADE);
    let bin = |value: u64| (f64_of(value).log10() * BINS_A_DECADE).floor();
    let both = || histograms.iter().filter(|it| it.1 == first).map(|it| &it.2);
    let from = bin(both().map(Histogram::min).min().unwrap_or(1)) - 1.0;
    let to = bin(both().map(Histogram::max).max().unwrap_or(1)) + 1.0;
    for (at, words, histogram) in histograms {
        let (name, count) = (CONTENDERS[*at].name, f64_of(histogram.len()));
        let curve =
            |label, points| Curve { label, engine: CONTENDERS[*at].engines[0].into(), points };
        let mut points = select::percentile_points(histogram);
        // The least value is chance, and a line that ends before the median says nothing.
        points.retain(|it| 1.0 < it.x && it.x.max(2.0) * ABOVE_MIN <= count);
        percentiles.curves.push(curve(format!("{name}, {words}"), points));
        if *words == first {
            let step = |number: f64| {
                let within =
                    histogram.iter_recorded().filter(|it| bin(it.value_iterated_to()) == number);
                let y = 100.0 * f64_of(within.map(|it| it.count_at_value()).sum()) / count;
                [edge(number), edge(number + 1.0)].map(|x| Point { x, low: y, y, high: y })
            };
            let bins = (0..).map(|it| from + f64::from(it)).take_while(|it| *it <= to);
            shares
                .curves
                .push(curve(format!("{name} (n = {count})"), bins.flat_map(step).collect()));
        }
    }
    [shares, percentiles].into_iter().filter(|it| !it.is_empty()).collect()
}
