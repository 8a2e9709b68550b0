//! The figures of servers under load, and the sections on the ring and on growth.

use itertools::Itertools;

use super::row::{Contender, DIRECT, ExperimentFigures, KAFKA, PLAIN, RING, Row, URINGLOG, only};
use super::{Page, answer};
use crate::report::chart::{Axis, Chart, Curve, Panel, Point, Scale};
use crate::report::load::Run;

/// A row's name on the page, its load of `one-host` or else [`CLUSTER`], and its figure.
pub type Key = (&'static str, &'static str, &'static str);

pub const CLUSTER: &str = "cluster";
pub const SMALL: Key = ("small batches, throughput", "keyed", "throughput");
pub const SMALL_CPU: Key = ("small batches, CPU per batch", "keyed", "cpu_per_batch");
pub const LIGHT_CPU: Key = ("small batches, CPU per batch at RATE", "paced", "cpu_per_batch");
pub const SMALL_P50: Key = ("small batches, p50 at RATE", "paced", "produce_p50");
pub const SMALL_P99: Key = ("small batches, p99 at RATE", "paced", "produce_p99");
pub const LARGE: Key = ("1 MB batches, throughput", "large", "throughput");
pub const LARGE_CPU: Key = ("1 MB batches, CPU per batch", "large", "cpu_per_batch");
pub const TAIL: Key = ("1 MB batches and a consumer, throughput", "tail", "throughput");
pub const TAIL_CPU: Key = ("1 MB batches and a consumer, CPU per batch", "tail", "cpu_per_batch");
/// Memory is taken from the load with a consumer, as only then the write cache grows to full size.
const MEMORY: Key = ("1 MB batches and a consumer, resident memory", "tail", "memory");
pub const THREE: Key = ("three brokers, throughput", CLUSTER, "throughput");
pub const THREE_CPU: Key = ("three brokers, CPU", CLUSTER, "cpu_per_gb");
pub const ONE_HOST: [Key; 9] =
    [SMALL, SMALL_CPU, LIGHT_CPU, SMALL_P50, SMALL_P99, LARGE, LARGE_CPU, TAIL, TAIL_CPU];
pub const GROWTH: [(&str, &str); 2] = [("CPU per batch", "cpu_per_batch"), ("p99", "produce_p99")];

/// Returns the row for a key. It is empty if the runs lack its experiment.
pub fn row(runs: &[Run], (what, load, figure): Key) -> Row<'_> {
    let row = match load {
        CLUSTER => {
            ExperimentFigures::of(runs, CLUSTER).map(|figures| figures.row(what, figure, &[]))
        }
        _ => ExperimentFigures::of(runs, "one-host")
            .map(|figures| figures.row(what, figure, &only("load", load))),
    };
    row.unwrap_or_default()
}

/// One row of `growth` for each number of partitions.
pub fn growth_rows<'a>(runs: &'a [Run], (what, figure): (&str, &str)) -> Vec<Row<'a>> {
    let Some(source) = ExperimentFigures::of(runs, "growth") else { return Vec::new() };
    let all = source.figures(figure, &[]).into_iter();
    let counts =
        all.filter_map(|figure| figure.parameters.get("partitions")?.as_u64()).sorted().dedup();
    let rows = counts.map(|count| {
        let mut row = source.row("", figure, &only("partitions", count));
        row.what = format!("{} partitions, {what}", partitions(&row));
        row
    });
    rows.collect()
}

pub fn partitions(row: &Row) -> String {
    indicatif::HumanFloatCount(row.parameter("partitions").unwrap_or_default()).to_string()
}

/// A picture with a panel of bars for each key.
pub fn bars(runs: &[Run], title: &str, keys: &[Key], contenders: &[Contender]) -> Chart {
    let panels = keys.iter().map(|key| {
        let row = row(runs, *key);
        let axis = Axis::linear("", Scale::of_unit(row.unit()));
        let better = if axis.scale == Scale::Throughput { "more" } else { "less" };
        let title = format!("{} ({better} is better)", row.what);
        let bars = contenders.iter().filter_map(|contender| row.bar(*contender)).collect();
        Panel { title, bars, ..Panel::new(axis.clone(), axis) }
    });
    chart(runs, "one-host", title, panels)
}

fn chart(runs: &[Run], of: &str, title: &str, panels: impl Iterator<Item = Panel>) -> Chart {
    let setting =
        ExperimentFigures::of(runs, of).map(|figures| super::setting(&figures)).unwrap_or_default();
    let subtitle = format!("Median and middle half of the rounds; {setting}");
    Chart {
        title: title.to_owned(),
        subtitle,
        panels: panels.filter(|panel| !panel.is_empty()).collect(),
    }
}

pub fn ring(page: &mut Page, runs: &[Run]) {
    if [PLAIN, DIRECT].iter().all(|contender| row(runs, SMALL).ratio(RING, *contender).is_none()) {
        return;
    }
    page.text += "## The ring against plain files\n\nAll three contenders are uringlog, with the \
                  same log and the same durability. *Plain files* use ordinary system calls and \
                  write through the page cache; for these loads they sync on a pool of threads. \
                  *Direct I/O* bypasses the page cache, and is what uringlog uses where io_uring \
                  is refused. Resident memory is mostly the write cache, which all three \
                  have.\n\n";
    let rows = ONE_HOST.iter().chain([&MEMORY]).map(|key| row(runs, *key)).collect_vec();
    page.compare(&rows, &[RING, DIRECT, PLAIN]);
    let title = "CPU time of uringlog on plain files, with direct I/O, and on io_uring";
    let chart = bars(runs, title, &[SMALL_CPU, LARGE_CPU, TAIL_CPU], &[PLAIN, DIRECT, RING]);
    page.show("ring", &chart, "");
}

pub fn growth(page: &mut Page, runs: &[Run]) {
    let panels = GROWTH.into_iter().map(|figure| {
        let rows = growth_rows(runs, figure);
        let mut x = Axis::log("partitions", Scale::Plain);
        x.marks.extend(
            rows.iter().filter_map(|row| Some((row.parameter("partitions")?, partitions(row)))),
        );
        let curves = [URINGLOG, KAFKA].map(|contender| {
            let points = rows.iter().filter_map(|row| {
                let x = row.parameter("partitions")?;
                let of = row.get(contender)?.of;
                Some(Point { x, low: of.min, y: of.median, high: of.max })
            });
            Curve {
                label: contender.1.to_owned(),
                engine: contender.0.to_owned(),
                points: points.collect(),
            }
        });
        Panel {
            curves: curves.into(),
            ..Panel::new(
                x,
                Axis { is_log: figure.0 == "p99", ..Axis::linear(figure.0, Scale::Time) },
            )
        }
    });
    let chart = chart(runs, "growth", "The same load on more and more partitions", panels);
    if !chart.panels.is_empty() {
        page.text += &format!("## More partitions\n\n{}\n\n", answer::on_growth(runs));
        page.show("growth", &chart, "Lower is better. Only uringlog syncs before it acknowledges.");
    }
}
