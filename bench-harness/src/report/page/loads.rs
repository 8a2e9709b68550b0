//! The page's tables of servers under load.

use itertools::Itertools;

use super::contender::MAIN;
use super::keys::{self, CATCH_UP, CATCHING_UP, Key, THROUGHPUTS};
use super::row::{Row, Scope};
use super::{Page, device_use};

pub fn throughput(page: &mut Page, scope: Scope) {
    if [keys::ONE_HOST, keys::READS].iter().all(|name| scope.experiment(name).is_none()) {
        return;
    }
    page.heading("Throughput");
    page.paragraph(&format!(
        "Each server has one core. In the rows with a number of producers, each of them sends one \
         record of 200 bytes at a time. Many producers write the 4 kB batches to every partition \
         of a large topic. One producer writes the 1 MB batches to a single partition. [The \
         appendix]({}) describes each load, and names what limits it.",
        page.layout.tables(),
    ));
    if keys::TLS_CPU.row(scope).value().is_some() {
        page.paragraph(
            "*TLS on two shards* has the first row's producers, and there a server may use two \
             cores. On a machine that has no third, the load generator takes a part of them.",
        );
    }
    let mut all = Vec::new();
    for disk in scope.disks() {
        all.extend(deciding_table(page, disk, &THROUGHPUTS));
    }
    page.paragraph(device_use::legend(&all));
    page.explain_busy_generator();
}

pub fn costs(page: &mut Page, scope: Scope) {
    if scope.experiment(keys::ONE_HOST).is_none() {
        return;
    }
    page.heading("CPU and latency");
    if scope.experiment(keys::READS).is_some() {
        page.paragraph(
            "*CPU with clients* adds the clients' core, because on loopback either side may pay \
             for the same work.",
        );
    }
    for disk in scope.disks() {
        page.compare(disk, &keys::rows(disk, &[&keys::COSTS]), &MAIN, &[]);
    }
    page.explain_busy_generator();
}

pub fn catching_up(page: &mut Page, scope: Scope) {
    if scope.experiment(CATCH_UP).is_none() {
        return;
    }
    page.heading("A producer beside other work");
    page.paragraph(
        "A producer sends single records at a low rate. Beside *busy cores*, another program runs \
         an endless loop on every core. The four *lagging consumers* read old records from the \
         disk at full speed, which can fill the device's queue.",
    );
    for disk in scope.disks() {
        deciding_table(page, disk, &CATCHING_UP);
    }
    page.explain_busy_generator();
}

/// Adds a table of the rows that can tell the contenders apart, and returns them. The others are
/// only named.
fn deciding_table<'a>(page: &mut Page, disk: Scope<'a>, keys: &[Key]) -> Vec<Row<'a>> {
    let all = keys::rows(disk, &[keys]).into_iter();
    let (at_limit, rows): (Vec<_>, Vec<_>) = all.partition(|row| row.is_set_by_device(&MAIN));
    page.compare(disk, &rows, &MAIN, &[]);
    if !at_limit.is_empty() {
        let labels = at_limit.iter().map(|row| format!("*{}*", row.label)).join("; ");
        let start = disk.with_name("Every server reaches the device's limit");
        page.paragraph(&format!("{start} in {labels}."));
    }
    rows
}
