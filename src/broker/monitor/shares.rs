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

use crate::broker::coordinators::Kind;
use crate::broker::metadata::image::Image;
use crate::broker::share_state;
use crate::broker::state::BrokerShard;
use crate::broker::state::given_up::GivenUpCounts;
use crate::broker::state::share_partitions::{HeldUp, Stall};
use crate::coordinator::group::progress::{Progress, ShareProgress, TopicProgress};
use crate::coordinator::partition_for;
use crate::coordinator::share::{ShareKey, StateSummary};
use crate::monitor::census::Pace;
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::listing::bounded;
use crate::monitor::slow_records;
use crate::monitor::survey::Survey;
use crate::sorting::DynSort;
use crate::units::{BrokerId, Offset};

/// The wait for other brokers. It is a part of the time that a survey waits for the shard.
const PATIENCE: Duration = Duration::from_millis(800);

/// A shard's calls that are under way to one broker. Acknowledgements wait in the same queue.
const CALLS_PER_BROKER_MAX: usize = 4;

const OUTCOMES: [&str; 6] = ["accepted", "released", "rejected", "expired", "exhausted", "deleted"];

/// A shard's part in share groups: as group coordinator, as share coordinator and as leader.
pub struct ShareCensus {
    groups: Vec<ShareProgress>,
    states: Vec<(ShareKey, StateSummary)>,
    pub coordinators_loading: usize,
    /// In the order of the keys.
    pub slow_records: Vec<HeldUp>,
    pub stalled: Vec<(ShareKey, Stall)>,
    loaded: usize,
    outcomes: [u64; OUTCOMES.len()],
    given_up: BTreeMap<Arc<str>, GivenUpCounts>,
}

