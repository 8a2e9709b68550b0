//! Fetch (1), versions 4 to 18.
//!
//! # Reading
//!
//! - The partitions are divided by shard. All shards read their `part` at the same time, and this
//!   module joins the results and cuts them to the request's limit.
//! - Partitions are read in the request's order, each within its own limit and the remainder of the
//!   request's limit. The first partition that has records gives at least one whole batch.
//! - A consumer reads up to the high watermark. A consumer of committed records reads up to the
//!   last stable offset, and is also told the aborted transactions among the records that it gets.
//! - A `quiet` partition has neither records nor an error for the reader, and is only compared with
//!   its log. A `parked` partition is a quiet one that a session's requests skip altogether.
//! - Lagging partitions take `turns` if the read buffers do not suffice for all of them.
//! - `remote` reads the offsets before the local start from the bucket.
//! - In a cluster, `leader` serves followers, and `follower` says when a replica serves consumers.
//!
//! # Waiting
//!
//! The response is *due* when there are `min_bytes`, or when a partition has an error or is read in
//! an older segment. A read that has reached its limit counts as that limit. The response leaves
//! when it is due, `max_wait` is over or the server stops. Until then the request sleeps on the
//! ends of its partitions, and reads a partition again when its end moves.
//!
//! # Protocol
//!
//! - A request that continues a session (KIP-227) covers all partitions of that session. The
//!   response names only those that have changed.
//! - A client that is over its byte rate gets an empty response with a throttle time.
//! - Leader epochs are checked from version 9 on. From version 12 on, the broker checks whether the
//!   client's log diverges from its own. From version 13 on, topics are named by id.
//! - A read that fails on the broker's side gets KAFKA_STORAGE_ERROR, because CORRUPT_MESSAGE would
//!   end the consumer. Versions below 6 don't know that error, and get NOT_LEADER_OR_FOLLOWER.

mod asker;
mod follower;
mod gap;
mod leader;
mod limits;
mod parked;
mod part;
mod quiet;
mod remote;
mod rights;
mod turns;

use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::Poll;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::{Instant, sleep_until, timeout_at};

use self::asker::{FetchClient, Unconfirmed};
pub(super) use self::follower::{DEBUGGING_REPLICA, check_sound};
use self::leader::Follower;
use self::limits::Limits;
pub(super) use self::part::check_epoch;
use self::part::{Consumer, ReadPass, Reader, Reading, RequestedPartition, ShardPart};
use self::quiet::{Observation, PartReadings};
use self::turns::PassedOver;
use crate::broker::api::caller::Caller;
use crate::broker::clients::fetch_memory::Room;
use crate::broker::clients::sessions::{Context, Subscribing};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::UNRESPONSIVE;
use crate::internals::EngineInternals;
use crate::net::{ConnectionInfo, Response, ResponsePart};
use crate::shard::Feed;
use crate::wire::fetch::FetchRequest;
use crate::wire::frame::RequestHeader;

const READ_COMMITTED: i8 = 1;

/// The time that a follower waits for records before it gets a response with only a new high
/// watermark. Under load, records come sooner and carry the high watermark with them. Kafka's
/// brokers wait until `max_wait` is over, because they send their high watermark (KIP-1166) only
/// for the metadata log.
const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(20);

/// The time that a request sleeps when the shard has no memory to wait on its partitions.
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// The shortest wait of a request whose records must all be downloaded first, as in Kafka. A client
/// that asks without a wait would otherwise never get an older record at its first try.
const DOWNLOAD_WAIT_MIN: Duration = Duration::from_millis(500);

/// A value for each shard, without an allocation on a small host.
type PerShard<T> = SmallVec<T, 2>;

type Readings = PartReadings<ResponsePart>;

/// A read of one part on its shard, which may first wait for the part's partitions to change.
type Visit<'a> = Pin<Box<dyn Future<Output = Readings> + 'a>>;

