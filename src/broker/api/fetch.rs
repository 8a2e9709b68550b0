//! Fetch (1), versions 4 to 18.
//!
//! - Sessions (KIP-227): a request that goes on with one reads all of its partitions, and the
//!   answer names those that have something new.
//! - A client that is over its byte rate gets an empty answer with a throttle time.
//! - Partitions are read in the request's order, each within its own limit and what is left of the
//!   request's; the first one with anything to read gives at least one whole batch.
//! - The answer leaves when there are `min_bytes`, any partition has an error or is read in an
//!   older segment, or `max_wait` is over. In between the request sleeps on the ends of its
//!   partitions; whatever moves one has that shard's share read again.
//! - Each shard reads its `share`, all at the same time; here they are joined and cut to the limit.
//! - The end is the high watermark, or the last stable offset for readers of committed records.
//!   They are also told of the aborted transactions in what they get.
//! - Topics by id from version 13; leader epochs are checked from version 9; whether the client's
//!   log departs from ours from version 12.
//! - A read that fails on our side is error 56, and error 6 for the versions below 6 that don't
//!   know it. CORRUPT_MESSAGE would end the consumer.
//! - In a cluster only `follower` lets anybody read.

mod follower;

mod gap;

mod rights;

mod share;

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

pub(super) use self::follower::{DEBUGGING_REPLICA, check_sound};
pub(super) use self::share::check_epoch;
use self::share::{Limits, Reading, RemoteRead, Share, Wanted};
use crate::broker::api::caller::Caller;
use crate::broker::api::leader_hints::Hints;
use crate::broker::api::throttle;
use crate::broker::clients::quota::CONSUMER_BYTE_RATE;
use crate::broker::clients::sessions::{Context, NONE};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::UNRESPONSIVE;
use crate::net::{Answer, AnswerPart, ConnectionInfo};
use crate::units::{Offset, byte_count};
use crate::wire::error::ErrorCode;
use crate::wire::fetch::{FetchAnswer, FetchRequest, Part, PartitionAnswer, Records};
use crate::wire::frame::RequestHeader;
use crate::wire::topics::{TopicGroup, TopicGroups};

/// First version whose clients know KAFKA_STORAGE_ERROR.
const STORAGE_ERROR_FROM: i16 = 6;

/// First version whose topics are named by id.
const BY_ID_FROM: i16 = 13;

const READ_COMMITTED: i8 = 1;

/// Bytes of an answer besides its partitions, and of a partition besides its records; byte rates
/// are not that exact.
const ANSWER_BYTES: u64 = 40;
const PARTITION_BYTES: u64 = 50;

type Readings = Vec<Reading<AnswerPart>>;

/// A share that is being read, or waited for and then read.
type Visit<'a> = Pin<Box<dyn Future<Output = Readings> + 'a>>;

/// Answers a request.
pub async fn answer(
    broker: Rc<BrokerShard>,
    (header, connection): (RequestHeader, ConnectionInfo),
    mut request: FetchRequest,
) -> Answer {
    let asker = Asker { broker: &broker, header: &header, connection: &connection };
    let session = match asker.begin(&mut request) {
        Ok(session) => session,
        Err(error) => return asker.refuse(error),
    };
    // No longer than a connection may be idle: whoever asked for more is gone by then.
    let idle_ms = broker.shared.config.connection_idle_ms_max.unwrap_or(u64::MAX);
    let patience_ms = u64::try_from(request.wait_max_ms).unwrap_or(0).min(idle_ms);
    let deadline = Instant::now() + Duration::from_millis(patience_ms);

    let caller = Caller::new(&broker, &connection, header.api_key);
    let acls_version = broker.acls().version();
    let mut round = Round::of(&broker, caller, &request, header.version);
    connection.wants(round.shares.iter().map(|share| share.shard));
    round.read(patience_ms == 0).await;
    let waits = patience_ms != 0 && !round.is_due();
    let is_late = waits && timeout_at(deadline, round.wait()).await.is_err();
    if is_late || round.readings.iter().any(|it| it.records.is_none() && it.length().0 != 0) {
        round.read(true).await;
    }
    round.cut_to_limit(&request).await;
    round.readings.iter_mut().for_each(gap::bridge);
    if acls_version != broker.acls().version() {
        rights::check_again(&broker, caller, &request, &mut round.readings);
    }
    asker.end(&request, session, round.readings)
}

