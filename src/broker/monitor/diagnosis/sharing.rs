//! The rules and words that differ for share groups.
//!
//! All members work on the same partitions, so the history follows them as one member. Progress is
//! the start offset plus the done count: the number of later offsets that are finished.
//!
//! The *window* is the range of offsets, from the start offset on, that may be in flight at once.

use super::report::{Finding, format_duration};
use super::{Diagnosis, Partition};
use crate::coordinator::share::ShareGroupConfig;
use crate::monitor::listing::bounded;

/// The advice for a slow record.
pub const SLOW_RECORD_REMEDY: &str = "Let its consumer finish or reject the record. If that \
    consumer stops or exceeds share.record.lock.duration.ms, the record is delivered again, or \
    skipped at share.delivery.count.limit. A higher share.partition.max.record.locks lets the \
    others work further ahead.";

/// It is ordinary for a group to finish no record for a shorter time than this.
const QUIET_MS_MIN: i64 = 10_000;

/// The details that only a share group has.
#[derive(Clone, Debug, Default)]
pub struct Sharing {
    /// The settings in force.
    pub config: ShareGroupConfig,
    /// The number of partitions of each member, in the order of the members.
    pub assigned: Vec<usize>,
}

/// The lock on a slow record, as the partition's leader knows it.
#[derive(Clone, Copy, Debug)]
pub struct SlowLock<'a> {
    /// The record's offset.
    pub offset: i64,
    /// The member that has the lock.
    pub member: &'a str,
    /// The number of this delivery, from 1.
    pub delivery: i16,
    /// The time for which the record has been the oldest unfinished one.
    pub age_ms: i64,
}

/// Whether a window of this size waits for its first record: more than half of its records are
/// `done`, and none has been finished for `quiet_ms`. A full window alone is normal, since four
/// consumers fill it with one poll each.
pub fn is_slow_record(window: u32, done: i64, quiet_ms: i64) -> bool {
    i64::from(window / 2) < done && QUIET_MS_MIN <= quiet_ms
}

impl Sharing {
    /// Without a verdict, the stored state has to show records beyond a window that waits.
    /// Whether a slow record holds the group up. If the partition's leader has not said so either
    /// way, the window must wait for its first record while the log has records beyond the window.
    pub(super) fn has_slow_record(&self, partition: &Partition<'_>, quiet_ms: i64) -> bool {
        if let Some(is_held_up) = partition.is_held_up {
            return is_held_up;
        }
        let Some(start) = partition.committed else { return false };
        let Some(log) = partition.log else { return false };
        let window = self.config.locks_max;
        let end = if self.config.is_committed { log.stable } else { log.end };
        let has_records_beyond_window =
            log.start <= start && i64::from(window) < end.saturating_sub(start);
        has_records_beyond_window && is_slow_record(window, partition.done, quiet_ms)
    }

    /// The time after which waiting records count as a stall. A consumer may use the whole duration
    /// of a lock, and so may the next consumer after a failure.
    pub(super) fn stall_timeout_ms(&self) -> i64 {
        2 * i64::from(self.config.lock_duration_ms)
    }

    pub(super) fn stall_finding(&self, place: &str, waited: &str) -> Finding {
        let remedy = if self.config.has_dead_letters {
            "uringlog delivers nothing to a group with a dead-letter topic. Delete the group's \
             errors.deadletterqueue.topic.name."
        } else {
            "Its consumers do not poll, keep renewing their locks, or cannot acknowledge. Look at \
             their logs, and at the log of the partition's leader."
        };
        let explanation =
            format!("Records have waited for {waited} in {place}, and none was finished.");
        Finding { explanation, remedy, commands: Vec::new() }
    }
}

impl SlowLock<'_> {
    /// Names the record and the member that holds it. `place` is the partition's name.
    pub fn explanation(&self, place: &str) -> String {
        let SlowLock { offset, delivery, .. } = self;
        let member = bounded(self.member);
        let age = format_duration(self.age_ms);
        format!(
            "Offset {offset} holds up {place}. It has been the oldest unfinished record for {age}, \
             and member {member} has it in delivery {delivery}."
        )
    }
}

impl Diagnosis<'_> {
    /// Explains the slow record in `worst`. `others` is the number of further partitions that have
    /// one.
    pub(super) fn slow_record_finding(
        &self,
        worst: &Partition<'_>,
        others: usize,
    ) -> Option<Finding> {
        let place = format!("{}-{}", worst.topic, worst.number);
        let mut explanation = match worst.slow_lock {
            Some(slow_lock) => slow_lock.explanation(&place),
            None => format!(
                "Offset {} holds up {place}. {} later records are finished, and the window has {}.",
                worst.committed?,
                worst.done,
                self.group.share.as_ref()?.config.locks_max
            ),
        };
        if others != 0 {
            explanation += &format!(" Further partitions with a slow record: {others}.");
        }
        Some(Finding { explanation, remedy: SLOW_RECORD_REMEDY, commands: Vec::new() })
    }
}
