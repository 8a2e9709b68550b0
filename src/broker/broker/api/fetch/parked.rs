//! Parked partitions: the partitions of a session that have not changed, and that the session's
//! requests therefore do not visit.
//!
//! A request subscribes to a partition before it examines the partition, and parks the partition if
//! it is quiet. Because of this order, every later change reaches the session's *feed*, which
//! collects the keys of changed partitions. A waiting request begins a new round when the feed gets
//! a key, and then includes that partition.

use std::sync::Arc;

use super::Readings;
use super::asker::FetchClient;
use super::part::{Reader, RequestedPartition, ShardPart};
use crate::broker::clients::sessions::{Context, Terms};
use crate::broker::state::BrokerShard;
use crate::internals::PartitionInternals;
use crate::shard::{Feed, Subscription};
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
        RequestedPartition { request_index, location, params, feed_key }: &RequestedPartition,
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
