//! Who asks: sessions, byte rates, and what the request's version can carry.

use std::sync::atomic::Ordering;

use super::leader::Follower;
use super::{READ_COMMITTED, Readings};
use crate::broker::api::leader_hints::Hints;
use crate::broker::api::throttle;
use crate::broker::clients::quota::CONSUMER_BYTE_RATE;
use crate::broker::clients::sessions::{Context, NONE};
use crate::broker::state::BrokerShard;
use crate::internals::EngineInternals;
use crate::net::{ConnectionInfo, Response, ResponsePart};
use crate::units::byte_count;
use crate::wire::error::ErrorCode;
use crate::wire::fetch::{FetchRequest, FetchResponse, Part, PartitionResponse};
use crate::wire::frame::RequestHeader;

/// First version whose clients know KAFKA_STORAGE_ERROR.
const STORAGE_ERROR_FROM: i16 = 6;

/// First version whose topics are named by id.
const BY_ID_FROM: i16 = 13;

/// Bytes of a response besides its partitions, and of a partition besides its records; byte rates
/// are not that exact.
const RESPONSE_BYTES: u64 = 40;
const PARTITION_BYTES: u64 = 50;

/// A request's sender.
pub struct Asker<'a> {
    pub broker: &'a BrokerShard,
    pub header: &'a RequestHeader,
    pub connection: &'a ConnectionInfo,
    /// It has no client quota, and its session comes before those of consumers.
    pub follower: Option<Follower>,
}

/// The partitions that a response names.
struct Named {
    responses: Vec<PartitionResponse>,
    /// The records of those that have any, in the same order.
    records: Vec<ResponsePart>,
}

