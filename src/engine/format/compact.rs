//! Kafka's encoding of fields, in records and in messages. Numbers are big-endian. Strings, bytes
//! and arrays follow their length ([`Prefix`]). There are two variants: the *classic* encoding, and
//! the *flexible* one, in which lengths are varints and every struct ends in tagged fields.
//!
//! `wire` reads and writes through this module, and adds the limits for untrusted peers.
//!
//! Every length is checked against the bytes left before anything is allocated.

use bytes::BufMut;

use crate::format::varint::{self, VarintError};
use crate::units::u64_of;

/// The reason why bytes cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CompactError {
    /// The bytes end inside a field.
    #[error("the bytes end inside a field")]
    Truncated,
    /// A varint is malformed.
    #[error(transparent)]
    Varint(#[from] VarintError),
    /// A length exceeds the remaining bytes.
    #[error("a field announces {announced} items or bytes with {left} bytes left")]
    Length {
        /// The announced length.
        announced: u64,
        /// The number of remaining bytes.
        left: u64,
    },
    /// A list announces more items than there are bytes left.
    #[error("a list announces {announced} items with {left} bytes left")]
    Items {
        /// The announced number of items.
        announced: u64,
        /// The number of remaining bytes.
        left: u64,
    },
    /// A string is longer than Kafka allows in a record.
    #[error("a string announces {0} bytes, more than 32767")]
    LongText(u64),
    /// A field is null although it is not nullable.
    #[error("null where a value must stand")]
    Null,
    /// A string is not UTF-8.
    #[error("a string is not UTF-8")]
    Utf8,
    /// This tag is not greater than the previous one.
    #[error("tagged field {0} is out of order")]
    TagOrder(u32),
    /// This many bytes are left after the struct.
    #[error("{0} bytes are left over")]
    Surplus(u64),
}

/// The encoding of a length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Prefix {
    /// A classic string's length has 16 bits, and is -1 for null.
    Int16,
    /// The length of classic bytes or of a classic array has 32 bits, and is -1 for null.
    Int32,
    /// Flexible versions store the length plus one as an unsigned varint, and 0 for null.
    Varint,
}

impl Prefix {
    /// The encoding of a string's length.
    pub fn of_text(is_flexible: bool) -> Prefix {
        if is_flexible { Prefix::Varint } else { Prefix::Int16 }
    }

    /// The encoding of the length of bytes or of an array.
    pub fn of_items(is_flexible: bool) -> Prefix {
        if is_flexible { Prefix::Varint } else { Prefix::Int32 }
    }

    /// Appends a length, or null.
    ///
    /// # Panics
    /// If the length is too large for this encoding.
    #[inline]
    pub fn put(self, out: &mut impl BufMut, length: Option<usize>) {
        let length = match length {
            Some(length) => i32::try_from(length).expect("a field is below 2 GiB"),
            None => -1,
        };
        match self {
            Prefix::Int16 => out.put_i16(length.try_into().expect("a text is below 32 KiB")),
            Prefix::Int32 => out.put_i32(length),
            Prefix::Varint => varint::put_u32(out, length.cast_unsigned().wrapping_add(1)),
        }
    }
}

