//! Tables of the report.

use itertools::Itertools;
use serde_json::Value;

use super::chart::Scale;
use super::grouped;
use super::load::{Run, figures_of, lines_of};
use super::markdown::{plain, whole_table};
use crate::parameters::shown;
use crate::record::{Figure, Line, Place};
use crate::stats::spread;

/// Longer lists are cut in the middle.
const LIST_MAX: usize = 8;

/// Formats the table of an experiment's checks, with the expected and measured value of each.
pub fn checks(runs: &[Run], name: &str) -> String {
    let checks = grouped(lines_of(runs, name).filter_map(|(run, line)| {
        let Line::Check { place, figure, expected, measured, source, .. } = line else {
            return None;
        };
        let mark = if expected == measured { "yes" } else { "**no**" }.to_owned();
        let row = vec![figure.clone(), brief(expected), brief(measured), mark, source.clone()];
        Some((row, cell(runs, run, place)))
    }));
    if checks.is_empty() {
        return String::new();
    }
    let all = all_cells(runs, name);
    let rows = checks.into_iter().map(|check| [check.0, vec![where_alike(&check.1, all)]].concat());
    whole_table(&["figure", "expected", "measured", "equal", "by", "in"], rows)
}

/// Formats the tables that an experiment recorded in its first round. A table that is equal in
/// several cells is shown once.
pub fn recorded(runs: &[Run], name: &str) -> String {
    let tables = lines_of(runs, name).filter_map(|(run, line)| match line {
        Line::Table { place, title, columns, rows } if place.round == 0 => {
            Some(((title, columns, rows), cell(runs, run, place)))
        }
        _ => None,
    });
    let all = all_cells(runs, name);
    let mut text = String::new();
    let is_later = |line: &Line| matches!(line, Line::Table { place, .. } if place.round != 0);
    if lines_of(runs, name).any(|(_, line)| is_later(line)) {
        text += "These tables are of the first round.\n\n";
    }
    for ((title, columns, rows), cells) in grouped(tables) {
        text += &format!("**{title}** ({})\n\n", where_alike(&cells, all));
        let heads = columns.iter().map(String::as_str).collect_vec();
        text += &whole_table(&heads, rows.iter().cloned());
    }
    text
}

fn cell(runs: &[Run], run: &Run, place: &Place) -> String {
    let Place { engine, mode, file_system, .. } = place;
    let cell = [engine, mode, file_system].into_iter().filter(|part| *part != "none").join(", ");
    plain(&if 1 < runs.len() { format!("{}: {cell}", run.label) } else { cell })
}

/// Counts an experiment's cells, where all rounds of a cell count as one.
fn all_cells(runs: &[Run], name: &str) -> usize {
    let cells = lines_of(runs, name).filter_map(|(run, line)| Some(cell(runs, run, line.place()?)));
    cells.unique().count()
}

fn where_alike(cells: &[String], all: usize) -> String {
    // A cell may show the same thing twice: by the library and through the wire.
    let cells = cells.iter().unique().collect_vec();
    match cells.len() {
        count if count == all && 2 < count => format!("the same in all {all} cells"),
        _ => cells.iter().join("; "),
    }
}

/// Formats a value, and shortens a long list.
fn brief(value: &Value) -> String {
    match value.as_array() {
        Some(list) if LIST_MAX < list.len() => {
            let texts: Vec<_> = list.iter().map(shown).collect();
            let first = &texts[..LIST_MAX - 2];
            let last = &texts[texts.len() - 1];
            format!("{}, ... {last} ({} of them)", first.join(", "), texts.len())
        }
        Some(list) => list.iter().map(shown).join(", "),
        None => shown(value),
    }
}

/// All figures, folded away: a column for each engine (and run).
pub fn figures(runs: &[Run], name: &str) -> String {
    let all = figures_of(runs, name).map(|(run, figure)| match runs.len() {
        1 => (figure.place.engine.clone(), figure),
        _ => (format!("{}: {}", plain(&run.label), figure.place.engine), figure),
    });
    let (columns, all): (Vec<String>, Vec<&Figure>) = all.unzip();
    if all.is_empty() {
        return String::new();
    }
    let varied = varied(&all);
    let engines = columns.iter().map(String::as_str).unique().collect_vec();
    let rows =
        all.iter().zip(&columns).map(|(figure, column)| (row(figure, &varied), (column, *figure)));
    let rows = grouped(rows).into_iter().map(|(mut row, figures)| {
        for engine in &engines {
            let own = figures.iter().filter(|pair| pair.0 == *engine).map(|pair| pair.1);
            row.push(value(&own.collect_vec()));
        }
        row
    });
    let heads = [&["figure", "with", "mode", "file system"][..], &engines[..]].concat();
    let constant = constant(&all, &varied);
    let table = whole_table(&heads, rows);
    format!("<details><summary>All figures</summary>\n\n{constant}{table}</details>\n\n")
}

