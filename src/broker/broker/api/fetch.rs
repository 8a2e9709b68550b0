//! Fetch (1), versions 4 to 18.
//!
//! - Sessions (KIP-227): a request that goes on with one covers all of its partitions, and the
//!   response names those that have something new.
//! - A client that is over its byte rate gets an empty response with a throttle time.
//! - Partitions are read in the request's order, each within its own limit and what is left of the
//!   request's; the first one with anything to read gives at least one whole batch.
//! - The response leaves when there are `min_bytes`, any partition has an error or is read in an
//!   older segment, `max_wait` is over, or the server stops. In between the request sleeps on the
//!   ends of its partitions; those that move are read again.
//! - A `quiet` partition is only compared with its log, and a `parked` one not even that.
//! - Each shard reads its `part`, all at the same time; here they are joined and cut to the limit.
//! - The end is the high watermark, or the last stable offset for readers of committed records.
//!   They are also told of the aborted transactions in what they get.
//! - Topics by id from version 13; leader epochs are checked from version 9; whether the client's
//!   log departs from ours from version 12.
//! - A read that fails on our side is error 56, and error 6 for the versions below 6 that don't
//!   know it. CORRUPT_MESSAGE would end the consumer.
//! - `remote` reads the offsets before the local start.
//! - In a cluster, `leader` serves followers, and `follower` says when a replica serves consumers.

mod asker;

mod follower;

mod gap;

mod leader;
mod limits;

mod parked;

mod quiet;

mod remote;
mod rights;

mod part;

use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use self::asker::Asker;
pub(super) use self::follower::{DEBUGGING_REPLICA, check_sound};
use self::leader::Follower;
use self::limits::Limits;
pub(super) use self::part::check_epoch;
use self::part::{Consumer, Part, Reader, Reading, RequestedPartition};
use self::quiet::{PartReadings, Seen};
use crate::broker::api::caller::Caller;
use crate::broker::clients::fetch_memory::Room;
use crate::broker::clients::sessions::{Context, Subscribing};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::UNRESPONSIVE;
use crate::internals::EngineInternals;
use crate::net::{ConnectionInfo, Response, ResponsePart};
use crate::shard::Feed;
use crate::wire::fetch::{FetchRequest, Records};
use crate::wire::frame::RequestHeader;

const READ_COMMITTED: i8 = 1;

/// How long a follower waits for records before it is told only that the high watermark has moved.
/// Under load records come sooner, and carry the news. Kafka's brokers wait until `max_wait` is
/// over: they send their high watermark (KIP-1166) for the metadata log alone.
const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(20);

/// How long a request sleeps when the shard has no memory to wait on its partitions.
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// A request that has nothing but downloads waits at least so long for them, as in Kafka. A client
/// that asks without a wait would otherwise never get an older record at its first try.
const DOWNLOAD_WAIT_MIN: Duration = Duration::from_millis(500);

type Readings = PartReadings<ResponsePart>;

/// A part that is being read, or waited for and then read.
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
    let asker = Asker { broker: &broker, header: &header, connection: &connection, follower };
    let session = match asker.begin(&mut request) {
        Ok(session) => session,
        Err(error) => return asker.refuse(error),
    };
    // No longer than a connection may be idle: whoever asked for more is gone by then.
    let idle_ms = broker.shared.config.connection_idle_ms_max.unwrap_or(u64::MAX);
    let patience_ms = u64::try_from(request.wait_max_ms).unwrap_or(0).min(idle_ms);
    let deadline = Instant::now() + Duration::from_millis(patience_ms);
    let acls_version = broker.acls().version();
    let reader = reader_of(&asker, caller, &request);
    let mut fetch =
        Fetch { asker: &asker, caller, session, reader, deadline, feed: None, is_new: true };
    let (mut round, room) = loop {
        if let Err(error) = asker.ask(&mut request, session, &fetch.reader) {
            return asker.refuse(error);
        }
        if let Some(due) = fetch.read_until_due(&request).await {
            break due;
        }
    };
    round.cut_to_limit(&request).await;
    round.readings.news.iter_mut().for_each(|(_, reading)| gap::bridge(reading));
    if acls_version != broker.acls().version() {
        rights::check_again(&broker, caller, &request, &mut round.readings);
    }
    drop(room);
    asker.end(&mut request, session, round.readings)
}

