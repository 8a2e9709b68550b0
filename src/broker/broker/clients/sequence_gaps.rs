//! Batches of idempotent producers that were refused before their log saw them.
//!
//! A producer that the log doesn't know may begin at any sequence. If its first batch is refused,
//! say by a broker that is about to lead, and the second is taken, the first is out of order for
//! good. So whoever refuses a batch notes that, and the next one of its sender is known to follow a
//! gap. A client sends its batches again from the earliest on, which ends the gap.

use std::hash::{BuildHasher, Hash};

use rustc_hash::{FxBuildHasher, FxHashMap};

use crate::format::batch::BatchHeader;
use crate::units::{ProducerEpoch, ProducerId, Sequence};

/// At least so many of the latest gaps are remembered, and at most twice as many. One matters only
/// while its sender has requests in flight, and most senders go on at another broker.
const GAPS_KEPT: usize = 7_000;

/// A hash of the topic, the partition's number, and the producer.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Sender(u64, i32, ProducerId);

/// A batch's place among those of its sender.
#[derive(Clone, Copy)]
pub struct Sequenced {
    sender: Sender,
    at: (ProducerEpoch, Sequence),
}

/// The senders whose last batch was refused, with that batch's place.
#[derive(Default)]
pub struct SequenceGaps {
    recent: FxHashMap<Sender, (ProducerEpoch, Sequence)>,
    older: FxHashMap<Sender, (ProducerEpoch, Sequence)>,
}

impl Sequenced {
    /// `None` for a producer that is not idempotent. The topic may be one that nobody knows.
    pub fn of(topic: impl Hash, partition: i32, header: &BatchHeader) -> Option<Sequenced> {
        (ProducerId::NONE < header.producer_id).then(|| Sequenced {
            sender: Sender(FxBuildHasher.hash_one(topic), partition, header.producer_id),
            at: (header.producer_epoch, header.base_sequence),
        })
    }
}

impl SequenceGaps {
    /// Whether a batch before this one is still missing. The gap is then forgotten, unless this
    /// batch is refused too.
    pub fn arrive(&mut self, Sequenced { sender, at }: Sequenced) -> bool {
        if self.recent.is_empty() && self.older.is_empty() {
            return false;
        }
        let refused = self.recent.remove(&sender).or_else(|| self.older.remove(&sender));
        refused.is_some_and(|(epoch, sequence)| epoch == at.0 && is_before(sequence, at.1))
    }

    /// The batch that has just arrived won't reach its log.
    pub fn refuse(&mut self, Sequenced { sender, at }: Sequenced) {
        if GAPS_KEPT <= self.recent.len() {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(sender, at);
    }
}

/// Sequences begin anew after 2^31 - 1.
fn is_before(one: Sequence, other: Sequence) -> bool {
    (1..1 << 30).contains(&(other.0.wrapping_sub(one.0) & i32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequenced(producer: i64, epoch: i16, sequence: i32) -> Sequenced {
        let sender = Sender(1, 0, ProducerId(producer));
        Sequenced { sender, at: (ProducerEpoch(epoch), Sequence(sequence)) }
    }

    /// Producer 1's batch at `refused` is refused, and so is each later one that follows a gap.
    fn check(refused: i32, later: &[Sequenced], expected: &[bool]) {
        let mut gaps = SequenceGaps::default();
        gaps.refuse(sequenced(1, 0, refused));
        let found = later.iter().map(|it| gaps.arrive(*it).then(|| gaps.refuse(*it)).is_some());
        assert_eq!(Vec::from_iter(found), expected);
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
        (0..count).for_each(|producer| gaps.refuse(sequenced(producer, 0, 0)));
        let known = (0..count).filter(|producer| gaps.arrive(sequenced(*producer, 0, 1)));
        assert!(known.eq(count / 2..count));
    }
}
