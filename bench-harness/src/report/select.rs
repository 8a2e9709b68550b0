//! From recorded lines and a declared picture to charts: which data, in which curve.

use std::collections::{BTreeMap, BTreeSet};

use hdrhistogram::Histogram;
use indexmap::IndexMap;
use itertools::Itertools;
use serde_json::Value;

use super::chart::{Axis, Bar, Chart, Curve, Panel, Patch, Point, Scale};
use super::grouped;
use super::load::{LatencyFile, Run, figures_of, lines_of};
use crate::measure::f64_of;
use crate::parameters::shown;
use crate::record::latency::{Slice, total};
use crate::record::{Figure, Kind, Line, Picture, Place};
use crate::registry::EXPERIMENTS;
use crate::stats::spread;

/// More lines than this can't be told apart.
const CURVES_MAX: usize = 12;
/// A parameter of this value or more means "no limit".
const NO_LIMIT: f64 = 1e15;
/// Points of a percentile curve for each power of ten.
const POINTS_A_DECADE: i32 = 20;
/// Rows of a heat map for each power of ten.
const ROWS_A_DECADE: f64 = 8.0;

type Parameters = BTreeMap<String, Value>;

/// A mode and a file system. A picture is drawn separately for each setting.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Setting {
    /// Name of the mode.
    pub mode: String,
    /// Label of the file system.
    pub file_system: String,
}

/// A picture's charts: one for each mode and file system that has data for it.
pub fn charts(runs: &[Run], experiment: &str, picture: &Picture) -> Vec<(Setting, Chart)> {
    let mut drawn = Vec::new();
    for setting in settings(runs, experiment) {
        let source = PictureData { runs, experiment, picture, setting: &setting };
        let panels: Vec<Panel> =
            source.panels().into_iter().filter(|panel| !panel.is_empty()).collect();
        if !panels.is_empty() {
            let subtitle = source.subtitle();
            drawn.push((setting, Chart { title: picture.title.clone(), subtitle, panels }));
        }
    }
    drawn
}

fn settings(runs: &[Run], experiment: &str) -> BTreeSet<Setting> {
    let figures = figures_of(runs, experiment).map(|pair| &pair.1.place);
    let places = figures.chain(lines_of(runs, experiment).filter_map(|pair| pair.1.place()));
    let setting = |place: &Place| Setting {
        mode: place.mode.clone(),
        file_system: place.file_system.clone(),
    };
    places.map(setting).collect()
}

/// Where one picture's data comes from.
struct PictureData<'a> {
    runs: &'a [Run],
    experiment: &'a str,
    picture: &'a Picture,
    setting: &'a Setting,
}

/// The values that tell a curve from the others.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Key {
    run: String,
    engine: String,
    name: String,
    parameters: Parameters,
}

