//! The steps of a Fetch that depend on its client: the session, the byte rate, and what the
//! request's version can carry.

use std::sync::atomic::Ordering;

use super::leader::Follower;
use super::{READ_COMMITTED, Readings};
use crate::broker::api::leader_hints::Hints;
use crate::broker::api::{key_per_partition, throttle};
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

/// The estimated size of a response without its partitions. Byte rates need no exact size.
const RESPONSE_BYTES: u64 = 40;
/// The estimated size of a partition's response without its records.
const PARTITION_BYTES: u64 = 50;

/// A request's sender.
pub struct FetchClient<'a> {
    pub broker: &'a BrokerShard,
    pub header: &'a RequestHeader,
    pub connection: &'a ConnectionInfo,
    /// A follower has no client quota, and its session has priority over those of consumers.
    pub follower: Option<Follower>,
}

/// A partition in which a follower has records that it does not know to be committed.
pub struct Unconfirmed {
    pub request_index: usize,
    /// The high watermark that was last sent to the follower.
    pub sent_high_watermark: i64,
}

/// The partitions that a response names.
struct SelectedPartitions {
    responses: Vec<PartitionResponse>,
    /// The records of those that have any, in the same order.
    records: Vec<ResponsePart>,
}

impl FetchClient<'_> {
    fn uses_topic_ids(&self) -> bool {
        BY_ID_FROM <= self.header.version
    }

    /// Finds the request's session, and lowers the request's byte limit to the largest burst that
    /// the client's quota allows.
    pub fn begin(&self, request: &mut FetchRequest) -> Result<Context, ErrorCode> {
        if self.follower.is_none() {
            let burst = throttle::burst_bytes(
                self.broker,
                CONSUMER_BYTE_RATE,
                self.header,
                self.connection,
            );
            if let Some(bytes) = burst {
                request.bytes_max = request.bytes_max.min(bytes);
            }
        }

        let mut sessions = self.broker.sessions.borrow_mut();
        match sessions.begin(request, self.uses_topic_ids(), self.broker.uptime_ms())? {
            Context::Full if self.follower.is_some() => Ok(Context::FullOfFollower),
            context => Ok(context),
        }
    }

    /// The partitions for which a follower should soon hear of a new high watermark.
    pub fn unconfirmed(&self, request: &FetchRequest, context: Context) -> Vec<Unconfirmed> {
        // With a minimum above one byte, the operator has asked for fewer responses.
        if self.follower.is_none() || request.bytes_min > 1 {
            return Vec::new();
        }
        let sessions = self.broker.sessions.borrow();
        let mut unconfirmed = Vec::new();
        for (request_index, sent_high_watermark) in
            sessions.told_high_watermarks(context).enumerate()
        {
            if sent_high_watermark < request.partitions[request_index].offset {
                unconfirmed.push(Unconfirmed { request_index, sent_high_watermark });
            }
        }
        unconfirmed
    }

    /// Builds the response from the readings, charges the quota, and updates the session.
    pub fn finish(
        &self,
        request: &mut FetchRequest,
        context: Context,
        mut readings: Readings,
    ) -> Response {
        // Copied records count as sent only below, when it is certain that they leave.
        let mut copies = Vec::new();
        for (_, reading) in &mut readings.non_quiet {
            if let Some(meter) = reading.meter.take() {
                copies.push((meter, reading.length()));
            }
        }
        let SelectedPartitions { mut responses, records } =
            match self.select(request, context, readings) {
                Ok(selected) => selected,
                Err(error) => return self.refuse(error),
            };
        self.translate_errors(request, &mut responses);

        let throttle_ms = self.charge_quota(request, &responses);
        if throttle_ms != 0 {
            let session_id = if let Context::Incremental { id, .. } = context { id } else { NONE };
            let response = FetchResponse { session_id, throttle_ms, ..self.empty_response() };
            return encode(&response, Vec::new());
        }
        for (meter, length) in copies {
            meter.fetch_add(length.0, Ordering::Relaxed);
            self.broker.engine.core().stats.bytes_out.add(length.0);
        }

        // A random number costs a system call, so only a request that opens a session gets one.
        let new_id = if context.is_full() { new_session_id() } else { NONE };
        let sessions = &self.broker.sessions;
        let by_id = self.uses_topic_ids();
        let now_ms = self.broker.uptime_ms();
        let session_id =
            sessions.borrow_mut().commit(context, request, &responses, new_id, by_id, now_ms);
        self.connection.session().set(session_id);

        let topics = &request.topics;
        let hints = Hints::of(self.broker, self.connection);
        let nodes = hints.for_fetch(self.broker, topics, self.header.version, &mut responses);
        let response = FetchResponse {
            session_id,
            topics,
            partitions: &responses,
            nodes: &nodes,
            ..self.empty_response()
        };
        encode(&response, records)
    }

    /// Charges a response to the consumer's quota or to the replication throttle. Returns the
    /// throttle time in milliseconds.
    fn charge_quota(&self, request: &FetchRequest, responses: &[PartitionResponse]) -> i32 {
        if let Some(follower) = self.follower {
            follower.charge_throttle(self.broker, request, responses);
            return 0;
        }
        let sizes = responses.iter().map(|response| PARTITION_BYTES + response.records.length().0);
        let bytes = RESPONSE_BYTES + sizes.sum::<u64>();
        throttle::fetched(self.broker, self.header, bytes, self.connection)
    }

    /// Leaves out the partitions whose state the client knows from its session, and reduces the
    /// request's topics to the partitions that remain.
    fn select(
        &self,
        request: &mut FetchRequest,
        context: Context,
        readings: Readings,
    ) -> Result<SelectedPartitions, ErrorCode> {
        let sessions = self.broker.sessions.borrow();
        let mut last_sent = sessions.last_told(context)?;
        let is_incremental = matches!(context, Context::Incremental { .. });
        let reads_committed = self.follower.is_none() && request.isolation_level == READ_COMMITTED;
        let capacity =
            if is_incremental { readings.non_quiet.len() } else { readings.observations.len() };
        let mut responses = Vec::with_capacity(capacity);
        let mut records = Vec::with_capacity(readings.non_quiet.len());

        let mut non_quiet = readings.non_quiet.into_iter();
        let mut partitions = readings.observations.iter().zip(&request.partitions).enumerate();
        for group in &mut request.topics {
            let count_before = responses.len();
            for (request_index, (observation, params)) in partitions.by_ref().take(group.partitions)
            {
                let response = if observation.is_quiet {
                    observation.quiet_response(params.index, reads_committed)
                } else {
                    let (reading_index, reading) =
                        non_quiet.next().expect("a partition is quiet or was read");
                    assert_eq!(reading_index, request_index);
                    if let Some(part) = reading.records
                        && part.length() != 0
                    {
                        records.push(part);
                    }
                    reading.response
                };
                let previous = last_sent.next();
                if previous.is_none_or(|previous| previous.must_tell(&response)) {
                    responses.push(response);
                }
            }
            group.partitions = responses.len() - count_before;
        }

        if is_incremental {
            request.topics.retain(|group| group.partitions != 0);
        }
        Ok(SelectedPartitions { responses, records })
    }

    /// Adapts the shards' errors to the request. A shard knows neither the request's version, nor
    /// whether a topic that has just been deleted was named by id.
    fn translate_errors(&self, request: &FetchRequest, responses: &mut [PartitionResponse]) {
        for (response, key) in responses.iter_mut().zip(key_per_partition(&request.topics)) {
            match response.error {
                ErrorCode::KafkaStorageError if self.header.version < STORAGE_ERROR_FROM => {
                    response.error = ErrorCode::NotLeaderOrFollower;
                }
                ErrorCode::UnknownTopicOrPartition if self.uses_topic_ids() => {
                    if let Err(code) = self.broker.topic(key) {
                        response.error = code;
                    }
                }
                _ => {}
            }
        }
    }

    /// Logs an error of the whole request, and returns the response that reports it.
    pub fn refuse(&self, error: ErrorCode) -> Response {
        match error {
            // These are normal: a restart ends all sessions, and after a lost connection the
            // client's epoch differs from the broker's. A client that has just learnt its topics'
            // ids changes from names to ids.
            ErrorCode::FetchSessionIdNotFound
            | ErrorCode::InvalidFetchSessionEpoch
            | ErrorCode::FetchSessionTopicIdError => {
                self.broker
                    .log_once_a_minute(|| "a client has to begin a new fetch session".to_owned());
            }
            _ => self.broker.log_client_fault(|| format!("Fetch: {error}")),
        }
        encode(&FetchResponse { error, ..self.empty_response() }, Vec::new())
    }

    fn empty_response(&self) -> FetchResponse<'static> {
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

/// Encodes the response, and puts the records into the holes that the encoding leaves for them.
fn encode(response: &FetchResponse<'_>, records: Vec<ResponsePart>) -> Response {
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
