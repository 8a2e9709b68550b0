//! Tiered storage in `/status` and in the metrics. The monitor sends no requests to the object
//! store, and the store's failures do not affect the health checks.

mod partition;

mod metrics;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

pub use self::metrics::write_partitions;
use self::partition::UploadLag;
pub use self::partition::{Tiered, Unreadable};
use crate::config::TopicConfigs;
use crate::monitor::listing::and_more;
use crate::monitor::survey::{Row, Survey, Topics, bytes_of};
use crate::tiered::Tier;
use crate::tiered::status::{Problem, Status, Work};

/// At most this many problems of one kind get a sentence each. The others are counted.
const SENTENCES_MAX: usize = 3;
/// It is normal for a younger transaction than this to delay uploads.
const LONG_TRANSACTION: Duration = Duration::from_secs(60);

/// A counter of the work with the bucket.
struct Counter {
    name: &'static str,
    help: &'static str,
    field: fn(&Status) -> &AtomicU64,
}

const COUNTERS: [Counter; 5] = [
    Counter {
        name: "uploaded_segments",
        help: "Segments uploaded.",
        field: |status| &status.uploaded_segments,
    },
    Counter {
        name: "uploaded_bytes",
        help: "Bytes of the segments uploaded.",
        field: |status| &status.uploaded_bytes,
    },
    Counter {
        name: "downloaded_bytes",
        help: "Bytes downloaded for readers.",
        field: |status| &status.downloaded_bytes,
    },
    Counter {
        name: "evicted_segments",
        help: "Uploaded segments removed from the disk.",
        field: |status| &status.evicted_segments,
    },
    Counter {
        name: "deleted_objects",
        help: "Objects deleted from the bucket.",
        field: |status| &status.deleted_objects,
    },
];

/// The broker's tiered storage at the time of a survey.
pub struct TieredStorage<'a> {
    tier: Option<&'a Tier>,
    /// The partitions that need a bucket, open or not.
    rows: Vec<&'a Row<'a>>,
    /// The tiered partitions that upload nothing because they are compacted.
    compacted: Vec<&'a Row<'a>>,
    problems: Vec<Problem>,
}

