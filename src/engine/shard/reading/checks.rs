//! Checks batches for damage before a reader gets them, in the same way as the scrubber.
//!
//! Nobody else would notice the damage. A large response is spliced, so the server does not see its
//! bytes. Many consumers verify no checksum, and none can verify an offset or a length.
//!
//! [`super::trust`] decides which bytes need a check. A worker thread reads those bytes through the
//! page cache, where the response then finds them. Cold bytes are checked ahead of their reader, by
//! the job that loads them. Only a reader's own check reports damage.

use std::future::Future;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::oneshot;

use super::damage::Finding;
use super::header_walk::{HeaderWalk, WINDOW_BYTES};
use super::slice::ReadSlice;
use super::{ReadError, Reader};
use crate::disk::uncached::{Uncached, classify};
use crate::disk::{DiskError, FileId};
use crate::format::loss_report::LossKind;
use crate::log::OpenError;
use crate::log::corrupt_ranges::{Boundary, CORRUPT_RANGES_MAX, CorruptRange};
use crate::log::index_page::{IndexKey, IndexPage, IndexedBatch};
use crate::log::recovery::Scrub;
use crate::shard::directory::{is_whole, read_index};
use crate::shard::runtime::{on, supervision};
use crate::units::{ByteCount, Offset, Position};

/// The number of checks that one shard runs at a time.
pub(crate) const CHECKS_MAX: usize = 4;

/// The least number of bytes that a check tries to cover. A shorter check would spend more on
/// waking a thread than on its bytes.
pub(super) const CHECK_BYTES_MIN: ByteCount = ByteCount(192 << 10);

/// The outcome of a check, which tells the reader how to go on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckOutcome {
    /// The range can be read.
    Sound,
    /// Damage was found, and reads skip it from now on. The reader must locate its offset again.
    Damaged,
    /// The segment no longer has this file, so the check says nothing.
    Replaced,
}

/// The state of a range that was loaded and checked for a reader.
pub(super) struct Checked {
    pub outcome: CheckOutcome,
    /// The time until which the range counts as in the page cache, if it was found there.
    pub in_memory_until: Option<Instant>,
}

/// The job of a worker thread: to check a range of one segment.
pub(crate) struct Check {
    directory: Arc<Path>,
    segment: Offset,
    /// A range around the batches to check, whose ends are known to be batch boundaries.
    stored: Range<Boundary>,
    /// Index entries at which the check may begin instead of at the start of `stored`. The entry
    /// nearest to the batches comes first.
    entries: Vec<IndexedBatch>,
    /// The check covers the batches that begin before this position.
    pub until: Position,
    /// Whether the segment has room for only one more corrupt range. That range must then cover
    /// the rest of `stored`.
    is_last_corrupt_range: bool,
}

/// The result that a worker thread returns for a [`Check`].
enum CheckResult {
    Good(GoodBatches),
    /// The first damage that the check has met.
    Bad(CorruptRange),
}

/// Batches that a check has found valid.
pub(crate) struct GoodBatches {
    pub range: Range<Boundary>,
    /// Whether any of the batches belongs to a transaction.
    pub has_transactions: bool,
}

impl Reader {
    /// Makes reads fail at damage instead of skipping it, for a log that must be read completely.
    pub(crate) fn refuse_damage(&self) {
        self.cell.reading.trust.borrow_mut().is_strict = true;
    }

    /// Runs `read`, and repeats it in two cases:
    ///
    /// - A truncation (a *cut*) has begun while it ran.
    /// - It has met damage in bytes that were trusted. The next attempt checks those bytes, and so
    ///   skips the damage. If that attempt meets damage too, its error is returned.
    pub(super) async fn past_damage<T, F: Future<Output = Result<T, ReadError>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, ReadError> {
        let mut has_met_damage = false;
        loop {
            let cuts_before = self.cell.between_cuts().await;
            let result = read().await;
            if cuts_before != self.cell.cuts_begun() {
                continue;
            }

            let shows_damage = result.as_ref().is_err_and(|error| error.shows_damage());
            if shows_damage && !has_met_damage {
                has_met_damage = true;
                self.distrust();
                continue;
            }

            self.check_undamaged()?;
            return result;
        }
    }

    /// Makes readers check all bytes that the files have now before they serve those bytes again.
    pub(crate) fn distrust(&self) {
        self.cell.reading.trust.borrow_mut().begin_at(self.cell.log().written_end());
    }