/// Answers a request.
pub async fn respond(
    broker: Rc<BrokerShard>,
    header: RequestHeader,
    connection: ConnectionInfo,
    mut request: FetchRequest,
) -> Response {
    let caller = Caller::new(&broker, &connection, header.api_key);
    let follower = Follower::of(&broker, caller, &request);
    let client =
        FetchClient { broker: &broker, header: &header, connection: &connection, follower };
    let session = match client.begin(&mut request) {
        Ok(session) => session,
        Err(error) => return client.refuse(error),
    };

    // No request waits longer than a connection may be idle: the client would be gone by then.
    let idle_ms = broker.shared.config.connection_idle_ms_max.unwrap_or(u64::MAX);
    let wait_ms = u64::try_from(request.wait_max_ms).unwrap_or(0).min(idle_ms);
    let deadline = Instant::now() + Duration::from_millis(wait_ms);
    let acls_version = broker.acls().version();
    let reader = reader_of(&client, caller, &request);
    let mut fetch = Fetch {
        client: &client,
        caller,
        session,
        reader,
        deadline,
        feed: None,
        is_first_round: true,
    };

    // A change of a parked partition begins another round, which includes that partition.
    let bytes_min = Limits::new(&request, broker.shared.config.fetch_bytes_max).bytes_min;
    let mut may_park = 0 < wait_ms && 0 < bytes_min.0;
    let (mut round, memory) = loop {
        if let Err(error) = client.add_session_partitions(&mut request, session, &fetch.reader) {
            return client.refuse(error);
        }
        if std::mem::take(&mut may_park)
            && let Some(_room) = broker.fetch_memory.room_to_wait(request.partitions.len())
            && let Some(feed) = fetch.park_all(&request)
        {
            // The round that follows finds out why the wait has ended.
            broker.stopping.unless_closing(timeout_at(deadline, feed.wait())).await;
            continue;
        }
        if let Some(finished) = fetch.read_until_due(&request).await {
            break finished;
        }
    };

    round.cut_to_limit(&request).await;
    connection.fetch_notes::<PassedOver>().note(&round.parts, &round.readings.non_quiet);
    for (_, reading) in &mut round.readings.non_quiet {
        gap::bridge(reading);
    }
    if acls_version != broker.acls().version() {
        rights::check_again(&broker, caller, &request, &mut round.readings);
    }
    drop(memory);
    client.finish(&mut request, session, round.readings)
}

fn reader_of(client: &FetchClient<'_>, caller: Caller<'_>, request: &FetchRequest) -> Reader {
    match client.follower {
        Some(follower) => Reader::Follower(follower),
        None => Reader::Consumer(Consumer {
            reads_committed: request.isolation_level == READ_COMMITTED,
            may_read_follower: follower::may_read_follower(request, client.header.version),
            nearer_brokers: leader::nearer_brokers(client.broker, caller, &request.rack),
        }),
    }
}

/// The state of a request that lasts across its [`Round`]s.
struct Fetch<'a> {
    client: &'a FetchClient<'a>,
    caller: Caller<'a>,
    session: Context,
    reader: Reader,
    deadline: Instant,
    /// The feed reports changes of the session's parked partitions.
    feed: Option<Arc<Feed>>,
    /// This is true until the first round has been created.
    is_first_round: bool,
}

/// The reason why a request has stopped waiting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitEnd {
    /// The response is due.
    Due,
    /// The deadline has passed, or the server is stopping.
    Expired,
    /// A parked partition has changed, so the request needs another round.
    ParkedChanged,
}

impl<'a> Fetch<'a> {
    /// Reads the request's partitions, and waits until the response is due. Returns the round with
    /// its reservation of memory, or `None` if a parked partition has changed first.
    async fn read_until_due(&mut self, request: &FetchRequest) -> Option<(Round<'a>, Room<'a>)> {
        let broker = self.client.broker;
        let unconfirmed = self.client.unconfirmed(request, self.session);
        // A follower reserves no memory. It must never queue behind consumers, since producers
        // wait for the follower.
        let partitions_to_reserve =
            if self.client.follower.is_some() { 0 } else { request.partitions.len() };
        let mut memory = broker.fetch_memory.room_to_read(partitions_to_reserve).await;

        let is_first_round = self.is_first_round;
        let mut round = self.new_round(request);
        let pass =
            if self.deadline <= Instant::now() { ReadPass::Last } else { ReadPass::Tentative };
        round.read(pass).await;
        self.client.park(request, self.session, &mut round.readings);
        if is_first_round && round.has_only_downloads() {
            self.deadline = self.deadline.max(Instant::now() + DOWNLOAD_WAIT_MIN);
        }

        let mut has_expired = false;
        if !round.is_due() && Instant::now() < self.deadline {
            let Some(memory_to_wait) = broker.fetch_memory.room_to_wait(partitions_to_reserve)
            else {
                drop(round);
                drop(memory);
                return Some(self.read_after_pause(request, partitions_to_reserve).await);
            };
            memory = memory_to_wait;
            match self.wait(&mut round, &unconfirmed).await {
                WaitEnd::Due => {}
                WaitEnd::Expired => has_expired = true,
                WaitEnd::ParkedChanged => return None,
            }
        }

        if has_expired || round.has_only_counted_some_records() {
            round.read(ReadPass::Last).await;
        }
        Some((round, memory))
    }

