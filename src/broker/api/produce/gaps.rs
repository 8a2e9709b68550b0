//! Batches of idempotent producers that a connection has refused in another shard's place.
//!
//! A producer that the log doesn't know may begin at any sequence. If its first batch is refused
//! while a shard is unresponsive, and the second is taken when the shard is back, the first is out
//! of order for good. Only the connection has seen both: on a new one the client begins with the
//! first.

use std::collections::BTreeMap;

use super::append::Pending;
use crate::broker::state::routing::Location;
use crate::format::batch::BatchHeader;
use crate::net::ConnectionInfo;
use crate::shard::Partition;
use crate::units::{PartitionId, ProducerEpoch, ProducerId, Sequence, TopicId};

/// Beyond so many, every batch of the connection counts as following a gap.
const GAPS_MAX: usize = 16_384;

/// Who has sent a batch, and to where.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Sender(TopicId, PartitionId, ProducerId);

/// A batch's place among those of its sender.
#[derive(Clone, Copy)]
pub struct Sequenced {
    sender: Sender,
    at: (ProducerEpoch, Sequence),
}

/// For each sender the first batch that was refused and has not come again.
#[derive(Default)]
struct Gaps {
    first: BTreeMap<Sender, (ProducerEpoch, Sequence)>,
    has_overflowed: bool,
}

impl Sequenced {
    /// `None` for a producer that is not idempotent.
    pub fn of(location: Location, header: &BatchHeader) -> Option<Sequenced> {
        (ProducerId::NONE < header.producer_id).then_some(Sequenced {
            sender: Sender(location.topic, location.partition, header.producer_id),
            at: (header.producer_epoch, header.base_sequence),
        })
    }
}

impl Gaps {
    /// Whether a batch before this one is still missing.
    fn arrive(&mut self, Sequenced { sender, at }: Sequenced) -> bool {
        let (epoch, sequence) = at;
        if self.first.get(&sender).is_some_and(|it| it.0 != epoch || it.1 == sequence) {
            self.first.remove(&sender);
        }
        let is_behind = self.first.get(&sender).is_some_and(|it| is_before(it.1, sequence));
        // Nothing comes before a producer's first batch.
        sequence != Sequence(0) && (is_behind || self.has_overflowed)
    }

    /// The batch that has just arrived won't reach its log.
    fn refuse(&mut self, Sequenced { sender, at }: Sequenced) {
        self.has_overflowed |= GAPS_MAX <= self.first.len();
        if !self.has_overflowed {
            let first = self.first.entry(sender).or_insert(at);
            if is_before(at.1, first.1) {
                *first = at;
            }
        }
    }
}

/// Delivers a batch, told whether it follows a gap, and notes if it leaves one.
pub fn in_order(
    connection: &ConnectionInfo,
    sequenced: Option<Sequenced>,
    deliver: impl FnOnce(bool) -> Pending,
) -> Pending {
    let Some(sequenced) = sequenced else { return deliver(false) };
    let follows_gap = connection.notes::<Gaps>().arrive(sequenced);
    let pending = deliver(follows_gap);
    if pending.is_unsent() {
        connection.notes::<Gaps>().refuse(sequenced);
    }
    pending
}

/// Otherwise the log itself sees a gap, and says so as Kafka does.
pub fn may_begin_anywhere(partition: &Partition, header: &BatchHeader) -> bool {
    let last = partition.cell.log().producers().last_data(header.producer_id);
    last.is_none_or(|(batch, _)| batch.is_none())
}

/// Sequences begin anew after 2^31 - 1.
fn is_before(one: Sequence, other: Sequence) -> bool {
    (1..1 << 30).contains(&(other.0.wrapping_sub(one.0) & i32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequenced(producer: i64, epoch: i16, sequence: i32) -> Sequenced {
        let sender = Sender(TopicId([1; 16]), PartitionId(0), ProducerId(producer));
        Sequenced { sender, at: (ProducerEpoch(epoch), Sequence(sequence)) }
    }

    /// Sequences 5 and 6 of producer 1 are refused; then these arrive.
    fn check(later: &[Sequenced], expected: &[bool]) {
        let mut gaps = Gaps::default();
        for refused in [sequenced(1, 0, 5), sequenced(1, 0, 6)] {
            gaps.arrive(refused);
            gaps.refuse(refused);
        }
        assert_eq!(Vec::from_iter(later.iter().map(|it| gaps.arrive(*it))), expected);
    }

    #[test]
    fn a_gap_lasts_until_its_first_batch_or_a_new_epoch_comes() {
        let [five, six, seven] = [5, 6, 7].map(|sequence| sequenced(1, 0, sequence));
        check(&[seven, six, five, six, seven], &[true, true, false, false, false]);
        check(&[sequenced(1, 0, 4), six], &[false, true]);
        check(&[sequenced(2, 0, 7), seven], &[false, true]);
        check(&[sequenced(1, 1, 0), sequenced(1, 1, 1)], &[false, false]);
    }

    #[test]
    fn the_earliest_refusal_counts_also_where_sequences_begin_anew() {
        let mut gaps = Gaps::default();
        [1, i32::MAX].into_iter().for_each(|sequence| gaps.refuse(sequenced(1, 0, sequence)));
        let later = [1, i32::MAX, 1].map(|sequence| gaps.arrive(sequenced(1, 0, sequence)));
        assert_eq!(later, [true, false, false]);
    }

    #[test]
    fn a_gap_that_finds_no_room_is_not_forgotten() {
        let mut gaps = Gaps::default();
        (0..).take(GAPS_MAX + 1).for_each(|producer| gaps.refuse(sequenced(producer, 0, 0)));
        assert_eq!(gaps.first.len(), GAPS_MAX);
        let last = i64::try_from(GAPS_MAX).expect("small");
        assert_eq!([1, 0].map(|sequence| gaps.arrive(sequenced(last, 0, sequence))), [true, false]);
    }
}
