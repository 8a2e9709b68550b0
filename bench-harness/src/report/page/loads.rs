//! The page's tables of servers under load.

use super::contender::SERVERS;
use super::keys::{self, CATCH_UP, CATCHING_UP, THROUGHPUTS};
use super::row::Scope;
use super::{Page, device_use};

pub fn throughput(page: &mut Page, scope: Scope) {
    if [keys::ONE_HOST, keys::READS].iter().all(|name| scope.experiment(name).is_none()) {
        return;
    }
    page.heading("Throughput");
    page.paragraph(&format!(
        "Each server has one core. Small batches have 4 kB. Warm reads come from the page cache, \
         and cold reads from the device, which may have a cache of its own. The load generator can \
         be slower than the server, above all in warm reads; [the appendix]({}) names what limits \
         each load.",
        page.layout.tables(),
    ));
    let mut all = Vec::new();
    for disk in scope.disks() {
        let rows = keys::rows(disk, &[&THROUGHPUTS]);
        page.compare(disk, &rows, &SERVERS, &[]);
        all.extend(rows);
    }
    page.paragraph(&device_use::legend(&all));
}

pub fn catching_up(page: &mut Page, scope: Scope) {
    if scope.experiment(CATCH_UP).is_none() {
        return;
    }
    page.heading("A producer beside consumers that catch up");
    page.paragraph(
        "Four consumers read old records from the disk at full speed. Their reads can fill the \
         device's queue, so that a producer of single records waits longer for its syncs.",
    );
    for disk in scope.disks() {
        page.compare(disk, &keys::rows(disk, &[&CATCHING_UP]), &SERVERS, &[]);
    }
}