    async fn wait(&self, round: &mut Round<'a>, unconfirmed: &[Unconfirmed]) -> WaitEnd {
        let parked_changed = async {
            match &self.feed {
                Some(feed) => feed.wait().await,
                None => pending().await,
            }
        };
        let stopping = &self.client.broker.stopping;
        let waiting = stopping.unless_closing(round.wait_until(self.deadline, unconfirmed));
        tokio::select! {
            // The feed comes first, so that one response has all records of one journal write.
            biased;
            () = parked_changed => WaitEnd::ParkedChanged,
            end = waiting => end.unwrap_or(WaitEnd::Expired),
        }
    }

    /// Reads once more after a pause, for a request that has no memory to wait.
    async fn read_after_pause(
        &mut self,
        request: &FetchRequest,
        partitions_to_reserve: usize,
    ) -> (Round<'a>, Room<'a>) {
        let broker = self.client.broker;
        broker.engine.core().stats.memory_polls.add(1);
        sleep_until(self.deadline.min(Instant::now() + POLL_PAUSE)).await;

        let memory = broker.fetch_memory.room_to_read(partitions_to_reserve).await;
        let mut round = self.new_round(request);
        round.read(ReadPass::Last).await;
        (round, memory)
    }

    /// Creates a round. Only the first one records a follower's offsets, and subscribes to
    /// partitions.
    fn new_round(&mut self, request: &FetchRequest) -> Round<'a> {
        if !self.is_first_round {
            return Round::new(self, request, None);
        }
        let subscribing = self.client.broker.sessions.borrow().subscribing(self.session);
        let round = Round::new(self, request, subscribing.as_ref());
        self.client.connection.wants(round.parts.iter().map(|part| part.shard));
        self.feed = subscribing.map(|subscribing| subscribing.feed);
        self.is_first_round = false;
        round
    }
}

/// One attempt to answer a request: its partitions divided by shard, and the shards' results.
struct Round<'a> {
    broker: &'a BrokerShard,
    limits: Limits,
    parts: PerShard<Arc<ShardPart>>,
    readings: Readings,
    /// Whether the request names no partition and continues no session.
    is_empty: bool,
}

impl<'a> Round<'a> {
    fn new(
        fetch: &Fetch<'a>,
        request: &FetchRequest,
        subscribing: Option<&Subscribing>,
    ) -> Round<'a> {
        let broker = fetch.client.broker;
        let limits = Limits::new(request, broker.shared.config.fetch_bytes_max);
        let count = request.partitions.len();
        let shards = broker.shared.shards;

        let mut by_shard: PerShard<_> =
            (0..shards).map(|_| Vec::with_capacity(count / shards)).collect();
        let mut readings = PartReadings::unobserved(count, Vec::new());
        let passed_over = fetch.client.connection.fetch_notes::<PassedOver>().clone();
        let mut partitions = request.partitions.iter().copied().enumerate();
        for group in &request.topics {
            let topic = rights::readable_topic(broker, fetch.caller, request, &group.key);
            for (request_index, params) in partitions.by_ref().take(group.partitions) {
                match broker.replica_location(topic.as_deref(), params.index) {
                    Ok(location) => {
                        let feed_key =
                            subscribing.and_then(|subscribing| subscribing.keys[request_index]);
                        let was_passed_over = passed_over.contains(location);
                        let requested = RequestedPartition {
                            request_index,
                            location,
                            params,
                            feed_key,
                            was_passed_over,
                        };
                        by_shard[location.shard].push(requested);
                    }
                    Err(code) => {
                        let refusal = Reading::refused(params.index, code);
                        readings.non_quiet.push((request_index, refusal));
                    }
                }
            }
        }

