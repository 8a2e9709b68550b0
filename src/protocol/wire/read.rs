//! Reads the fields of a message in the encoding of [`compact`]. The bytes come from an untrusted
//! peer, so this adds limits, refuses odd lengths, and names the field in every error.

use bytes::{Buf, BytesMut};

use super::StrBytes;
use super::error::WireError;
use super::text::{InvalidIds, Replacer};
use crate::format::compact::{self, CompactError, Prefix};
use crate::format::varint::{VARINT_BYTES_MAX, VarintError};
use crate::units::{TopicId, u64_of, usize_of};

/// The most tagged fields in one message. No client sends more than a handful, and the limit of
/// Kafka 4.4 is 10,000.
pub const TAGS_MAX: u64 = 1_000;

/// Reads a message from front to back. The parameter `what` of its methods is the name of the
/// field, for error messages.
#[derive(Debug)]
pub struct Reader<B> {
    bytes: B,
    flexible: bool,
    tags_left: u64,
    replacer: Replacer,
}

impl<B: Buf + AsRef<[u8]>> Reader<B> {
    /// Starts to read `bytes`. A `flexible` version has varint lengths and tagged fields.
    pub fn new(bytes: B, flexible: bool) -> Reader<B> {
        Reader { bytes, flexible, tags_left: TAGS_MAX, replacer: Replacer::default() }
    }

    /// Sets a limit of tagged fields in place of [`TAGS_MAX`].
    pub fn with_tags_max(self, tags_left: u64) -> Reader<B> {
        Reader { tags_left, ..self }
    }

    /// The number of bytes that have not been read yet.
    pub fn left(&self) -> usize {
        self.bytes.remaining()
    }

    /// Fails unless `count` bytes are left.
    ///
    /// # Errors
    /// [`WireError::Truncated`].
    pub fn need(&self, count: usize, what: &'static str) -> Result<(), WireError> {
        if count <= self.left() {
            return Ok(());
        }
        Err(WireError::Truncated { what, needed: u64_of(count), left: u64_of(self.left()) })
    }

    /// Skips `count` bytes.
    ///
    /// # Errors
    /// [`WireError::Truncated`].
    pub fn skip(&mut self, count: usize, what: &'static str) -> Result<(), WireError> {
        self.need(count, what)?;
        self.bytes.advance(count);
        Ok(())
    }

    /// Reads a signed byte.
    ///
    /// # Errors
    /// [`WireError::Truncated`].
    pub fn i8(&mut self, what: &'static str) -> Result<i8, WireError> {
        self.need(size_of::<i8>(), what)?;
        Ok(self.bytes.get_i8())
    }

    /// Reads a big-endian `i16`.
    ///
    /// # Errors
    /// [`WireError::Truncated`].
    pub fn i16(&mut self, what: &'static str) -> Result<i16, WireError> {
        self.need(size_of::<i16>(), what)?;
        Ok(self.bytes.get_i16())
    }

    /// Reads a big-endian `i32`.
    ///
    /// # Errors
    /// [`WireError::Truncated`].
    pub fn i32(&mut self, what: &'static str) -> Result<i32, WireError> {
        self.need(size_of::<i32>(), what)?;
        Ok(self.bytes.get_i32())
    }

    /// Reads a big-endian `i64`.
    ///
    /// # Errors
    /// [`WireError::Truncated`].
    pub fn i64(&mut self, what: &'static str) -> Result<i64, WireError> {
        self.need(size_of::<i64>(), what)?;
        Ok(self.bytes.get_i64())
    }

    /// Reads the sixteen bytes of a topic id.
    ///
    /// # Errors
    /// [`WireError::Truncated`].
    pub fn topic_id(&mut self, what: &'static str) -> Result<TopicId, WireError> {
        let mut id = TopicId::ZERO;
        self.need(id.0.len(), what)?;
        self.bytes.copy_to_slice(&mut id.0);
        Ok(id)
    }

    /// Reads an unsigned varint of at most 32 bits.
    ///
    /// # Errors
    /// [`WireError::Truncated`]; [`WireError::Length`] beyond five bytes or 32 bits.
    pub fn uvarint(&mut self, what: &'static str) -> Result<u32, WireError> {
        // A varint prefix stores a length plus one. Adding one restores the stored number.
        let value = self.raw_length(Prefix::Varint, what)? + 1;
        Ok(u32::try_from(value).expect("a varint has 32 bits"))
    }

