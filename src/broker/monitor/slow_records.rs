//! The records that hold share groups up in the partitions that this broker leads.
//!
//! Only the leader knows who has a record's lock. It therefore reports such a record even if
//! another broker coordinates the group.

use crate::broker::state::BrokerShard;
use crate::broker::state::share_partitions::HeldUp;
use crate::coordinator::share::ShareKey;
use crate::monitor::diagnosis::{Holder, SLOW_RECORD_REMEDY, is_slow_record};
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::listing::{bounded, highest};
use crate::monitor::survey::Survey;
use crate::shard::now;
use crate::units::Timestamp;

/// Records that the problems name; the others are counted.
const NAMED_MAX: usize = 5;

/// Runs on the shard. A first record that outlasts a lock was renewed or delivered again, and is
/// slow however far the others are.
pub fn of_shard(broker: &BrokerShard) -> Vec<HeldUp> {
    let mut all = broker.held_up_shares();
    let now = now();
    all.retain(|it| {
        let config = broker.share_config(&it.key.group);
        is_slow_record(it.window, it.done.into(), now.0 - it.quiet_since.0)
            || i64::from(config.lock_duration_ms) < now.0 - it.since.0
    });
    all
}

/// The lock on the slow record of a share-partition, if it has one and this broker leads it.
pub fn holder<'a>(survey: &'a Survey, key: &ShareKey, now: Timestamp) -> Option<Holder<'a>> {
    survey.censuses().find_map(|(.., census)| {
        let all = &census.shares.slow_records;
        all.binary_search_by(|it| it.key.cmp(key)).ok().map(|at| holder_of(&all[at], now))
    })
}

/// Sentences about the groups that this broker has no diagnosis of.
pub fn problems(
    survey: &Survey,
    is_diagnosed: impl Fn(&str) -> bool,
    now: Timestamp,
) -> Vec<String> {
    let all = with_topics(survey).filter(|(it, _)| !is_diagnosed(&it.key.group));
    let (named, more) = highest(all, NAMED_MAX, |(it, _)| -it.since.0);
    let sentences = named.into_iter().map(|(it, topic)| {
        let place = format!("{topic}-{}", it.key.partition);
        let group = bounded(&it.key.group);
        let explanation = holder_of(it, now).explanation(&place);
        format!("Group {group} lags: slow record. {explanation} {SLOW_RECORD_REMEDY}")
    });
    let rest = (more != 0).then(|| format!("Further partitions with a slow record: {more}."));
    sentences.chain(rest).collect()
}

/// Writes the offsets of the oldest ones.
pub fn write(out: &mut Exposition, survey: &Survey, series_max: usize) {
    let (listed, _) = highest(with_topics(survey), series_max, |(it, _)| -it.since.0);
    let series = Vec::from_iter(listed.into_iter().map(|(it, topic)| {
        let labels = Labels::of("group", bounded(&it.key.group)).and("topic", topic);
        (labels.and("partition", it.key.partition), it.offset)
    }));
    let help = "Offset of the slow record that holds a share group up, while there is one.";
    out.family("uringlog_group_partition_slow_record_offset", help, &series, |it| Some(*it));
}

fn with_topics(survey: &Survey) -> impl Iterator<Item = (&HeldUp, &str)> {
    survey.censuses().flat_map(|(.., census)| {
        let all = census.shares.slow_records.iter();
        all.filter_map(|it| Some((it, census.image.topic_by_id(it.key.topic)?.name.as_str())))
    })
}

fn holder_of(it: &HeldUp, now: Timestamp) -> Holder<'_> {
    let age_ms = (now.0 - it.since.0).max(0);
    Holder { offset: it.offset.to_wire(), member: &it.member, delivery: it.count, age_ms }
}
