//! The rule by which `produce` and the REST port refuse a load that retention would delete.
//!
//! Retention deletes the oldest segments of a partition, up to the first that has a *current*
//! record. Any batch may begin a segment. So a *late* record is safe only in or after a batch with
//! a current record. The other late records are *expiring*: the next check may delete them.

use crate::config::LoadRetention;
use crate::units::Timestamp;

/// The config that lets a topic keep records of any age, as name and value.
pub const KEEP_ALL: (&str, &str) = ("retention.ms", "-1");

/// The notice for a topic that a load has created with [`KEEP_ALL`]. It needs no JSON escapes.
pub const KEPT: &str = "the new topic has retention.ms=-1, because the default retention would \
                        have deleted these old records; it keeps all records until you change that";

/// The number of expiring records that are few even in a small load.
pub const FEW_MIN: u64 = 10;
/// The number of expiring records above which they are not few in a load of any size.
const FEW_MAX: u64 = 1_000;
/// The most expiring records that are few for each other record.
const FEW_PER_KEPT_MAX: u64 = 3;

/// Kafka's default interval between two retention checks.
const CHECK_INTERVAL_MS: u64 = 300_000;
/// The age up to which a record is current under any retention, since every sender takes a while.
const DELAY_MS: u64 = 10_000;

/// The time before which a record is late, or `None` if the topic keeps records of any age.
pub fn cutoff(retention: LoadRetention, now: Timestamp) -> Option<Timestamp> {
    let retention_ms = retention.0?;
    // A record that is about to expire would not outlast the next check either.
    let margin_ms = CHECK_INTERVAL_MS.min(retention_ms / 10);
    let age_ms = (retention_ms - margin_ms).max(DELAY_MS);
    let cutoff = now.0.saturating_sub_unsigned(age_ms);
    (0 < cutoff).then_some(Timestamp(cutoff))
}

/// The size of a load, and the part of it that the next retention check may delete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outlook {
    /// The number of all records.
    pub records: u64,
    /// The number of expiring records.
    pub expiring: u64,
}

impl Outlook {
    /// Whether more is at stake than a few late records among current ones.
    pub fn loses_load(self) -> bool {
        let kept = self.records - self.expiring;
        let few = (kept / 10).clamp(FEW_MIN, FEW_MAX).min(FEW_PER_KEPT_MAX * kept);
        few < self.expiring
    }

    /// Says in a clause how many records would be deleted.
    pub fn describe(self) -> String {
        format!(
            "the next retention check would delete {} of {} records, whose times are older than \
             the topic's retention.ms",
            self.expiring, self.records
        )
    }
}

/// The command that gives a topic [`KEEP_ALL`].
pub fn keep_command(topic: &str) -> String {
    let (name, value) = KEEP_ALL;
    format!("uringlog config set topic/{topic} {name}={value}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_late_shortly_before_it_expires() {
        let now = Timestamp(1_000_000_000);
        let age_ms = |ms| cutoff(LoadRetention(ms), now).map(|cutoff| now.0 - cutoff.0);
        assert_eq!(age_ms(Some(86_400_000)), Some(86_100_000));
        assert_eq!(age_ms(Some(60_000)), Some(54_000));
        assert_eq!(age_ms(Some(0)), Some(10_000));
        assert_eq!(age_ms(Some(u64::MAX)), None);
        assert_eq!(age_ms(None), None);
    }

    #[test]
    fn few_late_records_need_current_ones_beside_them() {
        for (records, few) in
            [(0, 0), (1, 0), (4, 3), (14, 10), (50, 10), (1_100, 100), (900_000, 1_000)]
        {
            assert!(!Outlook { records, expiring: few }.loses_load(), "{records}");
            assert!(records == 0 || Outlook { records, expiring: few + 1 }.loses_load());
        }
    }
}
