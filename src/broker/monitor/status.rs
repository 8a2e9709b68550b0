//! `/status`: what the page and `uringlog top` show, as JSON. What is unknown is `null`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use hdrhistogram::Histogram;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::config::HostPort;
use crate::monitor::census::State;
use crate::monitor::cluster::Member;
use crate::monitor::damage;
use crate::monitor::groups::{self, Groups};
use crate::monitor::histories::Histories;
use crate::monitor::lag::{self, GroupLag};
use crate::monitor::listing::highest;
use crate::monitor::placement::Placement;
use crate::monitor::segments::{Outlook, Run, Segments};
use crate::monitor::survey::{Row, Survey, Topics, bytes_of};
use crate::monitor::tiering::TieredStorage;
use crate::monitor::window::{Rates, Window};
use crate::monitor::{beyond_end, earlier_settings, mismatches, slow_records, stalled_shares};
use crate::shard::now;
use crate::units::Timestamp;

/// Most partitions, and most groups, of one response.
pub const ROWS_MAX: usize = 1_000;
const ROWS_DEFAULT: usize = 20;
const DELETIONS_MAX: usize = 5;
const MEMBER_NOTE: &str = "Only this broker's replicas and groups; `uringlog cluster` and \
                           `uringlog group list` show all.";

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
    /// The one that is wanted in full.
    group: Option<String>,
}

type Rated<'a> = (&'a Row<'a>, Option<Rates>);

impl Query {
    pub fn parse(text: &str) -> Result<Query, String> {
        let usage = || {
            format!("/status takes sort=size|rate, limit=0..{ROWS_MAX}, match=TEXT, group=NAME\n")
        };
        let mut query =
            Query { is_by_rate: false, limit: ROWS_DEFAULT, part_of_name: "".into(), group: None };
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
                ("group", name) => {
                    query.group = Some(percent_decode_str(name).decode_utf8_lossy().into_owned());
                }
                _ => return Err(usage()),
            }
        }
        Ok(query)
    }

    fn matches(&self, name: impl std::fmt::Display) -> bool {
        self.part_of_name.is_empty() || name.to_string().to_lowercase().contains(&self.part_of_name)
    }

    /// The topics of the groups that are searched for.
    fn topics_of<'a>(&self, groups: &[GroupLag<'a>]) -> BTreeSet<&'a str> {
        let is_sought =
            |it: &&GroupLag<'a>| !self.part_of_name.is_empty() && self.matches(&it.progress.group);
        let topics = groups.iter().filter(is_sought).flat_map(|it| &it.topics);
        topics.map(|it| it.progress).map(|it| &*it.topic).collect()
    }

    fn wants(
        &self,
        Row { topic, number, state, figures, .. }: &Row<'_>,
        read: &BTreeSet<&str>,
    ) -> bool {
        let is_found = read.contains(topic.name.as_str())
            || self.matches(format_args!("{}-{number}", topic.name));
        let is_unused = topic.name.is_internal() && figures.bytes.unwrap_or(0) == 0;
        (!is_unused || state.has_failed()) && is_found
    }

    fn wants_placed(&self, it: &Placement<'_>, read: &BTreeSet<&str>) -> bool {
        read.contains(it.topic) || self.matches(format_args!("{}-{}", it.topic, it.partition))
    }

    fn rank(&self, (row, rates): &Rated<'_>) -> impl Ord + use<> {
        let rates = rates.filter(|_| self.is_by_rate).unwrap_or_default();
        // Floats that aren't negative are in the order of their bits.
        (row.is_troubled(), (rates.bytes_in + rates.bytes_out).to_bits(), row.figures.bytes)
    }
}

