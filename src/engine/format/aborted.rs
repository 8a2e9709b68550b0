//! `.txnindex`: the aborted transactions that end in a segment (`TransactionIndex`, `AbortedTxn`).
//!
//! ```text
//! 0 version i16 = 0    2 producer id i64    10 first offset i64    18 last offset i64
//! 26 last stable offset i64                                                       34 bytes
//! ```
//!
//! Numbers are big-endian. The last offset is the offset of the abort marker, and rises from entry
//! to entry.

use bytes::BufMut;

use crate::format::compact::{CompactError, Reader};
use crate::units::{ProducerId, u64_of};

/// The newest known version of an entry.
pub const VERSION: i16 = 0;
/// Size of an entry.
pub const ENTRY_BYTES: usize = 34;

/// One aborted transaction. Its offsets are unchecked, because the file may be damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTransaction {
    /// The version of the entry's format, normally [`VERSION`].
    pub version: i16,
    /// The producer of the transaction.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: i64,
    /// The offset of the abort marker.
    pub last_offset: i64,
    /// The partition's last stable offset when the marker was appended.
    pub last_stable_offset: i64,
}

/// The reason why an index cannot be read to its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AbortedError {
    /// An entry that a newer program wrote.
    #[error("entry {entry} of the transaction index has version {version}, above {VERSION}")]
    Version {
        /// The index of the entry in the file.
        entry: u64,
        /// The entry's version.
        version: i16,
    },
    /// The file's size is not a multiple of an entry's size.
    #[error("the transaction index has {0} bytes, no multiple of {ENTRY_BYTES}")]
    Length(u64),
}

impl AbortedTransaction {
    /// Encodes the entry for the file.
    pub fn encode(&self) -> [u8; ENTRY_BYTES] {
        let mut out = [0; ENTRY_BYTES];
        let mut unwritten = &mut out[..];
        unwritten.put_i16(self.version);
        unwritten.put_i64(self.producer_id.0);
        unwritten.put_i64(self.first_offset);
        unwritten.put_i64(self.last_offset);
        unwritten.put_i64(self.last_stable_offset);
        out
    }

    fn decode(bytes: &[u8]) -> Result<AbortedTransaction, CompactError> {
        let mut reader = Reader::new(bytes);
        Ok(AbortedTransaction {
            version: reader.i16()?,
            producer_id: ProducerId(reader.i64()?),
            first_offset: reader.i64()?,
            last_offset: reader.i64()?,
            last_stable_offset: reader.i64()?,
        })
    }
}

/// Iterates over the entries of a file, whatever their versions. A partial entry at the end is
/// ignored.
pub fn whole_entries(bytes: &[u8]) -> impl Iterator<Item = AbortedTransaction> {
    let (chunks, _partial) = bytes.as_chunks::<ENTRY_BYTES>();
    chunks.iter().filter_map(|chunk| AbortedTransaction::decode(chunk).ok())
}

/// Iterates over the entries of a file. The iterator ends after its first error.
pub fn entries(bytes: &[u8]) -> impl Iterator<Item = Result<AbortedTransaction, AbortedError>> {
    let mut has_failed = false;
    bytes.chunks(ENTRY_BYTES).enumerate().map_while(move |(index, chunk)| {
        if has_failed {
            return None;
        }
        let result = match AbortedTransaction::decode(chunk) {
            Err(_) => Err(AbortedError::Length(u64_of(bytes.len()))),
            Ok(entry) if entry.version > VERSION => {
                Err(AbortedError::Version { entry: u64_of(index), version: entry.version })
            }
            Ok(entry) => Ok(entry),
        };
        has_failed = result.is_err();
        Some(result)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: AbortedTransaction = AbortedTransaction {
        version: VERSION,
        producer_id: ProducerId(1),
        first_offset: 3,
        last_offset: 123,
        last_stable_offset: 0,
    };

    #[test]
    fn entries_are_read_up_to_the_first_that_is_none() {
        let mut bytes = ENTRY.encode().to_vec();
        let newer = AbortedTransaction { version: 1, ..ENTRY };
        bytes.extend_from_slice(&newer.encode());
        bytes.extend_from_slice(&ENTRY.encode());
        let read: Vec<_> = entries(&bytes).collect();
        assert_eq!(read, [Ok(ENTRY), Err(AbortedError::Version { entry: 1, version: 1 })]);
        let read: Vec<_> = entries(&bytes[..40]).collect();
        assert_eq!(read, [Ok(ENTRY), Err(AbortedError::Length(40))]);
        assert_eq!(entries(&[]).count(), 0);
        let versions: Vec<i16> = whole_entries(&bytes[..101]).map(|entry| entry.version).collect();
        assert_eq!(versions, [0, 1]);
    }
}
