//! Makes room in a full table of producers. A producer with an open transaction always stays,
//! because its marker would otherwise end nothing, and aborted records would show.

use super::{FORGOTTEN_AT_ONCE, PRODUCERS_MAX, Producer, Producers};
use crate::units::{Offset, ProducerId, Timestamp, u64_of};

/// A search walks the whole table, so clients that are refused cause at most one in this time.
const SEARCH_EVERY_MS: u64 = 1000;

/// A producer that imports old records may still retry. So many of a partition's last writers stay
/// until they have been silent for [`RETRY_MS_MAX`], whatever their records' time.
const LAST_WRITERS_KEPT: usize = 100;
/// This is well beyond the clients' default of `delivery.timeout.ms`.
const RETRY_MS_MAX: u64 = 600_000;

impl Producers {
    /// Makes room for a client's new producer if that can be done. A replica that has copied an old
    /// log has seen all of its producers just now, and would otherwise refuse new ones for a day.
    pub fn make_room_for(&mut self, id: ProducerId, now: Timestamp, expiration_ms: u64) {
        let is_needed = PRODUCERS_MAX <= self.len() && ProducerId::NONE < id && !self.is_known(id);
        if is_needed && self.searched_at.is_none_or(|it| SEARCH_EVERY_MS <= now.0.abs_diff(it.0)) {
            self.searched_at = Some(now);
            self.forget_outdated(now, expiration_ms);
        }
    }

    /// Whether [`Self::forget_outdated`] would forget any producer.
    pub fn has_outdated(&self, now: Timestamp, expiration_ms: u64) -> bool {
        self.producers.values().any(self.outdated(now, expiration_ms))
    }

    /// Forgets the producers whose last record is `expiration_ms` old or older, as Kafka does.
    pub fn forget_outdated(&mut self, now: Timestamp, expiration_ms: u64) {
        let is_outdated = self.outdated(now, expiration_ms);
        self.producers.retain(|_, it| !is_outdated(it));
        self.count_listed();
    }

    fn outdated(&self, now: Timestamp, expiration_ms: u64) -> impl Fn(&Producer) -> bool + use<> {
        let mut offsets = Vec::from_iter(self.producers.values().map(|it| it.last_offset));
        let others = offsets.len().checked_sub(LAST_WRITERS_KEPT);
        let kept_from = others.map_or(Offset(0), |it| *offsets.select_nth_unstable(it).1);
        move |producer| {
            let age_ms = |it: Timestamp| u64::try_from(now.0.saturating_sub(it.0)).unwrap_or(0);
            let may_retry =
                kept_from <= producer.last_offset && age_ms(producer.last_seen) < RETRY_MS_MAX;
            producer.transaction.is_none()
                && expiration_ms <= age_ms(producer.timestamp)
                && !may_retry
        }
    }

    /// Makes room where a batch cannot be refused: in a replay, and on a follower. Those that wrote
    /// longest ago go, many at once, since finding them takes a walk over all.
    pub(super) fn forget_oldest(&mut self) {
        let before = self.len();
        if before < self.transactions.ongoing.len() + FORGOTTEN_AT_ONCE {
            return;
        }
        let closed = self.producers.values().filter(|it| it.transaction.is_none());
        let mut offsets: Vec<Offset> = closed.map(|it| it.last_offset).collect();
        let Some(last) = offsets.len().min(FORGOTTEN_AT_ONCE).checked_sub(1) else { return };
        let newest_to_go = *offsets.select_nth_unstable(last).1;
        self.producers.retain(|_, it| it.transaction.is_some() || newest_to_go < it.last_offset);
        self.count_listed();
        self.forgotten += u64_of(before - self.len());
    }
}
