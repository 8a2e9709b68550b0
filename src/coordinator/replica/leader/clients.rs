//! What the followers' progress means for producers, consumers and administrators.

use super::Leadership;
use super::messages::code;
use super::progress::Progress;
use crate::replica::follower::Ends;
use crate::units::{BrokerId, Offset};

impl Leadership {
    /// Before an append with acks=all.
    pub fn check_min_isr(&self) -> Result<(), i16> {
        if self.is_under_min_isr() { Err(code::NOT_ENOUGH_REPLICAS) } else { Ok(()) }
    }

    /// When the high watermark has passed an append with acks=all.
    pub fn check_replicated(&self) -> Result<(), i16> {
        let is_too_small = self.maximal_isr().count() < self.min_isr();
        if is_too_small { Err(code::NOT_ENOUGH_REPLICAS_AFTER_APPEND) } else { Ok(()) }
    }

    /// Before a consumer is told the latest offset, or that a search has found nothing below it.
    /// The previous leader may have told it a greater one (KIP-207).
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
        let has_offset = |it: &Progress| {
            it.last_fetch.is_some_and(|it| it.log_start <= Some(offset) && offset <= it.offset)
        };
        let members = self.followers.iter().filter(|it| it.is_in_isr && it.is_available());
        let candidates = members.filter(|it| has_offset(it) && is_in_consumers_rack(it.broker));
        candidates.max_by_key(|it| (it.end(), it.caught_up_at)).map(|it| it.broker)
    }

    /// Like [`Leadership::low_watermark`] for the ISR, so a stuck replica does not hold it back.
    pub fn isr_log_start(&self, log_start: Offset) -> Option<Offset> {
        let mut in_sync = self.followers.iter().filter(|it| self.is_in_maximal_isr(it));
        in_sync.try_fold(log_start, |least, it| Some(least.min(it.last_fetch?.log_start?)))
    }

    /// The least log start of the replicas that are online, for which DeleteRecords waits. `None`
    /// while one of them has not told its own.
    pub fn low_watermark(&self, log_start: Offset) -> Option<Offset> {
        let is_online = |it: &&Progress| it.peer.is_some_and(|it| !it.is_fenced && !it.is_offline);
        let mut online = self.followers.iter().filter(is_online);
        online.try_fold(log_start, |least, it| Some(least.min(it.last_fetch?.log_start?)))
    }
}
