//! Chooses producer ids that nobody has, although the metadata log may not know all that were
//! given out.
//!
//! Running producers and imported logs keep their ids. If such an id were given out again, the
//! batches of one producer would be taken for duplicates of the other's. A server cannot tell its
//! directory from an old copy or a snapshot of it, so each start *skips* a large range of ids. The
//! distance is random, because the history that was lost has skipped from the same place.
//!
//! A known restore also begins a new *era* of ids. The restored epochs of a transactional id may
//! have been raised in the lost history, so the coordinator replaces an id of an earlier era
//! instead of raising its epoch.

use crate::units::ProducerId;

/// The number of producer ids that are reserved at a time (Kafka's
/// `ProducerIdsBlock.PRODUCER_ID_BLOCK_SIZE`).
pub const PRODUCER_ID_BLOCK: i64 = 1000;

/// The least number of blocks that are skipped. It is more than a cluster reserves in its life.
const SKIPPED_BLOCKS_MIN: i64 = 100_000_000;

/// The number of ids in an era. Skips reach the next era after hundreds of starts, which only
/// replaces some ids needlessly.
const ERA_IDS: i64 = 1000 * SKIPPED_BLOCKS_MIN * PRODUCER_ID_BLOCK;

/// The first id after a skip from `next`. Nothing is skipped if too few ids are left.
pub fn after_skip(next: i64, random: u64) -> i64 {
    let blocks = SKIPPED_BLOCKS_MIN + random.cast_signed().rem_euclid(SKIPPED_BLOCKS_MIN);
    next.checked_add(blocks * PRODUCER_ID_BLOCK).unwrap_or(next)
}

/// The first id of the era that `next` lies in.
pub fn era_start(next: i64) -> ProducerId {
    ProducerId(next - next % ERA_IDS)
}

/// The first id of the following era, or `next` if there is none.
pub fn next_era(next: i64) -> i64 {
    era_start(next).0.checked_add(ERA_IDS).unwrap_or(next)
}
