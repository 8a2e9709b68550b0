//! Refuses the batches that would add a segment or a producer to a server without the memory.

use crate::broker::process_memory::{self, Growth};
use crate::config::{MemoryBudget, MemoryUse};
use crate::format::batch::BatchHeader;
use crate::internals::PartitionInternals;
use crate::shard::{Partition, now};
use crate::units::ProducerId;

const NO_SEGMENT: &str = "the batch needs a new segment, and the memory budget allows no more; \
                          raise segment.ms or segment.bytes, or give the server more memory";
const NO_PRODUCER: &str = "the producer is new to this partition, and the server has nearly used \
                           up its memory budget; reuse producers, or give the server more memory";

/// Returns the message for a batch that its producer has to send again later.
pub fn refusal(
    budget: &MemoryBudget,
    partition: &Partition,
    batch: &BatchHeader,
) -> Option<&'static str> {
    budget.bytes?;
    if partition.lacks_segment_for(batch) {
        return Some(NO_SEGMENT);
    }
    if !process_memory::is_full(budget) {
        return None;
    }

    let admits =
        |growth, user: MemoryUse| process_memory::admits(budget, growth, user.unit_bytes());
    // Segments that roll for their size are few, and retention needs them to free the disk.
    let would_roll = partition.cell().log().would_roll_for_age(batch, now());
    if would_roll && !admits(Growth::Segments, MemoryUse::Segments) {
        return Some(NO_SEGMENT);
    }
    let id = batch.producer_id;
    let is_new_producer = ProducerId::NONE < id && partition.producer_state(id).is_none();
    if is_new_producer && !admits(Growth::Producers, MemoryUse::Producers) {
        return Some(NO_PRODUCER);
    }
    None
}
