//! Gathers the progress of share groups, and gives it the form that consumer groups have.
//!
//! The group coordinator reports a group. Each shard copies the states that it stores, so that no
//! shard waits for another, and asks other brokers for the remaining states of its groups.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::listing::highest;
use crate::broker::coordinators::Kind;
use crate::broker::metadata::image::Image;
use crate::broker::share_state;
use crate::broker::state::BrokerShard;
use crate::broker::state::given_up::GivenUpCounts;
use crate::broker::state::share_partitions::{SlowRecord, Stall};
use crate::coordinator::group::progress::{Progress, ShareProgress, TopicProgress};
use crate::coordinator::partition_for;
use crate::coordinator::share::{ShareKey, StateSummary};
use crate::monitor::census::TimeSlice;
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::listing::bounded;
use crate::monitor::slow_records;
use crate::monitor::survey::{ShardCensus, ShareGroup, Survey};
use crate::sorting::DynSort;
use crate::units::{BrokerId, Offset};

/// The wait for other brokers. It is a part of the time that a survey waits for the shard.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(800);

/// The number of calls that a shard may have under way to one broker. Acknowledgements wait in the
/// same queue.
const CALLS_PER_BROKER_MAX: usize = 4;

/// The status page names this many groups that have given up records.
const WARNED_GROUPS_MAX: usize = 10;

const OUTCOMES: [&str; 6] = ["accepted", "released", "rejected", "expired", "exhausted", "deleted"];

/// A shard's part in share groups: as group coordinator, as share coordinator and as leader.
pub struct ShareCensus {
    groups: Vec<ShareProgress>,
    states: Vec<(ShareKey, StateSummary)>,
    pub coordinators_loading: usize,
    /// The slow records, in the order of their keys.
    pub slow_records: Vec<SlowRecord>,
    pub stalled: Vec<(ShareKey, Stall)>,
    /// The number of share-partitions that are loaded on the shard.
    loaded: usize,
    /// The number of records with each of the [`OUTCOMES`].
    outcomes: [u64; OUTCOMES.len()],
    given_up: BTreeMap<Arc<str>, GivenUpCounts>,
}

/// Copies the shard's share groups and their states. Runs on the shard.
pub async fn take(broker: &Rc<BrokerShard>, slice: &mut TimeSlice) -> ShareCensus {
    let group_coordinators = &broker.coordinators.groups;
    let mut groups = Vec::new();
    for number in group_coordinators.partitions() {
        let mut last_name: Option<Arc<str>> = None;
        while let Some(Some(progress)) = group_coordinators
            .look(number, |coordinator| coordinator.share_progress_after(last_name.as_deref()))
        {
            last_name = Some(progress.group.clone());
            groups.push(progress);
            slice.yield_if_used_up().await;
        }
    }

    let share_coordinators = &broker.coordinators.shares;
    let mut states = remote_states(broker, &groups).await;
    for number in share_coordinators.partitions() {
        let mut last_key = None;
        while let Some(Some((key, summary))) = share_coordinators
            .look(number, |coordinator| coordinator.summary_after(last_key.as_ref()))
        {
            last_key = Some(key.clone());
            states.push((key, summary));
            slice.yield_if_used_up().await;
        }
    }

    let stats = &broker.shares.stats;
    let given_up = broker.shares.given_up.counts();
    let deleted = given_up.values().map(|counts| counts.deleted).sum();
    ShareCensus {
        groups,
        states,
        coordinators_loading: share_coordinators.loading(),
        slow_records: slow_records::of_shard(broker),
        stalled: broker.shares.stalled(),
        loaded: broker.shares.count(),
        outcomes: [
            stats.accepted.get(),
            stats.released.get(),
            stats.rejected.get(),
            stats.expired.get(),
            stats.exhausted.get(),
            deleted,
        ],
        given_up,
    }
}

/// Joins the share groups of all shards with their states.
pub fn groups(survey: &Survey) -> Vec<ShareGroup> {
    let mut states = HashMap::new();
    for shard in survey.shard_censuses().filter(|shard| shard.is_up) {
        for (key, state) in &shard.census.shares.states {
            states.insert(key, state);
        }
    }

    let mut groups = Vec::new();
    for ShardCensus { is_up, census, .. } in survey.shard_censuses() {
        for group in &census.shares.groups {
            let progress = group_progress(group, &census.image, &states);
            groups.push(ShareGroup { progress, is_shard_up: is_up });
        }
    }
    groups
}

/// Writes the metrics of this broker as a leader.
pub fn write(out: &mut Exposition, survey: &Survey) {
    let shards = || survey.censuses().map(|census| &census.shares);
    let sessions = survey.shared.share_sessions().count();
    out.single("uringlog_share_sessions", "Open sessions of share consumers.", Some(sessions));
    let loaded: usize = shards().map(|shard| shard.loaded).sum();
    let help = "Partitions that share groups read here, counted once for each group.";
    out.single("uringlog_share_partitions", help, Some(loaded));
    let held_up: usize = shards().map(|shard| shard.slow_records.len()).sum();
    let help = "Partitions in which a slow record holds a share group up.";
    out.single("uringlog_share_partitions_held_up", help, Some(held_up));
    let stalled: usize = shards().map(|shard| shard.stalled.len()).sum();
    let help = "Partitions that give a share group no records, because its state cannot be loaded.";
    out.single("uringlog_share_partitions_stalled", help, Some(stalled));
    let series: Vec<_> = OUTCOMES
        .iter()
        .enumerate()
        .map(|(index, outcome)| (Labels::of("outcome", outcome), index))
        .collect();
    let help = "Records of share groups, by the outcome of their delivery or their deletion.";
    out.family("uringlog_share_records_total", help, &series, |&index| {
        Some(shards().map(|shard| shard.outcomes[index]).sum::<u64>())
    });
    write_given_up(out, survey);
}