    /// Reads a length prefix without checking it against the remaining bytes. Null is -1.
    #[inline]
    fn raw_length(&mut self, prefix: Prefix, what: &'static str) -> Result<i64, WireError> {
        let bytes = self.bytes.as_ref();
        let mut reader = compact::Reader::new(bytes);
        let length = reader.prefix(prefix);
        let prefix_bytes = bytes.len() - reader.left();

        // `compact` drops the bits beyond 32, as Kafka does in files. Here they are an error.
        // The fifth byte of a varint holds the last four of the 32 bits.
        let overflows = prefix_bytes == VARINT_BYTES_MAX && bytes[prefix_bytes - 1] > 0x0f;
        match length {
            Ok(length) if !overflows => {
                self.bytes.advance(prefix_bytes);
                Ok(length)
            }
            Err(CompactError::Varint(VarintError::Truncated)) => {
                Err(WireError::Truncated { what, needed: 1, left: 0 })
            }
            Err(CompactError::Truncated) => {
                let needed = if prefix == Prefix::Int16 { 2 } else { 4 };
                Err(WireError::Truncated { what, needed, left: u64_of(bytes.len()) })
            }
            Ok(_) | Err(_) => Err(WireError::Length { what, length: -1 }),
        }
    }

    /// Reads a count of items, or `None` for null. Checks that the remaining bytes can hold that
    /// many items of `item_bytes` each.
    fn length(
        &mut self,
        prefix: Prefix,
        item_bytes: usize,
        what: &'static str,
    ) -> Result<Option<usize>, WireError> {
        let length = self.raw_length(prefix, what)?;
        if length == -1 {
            return Ok(None);
        }
        let Ok(count) = u64::try_from(length) else {
            return Err(WireError::Length { what, length });
        };
        // Both factors are below 2^32, so the product fits 64 bits.
        self.need(usize_of(count) * item_bytes, what)?;
        Ok(Some(usize_of(count)))
    }

    /// Reads the length of a string, or `None` for null. Checks that so many bytes remain.
    ///
    /// # Errors
    /// [`WireError::Truncated`], [`WireError::Length`].
    pub fn text_length(&mut self, what: &'static str) -> Result<Option<usize>, WireError> {
        self.length(Prefix::of_text(self.flexible), 1, what)
    }

    /// Reads the length of a byte string or of records, or `None` for null. Checks that so many
    /// bytes remain.
    ///
    /// # Errors
    /// [`WireError::Truncated`], [`WireError::Length`].
    pub fn bytes_length(&mut self, what: &'static str) -> Result<Option<usize>, WireError> {
        self.length(Prefix::of_items(self.flexible), 1, what)
    }

    /// Reads the length of an array, or `None` for null. Checks that the remaining bytes can hold
    /// that many elements of `element_bytes_min` each.
    ///
    /// # Errors
    /// [`WireError::Truncated`], [`WireError::Length`].
    pub fn array_length(
        &mut self,
        element_bytes_min: usize,
        what: &'static str,
    ) -> Result<Option<usize>, WireError> {
        self.length(Prefix::of_items(self.flexible), element_bytes_min, what)
    }

    /// Like [`Reader::array_length`] for an array that may not be null.
    ///
    /// # Errors
    /// [`WireError::Truncated`], [`WireError::Length`] for null too.
    pub fn array(&mut self, bytes_min: usize, what: &'static str) -> Result<usize, WireError> {
        let length = self.array_length(bytes_min, what)?;
        length.ok_or(WireError::Length { what, length: -1 })
    }

    /// Reads the number of tagged fields that follow. A classic version has none.
    ///
    /// # Errors
    /// [`WireError::TooMany`] beyond [`TAGS_MAX`] in the whole message.
    pub fn tags(&mut self, what: &'static str) -> Result<u64, WireError> {
        if !self.flexible {
            return Ok(0);
        }
        let count = u64::from(self.uvarint(what)?);
        let Some(left) = self.tags_left.checked_sub(count) else {
            return Err(WireError::TooMany { what, count, limit: TAGS_MAX });
        };
        self.tags_left = left;
        Ok(count)
    }

    /// Reads the tag and the size of the next tagged field. Checks that so many bytes remain.
    ///
    /// # Errors
    /// [`WireError::Truncated`], [`WireError::Length`].
    pub fn tag(&mut self, what: &'static str) -> Result<(u32, usize), WireError> {
        let number = self.uvarint(what)?;
        let size = usize_of(u64::from(self.uvarint(what)?));
        self.need(size, what)?;
        Ok((number, size))
    }

    /// Skips the tagged fields at the end of a struct.
    ///
    /// # Errors
    /// [`WireError::Truncated`], [`WireError::Length`], [`WireError::TooMany`].
    pub fn skip_tags(&mut self, what: &'static str) -> Result<(), WireError> {
        for _ in 0..self.tags(what)? {
            let (_, size) = self.tag(what)?;
            self.skip(size, what)?;
        }
        Ok(())
    }
}

impl Reader<BytesMut> {
    /// Splits off the next `count` bytes without a copy.
    ///
    /// # Errors
    /// [`WireError::Truncated`].
    pub fn take(&mut self, count: usize, what: &'static str) -> Result<BytesMut, WireError> {
        self.need(count, what)?;
        Ok(self.bytes.split_to(count))
    }

