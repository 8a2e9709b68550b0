//! Keeps an idempotent producer's batches in order when one of them is refused.
//!
//! The connection notes what it refuses itself, and a partition's shard the rest: the connection
//! hears of that too late. [`crate::broker::clients::sequence_gaps`] has the reason.

use std::cell::RefMut;

use super::pending::Pending;
use crate::broker::clients::sequence_gaps::{SequenceGaps, Sequenced};
use crate::format::batch::BatchHeader;
use crate::internals::PartitionInternals;
use crate::log::AppendError;
use crate::shard::Partition;
use crate::units::Sequence;

/// Delivers a batch, told whether it follows one of the `gaps`, and notes if it leaves one.
pub fn in_order<'a>(
    gaps: impl Fn() -> RefMut<'a, SequenceGaps>,
    sequenced: Option<Sequenced>,
    deliver: impl FnOnce(bool) -> Pending,
) -> Pending {
    let Some(sequenced) = sequenced else { return deliver(false) };
    let follows_gap = gaps().arrive(sequenced);
    let pending = deliver(follows_gap);
    if pending.will_be_sent_again() {
        gaps().refuse(sequenced);
    }
    pending
}

/// In transaction version 2 every transaction has a new epoch, so its first batch can be told even
/// from a producer that the log doesn't know, and wherever the batch before was refused.
///
/// # Errors
/// [`AppendError::OutOfOrderSequence`], after which the client sends its batches again.
pub fn check_first_of_epoch(header: &BatchHeader) -> Result<(), AppendError> {
    let BatchHeader { producer_id, producer_epoch: epoch, base_sequence: found, .. } = *header;
    match found {
        Sequence(0) => Ok(()),
        _ => Err(AppendError::OutOfOrderSequence {
            producer_id,
            epoch,
            expected: Sequence(0),
            found,
        }),
    }
}

/// Otherwise the log itself sees a gap, and says so as Kafka does.
pub fn may_begin_anywhere(partition: &Partition, header: &BatchHeader) -> bool {
    let last = partition.cell().log().producers().last_data(header.producer_id);
    last.is_none_or(|(batch, _)| batch.is_none())
}
