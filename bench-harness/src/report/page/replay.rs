//! The section on replays: the state that they start from, and what splice and direct reads gain.

use super::Page;
use super::contender::{COPY, KAFKA_NO_SYNC, SERVERS, SPLICE, URINGLOG};
use super::device_use::DeviceUse;
use super::keys::{self, REPLAY, REPLAYS};
use super::row::Scope;

/// A page cache is full if this share of its server's memory limit is in use.
const FULL_SHARE_MIN: f64 = 0.9;

pub fn section(page: &mut Page, scope: Scope) {
    if REPLAY.row(scope).value().is_none() {
        return;
    }
    page.heading("Replays of old records");
    let kafka = if REPLAY.row(scope).has(KAFKA_NO_SYNC) { " Kafka verifies none." } else { "" };
    page.paragraph(&format!(
        "In a replay, a group reads full segments of many partitions from the disk. Every server \
         has just been restarted, so uringlog verifies each batch that it reads.{kafka}"
    ));
    if is_cache_full(scope) {
        page.paragraph(
            "Each server has a memory limit, and its page cache is full when the replay begins. So \
             a new page must evict an old one, as on a server that has run for a day.",
        );
    } else {
        page.warn(
            "**The replays had free memory,** because no memory limit could be set or reached. The \
             page cache costs more on a server that has run for a day.",
        );
    }

    for disk in scope.disks().into_iter().filter(|disk| REPLAY.row(*disk).has(SPLICE)) {
        page.paragraph(
            "On a fast disk, uringlog reads old records directly into its own buffers. The next \
             table also has it read them into the page cache, as it does on a slow disk. It sends \
             them from there by `splice` (`uringlog.reads=splice`), or by a copy. With TLS \
             nothing can be spliced.",
        );
        let mut rows = keys::rows(disk, &[&REPLAYS]);
        for row in &mut rows {
            row.device = DeviceUse::default();
        }
        page.compare(disk, &rows, &[URINGLOG, SPLICE, COPY], &[]);
        let pairs = [URINGLOG.against(SPLICE), URINGLOG.against(COPY), SPLICE.against(COPY)];
        page.compare(disk, &rows, &[], &pairs);
    }
    page.explain_busy_generator();
}

fn is_cache_full(scope: Scope) -> bool {
    let used = REPLAY.with_figure("memory_used_share").row(scope);
    let shares = SERVERS.into_iter().filter_map(|server| used.median(server));
    shares.reduce(f64::min).is_some_and(|least| FULL_SHARE_MIN <= least)
}