/// A request, taken apart by shards, and what they have found.
struct Round<'a> {
    broker: &'a BrokerShard,
    limits: Limits,
    shares: Vec<Arc<Share>>,
    /// By the place of the partition in the request.
    readings: Readings,
}

impl<'a> Round<'a> {
    fn of(
        broker: &'a BrokerShard,
        caller: Caller<'_>,
        request: &FetchRequest,
        version: i16,
    ) -> Round<'a> {
        let limits = Limits::new(request, broker.shared.config.fetch_bytes_max);
        let is_committed = request.isolation_level == READ_COMMITTED;
        let may_follow = follower::may_ask(request, version);
        let mut by_shard = vec![Vec::new(); broker.shared.shards];
        let mut readings = Vec::with_capacity(request.partitions.len());
        for group in &request.topics {
            let topic = rights::topic(broker, caller, request, &group.key);
            for asked in request.partitions[readings.len()..][..group.partitions].iter().copied() {
                let location = broker.replica_location(topic.as_deref(), asked.index);
                if let Ok(location) = location {
                    by_shard[location.shard].push(Wanted {
                        place: readings.len(),
                        location,
                        asked,
                    });
                }
                readings
                    .push(Reading::refused(asked.index, location.err().unwrap_or(UNRESPONSIVE)));
            }
        }
        let shares = by_shard.into_iter().enumerate().filter(|(_, wanted)| !wanted.is_empty());
        let share =
            |(shard, wanted)| Arc::new(Share { shard, wanted, limits, is_committed, may_follow });
        Round { broker, limits, shares: shares.map(share).collect(), readings }
    }

    fn is_due(&self) -> bool {
        self.readings.is_empty() || self.limits.is_due(&self.readings)
    }

    /// Reads all shares. `is_last`: the answer leaves whatever they find.
    async fn read(&mut self, is_last: bool) {
        let visits = self.shares.iter().map(|share| Some(self.visit(share.clone(), None, is_last)));
        let mut visits: Vec<_> = visits.collect();
        while visits.iter().any(Option::is_some) {
            self.take_in(&mut visits).await;
        }
    }

    /// Sleeps on all shares until the answer is due; only one that has moved is read again.
    async fn wait(&mut self) {
        let mut visits: Vec<_> = self.shares.iter().map(|_| None).collect();
        while !self.is_due() {
            // No file is held while the request sleeps.
            self.readings.iter_mut().for_each(|reading| reading.records = None);
            for (visit, share) in visits.iter_mut().zip(&self.shares) {
                visit.get_or_insert_with(|| {
                    self.visit(share.clone(), Some(self.ends(share)), false)
                });
            }
            self.take_in(&mut visits).await;
        }
    }

    /// Where the partitions of a share ended for this reader.
    fn ends(&self, share: &Share) -> Vec<Offset> {
        let answers = share.wanted.iter().map(|wanted| &self.readings[wanted.place].answer);
        let ends =
            answers.map(|it| if share.is_committed { it.last_stable } else { it.high_watermark });
        ends.map(|end| Offset::from_wire(end).expect("an error ends the wait")).collect()
    }

    /// Waits until a visit is over, and takes in all that are.
    async fn take_in(&mut self, visits: &mut [Option<Visit<'a>>]) {
        poll_fn(|context| {
            let mut outcome = Poll::Pending;
            for (visit, share) in visits.iter_mut().zip(&self.shares) {
                let polled = visit.as_mut().map(|visit| visit.as_mut().poll(context));
                let Some(Poll::Ready(readings)) = polled else { continue };
                for (wanted, reading) in share.wanted.iter().zip(readings) {
                    self.readings[wanted.place] = reading;
                }
                (*visit, outcome) = (None, Poll::Ready(()));
            }
            outcome
        })
        .await;
    }

    /// Reads a share on its shard; with `ends`, once it has moved beyond them.
    fn visit(&self, share: Arc<Share>, ends: Option<Vec<Offset>>, is_last: bool) -> Visit<'a> {
        let broker = self.broker;
        if share.shard == broker.shard {
            return Box::pin(async move {
                if let Some(ends) = ends {
                    share.changed(broker, ends).await;
                }
                let readings = share.read(broker).await.into_iter();
                readings.map(|it| it.map(|slice| Some(AnswerPart::Slice(slice)))).collect()
            });
        }
        let theirs = share.clone();
        let call = move |broker: Rc<BrokerShard>| async move {
            if let Some(ends) = ends {
                theirs.changed(&broker, ends).await;
            }
            theirs.read_for_other(&broker, is_last).await
        };
        Box::pin(async move {
            let Ok(readings) = broker.peers.ask_while_wanted(share.shard, call).await else {
                return share
                    .wanted
                    .iter()
                    .map(|it| Reading::refused(it.asked.index, UNRESPONSIVE))
                    .collect();
            };
            let part = |remote| match remote {
                RemoteRead::Lent(lent) => Some(AnswerPart::Slice(broker.engine.borrow_slice(lent))),
                RemoteRead::Copied(bytes) => Some(AnswerPart::Bytes(bytes)),
            };
            readings.into_iter().map(|reading| reading.map(part)).collect()
        })
    }

    /// Each share was read as if it were alone. In the request's order, the partition that crosses
    /// the limit is read again with what is left, and those behind it give what still fits whole.
    async fn cut_to_limit(&mut self, request: &FetchRequest) {
        let (mut limits, mut is_crossed) = (self.limits, false);
        for (place, asked) in request.partitions.iter().enumerate() {
            let ((bytes_max, is_first), length) = (limits.of(asked), self.readings[place].length());
            if bytes_max < length && !is_first {
                // What exceeds the partition's own limit is one batch, which can't be cut.
                if !is_crossed && length <= self.limits.of(asked).0 {
                    is_crossed = true;
                    self.readings[place] = self.read_again(place, limits).await;
                } else {
                    let Reading { answer, records, .. } = &mut self.readings[place];
                    (answer.records, *records) = (Records::Empty, None);
                    answer.aborted.iter_mut().for_each(Vec::clear);
                }
            }
            limits.take(self.readings[place].length());
        }
    }

    async fn read_again(&self, place: usize, limits: Limits) -> Reading<AnswerPart> {
        let alone = self.shares.iter().find_map(|share| {
            let wanted = share.wanted.iter().find(|wanted| wanted.place == place)?;
            Some(Share { wanted: vec![*wanted], limits, ..**share })
        });
        self.visit(Arc::new(alone.expect("it was read before")), None, true).await.remove(0)
    }
}

