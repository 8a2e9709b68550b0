//! Writes the metrics of `/metrics`.
//!
//! The metrics that name topics, partitions or groups have a bounded number of series. The broker's
//! totals count everything, so the most important alerts don't depend on the bound.

use std::time::Duration;

use crate::internals::Traffic;
use crate::monitor::census::State;
use crate::monitor::cluster::Member;
use crate::monitor::damage;
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::holds::HoldFigures;
use crate::monitor::lag::{self, GroupLag};
use crate::monitor::listing::{bounded, highest};
use crate::monitor::survey::{Row, Survey, Topics, bytes_of};
use crate::monitor::tiering::{self, TieredStorage};
use crate::monitor::{beyond_end, mismatches, shares, slow_records, unread};
use crate::shard::ShardStats;

/// A partition whose open transaction has this age is preferred when series are chosen. Younger
/// transactions come and go, so their partitions would keep displacing each other.
const LONG_TRANSACTION: Duration = Duration::from_secs(60);

/// A counter of traffic that exists for each topic and for each partition.
struct TrafficMetric {
    name_suffix: &'static str,
    help: &'static str,
    value: fn(Traffic) -> u64,
}

const TRAFFIC: [TrafficMetric; 3] = [
    TrafficMetric {
        name_suffix: "received_records_total",
        help: "Records appended, transaction markers included.",
        value: |traffic| traffic.records_in,
    },
    TrafficMetric {
        name_suffix: "received_bytes_total",
        help: "Bytes of batches appended.",
        value: |traffic| traffic.bytes_in,
    },
    TrafficMetric {
        name_suffix: "sent_bytes_total",
        help: "Bytes of batches read for consumers.",
        value: |traffic| traffic.bytes_out,
    },
];

/// Writes all metrics of a running broker. A metric that names topics, partitions or groups gets at
/// most `series_max` series.
pub(super) fn write(out: &mut Exposition, survey: &Survey, series_max: usize) {
    let topics = survey.topics();
    let consumed_topics = survey.consumed_topics(&topics);
    let groups = lag::of_groups(survey, &consumed_topics);
    write_shards(out, survey);
    write_host(out, survey);
    survey.usages.write(out);
    beyond_end::write(out, &survey.beyond_end);
    unread::write(out, survey, series_max);
    mismatches::write(out, survey);
    shares::write(out, survey);
    slow_records::write(out, survey, series_max);
    write_transactions(out, survey, &topics);
    write_broker(out, survey, &topics, &groups);
    TieredStorage::of(survey, &topics).write(out);
    if let Some(member) = Member::of(survey, &topics) {
        member.write(out);
    }

    let omitted_topics = write_topics(out, &topics, series_max);
    let omitted_partitions = write_partitions(out, &topics, series_max);
    let omitted_groups = write_groups(out, &groups, series_max);
    let omitted_group_topics = write_group_topics(out, &groups, series_max);
    let omitted_group_partitions = write_group_partitions(out, &groups, series_max);
    let omitted = [
        ("topic", omitted_topics),
        ("partition", omitted_partitions),
        ("group", omitted_groups),
        ("group_topic", omitted_group_topics),
        ("group_partition", omitted_group_partitions),
    ];
    let help = "Entries without series: beyond uringlog.metrics.series.max, or all of them for a \
                scraper on another host while there is no --http-token-file.";
    let omitted = omitted.map(|(kind, count)| (Labels::of("kind", kind), count));
    out.family("uringlog_series_omitted", help, &omitted, |count| Some(*count));
}

/// Writes the version, which has the form `0.1.0 (94c2d84)`.
pub(super) fn write_version(out: &mut Exposition, version: &str) {
    let (version, commit) = version.split_once(' ').unwrap_or((version, ""));
    let labels = Labels::of("version", version).and("revision", commit.trim_matches(['(', ')']));
    out.family("uringlog_build_info", "Version and commit.", &[(labels, ())], |()| Some(1));
}

fn write_shards(out: &mut Exposition, survey: &Survey) {
    let shards: Vec<_> = survey
        .shards
        .iter()
        .enumerate()
        .map(|(number, shard)| (Labels::of("shard", number), shard))
        .collect();
    let help = "0 if the shard did not answer this scrape; its series keep their last values.";
    out.family("uringlog_shard_up", help, &shards, |shard| Some(u8::from(shard.is_up)));

    // All shards list the same metrics in the same order, so the first shard supplies the names.
    let shard_stats: Vec<_> = survey
        .shard_censuses()
        .map(|shard| (Labels::of("shard", shard.shard), &shard.census.stats))
        .collect();
    let Some((_, first_stats)) = shard_stats.first() else { return };
    write_shard_values(out, &shard_stats, ShardStats::counts, "_total");
    write_shard_values(out, &shard_stats, ShardStats::gauges, "");
    for (index, ((name, _), help)) in
        first_stats.stages.iter().zip(ShardStats::STAGE_HELP).enumerate()
    {
        let series = shard_stats.iter().map(|(labels, stats)| {
            let (_, histogram) = &stats.stages[index];
            (labels, histogram)
        });
        out.histograms(&format!("uringlog_stage_{name}_seconds"), help, series);
    }
}

