//! Keeps an idempotent producer's batches in order when one of them is refused.
//!
//! A refused batch leaves a *gap* in its producer's sequence numbers. The connection records the
//! gaps that it causes itself. A partition's shard records the others, because the connection hears
//! of them too late. [`crate::broker::clients::sequence_gaps`] explains why gaps matter.

use std::cell::RefMut;

use super::pending::Pending;
use crate::broker::clients::sequence_gaps::{SequenceGaps, Sequenced};
use crate::format::batch::BatchHeader;
use crate::internals::PartitionInternals;
use crate::log::AppendError;
use crate::shard::Partition;
use crate::units::Sequence;

/// Calls `deliver` for a batch, and records a gap if the batch is refused. The argument of
/// `deliver` says whether the batch follows a gap. `sequenced` is `None` for a batch without a
/// sequence number, and `gaps` is a function so that no borrow lasts across `deliver`.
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

/// Requires that a producer's first batch in an epoch has sequence 0.
///
/// In transaction version 2 every transaction has a new epoch. So a gap at its beginning shows even
/// if the log doesn't know the producer, and whichever broker has refused the previous batch.
///
/// # Errors
/// [`AppendError::OutOfOrderSequence`], after which the client sends its batches again.
pub fn check_first_of_epoch(header: &BatchHeader) -> Result<(), AppendError> {
    if header.base_sequence == Sequence(0) {
        return Ok(());
    }
    Err(AppendError::OutOfOrderSequence {
        producer_id: header.producer_id,
        epoch: header.producer_epoch,
        expected: Sequence(0),
        found: header.base_sequence,
    })
}

/// Whether the log has no batch of this producer, and so would accept any sequence number.
/// Otherwise the log detects a gap itself, and reports it as Kafka does.
pub fn accepts_any_sequence(partition: &Partition, header: &BatchHeader) -> bool {
    let last_data = partition.cell().log().producers().last_data(header.producer_id);
    last_data.is_none_or(|(last_offset, _epoch)| last_offset.is_none())
}

/// Whether the batch is a duplicate of one that was deleted before the last start.
pub fn is_unrecalled(partition: &Partition, header: &BatchHeader) -> bool {
    partition.cell().log().producers().is_unrecalled(header)
}
