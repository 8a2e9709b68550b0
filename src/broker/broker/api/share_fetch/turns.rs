//! Orders the partitions of a ShareFetch so that they take turns.
//!
//! A fetch takes records from the first partitions that have some. It therefore begins after the
//! partition that served its session last. The partitions are sorted by shard, so that a fetch
//! calls each shard once. Only the shard on which it begins may be called twice.

use std::sync::Arc;

use super::name_of;
use crate::broker::shares::fetch::PartitionToFetch;
use crate::coordinator::share::Session;
use crate::units::{u64_of, usize_of};

/// Neighbouring partitions that one shard leads.
pub(super) struct ShardPartitions {
    pub shard: usize,
    pub partitions: Arc<[PartitionToFetch]>,
    /// Whether the last visit met a share-partition that is being loaded.
    pub is_loading: bool,
}

/// Splits the partitions into the visits of one fetch.
pub(super) fn in_turn(
    mut partitions: Vec<PartitionToFetch>,
    session: &Session,
) -> Vec<ShardPartitions> {
    partitions.sort_by_key(|partition| partition.location.shard);
    let first = first_turn(&partitions, session);
    partitions.rotate_left(first);
    let by_shard = partitions.chunk_by(|left, right| left.location.shard == right.location.shard);
    let visit = |partitions: &[PartitionToFetch]| ShardPartitions {
        shard: partitions[0].location.shard,
        partitions: partitions.into(),
        is_loading: false,
    };
    by_shard.map(visit).collect()
}

/// The index of the partition at which the fetch begins.
fn first_turn(partitions: &[PartitionToFetch], session: &Session) -> usize {
    let served_last =
        |partition: &PartitionToFetch| Some(name_of(partition.location)) == session.last_served;
    if let Some(position) = partitions.iter().position(served_last) {
        return position + 1;
    }
    // Short sessions would otherwise all read the first partition. A hash of the session's number
    // spreads them, even if one client's numbers follow a regular pattern.
    let hash = crc32c::crc32c(&session.number.to_be_bytes());
    usize_of(u64::from(hash) % u64_of(partitions.len().max(1)))
}