/// Runs on the shard.
pub async fn take(broker: &Rc<BrokerShard>, pace: &mut Pace) -> ShareCensus {
    let store = &broker.coordinators.groups;
    let mut groups = Vec::new();
    for id in store.partitions() {
        let mut last = None::<Arc<str>>;
        while let Some(Some(next)) =
            store.look(id, |coordinator| coordinator.share_progress_after(last.as_deref()))
        {
            last = Some(next.group.clone());
            groups.push(next);
            pace.keep().await;
        }
    }
    let store = &broker.coordinators.shares;
    let mut states = remote_states(broker, &groups).await;
    for id in store.partitions() {
        let mut last = None;
        while let Some(Some(next)) =
            store.look(id, |coordinator| coordinator.summary_after(last.as_ref()))
        {
            last = Some(next.0.clone());
            states.push(next);
            pace.keep().await;
        }
    }
    let stats = &broker.shares.stats;
    let given_up = broker.shares.given_up.counts();
    let deleted = given_up.values().map(|counts| counts.deleted).sum();
    ShareCensus {
        groups,
        states,
        coordinators_loading: store.loading(),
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

/// Joins the groups of all shards with their states. Each comes with whether its shard is up.
pub fn groups(survey: &Survey) -> Vec<(Progress, bool)> {
    let fresh = survey.censuses().filter(|(_, is_up, _)| *is_up);
    let states = fresh.flat_map(|(.., census)| &census.shares.states);
    let states = HashMap::from_iter(states.map(|(key, state)| (key, state)));
    let mut all = Vec::new();
    for (_, is_up, census) in survey.censuses() {
        all.extend(
            census
                .shares
                .groups
                .iter()
                .map(|group| (progress(group, &census.image, &states), is_up)),
        );
    }
    all
}

/// Writes the metrics of this broker as a leader.
pub fn write(out: &mut Exposition, survey: &Survey) {
    let shards = || survey.censuses().map(|(.., census)| &census.shares);
    let sessions = survey.shared.share_sessions().count();
    out.single("uringlog_share_sessions", "Open sessions of share consumers.", Some(sessions));
    let loaded: usize = shards().map(|shard| shard.loaded).sum();
    let help = "Partitions that share groups read here, counted once for each group.";
    out.single("uringlog_share_partitions", help, Some(loaded));
    let held: usize = shards().map(|shard| shard.slow_records.len()).sum();
    let help = "Partitions in which a slow record holds a share group up.";
    out.single("uringlog_share_partitions_held_up", help, Some(held));
    let stalled: usize = shards().map(|shard| shard.stalled.len()).sum();
    let help = "Partitions that give a share group no records, because its state cannot be loaded.";
    out.single("uringlog_share_partitions_stalled", help, Some(stalled));
    let series = Vec::from_iter(
        OUTCOMES.iter().map(|outcome| Labels::of("outcome", outcome)).zip(0_usize..),
    );
    let help = "Records of share groups, by the outcome of their delivery or their deletion.";
    out.family("uringlog_share_records_total", help, &series, |at| {
        Some(shards().map(|shard| shard.outcomes[*at]).sum::<u64>())
    });
    write_given_up(out, survey);
}

fn write_given_up(out: &mut Exposition, survey: &Survey) {
    let mut by_group = BTreeMap::<&str, GivenUpCounts>::new();
    for (.., census) in survey.censuses() {
        for (group, counts) in &census.shares.given_up {
            let sum = by_group.entry(group).or_default();
            sum.delivery_limit += counts.delivery_limit;
            sum.deleted += counts.deleted;
        }
    }
    let mut series = Vec::new();
    for (group, counts) in by_group {
        let labels = Labels::of("group", bounded(group));
        series.push((labels.and("cause", "delivery_limit"), counts.delivery_limit));
        series.push((labels.and("cause", "deleted"), counts.deleted));
    }
    let help = "Records that a share group has skipped without an acceptance or a rejection.";
    out.family("uringlog_share_records_given_up_total", help, &series, |count| Some(*count));
}

/// Asks each broker separately, so that a silent one costs only its own states.
async fn remote_states(
    broker: &Rc<BrokerShard>,
    groups: &[ShareProgress],
) -> Vec<(ShareKey, StateSummary)> {
    let image = broker.image();
    let topic = image.topic(Kind::ShareState.topic_name());
    let Some(topic) = topic.filter(|topic| image.is_of_cluster() && topic.partition_count() != 0)
    else {
        return Vec::new();
    };
    let mut by_broker = BTreeMap::<BrokerId, Vec<ShareKey>>::new();
    for key in groups.iter().flat_map(|group| &group.partitions) {
        let number = partition_for(&key.to_string(), topic.partition_count());
        let leader = topic.registration(number).and_then(|registration| registration.leader());
        if let Some(leader) = leader.filter(|leader| *leader != broker.shared.node) {
            by_broker.entry(leader).or_default().push(key.clone());
        }
    }
    let mut calls = Vec::new();
    let until = Instant::now() + PATIENCE;
    for keys in by_broker.values() {
        let parts = keys.chunks(keys.len().div_ceil(CALLS_PER_BROKER_MAX));
        calls.extend(parts.map(|part| summarize_until(broker, part, until)));
    }
    join_all(calls).await.concat()
}

/// Asks for one group after another, since a request has only one. Returns the responses in time.
async fn summarize_until(
    broker: &Rc<BrokerShard>,
    keys: &[ShareKey],
    until: Instant,
) -> Vec<(ShareKey, StateSummary)> {
    let mut states = Vec::new();
    for keys in keys.chunk_by(|one, next| one.group == next.group) {
        let call = share_state::summarize(broker, keys.to_vec());
        let Ok(responses) = timeout_at(until, call).await else { break };
        states.extend(
            keys.iter()
                .zip(responses)
                .filter_map(|(key, response)| Some((key.clone(), response.ok()?))),
        );
    }
    states
}

fn progress(
    group: &ShareProgress,
    image: &Image,
    states: &HashMap<&ShareKey, &StateSummary>,
) -> Progress {
    let of_topic = |keys: &[&ShareKey]| {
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
        // As in a subscribed topic, a partition without a start offset makes the lag incomplete.
        Some(TopicProgress {
            topic,
            is_subscribed: true,
            committed,
            committed_at: Vec::new(),
            done,
            unanswered,
        })
    };
    let mut keys = Vec::from_iter(group.partitions.iter().chain(&group.added));
    keys.dyn_sort();
    let topics = keys.chunk_by(|one, next| one.topic == next.topic);
    Progress {
        group: group.group.clone(),
        state: group.state,
        members: group.readers.len(),
        members_max: group.members_max,
        offsets: 0,
        topics: topics.filter_map(of_topic).collect(),
        epoch: group.epoch,
        readers: group.readers.clone(),
        is_share: true,
    }
}