impl Asker<'_> {
    fn by_id(&self) -> bool {
        BY_ID_FROM <= self.header.version
    }

    /// Finds the request's session and bounds the bytes by what the client's rate can give at once.
    pub fn begin(&self, request: &mut FetchRequest) -> Result<Context, ErrorCode> {
        if self.follower.is_none()
            && let Some(bytes) = throttle::bytes_at_once(
                self.broker,
                CONSUMER_BYTE_RATE,
                self.header,
                self.connection,
            )
        {
            request.bytes_max = request.bytes_max.min(bytes);
        }
        let mut sessions = self.broker.sessions.borrow_mut();
        match sessions.begin(request, self.by_id(), self.broker.uptime_ms())? {
            Context::Full if self.follower.is_some() => Ok(Context::FullOfFollower),
            context => Ok(context),
        }
    }

    /// The partitions of which a follower has records that it does not know to be committed: their
    /// places in the request, and the high watermarks that it was last told.
    pub fn unconfirmed(&self, request: &FetchRequest, context: Context) -> Vec<(usize, i64)> {
        // With a greater minimum the operator has asked for fewer answers.
        if self.follower.is_none() || 1 < request.bytes_min {
            return Vec::new();
        }
        let sessions = self.broker.sessions.borrow();
        let told = sessions.told_high_watermarks(context).enumerate();
        told.filter(|(place, told)| *told < request.partitions[*place].offset).collect()
    }

    /// Makes the response of what was read.
    pub fn end(
        &self,
        request: &mut FetchRequest,
        context: Context,
        mut readings: Readings,
    ) -> Response {
        let copies = Vec::from_iter(
            readings.news.iter_mut().filter_map(|(_, it)| Some((it.meter.take()?, it.length()))),
        );
        let Named { mut responses, records } = match self.select(request, context, readings) {
            Ok(named) => named,
            Err(error) => return self.refuse(error),
        };
        self.translate_errors(request, &mut responses);
        let bytes: u64 = responses.iter().map(|it| PARTITION_BYTES + it.records.length().0).sum();
        let throttle_ms = match self.follower {
            None => {
                throttle::fetched(self.broker, self.header, RESPONSE_BYTES + bytes, self.connection)
            }
            Some(follower) => {
                follower.count_sent(self.broker, request, &responses);
                0
            }
        };
        if throttle_ms != 0 {
            let session_id = if let Context::Incremental { id, .. } = context { id } else { NONE };
            return join(&FetchResponse { session_id, throttle_ms, ..self.empty() }, Vec::new());
        }
        for (meter, length) in copies {
            meter.fetch_add(length.0, Ordering::Relaxed);
            self.broker.engine.core().stats.bytes_out.add(length.0);
        }
        // A random number costs a system call.
        let new_id = if context.is_full() { new_session_id() } else { NONE };
        let sessions = &self.broker.sessions;
        let by_id = self.by_id();
        let now_ms = self.broker.uptime_ms();
        let session_id =
            sessions.borrow_mut().commit(context, request, &responses, new_id, by_id, now_ms);
        self.connection.session().set(session_id);
        let topics = &request.topics;
        let hints = Hints::of(self.broker, self.connection);
        let nodes = &hints.for_fetch(self.broker, topics, self.header.version, &mut responses);
        let partitions = &responses;
        join(&FetchResponse { session_id, topics, partitions, nodes, ..self.empty() }, records)
    }

    /// Leaves out what the client knows from its session, and reduces the request's topics to the
    /// partitions that remain.
    fn select(
        &self,
        request: &mut FetchRequest,
        context: Context,
        readings: Readings,
    ) -> Result<Named, ErrorCode> {
        let sessions = self.broker.sessions.borrow();
        let mut last_told = sessions.last_told(context)?;
        let is_incremental = matches!(context, Context::Incremental { .. });
        let is_committed = self.follower.is_none() && request.isolation_level == READ_COMMITTED;
        let count = if is_incremental { readings.news.len() } else { readings.seen.len() };
        let mut responses = Vec::with_capacity(count);
        let mut records = Vec::with_capacity(readings.news.len());
        let mut news = readings.news.into_iter();
        let mut partitions = readings.seen.iter().zip(&request.partitions).enumerate();
        for group in &mut request.topics {
            let before = responses.len();
            for (place, (seen, asked)) in partitions.by_ref().take(group.partitions) {
                let response = if seen.is_quiet {
                    seen.respond(asked.index, is_committed)
                } else {
                    let (at, reading) = news.next().expect("a partition is quiet or was read");
                    assert_eq!(at, place);
                    records.extend(reading.records.filter(|it| it.length() != 0));
                    reading.response
                };
                if last_told.next().is_none_or(|told| told.must_tell(&response)) {
                    responses.push(response);
                }
            }
            group.partitions = responses.len() - before;
        }
        if is_incremental {
            request.topics.retain(|group| group.partitions != 0);
        }
        Ok(Named { responses, records })
    }

    /// Shards know nothing of versions, nor whether a topic that went meanwhile was named by id.
    fn translate_errors(&self, request: &FetchRequest, responses: &mut [PartitionResponse]) {
        let keys = request.topics.iter().flat_map(|it| std::iter::repeat_n(&it.key, it.partitions));
        for (PartitionResponse { error, .. }, key) in responses.iter_mut().zip(keys) {
            if *error == ErrorCode::KafkaStorageError && self.header.version < STORAGE_ERROR_FROM {
                *error = ErrorCode::NotLeaderOrFollower;
            } else if *error == ErrorCode::UnknownTopicOrPartition && self.by_id() {
                *error = self.broker.topic(key).err().unwrap_or(*error);
            }
        }
    }

    pub fn refuse(&self, error: ErrorCode) -> Response {
        match error {
            // Sessions end with a restart, and their epochs part when a connection is lost.
            ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch => {
                self.broker
                    .log_once_a_minute(|| "a client has to begin a new fetch session".to_owned());
            }
            _ => self.broker.log_client_fault(|| format!("Fetch: {error}")),
        }
        join(&FetchResponse { error, ..self.empty() }, Vec::new())
    }

    fn empty(&self) -> FetchResponse<'static> {
        FetchResponse {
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

/// Encodes the response and puts the records into its holes.
fn join(response: &FetchResponse<'_>, records: Vec<ResponsePart>) -> Response {
    let parts = match response.encode() {
        Ok(parts) => parts,
        Err(error) => return Response::Close(format!("Fetch: {error}")),
    };
    let mut records = records.into_iter();
    let fill = |part| match part {
        Part::Bytes(bytes) => ResponsePart::Bytes(bytes),
        Part::Slice(hole) => {
            let part = records.next().expect("every hole has its records");
            assert_eq!(byte_count(part.length()), hole.length);
            part
        }
    };
    Response::Parts(parts.into_iter().map(fill).collect())
}

/// A session id that nobody can guess.
fn new_session_id() -> i32 {
    let (_, low) = uuid::Uuid::new_v4().as_u64_pair();
    i32::try_from(low >> 33).expect("31 bits").max(1)
}
