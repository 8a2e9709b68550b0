//! Acquires the records of a ShareFetch.
//!
//! Acquiring changes state, so the result cannot be cut to a limit afterwards. The shards are
//! therefore visited one after the other. When the request waits, it waits on all shards at once.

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

/// A waiting request checks its connection, rights and settings at least at this interval.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause of a request that has found too few bytes, or that has no memory to wait with.
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// The extra time that a request without records waits for share-partitions that are being loaded.
/// The client can then take the response to mean that their start offsets are fixed.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(5);

/// The fields of a request that concern its fetch.
pub(super) struct FetchOptions {
    pub limits: ShareLimits,
    pub deadline: Instant,
    /// Whether the limit of records may split a batch.
    pub is_exact: bool,
}

impl Call<'_> {
    /// Acquires records, and waits for some if there are none.
    ///
    /// With a minimum of bytes, a pass over the shards only measures the available records. They
    /// are acquired in a further pass, once there are enough or the wait is over.
    pub(super) async fn fetch(&mut self, options: FetchOptions) {
        let broker = self.broker;
        let partition_count = self.session.partitions.len();
        // Any batch satisfies a minimum of one byte, so only a larger one needs measuring.
        let mut bytes_min = match u64::try_from(options.limits.bytes_min) {
            Ok(bytes) if bytes > 1 => bytes,
            _ => 0,
        };
        while let Some(mut fetcher) = self.new_fetcher(&options) {
            // A request that takes nothing still has its new partitions loaded.
            let takes_nothing = fetcher.demand.records_left == 0;
            if takes_nothing && self.added.is_empty() {
                return;
            }
            if fetcher.demand.config.has_dead_letters {
                self.refuse_dead_letters(options.deadline).await;
                return;
            }

            let memory_to_read = broker.fetch_memory.room_to_read(partition_count).await;
            let mut visits = self.plan_visits();
            let now = Instant::now();
            let bytes_to_find =
                if now < options.deadline { bytes_min.min(fetcher.bytes_left) } else { 0 };
            fetcher.bytes_lacking = bytes_to_find;
            for visit in &mut visits {
                self.visit(&mut fetcher, visit).await;
            }
            drop(memory_to_read);

            let is_loading = visits.iter().any(|visit| visit.is_loading);
            let has_error =
                self.response.partitions.values().any(|response| response.error.is_some());
            let deadline =
                if is_loading { options.deadline + LOAD_WAIT_MAX } else { options.deadline };
            let is_wait_over = deadline <= now || visits.is_empty() || (has_error && !is_loading);
            let has_only_measured = bytes_to_find != 0;
            if fetcher.demand.has_records || takes_nothing || (is_wait_over && !has_only_measured) {
                self.finish_fetch();
                return;
            }
            if has_only_measured && (is_wait_over || fetcher.bytes_lacking == 0) {
                // The next pass acquires the records.
                bytes_min = 0;
                continue;
            }

            // A wait on the partitions would end at once if they have some bytes or an error.
            let has_some_bytes = fetcher.bytes_lacking < bytes_to_find;
            let must_poll = has_some_bytes || has_error;
            let memory = broker.fetch_memory.room_to_wait(partition_count);
            let memory_to_wait = if must_poll { None } else { memory };
            let waiting = if memory_to_wait.is_some() {
                wait(broker, fetcher, visits, deadline.min(now + RECHECK_INTERVAL)).boxed_local()
            } else {
                drop(visits);
                sleep_until(deadline.min(now + POLL_PAUSE)).boxed_local()
            };
            if broker.stopping.unless_closing(waiting).await.is_none() {
                return;
            }
        }
    }

    /// Charges the client's quota, and remembers which partition has served the session last.
    fn finish_fetch(&self) {
        let bytes = self.response.records_length().0;
        throttle::delivered(self.broker, self.header, bytes, self.caller.connection);
        if !self.batches.is_empty() {
            self.broker.shared.share_sessions().note_last_served(&self.key, &self.session);
        }
    }

    /// Prepares one pass over the shards, with the current limits. Returns `None` once the member
    /// can no longer acknowledge the records that it would get.
    fn new_fetcher(&mut self, options: &FetchOptions) -> Option<Fetcher> {
        let broker = self.broker;
        let connection = self.caller.connection;
        let is_open = broker.shared.share_sessions().is_open(&self.key, self.session.number);
        let may_read = self.caller.may(Operation::Read, Resource::Group(&self.key.group));
        let member = Member::new(broker, self.key.clone(), self.session.number);
        self.response.lock_duration_ms = member.config.lock_duration_ms;

        let quota = throttle::burst_bytes(broker, CONSUMER_BYTE_RATE, self.header, connection);
        let bytes_max = options.limits.bytes_max.min(quota.unwrap_or(i32::MAX));
        let bytes_max = u64::try_from(bytes_max).unwrap_or(0);
        let records_max = u64::try_from(options.limits.records_max).unwrap_or(0);
        let mut records_left = if bytes_max == 0 { 0 } else { records_max };
        // Charging zero bytes only asks whether the client is over its rate.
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
            copy_bytes_left: broker.shared.copies.allowance(),
            bytes_lacking: 0,
            has_met_loading: false,
        })
    }

    /// Plans the visits to the session's partitions. The partitions that are new to the session or
    /// unavailable are added to the response.
    fn plan_visits(&mut self) -> Vec<ShardPartitions> {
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

    /// Runs the fetcher on one shard, and adds the results to the response.
    async fn visit(&mut self, fetcher: &mut Fetcher, visit: &mut ShardPartitions) {
        let has_new = visit.partitions.iter().any(|partition| partition.is_new);
        if fetcher.demand.records_left == 0 && !has_new {
            return;
        }

        let mut shard_fetcher = Fetcher { has_met_loading: false, ..fetcher.clone() };
        let partitions = visit.partitions.clone();
        let call = move |broker| async move {
            let outcomes = shard_fetcher.visit(&broker, &partitions).await;
            (outcomes, shard_fetcher)
        };
        let Ok((outcomes, updated_fetcher)) = self.broker.peers.ask(visit.shard, call).await else {
            for partition in visit.partitions.iter() {
                let name = name_of(partition.location);
                self.response.partitions.entry(name).or_default().error = Some(UNRESPONSIVE);
            }
            return;
        };
        visit.is_loading = updated_fetcher.has_met_loading;
        *fetcher = updated_fetcher;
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

    /// Warns and waits without acquiring anything, for a group that has a dead-letter topic. This
    /// broker writes no dead letters, so the records that it archived would be missing there.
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
