//! The rule for the *depth*: how much durable work the shards of a directory have in flight.
//!
//! While the device has requests to spare, a further journal record costs no latency, and saves its
//! appends the wait for the one before. Beyond that point further records only queue. So the depth
//! grows while records are as fast as they have been, and shrinks when they are slower.
//!
//! With many shards, even one record each may queue. Their records are then *paced*, a little below
//! the rate that the device has just shown. That moves the queue from the device to the shards,
//! where appends can still join a record. If the queue had another cause, pacing costs that little.

/// A *round* of measurements lasts at least this long, and has at least this many records.
pub const ROUND_US_MIN: u64 = 20_000;
pub const ROUND_RECORDS_MIN: u64 = 8;

/// The bounds of [`Limits::records`] and of [`Limits::chains`].
pub const RECORDS_MAX: usize = 5;
pub const CHAINS_MIN: usize = 4;
const CHAINS_MAX: usize = 32;

/// The depth grows below the first percentage of the usual latency, and shrinks above the second.
const UNQUEUED_PERCENT: u64 = 115;
const QUEUED_PERCENT: u64 = 125;
/// A depth at which records have queued is tried again after this time.
const RETRY_US: u64 = 500_000;
/// A usual latency that has not been seen for this long describes a device of the past.
const USUAL_LIFE_US: u64 = 2_000_000;

/// A faster device is not paced, because a timer would cost more than it saves.
const TIMED_LATENCY_US_MIN: u64 = 400;
/// Pacing ends after this time, so that the device can show its rate again.
const PACING_US: u64 = 1_000_000;
/// Paced records are this much further apart than the device has completed them.
const PACING_PERCENT: u64 = 107;
/// Fewer shards have too few records in flight to form a queue of their own.
const PACED_SHARDS_MIN: u64 = 3;

/// The measurements of all shards in a round.
#[derive(Clone, Copy, Default, Debug)]
pub struct Round {
    pub duration_us: u64,
    pub records: u64,
    /// The sum of the records' latencies.
    pub total_us: u64,
    /// The records that took less than one and a half times the device's latency.
    pub prompt_records: u64,
    /// The device's latency without a queue.
    pub device_us: u64,
    /// The number of shards that have written records.
    pub shards: u64,
    pub pressure: Pressure,
}

/// How far the syncs that free a journal are behind.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Pressure {
    /// Every sync starts when it is due.
    #[default]
    None,
    /// Syncs wait for the limit on chains.
    SyncsWait,
    /// Appends wait for space.
    AppendsWait,
}

/// The limits that each shard obeys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The journal records in flight.
    pub records: usize,
    /// The write-outs and syncs in flight that no append is part of.
    pub chains: usize,
    /// The time from one record to the next of any shard, or 0.
    pub spacing_us: u64,
}

/// The limits, and the measurements from which they follow.
#[derive(Debug)]
pub struct Depth {
    limits: Limits,
    /// The lowest mean latency of a recent round, and the time since a round came near it.
    usual_us: u64,
    usual_age_us: u64,
    /// The greatest depth that may be tried, and the time since that has changed.
    ceiling: usize,
    ceiling_age_us: u64,
    pacing_left_us: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { records: 1, chains: CHAINS_MIN, spacing_us: 0 }
    }
}

impl Default for Depth {
    fn default() -> Depth {
        Depth {
            limits: Limits::default(),
            usual_us: u64::MAX,
            usual_age_us: 0,
            ceiling: RECORDS_MAX,
            ceiling_age_us: 0,
            pacing_left_us: 0,
        }
    }
}

impl Depth {
    /// Returns the limits for the next round.
    pub fn end_round(&mut self, round: Round) -> Limits {
        let percent = self.compare_with_usual(round);
        let was_paced = self.limits.spacing_us != 0;
        self.pace(round);

        let Limits { records, chains, spacing_us } = self.limits;
        let is_unqueued = percent <= UNQUEUED_PERCENT;
        self.ceiling_age_us += round.duration_us;
        if QUEUED_PERCENT < percent && 1 < records {
            self.ceiling = records - 1;
            self.ceiling_age_us = 0;
        } else if RETRY_US < self.ceiling_age_us {
            self.ceiling = (self.ceiling + 1).min(RECORDS_MAX);
            self.ceiling_age_us = 0;
        }

        // Syncs that are behind need the device's requests more than records do.
        self.limits.records = if was_paced || spacing_us != 0 || round.pressure != Pressure::None {
            1
        } else if is_unqueued {
            (records + 1).min(self.ceiling)
        } else if QUEUED_PERCENT < percent {
            records.div_ceil(2)
        } else {
            records
        };

        // Concurrent syncs share the file system's commits, so they help even on a busy device.
        let wanted_chains = match round.pressure {
            Pressure::AppendsWait => 2 * chains,
            Pressure::SyncsWait if is_unqueued => chains + 1,
            Pressure::SyncsWait => chains,
            Pressure::None => chains - 1,
        };
        self.limits.chains = wanted_chains.clamp(CHAINS_MIN, CHAINS_MAX);
        self.limits
    }