/// The name, help text and value of each of a shard's counters or gauges.
type ShardValues = Vec<(&'static str, &'static str, u64)>;

/// Writes a metric for each value that `list_values` returns. `shard_stats` must not be empty.
fn write_shard_values(
    out: &mut Exposition,
    shard_stats: &[(Labels, &ShardStats)],
    list_values: fn(&ShardStats) -> ShardValues,
    suffix: &str,
) {
    let series: Vec<_> =
        shard_stats.iter().map(|(labels, stats)| (labels.clone(), list_values(stats))).collect();
    let (_, first_values) = &series[0];
    for (index, (name, help, _)) in first_values.iter().enumerate() {
        out.family(&format!("uringlog_{name}{suffix}"), help, &series, |values| {
            let (.., value) = values[index];
            Some(value)
        });
    }
}

fn write_host(out: &mut Exposition, Survey { host, started, shared, .. }: &Survey) {
    let budget = shared.config.memory.bytes.map(|bytes| bytes.0);
    for (name, help, value) in [
        ("uringlog_disk_size_bytes", "Size of the data directory's file system.", host.disk_bytes),
        ("uringlog_disk_free_bytes", "Free space for the data directory.", host.disk_free_bytes),
        ("process_resident_memory_bytes", "Resident memory.", host.resident_bytes),
        ("uringlog_memory_budget_bytes", "The memory budget, if there is one.", budget),
        ("process_open_fds", "Open file descriptors.", host.descriptors),
        ("process_max_fds", "Limit of open file descriptors.", host.descriptors_max),
    ] {
        out.single(name, help, value);
    }
    let scheduler = shared.log_dir().storage.scheduler.stats();
    let latency = scheduler.latency.map(|latency| latency.as_secs_f64());
    out.single("uringlog_disk_latency_seconds", "The device's latency without a queue.", latency);
    let help = "Time during which background work has waited for the device.";
    out.single(
        "uringlog_background_wait_seconds_total",
        help,
        Some(scheduler.waited.as_secs_f64()),
    );
    let help = "Log lines that were dropped because standard error was not being read.";
    out.single("uringlog_log_lines_dropped_total", help, Some(super::dropped_lines::total()));
    let cpu = host.cpu.map(|time| time.as_secs_f64());
    out.single("process_cpu_seconds_total", "User and system CPU time.", cpu);
    out.single("process_start_time_seconds", "Start, as Unix time.", Some(started.0 / 1_000));
}

