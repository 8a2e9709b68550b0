//! A follower's fetch: the checks, in Kafka's order, and what the leader learns from it.

use super::Leadership;
use super::messages::{FetchDecision, FollowerFetch, LogView, code};
use crate::replica::follower::EpochEnd;
use crate::units::{LeaderEpoch, Timestamp};

impl Leadership {
    /// How to answer a follower, or Kafka's error code. It changes nothing, so it also serves to
    /// look at a fetch again that has waited.
    pub fn check_fetch(&self, fetch: &FollowerFetch, log: &LogView) -> Result<FetchDecision, i16> {
        let has_epoch = fetch.leader_epoch != LeaderEpoch::NONE;
        if has_epoch && fetch.leader_epoch < self.leader_epoch {
            return Err(code::FENCED_LEADER_EPOCH);
        }
        if fetch.leader_epoch > self.leader_epoch {
            return Err(code::UNKNOWN_LEADER_EPOCH);
        }
        let Some(follower) = self.followers.iter().find(|it| it.broker == fetch.broker) else {
            return Err(match has_epoch {
                true => code::UNKNOWN_LEADER_EPOCH,
                false => code::NOT_LEADER_OR_FOLLOWER,
            });
        };
        let decision = self.check_position(fetch, log)?;
        if decision == FetchDecision::Read && follower.is_outdated(fetch.broker_epoch) {
            return Err(code::NOT_LEADER_OR_FOLLOWER);
        }
        Ok(decision)
    }

    /// Checks a fetch that has just arrived, and counts its offset if it passes. To be called for
    /// the unchanged partitions of a fetch session too, since only a fetch keeps a follower in the
    /// ISR or brings it there.
    pub fn note_fetch(
        &mut self,
        fetch: &FollowerFetch,
        log: &LogView,
        now: Timestamp,
    ) -> Result<FetchDecision, i16> {
        let decision = self.check_fetch(fetch, log)?;
        // The offset of a log that diverges stands for other records than the leader's.
        if decision != FetchDecision::Read {
            return Ok(decision);
        }
        let index = self.followers.iter().position(|it| it.broker == fetch.broker);
        let index = index.expect("the check has found the follower");
        self.followers[index].note(fetch, log.ends.stored_end, now);
        self.expand_if_due(index, log.ends);
        Ok(decision)
    }

    fn check_position(&self, fetch: &FollowerFetch, log: &LogView) -> Result<FetchDecision, i16> {
        // A follower may have from an earlier leader what this log is still storing.
        let end = log.ends.stored_end.max(self.epoch_start(log.ends.next));
        if fetch.offset < log.ends.log_start {
            return Err(code::OFFSET_OUT_OF_RANGE);
        }
        if fetch.last_epoch >= LeaderEpoch(0) {
            let (epoch, epoch_end) = log.end_of_last_epoch;
            let end = epoch_end.ok_or(code::OFFSET_OUT_OF_RANGE)?.min(end);
            if epoch < fetch.last_epoch || end < fetch.offset {
                return Ok(FetchDecision::Diverging(EpochEnd { epoch, end }));
            }
        }
        match fetch.offset {
            offset if offset > end => Err(code::OFFSET_OUT_OF_RANGE),
            offset if offset > log.ends.stored_end => Err(code::NOT_LEADER_OR_FOLLOWER),
            offset if offset < log.local_start => Err(code::OFFSET_MOVED_TO_TIERED_STORAGE),
            _ => Ok(FetchDecision::Read),
        }
    }
}