pub(super) fn of(
    window: &Window,
    histories: &Histories,
    query: &Query,
    version: &str,
    is_ready: bool,
) -> Value {
    let survey = &*window.now;
    let now = now();
    let topics = survey.topics();
    let before = window.before.topics();
    let all = Vec::from_iter(topics.values().flatten().map(|it| (it, window.rates(&before, it))));
    let total = |of: fn(Rates) -> f64| all.iter().flat_map(|it| it.1).fold(0.0, |n, it| n + of(it));
    let read_topics = survey.read_topics(&topics);
    let member = Member::of(survey, &topics);
    let lags = lag::of_groups(survey, &read_topics);
    let read = query.topics_of(&lags);
    let wanted = all.iter().filter(|(row, _)| query.wants(row, &read));
    let (partitions, more_partitions) = highest(wanted.clone(), query.limit, |it| query.rank(it));
    let deletions = wanted.filter_map(|it| Some((it, deleted_in(it, now)?)));
    let (deletions, _) = highest(deletions, DELETIONS_MAX, |(_, wait)| Reverse(*wait));
    let is_internal = |rows: &&Vec<Row<'_>>| rows.iter().any(|it| it.topic.name.is_internal());
    let internal = Vec::from_iter(topics.values().filter(is_internal).map(Vec::len));
    let internal_partitions: usize = internal.iter().sum();
    let tiered = TieredStorage::of(survey, &topics);
    let mut status = json!({
        "version": version,
        "broker": survey.shared.node.0,
        "cluster_id": survey.shared.cluster_id,
        "time_ms": now.0,
        "uptime_ms": now.0 - survey.started.0,
        "window_seconds": window.seconds(),
        "problems": problems(survey, &topics, member.as_ref(), &tiered, is_ready),
        "warnings": warnings(survey, member.as_ref()),
        "shards": survey.shards.len(),
        "connections": survey.connections(),
        "listeners": listeners(survey),
        "topic_count": topics.len() - internal.len(),
        "partition_count": all.len() - internal_partitions,
        "internal_topic_count": internal.len(),
        "internal_partition_count": internal_partitions,
        "size_bytes": bytes_of(topics.values().flatten()),
        "disk_size_bytes": survey.host.disk_bytes,
        "disk_free_bytes": survey.host.disk_free_bytes,
        "disk_used_bytes": survey.host.disk_used_bytes,
        "disk_used_percent": survey.host.disk_used_percent(),
        "retention_check_ms": survey.shared.config.retention_check_ms,
        "records_in_per_second": total(|it| it.records_in),
        "bytes_in_per_second": total(|it| it.bytes_in),
        "bytes_out_per_second": total(|it| it.bytes_out),
        "requests_per_second": window.requests(),
        "stages": Value::from_iter(STAGES.iter().filter_map(|it| stage(window, *it))),
        "partitions": Value::from_iter(partitions.into_iter().map(partition)),
        "partitions_omitted": more_partitions,
        "next_deletions": Value::from_iter(deletions.into_iter().map(|it| partition(it.0))),
    });
    if let Some(member) = &member {
        status["cluster"] = member.json(|it| query.wants_placed(it, &read), query.limit);
        status["note"] = MEMBER_NOTE.into();
    }
    if let Some(remote) = tiered.json(query.limit) {
        status["remote"] = remote;
    }
    add_groups(&mut status, &Groups { all: &lags, survey, histories, now }, query);
    status
}

/// Those that lag for a known cause are the last of the problems.
fn add_groups(status: &mut Value, groups: &Groups<'_>, query: &Query) {
    let wanted = groups.all.iter().filter(|it| {
        let reads_it = it.topics.iter().any(|it| query.matches(&it.progress.topic));
        reads_it || query.matches(&it.progress.group)
    });
    let (listed, more) = highest(wanted, query.limit, |it| (it.records.unwrap_or(0), it.unknown));
    status["group_count"] = groups.all.len().into();
    status["groups"] = Value::from_iter(listed.into_iter().map(|it| groups.row(it)));
    status["groups_omitted"] = more.into();
    let (lagging, more) = groups.lagging();
    let problems = status["problems"].as_array_mut().expect("they are a list");
    problems.extend(stalled_shares::problems(groups.survey).into_iter().map(Value::from));
    let is_diagnosed =
        |name: &str| groups.all.binary_search_by(|it| (*it.progress.group).cmp(name)).is_ok();
    problems.extend(
        slow_records::problems(groups.survey, is_diagnosed, groups.now)
            .into_iter()
            .map(Value::from),
    );
    problems.extend(lagging.iter().map(|it| it["problem"].clone()));
    problems.extend(groups::more_lagging(more).map(Value::from));
    status["lagging"] = lagging.into();
    status["lagging_omitted"] = more.into();
    if let Some(name) = &query.group {
        status["group"] = groups.opened(name, query.limit);
    }
}

