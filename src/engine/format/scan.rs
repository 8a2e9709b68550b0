//! Finds the batches in a part of a `.log` file that is in memory. Recovery, reads and the offline
//! tools step from batch to batch with [`header_at`] or [`batch_at`], and read more of the file
//! when they get [`Scan::NeedMore`].

use crate::format::batch::{BatchError, BatchHeader, HEADER_BYTES};
use crate::format::stored::{self, check_crc};
use crate::units::{ByteCount, Position, u64_of, usize_of};

/// Part of a file in memory.
#[derive(Clone, Copy, Debug)]
pub struct Window<'a> {
    /// The bytes.
    pub bytes: &'a [u8],
    /// The position of the first byte in the file.
    pub at: Position,
}

/// The result of examining a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scan {
    /// The position is at or after the end of the file, or of the part that may be read.
    End,
    /// A batch begins at the position, and ends within the file.
    Batch {
        /// The batch's header.
        header: BatchHeader,
        /// The position of the batch.
        at: Position,
        /// The position after the batch.
        next: Position,
    },
    /// The window is too short to decide.
    NeedMore {
        /// The number of bytes, from the position on, that the window must hold. They never extend
        /// beyond the end of the file.
        bytes: ByteCount,
    },
    /// No valid batch begins at the position.
    Invalid(ScanFault),
}

/// The reason why no valid batch begins at a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ScanFault {
    /// The file ends inside the header.
    #[error("{left} bytes are left, a batch header has {HEADER_BYTES}")]
    PartialHeader {
        /// Bytes from the position to the end.
        left: ByteCount,
    },
    /// The file ends inside the batch.
    #[error("the batch has {size} bytes, {left} are left")]
    PartialBatch {
        /// The size that the header announces.
        size: ByteCount,
        /// Bytes from the position to the end.
        left: ByteCount,
    },
    /// The bytes are not a valid batch.
    #[error(transparent)]
    Batch(#[from] BatchError),
}

/// Decodes the header at `at`. Only the file's bytes before `end` count. The records are not
/// checked, and need not be in the window.
///
/// # Panics
/// When the window begins after `at`.
pub fn header_at(window: Window<'_>, at: Position, end: Position) -> Scan {
    if at >= end {
        return Scan::End;
    }
    let left = end - at;
    // A message of an old format may be shorter than a header of format 2.
    let header_bytes = left.min(ByteCount(u64_of(HEADER_BYTES)));
    let Some(head) = bytes_from(window, at).get(..usize_of(header_bytes.0)) else {
        return Scan::NeedMore { bytes: header_bytes };
    };
    match stored::header(head) {
        Err(BatchError::Truncated { .. }) => Scan::Invalid(ScanFault::PartialHeader { left }),
        Ok(header) if header.size > left => {
            Scan::Invalid(ScanFault::PartialBatch { size: header.size, left })
        }
        Ok(header) => Scan::Batch { header, at, next: at + header.size },
        Err(error) => Scan::Invalid(ScanFault::Batch(error)),
    }
}

/// Reads the batch at `at`, and checks its CRC and codec. It needs the whole batch in the window.
/// Only the file's bytes before `end` count.
///
/// # Panics
/// When the window begins after `at`.
pub fn batch_at(window: Window<'_>, at: Position, end: Position) -> Scan {
    let scan = header_at(window, at, end);
    let Scan::Batch { header, .. } = scan else { return scan };
    let Some(batch) = bytes_from(window, at).get(..usize_of(header.size.0)) else {
        return Scan::NeedMore { bytes: header.size };
    };
    match check_crc(&header, batch).and_then(|()| header.codec()) {
        Ok(_) => scan,
        Err(error) => Scan::Invalid(ScanFault::Batch(error)),
    }
}

/// The bytes of a batch that [`batch_at`] found in the window.
///
/// # Panics
/// When the batch isn't wholly in the window.
pub fn bytes_of<'a>(window: Window<'a>, at: Position, header: &BatchHeader) -> &'a [u8] {
    &bytes_from(window, at)[..usize_of(header.size.0)]
}

