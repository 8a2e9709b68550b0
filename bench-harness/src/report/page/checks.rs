//! The appendix's table of the experiments that only check a log's behaviour.

use itertools::Itertools;

use super::Page;
use super::contender::{Contender, SERVERS};
use crate::record::Line;
use crate::report::load::{Run, lines_of};
use crate::report::markdown::{plain, table};
use crate::report::{CHECKED_EXPERIMENTS, grouped};

/// A line of the table names no more figures than this.
const NAMES_MAX: usize = 4;

struct Check<'a> {
    engine: &'a str,
    figure: &'a str,
    has_passed: bool,
}

pub fn add(page: &mut Page, runs: &[Run]) {
    let mut lines = Vec::new();
    for experiment in CHECKED_EXPERIMENTS {
        lines.extend(by_source(runs, experiment));
        lines.extend(failures(runs, experiment));
    }
    if lines.is_empty() {
        return;
    }
    page.paragraph("## Checks of behaviour");
    page.paragraph(
        "The table counts the values that were read back from a log and were as expected.",
    );
    let mut heads = vec!["experiment", "values", "expected by"];
    heads.extend(SERVERS.map(|server| server.label));
    page.text += &table(&heads, lines);
}

/// Returns a line for each source of expected values.
fn by_source(runs: &[Run], experiment: &str) -> Vec<Vec<String>> {
    let checks = lines_of(runs, experiment).filter_map(|(_, line)| {
        let Line::Check { place, figure, expected, measured, source, .. } = line else {
            return None;
        };
        Some((source, Check { engine: &place.engine, figure, has_passed: expected == measured }))
    });
    let mut lines = Vec::new();
    for (source, checks) in grouped(checks) {
        let mut cells = vec![format!("`{experiment}`"), names(&checks), plain(source)];
        cells.extend(SERVERS.map(|server| passed(&checks, server)));
        lines.push(cells);
    }
    lines
}

/// The checks of a failed round are not counted, so such rounds get a line of their own.
fn failures(runs: &[Run], experiment: &str) -> Option<Vec<String>> {
    let rounds = runs.iter().flat_map(|run| &run.state.cells);
    let failed =
        rounds.filter(|cell| cell.place.experiment == experiment && cell.state == "failed");
    let counts = failed.counts_by(|cell| cell.place.engine.as_str());
    if counts.is_empty() {
        return None;
    }
    let mut cells = vec![format!("`{experiment}`"), "whole rounds".to_owned(), String::new()];
    for server in SERVERS {
        let count = counts.get(server.engine);
        cells.push(count.map(|count| format!("**{count} failed**")).unwrap_or_default());
    }
    Some(cells)
}

fn names(checks: &[Check]) -> String {
    let names = checks.iter().map(|check| check.figure.replace('_', " ")).unique().collect_vec();
    let mut text = plain(&names.iter().take(NAMES_MAX).join(", "));
    if NAMES_MAX < names.len() {
        text += &format!(" and {} more", names.len() - NAMES_MAX);
    }
    text
}

fn passed(checks: &[Check], server: Contender) -> String {
    let own = checks.iter().filter(|check| check.engine == server.engine).collect_vec();
    if own.is_empty() {
        return String::new();
    }
    format!("{} of {}", own.iter().filter(|check| check.has_passed).count(), own.len())
}
