//! The page's tables of servers under load.

use super::contender::MAIN;
use super::keys::{self, CATCH_UP, CATCHING_UP, THROUGHPUTS};
use super::row::Scope;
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
            "The row with TLS has the first row's producers, and there a server may use two cores. \
             On a machine that has no third, the load generator takes a part of them.",
        );
    }
    let mut all = Vec::new();
    for disk in scope.disks() {
        let rows = keys::rows(disk, &[&THROUGHPUTS]);
        page.compare(disk, &rows, &MAIN, &[]);
        all.extend(rows);
    }
    page.paragraph(device_use::legend(&all));
    page.explain_busy_generator();
}

pub fn costs(page: &mut Page, scope: Scope) {
    if scope.experiment(keys::ONE_HOST).is_none() {
        return;
    }
    page.heading("CPU and latency");
    for disk in scope.disks() {
        page.compare(disk, &keys::rows(disk, &[&keys::COSTS]), &MAIN, &[]);
    }
    page.explain_busy_generator();
}

pub fn catching_up(page: &mut Page, scope: Scope) {
    if scope.experiment(CATCH_UP).is_none() {
        return;
    }
    page.heading("A producer beside lagging consumers");
    page.paragraph(
        "Four consumers read old records from the disk at full speed. Their reads can fill the \
         device's queue, so that a producer of single records waits longer for its syncs.",
    );
    for disk in scope.disks() {
        page.compare(disk, &keys::rows(disk, &[&CATCHING_UP]), &MAIN, &[]);
    }
    page.explain_busy_generator();
}