impl<'a> TieredStorage<'a> {
    pub fn of(survey: &'a Survey, topics: &'a Topics<'a>) -> TieredStorage<'a> {
        let config = survey.newest_census().map_or(&survey.shared.config, |census| &census.config);
        let configs = TopicConfigs::new(config);
        let mut rows = Vec::new();
        let mut compacted = Vec::new();
        for topic_rows in topics.values() {
            let Some(Row { topic, .. }) = topic_rows.first() else { continue };
            if topic.name.is_internal() {
                continue;
            }
            let is_tiered = configs.is_tiered(&topic.overrides);
            rows.extend(topic_rows.iter().filter(|row| is_tiered || row.figures.tiered.is_some()));
            if configs.is_tiered_and_compacted(&topic.overrides) {
                compacted.extend(topic_rows);
            }
        }
        let tier = survey.shared.tier.as_deref();
        let problems = tier.map(|tier| tier.status.problems()).unwrap_or_default();
        TieredStorage { tier, rows, compacted, problems }
    }

    /// A sentence about the tiered partitions that the server's settings keep from the bucket.
    pub fn misconfiguration(&self) -> Option<String> {
        let names = name_first(self.misconfigured())?;
        Some(match self.tier {
            None => format!(
                "This server has no bucket for its tiered partitions ({names}). Nothing is \
                 uploaded, and records that are only in a bucket cannot be read. Start the server \
                 with --remote s3://BUCKET/PREFIX."
            ),
            Some(_) => format!(
                "Tiered partitions are not uploaded because their cleanup policy is compact \
                 ({names}). Set cleanup.policy=delete on their topics, together with \
                 retention.ms=-1 and retention.bytes=-1 unless their old records may be deleted."
            ),
        })
    }

    /// The problems that an operator has to act on, each with its remedy.
    /// The problems that an operator has to act on, each with its remedy.
    pub fn sentences(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        sentences.extend(self.misconfiguration());

        // An outage of the bucket fails the server's own check, and each partition's work with it.
        let mut shown: Vec<&Problem> = Vec::new();
        for problem in &self.problems {
            let has_same_cause =
                |other: &&Problem| other.partition.is_none() && other.message == problem.message;
            if !shown.iter().any(has_same_cause) {
                shown.push(problem);
            }
        }
        for same_work in shown.chunk_by(|problem, next| problem.work == next.work) {
            for problem in same_work.iter().take(SENTENCES_MAX) {
                sentences.push(format!("{problem}."));
            }
            let omitted = same_work.len().saturating_sub(SENTENCES_MAX);
            if omitted != 0 {
                let effect = same_work[0].work.effect();
                sentences.push(format!("Further partitions whose {effect}: {omitted}."));
            }
        }

        let blocked_rows: Vec<_> =
            self.rows.iter().copied().filter(|row| waits_for_long_transaction(row)).collect();
        if let Some(names) = name_first(&blocked_rows) {
            sentences.push(format!(
                "Uploads wait for an open transaction in {names}. Find it with `uringlog \
                 transaction list`, and have its producer end it, or abort it."
            ));
        }
        sentences
    }

    /// `None` on a server that neither has nor needs a bucket.
    /// Describes tiered storage for `/status`. `None` if the server neither has nor needs a bucket.
    pub fn json(&self, problems_max: usize) -> Option<Value> {
        if self.tier.is_none() && self.rows.is_empty() {
            return None;
        }
        let failures: Value =
            Work::ALL.into_iter().map(|work| (work.label(), self.failures(work))).collect();
        let problems: Value = self.problems.iter().take(problems_max).map(problem_json).collect();
        let mut json = json!({
            "location": self.tier.map(|tier| tier.bucket.location().to_string()),
            "partition_count": self.rows.len(),
            "size_bytes": self.remote_bytes(),
            "local_size_bytes": self.local_bytes(),
            "upload_lag": self.lag().json(),
            "failures": failures,
            "problems": problems,
            "problems_omitted": self.problems.len().saturating_sub(problems_max),
        });
        for counter in COUNTERS {
            json[counter.name] = self.counter_value(counter.field).into();
        }
        Some(json)
    }

    /// The partitions that can't upload: the compacted ones, or all if the server has no bucket.
    fn misconfigured(&self) -> &[&'a Row<'a>] {
        if self.tier.is_some() { &self.compacted } else { &self.rows }
    }

    fn local_bytes(&self) -> Option<u64> {
        bytes_of(self.rows.iter().copied())
    }

    /// Like the local size, it is unknown until all tiered partitions are open. The size in the
    /// bucket. Like the local size, it is unknown until all tiered partitions are open.
    fn remote_bytes(&self) -> Option<u64> {
        let are_all_open = self.local_bytes().is_some();
        let partitions = self.rows.iter().filter_map(|row| row.figures.tiered.as_ref());
        are_all_open.then(|| partitions.map(|tiered| tiered.bytes).sum())
    }

    fn lag(&self) -> UploadLag {
        self.rows.iter().copied().filter_map(lag_of).fold(UploadLag::default(), UploadLag::plus)
    }

    fn failures(&self, work: Work) -> u64 {
        self.tier.map_or(0, |tier| tier.status.failures(work))
    }

    fn counter_value(&self, field: fn(&Status) -> &AtomicU64) -> u64 {
        self.tier.map_or(0, |tier| field(&tier.status).load(Ordering::Relaxed))
    }
}

fn lag_of(row: &Row<'_>) -> Option<UploadLag> {
    row.figures.tiered.as_ref()?.lag
}

/// Names the first partition and counts the others.
fn waits_for_long_transaction(row: &Row<'_>) -> bool {
    let is_long = row.transaction.is_some_and(|transaction| LONG_TRANSACTION <= transaction.age);
    is_long && lag_of(row).is_some_and(|lag| lag.is_blocked)
}

fn problem_json(problem: &Problem) -> Value {
    let partition = problem.partition.as_ref();
    json!({
        "work": problem.work.label(),
        "topic": partition.map(|name| name.topic.as_str()),
        "partition": partition.map(|name| name.partition.0),
        "message": problem.message,
        "age_seconds": problem.since.elapsed().as_secs(),
    })
}

/// Names the first partition and counts the others.
fn name_first(rows: &[&Row<'_>]) -> Option<String> {
    let (first, others) = rows.split_first()?;
    Some(format!("{}-{}{}", first.topic.name, first.number, and_more(others.len())))
}
