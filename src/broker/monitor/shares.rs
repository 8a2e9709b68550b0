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
use crate::broker::state::share_partitions::{HeldUp, Stall};
use crate::coordinator::group::progress::{Progress, ShareProgress, TopicProgress};
use crate::coordinator::partition_for;
use crate::coordinator::share::{ShareKey, StateSummary};
use crate::monitor::census::Pace;
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::slow_records;
use crate::monitor::survey::Survey;
use crate::units::BrokerId;

/// The wait for other brokers. It is a part of the time that a survey waits for the shard.
const PATIENCE: Duration = Duration::from_millis(800);

/// A shard's calls that are under way to one broker. Acknowledgements wait in the same queue.
const CALLS_PER_BROKER_MAX: usize = 4;

const OUTCOMES: [&str; 5] = ["accepted", "released", "rejected", "expired", "exhausted"];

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
}

/// Runs on the shard.
pub async fn take(broker: &Rc<BrokerShard>, pace: &mut Pace) -> ShareCensus {
    let (store, mut groups) = (&broker.coordinators.groups, Vec::new());
    for id in store.partitions() {
        let mut last = None::<Arc<str>>;
        while let Some(Some(next)) = store.look(id, |it| it.share_progress_after(last.as_deref())) {
            last = Some(next.group.clone());
            groups.push(next);
            pace.keep().await;
        }
    }
    let (store, mut states) = (&broker.coordinators.shares, remote_states(broker, &groups).await);
    for id in store.partitions() {
        let mut last = None;
        while let Some(Some(next)) = store.look(id, |it| it.summary_after(last.as_ref())) {
            last = Some(next.0.clone());
            states.push(next);
            pace.keep().await;
        }
    }
    let it = &broker.shares.stats;
    ShareCensus {
        groups,
        states,
        coordinators_loading: store.loading(),
        slow_records: slow_records::of_shard(broker),
        stalled: broker.shares.stalled(),
        loaded: broker.shares.count(),
        outcomes: [&it.accepted, &it.released, &it.rejected, &it.expired, &it.exhausted]
            .map(|it| it.get()),
    }
}

/// Joins the groups of all shards with their states. Each comes with whether its shard is up.
pub fn groups(survey: &Survey) -> Vec<(Progress, bool)> {
    let fresh = survey.censuses().filter(|(_, is_up, _)| *is_up);
    let states = fresh.flat_map(|(.., it)| &it.shares.states);
    let states = HashMap::from_iter(states.map(|(key, state)| (key, state)));
    let mut all = Vec::new();
    for (_, is_up, census) in survey.censuses() {
        all.extend(
            census.shares.groups.iter().map(|it| (progress(it, &census.image, &states), is_up)),
        );
    }
    all
}

/// Writes the metrics of this broker as a leader.
pub fn write(out: &mut Exposition, survey: &Survey) {
    let shards = || survey.censuses().map(|(.., it)| &it.shares);
    let sessions = survey.shared.share_sessions().count();
    out.single("uringlog_share_sessions", "Open sessions of share consumers.", Some(sessions));
    let loaded: usize = shards().map(|it| it.loaded).sum();
    let help = "Partitions that share groups read here, counted once for each group.";
    out.single("uringlog_share_partitions", help, Some(loaded));
    let held: usize = shards().map(|it| it.slow_records.len()).sum();
    let help = "Partitions in which a slow record holds a share group up.";
    out.single("uringlog_share_partitions_held_up", help, Some(held));
    let stalled: usize = shards().map(|it| it.stalled.len()).sum();
    let help = "Partitions that give a share group no records, because its state cannot be loaded.";
    out.single("uringlog_share_partitions_stalled", help, Some(stalled));
    let series = Vec::from_iter(OUTCOMES.iter().map(|it| Labels::of("outcome", it)).zip(0_usize..));
    let help = "Records delivered to share groups, by the outcome of the delivery.";
    out.family("uringlog_share_records_total", help, &series, |at| {
        Some(shards().map(|it| it.outcomes[*at]).sum::<u64>())
    });
}

/// Asks each broker separately, so that a silent one costs only its own states.
async fn remote_states(
    broker: &Rc<BrokerShard>,
    groups: &[ShareProgress],
) -> Vec<(ShareKey, StateSummary)> {
    let image = broker.image();
    let topic = image.topic(Kind::ShareState.topic_name());
    let Some(topic) = topic.filter(|it| image.is_of_cluster() && it.partition_count() != 0) else {
        return Vec::new();
    };
    let mut by_broker = BTreeMap::<BrokerId, Vec<ShareKey>>::new();
    for key in groups.iter().flat_map(|it| &it.partitions) {
        let number = partition_for(&key.to_string(), topic.partition_count());
        let leader = topic.registration(number).and_then(|it| it.leader());
        if let Some(leader) = leader.filter(|it| *it != broker.shared.node) {
            by_broker.entry(leader).or_default().push(key.clone());
        }
    }
    let (mut calls, until) = (Vec::new(), Instant::now() + PATIENCE);
    for keys in by_broker.values() {
        let parts = keys.chunks(keys.len().div_ceil(CALLS_PER_BROKER_MAX));
        calls.extend(parts.map(|it| summarize_until(broker, it, until)));
    }
    join_all(calls).await.concat()
}

/// Asks for one group after another, since a request has only one. Returns the answers in time.
async fn summarize_until(
    broker: &Rc<BrokerShard>,
    keys: &[ShareKey],
    until: Instant,
) -> Vec<(ShareKey, StateSummary)> {
    let mut states = Vec::new();
    for keys in keys.chunk_by(|one, next| one.group == next.group) {
        let call = share_state::summarize(broker, keys.to_vec());
        let Ok(answers) = timeout_at(until, call).await else { break };
        states
            .extend(keys.iter().zip(answers).filter_map(|(key, it)| Some((key.clone(), it.ok()?))));
    }
    states
}

fn progress(
    group: &ShareProgress,
    image: &Image,
    states: &HashMap<&ShareKey, &StateSummary>,
) -> Progress {
    let of_topic = |keys: &[ShareKey]| {
        let topic = image.topic_by_id(keys[0].topic)?.name.as_str().into();
        let known = keys.iter().filter_map(|key| {
            let state = states.get(key)?;
            Some(((key.partition, state.start?), u32::try_from(state.done_count).unwrap_or(0)))
        });
        let (committed, done) = known.unzip();
        let unanswered =
            keys.iter().filter(|it| !states.contains_key(it)).map(|it| it.partition).collect();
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
    let topics = group.partitions.chunk_by(|one, next| one.topic == next.topic);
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
