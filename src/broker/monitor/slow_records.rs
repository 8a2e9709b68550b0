//! Reports *slow records* in the partitions that this broker leads. A slow record is the oldest
//! unfinished record of a share group, which gets no further records until that one is finished.
//!
//! Only the leader knows who has a record's lock. It therefore reports such a record even if
//! another broker coordinates the group.

use std::cmp::Reverse;

use crate::broker::state::BrokerShard;
use crate::broker::state::share_partitions::SlowRecord;
use crate::coordinator::share::ShareKey;
use crate::monitor::diagnosis::{SLOW_RECORD_REMEDY, SlowLock, is_slow_record};
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::listing::{bounded, highest};
use crate::monitor::survey::Survey;
use crate::shard::now;
use crate::units::Timestamp;

/// The list of problems names at most this many records, and counts the others.
const NAMED_MAX: usize = 5;

/// Returns the slow records of a shard. Runs on the shard.
pub fn of_shard(broker: &BrokerShard) -> Vec<SlowRecord> {
    let mut records = broker.slow_records();
    let now = now();
    records.retain(|record| {
        let config = broker.share_config(&record.key.group);
        let quiet_ms = now.0 - record.quiet_since.0;
        // A record that outlasts a lock was renewed or delivered again. It is slow however far the
        // later records have got.
        let has_outlasted_lock = i64::from(config.lock_duration_ms) < now.0 - record.since.0;
        is_slow_record(record.window, record.done.into(), quiet_ms) || has_outlasted_lock
    });
    records
}

/// The lock on the slow record of a share-partition, if it has one and this broker leads it.
pub fn slow_lock<'a>(survey: &'a Survey, key: &ShareKey, now: Timestamp) -> Option<SlowLock<'a>> {
    survey.censuses().find_map(|census| {
        let records = &census.shares.slow_records;
        let index = records.binary_search_by(|record| record.key.cmp(key)).ok()?;
        Some(lock_of(&records[index], now))
    })
}

/// Sentences about the groups that this broker has no diagnosis of.
pub fn problems(
    survey: &Survey,
    is_diagnosed: impl Fn(&str) -> bool,
    now: Timestamp,
) -> Vec<String> {
    let undiagnosed =
        with_topic_names(survey).filter(|(record, _)| !is_diagnosed(&record.key.group));
    let (oldest, omitted) = highest(undiagnosed, NAMED_MAX, |(record, _)| Reverse(record.since.0));

    let mut sentences = Vec::new();
    for (record, topic) in oldest {
        let place = format!("{topic}-{}", record.key.partition);
        let group = bounded(&record.key.group);
        let explanation = lock_of(record, now).explanation(&place);
        sentences
            .push(format!("Group {group} lags: slow record. {explanation} {SLOW_RECORD_REMEDY}"));
    }
    if omitted != 0 {
        sentences.push(format!("Further partitions with a slow record: {omitted}."));
    }
    sentences
}

/// Writes the offsets of the `series_max` oldest slow records.
pub fn write(out: &mut Exposition, survey: &Survey, series_max: usize) {
    let (oldest, _) =
        highest(with_topic_names(survey), series_max, |(record, _)| Reverse(record.since.0));
    let mut series = Vec::new();
    for (record, topic) in oldest {
        let labels = Labels::of("group", bounded(&record.key.group))
            .and("topic", topic)
            .and("partition", record.key.partition);
        series.push((labels, record.offset));
    }
    let help = "Offset of the slow record that holds a share group up, while there is one.";
    out.family("uringlog_group_partition_slow_record_offset", help, &series, |offset| {
        Some(*offset)
    });
}

/// All slow records of a survey, each with the name of its topic.
fn with_topic_names(survey: &Survey) -> impl Iterator<Item = (&SlowRecord, &str)> {
    survey.censuses().flat_map(|census| {
        census.shares.slow_records.iter().filter_map(|record| {
            let topic = census.image.topic_by_id(record.key.topic)?;
            Some((record, topic.name.as_str()))
        })
    })
}

fn lock_of(record: &SlowRecord, now: Timestamp) -> SlowLock<'_> {
    let age_ms = (now.0 - record.since.0).max(0);
    SlowLock {
        offset: record.offset.to_wire(),
        member: &record.member,
        delivery: record.count,
        age_ms,
    }
}
