//! Batches as a log may hold them: format 2, or the messages of [`legacy`] in its terms. What
//! clients send is read by [`batch`] alone.

use std::borrow::Cow;

use bytes::BytesMut;

use crate::format::batch::{self, BatchError, BatchHeader, HEADER_BYTES, RecordBatch};
use crate::format::codec::{self, CodecError};
use crate::format::legacy::{self, OldFault};
use crate::units::{ByteCount, u64_of, usize_of};

/// Why the records of a batch can't be had.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnpackError {
    /// Its header.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// Its packed records.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// A message of an old format.
    #[error(transparent)]
    Old(#[from] OldFault),
}

impl UnpackError {
    /// The caller's limit, if the records are longer than it.
    pub fn exceeded_limit(&self) -> Option<ByteCount> {
        match self {
            UnpackError::Codec(CodecError::TooLarge { limit })
            | UnpackError::Old(OldFault::Packed(CodecError::TooLarge { limit })) => Some(*limit),
            _ => None,
        }
    }
}

/// The header at the start of `bytes`; [`HEADER_BYTES`] of them are always enough. That of an old
/// message names its last offset only.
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
    let covered = bytes.get(legacy::CRC_FROM..usize_of(header.size.0));
    let Some(covered) = covered.filter(|_| legacy::is_at(bytes)) else {
        return batch::check_crc(header, bytes);
    };
    let mut crc = flate2::Crc::new();
    crc.update(covered);
    let stored = header.crc;
    let computed = crc.sum();
    if stored == computed { Ok(()) } else { Err(BatchError::Crc { stored, computed }) }
}

/// The unpacked records of exactly one batch, in format 2, and the header to read them by.
///
/// # Errors
/// [`UnpackError`]; also when they are longer than `bytes_max`.
pub fn unpack<'a>(
    header: &BatchHeader,
    bytes: &'a [u8],
    bytes_max: ByteCount,
) -> Result<(BatchHeader, Cow<'a, [u8]>), UnpackError> {
    if legacy::is_at(bytes) {
        let (header, payload) = legacy::upgrade(header, bytes, bytes_max)?;
        return Ok((header, payload.into()));
    }
    let packed = bytes.get(HEADER_BYTES..).unwrap_or_default();
    Ok((*header, codec::decompress(header.codec()?, packed, bytes_max)?))
}

/// Splits the first batch off; an old message becomes a batch of format 2 that isn't packed.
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