/// Returns the columns that identify a figure, apart from its engine, run and round.
fn row(figure: &Figure, varied: &[String]) -> Vec<String> {
    let with = |name: &String| Some(format!("{name}={}", brief(figure.parameters.get(name)?)));
    let Place { mode, file_system, .. } = &figure.place;
    let parameters = varied.iter().filter_map(with).join(", ");
    vec![figure.figure.clone(), parameters, mode.clone(), plain(file_system)]
}

/// Returns the names of the parameters that differ between the figures.
fn varied(figures: &[&Figure]) -> Vec<String> {
    let names = figures.iter().flat_map(|figure| figure.parameters.keys()).unique().sorted();
    let differs =
        |name: &String| !figures.iter().map(|figure| figure.parameters.get(name)).all_equal();
    names.filter(|name| differs(name)).cloned().collect()
}

fn constant(figures: &[&Figure], varied: &[String]) -> String {
    let Some(first) = figures.first() else { return String::new() };
    let same = first.parameters.iter().filter(|(name, _)| !varied.contains(name));
    let text = same.map(|(name, value)| format!("{name}={}", brief(value))).join(", ");
    if text.is_empty() { text } else { format!("With {text}.\n\n") }
}

/// Median and range over the rounds; a list as the first round has it.
fn value(figures: &[&Figure]) -> String {
    let Some(first) = figures.first() else { return "-".to_owned() };
    let unit = first.unit.as_str();
    let numbers: Option<Vec<f64>> = figures.iter().map(|figure| figure.number()).collect();
    let Some(of) = numbers.as_deref().and_then(spread) else {
        return format!("{} {unit}", brief(&first.value));
    };
    // Exact figures are integers, and all of their digits count.
    let shown = |number: f64| match (Scale::of_unit(unit), first.value.is_u64()) {
        (scale @ (Scale::Time | Scale::Throughput), _) => scale.shown(number),
        (_, true) => format!("{number:.0} {unit}"),
        (scale, false) => format!("{} {unit}", scale.shown(number)),
    };
    if of.min == of.max {
        return shown(of.median);
    }
    format!("{} ({} .. {})", shown(of.median), shown(of.min), shown(of.max))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::record::Better;

    fn figure(round: u32, value: impl Into<Value>, unit: &str) -> Figure {
        Figure {
            is_paused: false,
            place: Place::example("uring", round),
            parameters: BTreeMap::from([("size".to_owned(), round.into())]),
            figure: "f".to_owned(),
            value: value.into(),
            unit: unit.to_owned(),
            better: Better::None,
        }
    }

    #[test]
    fn values_have_their_range_and_exact_ones_their_digits() {
        let of = |figures: &[Figure]| value(&figures.iter().collect::<Vec<_>>());
        assert_eq!(of(&[figure(0, 1_044_700, "bytes")]), "1044700 bytes");
        let times = [figure(0, 3_000, "ns"), figure(1, 1_000, "ns"), figure(2, 9_000, "ns")];
        assert_eq!(of(&times), "3 us (1 us .. 9 us)");
        assert_eq!(of(&[figure(0, vec![0, 1028], "offset")]), "0, 1028 offset");
        assert_eq!(of(&[figure(0, 1.5, "GB/s")]), "1.5 GB/s");
    }

    #[test]
    fn long_lists_are_cut() {
        let long: Vec<u64> = (0..20).collect();
        assert_eq!(brief(&long.into()), "0, 1, 2, 3, 4, 5, ... 19 (20 of them)");
        assert_eq!(brief(&vec![1, 2].into()), "1, 2");
    }

    #[test]
    fn parameters_are_named_where_they_differ() {
        let figures = [figure(0, 1, "n"), figure(1, 1, "n")];
        let all: Vec<&Figure> = figures.iter().collect();
        assert_eq!(varied(&all), ["size"]);
        assert_eq!(row(&figures[1], &varied(&all))[1], "size=1");
        assert_eq!(constant(&all, &[]), "With size=0.\n\n");
    }
}
