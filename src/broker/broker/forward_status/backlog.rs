//! The records that the forwarder has yet to pass on: those from its group's committed offsets to
//! the ends of the logs. They are counted as offsets, which include transaction markers and gaps.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::broker::coordinator_routing::{GROUPS, internal_topic};
use crate::broker::coordinators::Kind;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::forwarding::ForwardProblem;
use crate::broker::state::routing::Location;
use crate::config::{FORWARD_GROUP, ServerConfig};
use crate::coordinator::group::request::Fetch;
use crate::coordinator::group::{GroupResponse, Request};
use crate::format::names::TopicName;
use crate::forward::{Commit, Place, hub_partition};
use crate::internals::PartitionInternals;
use crate::shard::now;
use crate::units::Offset;
use crate::wire::error::ErrorCode;

/// After this time, the figures that are not measured yet stay unknown.
pub const MEASURING_TIME_MAX: Duration = Duration::from_secs(2);
/// The last part of that time, in which the shards only send what they have measured.
const RESPONSE_TIME: Duration = Duration::from_millis(400);

/// The backlog of a partition. A figure is `None` while it is unknown.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Backlog {
    /// The local topic.
    pub topic: String,
    /// The local partition.
    pub partition: i32,
    /// The way in which the settings treat the topic.
    pub state: TopicState,
    /// The offset that the forwarder's group has committed, or `None` if there is none.
    pub committed_offset: Option<i64>,
    /// The first offset that the hub lacks. It is always within the log.
    pub position: Option<i64>,
    /// The start of the first open transaction, or else the high watermark.
    pub last_stable_offset: Option<i64>,
    /// The end of the log.
    pub high_watermark: Option<i64>,
    /// The number of offsets from the position to the end.
    pub backlog_offsets: Option<u64>,
    /// Their size as they are stored.
    pub backlog_bytes: Option<u64>,
    /// The age of the first record that waits, by its timestamp. It is 0 if none waits.
    pub backlog_age_ms: Option<i64>,
    /// The hub's topic, once the partition is mapped.
    pub hub_topic: Option<String>,
    /// The partition of that topic.
    pub hub_partition: Option<i32>,
    /// The problem of the partition, or else of its topic.
    pub problem: Option<ForwardProblem>,
}

/// The way in which the settings treat a topic.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicState {
    /// The topic is forwarded.
    Forwarded,
    /// Retention waits for the forwarder, but the topic is not forwarded.
    Held,
    /// The topic is neither forwarded nor held.
    #[default]
    Excluded,
}

/// The commits of the forwarder's group, by topic and partition.
pub(crate) type Positions = BTreeMap<Arc<str>, BTreeMap<i32, Commit>>;

/// The figures to measure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Offsets,
    /// A backlog's size and age need a read.
    Sizes,
}

impl Backlog {
    /// The number of waiting offsets that are given up if all offsets before `offset` are.
    pub fn offsets_before(&self, offset: i64) -> Option<u64> {
        let count = offset.min(self.high_watermark?).saturating_sub(self.position?);
        Some(u64::try_from(count).unwrap_or(0))
    }

    /// The number of offsets that are given up if the committed offset is deleted. A partition that
    /// is forwarded loses none, because it begins again at its log start.
    pub fn offsets_lost_with_commit(&self) -> Option<u64> {
        let is_lost = self.state != TopicState::Forwarded && self.committed_offset.is_some();
        if is_lost { self.backlog_offsets } else { Some(0) }
    }

    fn set_bounds(&mut self, log_start: i64, high_watermark: i64) {
        // An offset beyond the end says nothing about the records that the log has now.
        let committed = self.committed_offset.filter(|offset| *offset <= high_watermark);
        self.position = Some(committed.unwrap_or(0).max(log_start));
        self.high_watermark = Some(high_watermark);
        self.backlog_offsets = self.offsets_before(high_watermark);
        if self.backlog_offsets == Some(0) {
            self.backlog_bytes = Some(0);
            self.backlog_age_ms = Some(0);
        }
    }
}

impl TopicState {
    pub(super) fn of(config: &ServerConfig, topic: &TopicName) -> TopicState {
        if config.forward.as_ref().is_some_and(|forward| forward.topics.matches(topic)) {
            TopicState::Forwarded
        } else if config.holds.groups_of(topic).iter().any(|group| &**group == FORWARD_GROUP) {
            TopicState::Held
        } else {
            TopicState::Excluded
        }
    }
}

/// Asks the coordinator for the forwarder's positions.
///
/// # Errors
/// The coordinator is not available.
pub(crate) async fn positions(broker: &BrokerShard) -> Result<Positions, ErrorCode> {
    let mut positions = Positions::new();
    if internal_topic(broker, Kind::Groups).is_none() {
        return Ok(positions);
    }
    let group = FORWARD_GROUP.to_owned();
    let fetch = Fetch { group, member: None, wanted: None, require_stable: false };
    let response = GROUPS.ask(broker, FORWARD_GROUP, Request::Fetch(fetch)).await?;
    let GroupResponse::Fetch(Ok(fetched)) = response else {
        return Err(ErrorCode::CoordinatorNotAvailable);
    };
    for entry in fetched {
        let Ok(Some(committed)) = entry.committed else { continue };
        let place = Place { offset: committed.offset, leader_epoch: committed.leader_epoch };
        let commit = Commit { place, metadata: committed.metadata };
        positions.entry(entry.topic).or_default().insert(entry.partition, commit);
    }
    Ok(positions)
}

