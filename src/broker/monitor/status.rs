//! Builds `/status`: the JSON that the status page and `uringlog top` show. Unknown values are
//! `null`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use hdrhistogram::Histogram;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::broker::forward_status::ForwardStatus;
use crate::broker::forward_status::backlog::Backlog;
use crate::config::HostPort;
use crate::disk::reserve::lacks_only_inodes;
use crate::monitor::census::State;
use crate::monitor::cluster::Member;
use crate::monitor::damage;
use crate::monitor::forward_report;
use crate::monitor::groups::{self, Groups};
use crate::monitor::histories::Histories;
use crate::monitor::lag::{self, GroupLag, TopicLag};
use crate::monitor::listing::{and_more, highest};
use crate::monitor::placement::Placement;
use crate::monitor::segments::{Outlook, Run, Segments};
use crate::monitor::survey::{Row, Survey, Topics, bytes_of};
use crate::monitor::tiering::TieredStorage;
use crate::monitor::window::{Rates, Window};
use crate::monitor::{
    beyond_end, commands, earlier_settings, mismatches, slow_records, stalled_shares, unread,
};
use crate::shard::now;
use crate::units::Timestamp;

/// The largest number of partitions, and of groups, that one response lists.
pub const ROWS_MAX: usize = 1_000;
const ROWS_DEFAULT: usize = 20;
const DELETIONS_MAX: usize = 5;
const MEMBER_NOTE: &str = "Only this broker's replicas and groups; `uringlog cluster` and \
                           `uringlog group list` show all.";

/// A stage that a request passes.
struct Stage {
    /// The name of the stage's metric.
    name: &'static str,
    /// The name for people.
    label: &'static str,
    meaning: &'static str,
}

const STAGES: [Stage; 5] = [
    Stage { name: "parse", label: "parse", meaning: "checking a producer's request" },
    Stage { name: "wait_for_turn", label: "queue", meaning: "waiting to be written" },
    Stage { name: "write", label: "write", meaning: "writing to the page cache only" },
    Stage { name: "sync", label: "sync", meaning: "writing until it is safe on disk" },
    Stage { name: "answer", label: "answer", meaning: "sending the answer" },
];

/// The parameters of a request, which select the rows of the response.
pub(super) struct Query {
    /// Whether partitions are sorted by their traffic, rather than by their size.
    sorts_by_rate: bool,
    limit: usize,
    /// The text, in lower case, that a listed name must contain.
    part_of_name: String,
    /// The group whose details are requested.
    group: Option<String>,
}

/// A request has an unknown parameter or an invalid value. The message is the response's body.
#[derive(Debug, thiserror::Error)]
#[error("/status takes sort=size|rate, limit=0..{ROWS_MAX}, match=TEXT, group=NAME\n")]
pub(super) struct InvalidQuery;

/// A partition with its traffic.
struct RatedRow<'a> {
    row: &'a Row<'a>,
    /// `None` unless the partition is known at both ends of the window.
    rates: Option<Rates>,
}

impl Query {
    pub fn parse(text: &str) -> Result<Query, InvalidQuery> {
        let mut query = Query {
            sorts_by_rate: false,
            limit: ROWS_DEFAULT,
            part_of_name: String::new(),
            group: None,
        };
        for parameter in text.replace('+', " ").split_terminator('&') {
            match parameter.split_once('=').ok_or(InvalidQuery)? {
                ("sort", "size") => query.sorts_by_rate = false,
                ("sort", "rate") => query.sorts_by_rate = true,
                ("limit", rows) => match rows.parse() {
                    Ok(limit) if limit <= ROWS_MAX => query.limit = limit,
                    _ => return Err(InvalidQuery),
                },
                ("match", part) => {
                    query.part_of_name =
                        percent_decode_str(part).decode_utf8_lossy().to_lowercase();
                }
                ("group", name) => {
                    query.group = Some(percent_decode_str(name).decode_utf8_lossy().into_owned());
                }
                _ => return Err(InvalidQuery),
            }
        }
        Ok(query)
    }