impl PictureData<'_> {
    fn panels(&self) -> Vec<Panel> {
        match &self.picture.draw {
            Kind::Percentiles { latencies } => vec![self.percentiles(latencies)],
            Kind::Timeline { series, events } => self.timeline(series, events),
            Kind::HeatMap { latency } => self.heat_maps(latency),
            Kind::Scaling { figures, against } => vec![self.scaling(figures, against)],
            Kind::Bars { figures, by } => vec![self.bars(figures, by.as_deref())],
        }
    }

    fn subtitle(&self) -> String {
        let what = match self.picture.draw {
            Kind::Percentiles { .. } => "All rounds together",
            Kind::Timeline { .. } => "First round",
            Kind::HeatMap { .. } => "First round; the stronger the colour, the more requests",
            Kind::Scaling { .. } | Kind::Bars { .. } => "Median and range of the rounds",
        };
        match self.setting.mode.as_str() {
            "none" => format!("{what}; {}", self.setting.file_system),
            mode => format!("{what}; {}, {mode} mode", self.setting.file_system),
        }
    }

    /// A parameter in words, with its unit unless its name has it.
    fn worded(&self, parameter: &str) -> String {
        let known = EXPERIMENTS.iter().filter(|experiment| experiment.name == self.experiment);
        let known = known
            .flat_map(|experiment| experiment.parameters)
            .find(|declared| declared.name == parameter);
        let name = parameter.trim_start_matches("cost_").trim_start_matches("sweep_");
        match (name, known.map_or("", |declared| declared.unit)) {
            ("rate" | "fixed_rate", _) => "offered requests/s".to_owned(),
            ("percent", _) => "percent of the maximum".to_owned(),
            ("intervals", _) => "index.interval.bytes".to_owned(),
            ("depth", _) => "operations in flight".to_owned(),
            (_, unit) if name.contains(unit) => name.replace('_', " "),
            (_, unit) => format!("{}, {unit}", name.replace('_', " ")),
        }
    }

    fn is_here(&self, place: &Place, parameters: &Parameters) -> bool {
        let Setting { mode, file_system } = self.setting;
        place.experiment == self.experiment
            && place.mode == *mode
            && place.file_system == *file_system
            && self.picture.only.iter().all(|(name, value)| parameters.get(name) == Some(value))
    }

    fn latencies(&self, names: &[String]) -> Vec<LatencyFile<'_>> {
        let all = self.runs.iter().flat_map(|run| run.latencies(self.experiment));
        all.filter(|line| {
            self.is_here(line.place, line.parameters)
                && names.iter().any(|name| name == line.latency)
        })
        .collect()
    }

    fn percentiles(&self, names: &[String]) -> Panel {
        let files = self.latencies(names);
        let keyed = files.iter().map(|file| {
            let key = key(file.run, file.place, file.latency, file.parameters, &[]);
            (key, total(file.slices().iter().map(|slice| &slice.histogram)))
        });
        let x = Axis::log("percentile", Scale::Percentile);
        let panel = Panel::new(x, Axis::log("latency", Scale::Time));
        with_curves(panel, grouped(keyed), |rounds| percentile_points(&total(rounds.iter())))
    }

    /// The title of the panel that an engine has in a picture over time.
    fn title(&self, run: &Run, place: &Place) -> String {
        match self.runs.len() {
            1 => place.engine.clone(),
            _ => format!("{}, {}", run.label, place.engine),
        }
    }

    fn timeline(&self, series: &[String], events: &[String]) -> Vec<Panel> {
        let mut panels: IndexMap<String, Panel> = IndexMap::new();
        for (run, line) in lines_of(self.runs, self.experiment) {
            let Line::Sample { place, parameters, series: name, unit, seconds, value } = line
            else {
                continue;
            };
            if place.round != 0 || !series.contains(name) || !self.is_here(place, parameters) {
                continue;
            }
            let panel = panels.entry(self.title(run, place));
            let panel = panel.or_insert_with_key(|title| over_time(title, Axis::of_unit(unit)));
            let point = Point { x: *seconds, low: *value, y: *value, high: *value };
            match panel.curves.iter_mut().find(|curve| curve.label == *name) {
                Some(curve) => curve.points.push(point),
                None => {
                    let label = name.clone();
                    let engine = place.engine.clone();
                    panel.curves.push(Curve { label, engine, points: vec![point] });
                }
            }
        }
        for (run, line) in lines_of(self.runs, self.experiment) {
            let Line::Event { place, parameters, event, seconds, label } = line else { continue };
            if place.round != 0 || !events.contains(event) || !self.is_here(place, parameters) {
                continue;
            }
            if let Some(panel) = panels.get_mut(&self.title(run, place)) {
                let label = if label.is_empty() { event } else { label };
                panel.events.push((*seconds, label.clone()));
            }
        }
        panels.into_values().collect()
    }

    fn heat_maps(&self, latency: &str) -> Vec<Panel> {
        let files = self.latencies(&[latency.to_owned()]);
        let first = files.iter().filter(|file| file.place.round == 0);
        let panels = first.unique_by(|file| self.title(file.run, file.place)).map(|file| Panel {
            patches: patches(&file.slices()),
            ..over_time(&self.title(file.run, file.place), Axis::log("latency", Scale::Time))
        });
        panels.collect()
    }

    fn figures(&self, names: &[String]) -> Vec<(&Run, &Figure)> {
        let all = figures_of(self.runs, self.experiment);
        all.filter(|(_, figure)| {
            self.is_here(&figure.place, &figure.parameters) && names.contains(&figure.figure)
        })
        .collect()
    }

    fn scaling(&self, names: &[String], against: &str) -> Panel {
        let figures = self.figures(names);
        let x_of = |figure: &Figure| figure.parameters.get(against).and_then(Value::as_f64);
        let xs: Vec<f64> = figures.iter().filter_map(|(_, figure)| x_of(figure)).collect();
        let stretched = Stretched::of(&xs);
        let keyed = figures.iter().filter_map(|(run, figure)| {
            let key = key(run, &figure.place, &figure.figure, &figure.parameters, &[against]);
            Some((key, (x_of(figure)?, figure.number()?)))
        });
        let unit = figures.first().map_or("", |pair| pair.1.unit.as_str());
        let x = Axis { marks: stretched.marks(), ..Axis::log(&self.worded(against), Scale::Plain) };
        let mut panel = Panel::new(x, Axis::of_unit(unit).logarithmic());
        panel.events = self.marks_within(&xs);
        with_curves(panel, grouped(keyed), |values| scaling_points(values, &stretched))
    }

    /// The picture's marks that lie where there is data.
    fn marks_within(&self, xs: &[f64]) -> Vec<(f64, String)> {
        let is_within = |at: f64| xs.iter().any(|x| *x <= at) && xs.iter().any(|x| at <= *x);
        self.picture.marks.iter().filter(|(at, _)| is_within(*at)).cloned().collect()
    }

    fn bars(&self, names: &[String], by: Option<&str>) -> Panel {
        let mut figures = self.figures(names);
        let has_group =
            |pair: &(&Run, &Figure)| by.is_some_and(|by| pair.1.parameters.contains_key(by));
        if figures.iter().any(has_group) {
            figures.retain(has_group);
        }
        let keyed = figures.iter().filter_map(|(run, figure)| {
            let key = key(run, &figure.place, &figure.figure, &figure.parameters, &[]);
            Some((key, figure.number()?))
        });
        let grouped = grouped(keyed);
        let without = |key: &Key| {
            let mut key = key.clone();
            by.map(|by| key.parameters.remove(by));
            key
        };
        let labels = labels(&grouped.keys().map(without).collect_vec());
        let unit = figures.first().map_or("", |pair| pair.1.unit.as_str());
        let x =
            Axis::linear(&by.map(|name| self.worded(name) + ":").unwrap_or_default(), Scale::Plain);
        let mut panel = Panel::new(x, Axis::of_unit(unit));
        for ((key, values), label) in grouped.into_iter().zip(labels) {
            let Some(of) = spread(&values) else { continue };
            let group = by.and_then(|by| key.parameters.get(by)).map(group_name);
            panel.bars.push(Bar {
                group: group.unwrap_or_default(),
                label,
                engine: key.engine,
                low: of.min,
                value: of.median,
                high: of.max,
            });
        }
        panel
    }
}