fn reader_of(asker: &Asker<'_>, caller: Caller<'_>, request: &FetchRequest) -> Reader {
    match asker.follower {
        Some(follower) => Reader::Follower(follower),
        None => Reader::Consumer(Consumer {
            is_committed: request.isolation_level == READ_COMMITTED,
            may_follow: follower::may_ask(request, asker.header.version),
            nearer: leader::nearer_brokers(asker.broker, caller, &request.rack),
        }),
    }
}

/// The state of a request that outlasts its rounds.
struct Fetch<'a> {
    asker: &'a Asker<'a>,
    caller: Caller<'a>,
    session: Context,
    reader: Reader,
    deadline: Instant,
    /// Tells of changes of the session's parked partitions.
    feed: Option<Arc<Feed>>,
    /// Until the first round is made.
    is_new: bool,
}

impl<'a> Fetch<'a> {
    /// Reads the request's partitions, and waits until the response is due. Returns `None` if a
    /// parked partition has changed before that.
    async fn read_until_due(&mut self, request: &FetchRequest) -> Option<(Round<'a>, Room<'a>)> {
        let broker = self.asker.broker;
        let unconfirmed = self.asker.unconfirmed(request, self.session);
        // A follower never waits for consumers, since producers wait for the follower.
        let counted = if self.asker.follower.is_some() { 0 } else { request.partitions.len() };
        let mut room = broker.fetch_memory.room_to_read(counted).await;
        let is_new = self.is_new;
        let mut round = self.round(request);
        round.read(self.deadline <= Instant::now()).await;
        self.asker.park(request, self.session, &mut round.readings);
        if is_new && round.has_only_downloads() {
            self.deadline = self.deadline.max(Instant::now() + DOWNLOAD_WAIT_MIN);
        }
        let mut is_late = false;
        if Instant::now() < self.deadline && !round.is_due() {
            let Some(room_to_wait) = broker.fetch_memory.room_to_wait(counted) else {
                drop((round, room));
                return Some(self.poll(request, counted).await);
            };
            room = room_to_wait;
            is_late = self.wait(&mut round, &unconfirmed).await?;
        }
        let news = &round.readings.news;
        if is_late || news.iter().any(|(_, it)| it.records.is_none() && it.length().0 != 0) {
            round.read(true).await;
        }
        Some((round, room))
    }

    /// Returns whether the time was over before the response was due, or `None` if a parked
    /// partition has changed first.
    async fn wait(&self, round: &mut Round<'a>, unconfirmed: &[(usize, i64)]) -> Option<bool> {
        let parked_changed = async {
            match &self.feed {
                Some(feed) => feed.wait().await,
                None => pending().await,
            }
        };
        let stopping = &self.asker.broker.stopping;
        let waiting = stopping.unless_closing(round.is_late(self.deadline, unconfirmed));
        tokio::select! {
            // One response then has all that one write of the journal has brought.
            biased;
            () = parked_changed => None,
            is_late = waiting => Some(is_late != Some(false)),
        }
    }

    /// Reads once more after a pause, for a request that has no memory to wait.
    async fn poll(&mut self, request: &FetchRequest, counted: usize) -> (Round<'a>, Room<'a>) {
        let broker = self.asker.broker;
        broker.engine.core().stats.memory_polls.add(1);
        sleep_until(self.deadline.min(Instant::now() + POLL_PAUSE)).await;
        let room = broker.fetch_memory.room_to_read(counted).await;
        let mut round = self.round(request);
        round.read(true).await;
        (round, room)
    }

    /// Only the first round records a follower's offsets, and subscribes to partitions.
    fn round(&mut self, request: &FetchRequest) -> Round<'a> {
        if !self.is_new {
            return Round::of(self, request, None);
        }
        let subscribing = self.asker.broker.sessions.borrow().subscribing(self.session);
        let round = Round::of(self, request, subscribing.as_ref());
        self.asker.connection.wants(round.parts.iter().map(|part| part.shard));
        self.feed = subscribing.map(|subscribing| subscribing.feed);
        self.is_new = false;
        round
    }
}

