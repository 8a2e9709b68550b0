//! Maps a group or a transactional id to its partition of an internal topic.

use crate::format::java_text::java_hash;
use crate::units::PartitionId;

/// Returns the partition of a key among `count` partitions. It is Java's `String.hashCode`, made
/// positive as by Kafka's `Utils.abs` (which maps the lowest number to 0), modulo `count`.
///
/// # Panics
/// If `count` is 0.
pub fn partition_for(key: &str, count: u32) -> PartitionId {
    let positive = java_hash(key).checked_abs().unwrap_or(0);
    PartitionId(positive.unsigned_abs() % count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_javas() {
        // Printed by jshell: "…".hashCode().
        for (text, hash) in [
            ("", 0),
            ("a", 97),
            ("my-group", -1_906_497_762),
            ("polygenelubricants", i32::MIN),
            ("ä€😀", 16_603_051),
        ] {
            assert_eq!(java_hash(text), hash, "{text}");
        }
    }

    #[test]
    fn the_lowest_hash_goes_to_the_first_partition() {
        assert_eq!(partition_for("polygenelubricants", 50), PartitionId(0));
        assert_eq!(partition_for("a", 50), PartitionId(47));
    }
}
