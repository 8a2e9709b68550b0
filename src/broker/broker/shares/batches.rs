//! Reads batch headers to find each batch's offsets, and whether consumers should get the batch.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::format::batch::HEADER_BYTES;
use crate::format::{legacy, stored};
use crate::log::producers::Ended;
use crate::shard::{ReadError, ReadSlice};
use crate::units::{Offset, byte_count, usize_of};

/// After a batch above this size only the next header is read, and otherwise a whole window.
const LARGE_BATCH_BYTES: usize = 4 << 10;
const WINDOW_BYTES: usize = 64 << 10;

/// One batch of a read.
pub struct Batch {
    /// Its place in the bytes of the read.
    pub range: Range<usize>,
    /// Its offsets. A message of an old format names only its last, so its range starts at 0.
    pub offsets: Range<Offset>,
    /// Whether it has records for the group's consumers.
    pub is_deliverable: bool,
}

/// Lists the batches of one read, up to the first that is damaged.
pub struct Walk {
    pub batches: Vec<Batch>,
    length: usize,
    /// The markers of the aborted transactions, by producer and first offset.
    aborted: BTreeMap<(i64, Offset), Offset>,
}

impl Walk {
    pub fn new(length: usize, all: &[Ended]) -> Walk {
        let mut aborted = BTreeMap::new();
        for ended in all {
            aborted.insert((ended.producer_id.0, ended.first_offset), ended.last_offset);
        }
        Walk { batches: Vec::new(), length, aborted }
    }

    /// Takes the headers in bytes that begin with the next batch. Returns those batches' size.
    pub fn take(&mut self, bytes: &[u8]) -> usize {
        let start = self.batches.last().map_or(0, |batch| batch.range.end);
        let mut size = 0;
        while let Some(batch) = bytes.get(size..).and_then(|rest| self.batch(rest, start + size)) {
            size += batch.range.len();
            self.batches.push(batch);
        }
        size
    }

    /// Reads the headers from the log, and little else.
    pub async fn read(&mut self, mut rest: ReadSlice) -> Result<(), ReadError> {
        while rest.length.0 != 0 {
            let is_large = self
                .batches
                .iter()
                .rev()
                .take(2)
                .any(|batch| LARGE_BATCH_BYTES < batch.range.len());
            let window =
                if is_large || self.batches.is_empty() { HEADER_BYTES } else { WINDOW_BYTES };
            match self.take(&rest.prefix(rest.length.min(byte_count(window))).bytes().await?) {
                0 => break,
                size => rest.skip_batches(byte_count(size)),
            }
        }
        Ok(())
    }

    fn batch(&self, bytes: &[u8], at: usize) -> Option<Batch> {
        let header = stored::header(bytes).ok()?;
        if byte_count(self.length - at) < header.size {
            return None;
        }
        let range = at..at + usize_of(header.size.0);
        let last = header.last_offset()?;
        if legacy::is_at(bytes) {
            return Some(Batch { range, offsets: Offset(0)..last + 1, is_deliverable: true });
        }
        let producer = header.producer_id.0;
        let begun = self.aborted.range((producer, Offset(0))..=(producer, last)).next_back();
        let is_aborted =
            header.is_transactional() && begun.is_some_and(|(_, marker)| last < *marker);
        let is_deliverable = header.record_count != 0 && !header.is_control() && !is_aborted;
        Some(Batch { range, offsets: header.base()?..last + 1, is_deliverable })
    }
}
