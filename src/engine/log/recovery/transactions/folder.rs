//! Reads the current segments, snapshots and transaction indexes of a partition's folder.

use std::collections::BTreeSet;

use bytes::BytesMut;

use super::tracker::OpenTransactions;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::recovery::files::Files;
use crate::log::recovery::producers::{Span, TXN_INDEX_BYTES_MAX};
use crate::log::recovery::report::OpenError;
use crate::sorting::DynSort;
use crate::units::Offset;

/// The segments and snapshots in a partition's folder.
pub(super) struct Folder {
    /// The segments, oldest first. The last one ends at `Offset::MAX`.
    pub spans: Vec<Span>,
    /// The offsets that have a producer snapshot.
    pub snapshots: BTreeSet<Offset>,
}

impl Folder {
    pub fn list(files: &mut Files<'_>) -> Result<Folder, OpenError> {
        let mut spans = Vec::new();
        let mut snapshots = BTreeSet::new();
        for entry in files.list()? {
            if entry.is_directory {
                continue;
            }
            match SegmentFile::parse(&entry.name) {
                Some(SegmentFile { base, kind: FileKind::Log, suffix: Suffix::None }) => {
                    spans.push(Span { base, end: Offset::MAX, bytes: entry.length });
                }
                Some(SegmentFile { base, kind: FileKind::Snapshot, suffix: Suffix::None }) => {
                    snapshots.insert(base);
                }
                _ => {}
            }
        }

        // Each segment ends where the next one begins.
        spans.dyn_sort_by_key(|span| span.base);
        let mut next_base = Offset::MAX;
        for span in spans.iter_mut().rev() {
            span.end = next_base;
            next_base = span.base;
        }
        Ok(Folder { spans, snapshots })
    }
}

/// Reads a whole snapshot or index file. A missing file reads as empty.
pub(in crate::log::recovery) fn read_whole(
    files: &mut Files<'_>,
    base: Offset,
    kind: FileKind,
) -> Result<BytesMut, OpenError> {
    let name = SegmentFile::new(base, kind).to_string();
    let length = files
        .disk
        .length(&files.directory, &name)
        .map_err(|error| OpenError::Disk { what: format!("find {name}"), error })?;
    files.read_range(&name, 0, length.0.min(TXN_INDEX_BYTES_MAX))
}

/// Returns the open transactions of the snapshot at an offset, if it exists and is valid.
pub(super) fn snapshot(
    files: &mut Files<'_>,
    offset: Offset,
) -> Result<Option<OpenTransactions>, OpenError> {
    let bytes = read_whole(files, offset, FileKind::Snapshot)?;
    Ok(OpenTransactions::of_snapshot(&bytes))
}
