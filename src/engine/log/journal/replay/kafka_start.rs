//! Undoes what a mistaken start of Kafka has appended to the metadata log.
//!
//! Kafka's controller elects itself and registers the node before its broker looks at the folders
//! and refuses the directory. After a power cut those records take the place of changes that only
//! the journal has. No client was told of Kafka's records, so they make way for the journal's. They
//! are kept in `.foreign` files.

use std::path::Path;

use super::place::Foreign;
use crate::format::batch::Codec;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::metadata_log::{SnapshotId, is_lifecycle_record};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::record::RecordsIter;
use crate::format::scan::{self, Scan, Window};
use crate::format::{batch, journal_count};
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::recovery::strangers::FOREIGN_SUFFIX;
use crate::units::{ByteCount, Offset, Position};

/// More than this of one segment is not the work of a start alone.
const APPENDED_BYTES_MAX: u64 = 4 << 20;

/// The bytes of a segment from a position to its end.
#[derive(Clone, Copy)]
struct Tail {
    segment: Offset,
    from: Position,
    end: Position,
}

/// Takes the foreign batches out of the metadata log, durably. `false` if a client may have been
/// told of one: nothing is changed then. `files` is at the root of the data directory.
pub(super) fn undo(
    files: &mut Files<'_>,
    folder: &Path,
    foreign: Foreign,
) -> Result<bool, OpenError> {
    let was_refused = files.list()?.iter().any(|it| it.name == journal_count::KAFKA_GUARD_NAME);
    let root = std::mem::replace(&mut files.directory, folder.into());
    let undone = undo_in_folder(files, foreign, was_refused);
    files.directory = root;
    undone
}

fn undo_in_folder(
    files: &mut Files<'_>,
    Foreign { segment, at, offset }: Foreign,
    was_refused: bool,
) -> Result<bool, OpenError> {
    let Some(at) = at else { return Ok(false) };
    let listed = files.list()?;
    let named = listed.iter().filter_map(|it| Some((SegmentFile::parse(&it.name)?, it.length)));
    let named = Vec::from_iter(named.filter(|(it, _)| it.suffix == Suffix::None));
    let logs = named.iter().filter(|(it, _)| it.kind == FileKind::Log && segment <= it.base);
    let tails = Vec::from_iter(logs.map(|(it, length)| {
        let from = if it.base == segment { at } else { Position(0) };
        Tail { segment: it.base, from, end: Position(length.0) }
    }));
    for tail in &tails {
        if !was_refused && !has_only_lifecycle_records(files, *tail)? {
            return Ok(false);
        }
    }
    // Everything that describes the foreign batches goes first, so that a crash leaves the conflict
    // for the next replay to find. Recovery rebuilds what is needed.
    for it in
        listed.iter().filter(|it| SnapshotId::parse(&it.name).is_some_and(|it| offset < it.end))
    {
        files.rename(&it.name, &format!("{}{FOREIGN_SUFFIX}", it.name))?;
    }
    for (file, _) in named.iter().filter(|(it, _)| it.kind != FileKind::Log && segment <= it.base) {
        files.remove(&file.to_string())?;
    }
    files.remove(EPOCHS_NAME)?;
    files.sync_directory()?;
    for tail in tails.into_iter().rev() {
        set_aside(files, tail, tail.segment == segment)?;
    }
    Ok(true)
}

fn set_aside(files: &mut Files<'_>, tail: Tail, keeps_segment: bool) -> Result<(), OpenError> {
    let name = SegmentFile::new(tail.segment, FileKind::Log).to_string();
    let aside = format!("{:020}-{}{FOREIGN_SUFFIX}", tail.segment.0, tail.from.0);
    if !keeps_segment {
        files.rename(&name, &aside)?;
        return files.sync_directory();
    }
    let file = files.create(&name)?;
    files.copy(file, tail.from, tail.end, &aside)?;
    files.sync_directory()?;
    files.truncate(file, ByteCount(tail.from.0))?;
    files.close(file)
}

/// Whether a tail has only what a controller writes unasked. Without the folder that makes Kafka
/// refuse the directory, nothing else shows that no client has changed anything.
fn has_only_lifecycle_records(files: &mut Files<'_>, tail: Tail) -> Result<bool, OpenError> {
    let length = (tail.end - tail.from).0;
    if APPENDED_BYTES_MAX < length {
        return Ok(false);
    }
    let name = SegmentFile::new(tail.segment, FileKind::Log).to_string();
    let bytes = files.read_range(&name, tail.from.0, length)?;
    let window = Window { bytes: &bytes, at: tail.from };
    let mut at = tail.from;
    while let Scan::Batch { header, next, .. } = scan::batch_at(window, at, tail.end) {
        let payload = scan::bytes_of(window, at, &header).get(batch::HEADER_BYTES..);
        let mut records = RecordsIter::new(&header, payload.unwrap_or_default());
        let is_unasked = header.is_control()
            || (header.codec() == Ok(Codec::None)
                && records
                    .all(|it| it.ok().and_then(|it| it.value).is_some_and(is_lifecycle_record)));
        if !is_unasked {
            return Ok(false);
        }
        at = next;
    }
    Ok(at == tail.end)
}
