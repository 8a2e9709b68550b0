//! The count of log lines that were lost because nobody read standard error.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use crate::shard::now;

/// The status page reports dropped lines for this long after the last one.
const SHOWN_MS: i64 = 3_600_000;

static DROPPED: AtomicU64 = AtomicU64::new(0);
static LAST_DROP_MS: AtomicI64 = AtomicI64::new(0);

/// Counts one more log line that this process has dropped.
pub fn count() {
    DROPPED.fetch_add(1, Ordering::Relaxed);
    LAST_DROP_MS.store(now().0, Ordering::Relaxed);
}

pub(super) fn total() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// The sentence for the status page, if lines were dropped lately.
pub(super) fn problem() -> Option<String> {
    let total = total();
    let is_recent = now().0 - LAST_DROP_MS.load(Ordering::Relaxed) < SHOWN_MS;
    (total != 0 && is_recent).then(|| {
        format!(
            "The log lacks {total} lines, because standard error was not being read. Check the \
             program that collects the log."
        )
    })
}
