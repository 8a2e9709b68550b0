//! The checks for producers, consumers and administrators that depend on the followers' progress.

use super::Leadership;
use super::messages::code;
use super::progress::Progress;
use crate::replica::follower::Ends;
use crate::units::{BrokerId, Offset};

impl Leadership {
    /// Checks that the ISR is large enough, before an append with acks=all.
    pub fn check_min_isr(&self) -> Result<(), i16> {
        if self.is_under_min_isr() { Err(code::NOT_ENOUGH_REPLICAS) } else { Ok(()) }
    }

    /// Checks that the ISR is still large enough, once the high watermark has passed an append with
    /// acks=all.
    pub fn check_replicated(&self) -> Result<(), i16> {
        let is_too_small = self.maximal_isr().count() < self.min_isr();
        if is_too_small { Err(code::NOT_ENOUGH_REPLICAS_AFTER_APPEND) } else { Ok(()) }
    }

    /// Checks that a consumer may be told the latest offset, or that a search has found nothing
    /// below that offset. A new leader has to wait, because the previous leader may have reported a
    /// greater offset (KIP-207).
    pub fn check_latest_offset(&self, ends: Ends) -> Result<(), i16> {
        let is_behind = ends.high_watermark < self.epoch_start(ends.next);
        if is_behind { Err(code::OFFSET_NOT_AVAILABLE) } else { Ok(()) }
    }

    /// The follower from which a consumer at `offset` should read, as Kafka's
    /// `RackAwareReplicaSelector` chooses it (KIP-392). `None` means this broker.
    pub fn preferred_replica(
        &self,
        offset: Offset,
        is_in_consumers_rack: impl Fn(BrokerId) -> bool,
    ) -> Option<BrokerId> {
        if is_in_consumers_rack(self.settings.broker) {
            return None;
        }
        self.followers
            .iter()
            .filter(|follower| follower.is_in_isr && follower.is_available())
            .filter(|follower| follower.can_serve(offset) && is_in_consumers_rack(follower.broker))
            .max_by_key(|follower| (follower.end(), follower.caught_up_at))
            .map(|follower| follower.broker)
    }

    /// Like [`Leadership::low_watermark`], but only for the ISR, so that a stuck replica does not
    /// hold the result back.
    pub fn isr_log_start(&self, log_start: Offset) -> Option<Offset> {
        let in_sync = self.followers.iter().filter(|follower| self.is_in_maximal_isr(follower));
        least_log_start(log_start, in_sync)
    }

    /// The least log start of the replicas that are online, for which DeleteRecords waits. It is
    /// `None` while one of those replicas has not reported its log start.
    pub fn low_watermark(&self, log_start: Offset) -> Option<Offset> {
        let online = self.followers.iter().filter(|follower| follower.is_online());
        least_log_start(log_start, online)
    }
}

/// The least log start of the leader and these followers; `None` if that of a follower is unknown.
fn least_log_start<'a>(
    leader_start: Offset,
    followers: impl Iterator<Item = &'a Progress>,
) -> Option<Offset> {
    let mut least = leader_start;
    for follower in followers {
        least = least.min(follower.log_start()?);
    }
    Some(least)
}