/// Who asks: sessions, byte rates, and what the request's version can carry.
struct Asker<'a> {
    broker: &'a BrokerShard,
    header: &'a RequestHeader,
    connection: &'a ConnectionInfo,
}

impl Asker<'_> {
    fn by_id(&self) -> bool {
        BY_ID_FROM <= self.header.version
    }

    /// Finds the request's session and asks for all of its partitions; bounds the bytes by what the
    /// client's rate can give at once.
    fn begin(&self, request: &mut FetchRequest) -> Result<Context, ErrorCode> {
        if let Some(bytes) =
            throttle::bytes_at_once(self.broker, CONSUMER_BYTE_RATE, self.header, self.connection)
        {
            request.bytes_max = request.bytes_max.min(bytes);
        }
        self.broker.sessions.borrow_mut().begin(request, self.by_id(), self.broker.uptime_ms())
    }

    /// Makes the answer of what was read.
    fn end(&self, request: &FetchRequest, context: Context, mut readings: Readings) -> Answer {
        let copies = Vec::from_iter(
            readings.iter_mut().filter_map(|it| Some((it.meter.take()?, it.length()))),
        );
        let (mut answers, mut records): (Vec<_>, Vec<_>) =
            readings.into_iter().map(|it| (it.answer, it.records)).unzip();
        self.translate_errors(request, &mut answers);
        let chosen = self.broker.sessions.borrow().select(context, request, &answers);
        let chosen = match chosen {
            Ok(chosen) => chosen,
            Err(error) => return self.refuse(error),
        };
        let is_chosen = |at: usize| chosen.as_ref().is_none_or(|chosen| chosen[at]);
        let named = answers.iter().enumerate().filter(|(at, _)| is_chosen(*at));
        let bytes: u64 = named.map(|(_, it)| PARTITION_BYTES + it.records.length().0).sum();
        let throttle_ms =
            throttle::fetched(self.broker, self.header, ANSWER_BYTES + bytes, self.connection);
        if throttle_ms != 0 {
            let session_id = if let Context::Incremental { id, .. } = context { id } else { NONE };
            return join(&FetchAnswer { session_id, throttle_ms, ..self.empty() }, Vec::new());
        }
        for (meter, length) in copies {
            meter.fetch_add(length.0, Ordering::Relaxed);
            self.broker.engine.core.stats.bytes_out.add(length.0);
        }
        // A random number costs a system call.
        let new_id = if context == Context::Full { new_session_id() } else { NONE };
        let new = (new_id, self.by_id(), self.broker.uptime_ms());
        let session_id =
            self.broker.sessions.borrow_mut().commit(context, (request, &answers), new);
        self.connection.session().set(session_id);
        let topics = chosen.map(|chosen| {
            retain_chosen(&mut answers, &chosen);
            retain_chosen(&mut records, &chosen);
            chosen_topics(request, &chosen)
        });
        let topics = topics.as_ref().unwrap_or(&request.topics);
        let hints = Hints::of(self.broker, self.connection);
        let nodes = &hints.for_fetch(self.broker, (topics, self.header.version), &mut answers);
        let partitions = &answers;
        join(&FetchAnswer { session_id, topics, partitions, nodes, ..self.empty() }, records)
    }

    /// Shards know nothing of versions, nor whether a topic that went meanwhile was named by id.
    fn translate_errors(&self, request: &FetchRequest, answers: &mut [PartitionAnswer]) {
        let keys = request.topics.iter().flat_map(|it| std::iter::repeat_n(&it.key, it.partitions));
        for (PartitionAnswer { error, .. }, key) in answers.iter_mut().zip(keys) {
            if *error == ErrorCode::KafkaStorageError && self.header.version < STORAGE_ERROR_FROM {
                *error = ErrorCode::NotLeaderOrFollower;
            } else if *error == ErrorCode::UnknownTopicOrPartition && self.by_id() {
                *error = self.broker.topic(key).err().unwrap_or(*error);
            }
        }
    }

    fn refuse(&self, error: ErrorCode) -> Answer {
        self.broker.complain(|| format!("Fetch: {error}"));
        join(&FetchAnswer { error, ..self.empty() }, Vec::new())
    }

    fn empty(&self) -> FetchAnswer<'static> {
        FetchAnswer {
            version: self.header.version,
            correlation_id: self.header.correlation_id,
            throttle_ms: 0,
            error: ErrorCode::None,
            session_id: NONE,
            topics: &[],
            partitions: &[],
            nodes: &[],
        }
    }
}

