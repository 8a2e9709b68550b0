//! Java's handling of strings: hash codes, their order in a `HashMap`, and malformed UTF-8.

use std::borrow::Cow;

use crate::units::usize_of;

/// The number of buckets of an empty Java `HashMap`.
pub const BUCKETS_MIN: usize = 16;

const REPLACEMENT: char = '\u{fffd}';

/// Decodes bytes as Java's `new String(bytes, UTF_8)` does. The result differs from
/// [`String::from_utf8_lossy`] only for an encoded surrogate, whose three bytes Java replaces with
/// one character and Rust with three.
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(bytes.len());
    let mut rest = bytes;
    loop {
        match str::from_utf8(rest) {
            Ok(text) => {
                out.push_str(text);
                return Cow::Owned(out);
            }
            Err(error) => {
                let (valid, malformed) = rest.split_at(error.valid_up_to());
                out.push_str(&String::from_utf8_lossy(valid));
                out.push(REPLACEMENT);
                let replaced_bytes = match surrogate_length(malformed) {
                    Some(length) => length,
                    // The error has no length if the input ends inside a character.
                    None => error.error_len().unwrap_or(malformed.len()),
                };
                rest = &malformed[replaced_bytes..];
            }
        }
    }
}

/// The length of the complete or partial surrogate at the start of `bytes`, if there is one.
fn surrogate_length(bytes: &[u8]) -> Option<usize> {
    match bytes {
        [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => Some(3),
        [0xed, 0xa0..=0xbf, ..] => Some(2),
        _ => None,
    }
}

/// Computes Java's `String.hashCode`, which is defined over UTF-16 code units.
pub fn java_hash(text: &str) -> i32 {
    let mut hash: i32 = 0;
    for code_unit in text.encode_utf16() {
        hash = hash.wrapping_mul(31).wrapping_add(i32::from(code_unit));
    }
    hash
}

/// The bucket of a key's hash in a Java `HashMap`, which iterates in the order of its buckets.
pub fn java_bucket(hash: i32, buckets: usize) -> usize {
    let hash = hash.cast_unsigned();
    let spread_hash = hash ^ (hash >> 16);
    usize_of(u64::from(spread_hash)) % buckets
}

/// The bucket of a key's hash in a Java `HashMap` that has grown to `count` keys.
pub fn java_rank(hash: i32, count: usize) -> usize {
    // A map doubles its buckets when it is more than three quarters full.
    let buckets_needed = (count * 4).div_ceil(3);
    let buckets = buckets_needed.next_power_of_two().max(BUCKETS_MIN);
    java_bucket(hash, buckets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_utf_8_is_replaced_as_in_java() {
        for (bytes, expected) in [
            (&b"plain"[..], "plain"),
            (b"a\xffb", "a\u{fffd}b"),
            (b"\xed\xa0\x80b", "\u{fffd}b"),
            (b"\xed\xa0", "\u{fffd}"),
            (b"\xed\xa0b", "\u{fffd}b"),
            (b"\xe2\x82", "\u{fffd}"),
            (b"\xc0\x80", "\u{fffd}\u{fffd}"),
            (b"\xf4\x90\x80\x80", "\u{fffd}\u{fffd}\u{fffd}\u{fffd}"),
        ] {
            assert_eq!(text(bytes), expected, "{bytes:x?}");
        }
    }
}
