//! Steps from one batch header to the next, with a window of bytes around them.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::{ReadError, ReadSlice};
use crate::format::batch::BatchHeader;
use crate::format::scan::{self, Scan, Window};
use crate::units::{ByteCount, Position};

/// The number of bytes that a walk over headers reads at a time.
const WINDOW_BYTES: ByteCount = ByteCount(8 << 10);

/// The bytes of a file that a walk has read last, and their position.
#[derive(Default)]
pub(super) struct HeaderWindow {
    pub bytes: Bytes,
    pub at: Position,
}

/// The result of looking for a header in a [`HeaderWindow`].
pub(super) enum Step {
    Header(BatchHeader),
    /// The window has to be read anew from the header on, with one of these lengths.
    Read(RangeInclusive<ByteCount>),
    Invalid,
}

/// Iterates over the batches of a slice, and reads little but their headers.
pub(super) struct SliceBatches {
    rest: ReadSlice,
    window: HeaderWindow,
}

impl HeaderWindow {
    /// Decodes the header at `at`, of a batch that must end at or before `end`.
    pub fn header_at(&self, at: Position, end: Position) -> Step {
        match scan::header_at(Window { bytes: &self.bytes, at: self.at }, at, end) {
            Scan::Batch { header, .. } => Step::Header(header),
            Scan::NeedMore { bytes } => Step::Read(bytes..=(end - at).min(WINDOW_BYTES)),
            Scan::End | Scan::Invalid(_) => Step::Invalid,
        }
    }
}

impl SliceBatches {
    pub fn new(slice: ReadSlice) -> SliceBatches {
        SliceBatches { rest: slice, window: HeaderWindow::default() }
    }

    /// Returns the next batch and its header.
    pub async fn next(&mut self) -> Result<Option<(BatchHeader, ReadSlice)>, ReadError> {
        let rest = &mut self.rest;
        while rest.length.0 != 0 {
            match self.window.header_at(rest.at, rest.at + rest.length) {
                Step::Header(header) => {
                    let batch = rest.prefix(header.size);
                    rest.skip_batches(header.size);
                    return Ok(Some((header, batch)));
                }
                Step::Read(lengths) => {
                    let bytes = rest.prefix(*lengths.end()).bytes().await?;
                    self.window = HeaderWindow { bytes, at: rest.at };
                }
                Step::Invalid => return Err(ReadError::Corrupt { at: rest.at }),
            }
        }
        Ok(None)
    }
}
