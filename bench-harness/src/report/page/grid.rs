//! The two engines at every batch size and partition count that a run has varied, held against the
//! rule that the ring is never the slower one.

use super::answer::Answer;
use super::questions::GRID;
use super::table::ratio;
use crate::report::chart::unique;
use crate::report::load::Run;
use crate::report::markdown::plain;
use crate::report::stats::spread;

/// The least share of plain files' throughput that the ring may have.
const RATIO_MIN: f64 = 0.97;
/// Further points are counted, and not shown.
const ROWS_MAX: usize = 32;

/// Empty where no run has varied anything with both engines.
pub fn section(runs: &[Run]) -> String {
    let ask = |question| runs.iter().filter_map(move |run| Answer::of(run, question));
    let sweeps: Vec<Answer> = GRID.iter().copied().flat_map(ask).collect();
    let points = sweeps.iter().flat_map(|it| it.points().into_iter().map(|point| it.at(point)));
    let points: Vec<Answer> = points.filter(|it| it.verdict().is_some()).collect();
    if points.is_empty() {
        return String::new();
    }
    let file_systems = unique(points.iter().flat_map(|it| it.file_systems.iter().copied()));
    let mut text = format!(
        "## Batch sizes and partitions\n\nThroughput over the wire, io_uring ÷ plain files. \
         {}\n\n| work | {} |\n|---|{}\n",
        finding(&points),
        Vec::from_iter(file_systems.iter().map(|it| plain(it))).join(" | "),
        "---|".repeat(file_systems.len()),
    );
    for point in points.iter().take(ROWS_MAX) {
        let cells = file_systems.iter().map(|it| ratio(point, it).unwrap_or_default());
        text += &format!("| {} | {} |\n", plain(&point.work()), Vec::from_iter(cells).join(" | "));
    }
    text + "\n"
}

fn finding(points: &[Answer]) -> String {
    let cells = points.iter().flat_map(|point| {
        let cell = |it: &&str| Some((spread(&point.ratios(it))?.median, point.verdict_on(it)?));
        point.file_systems.iter().filter_map(cell)
    });
    let cells = Vec::from_iter(cells);
    let below = cells.iter().filter(|it| it.0 < RATIO_MIN).count();
    let worse = cells.iter().filter(|it| it.1.is_worse()).count();
    let better = cells.iter().filter(|it| it.1.is_better()).count();
    format!(
        "The median is below {RATIO_MIN} in {below} of {} cells; the verdict is against io_uring \
         in {worse}, and for it in {better}.",
        cells.len()
    )
}
