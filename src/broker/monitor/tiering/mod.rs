//! Tiered storage in `/status` and in the metrics. The monitor never asks the store, and the
//! store's failures do not affect the health checks.

mod partition;

mod metrics;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

pub use self::metrics::write_partitions;
use self::partition::UploadLag;
pub use self::partition::{Tiered, Unreadable};
use crate::config::TopicConfigs;
use crate::monitor::survey::{Row, Survey, Topics, bytes_of};
use crate::tiered::Tier;
use crate::tiered::status::{Problem, Status, Work};

/// The problems of one kind that get a sentence each; the others are counted.
const SENTENCES_MAX: usize = 3;
/// A younger transaction delays uploads as a matter of course.
const LONG_TRANSACTION: Duration = Duration::from_secs(60);

/// A total's name, its help, and its place.
type Total = (&'static str, &'static str, fn(&Status) -> &AtomicU64);

const TOTALS: [Total; 5] = [
    ("uploaded_segments", "Segments uploaded.", |it| &it.uploaded_segments),
    ("uploaded_bytes", "Bytes of the segments uploaded.", |it| &it.uploaded_bytes),
    ("downloaded_bytes", "Bytes downloaded for readers.", |it| &it.downloaded_bytes),
    ("evicted_segments", "Uploaded segments removed from the disk.", |it| &it.evicted_segments),
    ("deleted_objects", "Objects deleted from the bucket.", |it| &it.deleted_objects),
];

/// The broker's tiered storage at the time of a survey.
pub struct TieredStorage<'a> {
    tier: Option<&'a Tier>,
    /// The partitions that need a bucket, open or not.
    rows: Vec<&'a Row<'a>>,
    /// Those among them that upload nothing because they are compacted.
    compacted: Vec<&'a Row<'a>>,
    problems: Vec<Problem>,
}

impl<'a> TieredStorage<'a> {
    pub fn of(survey: &'a Survey, topics: &'a Topics<'a>) -> TieredStorage<'a> {
        let config = survey.newest().map_or(&survey.shared.config, |it| &it.config);
        let configs = TopicConfigs::new(config);
        let mut rows = Vec::new();
        let mut compacted = Vec::new();
        for own in topics.values() {
            let Some(first) = own.first().filter(|it| !it.topic.name.is_internal()) else {
                continue;
            };
            let is_tiered = configs.is_tiered(&first.topic.overrides);
            rows.extend(own.iter().filter(|it| is_tiered || it.figures.tiered.is_some()));
            if configs.is_tiered_and_compacted(&first.topic.overrides) {
                compacted.extend(own);
            }
        }
        let tier = survey.shared.tier.as_deref();
        let problems = tier.map(|it| it.status.problems()).unwrap_or_default();
        TieredStorage { tier, rows, compacted, problems }
    }

    /// A sentence about the tiered partitions that the server's settings keep from the bucket.
    pub fn misconfiguration(&self) -> Option<String> {
        let names = names(self.misconfigured())?;
        Some(match self.tier {
            None => format!(
                "This server has no bucket for its tiered partitions ({names}). Nothing is \
                 uploaded, and records that are only in a bucket cannot be read. Start the server \
                 with --remote s3://BUCKET/PREFIX."
            ),
            Some(_) => format!(
                "Tiered partitions are not uploaded because their cleanup policy is compact \
                 ({names}). Set cleanup.policy=delete on their topics."
            ),
        })
    }

    /// The problems that an operator has to act on, each with its remedy.
    pub fn sentences(&self) -> Vec<String> {
        let mut sentences = Vec::from_iter(self.misconfiguration());
        for alike in self.problems.chunk_by(|one, other| one.work == other.work) {
            sentences.extend(alike.iter().take(SENTENCES_MAX).map(|it| format!("{it}.")));
            if let more @ 1.. = alike.len().saturating_sub(SENTENCES_MAX) {
                let effect = alike[0].work.effect();
                sentences.push(format!("Further partitions whose {effect}: {more}."));
            }
        }
        let held = Vec::from_iter(self.rows.iter().copied().filter(|row| {
            let is_long = row.transaction.is_some_and(|it| LONG_TRANSACTION <= it.age);
            is_long && lag_of(row).is_some_and(|it| it.is_held)
        }));
        sentences.extend(names(&held).map(|names| {
            format!(
                "Uploads wait for an open transaction in {names}. Find it with `uringlog \
                 transaction list`, and have its producer end it, or abort it."
            )
        }));
        sentences
    }

    /// `None` on a server that neither has nor needs a bucket.
    pub fn json(&self, problems_max: usize) -> Option<Value> {
        if self.tier.is_none() && self.rows.is_empty() {
            return None;
        }
        let problem = |it: &Problem| {
            json!({
                "work": it.work.label(),
                "topic": it.partition.as_ref().map(|it| it.topic.as_str()),
                "partition": it.partition.as_ref().map(|it| it.partition.0),
                "message": it.message,
                "age_seconds": it.since.elapsed().as_secs(),
            })
        };
        let mut all = json!({
            "location": self.tier.map(|it| it.bucket.location().to_string()),
            "partition_count": self.rows.len(),
            "size_bytes": self.remote_bytes(),
            "local_size_bytes": self.local_bytes(),
            "upload_lag": self.lag().json(),
            "failures": Value::from_iter(Work::ALL.map(|it| (it.label(), self.failures(it)))),
            "problems": Value::from_iter(self.problems.iter().take(problems_max).map(problem)),
            "problems_omitted": self.problems.len().saturating_sub(problems_max),
        });
        for (name, _, place) in TOTALS {
            all[name] = self.total(place).into();
        }
        Some(all)
    }

    fn misconfigured(&self) -> &[&'a Row<'a>] {
        if self.tier.is_some() { &self.compacted } else { &self.rows }
    }

    fn local_bytes(&self) -> Option<u64> {
        bytes_of(self.rows.iter().copied())
    }

    /// Like the local size, it is unknown until all tiered partitions are open.
    fn remote_bytes(&self) -> Option<u64> {
        let known = self.rows.iter().filter_map(|it| it.figures.tiered.as_ref());
        self.local_bytes().map(|_| known.map(|it| it.bytes).sum())
    }

    fn lag(&self) -> UploadLag {
        self.rows.iter().copied().filter_map(lag_of).fold(UploadLag::default(), UploadLag::plus)
    }

    fn failures(&self, work: Work) -> u64 {
        self.tier.map_or(0, |it| it.status.failures(work))
    }

    fn total(&self, place: fn(&Status) -> &AtomicU64) -> u64 {
        self.tier.map_or(0, |it| place(&it.status).load(Ordering::Relaxed))
    }
}

fn lag_of(row: &Row<'_>) -> Option<UploadLag> {
    row.figures.tiered.as_ref()?.lag
}

/// Names the first partition and counts the others.
fn names(rows: &[&Row<'_>]) -> Option<String> {
    let (Row { topic, number, .. }, others) = rows.split_first()?;
    Some(match others.len() {
        0 => format!("{}-{number}", topic.name),
        count => format!("{}-{number} and {count} more", topic.name),
    })
}