    fn matches(&self, name: impl std::fmt::Display) -> bool {
        self.part_of_name.is_empty() || name.to_string().to_lowercase().contains(&self.part_of_name)
    }

    /// The topics of the groups that a search matches. Their partitions are listed too.
    fn topics_of_matching_groups<'a>(&self, groups: &[GroupLag<'a>]) -> BTreeSet<&'a str> {
        let mut topics = BTreeSet::new();
        if self.part_of_name.is_empty() {
            return topics;
        }
        for group in groups.iter().filter(|group| self.matches(&group.progress.group)) {
            for &TopicLag { progress, .. } in &group.topics {
                topics.insert(&*progress.topic);
            }
        }
        topics
    }

    /// Whether one of this broker's partitions is listed. An empty internal partition is listed
    /// only if it has failed.
    fn wants_row(&self, row: &Row<'_>, group_topics: &BTreeSet<&str>) -> bool {
        let name = &row.topic.name;
        let is_unused = name.is_internal() && row.figures.bytes.unwrap_or(0) == 0;
        if is_unused && !row.state.has_failed() {
            return false;
        }
        group_topics.contains(name.as_str()) || self.matches(format_args!("{name}-{}", row.number))
    }

    /// Whether a partition of the cluster is listed.
    fn wants_placement(&self, placement: &Placement<'_>, group_topics: &BTreeSet<&str>) -> bool {
        let Placement { topic, partition, .. } = placement;
        group_topics.contains(topic) || self.matches(format_args!("{topic}-{partition}"))
    }

    /// Partitions with a problem rank highest. Then the traffic counts, if requested, and the size.
    fn rank(&self, rated: &RatedRow<'_>) -> impl Ord + use<> {
        let bytes_per_second = match rated.rates {
            Some(rates) if self.sorts_by_rate => rates.bytes_in + rates.bytes_out,
            _ => 0.0,
        };
        // Floats that aren't negative are in the order of their bits.
        (rated.row.is_troubled(), bytes_per_second.to_bits(), rated.row.figures.bytes)
    }
}

/// Builds the response from the newer survey of `window`, and the rates within the window.
pub(super) fn of(
    window: &Window,
    histories: &Histories,
    forward: Option<ForwardStatus>,
    query: &Query,
    version: &str,
    is_ready: bool,
) -> Value {
    let survey = &*window.now;
    let now = now();
    let topics = survey.topics();
    let earlier_topics = window.before.topics();
    let rows: Vec<_> = topics
        .values()
        .flatten()
        .map(|row| RatedRow { row, rates: window.rates(&earlier_topics, row) })
        .collect();
    let total_rates = total_rates(&rows);
    let consumed_topics = survey.consumed_topics(&topics);
    let member = Member::of(survey, &topics);
    let lags = lag::of_groups(survey, &consumed_topics);

    let group_topics = query.topics_of_matching_groups(&lags);
    let wanted_rows = rows.iter().filter(|rated| query.wants_row(rated.row, &group_topics));
    let (listed, omitted) = highest(wanted_rows.clone(), query.limit, |rated| query.rank(rated));
    let partitions: Value = listed.into_iter().map(partition_json).collect();
    let next_deletions = next_deletions(wanted_rows, now);

    let (internal_topics, internal_partitions) = count_internal(&topics);
    let stages: Value = STAGES.iter().filter_map(|stage| stage_json(window, stage)).collect();
    let tiered = TieredStorage::of(survey, &topics);
    let scheduler = survey.shared.log_dir().storage.scheduler.stats();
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
        "topic_count": topics.len() - internal_topics,
        "partition_count": rows.len() - internal_partitions,
        "internal_topic_count": internal_topics,
        "internal_partition_count": internal_partitions,
        "size_bytes": bytes_of(topics.values().flatten()),
        "disk_size_bytes": survey.host.disk_bytes,
        "disk_free_bytes": survey.host.disk_free_bytes,
        "disk_used_bytes": survey.host.disk_used_bytes,
        "disk_used_percent": survey.host.disk_used_percent(),
        "disk_latency_us": scheduler.latency.map(|latency| latency.as_micros()),
        "background_wait_ms": scheduler.waited.as_millis(),
        "retention_check_ms": survey.shared.config.retention_check_ms,
        "records_in_per_second": total_rates.records_in,
        "bytes_in_per_second": total_rates.bytes_in,
        "bytes_out_per_second": total_rates.bytes_out,
        "requests_per_second": window.requests_per_second(),
        "stages": stages,
        "partitions": partitions,
        "partitions_omitted": omitted,
        "next_deletions": next_deletions,
    });
    if let Some(member) = &member {
        status["cluster"] =
            member.json(|placement| query.wants_placement(placement, &group_topics), query.limit);
        status["note"] = MEMBER_NOTE.into();
    }
    if let Some(remote) = tiered.json(query.limit) {
        status["remote"] = remote;
    }
    if let Some(forward) = forward {
        add_forward(&mut status, forward, query);
    }
    add_groups(&mut status, &Groups { lags: &lags, survey, histories, now }, query);
    commands::add(&mut status, &survey.shared);
    status
}

