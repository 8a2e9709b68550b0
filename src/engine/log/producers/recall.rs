//! Completes producers that came from a `.snapshot`, which has only the last batch of each.
//!
//! A client has up to five batches in flight. If it never got their responses it sends all of them
//! again, and each has to be recognised as a duplicate.

use std::collections::BTreeMap;

use super::{BATCHES_REMEMBERED, Batches, PRODUCERS_MAX, Producer, Producers};
use crate::units::{Offset, ProducerId, Sequence};

/// How many producers that a snapshot leaves out are taken from a durable point. Their expiration
/// begins anew with each start, so without a limit a daily restart would keep all for ever.
const UNLISTED_RECALLED_MAX: usize = 1_000;

impl Producers {
    /// The producers that may have written batches before the known ones, by the base offset of
    /// the oldest known batch.
    pub(in crate::log) fn incomplete(&self) -> BTreeMap<Offset, ProducerId> {
        self.producers.iter().filter_map(|(id, it)| Some((it.unknown_before()?, *id))).collect()
    }

    /// Whether some of the producer's last five batches may be unknown.
    pub(in crate::log) fn is_incomplete(&self, id: ProducerId) -> bool {
        self.producers.get(&id).and_then(Producer::unknown_before).is_some()
    }

    /// Adds the batches that `earlier`, a state of the same log, has before the known ones.
    pub(in crate::log) fn recall_batches(&mut self, earlier: &Producers) {
        for (id, then) in &earlier.producers {
            if let Some(now) = self.producers.get_mut(id).filter(|it| it.epoch == then.epoch) {
                now.prepend(&then.batches);
            }
        }
    }

    /// Adds the newest of the producers that `whole`, the state at the same offset, has in
    /// addition. A snapshot leaves out producers whose records are old, as in an import.
    pub(in crate::log) fn recall_unlisted(&mut self, whole: &Producers) {
        let missing = whole.producers.iter().filter(|(id, _)| !self.is_known(**id));
        let mut missing = Vec::from_iter(missing.filter(|(_, it)| it.transaction.is_none()));
        missing.sort_unstable_by_key(|(_, it)| it.last_offset);
        let room = PRODUCERS_MAX.saturating_sub(self.len()).min(UNLISTED_RECALLED_MAX);
        for (id, producer) in missing.into_iter().rev().take(room) {
            self.producers.insert(*id, Producer { is_unlisted: true, ..*producer });
        }
    }
}

impl Producer {
    /// The base offset of the oldest known batch, unless five are known or it began the epoch.
    fn unknown_before(&self) -> Option<Offset> {
        let oldest = self.batches.as_slice().first()?;
        let has_earlier = Sequence(0) < oldest.base_sequence;
        (has_earlier && self.batches.len < BATCHES_REMEMBERED).then_some(oldest.base_offset)
    }

    fn prepend(&mut self, earlier: &Batches) {
        let Some(before) = self.unknown_before() else { return };
        let known = std::mem::replace(&mut self.batches, Batches::EMPTY);
        let earlier = earlier.as_slice().iter().filter(|it| it.last_offset < before);
        for batch in earlier.chain(known.as_slice()) {
            self.batches.push(*batch);
        }
    }
}