/// Adds a curve through the points of each key's values.
fn with_curves<T>(
    mut panel: Panel,
    values: IndexMap<Key, Vec<T>>,
    points: impl Fn(&[T]) -> Vec<Point>,
) -> Panel {
    if CURVES_MAX < values.len() {
        panel.title = format!("The first {CURVES_MAX} of {} lines", values.len());
    }
    let labels = labels(&values.keys().cloned().collect_vec());
    for ((key, values), label) in values.into_iter().zip(labels).take(CURVES_MAX) {
        panel.curves.push(Curve { label, engine: key.engine, points: points(&values) });
    }
    panel
}

fn over_time(title: &str, y: Axis) -> Panel {
    Panel { title: title.to_owned(), ..Panel::new(Axis::linear("time", Scale::Seconds), y) }
}

fn group_name(value: &Value) -> String {
    match value.as_f64() {
        Some(number) if NO_LIMIT <= number => "no limit".to_owned(),
        _ => shown(value),
    }
}

fn key(run: &Run, place: &Place, name: &str, parameters: &Parameters, without: &[&str]) -> Key {
    let mut parameters = parameters.clone();
    parameters.retain(|name, _| !without.contains(&name.as_str()));
    Key { run: run.label.clone(), engine: place.engine.clone(), name: name.to_owned(), parameters }
}