/// Takes fields off the front of bytes.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Starts at the first byte.
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    /// Reads a fixed number of bytes.
    ///
    /// # Errors
    /// [`CompactError::Truncated`].
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], CompactError> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(CompactError::Truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads a signed byte.
    ///
    /// # Errors
    /// [`CompactError::Truncated`].
    pub fn i8(&mut self) -> Result<i8, CompactError> {
        self.array().map(i8::from_be_bytes)
    }

    /// Reads a signed 16-bit integer.
    ///
    /// # Errors
    /// [`CompactError::Truncated`].
    #[inline]
    pub fn i16(&mut self) -> Result<i16, CompactError> {
        self.array().map(i16::from_be_bytes)
    }

    /// Reads a signed 32-bit integer.
    ///
    /// # Errors
    /// [`CompactError::Truncated`].
    #[inline]
    pub fn i32(&mut self) -> Result<i32, CompactError> {
        self.array().map(i32::from_be_bytes)
    }

    /// Reads a signed 64-bit integer.
    ///
    /// # Errors
    /// [`CompactError::Truncated`].
    pub fn i64(&mut self) -> Result<i64, CompactError> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads an unsigned varint.
    ///
    /// # Errors
    /// [`CompactError::Varint`].
    #[inline]
    pub fn uvarint(&mut self) -> Result<u32, CompactError> {
        Ok(varint::take_u32(&mut self.rest)?)
    }

    /// Reads a length without checking it. The result is -1 for null.
    ///
    /// # Errors
    /// [`CompactError::Truncated`], [`CompactError::Varint`].
    #[inline]
    pub fn prefix(&mut self, prefix: Prefix) -> Result<i64, CompactError> {
        Ok(match prefix {
            Prefix::Int16 => self.i16()?.into(),
            Prefix::Int32 => self.i32()?.into(),
            Prefix::Varint => i64::from(self.uvarint()?) - 1,
        })
    }

    /// Reads the flexible length of a string or array, and checks it with [`Self::check_length`].
    /// Returns `None` for null.
    fn nullable_length(&mut self, item_bytes: usize) -> Result<Option<usize>, CompactError> {
        let announced = self.prefix(Prefix::Varint)?;
        let Ok(announced) = u64::try_from(announced) else { return Ok(None) };
        self.check_length(announced, item_bytes).map(Some)
    }

    /// Checks that `announced` items of `item_bytes` each fit into the remaining bytes.
    fn check_length(&self, announced: u64, item_bytes: usize) -> Result<usize, CompactError> {
        if let Ok(count) = usize::try_from(announced)
            && let Some(needed_bytes) = count.checked_mul(item_bytes)
            && needed_bytes <= self.rest.len()
        {
            return Ok(count);
        }
        Err(CompactError::Length { announced, left: u64_of(self.rest.len()) })
    }

    /// Takes `length` bytes off the front. The caller has checked that they exist.
    fn advance(&mut self, length: usize) -> &'a [u8] {
        let (bytes, rest) = self.rest.split_at(length);
        self.rest = rest;
        bytes
    }

    /// Reads `length` bytes.
    ///
    /// # Errors
    /// [`CompactError::Length`].
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], CompactError> {
        let length = self.check_length(u64_of(length), 1)?;
        Ok(self.advance(length))
    }

    /// Reads a nullable string of the classic encoding, whose length has 16 bits.
    ///
    /// # Errors
    /// [`CompactError`].
    pub fn nullable_plain_string(&mut self) -> Result<Option<&'a str>, CompactError> {
        let Ok(length) = usize::try_from(self.i16()?) else { return Ok(None) };
        let bytes = self.take(length)?;
        str::from_utf8(bytes).map(Some).map_err(|_| CompactError::Utf8)
    }

    /// Reads a string of the classic encoding.
    ///
    /// # Errors
    /// [`CompactError`].
    pub fn plain_string(&mut self) -> Result<&'a str, CompactError> {
        self.nullable_plain_string()?.ok_or(CompactError::Null)
    }

    /// The number of bytes that have not been read.
    pub fn left(&self) -> usize {
        self.rest.len()
    }

    /// Reads a nullable string of the flexible encoding.
    ///
    /// # Errors
    /// [`CompactError`].
    pub fn nullable_string(&mut self) -> Result<Option<&'a str>, CompactError> {
        let Some(length) = self.nullable_length(1)? else { return Ok(None) };
        let bytes = self.advance(length);
        str::from_utf8(bytes).map(Some).map_err(|_| CompactError::Utf8)
    }

    /// Reads a string of the flexible encoding.
    ///
    /// # Errors
    /// [`CompactError`].
    pub fn string(&mut self) -> Result<&'a str, CompactError> {
        self.nullable_string()?.ok_or(CompactError::Null)
    }

    /// Reads a nullable array of the flexible encoding. `item_bytes` is the minimum size of an
    /// item.
    ///
    /// # Errors
    /// [`CompactError`].
    pub fn nullable_items<T>(
        &mut self,
        item_bytes: usize,
        mut read_item: impl FnMut(&mut Reader<'a>) -> Result<T, CompactError>,
    ) -> Result<Option<Vec<T>>, CompactError> {
        let Some(length) = self.nullable_length(item_bytes)? else { return Ok(None) };
        let mut items = Vec::new();
        for _ in 0..length {
            items.push(read_item(self)?);
        }
        Ok(Some(items))
    }

    /// Reads an array of the flexible encoding. `item_bytes` is the minimum size of an item.
    ///
    /// # Errors
    /// [`CompactError`].
    pub fn items<T>(
        &mut self,
        item_bytes: usize,
        read_item: impl FnMut(&mut Reader<'a>) -> Result<T, CompactError>,
    ) -> Result<Vec<T>, CompactError> {
        self.nullable_items(item_bytes, read_item)?.ok_or(CompactError::Null)
    }

    /// Reads the tagged fields that end a struct, and calls `read_field` with the tag and the bytes
    /// of each.
    ///
    /// # Errors
    /// [`CompactError`].
    pub fn tagged(
        &mut self,
        mut read_field: impl FnMut(u32, Reader<'a>) -> Result<(), CompactError>,
    ) -> Result<(), CompactError> {
        let count = self.uvarint()?;
        let mut next_tag_min = 0;
        for _ in 0..count {
            let tag = self.uvarint()?;
            if tag < next_tag_min {
                return Err(CompactError::TagOrder(tag));
            }
            let length = u64::from(self.uvarint()?);
            let length = self.check_length(length, 1)?;
            let field_bytes = self.advance(length);
            read_field(tag, Reader::new(field_bytes))?;
            next_tag_min = tag.checked_add(1).ok_or(CompactError::TagOrder(tag))?;
        }
        Ok(())
    }

    /// Checks that all bytes have been read.
    ///
    /// # Errors
    /// [`CompactError::Surplus`].
    pub fn end(self) -> Result<(), CompactError> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(CompactError::Surplus(u64_of(left))),
        }
    }
}

