//! The hash that tells whether the topics of a group have changed (Kafka's
//! `Utils#computeGroupHash`).
//!
//! Each topic's id, name and partitions are hashed with the 64-bit XXH3. The group's hash is the
//! XXH3 of those hashes, in the order of the topics' names.

use twox_hash::XxHash3_64;

use crate::coordinator::group::topics::Topics;
use crate::units::TopicId;

/// The version of the format in which a topic is hashed.
const MAGIC: u8 = 0;

/// Hashes the topics with these sorted names. Topics that do not exist are skipped, and the hash
/// of no topics is 0.
pub fn of_topics<'a>(names: impl IntoIterator<Item = &'a str>, topics: &dyn Topics) -> i64 {
    let mut bytes = Vec::new();
    for name in names {
        if let Some((id, partition_count)) = topics.by_name(name) {
            bytes.extend_from_slice(&of_topic(name, id, partition_count).to_le_bytes());
        }
    }
    if bytes.is_empty() { 0 } else { hash(&bytes) }
}

/// Hashes one topic. All numbers are little-endian. Kafka would also hash the racks of each
/// partition, but there are none here.
fn of_topic(name: &str, id: TopicId, partition_count: u32) -> i64 {
    let mut bytes = vec![MAGIC];

    // The id counts as two 64-bit numbers.
    for half in id.0.chunks(8) {
        bytes.extend(half.iter().rev());
    }

    // The name counts as its UTF-16 code units, followed by their number.
    let code_units: Vec<u16> = name.encode_utf16().collect();
    for code_unit in &code_units {
        bytes.extend_from_slice(&code_unit.to_le_bytes());
    }
    let name_length = u32::try_from(code_units.len()).expect("a name is short");
    bytes.extend_from_slice(&name_length.to_le_bytes());

    bytes.extend_from_slice(&partition_count.to_le_bytes());
    for partition in 0..partition_count {
        bytes.extend_from_slice(&partition.to_le_bytes());
    }
    hash(&bytes)
}

fn hash(bytes: &[u8]) -> i64 {
    XxHash3_64::oneshot(bytes).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_kafkas() {
        // Computed with hash4j 0.22, as Kafka 4.3.1 does.
        let mut id = [0; 16];
        for (number, byte) in (0_u8..).zip(&mut id) {
            *byte = number;
        }
        let topic = of_topic("flights", TopicId(id), 3);
        assert_eq!(topic, 1_336_419_739_266_807_705);
        assert_eq!(hash(&topic.to_le_bytes()), 5_285_571_135_326_525_605);
        let both = [topic.to_le_bytes(), 5_i64.to_le_bytes()].concat();
        assert_eq!(hash(&both), -6_648_773_684_189_260_956);
    }
}