/// A sentence for each of the groups that have given up the most records.
pub fn warnings(survey: &Survey) -> Vec<String> {
    let total = |counts: &GivenUpCounts| counts.delivery_limit + counts.deleted;
    let groups = given_up_by_group(survey).into_iter();
    let (listed, omitted) = highest(groups, WARNED_GROUPS_MAX, |(_, counts)| total(counts));
    let mut warnings = Vec::new();
    for (group, GivenUpCounts { delivery_limit, deleted }) in listed {
        warnings.push(format!(
            "Share group {:?} has given up records since this start: {delivery_limit} at the \
             delivery limit, and {deleted} that were deleted first. The log names their offsets.",
            bounded(group)
        ));
    }
    if 0 < omitted {
        warnings.push(format!("Further share groups that have given up records: {omitted}."));
    }
    warnings
}

fn given_up_by_group(survey: &Survey) -> BTreeMap<&str, GivenUpCounts> {
    let mut by_group = BTreeMap::<&str, GivenUpCounts>::new();
    for census in survey.censuses() {
        for (group, counts) in &census.shares.given_up {
            let sum = by_group.entry(group).or_default();
            sum.delivery_limit += counts.delivery_limit;
            sum.deleted += counts.deleted;
        }
    }
    by_group
}

fn write_given_up(out: &mut Exposition, survey: &Survey) {
    let mut series = Vec::new();
    for (group, counts) in given_up_by_group(survey) {
        let labels = Labels::of("group", bounded(group));
        series.push((labels.and("cause", "delivery_limit"), counts.delivery_limit));
        series.push((labels.and("cause", "deleted"), counts.deleted));
    }
    let help = "Records that a share group has skipped without an acceptance or a rejection.";
    out.family("uringlog_share_records_given_up_total", help, &series, |count| Some(*count));
}

/// Fetches the states that other brokers store for these groups. Each broker is asked separately,
/// so that a silent broker costs only its own states.
async fn remote_states(
    broker: &Rc<BrokerShard>,
    groups: &[ShareProgress],
) -> Vec<(ShareKey, StateSummary)> {
    let image = broker.image();
    let Some(topic) = image.topic(Kind::ShareState.topic_name()) else { return Vec::new() };
    if !image.is_of_cluster() || topic.partition_count() == 0 {
        return Vec::new();
    }

    let mut by_broker = BTreeMap::<BrokerId, Vec<ShareKey>>::new();
    for key in groups.iter().flat_map(|group| &group.partitions) {
        let number = partition_for(&key.to_string(), topic.partition_count());
        let leader = topic.registration(number).and_then(|registration| registration.leader());
        if let Some(leader) = leader
            && leader != broker.shared.node
        {
            by_broker.entry(leader).or_default().push(key.clone());
        }
    }

    let mut calls = Vec::new();
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    for keys in by_broker.values() {
        let parts = keys.chunks(keys.len().div_ceil(CALLS_PER_BROKER_MAX));
        calls.extend(parts.map(|part| summarize_until(broker, part, deadline)));
    }
    join_all(calls).await.concat()
}

/// Asks for the states of one group after another, since a request can name only one group. Returns
/// the states that arrive before the deadline.
async fn summarize_until(
    broker: &Rc<BrokerShard>,
    keys: &[ShareKey],
    deadline: Instant,
) -> Vec<(ShareKey, StateSummary)> {
    let mut states = Vec::new();
    for group_keys in keys.chunk_by(|key, next| key.group == next.group) {
        let call = share_state::summarize(broker, group_keys.to_vec());
        let Ok(responses) = timeout_at(deadline, call).await else { break };
        for (key, response) in group_keys.iter().zip(responses) {
            if let Ok(summary) = response {
                states.push((key.clone(), summary));
            }
        }
    }
    states
}

/// Gives a share group the form that consumer groups have.
fn group_progress(
    group: &ShareProgress,
    image: &Image,
    states: &HashMap<&ShareKey, &StateSummary>,
) -> Progress {
    let mut keys: Vec<_> = group.partitions.iter().chain(&group.added).collect();
    keys.dyn_sort();
    let topics = keys
        .chunk_by(|key, next| key.topic == next.topic)
        .filter_map(|topic_keys| topic_progress(group, topic_keys, image, states))
        .collect();
    Progress {
        group: group.group.clone(),
        state: group.state,
        members: group.readers.len(),
        members_max: group.members_max,
        offsets: 0,
        topics,
        epoch: group.epoch,
        readers: group.readers.clone(),
        is_share: true,
    }
}

/// The group's progress in the one topic that all `keys` belong to. `None` if the topic is gone.
fn topic_progress(
    group: &ShareProgress,
    keys: &[&ShareKey],
    image: &Image,
    states: &HashMap<&ShareKey, &StateSummary>,
) -> Option<TopicProgress> {
    let topic = image.topic_by_id(keys[0].topic)?.name.as_str().into();
    let mut committed = Vec::new();
    let mut done = Vec::new();
    let mut unanswered = Vec::new();
    for key in keys {
        if group.added.binary_search(key).is_ok() {
            committed.push((key.partition, Offset(0)));
            done.push(0);
        } else if let Some(state) = states.get(key) {
            let Some(start) = state.start else { continue };
            committed.push((key.partition, start));
            done.push(u32::try_from(state.done_count).unwrap_or(0));
        } else {
            unanswered.push(key.partition);
        }
    }
    Some(TopicProgress {
        topic,
        // As in a subscribed topic, a partition without a start offset makes the lag incomplete.
        is_subscribed: true,
        committed,
        committed_at: Vec::new(),
        done,
        unanswered,
    })
}
