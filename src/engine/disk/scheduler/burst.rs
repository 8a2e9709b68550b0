//! The rule that keeps a *burst* of appends in one journal record.
//!
//! A producer with several requests in flight answers their acknowledgements with as many new ones.
//! If the first of them got a record to itself, the others would wait for two. So once a burst has
//! been split, the next record waits briefly for as many appends as the last one had. A lone writer
//! appends nothing while its record is in flight, and so never causes a wait.

use super::trials::Trials;

/// The wait ends this part of the device's latency after the acknowledgements.
const WAIT_PARTS: u64 = 3;

/// One shard's expectation. All counts are of the shard's appends since its start.
#[derive(Default, Debug)]
pub struct Burst {
    /// The count when the newest record was sealed, and the appends in that record.
    sealed: u64,
    newest_appends: u64,
    /// The count that the next record waits for, and the time until which it does.
    expected: Option<(u64, u64)>,
    /// Whether the newest record has got all the appends that it expected.
    was_whole: bool,
    trials: Trials,
}

impl Burst {
    pub fn note_sealed(&mut self, count: u64) {
        self.was_whole = false;
        if let Some((expected, _)) = self.expected.take() {
            self.was_whole = expected <= count;
            self.trials.note_outcome(self.was_whole);
        }
        self.newest_appends = count - self.sealed;
        self.sealed = count;
    }

    /// Notes that the only record in flight has completed.
    pub fn note_acknowledged(&mut self, count: u64, device_us: u64, now_us: u64) {
        let was_split = self.sealed < count;
        let is_worthwhile = was_split || self.was_whole;
        if is_worthwhile && self.trials.is_due() {
            self.expected = Some((count + self.newest_appends, now_us + device_us / WAIT_PARTS));
        }
    }

    /// Whether the newest record had a single append, and at most one has followed it.
    pub fn is_lone(&self, count: u64) -> bool {
        self.newest_appends == 1 && count <= self.sealed + 1
    }

    /// The time until which the next record waits, unless it has the expected appends.
    pub fn deadline_us(&self, count: u64) -> Option<u64> {
        let (expected, deadline_us) = self.expected?;
        (count < expected).then_some(deadline_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lone_writer_never_waits() {
        let mut burst = Burst::default();
        let mut count = 0;
        for batches in [1, 1, 9, 2, 5, 1] {
            count += batches;
            assert_eq!(burst.deadline_us(count), None);
            burst.note_sealed(count);
            burst.note_acknowledged(count, 900, 0);
        }
    }

    #[test]
    fn a_burst_that_was_split_is_joined_and_stays_whole() {
        let mut burst = Burst::default();
        burst.note_sealed(1);
        burst.note_acknowledged(5, 900, 0);
        for whole in [6, 11, 16] {
            assert_eq!(burst.deadline_us(whole - 1), Some(300));
            assert_eq!(burst.deadline_us(whole), None);
            burst.note_sealed(whole);
            burst.note_acknowledged(whole, 900, 0);
        }
    }

    #[test]
    fn appends_that_do_not_follow_acknowledgements_are_rarely_waited_for() {
        let mut burst = Burst::default();
        let mut waits = 0;
        for count in (5..5_000).step_by(5) {
            burst.note_sealed(count);
            burst.note_acknowledged(count + 5, 900, 0);
            waits += u32::from(burst.deadline_us(count + 5).is_some());
        }
        assert!(waits < 25, "{waits} of 1,000");
    }
}
