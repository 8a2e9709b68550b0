//! Batches are checked before a reader gets them, as the scrubber would check them. Large answers
//! are spliced unread, and many consumers test no checksum; none can test an offset or a length.
//!
//! [`super::trust`] says which bytes need it. Another thread reads them through the page cache,
//! where the answer then finds them.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::oneshot;

use super::{HeaderWalk, ReadError};
use crate::disk::uncached::Uncached;
use crate::disk::{DiskError, FileId};
use crate::format::loss_report::LossKind;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::OpenError;
use crate::log::corrupt_ranges::{Boundary, CORRUPT_RANGES_MAX, CorruptRange};
use crate::log::recovery::Scrub;
use crate::shard::damage::Finding;
use crate::shard::engine::on;
use crate::shard::losses::{is_whole, read_index};
use crate::shard::partition::Partition;
use crate::shard::runtime;
use crate::shard::slice::ReadSlice;
use crate::units::{ByteCount, Offset, Position};

/// Checks of one shard that run at a time. They mostly wait for the device.
pub(crate) const CHECKS_MAX: usize = 4;

/// A shorter check would cost more for the thread and the file than for its bytes.
pub(super) const CHECK_BYTES_MIN: ByteCount = ByteCount(192 << 10);

/// The outcome of a check, which tells the reader how to go on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckOutcome {
    /// The range can be read.
    Sound,
    /// Damage was found and is hidden now, so the reader looks for its place again.
    Damaged,
    /// The segment no longer has this file, so the check says nothing.
    Replaced,
}

/// The work of the other thread.
struct Check {
    directory: Arc<Path>,
    segment: Offset,
    /// Where batches are known to begin and to end.
    stored: Range<Boundary>,
    /// Index entries that may save it the way from there, nearest first.
    entries: Vec<(Offset, Position)>,
    /// The batches that begin before it are wanted.
    until: Position,
    /// Whether the segment has room for only one more corrupt range.
    is_last: bool,
}

enum CheckResult {
    /// And whether a batch there belongs to a transaction.
    Good(Range<Boundary>, bool),
    Bad(CorruptRange),
}

impl Partition {
    /// Damage fails reads from now on, for a log of which no record may be skipped.
    pub(crate) fn refuse_damage(&self) {
        self.cell.trust.borrow_mut().is_strict = true;
    }

    /// Runs a read. If it meets damage in bytes that were trusted, they are checked for a second.
    /// It is also repeated if a truncation has begun meanwhile.
    pub(in crate::shard) async fn past_damage<T, F: Future<Output = Result<T, ReadError>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, ReadError> {
        let mut is_first = true;
        loop {
            let cuts = self.cell.between_cuts().await;
            match read().await {
                _ if cuts != self.cell.cuts_begun() => {}
                Err(error) if error.shows_damage() && std::mem::take(&mut is_first) => {
                    self.distrust();
                }
                outcome => return self.check_undamaged().and(outcome),
            }
        }
    }

    /// What the files have now is checked before it is served again.
    pub(crate) fn distrust(&self) {
        self.cell.trust.borrow_mut().begin_at(self.cell.log().written_end());
    }

    /// Whether a check has found no batch of a transaction in or around a slice.
    pub(in crate::shard) fn is_known_to_lack_transactions(&self, slice: &ReadSlice) -> bool {
        let range = slice.at..slice.at + slice.length;
        slice.pin().is_some_and(|it| self.cell.trust.borrow().lacks_transactions(it.file, range))
    }

    /// Whether no batch of a slice belongs to a transaction; `false` if that can't be learnt. A
    /// check mostly knows. If none could run, the open file has the headers that a client goes by.
    pub(in crate::shard) async fn lacks_transactions(&self, slice: &ReadSlice) -> bool {
        if self.is_known_to_lack_transactions(slice) {
            return true;
        }
        let file = slice.pin().expect("a slice of this partition").file;
        let mut walk = HeaderWalk::new(&self.core, file, slice.at, slice.at + slice.length);
        loop {
            match walk.next().await {
                Ok(Some((header, _))) if !header.is_transactional() => {}
                Ok(None) => return true,
                Ok(Some(_)) | Err(_) => return false,
            }
        }
    }

    /// Checks the batches that begin in a range, if they need it.
    pub(super) async fn check(
        &self,
        segment: Offset,
        file: FileId,
        range: Range<Position>,
    ) -> Result<CheckOutcome, ReadError> {
        let Some(check) = self.needed_check(segment, file, range) else {
            return Ok(CheckOutcome::Sound);
        };
        let (outcome, checked) = oneshot::channel();
        let partition = self.clone();
        // In a task of its own, so that the work is not lost if the reader gives up.
        runtime::spawn(async move {
            let found = on(&partition.core.checkers, move || check.run()).await;
            let _ = outcome.send(partition.conclude(segment, file, found).await);
        });
        checked.await.expect("the task lives as long as its runtime")
    }

