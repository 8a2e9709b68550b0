//! Writes the protocol's primitive types. This is the counterpart of [`super::read`].

use std::fmt::Display;

use bytes::{BufMut, BytesMut};
use kafka_protocol::protocol::Encodable;

use super::error::WireError;
use crate::format::compact::Prefix;
use crate::format::varint;
use crate::units::{ByteCount, u64_of, usize_of};

/// The size of a frame's size prefix.
pub const SIZE_BYTES: usize = size_of::<i32>();

/// The longest string in a classic version, where the length is an `i16`.
const CLASSIC_TEXT_BYTES_MAX: usize = 0x7fff;

/// The message with which `kafka-protocol` has refused to encode a value.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct EncodeError(String);

/// An object-safe [`Encodable`], so that the code around the codec is compiled once and not for
/// each type of message.
pub(crate) trait Message {
    fn encoded_bytes(&self, version: i16) -> Result<usize, EncodeError>;

    fn write_to(&self, bytes: &mut BytesMut, version: i16) -> Result<(), EncodeError>;
}

impl<M: Encodable> Message for M {
    fn encoded_bytes(&self, version: i16) -> Result<usize, EncodeError> {
        self.compute_size(version).map_err(encode_error)
    }

    fn write_to(&self, bytes: &mut BytesMut, version: i16) -> Result<(), EncodeError> {
        self.encode(bytes, version).map_err(encode_error)
    }
}

/// A closure in place of this function would be compiled for each type of message.
#[cold]
fn encode_error(error: impl Display) -> EncodeError {
    EncodeError(error.to_string())
}

/// A message that is being written. A *flexible* version has varint lengths and tagged fields, and
/// a *classic* version has lengths of fixed width and no tags.
#[derive(Debug)]
pub struct Writer {
    bytes: BytesMut,
    flexible: bool,
}

impl Writer {
    /// Starts a response's frame with a placeholder for the size, the correlation id and the
    /// header's tags.
    pub fn response(correlation_id: i32, flexible: bool, capacity: usize) -> Writer {
        Writer::response_in(BytesMut::with_capacity(capacity), correlation_id, flexible)
    }

    /// Starts a frame as [`Writer::response`] does, in an empty buffer that the caller provides.
    pub fn response_in(mut bytes: BytesMut, correlation_id: i32, flexible: bool) -> Writer {
        bytes.put_i32(0);
        bytes.put_i32(correlation_id);
        let mut writer = Writer { bytes, flexible };
        writer.no_tags();
        writer
    }

    /// Starts a message that has no size prefix.
    pub fn new(flexible: bool, capacity: usize) -> Writer {
        Writer { bytes: BytesMut::with_capacity(capacity), flexible }
    }

    /// Changes the encoding for the rest of the message.
    pub(super) fn with_flexible(self, flexible: bool) -> Writer {
        Writer { flexible, ..self }
    }

    /// Writes a message of `kafka-protocol`.
    pub(crate) fn message(
        &mut self,
        message: &dyn Message,
        version: i16,
    ) -> Result<(), EncodeError> {
        message.write_to(&mut self.bytes, version)
    }

    /// The number of bytes written so far.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether nothing has been written.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Writes a signed byte.
    pub fn i8(&mut self, value: i8) {
        self.bytes.put_i8(value);
    }

    /// Writes a big-endian `i16`.
    pub fn i16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    /// Writes a big-endian `i32`.
    pub fn i32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    /// Writes a big-endian `i64`.
    pub fn i64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    /// Writes bytes without a length prefix.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.put_slice(bytes);
    }

    /// Writes an unsigned varint.
    pub fn uvarint(&mut self, value: u64) {
        varint::put_u64(&mut self.bytes, value);
    }

    /// Writes a string, or null. The string may quote a client's input, so it is truncated if a
    /// classic version cannot hold it.
    pub fn text(&mut self, text: Option<&str>) {
        let bytes_max = if self.flexible { usize::MAX } else { CLASSIC_TEXT_BYTES_MAX };
        let text = text.map(|text| &text[..text.floor_char_boundary(bytes_max)]);
        Prefix::of_text(self.flexible).put(&mut self.bytes, text.map(str::len));
        self.raw(text.unwrap_or_default().as_bytes());
    }

    /// Writes the length of an array, or null. The caller then writes the elements.
    ///
    /// # Panics
    /// When there are more than 2^31 - 1.
    pub fn array(&mut self, count: Option<usize>) {
        Prefix::of_items(self.flexible).put(&mut self.bytes, count);
    }

    /// Writes the length of a field of records.
    ///
    /// # Errors
    /// [`WireError::ResponseTooLarge`] from 2^31 bytes on.
    pub fn records_length(&mut self, length: ByteCount) -> Result<(), WireError> {
        i32::try_from(length.0).map_err(|_| WireError::ResponseTooLarge(length.0))?;
        self.array(Some(usize_of(length.0)));
        Ok(())
    }

    /// Ends a struct that has no tagged fields. A classic version needs no bytes for this.
    pub fn no_tags(&mut self) {
        if self.flexible {
            self.bytes.put_u8(0);
        }
    }

    /// Writes the number of tagged fields that follow.
    pub(super) fn tag_count(&mut self, count: u64) {
        self.uvarint(count);
    }

    /// Writes the tag and the size of a tagged field. The caller then writes the field's bytes.
    pub fn tag(&mut self, number: u64, size: usize) {
        self.uvarint(number);
        self.uvarint(u64_of(size));
    }

    /// Returns the written bytes without filling in a size.
    pub fn into_bytes(self) -> BytesMut {
        self.bytes
    }

    /// Fills in the size prefix and returns the frame. The size includes `external_bytes`, which
    /// the caller sends from elsewhere, such as records in files.
    ///
    /// # Errors
    /// [`WireError::ResponseTooLarge`] from 2^31 bytes on.
    pub fn finish(mut self, external_bytes: ByteCount) -> Result<BytesMut, WireError> {
        let size = u64_of(self.bytes.len() - SIZE_BYTES) + external_bytes.0;
        let size = i32::try_from(size).map_err(|_| WireError::ResponseTooLarge(size))?;
        self.bytes[..SIZE_BYTES].copy_from_slice(&size.to_be_bytes());
        Ok(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::super::read::Reader;
    use super::*;

    #[test]
    fn varints_are_read_as_written() {
        for value in [0, 1, 127, 128, 16_383, 16_384, 2_097_151, 2_097_152, u32::MAX] {
            let mut writer = Writer::new(true, 8);
            writer.uvarint(u64::from(value));
            assert_eq!(writer.len(), varint::length(u64::from(value)));
            assert_eq!(Reader::new(&writer.into_bytes()[..], true).uvarint("n"), Ok(value));
        }
    }

    #[test]
    fn a_text_too_long_for_a_classic_version_is_cut_between_characters() {
        let mut writer = Writer::new(false, 0);
        writer.text(Some(&"ä".repeat(20_000)));
        let bytes = writer.into_bytes();
        assert_eq!(bytes[..2], 32_766_i16.to_be_bytes());
        assert_eq!(&bytes[2..], "ä".repeat(16_383).as_bytes());
    }

    #[test]
    fn the_size_counts_what_is_elsewhere() {
        let frame = Writer::response(7, false, 16).finish(ByteCount(100)).expect("small");
        assert_eq!(&frame[..], [0, 0, 0, 104, 0, 0, 0, 7]);
        let large = Writer::response(7, false, 16).finish(ByteCount(1 << 31));
        assert_eq!(large, Err(WireError::ResponseTooLarge((1 << 31) + 4)));
    }
}
