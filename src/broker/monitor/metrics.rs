//! Which metrics there are.
//!
//! Those that name topics, partitions or groups have a bounded number of series. The totals of the
//! broker count everything, so the first alerts don't depend on the bound.

use std::time::Duration;

use crate::internals::Traffic;
use crate::monitor::census::State;
use crate::monitor::cluster::Member;
use crate::monitor::damage;
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::lag::{self, GroupLag};
use crate::monitor::listing::{bounded, highest};
use crate::monitor::survey::{Row, Survey, Topics, bytes_of};
use crate::monitor::tiering::{self, TieredStorage};
use crate::monitor::{beyond_end, mismatches, shares, slow_records};
use crate::shard::ShardStats;

/// From this age on, an open transaction keeps its partition's series within the bound. Younger
/// ones come and go, and their partitions would take turns.
const LONG_TRANSACTION: Duration = Duration::from_secs(60);

type Count = fn(Traffic) -> u64;

const TRAFFIC: [(&str, &str, Count); 3] = [
    ("received_records_total", "Records appended, transaction markers included.", |it| {
        it.records_in
    }),
    ("received_bytes_total", "Bytes of batches appended.", |it| it.bytes_in),
    ("sent_bytes_total", "Bytes of batches read for consumers.", |it| it.bytes_out),
];

/// Writes all metrics of a broker that serves, with so many series of each that has names.
pub(super) fn write(out: &mut Exposition, survey: &Survey, series_max: usize) {
    let topics = survey.topics();
    let read = survey.read_topics(&topics);
    let groups = lag::of_groups(survey, &read);
    of_shards(out, survey);
    of_host(out, survey);
    survey.usages.write(out);
    beyond_end::write(out, &survey.beyond_end);
    mismatches::write(out, survey);
    shares::write(out, survey);
    slow_records::write(out, survey, series_max);
    of_transactions(out, survey, &topics);
    of_broker(out, survey, &topics, &groups);
    TieredStorage::of(survey, &topics).write(out);
    if let Some(member) = Member::of(survey, &topics) {
        member.write(out);
    }
    let omitted = [
        ("topic", of_topics(out, &topics, series_max)),
        ("partition", of_partitions(out, &topics, series_max)),
        ("group", of_groups(out, &groups, series_max)),
        ("group_topic", of_group_topics(out, &groups, series_max)),
        ("group_partition", of_group_partitions(out, &groups, series_max)),
    ];
    let help = "Entries without series: beyond uringlog.metrics.series.max, or all of them for a \
                scraper on another host while there is no --http-token-file.";
    let omitted = omitted.map(|(kind, count)| (Labels::of("kind", kind), count));
    out.family("uringlog_series_omitted", help, &omitted, |count| Some(*count));
}

/// The version, from the form `0.1.0 (94c2d84)`.
pub(super) fn write_version(out: &mut Exposition, version: &str) {
    let (version, commit) = version.split_once(' ').unwrap_or((version, ""));
    let labels = Labels::of("version", version).and("revision", commit.trim_matches(['(', ')']));
    out.family("uringlog_build_info", "Version and commit.", &[(labels, ())], |()| Some(1));
}

fn of_shards(out: &mut Exposition, survey: &Survey) {
    let shards = survey.shards.iter().enumerate();
    let up = Vec::from_iter(shards.map(|(at, it)| (Labels::of("shard", at), u8::from(it.is_up))));
    let help = "0 if the shard did not answer this scrape; its figures are then the last known.";
    out.family("uringlog_shard_up", help, &up, |up| Some(*up));
    let stats = Vec::from_iter(survey.censuses().map(|(at, _, it)| (&up[at].0, &it.stats)));
    let Some((_, first)) = stats.first() else { return };
    for (suffix, list) in ["_total", ""].into_iter().zip([ShardStats::counts, ShardStats::gauges]) {
        let series = Vec::from_iter(stats.iter().map(|&(shard, it)| (shard.clone(), list(it))));
        for (at, (name, help, _)) in series[0].1.iter().enumerate() {
            out.family(&format!("uringlog_{name}{suffix}"), help, &series, |it| Some(it[at].2));
        }
    }
    for (at, ((name, _), help)) in first.stages.iter().zip(ShardStats::STAGE_HELP).enumerate() {
        let series = stats.iter().map(|&(shard, it)| (shard, &it.stages[at].1));
        out.histograms(&format!("uringlog_stage_{name}_seconds"), help, series);
    }
}