/// Each with the address that its clients are told, and its own port if that is set to another.
fn listeners(survey: &Survey) -> Value {
    let both = survey.shared.config.listeners.iter().zip(&survey.shared.endpoints);
    Value::from_iter(both.map(|(listener, told)| {
        json!({
            "name": listener.name,
            "protocol": listener.protocol.name(),
            "address": HostPort { host: told.host.clone(), port: told.port }.to_string(),
            "listen_port": Some(listener.address.port).filter(|it| ![0, told.port].contains(it)),
        })
    }))
}

/// What an operator has to act on, a sentence each.
fn problems(
    survey: &Survey,
    topics: &Topics<'_>,
    member: Option<&Member<'_>>,
    tiered: &TieredStorage<'_>,
    is_ready: bool,
) -> Vec<String> {
    let silent = survey.shards.iter().enumerate().filter(|(_, it)| !it.is_up);
    let mut problems = Vec::from_iter(silent.map(|(shard, _)| {
        format!("Shard {shard} does not answer; its disk may hang. Its figures are old.")
    }));
    if !is_ready {
        problems.push("Starting: partitions are still being opened or recovered.".to_owned());
    }
    problems.extend(member.into_iter().flat_map(Member::problems));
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
    problems.extend(tiered.sentences());
    if survey.transaction_coordinators_loading() != 0 {
        problems
            .push("Some transactional ids are not loaded, and their producers wait.".to_owned());
    }
    if survey.share_coordinators_loading() != 0 {
        problems.push("Some share groups' state is not loaded, and their members wait.".to_owned());
    }
    problems.extend(beyond_end::problems(&survey.beyond_end));
    problems.extend(mismatches::problems(survey));
    problems.extend(super::dropped_lines::problem());
    problems.extend(survey.usages.problems());
    problems.extend(survey.shortages.iter().cloned());
    if survey.host.disk_used_percent().is_some_and(|it| 90 < it) {
        problems.push("Less than 10% of the disk is free.".to_owned());
    }
    if survey.coordinators_loading() != 0 {
        problems.push("Some consumer groups are not loaded, and are missing here.".to_owned());
    }
    problems
}

/// What an operator should know, although the server works.
fn warnings(survey: &Survey, member: Option<&Member<'_>>) -> Vec<String> {
    let mut warnings = earlier_settings::warnings(&survey.shared);
    warnings.extend(member.into_iter().flat_map(Member::warnings));
    if let Some(tier) = &survey.shared.tier {
        warnings.extend(tier.warnings.sentences());
    }
    warnings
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
    let mut row = json!({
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
        "segments": segments.map(runs),
        "compacted": segments.map(|it| it.is_compacted),
        "deletes_next": segments.and_then(deletion),
    });
    if let Some(replica) = &figures.replica {
        row["replica"] = replica.json();
    }
    if let Some(tiered) = &figures.tiered {
        row["remote"] = tiered.json();
    }
    row
}

fn runs(segments: &Segments) -> Value {
    Value::from_iter(segments.runs.iter().map(|it| {
        let mut drawn = run(it);
        if it.base < segments.local_base {
            drawn["only_remote"] = true.into();
        }
        drawn
    }))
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