/// Returns the number of internal topics, and that of their partitions.
fn count_internal(topics: &Topics<'_>) -> (usize, usize) {
    let mut internal_topics = 0;
    let mut internal_partitions = 0;
    for topic_rows in topics.values() {
        if topic_rows.iter().any(|row| row.topic.name.is_internal()) {
            internal_topics += 1;
            internal_partitions += topic_rows.len();
        }
    }
    (internal_topics, internal_partitions)
}

/// Adds the forwarder, and appends its problems.
fn add_forward(status: &mut Value, forward: ForwardStatus, query: &Query) {
    let is_wanted =
        |backlog: &Backlog| query.matches(format_args!("{}-{}", backlog.topic, backlog.partition));
    let problems = status["problems"].as_array_mut().expect("they are a list");
    problems.extend(forward_report::sentences(&forward.problems).into_iter().map(Value::from));
    status["forward"] = forward_report::json(forward, is_wanted, query.limit);
}

/// The traffic of all partitions together.
fn total_rates(rows: &[RatedRow<'_>]) -> Rates {
    let mut total = Rates::default();
    for rates in rows.iter().filter_map(|rated| rated.rates) {
        total.records_in += rates.records_in;
        total.bytes_in += rates.bytes_in;
        total.bytes_out += rates.bytes_out;
    }
    total
}

/// Lists the partitions in which retention deletes segments soonest.
fn next_deletions<'a>(rows: impl Iterator<Item = &'a RatedRow<'a>>, now: Timestamp) -> Value {
    let deletions = rows.filter_map(|rated| Some((rated, time_until_deletion(rated, now)?)));
    let (soonest, _) = highest(deletions, DELETIONS_MAX, |(_, wait)| Reverse(*wait));
    soonest.into_iter().map(|(rated, _)| partition_json(rated)).collect()
}

/// Adds the list of groups, and appends their problems. The groups that lag for a known cause come
/// last among the problems.
fn add_groups(status: &mut Value, groups: &Groups<'_>, query: &Query) {
    let wanted_groups = groups.lags.iter().filter(|lag| {
        let reads_matching_topic =
            lag.topics.iter().any(|topic| query.matches(&topic.progress.topic));
        reads_matching_topic || query.matches(&lag.progress.group)
    });
    let (listed, omitted) = highest(wanted_groups, query.limit, |lag| {
        (lag.records.unwrap_or(0), lag.unknown_partitions)
    });
    status["group_count"] = groups.lags.len().into();
    status["groups"] = listed.into_iter().map(|lag| groups.row(lag)).collect();
    status["groups_omitted"] = omitted.into();

    let (lagging, lagging_omitted) = groups.lagging();
    let is_diagnosed =
        |name: &str| groups.lags.binary_search_by(|lag| (*lag.progress.group).cmp(name)).is_ok();
    let mut share_problems = stalled_shares::problems(groups.survey);
    share_problems.extend(slow_records::problems(groups.survey, is_diagnosed, groups.now));
    let problems = status["problems"].as_array_mut().expect("they are a list");
    problems.extend(share_problems.into_iter().map(Value::from));
    problems.extend(lagging.iter().map(|group| group["problem"].clone()));
    problems.extend(groups::more_lagging(lagging_omitted).map(Value::from));
    status["lagging"] = lagging.into();
    status["lagging_omitted"] = lagging_omitted.into();

    if let Some(name) = &query.group {
        status["group"] = groups.details(name, query.limit);
    }
}