fn of_host(out: &mut Exposition, Survey { host, started, shared, .. }: &Survey) {
    let budget = shared.config.memory.bytes.map(|it| it.0);
    for (name, help, value) in [
        ("uringlog_disk_size_bytes", "Size of the data directory's file system.", host.disk_bytes),
        ("uringlog_disk_free_bytes", "What of it an ordinary user may fill.", host.disk_free_bytes),
        ("process_resident_memory_bytes", "Resident memory.", host.resident_bytes),
        ("uringlog_memory_budget_bytes", "The memory budget, if there is one.", budget),
        ("process_open_fds", "Open file descriptors.", host.descriptors),
        ("process_max_fds", "Limit of open file descriptors.", host.descriptors_max),
    ] {
        out.single(name, help, value);
    }
    let help = "Log lines that were dropped because standard error was not being read.";
    out.single("uringlog_log_lines_dropped_total", help, Some(super::dropped_lines::total()));
    let cpu = host.cpu.map(|it| it.as_secs_f64());
    out.single("process_cpu_seconds_total", "User and system CPU time.", cpu);
    out.single("process_start_time_seconds", "Start, as Unix time.", Some(started.0 / 1_000));
}

fn of_broker(out: &mut Exposition, survey: &Survey, topics: &Topics<'_>, groups: &[GroupLag<'_>]) {
    let states = State::ALL.map(|state| (Labels::of("state", state.name()), state));
    out.family("uringlog_partitions", "Partitions by state.", &states, |state| {
        Some(topics.values().flatten().filter(|row| row.state == *state).count())
    });
    out.single("uringlog_topics", "Topics, internal ones included.", Some(topics.len()));
    let bytes = bytes_of(topics.values().flatten());
    out.single("uringlog_log_size_bytes", "Size of the .log files of all topics.", bytes);
    out.single("uringlog_connections", "Open client connections.", Some(survey.connections()));
    let acls = survey.censuses().map(|(.., it)| it.image.acls()).max_by_key(|it| it.version());
    out.single("uringlog_acls", "ACLs, enforced or not.", acls.map(|it| it.count()));
    let denials: u64 = survey.censuses().map(|(.., it)| it.denials).sum();
    out.single(
        "uringlog_authorization_denials_total",
        "Checks of a right that failed.",
        Some(denials),
    );
    out.single("uringlog_groups", "Consumer groups and share groups.", Some(groups.len()));
    let most = groups.iter().filter_map(|it| it.records).max();
    out.single("uringlog_max_group_lag_records", "The largest lag of any group.", most);
    let help = "Partitions of the coordinators' internal topics that are not loaded.";
    let loading = survey.coordinators_loading()
        + survey.transaction_coordinators_loading()
        + survey.share_coordinators_loading();
    out.single("uringlog_coordinators_loading", help, Some(loading));
    damage::write(out, topics);
}

fn of_transactions(out: &mut Exposition, survey: &Survey, topics: &Topics<'_>) {
    let help = "Transactions that their coordinators have not finished.";
    out.single("uringlog_open_transactions", help, Some(survey.transactions().count()));
    // Only partitions know of hanging ones, and only coordinators of those in unopened partitions.
    let ages = topics.values().flatten().filter_map(|row| Some(row.transaction?.age));
    let oldest = ages.chain(survey.transactions().map(|it| it.age)).max().unwrap_or_default();
    let help = "Age of the oldest open transaction, hanging ones included; 0 without one.";
    out.single("uringlog_oldest_open_transaction_age_seconds", help, Some(oldest.as_secs_f64()));
}

fn of_topics(out: &mut Exposition, topics: &Topics<'_>, limit: usize) -> usize {
    let (listed, omitted) = highest(topics, limit, |(_, rows)| magnitude(bytes_of(*rows)));
    let series = labelled(listed, |(name, _)| Labels::of("topic", name));
    let help = "Partitions of the topic.";
    out.family("uringlog_topic_partitions", help, &series, |(_, rows)| Some(rows.len()));
    let help = "Size of its .log files.";
    out.family("uringlog_topic_size_bytes", help, &series, |(_, rows)| bytes_of(*rows));
    for (name, help, count) in TRAFFIC {
        out.family(&format!("uringlog_topic_{name}"), help, &series, |(_, rows)| {
            Some(rows.iter().map(|row| count(row.figures.traffic)).sum::<u64>())
        });
    }
    omitted
}