    /// Whether a check has covered a slice, and has found no batch of a transaction in or near it.
    pub(super) fn is_known_to_lack_transactions(&self, slice: &ReadSlice) -> bool {
        let range = slice.at..slice.at + slice.length;
        let Some(pin) = slice.pin() else { return false };
        self.cell.reading.trust.borrow().lacks_transactions(pin.file, range)
    }

    /// Whether no batch of a slice belongs to a transaction. Returns `false` if a read fails.
    ///
    /// Usually an earlier check has found this out. Otherwise this reads the batch headers in the
    /// open file. A client relies on those same headers.
    pub(super) async fn lacks_transactions(&self, slice: &ReadSlice) -> bool {
        if self.is_known_to_lack_transactions(slice) {
            return true;
        }

        let file = slice.pin().expect("a slice of this partition").file;
        let mut walk = HeaderWalk::new(&self.reading, file, slice.at, slice.at + slice.length);
        loop {
            match walk.next().await {
                Ok(Some((header, _))) if header.is_transactional() => return false,
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    /// Loads the batches that begin in a range, and checks them if they need a check.
    pub(super) async fn check(
        &self,
        segment: Offset,
        file: FileId,
        range: Range<Position>,
    ) -> Result<Checked, ReadError> {
        let cuts = self.cell.cuts_begun();
        let page = self.page_before(segment, file, range.start).await;
        let check = self.needed_check(segment, file, &page, range.clone());
        drop(page);
        let until = check.as_ref().map_or(range.end, |check| check.until);
        let is_checked =
            || self.cell.reading.trust.borrow().is_checked(file, range.start..range.end.min(until));
        let was_checked = check.is_some() && is_checked();
        let in_memory_until = self.load(segment, file, range.clone(), until).await;

        let outcome = match check {
            _ if self.cell.cuts_begun() != cuts => CheckOutcome::Replaced,
            Some(check) if was_checked || !is_checked() => self.spawn_check(file, check).await?,
            Some(_) | None => CheckOutcome::Sound,
        };
        Ok(Checked { outcome, in_memory_until })
    }

    /// Returns the page of the index with the entries at which a check of `at` may begin.
    async fn page_before(&self, segment: Offset, file: FileId, at: Position) -> IndexPage {
        if at == Position(0) {
            return IndexPage::default();
        }
        self.index_page(segment, file, IndexKey::Position(at)).await
    }

    async fn spawn_check(&self, file: FileId, check: Check) -> Result<CheckOutcome, ReadError> {
        let (sender, receiver) = oneshot::channel();
        let reader = self.clone();
        // A separate task records the result, so the work is not lost if the reader is cancelled.
        supervision::spawn(async move {
            let outcome = reader.run_check(file, check).await;
            let _ = sender.send(outcome);
        });
        receiver.await.expect("the task lives as long as its runtime")
    }

    async fn run_check(&self, file: FileId, check: Check) -> Result<CheckOutcome, ReadError> {
        let segment = check.segment;
        let permit = self.reading.check_permits.acquire().await;
        if !self.cell.log().has_file(segment, file) {
            return Ok(CheckOutcome::Replaced);
        }
        let descriptor = match self.descriptor(segment, file) {
            Ok(descriptor) => descriptor,
            // Rather than wait until the file can be opened, consumers get the bytes unchecked.
            Err(DiskError::TooManyFiles(_) | DiskError::NotFound | DiskError::Denied(_)) => {
                return Ok(CheckOutcome::Sound);
            }
            Err(error) => return Err(ReadError::Disk(error)),
        };
        let result = on(&self.reading.checkers, move || check.run(&descriptor)).await;
        drop(permit);
        self.record_check(segment, file, result).await
    }

    /// Returns the check for the batches from `range.start` on that the index shows to end within
    /// the range, unless they are trusted.
    pub(super) async fn check_ahead(
        &self,
        segment: Offset,
        file: FileId,
        range: Range<Position>,
    ) -> Option<Check> {
        let needs_none = {
            let trust = self.cell.reading.trust.borrow();
            trust.is_strict
                || self.are_reads_unchecked
                || trust.is_freshly_written((segment, range.start))
        };
        if needs_none {
            return None;
        }
        let stored_end = self.cell.log().stored_around(segment, range.start).end.at;
        let until = if stored_end <= range.end {
            stored_end
        } else {
            // A check reads a little beyond its last header, which must not start another load.
            let limit = Position(range.end.0.saturating_sub(WINDOW_BYTES));
            let page = self.page_before(segment, file, limit).await;
            self.cell.log().floor_entry(segment, file, &page, limit)?.at
        };
        let page = self.page_before(segment, file, range.start).await;

        let trust = self.cell.reading.trust.borrow();
        let log = self.cell.log();
        let mut stored = log.stored_around(segment, range.start);
        let until = until.min(stored.end.at);
        let has_unchecked = range.start < until && !trust.is_checked(file, range.start..until);
        if !has_unchecked || !log.is_named(segment, file) {
            return None;
        }
        if let Some(checked_to) = trust.checked_to(file, range.start) {
            stored.start = checked_to;
        }
        let entries = log.entries_before(segment, file, &page, stored.start.at..range.start);
        let directory = self.cell.directory.clone();
        Some(Check { directory, segment, stored, entries, until, is_last_corrupt_range: false })
    }

    /// Returns the check that a range needs, or `None` if the range is served without one.
    ///
    /// Bytes are *trusted* if this process has written or checked them. They are checked again only
    /// while the shard's *allowance*, a budget of bytes for each period, lasts.
    fn needed_check(
        &self,
        segment: Offset,
        file: FileId,
        page: &IndexPage,
        range: Range<Position>,
    ) -> Option<Check> {
        let start = range.start;
        let trust = self.cell.reading.trust.borrow();
        let is_freshly_written = trust.is_freshly_written((segment, start));
        // After `refuse_damage`, reads fail at damage, so they need no check that finds damage to
        // skip. Fresh bytes at the tail, where consumers keep up with producers, are never checked.
        if trust.is_strict
            || self.are_reads_unchecked
            || (is_freshly_written && trust.is_tail((segment, start)))
        {
            return None;
        }

        let log = self.cell.log();
        let checked_to = trust.checked_to(file, start);
        let mut stored = log.stored_around(segment, start);
        let end = range.end.min(stored.end.at);
        if end <= start {
            return None;
        }

        let was_checked = checked_to.is_some_and(|boundary| end <= boundary.at);
        if was_checked && self.reading.read_ahead.has_checked(file, start..end) {
            return None;
        }
        let is_trusted = is_freshly_written || was_checked;
        let mut allowance = self.reading.recheck_allowance.borrow_mut();
        if is_trusted {
            allowance.renew_if_due(Instant::now());
            if allowance.is_used_up() {
                return None;
            }
            let is_in_write_cache = log.cached(file, start..end).start() <= start;
            if is_in_write_cache {
                return None;
            }
        } else if let Some(checked_to) = checked_to {
            // This check continues where an earlier one has ended.
            stored.start = checked_to;
        }

        let entries = log.entries_before(segment, file, page, stored.start.at..start);
        let from = entries.first().map_or(stored.start.at, |entry| entry.at);
        let until = end.max(from + CHECK_BYTES_MIN).min(stored.end.at);
        if is_trusted && !allowance.try_spend(until - from) {
            return None;
        }

        let corrupt_ranges = log.corrupt_ranges_of(segment).count();
        Some(Check {
            directory: self.cell.directory.clone(),
            segment,
            stored,
            entries,
            until,
            is_last_corrupt_range: CORRUPT_RANGES_MAX <= corrupt_ranges + 1,
        })
    }

    /// Remembers the good range or reports the damage that a check has found.
    async fn record_check(
        &self,
        segment: Offset,
        file: FileId,
        result: Result<CheckResult, ReadError>,
    ) -> Result<CheckOutcome, ReadError> {
        if !self.cell.log().has_file(segment, file) {
            return Ok(CheckOutcome::Replaced);
        }
        // The cleaner is renaming the file, and has just checked it.
        if !self.cell.log().is_named(segment, file) {
            return Ok(CheckOutcome::Sound);
        }

        match result {
            Ok(CheckResult::Good(GoodBatches { range, has_transactions })) => {
                self.cell.reading.trust.borrow_mut().note_checked(file, range, has_transactions);
                Ok(CheckOutcome::Sound)
            }
            Ok(CheckResult::Bad(corrupt_range)) => {
                let segment_bytes = self.cell.log().final_size(segment);
                let finding = Finding::new(LossKind::Damaged, corrupt_range, segment_bytes);
                // The report fails only when the shard stops.
                let _ = self.report(finding).await;
                Ok(CheckOutcome::Damaged)
            }
            Err(error) => Err(error),
        }
    }
}

impl ReadError {
    /// Whether the error shows that a file no longer holds what was written to it.
    pub(crate) fn shows_damage(self) -> bool {
        matches!(self, ReadError::Corrupt { .. } | ReadError::Disk(DiskError::UnexpectedEnd))
    }
}

impl Check {
    /// Checks bytes that were just loaded, and gives up at the first doubt, because the search for
    /// the bounds of damage reads far beyond them. This blocks.
    pub fn run_ahead(&self, descriptor: Arc<OwnedFd>) -> Option<GoodBatches> {
        let (mut file, length) = Uncached::through_page_cache(descriptor).ok()?;
        if Position(length.0) < self.stored.end.at {
            return None;
        }
        let load_index = || read_index(&self.directory, self.segment);
        let scrub = Scrub::new(&mut file, self.stored.start, self.stored.end);
        let mut scrub = scrub.with_index(self.segment, &load_index);
        scrub.expect_end(self.until);
        if let Some(&IndexedBatch { last_offset, at }) = self.entries.first()
            && !scrub.skip_to(at, last_offset).ok()?
        {
            return None;
        }
        let start = scrub.reached;
        scrub.pass_good_before(self.until).ok()?;
        let good =
            GoodBatches { range: start..scrub.reached, has_transactions: scrub.has_transactions };
        (self.until <= good.range.end.at).then_some(good)
    }

    /// Checks the segment's `.log`. This blocks.
    fn run(&self, descriptor: &Arc<OwnedFd>) -> Result<CheckResult, ReadError> {
        let (mut file, length) =
            Uncached::through_page_cache(descriptor.clone()).map_err(ReadError::Disk)?;
        let result = match self.scrub(&mut file, Position(length.0)) {
            Ok(result) => result,
            Err(OpenError::Disk { error, .. }) => return Err(ReadError::Disk(error)),
            Err(_) => unreachable!("a scrub only reads"),
        };

        let CheckResult::Bad(range) = result else { return Ok(result) };
        // Judging damage opens further files, and is not reliable without a free descriptor.
        descriptor.try_clone().map_err(classify).map_err(ReadError::Disk)?;
        if is_whole(&self.directory, range, &unpaced) {
            // The device has good batches there, so only the page cache is wrong. Its pages are
            // dropped, and the next attempt reads the device.
            file.forget();
            return Err(ReadError::Corrupt { at: range.from.at });
        }
        Ok(result)
    }

    /// Verifies batches up to `self.until`, or up to the end of the first damage.
    fn scrub(&self, file: &mut Uncached<'_>, length: Position) -> Result<CheckResult, OpenError> {
        let segment = self.segment;
        let Range { start, end } = self.stored;
        let readable_end = length.min(end.at);
        if readable_end <= start.at {
            return Ok(CheckResult::Bad(CorruptRange { segment, from: start, to: end }));
        }

        let load_index = || read_index(&self.directory, segment);
        let scrub = Scrub::new(file, start, Boundary { at: readable_end, ..end });
        let mut scrub = scrub.with_index(segment, &load_index);
        scrub.expect_end(self.until);

        // Begin at the nearest index entry that agrees with the file.
        for &IndexedBatch { last_offset, at } in &self.entries {
            if at < readable_end && scrub.skip_to(at, last_offset)? {
                break;
            }
        }

        let good_start = scrub.reached;
        scrub.pass_good_before(self.until)?;
        let good_end = scrub.reached;
        if self.until <= good_end.at {
            let has_transactions = scrub.has_transactions;
            return Ok(CheckResult::Good(GoodBatches {
                range: good_start..good_end,
                has_transactions,
            }));
        }

        // The scrub has stopped at damage. Find where the damage ends.
        scrub.expect_end(readable_end);
        scrub.pass_bad()?;
        let covers_rest = self.is_last_corrupt_range || scrub.reached.at == readable_end;
        let damage_end = if covers_rest { end } else { scrub.reached };
        Ok(CheckResult::Bad(CorruptRange { segment, from: good_end, to: damage_end }))
    }
}

/// The throttle for a check's reads. It never delays or stops them, because a reader is waiting.
fn unpaced(_bytes: ByteCount) -> bool {
    true
}
