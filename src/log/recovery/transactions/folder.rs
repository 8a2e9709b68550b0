//! The segments, snapshots and transaction indexes of a partition, as its folder has them now.

use std::collections::BTreeSet;

use bytes::BytesMut;

use super::tracker::OpenTransactions;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::recovery::files::Files;
use crate::log::recovery::producers::{Span, TXN_INDEX_BYTES_MAX};
use crate::log::recovery::report::OpenError;
use crate::units::Offset;

/// A listing.
pub(super) struct Folder {
    /// Oldest first. The last one has no end.
    pub spans: Vec<Span>,
    pub snapshots: BTreeSet<Offset>,
}

impl Folder {
    pub fn list(files: &mut Files<'_>) -> Result<Folder, OpenError> {
        let mut folder = Folder { spans: Vec::new(), snapshots: BTreeSet::new() };
        for entry in files.list()?.into_iter().filter(|it| !it.is_directory) {
            match SegmentFile::parse(&entry.name) {
                Some(SegmentFile { base, kind: FileKind::Log, suffix: Suffix::None }) => {
                    folder.spans.push(Span { base, end: Offset::MAX, bytes: entry.length });
                }
                Some(SegmentFile { base, kind: FileKind::Snapshot, suffix: Suffix::None }) => {
                    folder.snapshots.insert(base);
                }
                _ => {}
            }
        }
        folder.spans.sort_by_key(|it| it.base);
        let mut end = Offset::MAX;
        for span in folder.spans.iter_mut().rev() {
            span.end = std::mem::replace(&mut end, span.base);
        }
        Ok(folder)
    }
}

/// All of a snapshot or a transaction index; nothing if it is missing.
pub(in crate::log::recovery) fn read_whole(
    files: &mut Files<'_>,
    base: Offset,
    kind: FileKind,
) -> Result<BytesMut, OpenError> {
    let name = SegmentFile::new(base, kind).to_string();
    let length = files.disk.length(&files.directory, &name);
    let length = length.map_err(|error| OpenError::Disk { what: format!("find {name}"), error })?;
    files.read_range(&name, 0, length.0.min(TXN_INDEX_BYTES_MAX))
}

/// The open transactions of the snapshot at an offset, if that is there and whole.
pub(super) fn snapshot(
    files: &mut Files<'_>,
    at: Offset,
) -> Result<Option<OpenTransactions>, OpenError> {
    Ok(OpenTransactions::of_snapshot(&read_whole(files, at, FileKind::Snapshot)?))
}
