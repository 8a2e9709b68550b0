//! Tells the operator when memory is short: clients wait for it or are refused, or the process is
//! near its budget.

use std::time::{Duration, Instant};

use crate::config::Mebibytes;
use crate::logger;
use crate::monitor::survey::Survey;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::memory";

/// A shortage stays on the status page for this long after it was last seen. Only after that does
/// the log name it again.
const REMEMBERED: Duration = Duration::from_secs(60);

/// Waits for memory are ascribed to slow senders for this long after those were last seen.
const ASCRIBED: Duration = Duration::from_secs(5);

/// The process stays below this part of the budget even when all of its buffers are full.
const NEAR_PERCENT: u64 = 90;

/// The shortages that surveys have found.
#[derive(Default)]
pub struct Shortages {
    requests: Shortage,
    spills: Shortage,
    refused_spills: Shortage,
    fetches: Shortage,
    rest: Shortage,
    process: Shortage,
}

#[derive(Default)]
struct Shortage {
    /// The value that the counter of this shortage had at the last survey.
    count: u64,
    last_seen: Option<Instant>,
}

impl Shortages {
    /// Logs the shortages that have begun, and returns a sentence for each recent one.
    pub fn update(&mut self, survey: &Survey, rest_refusals: u64) -> Vec<String> {
        let config = &survey.shared.config;
        let remedy = |setting| match config.memory.bytes {
            Some(_) => "give the server more memory".to_owned(),
            None => format!("raise {setting}"),
        };

        let slow_senders = self.update_slow_senders(survey);
        let are_senders_slow =
            self.spills.was_seen_within(ASCRIBED) || self.refused_spills.was_seen_within(ASCRIBED);
        let have_waited = self.requests.update_count(survey.counter_total("memory_wait_seconds"));
        let requests = self.requests.report(have_waited && !are_senders_slow, || {
            let setting = "uringlog.frames.bytes.max";
            let limit = config.frames_bytes_max;
            format!(
                "Clients wait for memory: a shard has held {} of requests ({setting}). If the disk \
                 and the replicas keep up, {}.",
                Mebibytes(limit.0),
                remedy(setting)
            )
        });

        let have_polled = self.fetches.update_count(survey.counter_total("memory_polls"));
        let fetches = self.fetches.report(have_polled, || {
            "Consumers get new records late: there is no memory to wait on all their partitions. \
             Give the server more memory."
                .to_owned()
        });

        let were_refused = self.rest.update_count(rest_refusals);
        let rest = self.rest.report(were_refused, || {
            let setting = "uringlog.rest.in.flight.bytes.max";
            format!(
                "REST requests wait or get 503 for lack of memory ({setting}). Send fewer or \
                 smaller ones at a time, or {}.",
                remedy(setting)
            )
        });

        let used = survey.host.unreclaimable_bytes.unwrap_or(0);
        let budget = config.memory.bytes.map_or(u64::MAX, |bytes| bytes.0);
        let is_near_budget = budget / 100 * NEAR_PERCENT <= used;
        let process = self.process.report(is_near_budget, || {
            format!(
                "The server has used {NEAR_PERCENT}% of its memory budget of {}. Give it more \
                 memory.",
                Mebibytes(budget)
            )
        });
        let coordinator_shortages = survey.shared.coordinator_memory.shortages();
        coordinator_shortages
            .chain(slow_senders.into_iter().flatten())
            .chain([requests, fetches, rest, process].into_iter().flatten())
            .collect()
    }

    fn update_slow_senders(&mut self, survey: &Survey) -> [Option<String>; 2] {
        let cause = || {
            let limit = Mebibytes(survey.shared.config.frames_bytes_max.0);
            format!("slow senders have filled a shard's {limit} for requests")
        };
        let has_spilled = self.spills.update_count(survey.counter_total("memory_spills"));
        let spills = self.spills.report(has_spilled, || {
            format!(
                "Clients wait a moment for memory: {}, so their uploads go on in a temporary \
                 file. To avoid that, let them send smaller batches, or give the server more \
                 memory.",
                cause()
            )
        });

        let refusals = survey.counter_total("memory_spills_refused");
        let was_refused = self.refused_spills.update_count(refusals);
        let refused_spills = self.refused_spills.report(was_refused, || {
            format!(
                "Clients wait for memory: {}, and the data directory has no room for their \
                 uploads. Free disk space, let them send smaller batches, or give the server \
                 more memory.",
                cause()
            )
        });
        [spills, refused_spills]
    }
}

impl Shortage {
    /// Stores the counter's value, and returns whether it has risen since the last survey.
    fn update_count(&mut self, count: u64) -> bool {
        let has_risen = self.count < count;
        self.count = count;
        has_risen
    }

    fn was_seen_within(&self, time: Duration) -> bool {
        self.last_seen.is_some_and(|seen_at| seen_at.elapsed() < time)
    }

    /// Returns the sentence if the shortage is present or recent, and logs it if the shortage is
    /// new.
    fn report(&mut self, is_present: bool, sentence: impl FnOnce() -> String) -> Option<String> {
        let is_recent = self.was_seen_within(REMEMBERED);
        if !is_present && !is_recent {
            return None;
        }
        let sentence = sentence();
        if !is_recent {
            logger::warn!(target: LOGGER, "{sentence}");
        }
        if is_present {
            self.last_seen = Some(Instant::now());
        }
        Some(sentence)
    }
}