/// Fetches the positions, and then [measures](measure_from) within [`MEASURING_TIME_MAX`].
pub(crate) async fn measure(
    broker: &BrokerShard,
    is_wanted: impl Fn(&Topic) -> bool,
    detail: Detail,
) -> Vec<Backlog> {
    let deadline = Instant::now() + MEASURING_TIME_MAX;
    let fetched = timeout_at(deadline - RESPONSE_TIME, positions(broker)).await;
    let positions = fetched.ok().and_then(Result::ok);
    measure_from(broker, positions.as_ref(), is_wanted, detail, deadline).await
}

/// Returns the backlogs of the wanted topics that are forwarded, are held or have a position, in
/// the order of their names. Without `positions`, all figures are unknown.
pub(crate) async fn measure_from(
    broker: &BrokerShard,
    positions: Option<&Positions>,
    is_wanted: impl Fn(&Topic) -> bool,
    detail: Detail,
    deadline: Instant,
) -> Vec<Backlog> {
    let mut backlogs = Vec::new();
    let mut by_shard = vec![Vec::new(); broker.shared.shards];
    let image = broker.image();
    for topic in image.topics().filter(|topic| is_wanted(topic)) {
        let state = TopicState::of(&broker.shared.config, &topic.name);
        let commits = positions.and_then(|positions| positions.get(topic.name.as_str()));
        if state == TopicState::Excluded && commits.is_none() {
            continue;
        }
        for number in topic.partitions() {
            let partition = number.0.cast_signed();
            let commit = commits.and_then(|commits| commits.get(&partition));
            let (hub_topic, hub_partition) = commit.and_then(hub_partition).unzip();
            let backlog = Backlog {
                topic: topic.name.to_string(),
                partition,
                state,
                committed_offset: commit.map(|commit| commit.place.offset),
                hub_topic,
                hub_partition,
                ..Backlog::default()
            };
            let location = broker.location_of(topic.id, number);
            let index = backlogs.len();
            by_shard[location.shard].push(Wanted { index, location, backlog: backlog.clone() });
            backlogs.push(backlog);
        }
    }
    if positions.is_none() {
        return backlogs;
    }

    let mut calls = Vec::new();
    for (shard, wanted) in by_shard.into_iter().enumerate() {
        if !wanted.is_empty() {
            let until = deadline - RESPONSE_TIME;
            let call = move |broker| measure_on_shard(broker, wanted, detail, until);
            calls.push(timeout_at(deadline, broker.peers.ask(shard, call)));
        }
    }
    for response in futures_util::future::join_all(calls).await {
        let Ok(Ok(measured)) = response else { continue };
        for Wanted { index, backlog, .. } in measured {
            backlogs[index] = backlog;
        }
    }
    backlogs
}

/// A partition that its shard has to measure.
#[derive(Clone)]
struct Wanted {
    /// The partition's place in the list of backlogs.
    index: usize,
    location: Location,
    backlog: Backlog,
}

/// Measures this shard's partitions. The offsets need no read, so a slow disk only hides the sizes.
async fn measure_on_shard(
    broker: Rc<BrokerShard>,
    mut wanted: Vec<Wanted>,
    detail: Detail,
    until: Instant,
) -> Vec<Wanted> {
    let _ = timeout_at(until, broker.open_all(wanted.iter().map(|wanted| wanted.location))).await;
    for Wanted { location, backlog, .. } in &mut wanted {
        let Some(log) = broker.open_partition(location.topic, location.partition) else { continue };
        let cursors = log.cursors();
        backlog.set_bounds(cursors.log_start.to_wire(), cursors.high_watermark.to_wire());
        backlog.last_stable_offset = Some(log.cell().log().last_stable().to_wire());

        if detail == Detail::Sizes
            && backlog.backlog_offsets != Some(0)
            && Instant::now() < until
            && let Some(position) = backlog.position.and_then(Offset::from_wire)
            && let Ok(Some(remainder)) = timeout_at(until, log.remainder(position)).await
        {
            backlog.backlog_bytes = Some(remainder.bytes);
            backlog.backlog_age_ms = Some(now().0.saturating_sub(remainder.since.0).max(0));
        }
    }
    wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A partition with the offsets 10 to 19.
    fn backlog(committed_offset: Option<i64>) -> Backlog {
        let mut backlog = Backlog { committed_offset, ..Backlog::default() };
        backlog.set_bounds(10, 20);
        backlog
    }

    #[test]
    fn a_position_outside_the_log_counts_from_the_log_start() {
        let commits = [None, Some(3), Some(15), Some(20), Some(21)];
        let offsets = commits.map(|committed| backlog(committed).backlog_offsets);
        assert_eq!(offsets, [10, 10, 5, 0, 10].map(Some));
    }

    #[test]
    fn only_offsets_that_wait_are_given_up() {
        let given_up = [i64::MIN, 15, 17, 99].map(|to| backlog(Some(15)).offsets_before(to));
        assert_eq!(given_up, [0, 0, 2, 5].map(Some));
    }
}
