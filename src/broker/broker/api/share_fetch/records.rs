//! Gets the records of a ShareFetch. Acquiring changes state and cannot be cut to a limit
//! afterwards, so the shards are visited one after the other. The request waits on all at once.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_all;
use tokio::time::{Instant, sleep_until};

use super::{Call, name_of};
use crate::broker::api::throttle;
use crate::broker::authorization::Resource;
use crate::broker::clients::quota::CONSUMER_BYTE_RATE;
use crate::broker::shares::acknowledge::Member;
use crate::broker::shares::fetch::{Delivery, Fetcher, Wanted};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::UNRESPONSIVE;
use crate::coordinator::share::{Demand, SPAN_MAX};
use crate::format::acl::Operation;
use crate::net::AnswerPart;
use crate::units::{byte_count, u64_of, usize_of};
use crate::wire::share_fetch::ShareLimits;

/// A waiting request looks at its connection, rights and settings at least at this interval.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause of a request that has found too few bytes, or that has no memory to wait with.
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// A request without records waits so much longer for share-partitions that are being loaded. Its
/// answer then means that the start offset is fixed.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(5);

/// The fields of a request that concern its fetch.
pub(super) struct Asked {
    pub limits: ShareLimits,
    pub deadline: Instant,
    pub is_exact: bool,
    pub epoch: i32,
}

/// The partitions of a session that one shard leads.
struct Part {
    shard: usize,
    wanted: Arc<[Wanted]>,
    is_loading: bool,
}