fn write_broker(
    out: &mut Exposition,
    survey: &Survey,
    topics: &Topics<'_>,
    groups: &[GroupLag<'_>],
) {
    let states = State::ALL.map(|state| (Labels::of("state", state.name()), state));
    out.family("uringlog_partitions", "Partitions by state.", &states, |state| {
        Some(topics.values().flatten().filter(|row| row.state == *state).count())
    });
    out.single("uringlog_topics", "Topics, internal ones included.", Some(topics.len()));
    let bytes = bytes_of(topics.values().flatten());
    out.single("uringlog_log_size_bytes", "Size of the .log files of all topics.", bytes);
    out.single("uringlog_connections", "Open client connections.", Some(survey.connections()));
    let acls =
        survey.censuses().map(|census| census.image.acls()).max_by_key(|acls| acls.version());
    out.single("uringlog_acls", "ACLs, enforced or not.", acls.map(|acls| acls.count()));
    let denials: u64 = survey.censuses().map(|census| census.denials).sum();
    let help = "Operations denied by the authorizer.";
    out.single("uringlog_authorization_denials_total", help, Some(denials));
    out.single("uringlog_groups", "Consumer groups and share groups.", Some(groups.len()));
    let largest_lag = groups.iter().filter_map(|group| group.records).max();
    out.single("uringlog_max_group_lag_records", "The largest lag of any group.", largest_lag);
    let help = "Partitions of the coordinators' internal topics that are not loaded.";
    let loading = survey.group_coordinators_loading()
        + survey.transaction_coordinators_loading()
        + survey.share_coordinators_loading();
    out.single("uringlog_coordinators_loading", help, Some(loading));
    damage::write(out, topics);
    write_hold_totals(out, topics);
}

/// Writes the series on holds that need no names, so that every scraper gets them.
fn write_hold_totals(out: &mut Exposition, topics: &Topics<'_>) {
    let holds = || topics.values().flatten().filter_map(|row| row.figures.hold.as_deref());
    let blocked = holds().filter(|hold| hold.refusal.is_some()).count();
    let help = "Partitions that refuse producers, because held records fill their limit.";
    out.single("uringlog_hold_blocked_partitions", help, Some(blocked));
    let fullest = holds().filter_map(HoldFigures::share_of_limit).reduce(f64::max);
    let help = "The largest share of its retention.bytes that a partition's held records take.";
    out.single("uringlog_max_held_ratio", help, fullest);
}

fn write_transactions(out: &mut Exposition, survey: &Survey, topics: &Topics<'_>) {
    let help = "Transactions that their coordinators have not finished.";
    out.single("uringlog_open_transactions", help, Some(survey.transactions().count()));
    // Only partitions know of hanging transactions, and only coordinators know of transactions in
    // unopened partitions.
    let ages_in_partitions = topics.values().flatten().filter_map(|row| Some(row.transaction?.age));
    let ages_at_coordinators = survey.transactions().map(|transaction| transaction.age);
    let oldest = ages_in_partitions.chain(ages_at_coordinators).max().unwrap_or_default();
    let help = "Age of the oldest open transaction, hanging ones included; 0 without one.";
    out.single("uringlog_oldest_open_transaction_age_seconds", help, Some(oldest.as_secs_f64()));
}

/// Writes the series of the `limit` largest topics. Returns the number of the other topics.
fn write_topics(out: &mut Exposition, topics: &Topics<'_>, limit: usize) -> usize {
    let (listed, omitted) = highest(topics, limit, |(_, rows)| magnitude(bytes_of(*rows)));
    let series = labelled(listed, |(name, _)| Labels::of("topic", name));
    let help = "Partitions of the topic.";
    out.family("uringlog_topic_partitions", help, &series, |(_, rows)| Some(rows.len()));
    let help = "Size of the topic's .log files on the disk.";
    out.family("uringlog_topic_size_bytes", help, &series, |(_, rows)| bytes_of(*rows));
    for TrafficMetric { name_suffix, help, value } in TRAFFIC {
        out.family(&format!("uringlog_topic_{name_suffix}"), help, &series, |(_, rows)| {
            Some(rows.iter().map(|row| value(row.figures.traffic)).sum::<u64>())
        });
    }
    omitted
}

/// Writes the series of the partitions whose records wait for a group.
fn write_holds(out: &mut Exposition, series: &[(Labels, &Row<'_>)]) {
    let help = "Bytes that retention keeps until a holding group has read them.";
    out.family("uringlog_partition_held_bytes", help, series, |row| {
        Some(row.figures.hold.as_ref()?.bytes)
    });
    let help = "The retention.bytes of a partition that has a hold and such a limit.";
    out.family("uringlog_partition_held_limit_bytes", help, series, |row| {
        row.figures.hold.as_ref()?.limit_bytes
    });
    let help = "1 while the partition refuses producers, because held records fill its limit.";
    out.family("uringlog_partition_hold_blocked", help, series, |row| {
        Some(u64::from(row.figures.hold.as_ref()?.refusal.is_some()))
    });
}

/// Writes the series of `limit` partitions, preferring those with a problem and then the largest.
/// Returns the number of the other partitions.
fn write_partitions(out: &mut Exposition, topics: &Topics<'_>, limit: usize) -> usize {
    let rank = |row: &&Row<'_>| {
        let has_long_transaction =
            row.transaction.is_some_and(|oldest| LONG_TRANSACTION <= oldest.age);
        (row.is_troubled(), has_long_transaction, magnitude(row.figures.bytes))
    };
    let (listed, omitted) = highest(topics.values().flatten(), limit, rank);
    let series = labelled(listed, |row| with_partition(&Labels::default(), row));
    let failed: Vec<_> = series
        .iter()
        .filter(|(_, row)| row.state.has_failed())
        .map(|(labels, row)| (labels.and("state", row.state.name()), ()))
        .collect();
    let help = "1 for a partition that is offline or read-only.";
    out.family("uringlog_partition_failed", help, &failed, |()| Some(1));
    let help = "Size of the partition's .log files on the disk.";
    out.family("uringlog_partition_size_bytes", help, &series, |row| row.figures.bytes);
    let help = "Segments of the partition, including those that are only in the bucket.";
    out.family("uringlog_partition_segments", help, &series, |row| {
        row.figures.segments.as_ref().map(|segments| segments.all.segments)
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
    let help = "First offset of the partition's oldest open transaction, while it has one.";
    let name = "uringlog_partition_oldest_open_transaction_first_offset";
    out.family(name, help, &series, |row| row.transaction.map(|oldest| oldest.first_offset));
    let help = "Age of the partition's oldest open transaction; 0 without one.";
    out.family("uringlog_partition_oldest_open_transaction_age_seconds", help, &series, |row| {
        let age = row.transaction.map_or(0.0, |oldest| oldest.age.as_secs_f64());
        let is_open = row.figures.last_stable.is_some();
        is_open.then_some(age)
    });
    for TrafficMetric { name_suffix, help, value } in TRAFFIC {
        let name = format!("uringlog_partition_{name_suffix}");
        out.family(&name, help, &series, |row| Some(value(row.figures.traffic)));
    }
    tiering::write_partitions(out, &series);
    if series.iter().any(|(_, row)| row.figures.hold.is_some()) {
        write_holds(out, &series);
    }
    if series.iter().any(|(_, row)| row.figures.replica.is_some()) {
        write_replicas(out, &series);
    }
    omitted
}

fn write_replicas(out: &mut Exposition, series: &[(Labels, &Row<'_>)]) {
    let help = "How far the replica is behind its leader's high watermark.";
    let name = "uringlog_partition_replica_lag_records";
    out.family(name, help, series, |row| row.figures.replica.as_ref()?.lag);
    let mut followers = Vec::new();
    for (labels, row) in series {
        let Some(replica) = &row.figures.replica else { continue };
        for follower in &replica.followers {
            followers.push((labels.and("follower", follower.broker), follower.lag));
        }
    }
    let help = "How far a follower is behind this broker, which leads the partition.";
    out.family("uringlog_partition_follower_lag_records", help, &followers, |lag| *lag);
}

/// Writes the series of the `limit` most urgent groups. Returns the number of the other groups.
fn write_groups(out: &mut Exposition, groups: &[GroupLag<'_>], limit: usize) -> usize {
    let (listed, omitted) = highest(groups, limit, |group| urgency(group, group.records));
    let series = labelled(listed, |group| group_label(group));
    let help = "Members of the group.";
    out.family("uringlog_group_members", help, &series, |group| Some(group.progress.members));
    let help = "Readable records after its committed offsets, or unfinished in a share group.";
    out.family("uringlog_group_lag_records", help, &series, |group| group.records);
    let help = "Partitions whose lag is unknown: read and never committed, or not readable.";
    out.family("uringlog_group_lag_unknown_partitions", help, &series, |group| {
        Some(group.unknown_partitions)
    });
    omitted
}

/// Writes the series of the `limit` most urgent pairs of a group and a topic. Returns the number of
/// the other pairs.
fn write_group_topics(out: &mut Exposition, groups: &[GroupLag<'_>], limit: usize) -> usize {
    let pairs =
        groups.iter().flat_map(|group| group.topics.iter().map(move |topic| (group, topic)));
    let (listed, omitted) = highest(pairs, limit, |(group, topic)| urgency(group, topic.records));
    let series =
        labelled(listed, |(group, topic)| group_label(group).and("topic", &topic.progress.topic));
    let help = "Lag of a group in a topic.";
    out.family("uringlog_group_topic_lag_records", help, &series, |(_, topic)| topic.records);
    omitted
}

/// Writes the series of the `limit` most urgent pairs of a group and a partition. Returns the
/// number of the other pairs.
fn write_group_partitions(out: &mut Exposition, groups: &[GroupLag<'_>], limit: usize) -> usize {
    let pairs = groups.iter().flat_map(|group| {
        let partition_lags = group.topics.iter().flat_map(|topic| topic.partitions());
        partition_lags.map(move |lag| (group, lag))
    });
    let (listed, omitted) = highest(pairs, limit, |(group, lag)| urgency(group, lag.records));
    let series = labelled(listed, |(group, lag)| with_partition(&group_label(group), lag.row));
    let help = "Lag of a group in a partition.";
    out.family("uringlog_group_partition_lag_records", help, &series, |(_, lag)| lag.records);
    let help = "A group's committed offset in a partition, or a share group's start offset.";
    out.family("uringlog_group_partition_committed_offset", help, &series, |(_, lag)| {
        Some(lag.committed)
    });
    omitted
}

/// The power of ten by which an entry is ranked. If the exact figure counted, similar entries would
/// keep displacing each other, and Prometheus would come to hold a series of each.
fn magnitude(figure: Option<u64>) -> Option<u32> {
    figure?.checked_ilog10()
}

/// Ranks groups with members first. Abandoned groups have the largest lags, and must not displace
/// them.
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
