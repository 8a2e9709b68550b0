//! Carries the shards' measurements to the rule for the [depth](super::depth), and its limits back.
//!
//! No shard ever waits for another here. Each counts in its own [`Tally`], and reads the limits
//! from atomics. The first shard to notice the end of a round evaluates it, unless the scheduler is
//! in use at that moment.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use super::Scheduler;
use super::depth::{CHAINS_MIN, Limits, Pressure, ROUND_RECORDS_MIN, ROUND_US_MIN, Round};
use crate::units::u64_of;

/// One shard's measurements in the current round.
#[derive(Default, Debug)]
pub struct Tally {
    records: AtomicU64,
    total_us: AtomicU64,
    prompt_records: AtomicU64,
    do_syncs_wait: AtomicBool,
    do_appends_wait: AtomicBool,
}

/// The outcome of the last round. All numbers are 0 before the first.
#[derive(Default, Debug)]
pub(super) struct Published {
    round_start_us: AtomicU64,
    records: AtomicUsize,
    chains: AtomicUsize,
    spacing_us: AtomicU64,
    /// The earliest time for the next paced record.
    next_record_us: AtomicU64,
    device_us: AtomicU64,
    appending_shards: AtomicU64,
}

impl Tally {
    pub fn add_pressure(&self, pressure: Pressure) {
        match pressure {
            Pressure::None => {}
            Pressure::SyncsWait => self.do_syncs_wait.store(true, Relaxed),
            Pressure::AppendsWait => self.do_appends_wait.store(true, Relaxed),
        }
    }

    fn move_to(&self, round: &mut Round) {
        let records = self.records.swap(0, Relaxed);
        round.records += records;
        round.shards += u64::from(records > 0);
        round.total_us += self.total_us.swap(0, Relaxed);
        round.prompt_records += self.prompt_records.swap(0, Relaxed);
        if self.do_syncs_wait.swap(false, Relaxed) {
            round.pressure = round.pressure.max(Pressure::SyncsWait);
        }
        if self.do_appends_wait.swap(false, Relaxed) {
            round.pressure = Pressure::AppendsWait;
        }
    }
}

impl Scheduler {
    /// Counts a shard's journal record that has just completed.
    pub(crate) fn note_record(&self, tally: &Tally, latency_us: u64, now_us: u64) {
        tally.total_us.fetch_add(latency_us, Relaxed);
        tally.records.fetch_add(1, Relaxed);
        if 2 * latency_us < 3 * self.device_us() {
            tally.prompt_records.fetch_add(1, Relaxed);
        }
        if self.published.round_start_us.load(Relaxed) + ROUND_US_MIN <= now_us {
            self.try_end_round(now_us);
        }
    }

    pub(crate) fn limits(&self) -> Limits {
        Limits {
            records: self.published.records.load(Relaxed).max(1),
            chains: self.published.chains.load(Relaxed).max(CHAINS_MIN),
            spacing_us: self.published.spacing_us.load(Relaxed),
        }
    }

    /// The latency of a durable write without a queue, or 0 while that is unknown.
    pub(crate) fn device_us(&self) -> u64 {
        self.published.device_us.load(Relaxed)
    }

    /// The number of shards that have made durable appends lately.
    pub(crate) fn appending_shards(&self) -> u64 {
        self.published.appending_shards.load(Relaxed).max(1)
    }

    /// If records are paced, reserves a time for one. Nothing has to be given back, so a shard that
    /// hangs holds up no other.
    pub(crate) fn reserve_record(&self, now_us: u64) -> Option<u64> {
        let spacing_us = self.limits().spacing_us;
        let latest_us = now_us + self.appending_shards() * spacing_us;
        let advance =
            |next_us: u64| (spacing_us != 0).then(|| next_us.clamp(now_us, latest_us) + spacing_us);
        let reserved_us =
            self.published.next_record_us.try_update(Relaxed, Relaxed, advance).ok()?;
        Some(reserved_us.min(latest_us))
    }

    fn try_end_round(&self, now_us: u64) {
        let Ok(mut state) = self.state.try_lock() else { return };
        let published = &self.published;
        let latencies = state.shards.iter().filter_map(|meter| meter.latency());
        let recent = latencies.filter(|latency| latency.is_recent(now_us));
        published.appending_shards.store(u64_of(recent.clone().count()), Relaxed);
        let device_us = recent.map(|latency| latency.lowest_us).min().unwrap_or(0);
        published.device_us.store(device_us, Relaxed);

        let records = state.shards.iter().map(|meter| meter.tally.records.load(Relaxed));
        if records.sum::<u64>() < ROUND_RECORDS_MIN {
            return;
        }
        let duration_us = now_us.saturating_sub(published.round_start_us.swap(now_us, Relaxed));
        let mut round = Round { duration_us, device_us, ..Round::default() };
        for meter in &state.shards {
            meter.tally.move_to(&mut round);
        }
        let limits = state.depth.end_round(round);
        published.records.store(limits.records, Relaxed);
        published.chains.store(limits.chains, Relaxed);
        published.spacing_us.store(limits.spacing_us, Relaxed);
    }
}
