//! Makes room in a full table of producers.
//!
//! A producer is *idle* unless it has an open transaction, is one of the log's last writers, or has
//! a last record that is dated within [`RETRY_MS_MAX`]. The idle producers whose last batches are
//! earliest in the log are forgotten first. The rule reads the log's dates and order rather than
//! the times of arrival, so that it also works after a restart and on a new replica.
//!
//! A producer with an open transaction always stays. Otherwise its marker would end nothing, and
//! aborted records would become visible.

use super::{PRODUCERS_MAX, Producer, Producers};
use crate::log::partition::PartitionLog;
use crate::units::{Offset, ProducerId, Timestamp, u64_of};

/// The number of a partition's most recent writers that stay, however old their records are. A
/// producer that imports old records may still retry.
pub(crate) const LAST_WRITERS_KEPT: usize = 100;

/// The time for which a producer may retry a batch. It is well beyond the clients' default of
/// `delivery.timeout.ms`.
const RETRY_MS_MAX: u64 = 600_000;

/// A search scans the whole table, so it frees the limit divided by this number at once.
const FREED_DIVISOR: usize = 8;

/// A search that leaves less room than the limit divided by this number has *failed*.
const ROOM_MIN_DIVISOR: usize = 256;

/// The pause after a failed search. Refused clients must not cause a scan with each request.
const SEARCH_PAUSE_MS: u64 = 1000;

/// A producer's place in the order of last batches. The id breaks ties: a snapshot has no offset
/// for a producer whose epoch has no batch.
type Rank = (Offset, ProducerId);

/// A limit on the producers of a partition or of a shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProducerLimit(pub usize);

/// Spaces out the searches of a table that has few idle producers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SearchPause {
    failed_at: Option<Timestamp>,
}

const PARTITION_LIMIT: ProducerLimit = ProducerLimit(PRODUCERS_MAX);

impl ProducerLimit {
    /// The number of producers that a search should forget, of a table with `count` producers.
    pub fn surplus(self, count: usize) -> usize {
        count.saturating_sub(self.0 - self.0 / FREED_DIVISOR)
    }

    /// Whether a search that has left `count` producers has failed.
    fn lacks_room(self, count: usize) -> bool {
        self.0 <= count + self.0 / ROOM_MIN_DIVISOR
    }
}

impl SearchPause {
    /// Whether the next search may run.
    pub fn is_over(self, now: Timestamp) -> bool {
        self.failed_at.is_none_or(|failed_at| SEARCH_PAUSE_MS <= now.0.abs_diff(failed_at.0))
    }

    /// The pause after a search that has left `count` producers.
    pub fn after(limit: ProducerLimit, count: usize, now: Timestamp) -> SearchPause {
        SearchPause { failed_at: limit.lacks_room(count).then_some(now) }
    }
}

impl Producers {
    /// Makes room for a client's new producer, if the table is full and has outdated or idle
    /// producers.
    pub fn make_room_for(&mut self, id: ProducerId, now: Timestamp, expiration_ms: u64) {
        let needs_room = PRODUCERS_MAX <= self.len() && ProducerId::NONE < id && !self.is_known(id);
        if needs_room && self.search_pause.is_over(now) {
            self.forget_outdated(now, expiration_ms);
            self.forget_idle(PARTITION_LIMIT.surplus(self.len()), LAST_WRITERS_KEPT, now);
            self.search_pause = SearchPause::after(PARTITION_LIMIT, self.len(), now);
        }
    }

    /// Makes room where a batch cannot be refused: in a replay, and on a follower. Idle producers
    /// go first, as on the leader. If they are too few, the others go in the same order.
    pub(super) fn force_room(&mut self, now: Timestamp) {
        let surplus = PARTITION_LIMIT.surplus(self.len());
        if self.len() < self.transactions.ongoing.len() + surplus {
            return;
        }
        self.forget_idle(surplus, LAST_WRITERS_KEPT, now);
        if PARTITION_LIMIT.lacks_room(self.len()) {
            let surplus = PARTITION_LIMIT.surplus(self.len());
            self.forget_earliest(surplus, |_, producer| producer.transaction.is_none());
        }
    }