fn of_partitions(out: &mut Exposition, topics: &Topics<'_>, limit: usize) -> usize {
    let rank = |row: &&Row<'_>| {
        let is_held = row.transaction.is_some_and(|it| LONG_TRANSACTION <= it.age);
        (row.is_troubled(), is_held, magnitude(row.figures.bytes))
    };
    let (listed, omitted) = highest(topics.values().flatten(), limit, rank);
    let series = labelled(listed, |row| with_partition(&Labels::default(), row));
    let failed = series.iter().filter(|(_, row)| row.state.has_failed());
    let failed = Vec::from_iter(failed.map(|(it, row)| (it.and("state", row.state.name()), ())));
    let help = "1 for a partition that is offline or read-only.";
    out.family("uringlog_partition_failed", help, &failed, |()| Some(1));
    let help = "Size of its .log files.";
    out.family("uringlog_partition_size_bytes", help, &series, |row| row.figures.bytes);
    let help = "Its segments.";
    out.family("uringlog_partition_segments", help, &series, |row| {
        row.figures.segments.as_ref().map(|it| it.all.segments)
    });
    let help = "First offset that can be read.";
    out.family("uringlog_partition_log_start_offset", help, &series, |row| row.figures.log_start);
    let help = "First offset that can't be read yet.";
    out.family("uringlog_partition_high_watermark", help, &series, |row| {
        row.figures.high_watermark
    });
    let help = "Where read_committed consumers stop.";
    out.family("uringlog_partition_last_stable_offset", help, &series, |row| {
        row.figures.last_stable
    });
    let help = "First offset of its oldest open transaction, while it has one.";
    let name = "uringlog_partition_oldest_open_transaction_first_offset";
    out.family(name, help, &series, |row| row.transaction.map(|it| it.first_offset));
    let help = "Age of its oldest open transaction; 0 without one.";
    out.family("uringlog_partition_oldest_open_transaction_age_seconds", help, &series, |row| {
        let age = row.transaction.map_or(0.0, |it| it.age.as_secs_f64());
        row.figures.last_stable.map(|_| age)
    });
    for (name, help, count) in TRAFFIC {
        let name = format!("uringlog_partition_{name}");
        out.family(&name, help, &series, |row| Some(count(row.figures.traffic)));
    }
    tiering::write_partitions(out, &series);
    if series.iter().any(|(_, row)| row.figures.replica.is_some()) {
        of_replicas(out, &series);
    }
    omitted
}

fn of_replicas(out: &mut Exposition, series: &[(Labels, &Row<'_>)]) {
    let help = "How far the replica is behind its leader's high watermark.";
    let name = "uringlog_partition_replica_lag_records";
    out.family(name, help, series, |row| row.figures.replica.as_ref()?.lag);
    let mut followers = Vec::new();
    for (labels, row) in series {
        let own = row.figures.replica.iter().flat_map(|it| &it.followers);
        followers.extend(own.map(|it| (labels.and("follower", it.broker), it.lag)));
    }
    let help = "How far a follower is behind this broker, which leads the partition.";
    out.family("uringlog_partition_follower_lag_records", help, &followers, |lag| *lag);
}

fn of_groups(out: &mut Exposition, groups: &[GroupLag<'_>], limit: usize) -> usize {
    let (listed, omitted) = highest(groups, limit, |it| urgency(it, it.records));
    let series = labelled(listed, |group| group_label(group));
    let help = "Members of the group.";
    out.family("uringlog_group_members", help, &series, |it| Some(it.progress.members));
    let help = "Readable records after its committed offsets, or unfinished in a share group.";
    out.family("uringlog_group_lag_records", help, &series, |it| it.records);
    let help = "Partitions whose lag is unknown: read and never committed, or not readable.";
    out.family("uringlog_group_lag_unknown_partitions", help, &series, |it| Some(it.unknown));
    omitted
}

fn of_group_topics(out: &mut Exposition, groups: &[GroupLag<'_>], limit: usize) -> usize {
    let all = groups.iter().flat_map(|group| group.topics.iter().map(move |it| (group, it)));
    let (listed, omitted) = highest(all, limit, |(group, it)| urgency(group, it.records));
    let series = labelled(listed, |(of, it)| group_label(of).and("topic", &it.progress.topic));
    let help = "Lag of a group in a topic.";
    out.family("uringlog_group_topic_lag_records", help, &series, |(_, it)| it.records);
    omitted
}

fn of_group_partitions(out: &mut Exposition, groups: &[GroupLag<'_>], limit: usize) -> usize {
    let all = groups.iter().flat_map(|group| {
        let partitions = group.topics.iter().flat_map(|it| it.partitions());
        partitions.map(move |(row, committed, lag)| (group, row, committed, lag))
    });
    let (listed, omitted) = highest(all, limit, |(group, .., lag)| urgency(group, *lag));
    let series = labelled(listed, |(group, row, ..)| with_partition(&group_label(group), row));
    let help = "Lag of a group in a partition.";
    out.family("uringlog_group_partition_lag_records", help, &series, |(.., lag)| *lag);
    let help = "Its committed offset there, or a share group's start offset.";
    out.family("uringlog_group_partition_committed_offset", help, &series, |(.., committed, _)| {
        Some(*committed)
    });
    omitted
}

/// Entries rank by powers of ten. By the exact figure, similar ones would take turns, and
/// Prometheus would come to hold a series of each.
fn magnitude(figure: Option<u64>) -> Option<u32> {
    figure?.checked_ilog10()
}

/// Abandoned groups have the largest lags, and must not crowd out those at work.
fn urgency(group: &GroupLag<'_>, lag: Option<u64>) -> (bool, Option<u32>) {
    (group.progress.members != 0, magnitude(lag))
}

fn labelled<T>(entries: Vec<T>, labels: impl Fn(&T) -> Labels) -> Vec<(Labels, T)> {
    entries.into_iter().map(|entry| (labels(&entry), entry)).collect()
}

fn group_label(group: &GroupLag<'_>) -> Labels {
    Labels::of("group", bounded(&group.progress.group))
}

fn with_partition(labels: &Labels, row: &Row<'_>) -> Labels {
    labels.and("topic", &row.topic.name).and("partition", row.number)
}
