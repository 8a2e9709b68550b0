//! The appendix's tables of the device's requests and bytes.

use itertools::iproduct;

use super::Page;
use super::contender::{Contender, SERVERS};
use super::keys::load_label;
use super::row::{Only, Row, Scope, only, with_commas};
use crate::parameters::shown;
use crate::report::chart::unique;
use crate::report::markdown::{plain, table};

/// The figure that every load has if the kernel has shown the device's counters.
pub const FIGURE: &str = "device_seconds";
pub const METHOD: &str = "\
    - The device's requests and bytes are the kernel's counts for the whole block device, so they \
    include the file system's journal and other programs. They are those of one round. With \
    writes, their time includes the wait until the server is idle and the page cache is clean.\n\
    - *Writes 2.0×* means that the device wrote two bytes for each byte stored.\n";

/// The heading and the figure of each column.
const COLUMNS: [(&str, &str); 6] = [
    ("time", FIGURE),
    ("clients' batches", "client_bytes"),
    ("device reads", "device_reads"),
    ("bytes read", "device_read_bytes"),
    ("device writes", "device_writes"),
    ("bytes written", "device_written_bytes"),
];

/// Adds a table with a line for each contender and each value of `parameter`.
pub fn add(page: &mut Page, disk: Scope, experiment: &str, parameter: &str, filter: &Only) {
    let Some(source) = disk.experiment(experiment) else { return };
    let figures = source.figures(FIGURE, filter);
    let values = unique(figures.iter().filter_map(|figure| figure.parameters.get(parameter)));
    let mut lines = Vec::new();
    for (value, contender) in iproduct!(values, SERVERS) {
        let of_load = [filter, &only(parameter, value.clone())].concat();
        let load = plain(load_label(experiment, &shown(value)));
        let mut cells = vec![format!("{load}, {}", contender.label)];
        for (heading, figure) in COLUMNS {
            let row = source.row(heading, figure, &of_load);
            cells.push(cell(&row, contender).unwrap_or_default());
        }
        lines.push(cells);
    }
    let first_heading = disk.with_name(parameter);
    let mut headings = vec![first_heading.as_str()];
    headings.extend(COLUMNS.map(|(heading, _)| heading));
    page.text += &table(&headings, lines);
}

fn cell(row: &Row, contender: Contender) -> Option<String> {
    match row.unit() {
        "count" => row.median(contender).map(with_commas),
        _ => row.shown(contender),
    }
}