impl Call<'_> {
    pub(super) async fn fetch(&mut self, asked: Asked) {
        let (broker, count) = (self.broker, self.session.partitions.len());
        let mut bytes_min = u64::try_from(asked.limits.bytes_min).ok().filter(|it| 1 < *it);
        while let Some(mut fetcher) = self.fetcher(&asked) {
            // A request that takes nothing still has its new partitions loaded.
            let takes_nothing = fetcher.demand.records_left == 0;
            if takes_nothing && self.added.is_empty() {
                return;
            }
            if fetcher.demand.config.has_dead_letters {
                return self.refuse_dead_letters(asked.deadline).await;
            }
            let room = broker.fetch_memory.room_to_read(count).await;
            let (mut parts, now) = (self.parts(asked.epoch), Instant::now());
            let lacked =
                bytes_min.filter(|_| now < asked.deadline).unwrap_or(0).min(fetcher.bytes_left);
            fetcher.bytes_lacking = lacked;
            for part in &mut parts {
                self.visit(&mut fetcher, part).await;
            }
            drop(room);
            let is_loading = parts.iter().any(|it| it.is_loading);
            let has_error = self.answer.partitions.values().any(|it| it.error.is_some());
            let deadline = asked.deadline + if is_loading { LOAD_WAIT_MAX } else { Duration::ZERO };
            let is_over = deadline <= now || parts.is_empty() || (has_error && !is_loading);
            if fetcher.demand.has_records || takes_nothing || (is_over && lacked == 0) {
                let bytes = self.answer.records_length().0;
                throttle::delivered(broker, self.header, bytes, self.caller.connection);
                return;
            }
            if lacked != 0 && (is_over || fetcher.bytes_lacking == 0) {
                bytes_min = None;
                continue;
            }
            let room = broker
                .fetch_memory
                .room_to_wait(count)
                .filter(|_| fetcher.bytes_lacking == lacked && !has_error);
            let waiting = match room {
                Some(_) => {
                    wait(broker, fetcher, parts, deadline.min(now + LOOK_EVERY)).boxed_local()
                }
                None => {
                    drop(parts);
                    sleep_until(deadline.min(now + POLL_PAUSE)).boxed_local()
                }
            };
            if broker.stopping.unless_closing(waiting).await.is_none() {
                return;
            }
        }
    }

    /// Returns `None` once the member can no longer acknowledge the records that it would get.
    fn fetcher(&mut self, Asked { limits, is_exact, .. }: &Asked) -> Option<Fetcher> {
        let (broker, number) = (self.broker, self.session.number);
        let is_open = broker.shared.share_sessions().is_open(&self.key, number);
        let may_read = self.caller.may(Operation::Read, Resource::Group(&self.key.group));
        let Member { owner, config, .. } = Member::new(broker, self.key.clone(), number);
        self.answer.lock_duration_ms = config.lock_duration_ms;
        let (header, connection) = (self.header, self.caller.connection);
        let quota = throttle::bytes_at_once(broker, CONSUMER_BYTE_RATE, header, connection);
        let bytes_max = u64::try_from(limits.bytes_max.min(quota.unwrap_or(i32::MAX))).unwrap_or(0);
        let mut records_left =
            u64::try_from(limits.records_max).ok().filter(|_| bytes_max != 0).unwrap_or(0);
        let wait_ms = throttle::delivered(broker, header, 0, connection);
        if wait_ms != 0 && records_left != 0 {
            // A client that fetches ahead still holds locks, which must outlast the pause.
            let wait_ms = wait_ms.min(u64::from(config.lock_duration_ms.unsigned_abs()) / 4);
            (self.answer.throttle_ms, records_left) = (throttle::mute(connection, wait_ms), 0);
        }
        let is_there = is_open && !connection.has_hung_up();
        (is_there && may_read && !broker.stopping.is_paused()).then(|| Fetcher {
            session: self.key.clone(),
            demand: Demand {
                owner,
                config,
                records_left,
                is_exact: *is_exact,
                has_records: false,
                span_max: SPAN_MAX,
            },
            bytes_left: bytes_max.min(broker.shared.config.fetch_bytes_max.0),
            bytes_lacking: 0,
            has_met_loading: false,
        })
    }

    /// Splits the session's partitions by shards. Each request begins with another partition, so
    /// that none waits for ever behind busy ones.
    fn parts(&mut self, epoch: i32) -> Vec<Part> {
        let (all, added) = (self.session.partitions.clone(), std::mem::take(&mut self.added));
        // A hash keeps a client's rhythm of fetches and acknowledgements from skipping partitions.
        let turn = crc32c::crc32c_append(epoch.cast_unsigned(), &self.session.number.to_be_bytes());
        let (last, first) = all.split_at(usize_of(u64::from(turn) % u64_of(all.len().max(1))));
        let (mut by_shard, mut order) = (vec![Vec::new(); self.broker.shared.shards], Vec::new());
        for name in first.iter().chain(last) {
            let (located, is_new) = (self.locate(*name), added.binary_search(name).is_ok());
            if is_new || located.is_err() {
                self.answer.partitions.entry(*name).or_default().error = located.err();
            }
            if let Ok(location) = located {
                order.extend(by_shard[location.shard].is_empty().then_some(location.shard));
                by_shard[location.shard].push(Wanted { location, is_new });
            }
        }
        self.caller.connection.wants(order.iter().copied());
        let part =
            |shard: usize| Part { shard, wanted: by_shard[shard][..].into(), is_loading: false };
        order.into_iter().map(part).collect()
    }

    async fn visit(&mut self, fetcher: &mut Fetcher, part: &mut Part) {
        if fetcher.demand.records_left == 0 && part.wanted.iter().all(|it| !it.is_new) {
            return;
        }
        let (mut sent, wanted) =
            (Fetcher { has_met_loading: false, ..fetcher.clone() }, part.wanted.clone());
        let call = move |broker| async move { (sent.visit(&broker, &wanted).await, sent) };
        let outcomes = match self.broker.peers.ask(part.shard, call).await {
            Ok((outcomes, left)) => {
                (part.is_loading, *fetcher) = (left.has_met_loading, left);
                outcomes
            }
            Err(_) => part.wanted.iter().map(|it| (it.location, Err(UNRESPONSIVE))).collect(),
        };
        for (location, outcome) in outcomes {
            let answer = self.answer.partitions.entry(name_of(location)).or_default();
            answer.error = outcome.as_ref().err().copied();
            if let Ok(Delivery { acquired, batches }) = outcome {
                let parts =
                    Vec::from_iter(batches.into_iter().map(|it| it.receive(&self.broker.engine)));
                answer.records_length = byte_count(parts.iter().map(AnswerPart::length).sum());
                answer.acquired = acquired;
                self.batches.insert(name_of(location), parts);
            }
        }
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

async fn wait(broker: &Rc<BrokerShard>, fetcher: Fetcher, parts: Vec<Part>, deadline: Instant) {
    // A wait that ends at once must not keep the shard from its other work.
    tokio::task::coop::consume_budget().await;
    let waits = parts.into_iter().map(|Part { shard, wanted, is_loading }| {
        let fetcher = Fetcher { has_met_loading: is_loading, ..fetcher.clone() };
        let call = move |broker: Rc<BrokerShard>| async move {
            fetcher.wait(&broker, &wanted, deadline).await
        };
        match shard == broker.shard {
            true => call(broker.clone()).boxed_local(),
            false => broker.peers.ask_while_wanted(shard, call).map(drop).boxed_local(),
        }
    });
    select_all(waits).await;
}
