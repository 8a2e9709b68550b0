//! Recognises a partition that this server has tiered, and whose folder has lost its catalog. The
//! catalog is the file that lists the partition's segments in the bucket.

use std::path::Path;

use crate::broker::files::catalog::offset_copy;
use crate::broker::files::checkpoints::Lines;
use crate::broker::files::tiered::{self, RemoteRecords};
use crate::broker::files::{remote, remote_guard};
use crate::format::remote::CATALOG_NAME;
use crate::inspect::explain;
use crate::inspect::places::root_of;

/// Returns the records that only the bucket has, if the folder has lost the catalog for them.
///
/// A directory that only Kafka has tiered needs no catalog.
pub(super) fn find(folder: &Path) -> Option<RemoteRecords> {
    let root = root_of(folder);
    let has_bucket = remote_guard::exists(&root) || remote::location(&root).is_some();
    if !has_bucket || folder.join(CATALOG_NAME).exists() {
        return None;
    }

    let log_start = offset_copy(folder).map(|copy| copy.log_start);
    let lines = Lines { log_start, is_start_confirmed: true, ..Lines::default() };
    let absent_offsets = tiered::absent_offsets(folder, lines).ok()?;
    if absent_offsets.is_empty() {
        return None;
    }

    // Reading the configs takes a pass over the metadata log, so it comes last.
    let configs = explain::configs(folder)?;
    tiered::remote_records(folder, &configs, lines).ok()?
}
