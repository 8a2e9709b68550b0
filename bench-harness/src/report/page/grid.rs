//! The two engines at every batch size and partition count that a run has varied, held against the
//! rule that the ring is never the slower one.

use super::answer::Answer;
use super::questions::{GRID, GRID_IN_TURNS, Question};
use super::table::ratio;
use crate::report::chart::unique;
use crate::report::load::Run;
use crate::report::markdown::plain;
use crate::stats::{geometric_mean, spread};

/// The least share of plain files' throughput that the ring may have.
const RATIO_MIN: f64 = 0.97;
/// Further points are counted, and not shown.
const ROWS_MAX: usize = 32;

struct Row<'a> {
    work: String,
    throughput: Answer<'a>,
    cpu: Option<Answer<'a>>,
}

/// Empty where no run has varied anything with both engines.
pub fn section(runs: &[Run]) -> String {
    let in_turns = GRID_IN_TURNS.iter().map(|it| (*it, it.cost("server_cpu_per_gb")));
    let in_cells = GRID.iter().map(|it| (*it, it.cost("maximum_server_cpu_per_gb")));
    let ask = |questions| runs.iter().flat_map(move |run| rows(run, questions));
    let rows = Vec::from_iter(in_turns.chain(in_cells).flat_map(ask));
    if rows.is_empty() {
        return String::new();
    }
    let file_systems = unique(rows.iter().flat_map(|it| it.throughput.file_systems.clone()));
    let mut text = format!(
        "## Batch sizes and partitions\n\nThroughput over the wire, io_uring ÷ the better form of \
         plain files. {} The last two columns are geometric means of all rounds and file systems, \
         with two standard errors. The `grid` experiment counts the middle half of its \
         turns, so rare stalls do not show.\n\n| work | {} | all | CPU per GB |\n|{}\n",
        finding(&rows),
        Vec::from_iter(file_systems.iter().map(|it| plain(it))).join(" | "),
        "---|".repeat(file_systems.len() + 3),
    );
    for row in rows.iter().take(ROWS_MAX) {
        let cells = file_systems.iter().map(|it| ratio(&row.throughput, it));
        let cells = cells.chain([mean(&row.throughput), row.cpu.as_ref().and_then(mean)]);
        let cells = Vec::from_iter(cells.map(Option::unwrap_or_default));
        text += &format!("| {} | {} |\n", plain(&row.work), cells.join(" | "));
    }
    text + "\n"
}

fn rows(run: &Run, (throughput, cpu): (Question, Question)) -> Vec<Row<'_>> {
    let costs = points(run, cpu);
    let row = |(work, throughput): (String, _)| {
        let cpu = costs.iter().find(|it| it.0 == work).map(|(_, it)| it.at(it.point));
        Row { work, throughput, cpu }
    };
    points(run, throughput).into_iter().map(row).collect()
}

/// Each point that has both engines, and its name.
fn points(run: &Run, question: Question) -> Vec<(String, Answer<'_>)> {
    let Some(sweep) = Answer::of(run, question) else { return Vec::new() };
    let named = |(count, part)| match count {
        1 => (", 1 partition".to_owned(), part),
        _ => (format!(", {count} partitions"), part),
    };
    let sweeps = match question.experiment {
        "grid" => sweep.by("partitions").into_iter().map(named).collect(),
        _ => vec![(String::new(), sweep)],
    };
    let mut points = Vec::new();
    for (width, sweep) in sweeps {
        let all = sweep.points().into_iter().map(|it| sweep.at(it));
        points.extend(all.filter(|it| it.verdict().is_some()).map(|it| (it.work() + &width, it)));
    }
    points
}

fn mean(point: &Answer) -> Option<String> {
    let (mean, error) = geometric_mean(&point.all_ratios())?;
    Some(format!("{mean:.2}\u{a0}±\u{a0}{:.2}", 2.0 * error))
}

fn finding(rows: &[Row]) -> String {
    let cells = rows.iter().map(|it| &it.throughput).flat_map(|point| {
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
