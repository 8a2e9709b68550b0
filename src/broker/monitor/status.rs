//! `/status`: what the page and `uringlog top` show, as JSON. What is unknown is `null`.

use std::cmp::Reverse;
use std::time::Duration;

use hdrhistogram::Histogram;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::broker::monitor::census::State;
use crate::broker::monitor::damage;
use crate::broker::monitor::lag::{self, GroupLag};
use crate::broker::monitor::listing::{bounded, highest};
use crate::broker::monitor::segments::{Outlook, Run, Segments};
use crate::broker::monitor::survey::{Row, Survey, Topics, bytes_of};
use crate::broker::monitor::window::{Rates, Window};
use crate::broker::monitor::{beyond_end, mismatches};
use crate::shard::now;
use crate::units::Timestamp;

/// Most partitions, and most groups, of one answer.
pub const ROWS_MAX: usize = 1_000;
const ROWS_DEFAULT: usize = 20;
const DELETIONS_MAX: usize = 5;
const TOPICS_OF_GROUP_MAX: usize = 3;

/// The stages that a request passes: the metric's name, a label for people, and its meaning.
const STAGES: [(&str, &str, &str); 5] = [
    ("parse", "parse", "checking a producer's request"),
    ("wait_for_turn", "queue", "waiting to be written"),
    ("write", "write", "writing to the page cache only"),
    ("sync", "sync", "writing until it is safe on disk"),
    ("answer", "answer", "sending the answer"),
];

/// Which rows are wanted.
pub(super) struct Query {
    is_by_rate: bool,
    limit: usize,
    /// In lower case.
    part_of_name: String,
}

type Rated<'a> = (&'a Row<'a>, Option<Rates>);

impl Query {
    pub fn parse(text: &str) -> Result<Query, String> {
        let usage = || format!("/status takes sort=size|rate, limit=0..{ROWS_MAX}, match=TEXT\n");
        let mut query = Query { is_by_rate: false, limit: ROWS_DEFAULT, part_of_name: "".into() };
        for pair in text.replace('+', " ").split_terminator('&') {
            match pair.split_once('=').ok_or_else(usage)? {
                ("sort", by @ ("size" | "rate")) => query.is_by_rate = by == "rate",
                ("limit", rows) => {
                    query.limit =
                        rows.parse().ok().filter(|it| *it <= ROWS_MAX).ok_or_else(usage)?;
                }
                ("match", part) => {
                    query.part_of_name =
                        percent_decode_str(part).decode_utf8_lossy().to_lowercase();
                }
                _ => return Err(usage()),
            }
        }
        Ok(query)
    }

    fn matches(&self, name: impl std::fmt::Display) -> bool {
        self.part_of_name.is_empty() || name.to_string().to_lowercase().contains(&self.part_of_name)
    }

    fn wants(&self, Row { topic, number, state, figures, .. }: &Row<'_>) -> bool {
        let is_unused = topic.name.is_internal() && figures.bytes.unwrap_or(0) == 0;
        (!is_unused || state.has_failed()) && self.matches(format_args!("{}-{number}", topic.name))
    }

    fn rank(&self, (row, rates): &Rated<'_>) -> impl Ord + use<> {
        let rates = rates.filter(|_| self.is_by_rate).unwrap_or_default();
        // Floats that aren't negative are in the order of their bits.
        (row.state.has_failed(), (rates.bytes_in + rates.bytes_out).to_bits(), row.figures.bytes)
    }
}

pub(super) fn of(window: &Window, query: &Query, version: &str, is_ready: bool) -> Value {
    let (survey, now) = (&*window.now, now());
    let (topics, before) = (survey.topics(), window.before.topics());
    let all = Vec::from_iter(topics.values().flatten().map(|it| (it, window.rates(&before, it))));
    let total = |of: fn(Rates) -> f64| all.iter().flat_map(|it| it.1).fold(0.0, |n, it| n + of(it));
    let wanted = all.iter().filter(|(row, _)| query.wants(row));
    let (partitions, more_partitions) = highest(wanted.clone(), query.limit, |it| query.rank(it));
    let deletions = wanted.filter_map(|it| Some((it, deleted_in(it, now)?)));
    let (deletions, _) = highest(deletions, DELETIONS_MAX, |(_, wait)| Reverse(*wait));
    let lags = lag::of_groups(survey, &topics);
    let groups = lags.iter().filter(|it| {
        let reads_it = it.topics.iter().any(|it| query.matches(&it.progress.topic));
        reads_it || query.matches(&it.progress.group)
    });
    let (groups, more_groups) =
        highest(groups, query.limit, |it| (it.records.unwrap_or(0), it.unknown));
    json!({
        "version": version,
        "broker": survey.shared.node.0,
        "cluster_id": survey.shared.cluster_id,
        "time_ms": now.0,
        "uptime_ms": now.0 - survey.started.0,
        "window_seconds": window.seconds(),
        "problems": problems(survey, &topics, is_ready),
        "shards": survey.shards.len(),
        "connections": survey.connections(),
        "topic_count": topics.len(),
        "partition_count": all.len(),
        "group_count": lags.len(),
        "size_bytes": bytes_of(topics.values().flatten()),
        "disk_size_bytes": survey.host.disk_bytes,
        "disk_free_bytes": survey.host.disk_free_bytes,
        "retention_check_ms": survey.shared.config.retention_check_ms,
        "records_in_per_second": total(|it| it.records_in),
        "bytes_in_per_second": total(|it| it.bytes_in),
        "bytes_out_per_second": total(|it| it.bytes_out),
        "requests_per_second": window.requests(),
        "stages": Value::from_iter(STAGES.iter().filter_map(|it| stage(window, *it))),
        "partitions": Value::from_iter(partitions.into_iter().map(partition)),
        "partitions_omitted": more_partitions,
        "next_deletions": Value::from_iter(deletions.into_iter().map(|it| partition(it.0))),
        "groups": Value::from_iter(groups.into_iter().map(group)),
        "groups_omitted": more_groups,
    })
}

