//! Tells the operator when memory is short: clients wait for it or are refused, or the process is
//! near its budget.

use std::time::{Duration, Instant};

use crate::config::Mebibytes;
use crate::logger;
use crate::monitor::survey::Survey;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::memory";

/// A shortage stays on the status page for so long. The log names it again only after that.
const REMEMBERED: Duration = Duration::from_secs(60);

/// Buffers that are all full stay below this part of the budget.
const NEAR_PERCENT: u64 = 90;

/// The shortages that surveys have found.
#[derive(Default)]
pub struct Shortages {
    requests: Shortage,
    fetches: Shortage,
    rest: Shortage,
    process: Shortage,
}

#[derive(Default)]
struct Shortage {
    /// The value of its counter at the last survey.
    count: u64,
    last_seen: Option<Instant>,
}

impl Shortages {
    /// Logs the shortages that have begun, and returns a sentence for each recent one.
    pub fn follow(&mut self, survey: &Survey, rest_refusals: u64) -> Vec<String> {
        let config = &survey.shared.config;
        let remedy = |setting| match config.memory.bytes {
            Some(_) => "give the server more memory".to_owned(),
            None => format!("raise {setting}"),
        };
        let have_waited = self.requests.has_risen(survey.count("memory_wait_seconds"));
        let requests = self.requests.follow(have_waited, || {
            let setting = "uringlog.frames.bytes.max";
            let limit = config.frames_bytes_max;
            format!(
                "Clients wait for memory: a shard has held {} of requests ({setting}). If the disk \
                 and the replicas keep up, {}.",
                Mebibytes(limit.0),
                remedy(setting)
            )
        });
        let have_polled = self.fetches.has_risen(survey.count("memory_polls"));
        let fetches = self.fetches.follow(have_polled, || {
            "Consumers get new records late: there is no memory to wait on all their partitions. \
             Give the server more memory."
                .to_owned()
        });
        let were_refused = self.rest.has_risen(rest_refusals);
        let rest = self.rest.follow(were_refused, || {
            let setting = "uringlog.rest.in.flight.bytes.max";
            format!(
                "REST requests wait or get 503 for lack of memory ({setting}). Send fewer or \
                 smaller ones at a time, or {}.",
                remedy(setting)
            )
        });
        let used = survey.host.anonymous_bytes.unwrap_or(0);
        let budget = config.memory.bytes.map_or(u64::MAX, |it| it.0);
        let process = self.process.follow(budget / 100 * NEAR_PERCENT <= used, || {
            format!(
                "The server has used {NEAR_PERCENT}% of its memory budget of {}. Give it more \
                 memory.",
                Mebibytes(budget)
            )
        });
        let unloaded = survey.shared.coordinator_memory.shortages();
        unloaded.chain([requests, fetches, rest, process].into_iter().flatten()).collect()
    }
}

impl Shortage {
    fn has_risen(&mut self, count: u64) -> bool {
        std::mem::replace(&mut self.count, count) < count
    }

    fn follow(&mut self, is_seen: bool, sentence: impl FnOnce() -> String) -> Option<String> {
        let is_recent = self.last_seen.is_some_and(|it| it.elapsed() < REMEMBERED);
        let sentence = (is_seen || is_recent).then(sentence)?;
        if !is_recent {
            logger::warn!(target: LOGGER, "{sentence}");
        }
        if is_seen {
            self.last_seen = Some(Instant::now());
        }
        Some(sentence)
    }
}
