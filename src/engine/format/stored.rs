//! Reads stored batches in any format. A log may hold batches of format 2, and also the older
//! messages of [`legacy`], which this module presents as batches of format 2. Batches from clients
//! are read by [`batch`] alone.

use std::borrow::Cow;

use bytes::BytesMut;

use crate::format::batch::{self, BatchError, BatchHeader, HEADER_BYTES, RecordBatch};
use crate::format::codec::{self, CodecError};
use crate::format::legacy::{self, OldFault};
use crate::units::{ByteCount, u64_of, usize_of};

/// The reason why the records of a batch cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnpackError {
    /// The batch itself is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The records cannot be decompressed.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// A message of an old format is invalid.
    #[error(transparent)]
    Old(#[from] OldFault),
}

impl UnpackError {
    /// Returns the caller's size limit if the error is that the records exceed it.
    pub fn exceeded_limit(&self) -> Option<ByteCount> {
        match self {
            UnpackError::Codec(CodecError::TooLarge { limit })
            | UnpackError::Old(OldFault::Packed(CodecError::TooLarge { limit })) => Some(*limit),
            _ => None,
        }
    }
}

/// The check of one batch's checksum, for a batch that arrives in pieces.
pub struct Checksum {
    stored: u32,
    /// The bytes that are still to come before the first that the checksum covers.
    uncovered_bytes: usize,
    crc: Crc,
}

enum Crc {
    Crc32c(u32),
    /// The old formats use CRC-32.
    Crc32(flate2::Crc),
}

impl Checksum {
    /// Begins the check of the batch whose header is at the start of `bytes`. All bytes of the
    /// batch, also those of the header, then go to [`Checksum::update`].
    pub fn new(header: &BatchHeader, bytes: &[u8]) -> Checksum {
        let stored = header.crc;
        if legacy::is_at(bytes) {
            let crc = Crc::Crc32(flate2::Crc::new());
            Checksum { stored, uncovered_bytes: legacy::CRC_FROM, crc }
        } else {
            Checksum { stored, uncovered_bytes: batch::ATTRIBUTES_AT, crc: Crc::Crc32c(0) }
        }
    }

    /// Takes the next bytes of the batch.
    pub fn update(&mut self, bytes: &[u8]) {
        let (uncovered, covered) = bytes.split_at(self.uncovered_bytes.min(bytes.len()));
        self.uncovered_bytes -= uncovered.len();
        match &mut self.crc {
            Crc::Crc32c(crc) => *crc = batch::continue_crc(*crc, covered),
            Crc::Crc32(crc) => crc.update(covered),
        }
    }

    /// Whether the bytes so far have the header's checksum.
    pub fn is_right(&self) -> bool {
        self.computed() == self.stored
    }

    fn computed(&self) -> u32 {
        match &self.crc {
            Crc::Crc32c(crc) => *crc,
            Crc::Crc32(crc) => crc.sum(),
        }
    }
}

/// Decodes the header at the start of `bytes`. [`HEADER_BYTES`] bytes are always enough. The header
/// of an old message covers only the message's last offset.
///
/// # Errors
/// As [`BatchHeader::decode`].
pub fn header(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    if legacy::is_at(bytes)
        && let Ok(Some(header)) = legacy::header(bytes)
    {
        return Ok(header);
    }
    BatchHeader::decode(bytes)
}

/// Checks the checksum of the whole batch that `bytes` begin with.
///
/// # Errors
/// As [`batch::check_crc`].
pub fn check_crc(header: &BatchHeader, bytes: &[u8]) -> Result<(), BatchError> {
    let Some(whole_batch) = bytes.get(..usize_of(header.size.0)) else {
        return Err(BatchError::Truncated { needed: header.size.0, present: u64_of(bytes.len()) });
    };
    let mut checksum = Checksum::new(header, whole_batch);
    checksum.update(whole_batch);
    if checksum.is_right() {
        return Ok(());
    }
    Err(BatchError::Crc { stored: header.crc, computed: checksum.computed() })
}

/// Decompresses the records of the one batch in `bytes`. Returns them in format 2, with the header
/// that describes them.
///
/// # Errors
/// [`UnpackError`], also if the decompressed records exceed `bytes_max`.
pub fn unpack<'a>(
    header: &BatchHeader,
    bytes: &'a [u8],
    bytes_max: ByteCount,
) -> Result<(BatchHeader, Cow<'a, [u8]>), UnpackError> {
    if legacy::is_at(bytes) {
        let (header, payload) = legacy::upgrade(header, bytes, bytes_max)?;
        return Ok((header, payload.into()));
    }
    let compressed = bytes.get(HEADER_BYTES..).unwrap_or_default();
    let payload = codec::decompress(header.codec()?, compressed, bytes_max)?;
    Ok((*header, payload))
}

/// Splits the first batch off `rest`. An old message is converted to an uncompressed batch of
/// format 2.
///
/// # Errors
/// [`UnpackError`].
pub fn take(rest: &mut BytesMut, bytes_max: ByteCount) -> Result<RecordBatch, UnpackError> {
    let header = header(rest)?;
    let needed = header.size.0;
    let present = u64_of(rest.len());
    if present < needed {
        return Err(BatchError::Truncated { needed, present }.into());
    }
    let mut bytes = rest.split_to(usize_of(needed));
    if legacy::is_at(&bytes) {
        check_crc(&header, &bytes)?;
        let (header, payload) = legacy::upgrade(&header, &bytes, bytes_max)?;
        let attributes = header.attributes & batch::LOG_APPEND_TIME;
        bytes = batch::encode(&BatchHeader { attributes, ..header }, &payload);
    }
    Ok(RecordBatch::decode(bytes)?)
}
