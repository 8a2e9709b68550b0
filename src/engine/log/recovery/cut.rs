//! Truncates the files of a replica, so that a crash at any step leaves a log without a gap.
//!
//! Segments are removed newest first, and each removal is durable before the next. The last
//! remaining segment is shortened in place if its removed part was never readable. Otherwise a copy
//! replaces it: a reader on any shard may hold the file, and a socket may hold pages that the
//! kernel would partly zero.

use super::directory::CUT_SIGN_MS;
use super::files::Files;
use super::report::{OpenError, Truncated};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::corrupt_ranges::Boundary;
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, Position};

/// The place where a log is to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct Cut {
    pub segment: Offset,
    pub end: Boundary,
}

/// The files of all segments with their lengths, by base offset.
struct Segments(Vec<(SegmentFile, ByteCount)>);

impl Cut {
    /// Durably removes everything after the cut. The following recovery corrects the indexes.
    pub(super) fn apply(
        self,
        files: &mut Files<'_>,
        has_readers: bool,
    ) -> Result<Truncated, OpenError> {
        let Cut { segment, end } = self;
        let mut segments = Segments::list(files)?;
        let later = segments.remove_after(files, Some(segment))?;
        segments.announce_cut(files)?;
        // Later snapshots must go: the log may reach their offsets again, with other producers.
        segments.remove_from(files, end.offset + 1)?;
        let log = SegmentFile::new(segment, FileKind::Log);
        let rest = ByteCount(segments.length(log).unwrap_or_default().0.saturating_sub(end.at.0));
        match rest {
            ByteCount(0) => {}
            _ if has_readers => replace_with_start(files, log, end.at)?,
            _ => shorten(files, log, end.at)?,
        }
        Ok(Truncated { segment, at: end.at, bytes: later + rest })
    }
}

/// Removes all segments and snapshots, durably.
pub(super) fn remove_all(files: &mut Files<'_>) -> Result<(), OpenError> {
    let mut segments = Segments::list(files)?;
    segments.remove_after(files, None)?;
    segments.remove_from(files, Offset(0))
}

impl Segments {
    fn list(files: &mut Files<'_>) -> Result<Segments, OpenError> {
        let listed = files.list()?.into_iter().filter(|it| !it.is_directory);
        let parsed = listed.filter_map(|it| Some((SegmentFile::parse(&it.name)?, it.length)));
        let mut all = Vec::from_iter(parsed.filter(|(file, _)| file.suffix == Suffix::None));
        all.dyn_sort_by_key(|(file, _)| file.base);
        Ok(Segments(all))
    }

    /// Removes the segments after the one whose base offset is `kept`. Returns their total size.
    fn remove_after(
        &mut self,
        files: &mut Files<'_>,
        kept: Option<Offset>,
    ) -> Result<ByteCount, OpenError> {
        let mut bytes = ByteCount(0);
        while let Some((log, length)) = self.last_log().filter(|it| kept < Some(it.0.base)) {
            let first = self.0.partition_point(|(file, _)| file.base < log.base);
            let mut last = Segments(self.0.split_off(first));
            self.announce_cut(files)?;
            last.remove_from(files, log.base)?;
            bytes += length;
        }
        Ok(bytes)
    }

    fn remove_from(&mut self, files: &mut Files<'_>, base: Offset) -> Result<(), OpenError> {
        let first = self.0.partition_point(|(file, _)| file.base < base);
        if first == self.0.len() {
            return Ok(());
        }
        self.0.drain(first..).try_for_each(|(file, _)| files.remove(&file.to_string()))?;
        files.sync_directory()
    }

    /// Sets the cut sign ([`CUT_SIGN_MS`]) on the last segment, so that the next start syncs the
    /// log before serving it.
    fn announce_cut(&self, files: &mut Files<'_>) -> Result<(), OpenError> {
        let index = self.last_log().map(|(log, _)| SegmentFile::new(log.base, FileKind::Index));
        match index.filter(|it| self.length(*it).is_some()) {
            Some(index) => files.date(&index.to_string(), CUT_SIGN_MS).map(drop),
            None => Ok(()),
        }
    }

    fn last_log(&self) -> Option<(SegmentFile, ByteCount)> {
        self.0.iter().rfind(|(file, _)| file.kind == FileKind::Log).copied()
    }

    fn length(&self, wanted: SegmentFile) -> Option<ByteCount> {
        self.0.iter().rfind(|(file, _)| *file == wanted).map(|(_, length)| *length)
    }
}

fn shorten(files: &mut Files<'_>, log: SegmentFile, end: Position) -> Result<(), OpenError> {
    let file = files.create(&log.to_string())?;
    files.truncate(file, ByteCount(end.0))?;
    files.close(file)
}

fn replace_with_start(
    files: &mut Files<'_>,
    log: SegmentFile,
    end: Position,
) -> Result<(), OpenError> {
    let name = log.to_string();
    let copy = log.with(Suffix::Cleaned).to_string();
    let file = files.open(&name)?;
    files.copy(file, Position(0), end, &copy)?;
    files.close(file)?;
    files.rename(&copy, &name)?;
    files.sync_directory()
}