/// Appends a nullable string in the flexible encoding.
pub fn put_nullable_string(out: &mut Vec<u8>, text: Option<&str>) {
    Prefix::Varint.put(out, text.map(str::len));
    out.extend_from_slice(text.unwrap_or("").as_bytes());
}

/// Appends a string in the flexible encoding.
pub fn put_string(out: &mut Vec<u8>, text: &str) {
    put_nullable_string(out, Some(text));
}

/// Appends an array in the flexible encoding.
pub fn put_items<T>(out: &mut Vec<u8>, items: &[T], mut put_item: impl FnMut(&mut Vec<u8>, &T)) {
    Prefix::Varint.put(out, Some(items.len()));
    for item in items {
        put_item(out, item);
    }
}

/// Appends the tagged fields that end a struct. Each is a tag with its bytes, and the tags must
/// rise.
pub fn put_tagged(out: &mut Vec<u8>, fields: &[(u32, Vec<u8>)]) {
    assert!(fields.is_sorted_by(|(tag, _), (next_tag, _)| tag < next_tag));
    varint::put_u64(out, u64_of(fields.len()));
    for (tag, bytes) in fields {
        varint::put_u32(out, *tag);
        varint::put_u64(out, u64_of(bytes.len()));
        out.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_lengths_are_refused_before_allocation() {
        let billions = [0xff, 0xff, 0xff, 0xff, 0x0f, 1, 2, 3];
        let refused = Reader::new(&billions).items(4, Reader::i32);
        let announced = u64::from(u32::MAX) - 1;
        assert_eq!(refused, Err(CompactError::Length { announced, left: 3 }));
        assert!(Reader::new(&billions).string().is_err());
        assert!(Reader::new(&billions).tagged(|_, _| Ok(())).is_err());
        assert_eq!(Reader::new(&[0]).string(), Err(CompactError::Null));
        assert_eq!(Reader::new(&[2, 0xff]).string(), Err(CompactError::Utf8));
        assert_eq!(Reader::new(&[1]).end(), Err(CompactError::Surplus(1)));
    }

    #[test]
    fn tags_must_rise() {
        let tags = |bytes: &[u8]| {
            let mut seen = Vec::new();
            let mut reader = Reader::new(bytes);
            reader.tagged(|tag, field| {
                seen.push((tag, field.rest.len()));
                Ok(())
            })?;
            reader.end().map(|()| seen)
        };
        assert_eq!(tags(&[2, 0, 1, 9, 3, 0]), Ok(vec![(0, 1), (3, 0)]));
        assert_eq!(tags(&[2, 3, 0, 3, 0]), Err(CompactError::TagOrder(3)));
        assert_eq!(tags(&[1, 3, 2, 0]), Err(CompactError::Length { announced: 2, left: 1 }));
    }
}
