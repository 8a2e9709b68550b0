//! Makes a chart of ratios from the main figures, which no result changes.

use itertools::Itertools;

use super::contender::Pair;
use super::row::{Row, Scope};
use super::setup;
use crate::report::intervals::{Gap, Group, Mark, RatioChart, RatioLine};

/// The figures from which a group of lines is selected.
pub struct Comparison {
    pub heading: &'static str,
    pub pair: Pair,
    pub rows: for<'a> fn(Scope<'a>) -> Vec<Row<'a>>,
}

/// Returns `None` if the runs have no figure of any pair.
pub fn chart(title: &str, scope: Scope, comparisons: &[Comparison]) -> Option<RatioChart> {
    let mut disks = scope.disks();
    disks
        .retain(|disk| comparisons.iter().any(|comparison| !comparison.measured(*disk).is_empty()));
    let mut groups = comparisons.iter().map(|comparison| comparison.group(&disks)).collect_vec();
    groups.retain(|group| !group.lines.is_empty());
    if groups.is_empty() {
        return None;
    }
    let subtitle = format!(
        "2× is twice the throughput, or half the latency or CPU time. A bar shows the uncertainty. \
         {}",
        setup::builds(scope.runs),
    );
    let columns = disks.iter().map(|disk| disk.name()).collect();
    let models = disks.iter().filter_map(|disk| disk.file_system?.model.as_deref());
    let notes = models.unique().map(explain_model).collect();
    Some(RatioChart {
        title: title.to_owned(),
        subtitle,
        columns,
        groups,
        tallies: Vec::new(),
        notes,
    })
}

fn explain_model(model: &str) -> String {
    let original = match model {
        "cloud" => "a general-purpose cloud volume",
        "fast-cloud" => "a fast cloud volume",
        "card" => "an SD card",
        "spinning" => "a hard disk",
        _ => "a real one",
    };
    format!("The {model} model is a simulated disk with the latency and limits of {original}.")
}

impl Comparison {
    /// Returns the rows that have both contenders.
    pub fn measured<'a>(&self, disk: Scope<'a>) -> Vec<Row<'a>> {
        let mut rows = (self.rows)(disk);
        rows.retain(|row| row.ratio(self.pair).is_some());
        rows
    }

    fn group(&self, disks: &[Scope]) -> Group {
        let mut by_disk = disks.iter().map(|disk| (self.rows)(*disk)).collect_vec();
        for rows in &mut by_disk {
            // A row without a verdict keeps its line.
            rows.retain(|row| {
                row.ratio(self.pair).is_some() || row.is_limited_by_generator(self.pair)
            });
        }
        let mut lines = Vec::new();
        for row in by_disk.iter().flatten().filter(|row| row.is_main).unique_by(|row| &row.label) {
            let marks = by_disk.iter().map(|rows| self.mark(rows, &row.label)).collect_vec();
            lines.push(RatioLine { label: row.label.clone(), marks });
        }
        Group { heading: self.heading, lines }
    }

    fn mark(&self, rows: &[Row], label: &str) -> Result<Mark, Gap> {
        let row = rows.iter().find(|row| row.label == label).ok_or(Gap::NotMeasured)?;
        let ratio = row.ratio(self.pair).ok_or(Gap::NoVerdict)?;
        let is_paused = row.is_paused(self.pair.one) || row.is_paused(self.pair.other);
        Ok(Mark { ratio: ratio.spread, verdict: ratio.verdict, is_paused })
    }
}