        let mut parts = PerShard::new();
        for (shard, partitions) in by_shard.into_iter().enumerate() {
            if partitions.is_empty() {
                continue;
            }
            parts.push(Arc::new(ShardPart {
                shard,
                partitions,
                limits,
                reader: fetch.reader.clone(),
                is_first_read: AtomicBool::new(fetch.is_first_round),
                feed: subscribing.map(|subscribing| subscribing.feed.clone()),
            }));
        }
        let is_empty = count == 0 && !matches!(fetch.session, Context::Incremental { .. });
        Round { broker, limits, parts, readings, is_empty }
    }

    fn is_due(&self) -> bool {
        self.is_empty || self.limits.is_due(&self.readings.non_quiet)
    }

    /// Whether no partition has given records, and at least one waits for a download.
    fn has_only_downloads(&self) -> bool {
        let non_quiet = &self.readings.non_quiet;
        let is_downloading = non_quiet.iter().any(|(_, reading)| reading.download.is_some());
        is_downloading && non_quiet.iter().all(|(_, reading)| reading.length().0 == 0)
    }

    /// Whether a partition has a length but not the records, so that it must be read again.
    fn has_only_counted_some_records(&self) -> bool {
        let non_quiet = &self.readings.non_quiet;
        non_quiet.iter().any(|(_, reading)| reading.records.is_none() && reading.length().0 != 0)
    }

    /// Reads all parts at the same time, without waiting for new records.
    async fn read(&mut self, pass: ReadPass) {
        let visits = self.parts.iter().map(|part| Some(self.visit(part.clone(), None, pass)));
        let mut visits: PerShard<_> = visits.collect();
        while visits.iter().any(Option::is_some) {
            self.merge_finished(&mut visits).await;
        }
    }

    /// Waits until the response is due, or until the deadline.
    ///
    /// The response is also due when the high watermark of an `unconfirmed` partition has moved.
    /// Such a move wakes nobody, so it is polled for, at intervals that double.
    async fn wait_until(&mut self, deadline: Instant, unconfirmed: &[Unconfirmed]) -> WaitEnd {
        let mut delay = HIGH_WATERMARK_DELAY;
        loop {
            let wake_at = if unconfirmed.is_empty() {
                deadline
            } else {
                deadline.min(Instant::now() + delay)
            };
            if timeout_at(wake_at, self.wait_until_due()).await.is_ok() {
                return WaitEnd::Due;
            }
            if wake_at == deadline {
                return WaitEnd::Expired;
            }

            self.read(ReadPass::Tentative).await;
            let has_moved = unconfirmed.iter().any(|partition| {
                let observation = &self.readings.observations[partition.request_index];
                observation.high_watermark > partition.sent_high_watermark
            });
            if has_moved {
                return WaitEnd::Due;
            }
            delay *= 2;
        }
    }

    /// Sleeps on all parts until the response is due. Only a part that has changed is read again.
    async fn wait_until_due(&mut self) {
        let mut visits: PerShard<_> = self.parts.iter().map(|_| None).collect();
        while !self.is_due() {
            // No file is held while the request sleeps.
            for (_, reading) in &mut self.readings.non_quiet {
                reading.records = None;
            }
            for (visit, part) in visits.iter_mut().zip(&self.parts) {
                if visit.is_none() {
                    let previous = self.observations_of(part);
                    *visit = Some(self.visit(part.clone(), Some(previous), ReadPass::Tentative));
                }
            }
            self.merge_finished(&mut visits).await;
        }
    }

    /// The latest observation of each partition of a part.
    fn observations_of(&self, part: &ShardPart) -> Vec<Observation> {
        let observations = &self.readings.observations;
        part.partitions.iter().map(|requested| observations[requested.request_index]).collect()
    }

    /// Waits until at least one visit has finished, and merges the results of all finished visits
    /// into `self.readings`. `visits` has an entry for each part, which becomes `None` at its end.
    async fn merge_finished(&mut self, visits: &mut [Option<Visit<'a>>]) {
        poll_fn(|context| {
            let mut outcome = Poll::Pending;
            for (visit, part) in visits.iter_mut().zip(&self.parts) {
                let Some(running) = visit else { continue };
                let Poll::Ready(part_readings) = running.as_mut().poll(context) else { continue };

                for (requested, observation) in
                    part.partitions.iter().zip(part_readings.observations)
                {
                    self.readings.observations[requested.request_index] = observation;
                }
                // The part's new readings replace its earlier ones.
                self.readings
                    .non_quiet
                    .retain(|(request_index, _)| part.find(*request_index).is_none());
                if self.readings.non_quiet.is_empty() {
                    self.readings.non_quiet = part_readings.non_quiet;
                } else {
                    self.readings.non_quiet.extend(part_readings.non_quiet);
                }
                self.readings.subscribed.extend(part_readings.subscribed);
                *visit = None;
                outcome = Poll::Ready(());
            }
            outcome
        })
        .await;
    }

    /// Reads a part on its shard. With `previous`, the read first waits until a partition differs
    /// from those observations.
    fn visit(
        &self,
        part: Arc<ShardPart>,
        previous: Option<Vec<Observation>>,
        pass: ReadPass,
    ) -> Visit<'a> {
        let broker = self.broker;
        if part.shard == broker.shard {
            return Box::pin(async move { part.read(broker, previous, None).await });
        }

        let sent_part = part.clone();
        let call = move |broker: Rc<BrokerShard>| async move {
            sent_part.read_for_other_shard(&broker, previous, pass).await
        };
        Box::pin(async move {
            let Ok(readings) = broker.peers.ask_while_wanted(part.shard, call).await else {
                let refusals = part.partitions.iter().map(|requested| {
                    (
                        requested.request_index,
                        Reading::refused(requested.params.index, UNRESPONSIVE),
                    )
                });
                return PartReadings::unobserved(part.partitions.len(), refusals.collect());
            };
            readings.map_records(|transfer| Some(transfer.receive(&broker.engine)))
        })
    }

    /// Cuts the joined readings to the request's limit, since each part was read as if it were
    /// alone. The first partition that crosses the limit is read again with the remaining bytes.
    /// Each later partition keeps its records only if all of them still fit.
    async fn cut_to_limit(&mut self, request: &FetchRequest) {
        let mut remaining = self.limits;
        let mut has_read_again = false;
        let mut non_quiet = std::mem::take(&mut self.readings.non_quiet);
        non_quiet.sort_unstable_by_key(|(request_index, _)| *request_index);
        let mut requested = self.parts.iter().flat_map(|part| &part.partitions);
        let are_turns_taken = non_quiet.iter().any(|(_, reading)| reading.is_passed_over)
            || requested.any(|requested| requested.was_passed_over);
        for (request_index, reading) in &mut non_quiet {
            let params = &request.partitions[*request_index];
            let limit = remaining.for_partition(params);
            let length = reading.length();
            if length > limit.bytes_max && !limit.at_least_one {
                // Records that exceed the partition's own limit are one batch, which can't be cut.
                let mut shorter = None;
                if !has_read_again && length <= self.limits.for_partition(params).bytes_max {
                    has_read_again = true;
                    shorter = self.read_again(*request_index, remaining).await;
                }
                match shorter {
                    Some(shorter) => *reading = shorter,
                    None => {
                        reading.discard_records();
                        reading.is_passed_over = are_turns_taken;
                    }
                }
            }
            remaining.charge(reading.length());
        }
        self.readings.non_quiet = non_quiet;
    }

    /// Reads one partition with new limits. Returns `None` if a truncation has made it quiet.
    async fn read_again(
        &self,
        request_index: usize,
        limits: Limits,
    ) -> Option<Reading<ResponsePart>> {
        let single_part = self.parts.iter().find_map(|part| {
            let requested = part.find(request_index)?;
            Some(ShardPart {
                shard: part.shard,
                partitions: vec![*requested],
                limits,
                reader: part.reader.clone(),
                is_first_read: AtomicBool::new(false),
                feed: None,
            })
        });
        let single_part = Arc::new(single_part.expect("it was read before"));
        let mut readings = self.visit(single_part, None, ReadPass::Last).await;
        readings.non_quiet.pop().map(|(_, reading)| reading)
    }
}
