//! Remembers the batches of idempotent producers that were refused before they reached their log.
//!
//! A producer that the log doesn't know may begin at any sequence. Suppose that its first batch is
//! refused, say by a broker that is about to lead, and that the second is accepted. The first is
//! then out of order for ever. So each refusal is noted, and the sender's next batch is known to
//! follow a gap. A client sends its batches again from the earliest one, which ends the gap.

use std::hash::{BuildHasher, Hash};

use rustc_hash::{FxBuildHasher, FxHashMap};

use crate::format::batch::BatchHeader;
use crate::units::{ProducerEpoch, ProducerId, Sequence};

/// At least this many of the latest gaps are remembered, and at most twice as many. A gap matters
/// only while its sender has requests in flight, and most senders continue at another broker.
const GAPS_KEPT: usize = 7_000;

/// One producer on one partition.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Sender {
    topic_hash: u64,
    partition: i32,
    producer_id: ProducerId,
}

/// A batch's place among those of its sender.
#[derive(Clone, Copy)]
struct Place {
    epoch: ProducerEpoch,
    sequence: Sequence,
}

/// Identifies a batch of an idempotent producer.
#[derive(Clone, Copy)]
pub struct Sequenced {
    sender: Sender,
    place: Place,
}

/// The senders whose last batch was refused, with that batch's place.
#[derive(Default)]
pub struct SequenceGaps {
    /// When this map is full, it replaces `older`.
    recent: FxHashMap<Sender, Place>,
    older: FxHashMap<Sender, Place>,
}

impl Sequenced {
    /// Returns `None` if the batch's producer is not idempotent. The topic need not exist.
    pub fn of(topic: impl Hash, partition: i32, header: &BatchHeader) -> Option<Sequenced> {
        let producer_id = header.producer_id;
        if producer_id <= ProducerId::NONE {
            return None;
        }
        let sender = Sender { topic_hash: FxBuildHasher.hash_one(topic), partition, producer_id };
        let place = Place { epoch: header.producer_epoch, sequence: header.base_sequence };
        Some(Sequenced { sender, place })
    }
}

impl SequenceGaps {
    /// Notes the arrival of a batch, and returns whether an earlier batch is still missing. The gap
    /// is forgotten, unless the caller then refuses this batch too.
    pub fn arrive(&mut self, Sequenced { sender, place }: Sequenced) -> bool {
        if self.recent.is_empty() && self.older.is_empty() {
            return false;
        }
        let refused = self.recent.remove(&sender).or_else(|| self.older.remove(&sender));
        let Some(refused) = refused else { return false };
        refused.epoch == place.epoch && is_before(refused.sequence, place.sequence)
    }

    /// Notes that the batch that has just arrived won't reach its log.
    pub fn refuse(&mut self, Sequenced { sender, place }: Sequenced) {
        if GAPS_KEPT <= self.recent.len() {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(sender, place);
    }
}

/// Whether `first` comes before `second`. Sequences wrap around to 0 after 2^31 - 1, so `second`
/// counts as later if it is less than half of that range ahead.
fn is_before(first: Sequence, second: Sequence) -> bool {
    const HALF_RANGE: i32 = 1 << 30;
    let distance = second.0.wrapping_sub(first.0) & i32::MAX;
    (1..HALF_RANGE).contains(&distance)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequenced(producer: i64, epoch: i16, sequence: i32) -> Sequenced {
        let sender = Sender { topic_hash: 1, partition: 0, producer_id: ProducerId(producer) };
        let place = Place { epoch: ProducerEpoch(epoch), sequence: Sequence(sequence) };
        Sequenced { sender, place }
    }

    /// Producer 1's batch at `refused` is refused, and so is each later one that follows a gap.
    fn check(refused: i32, later: &[Sequenced], expected: &[bool]) {
        let mut gaps = SequenceGaps::default();
        gaps.refuse(sequenced(1, 0, refused));
        let mut outcomes = Vec::new();
        for &batch in later {
            let follows_gap = gaps.arrive(batch);
            if follows_gap {
                gaps.refuse(batch);
            }
            outcomes.push(follows_gap);
        }
        assert_eq!(outcomes, expected);
    }

    #[test]
    fn a_gap_lasts_until_its_sender_begins_again() {
        let [five, six, seven] = [5, 6, 7].map(|sequence| sequenced(1, 0, sequence));
        check(5, &[six, seven, five, six, seven], &[true, true, false, false, false]);
        check(5, &[sequenced(2, 0, 7), seven], &[false, true]);
        check(5, &[sequenced(1, 1, 6), sequenced(1, 1, 7)], &[false, false]);
        check(i32::MAX, &[sequenced(1, 0, 1), sequenced(1, 0, i32::MAX)], &[true, false]);
    }

    #[test]
    fn a_gap_that_another_broker_has_filled_costs_one_retry() {
        check(5, &[sequenced(1, 0, 90), sequenced(1, 0, 90)], &[true, false]);
    }

    #[test]
    fn only_the_oldest_gaps_are_forgotten() {
        let mut gaps = SequenceGaps::default();
        let count = i64::try_from(2 * GAPS_KEPT).expect("small") + 1;
        for producer in 0..count {
            gaps.refuse(sequenced(producer, 0, 0));
        }
        let known = (0..count).filter(|producer| gaps.arrive(sequenced(*producer, 0, 1)));
        assert!(known.eq(count / 2..count));
    }
}
