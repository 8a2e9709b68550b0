//! Checks the batches of a segment, and finds where damage begins and ends. Only reads.

use std::path::Path;

use super::files::Files;
use super::report::OpenError;
use super::search::Search;
use super::transactions::{BatchKind, kind_of};
use super::walk::{WINDOW_BYTES, Window};
use crate::disk::Disk;
use crate::format::batch::{BatchHeader, HEADER_BYTES};
use crate::format::scan::{self, Scan};
use crate::log::corrupt_ranges::Boundary;
use crate::units::{ByteCount, Offset, Position, u64_of};

/// The most bytes that are decompressed to find the first offset of a message of format 0 or 1.
const UNPACKED_MAX: ByteCount = ByteCount(16 << 20);

/// A check of the batches between two boundaries.
pub struct Scrub<'a> {
    files: Files<'a>,
    window: Window,
    base: Offset,
    end: Boundary,
    /// The boundary up to which the segment has been checked.
    pub reached: Boundary,
    /// Whether offsets were missing between good batches, as compaction leaves them.
    pub has_gaps: bool,
    /// Whether a good batch belonged to a transaction.
    pub has_transactions: bool,
    /// A callback for each valid batch.
    pub observer: Option<Observer<'a>>,
    /// The segment's base offset, and a function that reads its `.index`.
    index: (Offset, &'a dyn Fn() -> Vec<u8>),
}

/// A callback that receives the position, the header and the kind of a batch.
pub type Observer<'a> = &'a mut dyn FnMut(Position, &BatchHeader, BatchKind);

/// A batch header, with the first offset and the end that it claims.
struct Claim {
    header: BatchHeader,
    first: Offset,
    end: Boundary,
}

impl<'a> Scrub<'a> {
    /// Prepares a check from `from` to `end`. `disk` must serve every read from the segment's
    /// `.log`, which must reach at least to `end`.
    pub fn new(disk: &'a mut dyn Disk, from: Boundary, end: Boundary) -> Scrub<'a> {
        let mut files = Files::new(disk, Path::new("").into(), 0);
        let window = Window::new(files.new_file(), ByteCount(end.at.0));
        Scrub {
            files,
            window,
            base: from.offset,
            end,
            reached: from,
            has_gaps: false,
            has_transactions: false,
            observer: None,
            index: (from.offset, &Vec::new),
        }
    }

    /// Lets the segment's `.index` decide which of two overlapping batches is damaged.
    pub fn with_index(self, segment: Offset, read: &'a dyn Fn() -> Vec<u8>) -> Scrub<'a> {
        Scrub { index: (segment, read), ..self }
    }

    /// Reads little more than is needed beyond this position, for a check that should end there.
    pub fn expect_end(&mut self, at: Position) {
        self.window.expected_end = at;
    }

    /// Advances over valid batches. Returns `true` if they reach the end.
    ///
    /// # Errors
    /// A read failed.
    pub fn pass_good(&mut self) -> Result<bool, OpenError> {
        self.pass_good_before(self.end.at)?;
        Ok(self.reached.at == self.end.at)
    }

    /// Advances over the valid batches that begin before `until`.
    ///
    /// # Errors
    /// A read failed.
    pub fn pass_good_before(&mut self, until: Position) -> Result<(), OpenError> {
        while self.reached.at < until
            && let Some(batch) = self.good_batch(self.reached)?
        {
            if self.reached.offset < batch.first {
                let at = self.reached.at;
                let room = self.reached.offset..self.end.offset;
                if let Some(overlap) =
                    self.window.overlap(&mut self.files, at, &batch.header, room)?
                    && overlap.is_first_wrong(self.index.0, &self.index.1())
                {
                    break;
                }
                self.has_gaps = true;
            }
            self.has_transactions |= batch.header.is_transactional();
            if let Some(observer) = &mut self.observer {
                let at = self.reached.at;
                let header = &batch.header;
                observer(at, header, kind_of(&mut self.files, &mut self.window, at, header)?);
            }
            self.reached = batch.end;
        }
        Ok(())
    }

    /// Skips to the batch of an index entry. Returns `false`, without moving, if the headers there
    /// disagree with the entry.
    ///
    /// # Errors
    /// A read failed.
    pub fn skip_to(&mut self, at: Position, last_offset: Offset) -> Result<bool, OpenError> {
        let offsets = self.reached.offset..self.end.offset;
        let Some(claim) = self.claim(at)?.filter(|it| offsets.contains(&it.first)) else {
            return Ok(false);
        };
        // Older versions of Kafka wrote one entry for several batches, with the last one's offset.
        let mut end = claim.end;
        while end.offset <= last_offset {
            match self.claim(end.at)? {
                Some(next) if end.offset <= next.first => end = next.end,
                _ => return Ok(false),
            }
        }
        if end.offset != last_offset + 1 {
            return Ok(false);
        }
        self.reached = Boundary { at, offset: claim.first };
        Ok(true)
    }

    /// Advances over damage to the next valid batch, or to the end.
    ///
    /// # Errors
    /// A read failed.
    pub fn pass_bad(&mut self) -> Result<(), OpenError> {
        let Boundary { at, offset } = self.reached;
        // Trust the damaged batch's length if the next offset confirms it. A search could mistake a
        // batch inside a record's value for one of the log.
        if let Some(bad) = self.claim(at)? {
            let next = self.good_batch(Boundary { at: bad.end.at, offset })?.map(|it| it.first);
            let next = next.or((bad.end.at == self.end.at).then_some(self.end.offset));
            let expected = [bad.end.offset.0, offset.0 + (bad.end.offset - bad.first)];
            if let Some(offset) = next.filter(|it| expected.contains(&it.0)) {
                self.reached = Boundary { at: bad.end.at, offset };
                return Ok(());
            }
        }
        self.search_from(at + ByteCount(1))
    }

    /// Advances to the first valid batch at or after `from`, or to the end.
    ///
    /// # Errors
    /// A read failed.
    pub fn search_from(&mut self, from: Position) -> Result<(), OpenError> {
        let next = self.reached.offset;
        let limit = self.end.offset;
        let from = from.min(self.end.at);
        let search = Search { base: self.base, next, limit, from, unpacked_max: UNPACKED_MAX };
        let found = search.run(&mut self.files, &mut self.window)?.batch;
        self.reached = found.map_or(self.end, |(at, offset)| Boundary { at, offset });
        Ok(())
    }

    fn good_batch(&mut self, from: Boundary) -> Result<Option<Claim>, OpenError> {
        let limit = self.end.offset;
        let fits = |it: &Claim| from.offset <= it.first && it.end.offset <= limit;
        let Some(claim) = self.claim(from.at)?.filter(fits) else { return Ok(None) };
        Ok(self.window.is_crc_right(&mut self.files, from.at, &claim.header)?.then_some(claim))
    }

    fn claim(&mut self, at: Position) -> Result<Option<Claim>, OpenError> {
        let bytes = self.window.get(&mut self.files, at, u64_of(HEADER_BYTES), WINDOW_BYTES)?;
        let scan = scan::header_at(scan::Window { bytes, at }, at, self.end.at);
        let Scan::Batch { header, next, .. } = scan else { return Ok(None) };
        let offsets = header.base().zip(header.last_offset()).filter(|it| it.0 <= it.1);
        Ok(offsets.map(|(first, last)| Claim {
            header,
            first,
            end: Boundary { at: next, offset: Offset(last.0 + 1) },
        }))
    }
}