    /// Whether [`Self::forget_outdated`] would forget any producer.
    pub fn has_outdated(&self, now: Timestamp, expiration_ms: u64) -> bool {
        self.count_where(self.outdated(now, expiration_ms)) > 0
    }

    /// Forgets the producers whose last record is `expiration_ms` old or older, as Kafka does.
    pub fn forget_outdated(&mut self, now: Timestamp, expiration_ms: u64) {
        self.forget_where(self.outdated(now, expiration_ms));
    }

    /// Counts the idle producers, if so many last writers stay.
    pub(crate) fn count_idle(&self, last_writers: usize, now: Timestamp) -> usize {
        self.count_where(self.idle(last_writers, now))
    }

    /// Forgets up to `count` idle producers, and keeps so many last writers.
    pub(crate) fn forget_idle(&mut self, count: usize, last_writers: usize, now: Timestamp) {
        self.forget_earliest(count, self.idle(last_writers, now));
    }

    /// Returns the test for an outdated producer: its last record has expired, and nothing else
    /// keeps it. A last writer stays until it has been silent for [`RETRY_MS_MAX`].
    fn outdated(
        &self,
        now: Timestamp,
        expiration_ms: u64,
    ) -> impl Fn(Rank, &Producer) -> bool + use<> {
        let last_writers_from = self.last_writers_from(LAST_WRITERS_KEPT);
        move |rank, producer| {
            let has_expired = expiration_ms <= age_ms(producer.timestamp, now);
            let may_retry = last_writers_from <= rank && producer.was_seen_recently(now);
            producer.transaction.is_none() && has_expired && !may_retry
        }
    }

    /// Returns the test for an idle producer.
    fn idle(
        &self,
        last_writers: usize,
        now: Timestamp,
    ) -> impl Fn(Rank, &Producer) -> bool + use<> {
        let last_writers_from = self.last_writers_from(last_writers);
        move |rank, producer| {
            let is_last_writer = last_writers_from <= rank;
            producer.transaction.is_none() && !is_last_writer && !producer.has_recent_record(now)
        }
    }

    /// Returns a rank that only the `count` most recent writers reach. `count` must not be 0.
    fn last_writers_from(&self, count: usize) -> Rank {
        let Some(older_count) = self.len().checked_sub(count) else {
            return (Offset(0), ProducerId::NONE);
        };
        let mut ranks: Vec<Rank> = self.ranked().map(|(rank, _)| rank).collect();
        let (_, lowest_kept, _) = ranks.select_nth_unstable(older_count);
        *lowest_kept
    }

    /// Forgets up to `count` of the candidates: those whose last batches are earliest in the log.
    fn forget_earliest(&mut self, count: usize, is_candidate: impl Fn(Rank, &Producer) -> bool) {
        let candidates = self.ranked().filter(|(rank, producer)| is_candidate(*rank, producer));
        let mut ranks: Vec<Rank> = candidates.map(|(rank, _)| rank).collect();
        let Some(last_index) = count.min(ranks.len()).checked_sub(1) else { return };
        let (_, &mut last_rank, _) = ranks.select_nth_unstable(last_index);
        self.forget_where(|rank, producer| rank <= last_rank && is_candidate(rank, producer));
    }

    fn forget_where(&mut self, should_forget: impl Fn(Rank, &Producer) -> bool) {
        let count_before = self.len();
        self.producers.retain(|id, producer| !should_forget((producer.last_offset, *id), producer));
        self.count_listed();
        self.forgotten += u64_of(count_before - self.len());
    }

    fn count_where(&self, is_counted: impl Fn(Rank, &Producer) -> bool) -> usize {
        self.ranked().filter(|(rank, producer)| is_counted(*rank, producer)).count()
    }

    fn ranked(&self) -> impl Iterator<Item = (Rank, &Producer)> {
        self.producers.iter().map(|(id, producer)| ((producer.last_offset, *id), producer))
    }
}

impl Producer {
    /// Whether the last record is dated within [`RETRY_MS_MAX`] of now. A date further ahead tells
    /// nothing about the producer, so the time of the record's arrival counts instead.
    fn has_recent_record(&self, now: Timestamp) -> bool {
        let is_near = now.0.abs_diff(self.timestamp.0) < RETRY_MS_MAX;
        is_near || (now < self.timestamp && self.was_seen_recently(now))
    }

