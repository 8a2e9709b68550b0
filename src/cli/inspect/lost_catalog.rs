//! Recognises a folder that this server has tiered, and that has lost its catalog.

use std::path::Path;

use crate::broker::files::catalog::offset_copy;
use crate::broker::files::checkpoints::Lines;
use crate::broker::files::tiered::{self, RemoteRecords};
use crate::broker::files::{remote, remote_guard};
use crate::format::remote::CATALOG_NAME;
use crate::inspect::explain;
use crate::inspect::places::root_of;

/// The records that the folder lacks. A directory that only Kafka has tiered needs no catalog.
pub(super) fn find(folder: &Path) -> Option<RemoteRecords> {
    let root = root_of(folder);
    let has_bucket = remote_guard::exists(&root) || remote::location(&root).is_some();
    if !has_bucket || folder.join(CATALOG_NAME).exists() {
        return None;
    }
    let log_start = offset_copy(folder).map(|it| it.log_start);
    let lines = Lines { log_start, is_start_confirmed: true, ..Lines::default() };
    // The configs take a pass over the metadata log, so they come last.
    tiered::absent_offsets(folder, lines).ok().filter(|it| !it.is_empty())?;
    tiered::remote_records(folder, &explain::configs(folder)?, lines).ok()?
}
