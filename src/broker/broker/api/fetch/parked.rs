//! The partitions of a session that have no news, and that its requests therefore do not visit.
//!
//! A request subscribes to a partition before it looks at it, and parks the partition if that look
//! finds nothing to tell. So every later change reaches the session's feed. A request that waits
//! begins again when the feed gets a key, and then includes that partition.

use std::sync::Arc;

use super::Readings;
use super::asker::Asker;
use super::part::{Part, Reader, RequestedPartition};
use crate::broker::clients::sessions::{Context, Terms};
use crate::broker::state::BrokerShard;
use crate::internals::PartitionInternals;
use crate::shard::{Feed, Subscription};
use crate::wire::error::ErrorCode;
use crate::wire::fetch::FetchRequest;

/// A subscription to a partition of a request.
pub struct Subscribed {
    /// Where the partition stands in the request.
    place: usize,
    subscription: Subscription,
}

impl Asker<'_> {
    /// Has a request of a session ask for the partitions that may have news.
    pub fn ask(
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
        for Subscribed { place, subscription } in readings.subscribed.drain(..) {
            let seen = readings.seen[place];
            if seen.is_quiet {
                let response = seen.respond(request.partitions[place].index, false);
                sessions.park(context, place, &response, subscription);
            }
        }
    }

    /// Returns `None` if answers can change without a change of a log: with the replica that a
    /// consumer should prefer, or with a shard that hangs.
    fn terms(&self, request: &FetchRequest, reader: &Reader) -> Option<Terms> {
        let broker = self.broker;
        if (0..broker.shared.shards).any(|shard| broker.peers.is_unresponsive(shard)) {
            return None;
        }
        let follower = match reader {
            Reader::Consumer(consumer) if consumer.nearer.is_empty() => None,
            Reader::Consumer(_) => return None,
            Reader::Follower(follower) => Some(follower.terms(broker)?),
        };
        Some(Terms {
            principal: self.connection.principal(),
            host: self.connection.peer.ip(),
            acls_version: broker.acls().version(),
            replica: request.replica,
            end: reader.end(),
            may_follow: matches!(reader, Reader::Consumer(consumer) if consumer.may_follow),
            follower,
        })
    }
}

impl Part {
    /// Subscribes to the partitions that the session may park, if their reader is at their end.
    pub fn subscribe(&self, broker: &BrokerShard) -> Vec<Subscribed> {
        let Some(feed) = &self.feed else { return Vec::new() };
        self.wanted.iter().filter_map(|wanted| self.subscribe_to(broker, feed, wanted)).collect()
    }

    fn subscribe_to(
        &self,
        broker: &BrokerShard,
        feed: &Arc<Feed>,
        RequestedPartition { place, location, asked, feed_key }: &RequestedPartition,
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
        if end.to_wire() != asked.offset {
            return None;
        }
        let subscription = partition.subscribe(feed, key, self.reader.end())?;
        Some(Subscribed { place: *place, subscription })
    }
}
