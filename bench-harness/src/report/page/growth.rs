//! The figures of one load with more and more partitions.

use itertools::Itertools;

use super::contender::{Contender, KAFKA_NO_SYNC, URINGLOG, URINGLOG_NO_SYNC};
use super::row::{Row, Scope, only, with_commas};
use super::{Page, setup};
use crate::report::chart::{Axis, Chart, Curve, Panel, Point, Scale};

pub const EXPERIMENT: &str = "growth";

/// A figure that is recorded for each number of partitions.
#[derive(Clone, Copy)]
pub struct Measure {
    pub label: &'static str,
    pub figure: &'static str,
}

pub const CPU: Measure = Measure { label: "CPU per batch", figure: "cpu_per_batch" };
pub const P99: Measure = Measure { label: "p99", figure: "produce_p99" };

const CONTENDERS: [Contender; 3] = [URINGLOG, URINGLOG_NO_SYNC, KAFKA_NO_SYNC];

pub fn picture(page: &mut Page, scope: Scope) {
    let Some(source) = scope.experiment(EXPERIMENT) else { return };
    let mut panels = vec![
        panel(&rows(scope, CPU), Axis::linear(CPU.label, Scale::Time)),
        panel(&rows(scope, P99), Axis::log(P99.label, Scale::Time)),
    ];
    panels.retain(|panel| !panel.is_empty());
    if panels.is_empty() {
        return;
    }
    let title = "The same load on more and more partitions".to_owned();
    let subtitle = format!("Median and middle half of the rounds; {}", setup::subtitle(&source));
    let chart = Chart { title, subtitle, panels };
    let caption =
        "Lower is better. The CPU time is the server's own, without the kernel's writeback.";
    page.show(EXPERIMENT, &chart, caption);
}

/// Returns one row for each number of partitions, in ascending order.
pub fn rows(scope: Scope<'_>, measure: Measure) -> Vec<Row<'_>> {
    let Some(source) = scope.experiment(EXPERIMENT) else { return Vec::new() };
    let figures = source.figures(measure.figure, &[]);
    let counts = figures.iter().filter_map(|figure| figure.parameters.get("partitions")?.as_u64());
    let mut rows = Vec::new();
    for count in counts.sorted().dedup() {
        let mut row = source.row("", measure.figure, &only("partitions", count));
        row.label = format!("{} partitions, {}", partitions(&row), measure.label);
        rows.push(row);
    }
    rows
}

fn partitions(row: &Row) -> String {
    with_commas(row.parameter("partitions").unwrap_or_default())
}

fn panel(rows: &[Row], y: Axis) -> Panel {
    let mut x = Axis::log("partitions", Scale::Plain);
    let mark = |row: &Row| Some((row.parameter("partitions")?, partitions(row)));
    x.marks.extend(rows.iter().filter_map(mark));

    let mut panel = Panel::new(x, y);
    for contender in CONTENDERS {
        let points = rows.iter().filter_map(|row| {
            let x = row.parameter("partitions")?;
            let spread = row.get(contender)?.spread;
            Some(Point { x, low: spread.min, y: spread.median, high: spread.max })
        });
        panel.curves.push(Curve {
            label: contender.label.to_owned(),
            engine: contender.engine.to_owned(),
            points: points.collect(),
        });
    }
    panel
}