/// Lists each listener with its advertised address. `listen_port` is given only if the listener is
/// configured with another port than the advertised one.
fn listeners(survey: &Survey) -> Value {
    let mut listeners = Vec::new();
    for (listener, endpoint) in survey.shared.config.listeners.iter().zip(&survey.shared.endpoints)
    {
        let advertised = HostPort { host: endpoint.host.clone(), port: endpoint.port };
        let port = listener.address.port;
        let listen_port = if port == 0 || port == advertised.port { None } else { Some(port) };
        listeners.push(json!({
            "name": listener.name,
            "protocol": listener.protocol.name(),
            "address": advertised.to_string(),
            "listen_port": listen_port,
        }));
    }
    listeners.into()
}

/// A sentence for each problem that an operator has to act on.
fn problems(
    survey: &Survey,
    topics: &Topics<'_>,
    member: Option<&Member<'_>>,
    tiered: &TieredStorage<'_>,
    is_ready: bool,
) -> Vec<String> {
    let mut problems = Vec::new();
    for (number, shard) in survey.shards.iter().enumerate() {
        if !shard.is_up {
            problems.push(format!(
                "Shard {number} does not answer; its disk may hang. Its figures are old."
            ));
        }
    }
    if !is_ready {
        problems.push("Starting: partitions are still being opened or recovered.".to_owned());
    }
    if let Some(member) = member {
        problems.extend(member.problems());
    }
    for (state, title) in [(State::Offline, "Offline"), (State::ReadOnly, "Read-only")] {
        let mut failed = topics.values().flatten().filter(|row| row.state == state);
        let Some(Row { topic, number, figures, .. }) = failed.next() else { continue };
        let others = and_more(failed.count());
        let cause = figures.cause.as_deref().unwrap_or("see the log");
        problems.push(format!("{title}: {}-{number}{others} ({cause}).", topic.name));
    }
    problems.extend(hold_problem(topics));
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
    problems.extend(unread::problems(&survey.unread));
    problems.extend(mismatches::problems(survey));
    problems.extend(super::dropped_lines::problem());
    problems.extend(survey.usages.problems());
    problems.extend(survey.shortages.iter().cloned());
    problems.extend(disk_problem(survey));
    if survey.group_coordinators_loading() != 0 {
        problems.push("Some consumer groups are not loaded, and are missing here.".to_owned());
    }
    problems
}

/// Names the partitions that refuse producers because their backlog is at its limit.
fn hold_problem(topics: &Topics<'_>) -> Option<String> {
    let rows = topics.values().flatten();
    let mut blocked =
        rows.filter_map(|row| Some((row, row.figures.hold.as_ref()?.refusal.as_ref()?)));
    let (Row { topic, number, .. }, refusal) = blocked.next()?;
    let others = and_more(blocked.count());
    Some(format!("Producers are refused in {}-{number}{others}: {refusal}.", topic.name))
}

fn disk_problem(survey: &Survey) -> Option<String> {
    let log_dir = survey.shared.log_dir();
    let sentence = if lacks_only_inodes(log_dir.path()) {
        "The disk has no free inodes, so no file can be created."
    } else if log_dir.reserve.is_disk_full() || survey.host.disk_free_bytes == Some(0) {
        "The disk is full."
    } else if 90 < survey.host.disk_used_percent()? {
        "Less than 10% of the disk is free."
    } else {
        return None;
    };
    Some(sentence.to_owned())
}

/// A sentence for each risk that an operator should know of, although the server works.
fn warnings(survey: &Survey, member: Option<&Member<'_>>) -> Vec<String> {
    let mut warnings = earlier_settings::warnings(&survey.shared);
    warnings.extend(super::shares::warnings(survey));
    if let Some(member) = member {
        warnings.extend(member.warnings());
    }
    if let Some(tier) = &survey.shared.tier {
        warnings.extend(tier.warnings.sentences());
    }
    warnings
}

