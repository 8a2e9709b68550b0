//! Imitates the Java behaviour that is visible in the output of Kafka's tool: the spelling of
//! paths, the messages of exceptions, and the iteration order of a `HashMap`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::format::compact::CompactError;
pub use crate::format::java_text::text;
use crate::format::java_text::{BUCKETS_MIN, java_bucket, java_hash};
use crate::format::schema::SchemaError;
use crate::format::varint::VarintError;
use crate::sorting::DynSort;

/// Normalises a path as `java.io.File` does. Repeated and trailing slashes are removed, while `.`
/// and `..` stay.
pub fn file(path: &Path) -> PathBuf {
    let bytes = path.as_os_str().as_bytes();
    let mut normalised: Vec<u8> = Vec::with_capacity(bytes.len());
    for &byte in bytes {
        let is_repeated_slash = byte == b'/' && normalised.ends_with(b"/");
        if !is_repeated_slash {
            normalised.push(byte);
        }
    }
    if normalised.ends_with(b"/") && normalised != b"/" {
        normalised.pop();
    }
    PathBuf::from(OsStr::from_bytes(&normalised))
}

/// Java prints this text for an exception without a message, as is thrown at the end of a buffer.
const NO_MESSAGE: &str = "null";

/// Says why a record cannot be decoded, in the words of the code that Kafka generates from its
/// schemas.
pub fn reason(error: &SchemaError) -> String {
    match error {
        SchemaError::Field { field, error } => field_reason(field, *error),
        SchemaError::Bytes(
            CompactError::Truncated | CompactError::Varint(VarintError::Truncated),
        ) => NO_MESSAGE.to_owned(),
        other => other.to_string(),
    }
}

/// Says why a field cannot be decoded, in the words of Kafka's generated code.
pub fn field_reason(field: &str, error: CompactError) -> String {
    match error {
        CompactError::Truncated | CompactError::Varint(VarintError::Truncated) => {
            NO_MESSAGE.to_owned()
        }
        CompactError::Null => format!("non-nullable field {field} was serialized as null"),
        CompactError::LongText(bytes) => format!("string field {field} had invalid length {bytes}"),
        CompactError::Length { announced, left } => format!(
            "Error reading byte array of {announced} byte(s): only {left} byte(s) available"
        ),
        CompactError::Items { announced, left } => format!(
            "Tried to allocate a collection of size {announced}, but there are only {left} bytes \
             remaining."
        ),
        other => other.to_string(),
    }
}

/// A map with string keys that iterates like a Java `HashMap` which `computeIfAbsent` has filled:
/// bucket by bucket, and within a bucket from the newest entry to the oldest.
#[derive(Debug)]
pub struct HashMap<V> {
    /// The entries in the order of their insertion.
    entries: Vec<(String, V)>,
    /// The number of buckets that Java's table would have.
    buckets: usize,
}

impl<V> Default for HashMap<V> {
    fn default() -> HashMap<V> {
        HashMap { entries: Vec::new(), buckets: BUCKETS_MIN }
    }
}

impl<V: Default> HashMap<V> {
    /// Returns the value for a key, and first inserts a default value if the key is new.
    pub fn entry(&mut self, key: &str) -> &mut V {
        // `computeIfAbsent` doubles a table that is more than three quarters full. It does so
        // before the lookup, and therefore also for a key that the map already has.
        if self.buckets / 4 * 3 < self.entries.len() {
            self.buckets *= 2;
        }

        let position = match self.entries.iter().rposition(|(existing, _)| existing == key) {
            Some(position) => position,
            None => {
                self.entries.push((key.to_owned(), V::default()));
                self.entries.len() - 1
            }
        };
        let (_, value) = &mut self.entries[position];
        value
    }

    /// Returns all entries in Java's order.
    pub fn in_order(&self) -> Vec<&(String, V)> {
        let mut entries: Vec<_> = self.entries.iter().rev().collect();
        entries.dyn_sort_by_key(|(key, _)| java_bucket(java_hash(key), self.buckets));
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_in_the_order_of_a_java_map() {
        // `"a".hashCode()` is 97, `"b"` 98, `"q"` 113: buckets 1, 2, 1 of 16.
        let mut map = HashMap::<u8>::default();
        for name in ["b", "a", "q", "a"] {
            *map.entry(name) += 1;
        }
        let pairs: Vec<_> =
            map.in_order().iter().map(|(key, count)| (key.as_str(), *count)).collect();
        assert_eq!(pairs, [("q", 1), ("a", 2), ("b", 1)]);
    }

    #[test]
    fn a_map_grows_when_it_is_asked_again() {
        // 97 and 113 share a bucket of 16, but none of 32.
        let names = ["q", "a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
        let mut map = HashMap::<u8>::default();
        for name in names {
            map.entry(name);
        }
        assert_eq!(map.in_order()[0].0, "a");
        assert_eq!(map.in_order()[1].0, "q");
        map.entry("l");
        assert_eq!(map.in_order()[12].0, "q");
    }

    #[test]
    fn a_path_loses_slashes_only() {
        for (path, expected) in
            [("a//b/", "a/b"), ("./a", "./a"), ("/", "/"), ("//a/./b", "/a/./b"), ("", "")]
        {
            assert_eq!(file(Path::new(path)), Path::new(expected));
        }
    }
}
