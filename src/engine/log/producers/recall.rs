//! Adds the earlier batches to producers that came from a `.snapshot`, which has only the last
//! batch of each producer.
//!
//! A client has up to five batches in flight. If it never got their responses it sends all of them
//! again, and each has to be recognised as a duplicate. If retention or compaction has deleted the
//! earlier batches, their offsets are lost, but their sequence numbers show that they were stored.

use std::collections::BTreeMap;

use super::{BATCHES_REMEMBERED, Batches, PRODUCERS_MAX, Producer, Producers};
use crate::format::batch::BatchHeader;
use crate::units::{Offset, ProducerId, Sequence};

/// The most *unlisted* producers, which a snapshot leaves out, that a start takes from a durable
/// point (the saved state of a synced log). Their expiration begins anew with each start, so
/// without a limit a daily restart would keep them all for ever.
const UNLISTED_RECALLED_MAX: usize = 1_000;

/// Sequence numbers wrap around. One that is further back than this counts as being ahead.
const SEQUENCES_BACK_MAX: i64 = 1 << 30;

impl Producers {
    /// Notes that a recovery up to `log_end` could not read the batches that were deleted.
    pub(in crate::log) fn note_deleted_batches(&mut self, log_end: Offset) {
        self.recovered_end = log_end;
    }

    /// Whether a batch that is out of sequence repeats one that a recovery could not recall.
    pub fn is_unrecalled(&self, header: &BatchHeader) -> bool {
        let Some(producer) = self.producers.get(&header.producer_id) else { return false };
        let lacks_batches = producer.unknown_before().is_some_and(|at| at < self.recovered_end);
        if !lacks_batches || producer.epoch != header.producer_epoch {
            return false;
        }
        let oldest_known = producer.batches.as_slice()[0].base_sequence;
        let difference = i64::from(oldest_known.0) - i64::from(header.last_sequence().0);
        (1..=SEQUENCES_BACK_MAX).contains(&difference.rem_euclid(2 * SEQUENCES_BACK_MAX))
    }

    /// Returns the producers that may have written batches before their known ones. The key is the
    /// base offset of a producer's oldest known batch.
    pub(in crate::log) fn incomplete(&self) -> BTreeMap<Offset, ProducerId> {
        let mut incomplete = BTreeMap::new();
        for (&id, producer) in &self.producers {
            if let Some(oldest_known) = producer.unknown_before() {
                incomplete.insert(oldest_known, id);
            }
        }
        incomplete
    }

    /// Whether some of the producer's last five batches may be unknown.
    pub(in crate::log) fn is_incomplete(&self, id: ProducerId) -> bool {
        self.producers.get(&id).and_then(Producer::unknown_before).is_some()
    }

    /// Adds the batches that precede each producer's known ones. They come from `earlier`, which is
    /// an earlier state of the same log.
    pub(in crate::log) fn recall_batches(&mut self, earlier: &Producers) {
        for (id, earlier_producer) in &earlier.producers {
            if let Some(producer) = self.producers.get_mut(id)
                && producer.epoch == earlier_producer.epoch
            {
                producer.prepend(&earlier_producer.batches);
            }
        }
    }

    /// Adds the most recent of the producers that are in `complete` but not in this table.
    /// `complete` is the full state at the same offset. A snapshot leaves out producers whose
    /// records are old, as in an import.
    pub(in crate::log) fn recall_unlisted(&mut self, complete: &Producers) {
        let mut missing: Vec<_> = complete
            .producers
            .iter()
            .filter(|&(&id, producer)| !self.is_known(id) && producer.transaction.is_none())
            .collect();
        missing.sort_unstable_by_key(|(_, producer)| producer.last_offset);

        let room = PRODUCERS_MAX.saturating_sub(self.len()).min(UNLISTED_RECALLED_MAX);
        for (&id, producer) in missing.into_iter().rev().take(room) {
            self.producers.insert(id, Producer { is_unlisted: true, ..*producer });
        }
    }
}

impl Producer {
    /// Returns the base offset of the oldest known batch, if batches are missing before it. None is
    /// missing if five are known, or if the oldest one began the epoch.
    fn unknown_before(&self) -> Option<Offset> {
        let oldest = self.batches.as_slice().first()?;
        let has_earlier_batches = Sequence(0) < oldest.base_sequence;
        let has_room = self.batches.len < BATCHES_REMEMBERED;
        (has_earlier_batches && has_room).then_some(oldest.base_offset)
    }

    /// Fills up the remembered batches with those in `earlier` that precede them.
    fn prepend(&mut self, earlier: &Batches) {
        let Some(oldest_known) = self.unknown_before() else { return };
        let older = earlier.as_slice().iter().filter(|batch| batch.last_offset < oldest_known);
        let mut merged = Batches::EMPTY;
        for batch in older.chain(self.batches.as_slice()) {
            merged.push(*batch);
        }
        self.batches = merged;
    }
}
