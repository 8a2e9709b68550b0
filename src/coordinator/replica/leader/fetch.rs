//! A follower's fetch: the checks, in Kafka's order, and what the leader learns from it.

use super::Leadership;
use super::messages::{FetchDecision, FollowerFetch, LogView, code};
use crate::replica::follower::EpochEnd;
use crate::units::{LeaderEpoch, Timestamp};

impl Leadership {
    /// Decides how to respond to a follower, or returns Kafka's error code. This changes nothing,
    /// so it can also check a fetch again after that fetch has waited.
    pub fn check_fetch(&self, fetch: &FollowerFetch, log: &LogView) -> Result<FetchDecision, i16> {
        let has_epoch = fetch.leader_epoch != LeaderEpoch::NONE;
        if has_epoch && fetch.leader_epoch < self.leader_epoch {
            return Err(code::FENCED_LEADER_EPOCH);
        }
        if fetch.leader_epoch > self.leader_epoch {
            return Err(code::UNKNOWN_LEADER_EPOCH);
        }
        let Some(follower) = self.follower(fetch.broker) else {
            let error =
                if has_epoch { code::UNKNOWN_LEADER_EPOCH } else { code::NOT_LEADER_OR_FOLLOWER };
            return Err(error);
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
        let index = self.followers.iter().position(|follower| follower.broker == fetch.broker);
        let index = index.expect("the check has found the follower");
        self.followers[index].note_fetch(fetch, log.ends.stored_end, now);
        self.expand_if_due(index, log.ends);
        Ok(decision)
    }

    /// Checks the fetch offset and the follower's last epoch against the leader's log.
    fn check_position(&self, fetch: &FollowerFetch, log: &LogView) -> Result<FetchDecision, i16> {
        // A follower may have got records from an earlier leader that this log is still storing.
        let log_end = log.ends.stored_end.max(self.epoch_start(log.ends.next));
        if fetch.offset < log.ends.log_start {
            return Err(code::OFFSET_OUT_OF_RANGE);
        }

        if fetch.last_epoch >= LeaderEpoch(0) {
            let (epoch, epoch_end) = log.end_of_last_epoch;
            let Some(epoch_end) = epoch_end else { return Err(code::OFFSET_OUT_OF_RANGE) };
            let end = epoch_end.min(log_end);
            if epoch < fetch.last_epoch || end < fetch.offset {
                return Ok(FetchDecision::Diverging(EpochEnd { epoch, end }));
            }
        }

        if fetch.offset > log_end {
            Err(code::OFFSET_OUT_OF_RANGE)
        } else if fetch.offset > log.ends.stored_end {
            // The follower retries, and this log stores the records in the meantime.
            Err(code::NOT_LEADER_OR_FOLLOWER)
        } else if fetch.offset < log.local_start {
            Err(code::OFFSET_MOVED_TO_TIERED_STORAGE)
        } else {
            Ok(FetchDecision::Read)
        }
    }
}
