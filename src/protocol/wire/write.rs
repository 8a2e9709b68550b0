//! Writing the protocol's primitive types; the counterpart of [`super::read`].

use std::fmt::Display;

use bytes::{BufMut, BytesMut};
use kafka_protocol::protocol::Encodable;

use super::error::WireError;
use crate::format::compact::Prefix;
use crate::format::varint;
use crate::units::{ByteCount, u64_of, usize_of};

/// Bytes of a frame's size prefix.
pub const SIZE_BYTES: usize = size_of::<i32>();

/// Its length is an `i16`.
const CLASSIC_TEXT_BYTES_MAX: usize = 0x7fff;

/// An object-safe [`Encodable`], so that the code around the codec is compiled once and not for
/// each type of message. Errors are the codec's text.
pub(crate) trait Message {
    fn encoded_bytes(&self, version: i16) -> Result<usize, String>;

    fn write_to(&self, bytes: &mut BytesMut, version: i16) -> Result<(), String>;
}

impl<M: Encodable> Message for M {
    fn encoded_bytes(&self, version: i16) -> Result<usize, String> {
        self.compute_size(version).map_err(text_of)
    }

    fn write_to(&self, bytes: &mut BytesMut, version: i16) -> Result<(), String> {
        self.encode(bytes, version).map_err(text_of)
    }
}

/// A closure in place of this function would be compiled for each type of message.
#[cold]
fn text_of(error: impl Display) -> String {
    error.to_string()
}

/// A message being written, in a classic or a flexible version.
#[derive(Debug)]
pub struct Writer {
    bytes: BytesMut,
    flexible: bool,
}

impl Writer {
    /// Starts a frame: room for the size, then the response's correlation id and header tags.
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

    /// Starts a message without a size.
    pub fn new(flexible: bool, capacity: usize) -> Writer {
        Writer { bytes: BytesMut::with_capacity(capacity), flexible }
    }

    /// Goes on in a flexible or a classic version.
    pub(super) fn switch(self, flexible: bool) -> Writer {
        Writer { flexible, ..self }
    }

    /// Writes a message of `kafka-protocol`; the error is the codec's text.
    pub(crate) fn message(&mut self, message: &dyn Message, version: i16) -> Result<(), String> {
        message.write_to(&mut self.bytes, version)
    }

    /// Bytes written so far.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether nothing has been written.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// One byte.
    pub fn i8(&mut self, value: i8) {
        self.bytes.put_i8(value);
    }

    /// Two bytes.
    pub fn i16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    /// Four bytes.
    pub fn i32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    /// Eight bytes.
    pub fn i64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    /// Bytes as they are.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.put_slice(bytes);
    }

    /// An unsigned varint.
    pub fn uvarint(&mut self, value: u64) {
        varint::put_u64(&mut self.bytes, value);
    }

    /// A text, or null. It may quote a client, so it is cut to what a classic version can hold.
    pub fn text(&mut self, text: Option<&str>) {
        let bytes_max = if self.flexible { usize::MAX } else { CLASSIC_TEXT_BYTES_MAX };
        let text = text.map(|it| &it[..it.floor_char_boundary(bytes_max)]);
        Prefix::of_text(self.flexible).put(&mut self.bytes, text.map(str::len));
        self.raw(text.unwrap_or_default().as_bytes());
    }

    /// How many elements follow, or null.
    ///
    /// # Panics
    /// When there are more than 2^31 - 1.
    pub fn array(&mut self, count: Option<usize>) {
        Prefix::of_items(self.flexible).put(&mut self.bytes, count);
    }

    /// Length of records that follow.
    ///
    /// # Errors
    /// [`WireError::ResponseTooLarge`] from 2^31 bytes on.
    pub fn records_length(&mut self, length: ByteCount) -> Result<(), WireError> {
        i32::try_from(length.0).map_err(|_| WireError::ResponseTooLarge(length.0))?;
        self.array(Some(usize_of(length.0)));
        Ok(())
    }

    /// The end of a struct without tagged fields.
    pub fn no_tags(&mut self) {
        if self.flexible {
            self.bytes.put_u8(0);
        }
    }

    /// Number and size of a tagged field that follows.
    pub fn tag(&mut self, number: u64, size: usize) {
        self.uvarint(number);
        self.uvarint(u64_of(size));
    }

    /// What was written, without a size.
    pub fn into_bytes(self) -> BytesMut {
        self.bytes
    }

    /// The frame begun by [`Writer::response`], its size filled in; `elsewhere` bytes of it are not
    /// here.
    ///
    /// # Errors
    /// [`WireError::ResponseTooLarge`] from 2^31 bytes on.
    pub fn finish(mut self, elsewhere: ByteCount) -> Result<BytesMut, WireError> {
        let size = u64_of(self.bytes.len() - SIZE_BYTES) + elsewhere.0;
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
