//! Replicas of logs with more producers than a partition remembers, or with unusual ones.

use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::producers::{Marker, PRODUCERS_MAX};
use uringlog::log::{AppendError, AppendOrigin, Durability, LogConfig};
use uringlog::units::{
    ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp,
};

use super::{Sim, feed, replica};
use crate::support::{START, config, idempotent, idempotent_at};

const OLD: Timestamp = Timestamp(START.0 - 2 * 86_400_000);

/// Copies an old, open transaction of producer 0 and then these batches, and is elected.
fn elected(epoch: i16, batches: impl Iterator<Item = RecordBatch>) -> Sim {
    let builder = BatchBuilder::new(Codec::None);
    let mut open =
        builder.with_producer(ProducerId(0), ProducerEpoch(epoch), Sequence(0)).transactional();
    open.push(&NewRecord::value(OLD, b"to be aborted"));
    let mut all = Vec::from_iter([open.build()].into_iter().chain(batches));
    (0..).zip(&mut all).for_each(|(offset, batch)| batch.assign(Offset(offset), LeaderEpoch(1)));
    let segment_bytes = ByteCount(1 << 30);
    let mut replica = replica(LogConfig { segment_bytes, ..config(Durability::PageCache) });
    feed(&mut replica, all);
    replica.settle();
    replica.log.lead(LeaderEpoch(10)).expect("it is not being truncated");
    replica
}

/// Returns the first offsets of the aborted transactions.
fn abort(leader: &mut Sim, epoch: i16) -> Result<Vec<Offset>, AppendError> {
    let producer_id = ProducerId(0);
    let epoch = ProducerEpoch(epoch);
    let marker =
        Marker { producer_id, epoch, raises_epoch: true, coordinator_epoch: 0, commits: false };
    leader.log.append_marker(&marker, START)?;
    leader.settle();
    Ok(leader
        .log
        .aborted(Offset(0), Offset::MAX)
        .map(|transaction| transaction.first_offset)
        .collect())
}

#[test]
fn an_open_transaction_outlasts_more_producers_than_are_remembered() {
    let mut leader = elected(0, (1..).take(PRODUCERS_MAX).map(|id| idempotent(id, 0, 1)));
    assert!(0 < leader.log.producers().forgotten());
    assert_eq!(abort(&mut leader, 1), Ok(vec![Offset(0)]));
}

#[test]
fn producers_of_recent_records_and_the_last_writers_make_no_room_for_new_ones() {
    // The last writers have old records too, but they may be an import that still retries.
    let of = |id| idempotent_at(id, 0, 1, if id <= 2 || 99_990 < id { OLD } else { START });
    let mut leader = elected(0, (1..).take(PRODUCERS_MAX - 1).map(of));
    let outcomes = [1, 2, 3].map(|number| {
        leader.log.append(idempotent(number << 32, 0, 1), AppendOrigin::Unverified, START).err()
    });
    assert_eq!(
        outcomes,
        [None, None, Some(AppendError::TooManyProducers { limit: PRODUCERS_MAX })]
    );
    assert_eq!(abort(&mut leader, 1), Ok(vec![Offset(0)]));
}

#[test]
fn a_follower_and_a_leader_forget_idle_producers_and_keep_an_earlier_recent_one() {
    let hour_ago = Timestamp(START.0 - 3_600_000);
    let of = |id| idempotent_at(id, 0, 1, if id == 1 { START } else { hour_ago });
    let mut leader = elected(0, (1..).take(PRODUCERS_MAX).map(of));
    let mut append = |id| leader.log.append(of(id), AppendOrigin::Unverified, START);
    for id in 200_000..213_000 {
        assert!(!append(id).expect("idle producers make room").duplicate);
    }
    assert!(append(1).expect("a retry").duplicate);
    assert!(append(25_002).expect("a retry").duplicate);
    assert!(!append(25_001).expect("a very late retry").duplicate);
    assert_eq!(leader.log.producers().forgotten(), 25_000);
    assert_eq!(abort(&mut leader, 1), Ok(vec![Offset(0)]));
}

#[test]
fn a_marker_must_raise_every_epoch_but_the_largest() {
    let same = |epoch| abort(&mut elected(epoch, [].into_iter()), epoch);
    assert_eq!(same(i16::MAX), Ok(vec![Offset(0)]));
    assert!(matches!(same(i16::MAX - 1), Err(AppendError::InvalidProducerEpoch { .. })));
}
