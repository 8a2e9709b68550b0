//! Measures the part of a log that a reader has yet to read.

use super::Reader;
use crate::format::batch::{BatchHeader, HEADER_BYTES};
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count};

/// The batches from an offset to the end of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Remainder {
    /// Their size as they are stored.
    pub bytes: u64,
    /// The largest timestamp of the first batch, or without one its segment's last write.
    pub since: Timestamp,
}

impl Reader {
    /// Implements [`crate::Partition::remainder`].
    pub async fn remainder(&self, offset: Offset) -> Option<Remainder> {
        let is_local = self.cell.log().local_start() <= offset;
        let mut first_batch = None;
        if is_local {
            let slice = self.locate(offset, ByteCount(0), true).await.ok()??;
            let bytes = slice.prefix(byte_count(HEADER_BYTES)).bytes().await.ok()?;
            let header = BatchHeader::decode(&bytes).ok()?;
            first_batch = Some((slice.at, header));
        }

        let log = self.cell.log();
        let from = first_batch.and_then(|(_, header)| header.base()).unwrap_or(offset);
        let mut segments = log.remote_segments();
        segments.extend(log.stored_segments());
        segments.retain(|segment| from < segment.next_base);
        let first_segment = segments.first()?;
        let (at, timestamp) = match first_batch {
            Some((at, header)) => (at, header.max_timestamp),
            None => (Position(0), first_segment.largest_timestamp),
        };
        let bytes: u64 = segments.iter().map(|segment| segment.size.0).sum();
        let since = if timestamp.0 < 0 { Timestamp(first_segment.modified_ms) } else { timestamp };
        Some(Remainder { bytes: bytes.saturating_sub(at.0), since })
    }
}
