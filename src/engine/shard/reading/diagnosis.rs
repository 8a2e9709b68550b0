//! Finds the bounds of the damage at which a cursor's check has stopped, in the same way as the
//! scrubber. A worker thread reads the file through the page cache for that.

use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::oneshot;

use super::damage::Finding;
use super::{ReadError, Reader, open_to_read};
use crate::disk::FileId;
use crate::disk::uncached::{Uncached, classify};
use crate::format::loss_report::LossKind;
use crate::log::recovery::Scrub;
use crate::log::segments::corrupt_ranges::{Boundary, CORRUPT_RANGES_MAX, CorruptRange};
use crate::log::{OpenError, Slice};
use crate::shard::directory::{is_whole, read_index};
use crate::shard::runtime::{on, supervision};
use crate::units::{ByteCount, Offset, Position};

/// The number of searches that one shard runs at a time.
pub(super) const CHECKS_MAX: usize = 4;

/// The job of a worker thread: to find the first damage in a range of one segment.
struct Diagnosis {
    directory: Arc<Path>,
    segment: Offset,
    /// The batches from the last verified one to the next known damage, or to the end.
    stored: Range<Boundary>,
    /// The search covers the batches that begin before this position.
    until: Position,
    /// Whether the segment has room for only one more corrupt range. That range must then cover
    /// the rest of `stored`.
    is_last_corrupt_range: bool,
}

impl Reader {
    /// Handles a doubt about the batch at `at`, after batches that are verified up to `from`.
    /// Success means that the reader has to locate its offset again, and will skip the damage.
    pub(super) async fn diagnose(
        &self,
        slice: &Slice,
        from: Boundary,
        at: Position,
    ) -> Result<(), ReadError> {
        if self.cell.reading.is_strict.get() {
            return Err(ReadError::Corrupt { at: from.at });
        }
        let Slice { segment, file, .. } = *slice;
        let (sender, receiver) = oneshot::channel();
        let reader = self.clone();
        // A separate task records the result, so the work is not lost if the reader is cancelled.
        supervision::spawn(async move {
            let _ = sender.send(reader.find_damage((segment, file), from, at).await);
        });
        receiver.await.expect("the task lives as long as its runtime")
    }

    async fn find_damage(
        &self,
        (segment, file): (Offset, FileId),
        from: Boundary,
        at: Position,
    ) -> Result<(), ReadError> {
        let permit = self.reading.check_permits.acquire().await;
        let cuts = self.cell.cuts_begun();
        let end = self.cell.log().stored_around(segment, from.at).end;
        if !self.cell.log().has_file(segment, file) || end.at <= at {
            // The file was replaced, or another reader has found the damage.
            return Ok(());
        }
        let descriptor = match self.reading.descriptor(file) {
            Some(descriptor) => descriptor,
            None => open_to_read(&self.place(segment)).map_err(ReadError::Disk)?,
        };
        let corrupt_ranges = self.cell.log().corrupt_ranges_of(segment).count();
        let diagnosis = Diagnosis {
            directory: self.cell.directory.clone(),
            segment,
            stored: from..end,
            until: at + ByteCount(1),
            is_last_corrupt_range: CORRUPT_RANGES_MAX <= corrupt_ranges + 1,
        };
        // The search brings bytes into the page cache that it does not verify.
        self.end_trust();
        let result = on(&self.reading.checkers, move || diagnosis.run(&descriptor)).await;
        drop(permit);

        if !self.cell.log().has_file(segment, file) || self.cell.cuts_begun() != cuts {
            return Ok(());
        }
        match result? {
            Some(corrupt_range) if self.cell.log().is_named(segment, file) => {
                let segment_bytes = self.cell.log().final_size(segment);
                let finding = Finding::new(LossKind::Damaged, corrupt_range, segment_bytes);
                // The report fails only when the shard stops.
                let _ = self.report(finding).await;
                Ok(())
            }
            // The page cache has sound batches there, so the next attempt takes that way.
            Some(_) | None => {
                let offsets = from.offset..end.offset;
                self.cell.reading.direct_reads.borrow_mut().add(offsets, Instant::now());
                Err(ReadError::Corrupt { at })
            }
        }
    }
}

impl Diagnosis {
    /// Returns the first damage, if there is any. This blocks.
    fn run(&self, descriptor: &Arc<OwnedFd>) -> Result<Option<CorruptRange>, ReadError> {
        let (mut file, length) =
            Uncached::through_page_cache(descriptor.clone()).map_err(ReadError::Disk)?;
        let range = match self.scrub(&mut file, Position(length.0)) {
            Ok(Some(range)) => range,
            Ok(None) => return Ok(None),
            Err(OpenError::Disk { error, .. }) => return Err(ReadError::Disk(error)),
            Err(_) => unreachable!("a scrub only reads"),
        };

        // Judging damage opens further files, and is not reliable without a free descriptor.
        descriptor.try_clone().map_err(classify).map_err(ReadError::Disk)?;
        if is_whole(&self.directory, range, &unpaced) {
            // The device has good batches there, so only the page cache is wrong. Its pages are
            // dropped, and the next attempt reads the device.
            file.forget();
            return Err(ReadError::Corrupt { at: range.from.at });
        }
        Ok(Some(range))
    }

    /// Verifies batches up to `self.until`, or up to the end of the first damage.
    fn scrub(
        &self,
        file: &mut Uncached<'_>,
        length: Position,
    ) -> Result<Option<CorruptRange>, OpenError> {
        let segment = self.segment;
        let Range { start, end } = self.stored;
        let readable_end = length.min(end.at);
        if readable_end <= start.at {
            return Ok(Some(CorruptRange { segment, from: start, to: end }));
        }

        let load_index = || read_index(&self.directory, segment);
        let scrub = Scrub::new(file, start, Boundary { at: readable_end, ..end });
        let mut scrub = scrub.with_index(segment, &load_index);
        scrub.expect_end(self.until);
        scrub.pass_good_before(self.until)?;
        let good_end = scrub.reached;
        if self.until <= good_end.at {
            return Ok(None);
        }

        // The scrub has stopped at damage. Find where the damage ends.
        scrub.expect_end(readable_end);
        scrub.pass_bad()?;
        let covers_rest = self.is_last_corrupt_range || scrub.reached.at == readable_end;
        let damage_end = if covers_rest { end } else { scrub.reached };
        Ok(Some(CorruptRange { segment, from: good_end, to: damage_end }))
    }
}

/// The throttle for a search's reads. It never delays or stops them, because a reader is waiting.
fn unpaced(_bytes: ByteCount) -> bool {
    true
}
