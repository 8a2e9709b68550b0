//! Computes when a record is due and when a batch is sent. The caller supplies the time.
//!
//! With a rate, the load is an open loop: record i is due i/rate seconds after the start, whether
//! or not earlier records have been acknowledged. A broker's stall then shows in the latency of
//! every record that was due meanwhile, and not only of the record that waited.

use std::time::Duration;

use crate::units::u64_of;

/// The pace and the size of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Schedule {
    /// The records per second. Without a rate, the next record is always due.
    pub rate: Option<u64>,
    /// The longest time that a record waits for its batch to fill.
    pub linger: Duration,
    /// The number of records in a full batch.
    pub batch_records: u64,
    /// The total number of records. With `None`, the caller ends the run after a duration.
    pub records: Option<u64>,
}

/// The producer's next step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// Send a batch of so many records.
    Send(u64),
    /// Wait until this time, from the start of the run.
    Wait(Duration),
    /// All records have been sent.
    Done,
}

impl Schedule {
    /// Returns the time at which a record is due, from the start of the run.
    pub(super) fn due(&self, index: u64) -> Duration {
        let Some(rate) = self.rate else { return Duration::ZERO };
        let nanos = u128::from(index) * 1_000_000_000 / u128::from(rate);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Returns the next step at the time `now`, after `sent` records have been sent.
    pub(super) fn action(&self, now: Duration, sent: u64) -> Action {
        let left = self.records.map_or(u64::MAX, |records| records.saturating_sub(sent));
        if left == 0 {
            return Action::Done;
        }
        let next_batch = self.batch_records.min(left);
        let full_at = self.due(sent.saturating_add(next_batch - 1));
        if full_at <= now {
            return Action::Send(next_batch);
        }
        let linger_end = self.due(sent).saturating_add(self.linger);
        if linger_end <= now {
            return Action::Send(self.due_by(now, sent).min(next_batch));
        }
        Action::Wait(linger_end.min(full_at))
    }

    /// Counts the unsent records that are due by `now`. The result is at least 1.
    fn due_by(&self, now: Duration, sent: u64) -> u64 {
        let rate = self.rate.unwrap_or(u64::MAX);
        let due = now.as_nanos() * u128::from(rate) / 1_000_000_000;
        let due = u64::try_from(due).unwrap_or(u64::MAX).saturating_add(1);
        due.saturating_sub(sent).max(1)
    }
}

/// Returns how many records of this size fit into a batch. The result is at least 1.
pub(super) fn records_of_batch(batch_bytes: u64, record_bytes: usize) -> u64 {
    let room = batch_bytes.saturating_sub(u64_of(crate::format::batch::HEADER_BYTES));
    (room / u64_of(record_bytes).max(1)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn without_a_rate_full_batches_go_out_at_once() {
        let closed = Schedule { rate: None, linger: MS(5), batch_records: 10, records: Some(25) };
        assert_eq!(closed.action(MS(0), 0), Action::Send(10));
        assert_eq!(closed.action(MS(0), 20), Action::Send(5));
        assert_eq!(closed.action(MS(0), 25), Action::Done);
        let endless = Schedule { records: None, ..closed };
        assert_eq!(endless.action(MS(0), 1 << 60), Action::Send(10));
    }

    #[test]
    fn a_rate_sets_when_records_are_due() {
        let open =
            Schedule { rate: Some(1_000), linger: MS(5), batch_records: 10, records: Some(1_000) };
        assert_eq!(open.due(0), MS(0));
        assert_eq!(open.due(1_500), MS(1_500));
        // The first batch is full after 9 ms, but its first record waits for 5 ms only.
        assert_eq!(open.action(MS(0), 0), Action::Wait(MS(5)));
        assert_eq!(open.action(MS(5), 0), Action::Send(6));
        assert_eq!(open.action(MS(5), 6), Action::Wait(MS(11)));
        // Behind schedule: full batches, one after the other.
        assert_eq!(open.action(MS(100), 6), Action::Send(10));
        assert_eq!(open.action(MS(100), 96), Action::Wait(MS(101)));
        assert_eq!(open.action(MS(101), 96), Action::Send(6));
        assert_eq!(open.action(MS(5_000), 1_000), Action::Done);
        // A patient one waits until the batch is full.
        let patient = Schedule { linger: MS(50), ..open };
        assert_eq!(patient.action(MS(0), 0), Action::Wait(MS(9)));
        assert_eq!(patient.action(MS(9), 0), Action::Send(10));
    }

    #[test]
    fn a_batch_holds_at_least_one_record() {
        assert_eq!(records_of_batch(1_000, 100), 9);
        assert_eq!(records_of_batch(10, 100), 1);
        assert_eq!(records_of_batch(1_000, 0), 939);
    }
}
