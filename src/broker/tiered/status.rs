//! The counters and the current problems of a server's bucket, for the log and the monitor.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::format::remote::RemotePartition;
use crate::logger;

/// The most problems that are remembered for each kind of work. An outage gives each tiered
/// partition one.
const PROBLEMS_MAX: usize = 1000;
/// A problem that lasts is logged again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// Only so many problems of one kind are logged at a time.
const LOGGED_MAX: usize = 10;

/// The work that has a problem.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Work {
    /// The server cannot tell whether it owns the prefix, or does not own it.
    Ownership,
    /// Segments are not uploaded.
    Upload,
    /// Uploaded segments stay on the disk.
    Eviction,
    /// The store does not answer reads.
    Read,
    /// An object that the partition needs is missing or damaged.
    Integrity,
    /// Objects of deleted records stay in the bucket.
    Deletion,
}

/// A failure that has not been followed by a success.
#[derive(Clone, Debug)]
pub struct Problem {
    /// The work that has failed.
    pub work: Work,
    /// `None` if it concerns the whole server.
    pub partition: Option<RemotePartition>,
    /// One line with the cause and the remedy.
    pub message: String,
    /// The time of the first failure.
    pub since: Instant,
    logged: Option<Instant>,
}

/// Totals since the start, and the problems.
#[derive(Default)]
pub struct Status {
    /// Segments that were uploaded.
    pub uploaded_segments: AtomicU64,
    /// The bytes of their `.log` objects.
    pub uploaded_bytes: AtomicU64,
    /// Bytes that were downloaded for readers.
    pub downloaded_bytes: AtomicU64,
    /// Segments that have left the disk.
    pub evicted_segments: AtomicU64,
    /// Objects that were deleted from the bucket.
    pub deleted_objects: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    failures: BTreeMap<Work, u64>,
    problems: BTreeMap<Work, BTreeMap<Option<RemotePartition>, Problem>>,
}

impl Work {
    /// All kinds of work.
    pub const ALL: [Work; 6] = [
        Work::Ownership,
        Work::Upload,
        Work::Eviction,
        Work::Read,
        Work::Integrity,
        Work::Deletion,
    ];

    /// The value of a metric's label.
    pub fn label(self) -> &'static str {
        match self {
            Work::Ownership => "ownership",
            Work::Upload => "upload",
            Work::Eviction => "eviction",
            Work::Read => "read",
            Work::Integrity => "integrity",
            Work::Deletion => "deletion",
        }
    }

    /// The effect of a problem, as a clause.
    pub fn effect(self) -> &'static str {
        match self {
            Work::Ownership => "nothing is uploaded or deleted",
            Work::Upload => "segments are not uploaded",
            Work::Eviction => "segments stay on the disk",
            Work::Read => "records in the bucket cannot be read",
            Work::Integrity => "records in the bucket are lost or damaged",
            Work::Deletion => "deleted records stay in the bucket",
        }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let subject = self.partition.as_ref().map_or("tiered storage".into(), ToString::to_string);
        write!(f, "{subject}: {}: {}", self.work.effect(), self.message)
    }
}

/// Adds to one of the totals.
pub fn count(total: &AtomicU64, amount: u64) {
    total.fetch_add(amount, Ordering::Relaxed);
}

impl Status {
    /// Counts a failure, and keeps it as a problem until [`Status::clear`].
    pub fn fail(&self, work: Work, partition: Option<&RemotePartition>, message: &str) {
        let mut state = self.lock();
        let since = Instant::now();
        let partition = partition.cloned();
        *state.failures.entry(work).or_default() += 1;
        let problems = state.problems.entry(work).or_default();
        let known = problems.len();
        if PROBLEMS_MAX <= known && !problems.contains_key(&partition) {
            return;
        }
        let new = Problem { work, partition, message: String::new(), since, logged: None };
        let problem = problems.entry(new.partition.clone()).or_insert(new);
        // The reason for not owning the prefix must not hide behind an earlier outage.
        let is_news = problem.partition.is_none() && problem.message != message;
        message.clone_into(&mut problem.message);
        let is_due = match problem.logged {
            Some(last) => REPEAT_AFTER < last.elapsed(),
            None => known < LOGGED_MAX,
        };
        if is_news || is_due {
            problem.logged = Some(since);
            let line = problem.to_string();
            drop(state);
            logger::error!("{line}");
        }
    }

    /// Ends a problem, if there is one.
    pub fn clear(&self, work: Work, partition: Option<&RemotePartition>) {
        let ended = self
            .lock()
            .problems
            .get_mut(&work)
            .and_then(|problems| problems.remove(&partition.cloned()));
        if ended.is_some_and(|problem| problem.logged.is_some()) {
            let subject = partition.map_or("tiered storage".into(), ToString::to_string);
            logger::info!("{subject}: the {} problem is over", work.label());
        }
    }

    /// How often this work has failed, each time after the client's own retries.
    pub fn failures(&self, work: Work) -> u64 {
        self.lock().failures.get(&work).copied().unwrap_or(0)
    }

    /// Whether a problem keeps segments on the disk that would otherwise leave it.
    pub fn keeps_segments_on_disk(&self) -> bool {
        let state = self.lock();
        let has_problems = |work| state.problems.get(work).is_some_and(|all| !all.is_empty());
        [Work::Ownership, Work::Upload, Work::Eviction].iter().any(has_problems)
    }

    /// The current problems.
    pub fn problems(&self) -> Vec<Problem> {
        self.lock().problems.values().flat_map(BTreeMap::values).cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