    fn needed_check(&self, segment: Offset, file: FileId, range: Range<Position>) -> Option<Check> {
        let at = range.start;
        let trust = self.cell.trust.borrow();
        let is_own = trust.is_own((segment, at));
        if trust.is_strict || (is_own && trust.is_tail((segment, at))) {
            return None;
        }
        let partition = self.cell.log();
        let checked_to = trust.checked_to(file, at);
        let mut stored = partition.stored_around(segment, at);
        let until = range.end.min(stored.end.at);
        if until <= at {
            return None;
        }
        let is_trusted = is_own || checked_to.is_some_and(|it| until <= it.at);
        let mut allowance = self.core.recheck_allowance.borrow_mut();
        let is_in_memory = || partition.cached(file, at..until).start() <= at;
        if is_trusted && (!allowance.is_left(Instant::now()) || is_in_memory()) {
            return None;
        }
        stored.start = checked_to.filter(|_| !is_trusted).unwrap_or(stored.start);
        let entries = partition.entries_before(segment, file, stored.start.at, at);
        let from = entries.first().map_or(stored.start.at, |it| it.1);
        let until = until.max(from + CHECK_BYTES_MIN).min(stored.end.at);
        (!is_trusted || allowance.take(until - from)).then(|| Check {
            directory: self.cell.directory.clone(),
            segment,
            stored,
            entries,
            until,
            is_last: CORRUPT_RANGES_MAX <= partition.corrupt_ranges_of(segment).count() + 1,
        })
    }

    async fn conclude(
        &self,
        segment: Offset,
        file: FileId,
        found: Result<CheckResult, ReadError>,
    ) -> Result<CheckOutcome, ReadError> {
        if !self.cell.log().has_file(segment, file) {
            return Ok(CheckOutcome::Replaced);
        }
        // The cleaner is renaming the file, and has just checked it.
        if !self.cell.log().is_named(segment, file) {
            return Ok(CheckOutcome::Sound);
        }
        match found {
            Ok(CheckResult::Good(range, has_transactions)) => {
                self.cell.trust.borrow_mut().note_checked(file, range, has_transactions);
            }
            Ok(CheckResult::Bad(corrupt_range)) => {
                let segment_bytes = self.cell.log().final_size(segment);
                let finding = Finding::new(LossKind::Damaged, corrupt_range, segment_bytes);
                // It fails only when the shard ends.
                let _ = self.report(finding).await;
                return Ok(CheckOutcome::Damaged);
            }
            // The file can't be opened a second time. Consumers don't wait for that to pass.
            Err(ReadError::Disk(
                DiskError::TooManyFiles(_) | DiskError::NotFound | DiskError::Denied(_),
            )) => {}
            Err(error) => return Err(error),
        }
        Ok(CheckOutcome::Sound)
    }
}

impl ReadError {
    /// Whether a file is not as it was written.
    pub(crate) fn shows_damage(self) -> bool {
        matches!(self, ReadError::Corrupt { .. } | ReadError::Disk(DiskError::UnexpectedEnd))
    }
}

impl Check {
    fn run(&self) -> Result<CheckResult, ReadError> {
        let path = self.directory.join(SegmentFile::new(self.segment, FileKind::Log).to_string());
        let (mut file, length) = Uncached::open(&path, &|_| true).map_err(ReadError::Disk)?;
        file.use_page_cache();
        let found = self.scrub(&mut file, Position(length.0)).map_err(|error| match error {
            OpenError::Disk { error, .. } => ReadError::Disk(error),
            _ => unreachable!("a scrub only reads"),
        })?;
        match found {
            // The device has the batches, so the page cache is wrong. The next try reads them anew.
            CheckResult::Bad(range) if is_whole(&self.directory, range, &|_| true) => {
                file.forget();
                Err(ReadError::Corrupt { at: range.from.at })
            }
            found => Ok(found),
        }
    }

    fn scrub(&self, file: &mut Uncached<'_>, length: Position) -> Result<CheckResult, OpenError> {
        let Range { start, end } = self.stored;
        let bad = |from, to| CheckResult::Bad(CorruptRange { segment: self.segment, from, to });
        let file_end = length.min(end.at);
        if file_end <= start.at {
            return Ok(bad(start, end));
        }
        let index = || read_index(&self.directory, self.segment);
        let scrub = Scrub::new(file, start, Boundary { at: file_end, ..end });
        let mut scrub = scrub.with_index(self.segment, &index);
        scrub.expect_end(self.until);
        for (last_offset, at) in self.entries.iter().filter(|it| it.1 < file_end) {
            if scrub.skip_to(*at, *last_offset)? {
                break;
            }
        }
        let first = scrub.reached;
        scrub.pass_good_before(self.until)?;
        let good = scrub.reached;
        if self.until <= good.at {
            return Ok(CheckResult::Good(first..good, scrub.has_transactions));
        }
        scrub.expect_end(file_end);
        scrub.pass_bad()?;
        let is_rest = self.is_last || scrub.reached.at == file_end;
        Ok(bad(good, if is_rest { end } else { scrub.reached }))
    }
}