    fn was_seen_recently(&self, now: Timestamp) -> bool {
        age_ms(self.last_seen, now) < RETRY_MS_MAX
    }
}

fn age_ms(time: Timestamp, now: Timestamp) -> u64 {
    u64::try_from(now.0.saturating_sub(time.0)).unwrap_or(0)
}

impl PartitionLog {
    /// Forgets the producers whose last record is at least `producer.id.expiration.ms` old. A shard
    /// calls this when it needs room for other producers.
    pub fn forget_outdated_producers(&mut self, now: Timestamp) {
        self.producers.forget_outdated(now, self.config.producer_expiration_ms);
    }

    /// Forgets up to `count` idle producers, and keeps so many last writers.
    pub(crate) fn forget_idle_producers(
        &mut self,
        count: usize,
        last_writers: usize,
        now: Timestamp,
    ) {
        self.producers.forget_idle(count, last_writers, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000);
    const MINUTE_MS: i64 = 60_000;
    const DAY_MS: u64 = 86_400_000;
    const NEW: ProducerId = ProducerId(i64::MAX);

    /// A producer that was seen just now, and whose last record is dated so many minutes ago.
    fn dated(minutes_ago: i64) -> Producer {
        let timestamp = Timestamp(NOW.0 - minutes_ago * MINUTE_MS);
        Producer { timestamp, last_seen: NOW, ..Producer::UNKNOWN }
    }

    /// The producers write in the given order, and their ids fall.
    fn table(producers: impl IntoIterator<Item = Producer>) -> Producers {
        let mut table = Producers::default();
        for (offset, producer) in (0..).zip(producers) {
            let id = ProducerId(1_000_000 - Offset(offset).to_wire());
            table.producers.insert(id, Producer { last_offset: Offset(offset), ..producer });
        }
        table
    }

    /// A full table that begins with `idle` idle producers. The others are recent.
    fn full(idle: usize) -> Producers {
        table((0..PRODUCERS_MAX).map(|number| dated(if number < idle { 11 } else { 0 })))
    }

    fn offsets(table: &Producers) -> Vec<u64> {
        table.producers.values().rev().map(|producer| producer.last_offset.0).collect()
    }

    #[test]
    fn idle_producers_go_in_the_order_of_the_log_and_the_others_stay() {
        let open = Producer { transaction: Some(Offset(0)), ..dated(500) };
        let silent_and_ahead = Producer { last_seen: dated(11).timestamp, ..dated(-60) };
        let kept = [open, dated(9), dated(-9), dated(-60)];
        let idle = [dated(10), dated(900), silent_and_ahead];
        let last_writers = [dated(900), dated(900)];
        let mut table = table(kept.into_iter().chain(idle).chain(last_writers));
        assert_eq!(table.count_idle(2, NOW), 3);
        table.forget_idle(1, 2, NOW);
        assert_eq!(offsets(&table), [0, 1, 2, 3, 5, 6, 7, 8]);
        table.forget_idle(100, 2, NOW);
        assert_eq!(offsets(&table), [0, 1, 2, 3, 7, 8]);
        assert_eq!(table.forgotten(), 3);
    }

    #[test]
    fn producers_without_an_offset_are_not_all_last_writers() {
        let mut table = Producers::default();
        table.producers.extend((0..10).map(|id| (ProducerId(id), dated(11))));
        table.forget_idle(5, 2, NOW);
        assert_eq!(table.len(), 5);
    }

    #[test]
    fn one_search_makes_room_for_many_and_only_a_failed_one_delays_the_next() {
        let mut table = full(50_000);
        table.make_room_for(NEW, NOW, DAY_MS);
        assert_eq!(table.len(), 87_500);
        assert!(table.search_pause.is_over(NOW));

        let mut table = full(1);
        table.make_room_for(NEW, NOW, DAY_MS);
        table.producers.insert(ProducerId(0), dated(11));
        table.make_room_for(NEW, Timestamp(NOW.0 + 999), DAY_MS);
        assert_eq!(table.forgotten(), 1);
        table.make_room_for(NEW, Timestamp(NOW.0 + 1000), DAY_MS);
        assert_eq!(table.forgotten(), 2);
    }
}