/// The window's bytes from the file position `at` on. They are empty if the window ends earlier.
fn bytes_from(window: Window<'_>, at: Position) -> &[u8] {
    let skipped = usize_of((at - window.at).0);
    window.bytes.get(skipped..).unwrap_or(&[])
}

/// Whether all bytes are zero.
pub fn are_zeros(bytes: &[u8]) -> bool {
    let Some((first, rest)) = bytes.split_first() else { return true };
    // All bytes are equal if the slice matches itself shifted by one. That comparison uses
    // `memcmp`, which is fast on the long tail of a preallocated file.
    *first == 0 && bytes.starts_with(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::{Codec, LENGTH_OVERHEAD_BYTES};
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::units::{Timestamp, byte_count};

    fn batch(value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&NewRecord::value(Timestamp(1), value));
        builder.build().as_bytes().to_vec()
    }

    fn window(bytes: &[u8]) -> Window<'_> {
        Window { bytes, at: Position(1000) }
    }

    #[test]
    fn batches_follow_one_another() {
        let one = batch(b"one");
        let two = batch(b"number two");
        let both = [&one[..], &two[..]].concat();
        let end = Position(1000) + byte_count(both.len());
        let mut at = Position(1000);
        let mut sizes = Vec::new();
        while let Scan::Batch { header, next, .. } = batch_at(window(&both), at, end) {
            assert_eq!(header_at(window(&both), at, end), batch_at(window(&both), at, end));
            assert_eq!(bytes_of(window(&both), at, &header).len(), usize_of(header.size.0));
            sizes.push(header.size);
            at = next;
        }
        assert_eq!(sizes, [byte_count(one.len()), byte_count(two.len())]);
        assert_eq!(batch_at(window(&both), at, end), Scan::End);
    }

    #[test]
    fn a_short_window_asks_for_more_and_a_short_file_is_invalid() {
        let one = batch(b"a value of some length");
        let at = Position(1000);
        let end = Position(1000) + byte_count(one.len());
        let header_bytes = ByteCount(u64_of(HEADER_BYTES));
        let need = |bytes| Scan::NeedMore { bytes };
        assert_eq!(header_at(window(&one[..60]), at, end), need(header_bytes));
        assert_eq!(header_at(window(&[]), at, end), need(header_bytes));
        assert!(matches!(header_at(window(&one[..61]), at, end), Scan::Batch { .. }));
        assert_eq!(batch_at(window(&one[..61]), at, end), need(byte_count(one.len())));
        let fault = |end| match batch_at(window(&one), at, end) {
            Scan::Invalid(fault) => fault,
            other => panic!("{other:?}"),
        };
        let left = ByteCount(60);
        assert_eq!(fault(Position(1060)), ScanFault::PartialHeader { left });
        let size = byte_count(one.len());
        let left = ByteCount(61);
        assert_eq!(fault(Position(1061)), ScanFault::PartialBatch { size, left });
    }

    #[test]
    fn damage_is_invalid() {
        let mut bad = batch(b"x");
        let at = Position(1000);
        let end = Position(1000) + byte_count(bad.len());
        let last = bad.len() - 1;
        bad[last] ^= 1;
        assert!(matches!(header_at(window(&bad), at, end), Scan::Batch { .. }));
        let crc = batch_at(window(&bad), at, end);
        assert!(matches!(crc, Scan::Invalid(ScanFault::Batch(BatchError::Crc { .. }))));
        let zeros = [0; 200];
        let end = Position(1200);
        let length = Scan::Invalid(ScanFault::Batch(BatchError::Length(0)));
        assert_eq!(header_at(window(&zeros), at, end), length);
        bad[LENGTH_OVERHEAD_BYTES - 4] = 0x80;
        assert!(matches!(header_at(window(&bad), at, end), Scan::Invalid(_)));
    }
}
