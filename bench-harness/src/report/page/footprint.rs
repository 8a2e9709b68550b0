//! The section on memory, idle and under load, and on the time of a start.

use super::Page;
use super::contender::{KAFKA_NO_SYNC, SYNCING_KAFKA, URINGLOG};
use super::keys::{self, MEMORY};
use super::row::{Row, Scope, only};

pub fn section(page: &mut Page, scope: Scope) {
    let contenders = [URINGLOG, SYNCING_KAFKA, KAFKA_NO_SYNC];
    let disks = scope.disks();
    let has = |contender| disks.iter().flat_map(|disk| rows(*disk)).any(|row| row.has(contender));
    if !has(URINGLOG) {
        return;
    }
    page.heading("Memory and start-up");
    let mut text =
        "Memory is what is resident in the process. That includes mapped files, but not \
                    the rest of the page cache."
            .to_owned();
    if has(KAFKA_NO_SYNC) {
        text += " Most of Kafka's memory is its heap, whose size the harness sets: it may grow to \
                 512 MB when idle and at start-up, and [is fixed under load](";
        text += &format!("{}#writes).", page.layout.tables());
    }
    page.paragraph(&text);
    for disk in disks {
        page.compare(disk, &rows(disk), &contenders, &[]);
    }
}

fn rows(disk: Scope<'_>) -> Vec<Row<'_>> {
    let row = |label, experiment, figure, case| {
        let source = disk.experiment(experiment);
        source.map(|source| source.row(label, figure, &only("case", case))).unwrap_or_default()
    };
    let mut rows = vec![row("memory when idle", "costs", "memory", "idle")];
    rows.extend(keys::rows(disk, &[&MEMORY]));
    rows.push(row("start-up after a stop", "restart", "first_ack", "stopped-warm"));
    rows.push(row("start-up after a kill", "restart", "first_ack", "killed-warm"));
    rows
}