fn stage_json(window: &Window, stage: &Stage) -> Option<Value> {
    let latencies = window.latencies(stage.name)?;
    Some(json!({
        "name": stage.name,
        "label": stage.label,
        "meaning": stage.meaning,
        "per_second": window.rate(0, latencies.in_window.len()),
        "p50_us": quantile(&latencies.in_window, 0.5),
        "p99_us": quantile(&latencies.in_window, 0.99),
        "p99_since_start_us": quantile(&latencies.since_start, 0.99),
    }))
}

fn quantile(histogram: &Histogram<u64>, fraction: f64) -> Option<u64> {
    if histogram.is_empty() { None } else { Some(histogram.value_at_quantile(fraction)) }
}

/// The time until retention deletes a segment, if the partition keeps growing at its current rate.
fn time_until_deletion(rated: &RatedRow<'_>, now: Timestamp) -> Option<Duration> {
    if rated.row.state == State::Offline {
        return None;
    }
    match rated.row.figures.segments.as_ref()?.outlook {
        Outlook::Kept => None,
        Outlook::Due(..) => Some(Duration::ZERO),
        Outlook::Ahead { at, after_bytes, .. } => {
            let mut wait = Duration::MAX;
            if let Some(expires_at) = at {
                wait = Duration::from_millis((expires_at.0 - now.0).max(0).unsigned_abs());
            }
            // Without traffic the quotient is not finite, and the conversion fails.
            if let Some(bytes) = after_bytes
                && let Some(rates) = rated.rates
                && let Ok(until_full) = Duration::try_from_secs_f64(bytes as f64 / rates.bytes_in)
            {
                wait = wait.min(until_full);
            }
            Some(wait)
        }
    }
}

fn partition_json(rated: &RatedRow<'_>) -> Value {
    let Row { topic, number, state, figures, .. } = rated.row;
    let rates = rated.rates;
    let segments = figures.segments.as_ref();
    let mut row = json!({
        "topic": topic.name.as_str(),
        "partition": number.0,
        "state": state.name(),
        "cause": figures.cause,
        "damaged": figures.is_damaged,
        "size_bytes": figures.bytes,
        "log_start": figures.log_start.map(|offset| offset.0),
        "high_watermark": figures.high_watermark.map(|offset| offset.0),
        "records_in_per_second": rates.map(|rates| rates.records_in),
        "bytes_in_per_second": rates.map(|rates| rates.bytes_in),
        "bytes_out_per_second": rates.map(|rates| rates.bytes_out),
        "segment_count": segments.map(|segments| segments.all.segments),
        "segments": segments.map(runs_json),
        "compacted": segments.map(|segments| segments.is_compacted),
        "deletes_next": segments.and_then(deletion_json),
    });
    if let Some(replica) = &figures.replica {
        row["replica"] = replica.json();
    }
    if let Some(hold) = &figures.hold {
        row["hold"] = hold.json();
    }
    if let Some(tiered) = &figures.tiered {
        row["remote"] = tiered.json();
    }
    row
}

fn runs_json(segments: &Segments) -> Value {
    let mut runs = Vec::new();
    for run in &segments.runs {
        let mut json = run_json(run);
        if run.base < segments.local_base {
            json["only_remote"] = true.into();
        }
        runs.push(json);
    }
    runs.into()
}

fn run_json(Run { segments, base, end, bytes }: &Run) -> Value {
    json!({"count": segments, "base_offset": base.0, "end_offset": end.0, "size_bytes": bytes})
}

fn deletion_json(segments: &Segments) -> Option<Value> {
    match segments.outlook {
        Outlook::Kept => None,
        Outlook::Due(run, reason) => Some(json!({
            "segments": run_json(&run),
            "due_because": reason.to_string(),
            "at_ms": null,
            "after_bytes": null,
        })),
        Outlook::Ahead { run, at, after_bytes } => Some(json!({
            "segments": run_json(&run),
            "due_because": null,
            "at_ms": at.map(|time| time.0),
            "after_bytes": after_bytes,
        })),
    }
}
