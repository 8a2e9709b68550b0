//! How the follower reacts to a leader's response for one partition, if the request is still
//! current.

use super::batches::{self, BadBatch, Selected};
use super::messages::{Action, Append, Bound, Ends, EpochEnd, Logs, Row, code};
use super::reason::Reason;
use super::replica::Facts;
use crate::units::{ByteCount, LeaderEpoch, Offset};

#[derive(Debug)]
pub(super) enum Reaction {
    Append {
        append: Append,
        lag: u64,
    },
    Cut(Action),
    /// The leader disowns a batch that it has sent, so the batch's epoch is damaged.
    IgnoreEpoch {
        epoch: LeaderEpoch,
        next: Offset,
    },
    List(Bound),
    Fail(Reason),
}

/// The circumstances of a row.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asked {
    pub facts: Facts,
    pub ends: Ends,
    /// Whether no earlier row of the response has records, so that no limit of bytes holds for it.
    pub is_first: bool,
    /// Whether the leader has sent records in its present epoch, and so found the logs to agree.
    pub is_matched: bool,
}

/// Without an epoch the leader cannot tell whether the logs diverge, and only what is below the
/// high watermark is known to be the same.
pub(super) fn before_first_fetch(ends: Ends) -> Option<Action> {
    let is_doubtful = ends.last_epoch == LeaderEpoch::NONE && ends.high_watermark < ends.next;
    is_doubtful.then_some(Action::Truncate(ends.high_watermark))
}

pub(super) fn of_row(row: Row, asked: Asked, logs: &impl Logs) -> Reaction {
    match (row.error, row.diverging) {
        // A leader's log only grows during its epoch, so what it has sent cannot diverge from it.
        // No checksum covers a batch's epoch. A cut would fetch the same batch again, for ever.
        (code::NONE, Some(theirs))
            if asked.is_matched && theirs.epoch < asked.facts.leader_epoch =>
        {
            Reaction::IgnoreEpoch { epoch: asked.ends.last_epoch, next: asked.ends.next }
        }
        // The row's high watermark would cover records that are about to go (KAFKA-14704).
        (code::NONE, Some(theirs)) => {
            of_divergence(theirs, logs.end_of_epoch(row.key, theirs.epoch), asked.ends)
        }
        (code::NONE, None) => of_records(row, asked),
        (code::OFFSET_OUT_OF_RANGE, _) => Reaction::List(Bound::Latest),
        (code::OFFSET_MOVED_TO_TIERED_STORAGE, _) if asked.facts.shares_bucket => {
            Reaction::Cut(Action::RestartFromBucket(asked.facts.leader_epoch))
        }
        (error, _) => of_error(error),
    }
}

/// After OFFSET_OUT_OF_RANGE: the leader's log ends before ours, or starts after our end.
pub(super) fn of_lookup(listed: Result<Offset, i16>, bound: Bound, ends: Ends) -> Reaction {
    match (bound, listed) {
        (_, Err(error)) => of_error(error),
        (Bound::Latest, Ok(end)) if end < ends.next => cut(end, ends),
        (Bound::Latest, Ok(_)) => Reaction::List(Bound::Earliest),
        (Bound::Earliest, Ok(start)) if ends.next < start && start < Offset::MAX => {
            Reaction::Cut(Action::Restart(start))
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
fn of_divergence(theirs: EpochEnd, ours: (LeaderEpoch, Option<Offset>), ends: Ends) -> Reaction {
    let is_divergence = (theirs.epoch, theirs.end) < (ends.last_epoch, ends.next);
    match ours {
        (epoch, Some(end)) if is_divergence && epoch == theirs.epoch => {
            cut(end.min(theirs.end), ends)
        }
        (_, Some(end)) if is_divergence => cut(end, ends),
        _ => Reaction::Fail(Reason::NoDivergence { epoch: theirs.epoch, end: theirs.end }),
    }
}

/// Also at the log's end, where an epoch without records may stand (KAFKA-10706).
fn cut(to: Offset, ends: Ends) -> Reaction {
    Reaction::Cut(match to < ends.log_start {
        true => Action::Restart(to),
        false => Action::Truncate(to.min(ends.next)),
    })
}

fn of_records(row: Row, Asked { facts, ends, is_first, .. }: Asked) -> Reaction {
    // A log whose records the leader has all deleted is as good as empty.
    let log_start = ends.log_start.max(row.log_start.unwrap_or_default()).min(ends.next);
    let theirs = row.high_watermark.unwrap_or_default();
    let bounds = Ends { log_start, high_watermark: theirs, ..ends };
    let selected = match batches::select(row.records, facts.leader_epoch, bounds) {
        Ok(selected) => selected,
        Err(BadBatch::Cut { .. }) if !is_first => Selected::nothing(ends),
        Err(bad) => return Reaction::Fail(Reason::Refused(bad)),
    };
    let Selected { restart_at, batches, bytes, next } = selected;
    let high_watermark = theirs.min(next);
    let append = Append {
        restart_at,
        batches,
        high_watermark,
        is_caught_up: theirs <= next,
        log_start: row.log_start.unwrap_or_default().min(high_watermark),
        throttled_bytes: if facts.is_throttled { bytes } else { ByteCount(0) },
    };
    Reaction::Append { append, lag: theirs - high_watermark }
}
