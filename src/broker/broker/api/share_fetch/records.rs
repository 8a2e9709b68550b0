//! Gets the records of a ShareFetch. Acquiring changes state and cannot be cut to a limit
//! afterwards, so the shards are visited one after the other. The request waits on all at once.

use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_all;
use tokio::time::{Instant, sleep_until};

use super::turns::{ShardPartitions, in_turn};
use super::{Call, name_of};
use crate::broker::api::throttle;
use crate::broker::authorization::Resource;
use crate::broker::clients::quota::CONSUMER_BYTE_RATE;
use crate::broker::shares::acknowledge::Member;
use crate::broker::shares::fetch::{Delivery, Fetcher, PartitionToFetch};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::UNRESPONSIVE;
use crate::coordinator::share::{Demand, NamedPartition, SPAN_MAX};
use crate::format::acl::Operation;
use crate::net::ResponsePart;
use crate::units::byte_count;
use crate::wire::share_fetch::ShareLimits;

/// A waiting request looks at its connection, rights and settings at least at this interval.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause of a request that has found too few bytes, or that has no memory to wait with.
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// A request without records waits so much longer for share-partitions that are being loaded. Its
/// response then means that the start offset is fixed.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(5);

/// The fields of a request that concern its fetch.
pub(super) struct FetchOptions {
    pub limits: ShareLimits,
    pub deadline: Instant,
    /// Whether the limit of records may split a batch.
    pub is_exact: bool,
}

