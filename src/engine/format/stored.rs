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
    if !legacy::is_at(bytes) {
        return batch::check_crc(header, bytes);
    }
    let Some(covered_bytes) = bytes.get(legacy::CRC_FROM..usize_of(header.size.0)) else {
        // The message is incomplete, which the check of format 2 reports as well.
        return batch::check_crc(header, bytes);
    };

    // The old formats use CRC-32, not CRC-32C.
    let mut crc = flate2::Crc::new();
    crc.update(covered_bytes);
    let stored = header.crc;
    let computed = crc.sum();
    if stored == computed { Ok(()) } else { Err(BatchError::Crc { stored, computed }) }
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
