//! Tells whether a server has run on a backup: an earlier release, or Apache Kafka.
//!
//! uringlog leaves files of its own at the root. Kafka leaves none, but every start of Kafka
//! appends to the metadata log, so the segments differ from those that the manifest lists.

use std::path::Path;

use super::manifest::{Entry, Manifest};
use super::{files, source};
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::internals::backup::trace_of_run;

/// Looks for something in a backup that only a server leaves, and describes the first such thing in
/// a phrase. A file that is missing or too short is damage, and no evidence of a server.
pub fn evidence(root: &Path, manifest: Option<&Manifest>) -> Option<String> {
    if let Some(name) = trace_of_run(root) {
        return Some(format!("it has {name}"));
    }

    let entries = &manifest?.partitions;
    let names = files::names(root).unwrap_or_default();
    for name in &names {
        let is_live = PartitionDirectory::parse(name)
            .is_ok_and(|directory| directory.state == DirectoryState::Live);
        if is_live && has_grown(&root.join(name), entries.get(name)) {
            return Some(format!("{name} has records that no backup put there"));
        }
    }
    None
}

/// Whether a folder has more records than its `entry` in the manifest accounts for.
fn has_grown(folder: &Path, entry: Option<&Entry>) -> bool {
    let names = files::names(folder).unwrap_or_default();
    source::segment_paths(folder, &names).iter().any(|(base, path)| {
        let bytes = path.metadata().map_or(0, |metadata| metadata.len());
        let Some(entry) = entry else { return bytes > 0 };
        match entry.pieces.binary_search_by_key(&base.0, |piece| piece.base) {
            Ok(index) => bytes > entry.pieces[index].bytes,
            // An unlisted segment before the log end is one that a repair has written.
            Err(_) => bytes > 0 && base.0 >= entry.log_end,
        }
    })
}