impl Call<'_> {
    pub(super) async fn fetch(&mut self, options: FetchOptions) {
        let broker = self.broker;
        let partition_count = self.session.partitions.len();
        // Any batch satisfies a minimum of one byte, so only a larger one needs measuring.
        let mut bytes_min = match u64::try_from(options.limits.bytes_min) {
            Ok(bytes @ 2..) => bytes,
            _ => 0,
        };
        while let Some(mut fetcher) = self.fetcher(&options) {
            // A request that takes nothing still has its new partitions loaded.
            let takes_nothing = fetcher.demand.records_left == 0;
            if takes_nothing && self.added.is_empty() {
                return;
            }
            if fetcher.demand.config.has_dead_letters {
                return self.refuse_dead_letters(options.deadline).await;
            }

            let room = broker.fetch_memory.room_to_read(partition_count).await;
            let mut visits = self.visits();
            let now = Instant::now();
            let bytes_to_find =
                if now < options.deadline { bytes_min.min(fetcher.bytes_left) } else { 0 };
            fetcher.bytes_lacking = bytes_to_find;
            for visit in &mut visits {
                self.visit(&mut fetcher, visit).await;
            }
            drop(room);

            let is_loading = visits.iter().any(|visit| visit.is_loading);
            let has_error =
                self.response.partitions.values().any(|response| response.error.is_some());
            let deadline =
                if is_loading { options.deadline + LOAD_WAIT_MAX } else { options.deadline };
            let is_over = deadline <= now || visits.is_empty() || (has_error && !is_loading);
            let has_only_measured = bytes_to_find != 0;
            if fetcher.demand.has_records || takes_nothing || (is_over && !has_only_measured) {
                return self.finish_fetch();
            }
            if has_only_measured && (is_over || fetcher.bytes_lacking == 0) {
                bytes_min = 0;
                continue;
            }

            // Bytes that are too few, and errors, would end a wait at once.
            let must_poll = fetcher.bytes_lacking < bytes_to_find || has_error;
            let room = broker.fetch_memory.room_to_wait(partition_count);
            let room = if must_poll { None } else { room };
            let waiting = if room.is_some() {
                wait(broker, fetcher, visits, deadline.min(now + LOOK_EVERY)).boxed_local()
            } else {
                drop(visits);
                sleep_until(deadline.min(now + POLL_PAUSE)).boxed_local()
            };
            if broker.stopping.unless_closing(waiting).await.is_none() {
                return;
            }
        }
    }

    /// Charges the client's quota, and remembers which partition had the last turn.
    fn finish_fetch(&self) {
        let bytes = self.response.records_length().0;
        throttle::delivered(self.broker, self.header, bytes, self.caller.connection);
        if !self.batches.is_empty() {
            self.broker.shared.share_sessions().note_last_served(&self.key, &self.session);
        }
    }

    /// Returns `None` once the member can no longer acknowledge the records that it would get.
    fn fetcher(&mut self, options: &FetchOptions) -> Option<Fetcher> {
        let broker = self.broker;
        let connection = self.caller.connection;
        let is_open = broker.shared.share_sessions().is_open(&self.key, self.session.number);
        let may_read = self.caller.may(Operation::Read, Resource::Group(&self.key.group));
        let member = Member::new(broker, self.key.clone(), self.session.number);
        self.response.lock_duration_ms = member.config.lock_duration_ms;

        let quota = throttle::bytes_at_once(broker, CONSUMER_BYTE_RATE, self.header, connection);
        let bytes_max = options.limits.bytes_max.min(quota.unwrap_or(i32::MAX));
        let bytes_max = u64::try_from(bytes_max).unwrap_or(0);
        let records_max = u64::try_from(options.limits.records_max).unwrap_or(0);
        let mut records_left = if bytes_max == 0 { 0 } else { records_max };
        let wait_ms = throttle::delivered(broker, self.header, 0, connection);
        if wait_ms != 0 && records_left != 0 {
            // A client that fetches ahead still holds locks, which must outlast the pause.
            let lock_ms = u64::from(member.config.lock_duration_ms.unsigned_abs());
            self.response.throttle_ms = throttle::mute(connection, wait_ms.min(lock_ms / 4));
            records_left = 0;
        }

        if !is_open || connection.has_hung_up() || !may_read || broker.stopping.is_paused() {
            return None;
        }
        Some(Fetcher {
            session: self.key.clone(),
            demand: Demand {
                owner: member.owner,
                config: member.config,
                records_left,
                is_exact: options.is_exact,
                has_records: false,
                span_max: SPAN_MAX,
            },
            bytes_left: bytes_max.min(broker.shared.config.fetch_bytes_max.0),
            bytes_lacking: 0,
            has_met_loading: false,
        })
    }

    /// Plans the visits to the session's partitions. New and unavailable ones enter the response.
    fn visits(&mut self) -> Vec<ShardPartitions> {
        let added = std::mem::take(&mut self.added);
        let mut located = Vec::new();
        for &name in self.session.partitions.iter() {
            let location = self.locate(name);
            let is_new = added.binary_search(&name).is_ok();
            if is_new || location.is_err() {
                self.response.partitions.entry(name).or_default().error = location.err();
            }
            if let Ok(location) = location {
                located.push(PartitionToFetch { location, is_new });
            }
        }
        let visits = in_turn(located, &self.session);
        self.caller.connection.wants(visits.iter().map(|visit| visit.shard));
        visits
    }

    async fn visit(&mut self, fetcher: &mut Fetcher, visit: &mut ShardPartitions) {
        let has_new = visit.partitions.iter().any(|partition| partition.is_new);
        if fetcher.demand.records_left == 0 && !has_new {
            return;
        }
        let mut sent = Fetcher { has_met_loading: false, ..fetcher.clone() };
        let partitions = visit.partitions.clone();
        let call = move |broker| async move {
            let outcomes = sent.visit(&broker, &partitions).await;
            (outcomes, sent)
        };
        let Ok((outcomes, returned)) = self.broker.peers.ask(visit.shard, call).await else {
            for partition in visit.partitions.iter() {
                let name = name_of(partition.location);
                self.response.partitions.entry(name).or_default().error = Some(UNRESPONSIVE);
            }
            return;
        };
        visit.is_loading = returned.has_met_loading;
        *fetcher = returned;
        for (location, outcome) in outcomes {
            let name = name_of(location);
            match outcome {
                Ok(delivery) => self.deliver(name, delivery),
                Err(code) => self.response.partitions.entry(name).or_default().error = Some(code),
            }
        }
    }

    fn deliver(&mut self, name: NamedPartition, delivery: Delivery) {
        let batches = delivery.batches.into_iter();
        let parts: Vec<_> = batches.map(|batch| batch.receive(&self.broker.engine)).collect();
        let response = self.response.partitions.entry(name).or_default();
        response.error = None;
        response.records_length = byte_count(parts.iter().map(ResponsePart::length).sum());
        response.acquired = delivery.acquired;
        self.batches.insert(name, parts);
        self.session.last_served = Some(name);
    }

    /// Records that this broker archived would be missing from the dead-letter topic.
    async fn refuse_dead_letters(&self, deadline: Instant) {
        self.broker.warn_rarely(|| {
            format!(
                "share group {:?} gets no records from this broker, which writes no dead letters; \
                 delete the group's errors.deadletterqueue.topic.name",
                self.key.group
            )
        });
        self.broker.stopping.unless_closing(sleep_until(deadline)).await;
    }
}

/// Waits until one of the shards may have records, or until the deadline.
async fn wait(
    broker: &Rc<BrokerShard>,
    fetcher: Fetcher,
    visits: Vec<ShardPartitions>,
    deadline: Instant,
) {
    // A wait that ends at once must not keep the shard from its other work.
    tokio::task::coop::consume_budget().await;
    let waits = visits.into_iter().map(|ShardPartitions { shard, partitions, is_loading }| {
        let fetcher = Fetcher { has_met_loading: is_loading, ..fetcher.clone() };
        let call = move |broker: Rc<BrokerShard>| async move {
            fetcher.wait(&broker, &partitions, deadline).await
        };
        if shard == broker.shard {
            call(broker.clone()).boxed_local()
        } else {
            broker.peers.ask_while_wanted(shard, call).map(drop).boxed_local()
        }
    });
    select_all(waits).await;
}