fn retain_chosen<T>(all: &mut Vec<T>, chosen: &[bool]) {
    let mut chosen = chosen.iter();
    all.retain(|_| chosen.next() == Some(&true));
}

/// The topics of the partitions that the answer names.
fn chosen_topics(request: &FetchRequest, chosen: &[bool]) -> TopicGroups {
    let mut left = chosen.iter();
    let named = request.topics.iter().filter_map(|group| {
        let partitions = left.by_ref().take(group.partitions).filter(|it| **it).count();
        (partitions != 0).then(|| TopicGroup { key: group.key.clone(), partitions })
    });
    named.collect()
}

/// Encodes the answer and puts the records into its holes.
fn join(answer: &FetchAnswer<'_>, mut records: Vec<Option<AnswerPart>>) -> Answer {
    let parts = match answer.encode() {
        Ok(parts) => parts,
        Err(error) => return Answer::Close(format!("Fetch: {error}")),
    };
    let fill = |part| match part {
        Part::Bytes(bytes) => AnswerPart::Bytes(bytes),
        Part::Slice(hole) => {
            let part = records[hole.owner].take().expect("records for every hole, once");
            assert_eq!(byte_count(part.length()), hole.length);
            part
        }
    };
    Answer::Parts(parts.into_iter().map(fill).collect())
}

/// A session id that nobody can guess.
fn new_session_id() -> i32 {
    let (_, low) = uuid::Uuid::new_v4().as_u64_pair();
    i32::try_from(low >> 33).expect("31 bits").max(1)
}
