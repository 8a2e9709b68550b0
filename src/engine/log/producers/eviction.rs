//! Makes room in a full table of producers.
//!
//! A producer with an open transaction always stays. Otherwise its marker would end nothing, and
//! aborted records would become visible.

use super::{FORGOTTEN_AT_ONCE, PRODUCERS_MAX, Producer, Producers};
use crate::units::{Offset, ProducerId, Timestamp, u64_of};

/// The least time between two searches for outdated producers. A search scans the whole table, so
/// refused clients must not cause one with each request.
const SEARCH_EVERY_MS: u64 = 1000;

/// The number of a partition's most recent writers that stay until they have been silent for
/// [`RETRY_MS_MAX`], however old their records are. A producer that imports old records may still
/// retry.
const LAST_WRITERS_KEPT: usize = 100;

/// The time for which a producer may retry a batch. It is well beyond the clients' default of
/// `delivery.timeout.ms`.
const RETRY_MS_MAX: u64 = 600_000;

impl Producers {
    /// Makes room for a client's new producer, if the table is full and has outdated producers. A
    /// replica that has copied an old log has seen all of that log's producers just now, and would
    /// otherwise refuse new ones until those expire, which takes a day by default.
    pub fn make_room_for(&mut self, id: ProducerId, now: Timestamp, expiration_ms: u64) {
        let needs_room = PRODUCERS_MAX <= self.len() && ProducerId::NONE < id && !self.is_known(id);
        if !needs_room {
            return;
        }
        let is_search_due = self
            .searched_at
            .is_none_or(|searched_at| SEARCH_EVERY_MS <= now.0.abs_diff(searched_at.0));
        if is_search_due {
            self.searched_at = Some(now);
            self.forget_outdated(now, expiration_ms);
        }
    }

    /// Whether [`Self::forget_outdated`] would forget any producer.
    pub fn has_outdated(&self, now: Timestamp, expiration_ms: u64) -> bool {
        let last_writers_from = self.last_writers_from();
        self.producers
            .values()
            .any(|producer| producer.is_outdated(now, expiration_ms, last_writers_from))
    }

    /// Forgets the producers whose last record is `expiration_ms` old or older, as Kafka does.
    pub fn forget_outdated(&mut self, now: Timestamp, expiration_ms: u64) {
        let last_writers_from = self.last_writers_from();
        self.producers
            .retain(|_, producer| !producer.is_outdated(now, expiration_ms, last_writers_from));
        self.count_listed();
    }

    /// Returns the lowest `last_offset` among the [`LAST_WRITERS_KEPT`] most recent writers, or 0
    /// if the table has fewer producers.
    fn last_writers_from(&self) -> Offset {
        let mut last_offsets: Vec<Offset> =
            self.producers.values().map(|producer| producer.last_offset).collect();
        let Some(older_count) = last_offsets.len().checked_sub(LAST_WRITERS_KEPT) else {
            return Offset(0);
        };
        let (_, lowest_kept, _) = last_offsets.select_nth_unstable(older_count);
        *lowest_kept
    }

    /// Makes room where a batch cannot be refused: in a replay, and on a follower. Forgets the
    /// producers that wrote longest ago, and many at once, since finding them takes a full scan.
    pub(super) fn forget_oldest(&mut self) {
        let count_before = self.len();
        if count_before < self.transactions.ongoing.len() + FORGOTTEN_AT_ONCE {
            return;
        }

        let evictable = self.producers.values().filter(|producer| producer.transaction.is_none());
        let mut last_offsets: Vec<Offset> =
            evictable.map(|producer| producer.last_offset).collect();
        let count_to_forget = last_offsets.len().min(FORGOTTEN_AT_ONCE);
        if count_to_forget == 0 {
            return;
        }
        let (_, newest_to_forget, _) = last_offsets.select_nth_unstable(count_to_forget - 1);

        self.producers.retain(|_, producer| {
            producer.transaction.is_some() || *newest_to_forget < producer.last_offset
        });
        self.count_listed();
        self.forgotten += u64_of(count_before - self.len());
    }
}

impl Producer {
    /// Whether the producer's last record has expired, and nothing else keeps the producer.
    fn is_outdated(&self, now: Timestamp, expiration_ms: u64, last_writers_from: Offset) -> bool {
        let age_ms = |time: Timestamp| u64::try_from(now.0.saturating_sub(time.0)).unwrap_or(0);
        let has_expired = expiration_ms <= age_ms(self.timestamp);
        let is_among_last_writers = last_writers_from <= self.last_offset;
        let may_retry = is_among_last_writers && age_ms(self.last_seen) < RETRY_MS_MAX;
        self.transaction.is_none() && has_expired && !may_retry
    }
}