/// A request, taken apart by shards, and what they have found.
struct Round<'a> {
    broker: &'a BrokerShard,
    limits: Limits,
    parts: Vec<Arc<Part>>,
    readings: Readings,
    /// Whether the request names no partition, and has no session that has any.
    is_empty: bool,
}

impl<'a> Round<'a> {
    fn of(
        fetch: &Fetch<'a>,
        request: &FetchRequest,
        subscribing: Option<&Subscribing>,
    ) -> Round<'a> {
        let broker = fetch.asker.broker;
        let limits = Limits::new(request, broker.shared.config.fetch_bytes_max);
        let count = request.partitions.len();
        let shards = broker.shared.shards;
        let mut by_shard = Vec::from_iter((0..shards).map(|_| Vec::with_capacity(count / shards)));
        let mut readings = PartReadings::unseen(count, Vec::new());
        let mut partitions = request.partitions.iter().copied().enumerate();
        for group in &request.topics {
            let topic = rights::topic(broker, fetch.caller, request, &group.key);
            for (place, asked) in partitions.by_ref().take(group.partitions) {
                match broker.replica_location(topic.as_deref(), asked.index) {
                    Ok(location) => {
                        let feed_key = subscribing.and_then(|subscribing| subscribing.keys[place]);
                        by_shard[location.shard].push(RequestedPartition {
                            place,
                            location,
                            asked,
                            feed_key,
                        });
                    }
                    Err(code) => readings.news.push((place, Reading::refused(asked.index, code))),
                }
            }
        }
        let parts = by_shard.into_iter().enumerate().filter(|(_, wanted)| !wanted.is_empty());
        let part = |(shard, wanted)| {
            let reader = fetch.reader.clone();
            let is_new = AtomicBool::new(fetch.is_new);
            let feed = subscribing.map(|subscribing| subscribing.feed.clone());
            Arc::new(Part { shard, wanted, limits, reader, is_new, feed })
        };
        let is_empty = count == 0 && !matches!(fetch.session, Context::Incremental { .. });
        Round { broker, limits, parts: parts.map(part).collect(), readings, is_empty }
    }

    fn is_due(&self) -> bool {
        self.is_empty || self.limits.is_due(&self.readings.news)
    }

    fn has_only_downloads(&self) -> bool {
        let news = &self.readings.news;
        let is_downloading = news.iter().any(|(_, reading)| reading.download.is_some());
        is_downloading && news.iter().all(|(_, reading)| reading.length().0 == 0)
    }

    /// Reads all parts. `is_last`: the response leaves whatever they find.
    async fn read(&mut self, is_last: bool) {
        let visits = self.parts.iter().map(|part| Some(self.visit(part.clone(), None, is_last)));
        let mut visits: Vec<_> = visits.collect();
        while visits.iter().any(Option::is_some) {
            self.take_in(&mut visits).await;
        }
    }

    /// Waits until the response is due, or the time is over. It is also due when the high watermark
    /// of an `unconfirmed` partition has moved, which is looked at less and less often.
    async fn is_late(&mut self, deadline: Instant, unconfirmed: &[(usize, i64)]) -> bool {
        let mut delay = HIGH_WATERMARK_DELAY;
        loop {
            let look = (!unconfirmed.is_empty()).then(|| Instant::now() + delay);
            let look = look.filter(|it| *it < deadline);
            let is_late = timeout_at(look.unwrap_or(deadline), self.wait()).await.is_err();
            if !is_late || look.is_none() {
                return is_late;
            }
            self.read(false).await;
            let has_moved =
                |&(place, told): &(usize, i64)| told < self.readings.seen[place].high_watermark;
            if unconfirmed.iter().any(has_moved) {
                return false;
            }
            delay *= 2;
        }
    }

    /// Sleeps on all parts until the response is due; only one that has moved is read again.
    async fn wait(&mut self) {
        let mut visits: Vec<_> = self.parts.iter().map(|_| None).collect();
        while !self.is_due() {
            // No file is held while the request sleeps.
            self.readings.news.iter_mut().for_each(|(_, reading)| reading.records = None);
            for (visit, part) in visits.iter_mut().zip(&self.parts) {
                visit.get_or_insert_with(|| self.visit(part.clone(), Some(self.seen(part)), false));
            }
            self.take_in(&mut visits).await;
        }
    }

    /// Where the partitions of a part ended for this reader.
    fn seen(&self, part: &Part) -> Vec<Seen> {
        part.wanted.iter().map(|wanted| self.readings.seen[wanted.place]).collect()
    }

    /// Waits until a visit is over, and takes in all that are.
    async fn take_in(&mut self, visits: &mut [Option<Visit<'a>>]) {
        poll_fn(|context| {
            let mut outcome = Poll::Pending;
            for (visit, part) in visits.iter_mut().zip(&self.parts) {
                let polled = visit.as_mut().map(|visit| visit.as_mut().poll(context));
                let Some(Poll::Ready(found)) = polled else { continue };
                for (wanted, seen) in part.wanted.iter().zip(found.seen) {
                    self.readings.seen[wanted.place] = seen;
                }
                self.readings.news.retain(|(place, _)| part.at(*place).is_none());
                self.readings.news.extend(found.news);
                self.readings.subscribed.extend(found.subscribed);
                *visit = None;
                outcome = Poll::Ready(());
            }
            outcome
        })
        .await;
    }

    /// Reads a part on its shard; with `seen`, once it has moved from there.
    fn visit(&self, part: Arc<Part>, seen: Option<Vec<Seen>>, is_last: bool) -> Visit<'a> {
        let broker = self.broker;
        if part.shard == broker.shard {
            return Box::pin(async move { part.read(broker, seen).await });
        }
        let theirs = part.clone();
        let call = move |broker: Rc<BrokerShard>| async move {
            theirs.read_for_other(&broker, seen, is_last).await
        };
        Box::pin(async move {
            let Ok(readings) = broker.peers.ask_while_wanted(part.shard, call).await else {
                let refuse = |it: &RequestedPartition| {
                    (it.place, Reading::refused(it.asked.index, UNRESPONSIVE))
                };
                let news = part.wanted.iter().map(refuse).collect();
                return PartReadings::unseen(part.wanted.len(), news);
            };
            readings.map(|it| Some(it.receive(&broker.engine)))
        })
    }

    /// Each part was read as if it were alone. In the request's order, the partition that crosses
    /// the limit is read again with what is left, and those behind it give what still fits whole.
    async fn cut_to_limit(&mut self, request: &FetchRequest) {
        let mut limits = self.limits;
        let mut is_crossed = false;
        let mut news = std::mem::take(&mut self.readings.news);
        news.sort_unstable_by_key(|(place, _)| *place);
        for (place, reading) in &mut news {
            let asked = &request.partitions[*place];
            let limit = limits.of(asked);
            let length = reading.length();
            if limit.bytes_max < length && !limit.at_least_one {
                // What exceeds the partition's own limit is one batch, which can't be cut.
                let can_cut = !is_crossed && length <= self.limits.of(asked).bytes_max;
                is_crossed |= can_cut;
                if can_cut && let Some(shorter) = self.read_again(*place, limits).await {
                    *reading = shorter;
                } else {
                    reading.response.records = Records::Empty;
                    reading.records = None;
                    reading.response.aborted.iter_mut().for_each(Vec::clear);
                }
            }
            limits.take(reading.length());
        }
        self.readings.news = news;
    }

    /// `None` if a truncation has made the partition quiet.
    async fn read_again(&self, place: usize, limits: Limits) -> Option<Reading<ResponsePart>> {
        let alone = self.parts.iter().find_map(|part| {
            let wanted = part.at(place)?;
            let reader = part.reader.clone();
            let is_new = AtomicBool::new(false);
            let wanted = vec![*wanted];
            Some(Part { shard: part.shard, wanted, limits, reader, is_new, feed: None })
        });
        let alone = Arc::new(alone.expect("it was read before"));
        self.visit(alone, None, true).await.news.pop().map(|(_, reading)| reading)
    }
}
