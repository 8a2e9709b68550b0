//! Reads ranges of a `.log`, and steps through one from each batch header to the next.

use bytes::BytesMut;

use super::{ReadError, Reading};
use crate::disk::{DiskError, FileId};
use crate::format::batch::BatchHeader;
use crate::format::scan::{self, Scan, Window};
use crate::units::{ByteCount, Position, byte_count, usize_of};

/// The number of bytes that a header walk reads at a time.
pub(super) const WINDOW_BYTES: u64 = 8 << 10;

impl Reading {
    /// Reads a range of a `.log`. Bytes that the write cache has are taken from there.
    pub(super) async fn read_range(
        &self,
        file: FileId,
        at: Position,
        length: ByteCount,
    ) -> Result<BytesMut, ReadError> {
        let mut bytes = BytesMut::zeroed(usize_of(length.0));
        let missing =
            self.runner.cached(file, at, byte_count(bytes.len())).copy_to_end_of(&mut bytes);
        fill_start(bytes, missing, |start| self.runner.read_file(file, at, start)).await
    }
}

/// Fills the first `missing` bytes of a buffer by calling `read`. The rest of the buffer has
/// already been copied from the write cache.
pub(super) async fn fill_start<F: Future<Output = Result<BytesMut, DiskError>>>(
    mut bytes: BytesMut,
    missing: usize,
    read: impl FnOnce(BytesMut) -> F,
) -> Result<BytesMut, ReadError> {
    if missing == 0 {
        // A long scan whose reads never wait must still let the shard's other tasks run.
        tokio::task::coop::consume_budget().await;
        return Ok(bytes);
    }
    if missing == bytes.len() {
        return read(bytes).await.map_err(ReadError::Disk);
    }

    let cached = bytes.split_off(missing);
    let mut bytes = read(bytes).await.map_err(ReadError::Disk)?;
    bytes.unsplit(cached);
    Ok(bytes)
}

/// Iterates over the batch headers in a range of a file, which it reads one window at a time.
pub(super) struct HeaderWalk<'a> {
    reading: &'a Reading,
    file: FileId,
    /// The position of the next batch.
    pub(super) at: Position,
    end: Position,
    pub(super) window: HeaderWindow,
}

/// The bytes of a file that a walk has read last, and their position.
#[derive(Default)]
pub(super) struct HeaderWindow {
    pub(super) bytes: BytesMut,
    pub(super) at: Position,
}

impl<'a> HeaderWalk<'a> {
    pub(super) fn new(
        reading: &'a Reading,
        file: FileId,
        at: Position,
        end: Position,
    ) -> HeaderWalk<'a> {
        HeaderWalk { reading, file, at, end, window: HeaderWindow::default() }
    }

    /// Returns the next header and its position, or `None` at the end of the range.
    pub(super) async fn next(&mut self) -> Result<Option<(BatchHeader, Position)>, ReadError> {
        loop {
            let window = Window { bytes: &self.window.bytes, at: self.window.at };
            match scan::header_at(window, self.at, self.end) {
                Scan::End => return Ok(None),
                Scan::Batch { header, at, next } => {
                    self.at = next;
                    return Ok(Some((header, at)));
                }
                Scan::NeedMore { .. } => {
                    let length = (self.end - self.at).min(ByteCount(WINDOW_BYTES));
                    let bytes = self.reading.read_range(self.file, self.at, length).await?;
                    self.window = HeaderWindow { bytes, at: self.at };
                }
                Scan::Invalid(_) => return Err(ReadError::Corrupt { at: self.at }),
            }
        }
    }
}