/// Returns the shortest labels that tell the keys apart: the engine, with whatever of run, name and
/// parameters differs.
fn labels(keys: &[Key]) -> Vec<String> {
    let mut varied = keys.iter().flat_map(|key| key.parameters.keys()).unique().collect_vec();
    varied.retain(|name| {
        let value = |key: &Key| key.parameters.get(*name).map(shown).unwrap_or_default();
        // What differs only from run to run is told by the run's name.
        keys.windows(2).any(|pair| pair[0].run == pair[1].run && value(&pair[0]) != value(&pair[1]))
    });
    let runs = !keys.iter().map(|key| &key.run).all_equal();
    let named = !keys.iter().map(|key| &key.name).all_equal();
    let label = |key: &Key| {
        let mut parts = Vec::new();
        parts.extend(runs.then(|| key.run.clone()));
        parts.extend((key.engine != "none").then(|| key.engine.clone()));
        let words = key.name.trim_start_matches("sweep_").replace('_', " ");
        parts.extend((named || key.engine == "none").then_some(words));
        for name in &varied {
            let value = key.parameters.get(*name).map(group_name).unwrap_or_default();
            parts.push(format!("{name}={value}"));
        }
        parts.join(", ")
    };
    keys.iter().map(label).collect()
}

/// Returns the latency at each quantile q, with x = 1/(1-q) running from 1 to the number of values.
/// The last point is the maximum.
pub fn percentile_points(histogram: &Histogram<u64>) -> Vec<Point> {
    if histogram.is_empty() {
        return Vec::new();
    }
    let count = f64_of(histogram.len());
    let at = |step: i32| 10f64.powf(f64::from(step) / f64::from(POINTS_A_DECADE));
    let steps = (0..).map(at).take_while(|step| *step < count).chain([count]);
    let point = |x: f64| {
        let y = f64_of(histogram.value_at_quantile(1.0 - 1.0 / x));
        Point { x, low: y, y, high: y }
    };
    let mut points: Vec<Point> = steps.map(point).collect();
    if let Some(last) = points.last_mut() {
        let most = f64_of(histogram.max());
        *last = Point { low: most, y: most, high: most, ..*last };
    }
    points
}

/// Median and range at each x, zero and "no limit" at their places.
fn scaling_points(values: &[(f64, f64)], stretched: &Stretched) -> Vec<Point> {
    let xs = values.iter().map(|pair| pair.0).sorted_by(f64::total_cmp).dedup();
    let point = |x: f64| {
        let at: Vec<f64> = values.iter().filter(|pair| pair.0 == x).map(|pair| pair.1).collect();
        let of = spread(&at).expect("there is one with this x");
        Point { x: stretched.place(x), low: of.min, y: of.median, high: of.max }
    };
    xs.map(point).collect()
}

/// A logarithmic axis has no place for zero and "no limit"; they get one beside the others.
struct Stretched {
    zero: Option<f64>,
    no_limit: Option<f64>,
}

impl Stretched {
    fn of(xs: &[f64]) -> Stretched {
        let inner = || xs.iter().copied().filter(|value| 0.0 < *value && *value < NO_LIMIT);
        let least = inner().fold(f64::INFINITY, f64::min);
        let most = inner().fold(0.0, f64::max);
        let least = if least.is_finite() { least } else { 1.0 };
        let zero = xs.contains(&0.0).then_some(least / 10.0);
        let no_limit = xs.iter().any(|value| NO_LIMIT <= *value).then_some(most.max(1.0) * 10.0);
        Stretched { zero, no_limit }
    }

    fn place(&self, x: f64) -> f64 {
        match (self.zero, self.no_limit) {
            (Some(place), _) if x <= 0.0 => place,
            (_, Some(place)) if NO_LIMIT <= x => place,
            _ => x,
        }
    }

    fn marks(&self) -> Vec<(f64, String)> {
        let zero = self.zero.map(|at| (at, "0".to_owned()));
        let no_limit = self.no_limit.map(|at| (at, "no limit".to_owned()));
        zero.into_iter().chain(no_limit).collect()
    }
}