/// What an operator has to act on, a sentence each.
fn problems(survey: &Survey, topics: &Topics<'_>, is_ready: bool) -> Vec<String> {
    let silent = survey.shards.iter().enumerate().filter(|(_, it)| !it.is_up);
    let mut problems = Vec::from_iter(silent.map(|(shard, _)| {
        format!("Shard {shard} does not answer; its disk may hang. Its figures are old.")
    }));
    if !is_ready {
        problems.push("Starting: partitions are still being opened or recovered.".to_owned());
    }
    for (state, word) in [(State::Offline, "Offline"), (State::ReadOnly, "Read-only")] {
        let mut failed = topics.values().flatten().filter(|row| row.state == state);
        let Some(Row { topic, number, figures, .. }) = failed.next() else { continue };
        let others = match failed.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let cause = figures.cause.as_deref().unwrap_or("see the log");
        problems.push(format!("{word}: {}-{number}{others} ({cause}).", topic.name));
    }
    problems.extend(damage::problems(survey, topics, now()));
    if survey.transaction_coordinators_loading() != 0 {
        problems
            .push("Some transactional ids are not loaded, and their producers wait.".to_owned());
    }
    problems.extend(beyond_end::problems(&survey.beyond_end));
    problems.extend(mismatches::problems(survey));
    problems.extend(survey.usages.problems());
    if let Some((free, size)) = survey.host.disk_free_bytes.zip(survey.host.disk_bytes)
        && free < size / 10
    {
        problems.push("Less than 10% of the disk is free.".to_owned());
    }
    if survey.coordinators_loading() != 0 {
        problems.push("Some consumer groups are not loaded, and are missing here.".to_owned());
    }
    problems
}

fn stage(window: &Window, (name, label, meaning): (&str, &str, &str)) -> Option<Value> {
    let (within, all) = window.latencies(name)?;
    let at = |of: &Histogram<u64>, part| (!of.is_empty()).then(|| of.value_at_quantile(part));
    Some(json!({
        "name": name,
        "label": label,
        "meaning": meaning,
        "per_second": window.rate(0, within.len()),
        "p50_us": at(&within, 0.5),
        "p99_us": at(&within, 0.99),
        "p99_since_start_us": at(&all, 0.99),
    }))
}

/// How long until retention takes something, if the partition goes on growing as it does.
fn deleted_in((row, rates): &Rated<'_>, now: Timestamp) -> Option<Duration> {
    match row.figures.segments.as_ref()?.outlook {
        _ if row.state == State::Offline => None,
        Outlook::Kept => None,
        Outlook::Due(..) => Some(Duration::ZERO),
        Outlook::Ahead { at, after_bytes, .. } => {
            let by_time = at.map(|at| Duration::from_millis((at.0 - now.0).max(0).unsigned_abs()));
            let seconds = after_bytes.zip(*rates).map(|(bytes, it)| bytes as f64 / it.bytes_in);
            let by_size = seconds.and_then(|it| Duration::try_from_secs_f64(it).ok());
            by_time.into_iter().chain(by_size).chain([Duration::MAX]).min()
        }
    }
}

fn partition((Row { topic, number, state, figures, .. }, rates): &Rated<'_>) -> Value {
    let segments = figures.segments.as_ref();
    json!({
        "topic": topic.name.as_str(),
        "partition": number.0,
        "state": state.name(),
        "cause": figures.cause,
        "damaged": figures.is_damaged,
        "size_bytes": figures.bytes,
        "log_start": figures.log_start.map(|it| it.0),
        "high_watermark": figures.high_watermark.map(|it| it.0),
        "records_in_per_second": rates.map(|it| it.records_in),
        "bytes_in_per_second": rates.map(|it| it.bytes_in),
        "bytes_out_per_second": rates.map(|it| it.bytes_out),
        "segment_count": segments.map(|it| it.all.segments),
        "segments": segments.map(|it| Value::from_iter(it.runs.iter().map(run))),
        "compacted": segments.map(|it| it.is_compacted),
        "deletes_next": segments.and_then(deletion),
    })
}

fn run(Run { segments, base, end, bytes }: &Run) -> Value {
    json!({"count": segments, "base_offset": base.0, "end_offset": end.0, "size_bytes": bytes})
}

fn deletion(segments: &Segments) -> Option<Value> {
    let (going, due, at, after) = match segments.outlook {
        Outlook::Kept => return None,
        Outlook::Due(run, reason) => (run, Some(reason.to_string()), None, None),
        Outlook::Ahead { run, at, after_bytes } => (run, None, at.map(|it| it.0), after_bytes),
    };
    Some(json!({"segments": run(&going), "due_because": due, "at_ms": at, "after_bytes": after}))
}

fn group(lag: &GroupLag<'_>) -> Value {
    let (topics, more) = highest(&lag.topics, TOPICS_OF_GROUP_MAX, |it| it.records);
    json!({
        "group": bounded(&lag.progress.group),
        "state": lag.progress.state,
        "members": lag.progress.members,
        "lag": lag.records.filter(|_| lag.unknown == 0),
        "known_lag": lag.records,
        "topics": Value::from_iter(topics.iter().map(|it| &*it.progress.topic)),
        "topics_omitted": more,
    })
}
