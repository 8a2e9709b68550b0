//! Assigns partitions to shards. The assignment is a pure function, so all shards agree on it.

use crate::units::{PartitionId, TopicId};

/// The most shards of one broker.
pub const SHARDS_MAX: usize = 256;

/// The shard that owns a partition. The partitions of one topic are assigned round-robin. The
/// topic's random id chooses the first shard, so that many small topics spread as well as one large
/// one.
///
/// # Panics
/// If `shards` is zero.
pub fn shard_of(topic: TopicId, partition: PartitionId, shards: usize) -> usize {
    assert!(shards > 0, "a broker has at least one shard");
    let count = u128::try_from(shards).expect("a count fits 128 bits");
    let start = u128::from_be_bytes(topic.0);
    let number = u128::from(partition.0);
    // A fetch calls this for each partition, and a division of 128 bits is a slow library call.
    // For a power of two, a mask gives the same remainder.
    let shard = if count.is_power_of_two() {
        start.wrapping_add(number) & (count - 1)
    } else {
        (start % count + number) % count
    };
    usize::try_from(shard).expect("the remainder is below the number of shards")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(last: u8) -> TopicId {
        let mut id = [0x5a; 16];
        id[15] = last;
        TopicId(id)
    }

    /// Pitfall H11: the partitions of a busy topic end up on one shard.
    #[test]
    fn partitions_of_a_topic_spread_evenly() {
        for shards in 1..=8 {
            let mut load = vec![0; shards];
            for partition in 0..24 {
                load[shard_of(topic(7), PartitionId(partition), shards)] += 1;
            }
            let most = load.iter().max().expect("there is a shard");
            let least = load.iter().min().expect("there is a shard");
            assert!(most - least <= 1, "{shards} shards: {load:?}");
        }
    }

    #[test]
    fn topics_of_one_partition_start_at_different_shards() {
        let shards: std::collections::BTreeSet<usize> =
            (0..=255).map(|id| shard_of(topic(id), PartitionId(0), 4)).collect();
        assert_eq!(shards.len(), 4);
    }
}