/// Builds a heat map of latency over time. A patch's heat grows with the logarithm of its count.
fn patches(slices: &[Slice]) -> Vec<Patch> {
    let mut counts: BTreeMap<(usize, i64), u64> = BTreeMap::new();
    for (number, slice) in slices.iter().enumerate() {
        for value in slice.histogram.iter_recorded() {
            let row = row_of(value.value_iterated_to());
            *counts.entry((number, row)).or_default() += value.count_since_last_iteration();
        }
    }
    let most = counts.values().copied().max().unwrap_or(1);
    let most = (f64_of(most) + 1.0).ln();
    let edge = |row: i64| {
        let row = i32::try_from(row).expect("rows of nanoseconds are few");
        10f64.powf(f64::from(row) / ROWS_A_DECADE)
    };
    let patch = |((slice, row), count): (&(usize, i64), &u64)| {
        let Slice { start, length, .. } = slices[*slice];
        let heat = (f64_of(*count) + 1.0).ln() / most;
        Patch { x: (start, start + length), y: (edge(*row), edge(row + 1)), heat }
    };
    counts.iter().map(patch).collect()
}

fn row_of(nanoseconds: u64) -> i64 {
    let row = (f64_of(nanoseconds.max(1)).log10() * ROWS_A_DECADE).floor();
    #[expect(clippy::cast_possible_truncation, reason = "below 160")]
    let row = row as i64;
    row
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::record::output::{RunState, State};
    use crate::record::picture::names;
    use crate::record::{Latency, Output, Recorder, unit};
    use crate::terminal::Terminal;

    const LATENCY_MS: [(&str, u64); 2] = [("uring", 1), ("plain-file", 3)];

    /// Two engines with three rounds each, at three sizes; what they take differs by engine.
    fn recorded(folder: &std::path::Path) -> Run {
        let output = Output::create(folder).expect("a new folder");
        let mut figures = Vec::new();
        for (engine, ms) in LATENCY_MS {
            for round in 0..3 {
                let terminal = Terminal::quiet();
                let place = Place::example(engine, round);
                let mut recorder =
                    Recorder::new(output.clone(), terminal, place, BTreeMap::default());
                for size in [0, 10, u64::MAX] {
                    recorder.vary("size", size);
                    recorder.figure("rate", u64::from(round) + ms, unit::RECORDS_PER_SECOND);
                    let mut latency = Latency::new();
                    for _ in 0..100 {
                        latency.record(Duration::from_millis(ms));
                    }
                    recorder.latency("append", &latency);
                }
                recorder.sample("rate", 5.0, unit::RECORDS_PER_SECOND);
                recorder.event_at("roll", Duration::from_secs(1), "");
                let (of_cell, outcome) = recorder.finish();
                outcome.expect("nothing is wrong");
                figures.extend(of_cell);
            }
        }
        output.write_figures(&figures).expect("it can be written to");
        let state = RunState {
            state: State::Complete,
            command: String::new(),
            started: String::new(),
            ended: None,
            planned: 0,
            cells: Vec::new(),
            skipped: Vec::new(),
        };
        output.write_state(&state).expect("it can be written to");
        output.write("machine.json", MACHINE).expect("it can be written to");
        Run::load(folder).expect("it was just written")
    }

    const MACHINE: &str = r#"{"host": "h", "kernel": "k", "processor": "p", "cores": 2,
        "cores_usable": 2, "memory_bytes": 1, "file_systems": [], "io_uring": "yes",
        "version": "0", "revision": "r", "rustc": "r", "build": "debug", "java": "none",
        "date": "", "command": "", "scale": "quick", "rounds": 3, "seed": 1,
        "load_before": "0"}"#;

    fn panels(picture: &Picture) -> Vec<Panel> {
        let folder = tempfile::tempdir().expect("a folder");
        let runs = [recorded(&folder.path().join("run"))];
        let mut charts = charts(&runs, "test", picture);
        assert_eq!(charts.len(), 1, "one tier, one file system");
        let (setting, chart) = charts.remove(0);
        assert_eq!((setting.mode.as_str(), setting.file_system.as_str()), ("device", "ext4"));
        chart.panels
    }

    fn curves(panel: &Panel) -> Vec<&str> {
        panel.curves.iter().map(|curve| curve.label.as_str()).collect()
    }

    #[test]
    fn percentiles_join_the_rounds_and_overlay_the_engines() {
        let kind = Kind::Percentiles { latencies: names(&["append"]) };
        let panels = panels(&Picture::new("p", "", "", kind).only("size", 10));
        assert_eq!(curves(&panels[0]), ["uring", "plain-file"]);
        for (curve, (_, ms)) in panels[0].curves.iter().zip(LATENCY_MS) {
            let first = curve.points[0];
            let last = *curve.points.last().expect("points");
            assert!((last.x - 300.0).abs() < 1e-9, "100 values of three rounds each");
            assert!((first.x - 1.0).abs() < 1e-9);
            assert!((last.y / 1e6 - f64_of(ms)).abs() < 0.01, "{}", last.y);
        }
    }

    #[test]
    fn percentiles_of_a_sweep_name_its_points() {
        let kind = Kind::Percentiles { latencies: names(&["append"]) };
        let panels = panels(&Picture::new("p", "", "", kind));
        let expected =
            ["uring, size=0", "uring, size=10", "uring, size=no limit", "plain-file, size=0"];
        assert_eq!(curves(&panels[0])[..4], expected);
    }

    #[test]
    fn scaling_has_median_and_range_and_places_for_zero_and_no_limit() {
        let kind = Kind::Scaling { figures: names(&["rate"]), against: "size".to_owned() };
        let panels = panels(&Picture::new("p", "", "", kind));
        assert_eq!(curves(&panels[0]), ["uring", "plain-file"]);
        let points = &panels[0].curves[1].points;
        let xs: Vec<f64> = points.iter().map(|point| point.x).collect();
        assert_eq!(xs, [1.0, 10.0, 100.0]);
        assert_eq!((points[0].low, points[0].y, points[0].high), (3.0, 4.0, 5.0));
        let marks: Vec<&str> = panels[0].x.marks.iter().map(|mark| mark.1.as_str()).collect();
        assert_eq!(marks, ["0", "no limit"]);
    }

    #[test]
    fn bars_stand_in_groups() {
        let by = Some("size".to_owned());
        let kind = Kind::Bars { figures: names(&["rate"]), by };
        let panels = panels(&Picture::new("p", "", "", kind));
        assert_eq!(panels[0].groups(), ["0", "10", "no limit"]);
        let bar = &panels[0].bars[0];
        assert_eq!((bar.label.as_str(), bar.low, bar.value, bar.high), ("uring", 1.0, 2.0, 3.0));
    }

    #[test]
    fn time_goes_by_in_a_panel_for_each_engine() {
        let series = names(&["rate"]);
        let events = names(&["roll"]);
        let timeline = Kind::Timeline { series, events };
        let over_time = panels(&Picture::new("p", "", "", timeline));
        let titles: Vec<&str> = over_time.iter().map(|panel| panel.title.as_str()).collect();
        assert_eq!(titles, ["uring", "plain-file"]);
        assert_eq!(over_time[0].curves[0].points.len(), 1, "of the first round only");
        assert_eq!(over_time[0].events, [(1.0, "roll".to_owned())]);
        let heat = Kind::HeatMap { latency: "append".to_owned() };
        let heat = panels(&Picture::new("p", "", "", heat).only("size", 10));
        assert_eq!(heat.len(), 2);
        let patch = heat[1].patches[0];
        assert!(patch.y.0 <= 3.1e6 && 2.9e6 <= patch.y.1, "{patch:?}");
        assert!((patch.heat - 1.0).abs() < 1e-9, "the only one is the hottest");
    }

    #[test]
    fn nothing_recorded_draws_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        let runs = [recorded(&folder.path().join("run"))];
        let kind = Kind::Bars { figures: names(&["none"]), by: None };
        assert!(charts(&runs, "test", &Picture::new("p", "", "", kind)).is_empty());
    }
}
