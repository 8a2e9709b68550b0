//! An extension of OffsetFetch, which tells how many unread offsets a group has lost.
//!
//! A client asks with an empty tagged field in a group of the request, which Apache Kafka ignores.
//! Only then does the group in the response have that field, because some clients fail on unknown
//! tags. The field is text, with a line `TOPIC PARTITION OFFSETS` for each partition. The
//! line ends with the word `uncounted` if the number leaves out deletions.

use bytes::Bytes;

/// The tag of both fields. Kafka numbers its own tags from 0.
pub const UNREAD_TAG: i32 = 0x7572;

const UNCOUNTED: &str = "uncounted";

/// The number of offsets that were deleted in a partition before a group had read them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnreadCount {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// The number of offsets since the coordinator's start.
    pub offsets: u64,
    /// Whether further offsets were deleted while the group had no commit in the partition.
    pub has_uncounted: bool,
}

/// Writes the field of a response.
pub fn encode(counts: &[UnreadCount]) -> Bytes {
    let line = |UnreadCount { topic, partition, offsets, has_uncounted }: &UnreadCount| {
        if *has_uncounted {
            format!("{topic} {partition} {offsets} {UNCOUNTED}\n")
        } else {
            format!("{topic} {partition} {offsets}\n")
        }
    };
    counts.iter().map(line).collect::<String>().into()
}

/// Reads the field of a response, and leaves out the lines that it does not understand.
pub fn decode(field: &[u8]) -> Vec<UnreadCount> {
    let count = |line: &str| {
        let mut words = line.split(' ');
        Some(UnreadCount {
            topic: words.next()?.to_owned(),
            partition: words.next()?.parse().ok()?,
            offsets: words.next()?.parse().ok()?,
            has_uncounted: words.next() == Some(UNCOUNTED),
        })
    };
    String::from_utf8_lossy(field).lines().filter_map(count).collect()
}