    /// Reads a nullable string. Valid UTF-8 is split off without a copy, and malformed bytes are
    /// replaced.
    ///
    /// # Errors
    /// [`WireError::Truncated`], [`WireError::Length`], [`WireError::ReplacedText`].
    pub fn nullable_text(&mut self, what: &'static str) -> Result<Option<StrBytes>, WireError> {
        self.nullable_id(what, InvalidIds::Replace)
    }

    /// Reads a nullable group id or transactional id. `ids` says how to treat malformed bytes.
    ///
    /// # Errors
    /// As [`Reader::nullable_text`], and [`WireError::Text`].
    pub fn nullable_id(
        &mut self,
        what: &'static str,
        ids: InvalidIds,
    ) -> Result<Option<StrBytes>, WireError> {
        let Some(length) = self.text_length(what)? else { return Ok(None) };
        let bytes = self.take(length, what)?.freeze();
        // `StrBytes::from_utf8` consumes the bytes even if it fails, so they are checked first.
        if !bytes.is_ascii() && str::from_utf8(&bytes).is_err() {
            return match ids {
                InvalidIds::Replace => Ok(Some(self.replacer.replace(&bytes, what)?.into())),
                InvalidIds::Refuse => Err(WireError::Text(what)),
            };
        }
        Ok(Some(StrBytes::from_utf8(bytes).expect("the bytes were checked")))
    }

    /// Reads a group id or transactional id that may not be null.
    ///
    /// # Errors
    /// As [`Reader::nullable_id`], and [`WireError::Length`] for null.
    pub fn id(&mut self, what: &'static str, ids: InvalidIds) -> Result<StrBytes, WireError> {
        self.nullable_id(what, ids)?.ok_or(WireError::Length { what, length: -1 })
    }

    /// Reads a string that may not be null.
    ///
    /// # Errors
    /// [`WireError::Truncated`], [`WireError::Length`] for null too, [`WireError::ReplacedText`].
    pub fn text(&mut self, what: &'static str) -> Result<StrBytes, WireError> {
        self.nullable_text(what)?.ok_or(WireError::Length { what, length: -1 })
    }

    /// Splits off a field of records without a copy. Null is read as empty.
    ///
    /// # Errors
    /// [`WireError::Truncated`], [`WireError::Length`].
    pub fn records(&mut self, what: &'static str) -> Result<BytesMut, WireError> {
        match self.bytes_length(what)? {
            Some(length) => self.take(length, what),
            None => Ok(BytesMut::new()),
        }
    }

    /// Returns the bytes that have not been read.
    pub fn into_rest(self) -> BytesMut {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flexible(bytes: &[u8]) -> Reader<&[u8]> {
        Reader::new(bytes, true)
    }

    #[test]
    fn varints_end_after_five_bytes_and_32_bits() {
        assert_eq!(flexible(&[0xff, 0xff, 0xff, 0xff, 0x0f]).uvarint("n"), Ok(u32::MAX));
        assert_eq!(flexible(&[0x80, 0x01]).uvarint("n"), Ok(128));
        let beyond = flexible(&[0xff, 0xff, 0xff, 0xff, 0x1f]).uvarint("n");
        assert!(matches!(beyond, Err(WireError::Length { .. })));
        let endless = flexible(&[0xff, 0xff, 0xff, 0xff, 0xff, 0x01]).uvarint("n");
        assert!(matches!(endless, Err(WireError::Length { .. })));
        assert!(matches!(flexible(&[0x80]).uvarint("n"), Err(WireError::Truncated { .. })));
    }

    #[test]
    fn an_array_must_fit_what_is_left() {
        assert_eq!(flexible(&[3, 0, 0]).array_length(1, "a"), Ok(Some(2)));
        assert_eq!(flexible(&[0]).array_length(1, "a"), Ok(None));
        assert!(matches!(flexible(&[4, 0, 0]).array(1, "a"), Err(WireError::Truncated { .. })));
        let mut two_billion = Reader::new(&[0x7f, 0xff, 0xff, 0xff][..], false);
        assert!(matches!(two_billion.array(3, "a"), Err(WireError::Truncated { .. })));
        let mut negative = Reader::new(&[0xff, 0xff, 0xff, 0xfe][..], false);
        assert_eq!(negative.array(3, "a"), Err(WireError::Length { what: "a", length: -2 }));
    }

    #[test]
    fn tagged_fields_are_counted_over_the_whole_message() {
        let mut reader = flexible(&[1, 7, 2, 0xaa, 0xbb, 0]);
        reader.skip_tags("tags").expect("one field of two bytes");
        reader.skip_tags("tags").expect("none");
        assert_eq!(reader.left(), 0);
        let many = flexible(&[0xe9, 0x07]).skip_tags("tags");
        assert_eq!(many, Err(WireError::TooMany { what: "tags", count: 1_001, limit: TAGS_MAX }));
    }
}
