//! Decides how the follower reacts to a *row*, which is a leader's response for one partition. The
//! caller has checked that the request is still current.

use super::batches::{self, BadBatch, Selected};
use super::messages::{Action, Append, Bound, Ends, EpochEnd, Key, Logs, Row, code};
use super::reason::Reason;
use super::replica::Facts;
use crate::units::{ByteCount, LeaderEpoch, Offset};

#[derive(Debug)]
pub(super) enum Reaction {
    /// Append the batches. `lag` is the log's distance from the leader's high watermark afterwards.
    Append { append: Append, lag: u64 },
    /// Truncate the log, or restart it at another offset.
    Reposition(Action),
    /// Stop sending the log's last epoch. The leader reports a divergence in a batch that it has
    /// sent itself, so that batch's epoch is damaged.
    IgnoreEpoch { epoch: LeaderEpoch, next: Offset },
    /// Ask the leader for this end of its log.
    LookUp(Bound),
    /// Try again later.
    Fail(Reason),
}

/// The state of a replica at the moment when its row is handled.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowContext {
    pub facts: Facts,
    pub ends: Ends,
    /// Whether no earlier row of the response has records. The leader then sends a whole batch even
    /// beyond the size limits.
    pub is_first: bool,
    /// Whether the leader has sent records in its present epoch, and so found the logs to agree.
    pub is_matched: bool,
}

/// Returns the truncation that a log needs before its first fetch. Without an epoch the leader
/// cannot tell whether the logs diverge, and only the records below the high watermark are known to
/// be the same.
pub(super) fn before_first_fetch(ends: Ends) -> Option<Action> {
    let is_doubtful = ends.last_epoch == LeaderEpoch::NONE && ends.high_watermark < ends.next;
    is_doubtful.then_some(Action::Truncate(ends.high_watermark))
}

pub(super) fn of_row(row: Row, context: RowContext, logs: &impl Logs) -> Reaction {
    match (row.error, row.diverging) {
        // A leader's log only grows during its epoch, so batches that it has sent cannot diverge
        // from it. But no checksum covers a batch's epoch, so the epoch may be damaged. A
        // truncation would then fetch the same batch again, for ever.
        (code::NONE, Some(diverging))
            if context.is_matched && diverging.epoch < context.facts.leader_epoch =>
        {
            Reaction::IgnoreEpoch { epoch: context.ends.last_epoch, next: context.ends.next }
        }
        // The row's high watermark is ignored, because it would cover records that are about to be
        // truncated (KAFKA-14704).
        (code::NONE, Some(diverging)) => of_divergence(row.key, diverging, context.ends, logs),
        (code::NONE, None) => of_records(row, context),
        (code::OFFSET_OUT_OF_RANGE, _) => Reaction::LookUp(Bound::Latest),
        (code::OFFSET_MOVED_TO_TIERED_STORAGE, _) if context.facts.shares_bucket => {
            Reaction::Reposition(Action::RestartFromBucket(context.facts.leader_epoch))
        }
        (error, _) => of_error(error),
    }
}

/// Reacts to the lookup that follows OFFSET_OUT_OF_RANGE. That error means that the leader's log
/// either ends before this log's end, or starts after it.
pub(super) fn of_lookup(response: Result<Offset, i16>, bound: Bound, ends: Ends) -> Reaction {
    match (bound, response) {
        (_, Err(error)) => of_error(error),
        (Bound::Latest, Ok(end)) if end < ends.next => truncate_to(end, ends),
        (Bound::Latest, Ok(_)) => Reaction::LookUp(Bound::Earliest),
        (Bound::Earliest, Ok(start)) if ends.next < start && start < Offset::MAX => {
            Reaction::Reposition(Action::Restart(start))
        }
        (Bound::Earliest, Ok(_)) => {
            Reaction::Fail(Reason::OutOfRange { offset: ends.next, epoch: ends.last_epoch })
        }
    }
}

fn of_error(error: i16) -> Reaction {
    Reaction::Fail(match error {
        code::FENCED_LEADER_EPOCH => Reason::Fenced,
        code::OFFSET_MOVED_TO_TIERED_STORAGE => Reason::TieredStorage,
        _ => Reason::Error(error),
    })
}

/// Truncates to the end of the largest epoch that may be common (KIP-279). If this log lacks the
/// leader's epoch, the next fetch names an earlier one, and the leader may name another divergence.
fn of_divergence(key: Key, diverging: EpochEnd, ends: Ends, logs: &impl Logs) -> Reaction {
    let (local_epoch, local_end) = logs.end_of_epoch(key, diverging.epoch);
    let is_before_log_end = (diverging.epoch, diverging.end) < (ends.last_epoch, ends.next);
    if is_before_log_end && let Some(local_end) = local_end {
        let has_same_epoch = local_epoch == diverging.epoch;
        let common_end = if has_same_epoch { local_end.min(diverging.end) } else { local_end };
        truncate_to(common_end, ends)
    } else {
        Reaction::Fail(Reason::NoDivergence { epoch: diverging.epoch, end: diverging.end })
    }
}

/// Drops the log from `offset` on. A truncation is needed even at the log's end, where an epoch
/// without records may start (KAFKA-10706).
fn truncate_to(offset: Offset, ends: Ends) -> Reaction {
    if offset < ends.log_start {
        return Reaction::Reposition(Action::Restart(offset));
    }
    Reaction::Reposition(Action::Truncate(offset.min(ends.next)))
}

fn of_records(row: Row, context: RowContext) -> Reaction {
    let RowContext { facts, ends, is_first, .. } = context;
    let leader_start = row.log_start.unwrap_or_default();
    let leader_watermark = row.high_watermark.unwrap_or_default();

    // If the leader has deleted all records that this log has, this log counts as empty.
    let log_start = ends.log_start.max(leader_start).min(ends.next);
    let bounds = Ends { log_start, high_watermark: leader_watermark, ..ends };
    let selected = match batches::select(row.records, facts.leader_epoch, bounds) {
        Ok(selected) => selected,
        // A size limit has cut the batch short, which is allowed after the first row with records.
        Err(BadBatch::Cut { .. }) if !is_first => Selected::nothing(ends),
        Err(error) => return Reaction::Fail(Reason::Refused(error)),
    };

    let Selected { restart_at, batches, bytes, next } = selected;
    let high_watermark = leader_watermark.min(next);
    let append = Append {
        restart_at,
        batches,
        high_watermark,
        is_caught_up: leader_watermark <= next,
        log_start: leader_start.min(high_watermark),
        throttled_bytes: if facts.is_throttled { bytes } else { ByteCount(0) },
    };
    Reaction::Append { append, lag: leader_watermark - high_watermark }
}