    /// Returns the round's mean latency as a percentage of the usual one.
    fn compare_with_usual(&mut self, round: Round) -> u64 {
        let mean_us = (round.total_us / round.records).max(1);
        self.usual_age_us += round.duration_us;
        // At a greater depth the records' own queue would pass for a slower device.
        let is_outdated = USUAL_LIFE_US < self.usual_age_us && self.limits.records == 1;
        if mean_us < self.usual_us || is_outdated {
            self.usual_us = mean_us;
        }
        let percent = 100 * mean_us / self.usual_us;
        if percent <= UNQUEUED_PERCENT {
            self.usual_age_us = 0;
        }
        percent
    }

    fn pace(&mut self, round: Round) {
        if self.limits.spacing_us != 0 {
            self.pacing_left_us = self.pacing_left_us.saturating_sub(round.duration_us);
            if self.pacing_left_us == 0 || round.shards < PACED_SHARDS_MIN {
                self.limits.spacing_us = 0;
            }
            return;
        }
        let has_standing_queue = 4 * round.prompt_records < round.records;
        let spacing_us = round.duration_us * PACING_PERCENT / 100 / round.records;
        // Records that are further apart than the device's latency don't wait for each other.
        let is_own_queue = PACED_SHARDS_MIN <= round.shards && spacing_us <= round.device_us;
        if has_standing_queue && is_own_queue && TIMED_LATENCY_US_MIN <= round.device_us {
            self.limits.spacing_us = spacing_us;
            self.pacing_left_us = PACING_US;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shards that always have appends, on a device with this latency and time for each request.
    /// Returns the mean time from an append to its acknowledgement, after the rule has settled.
    fn acknowledgement_us(depth: &mut Depth, shards: u64, device_us: u64, request_us: u64) -> u64 {
        let mut times = Vec::new();
        for _ in 0..400 {
            let in_flight = shards * crate::units::u64_of(depth.limits.records);
            let unpaced_us = request_us.max(device_us / in_flight);
            let spacing_us = unpaced_us.max(depth.limits.spacing_us);
            let is_paced = unpaced_us < spacing_us;
            let latency_us = if is_paced { device_us } else { in_flight * spacing_us };
            let records = ROUND_RECORDS_MIN.max(ROUND_US_MIN / spacing_us);
            depth.end_round(Round {
                duration_us: records * spacing_us,
                records,
                total_us: records * latency_us,
                prompt_records: if 2 * latency_us < 3 * device_us { records } else { 0 },
                device_us,
                shards,
                pressure: Pressure::None,
            });
            times.push(shards * spacing_us / 2 + latency_us);
        }
        times[200..].iter().sum::<u64>() / 200
    }

    #[test]
    fn records_overlap_as_far_as_the_device_takes_them_whatever_it_was_before() {
        let mut depth = Depth::default();
        assert_eq!(acknowledgement_us(&mut depth, 1, 1_000, 60), 1_100);
        assert_eq!(acknowledgement_us(&mut depth, 1, 10_000, 600), 11_000);
        assert_eq!(acknowledgement_us(&mut depth, 1, 1_000, 60), 1_100);
        assert!(acknowledgement_us(&mut depth, 1, 1_000, 333) <= 1_500);
    }

    #[test]
    fn a_device_that_takes_one_request_at_a_time_gets_one_record() {
        assert!(acknowledgement_us(&mut Depth::default(), 1, 2_000, 2_000) < 3_150);
    }

    #[test]
    fn many_shards_queue_before_the_device_and_not_in_it() {
        // One record of each shard in flight would take 4 ms.
        assert!(acknowledgement_us(&mut Depth::default(), 8, 1_000, 333) < 2_600);
    }

    #[test]
    fn chains_grow_while_appends_wait_for_space_and_shrink_afterwards() {
        let mut depth = Depth::default();
        let mut after = |rounds, pressure| {
            let round = Round { records: 8, total_us: 8_000, pressure, ..Round::default() };
            let limits = Vec::from_iter((0..rounds).map(|_| depth.end_round(round)));
            limits[rounds - 1]
        };
        assert_eq!(after(3, Pressure::AppendsWait), Limits { chains: 32, ..Limits::default() });
        assert_eq!(after(30, Pressure::None).chains, CHAINS_MIN);
    }
}
