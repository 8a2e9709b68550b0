//! Parked partitions: the partitions of a session that have not changed, and that the session's
//! requests therefore do not visit.
//!
//! A request subscribes to a partition before it examines the partition, and parks the partition if
//! it is quiet. Because of this order, every later change reaches the session's *feed*, which
//! collects the keys of changed partitions. A waiting request begins a new round when the feed gets
//! a key, and then includes that partition.
//!
//! A consumer that keeps up has all its partitions parked before any round, if they are on its own
//! shard. Its request then waits for the feed alone, and reads only what has changed.

use std::sync::Arc;

use smallvec::SmallVec;

use super::asker::FetchClient;
use super::part::{Reader, RequestedPartition, ShardPart};
use super::quiet::Observation;
use super::{Fetch, Readings, rights};
use crate::broker::clients::sessions::{Context, Terms};
use crate::broker::state::BrokerShard;
use crate::internals::{EngineInternals, PartitionInternals};
use crate::shard::{Feed, Subscription};
use crate::units::u64_of;
use crate::wire::error::ErrorCode;
use crate::wire::fetch::FetchRequest;

/// A subscription to a partition of a request.
pub struct Subscribed {
    /// The partition's index among all partitions of the request.
    request_index: usize,
    subscription: Subscription,
}

impl FetchClient<'_> {
    /// Fills a request that continues a session with the session's partitions that are not parked.
    pub fn add_session_partitions(
        &self,
        request: &mut FetchRequest,
        context: Context,
        reader: &Reader,
    ) -> Result<(), ErrorCode> {
        let terms = self.terms(request, reader);
        self.broker.sessions.borrow_mut().ask(context, request, terms)
    }

    /// Parks the partitions that a request has subscribed to and found quiet.
    pub fn park(&self, request: &FetchRequest, context: Context, readings: &mut Readings) {
        let mut sessions = self.broker.sessions.borrow_mut();
        for Subscribed { request_index, subscription } in readings.subscribed.drain(..) {
            let observation = readings.observations[request_index];
            if observation.is_quiet {
                let index = request.partitions[request_index].index;
                let reads_committed = false;
                let response = observation.quiet_response(index, reads_committed);
                sessions.park(context, request_index, &response, subscription);
            }
        }
    }

    /// The conditions under which partitions stay parked: everything except a partition's log and
    /// fetch offset that decides its response.
    ///
    /// Returns `None` if a response can change although no log does. That happens when the
    /// consumer's preferred replica changes, or when a shard is unresponsive.
    fn terms(&self, request: &FetchRequest, reader: &Reader) -> Option<Terms> {
        let broker = self.broker;
        if (0..broker.shared.shards).any(|shard| broker.peers.is_unresponsive(shard)) {
            return None;
        }
        let follower = match reader {
            Reader::Consumer(consumer) if consumer.nearer_brokers.is_empty() => None,
            Reader::Consumer(_) => return None,
            Reader::Follower(follower) => Some(follower.terms(broker)?),
        };
        Some(Terms {
            principal: self.connection.principal(),
            host: self.connection.peer.ip(),
            acls_version: broker.acls().version(),
            replica: request.replica,
            end: reader.end(),
            may_follow: matches!(reader, Reader::Consumer(consumer) if consumer.may_read_follower),
            follower,
        })
    }
}

impl Fetch<'_> {
    /// Parks all partitions of a consumer's session, and returns its feed. Returns `None`, and
    /// parks nothing, unless each awake partition is on this shard and has no news.
    pub fn park_all(&self, request: &FetchRequest) -> Option<Arc<Feed>> {
        let Reader::Consumer(_) = self.reader else { return None };
        let broker = self.client.broker;
        let end = self.reader.end();
        let mut sessions = broker.sessions.borrow_mut();
        let feed = sessions.feed(self.session)?;

        let mut quiet = SmallVec::<_, 4>::new();
        let mut awake = request.partitions.iter().zip(sessions.last_told(self.session).ok()?);
        for group in &request.topics {
            let topic = rights::readable_topic(broker, self.caller, request, &group.key);
            for (params, last_told) in awake.by_ref().take(group.partitions) {
                let location = broker.replica_location(topic.as_deref(), params.index).ok()?;
                let partition = broker.open_partition(location.topic, location.partition)?;
                let observation = Observation::at_end(partition.summary()?, end, params)?;
                let reads_committed = false;
                if last_told.must_tell(&observation.quiet_response(params.index, reads_committed)) {
                    return None;
                }
                quiet.push(partition);
            }
        }
        drop(awake);
        broker.engine.core().stats.fetch_visits.add(u64_of(quiet.len()));
        sessions.park_requested(self.session, |request_index, key| {
            quiet[request_index].subscribe(&feed, key, end).expect("the partition has a summary")
        });
        Some(feed)
    }
}

impl ShardPart {
    /// Subscribes to each partition that the session may park, if the reader is at its end.
    pub fn subscribe(&self, broker: &BrokerShard) -> Vec<Subscribed> {
        let Some(feed) = &self.feed else { return Vec::new() };
        self.partitions
            .iter()
            .filter_map(|requested| self.subscribe_to(broker, feed, requested))
            .collect()
    }

    fn subscribe_to(
        &self,
        broker: &BrokerShard,
        feed: &Arc<Feed>,
        RequestedPartition { request_index, location, params, feed_key, .. }: &RequestedPartition,
    ) -> Option<Subscribed> {
        let key = (*feed_key)?;
        let partition = broker.open_partition(location.topic, location.partition)?;
        let summary = partition.summary()?;
        let end = match self.reader {
            Reader::Consumer(_) => self.reader.end().of_summary(&summary)?,
            // Any fetch may be the one that brings a follower into the ISR.
            Reader::Follower(follower) if !follower.is_in_isr(broker, *location) => return None,
            Reader::Follower(_) => summary.high_watermark,
        };
        if end.to_wire() != params.offset {
            return None;
        }
        let subscription = partition.subscribe(feed, key, self.reader.end())?;
        Some(Subscribed { request_index: *request_index, subscription })
    }
}
