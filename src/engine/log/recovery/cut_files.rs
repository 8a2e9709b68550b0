//! Cuts the files of a log, for a truncation or at a replica's damage. A crash at any step leaves
//! a log without a gap.
//!
//! Segments are removed newest first, and each removal is durable before the next. The last
//! remaining segment is shortened in place if its removed part was never readable. Otherwise a copy
//! replaces the segment: a reader on any shard may hold the file, and a socket may hold pages that
//! the kernel would partly zero.

use super::directory::TRUNCATION_MTIME_MS;
use super::files::Files;
use super::report::{OpenError, Truncated};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::segments::corrupt_ranges::Boundary;
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, Position};

/// The place where a log is to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct Cut {
    /// The base offset of the last segment that remains.
    pub segment: Offset,
    /// The new end of that segment.
    pub end: Boundary,
}

/// The files of a log's segments, including the producer snapshots.
struct Listing {
    /// The files in the order of their base offsets.
    entries: Vec<ListedFile>,
}

#[derive(Clone, Copy)]
struct ListedFile {
    name: SegmentFile,
    length: ByteCount,
}

impl Cut {
    /// Durably removes everything after the cut. The following recovery corrects the indexes.
    /// `has_readers` says whether a reader may still use the bytes that are removed.
    pub(super) fn apply(
        self,
        files: &mut Files<'_>,
        has_readers: bool,
    ) -> Result<Truncated, OpenError> {
        let Cut { segment, end } = self;
        let mut listing = Listing::read(files)?;
        let later_segment_bytes = listing.remove_segments_after(files, Some(segment))?;
        listing.announce_truncation(files)?;
        // Later snapshots must go: the log may reach their offsets again, with other producers.
        listing.remove_files_from(files, end.offset + 1)?;

        let log = SegmentFile::new(segment, FileKind::Log);
        let log_bytes = listing.length_of(log).unwrap_or_default();
        let tail_bytes = ByteCount(log_bytes.0.saturating_sub(end.at.0));
        if tail_bytes > ByteCount(0) {
            if has_readers {
                replace_with_shorter_copy(files, log, end.at)?;
            } else {
                shorten_in_place(files, log, end.at)?;
            }
        }
        Ok(Truncated { segment, at: end.at, bytes: later_segment_bytes + tail_bytes })
    }
}

/// Removes all segments and snapshots, durably.
pub(super) fn remove_all(files: &mut Files<'_>) -> Result<(), OpenError> {
    let mut listing = Listing::read(files)?;
    listing.remove_segments_after(files, None)?;
    listing.remove_files_from(files, Offset(0))
}

/// Returns the base offset and the size of the last segment that begins before `offset`.
pub(super) fn last_segment_before(
    files: &mut Files<'_>,
    offset: Offset,
) -> Result<Option<(Offset, ByteCount)>, OpenError> {
    let mut listing = Listing::read(files)?;
    listing.split_off(offset);
    Ok(listing.last_log().map(|log| (log.name.base, log.length)))
}

impl Listing {
    fn read(files: &mut Files<'_>) -> Result<Listing, OpenError> {
        let mut entries = Vec::new();
        for entry in files.list()? {
            if !entry.is_directory
                && let Some(name) = SegmentFile::parse(&entry.name)
                && name.suffix == Suffix::None
            {
                entries.push(ListedFile { name, length: entry.length });
            }
        }
        entries.dyn_sort_by_key(|file| file.name.base);
        Ok(Listing { entries })
    }

    /// Removes the segments after the one whose base offset is `last_kept`, or all segments if it
    /// is `None`. Returns the total size of the removed `.log` files.
    fn remove_segments_after(
        &mut self,
        files: &mut Files<'_>,
        last_kept: Option<Offset>,
    ) -> Result<ByteCount, OpenError> {
        let mut removed_bytes = ByteCount(0);
        while let Some(log) = self.last_log()
            && last_kept.is_none_or(|base| base < log.name.base)
        {
            // The segment leaves the listing first, so that the truncation sign is set on the
            // segment before it.
            let mut last_segment = self.split_off(log.name.base);
            self.announce_truncation(files)?;
            last_segment.remove_files_from(files, log.name.base)?;
            removed_bytes += log.length;
        }
        Ok(removed_bytes)
    }

    /// Durably removes the files whose base offset is at least `base`.
    fn remove_files_from(&mut self, files: &mut Files<'_>, base: Offset) -> Result<(), OpenError> {
        let to_remove = self.split_off(base).entries;
        if to_remove.is_empty() {
            return Ok(());
        }
        for file in to_remove {
            files.remove(&file.name.to_string())?;
        }
        files.sync_directory()
    }

    /// Moves the files whose base offset is at least `base` to a listing of their own.
    fn split_off(&mut self, base: Offset) -> Listing {
        let first = self.entries.partition_point(|file| file.name.base < base);
        Listing { entries: self.entries.split_off(first) }
    }

    /// Gives the last segment's `.index` the modification time [`TRUNCATION_MTIME_MS`]. That
    /// *truncation sign* makes the next start sync the log before serving it.
    fn announce_truncation(&self, files: &mut Files<'_>) -> Result<(), OpenError> {
        let Some(log) = self.last_log() else { return Ok(()) };
        let index = SegmentFile::new(log.name.base, FileKind::Index);
        let has_index = self.length_of(index).is_some();
        if has_index {
            files.set_modified(&index.to_string(), TRUNCATION_MTIME_MS)?;
        }
        Ok(())
    }

    fn last_log(&self) -> Option<ListedFile> {
        self.entries.iter().rfind(|file| file.name.kind == FileKind::Log).copied()
    }

    fn length_of(&self, name: SegmentFile) -> Option<ByteCount> {
        self.entries.iter().rfind(|file| file.name == name).map(|file| file.length)
    }
}

fn shorten_in_place(
    files: &mut Files<'_>,
    log: SegmentFile,
    end: Position,
) -> Result<(), OpenError> {
    let file = files.create(&log.to_string())?;
    files.truncate(file, ByteCount(end.0))?;
    files.close(file)
}

fn replace_with_shorter_copy(
    files: &mut Files<'_>,
    log: SegmentFile,
    end: Position,
) -> Result<(), OpenError> {
    let name = log.to_string();
    let copy_name = log.with(Suffix::Cleaned).to_string();
    let file = files.open(&name)?;
    files.copy(file, Position(0), end, &copy_name)?;
    files.close(file)?;
    files.rename(&copy_name, &name)?;
    files.sync_directory()
}
