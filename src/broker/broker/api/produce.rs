//! Produce (0), versions 3 to 13 (advertised from 0, see the version table).
//!
//! - The batches are appended, or on their way to their shards, before the call returns; the
//!   response waits until all of them are as durable as their partitions promise, and as `acks`
//!   asks.
//! - The request's timeout bounds the wait for followers. A stalled disk has a limit of its own.
//! - acks 0 is answered by nothing, and by the end of the connection when anything fails: the
//!   client then asks for metadata anew.
//! - Topics by id from version 13. A partition whose shard is unresponsive is error 7.
//! - Internal topics are INVALID_TOPIC_EXCEPTION to all but the client that calls itself
//!   `__admin_client`, as in Kafka (`ReplicaManager#appendRecordsToLeader`).
//! - zstd needs version 7, or it is error 76.
//! - Batches of a transaction go by `txn_verification`: the first one for a partition waits for the
//!   transaction's coordinator, and later ones on the connection wait with it. Without a
//!   transactional id they are error 53.

mod txn_verification;

mod append;
mod pending;
mod shard_batches;

mod acks;
mod advice;
mod gaps;
mod responses;

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use smallvec::SmallVec;

use self::acks::Acks;
use self::append::PartitionAppend;
use self::pending::{Patience, Pending, Pendings};
use self::shard_batches::BatchesByShard;
use self::txn_verification::{Question, Verified};
use crate::broker::api::caller::Caller;
use crate::broker::api::leader_hints::Hints;
use crate::broker::clients::sequence_gaps::Sequenced;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::coordinator::transactions::TopicPartition;
use crate::format::acl::Operation;
use crate::format::batch::{BatchHeader, Codec, RecordBatch};
use crate::internals::Clocks;
use crate::log::AppendError;
use crate::net::{ConnectionInfo, Reply, Response};
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;
use crate::wire::frame::RequestHeader;
use crate::wire::produce::{PartitionResponse, ProduceFrame, ProducePartition, ProduceResponse};
use crate::wire::topics::TopicGroups;
use crate::wire::versions::api::PRODUCE;

/// First version whose batches may be compressed with zstd.
const ZSTD_FROM: i16 = 7;

/// The one client that may write to internal topics (`AdminUtils.ADMIN_CLIENT_ID`).
const ADMIN_CLIENT_ID: &str = "__admin_client";

/// The memory that a request, and each of its batches, takes beside the frame until it is answered.
const REQUEST_MEMORY_BYTES: usize = 1536;
const BATCH_MEMORY_BYTES: usize = 768;

/// Appends the batches of a request.
pub fn respond(
    broker: &Rc<BrokerShard>,
    header: RequestHeader,
    throttle_ms: i32,
    connection: &ConnectionInfo,
    body: BytesMut,
) -> Reply {
    if !broker.is_serving() {
        let broker = broker.clone();
        let connection = connection.clone();
        return Reply::Blocking(Box::pin(async move {
            broker.served().await;
            respond(&broker, header, throttle_ms, &connection, body)
        }));
    }
    let frame = match ProduceFrame::walk(body, header.version, broker.invalid_ids()) {
        Ok(frame) => frame,
        Err(error) => return Reply::Ready(Response::Close(format!("Produce: {error}"))),
    };
    connection.note_memory(REQUEST_MEMORY_BYTES + BATCH_MEMORY_BYTES * frame.partitions.len());
    let timeout = Duration::from_millis(u64::try_from(frame.timeout_ms).unwrap_or(0));
    let acks = frame.acks;
    let now = Clocks::read();
    let patience = (acks != 0).then(|| Patience { arrival: now.steady.into(), timeout });
    let hints = Hints::of(broker, connection);
    let request = Request { broker: broker.clone(), header, throttle_ms, acks, patience, hints };
    if !(-1..=1).contains(&acks) {
        return request.refuse(frame, ErrorCode::InvalidRequiredAcks);
    }
    let caller = Caller::new(broker, connection, PRODUCE);
    match Question::of(broker, caller, request.header.version, &frame) {
        Ok(None) => request.deliver(frame, &Verified::default(), connection, now),
        Ok(Some(question)) => {
            let connection = connection.clone();
            Reply::Blocking(Box::pin(async move {
                let verified = question.put(&request.broker).await;
                request.deliver(frame, &verified, &connection, Clocks::read())
            }))
        }
        Err(code) => request.refuse(frame, code),
    }
}

/// A request without its batches.
struct Request {
    broker: Rc<BrokerShard>,
    header: RequestHeader,
    throttle_ms: i32,
    acks: i16,
    /// A request without a response has none.
    patience: Option<Patience>,
    hints: Hints,
}

impl Request {
    fn refuse(self, frame: ProduceFrame, error: ErrorCode) -> Reply {
        let refused = frame.partitions.iter().map(|it| PartitionResponse::refused(it.index, error));
        self.reply(frame.topics, refused.map(Pending::from).collect(), BatchesByShard::default())
    }

    /// Takes the request apart: each batch goes to its partition.
    fn deliver(
        self,
        frame: ProduceFrame,
        txns: &Verified,
        connection: &ConnectionInfo,
        now: Clocks,
    ) -> Reply {
        let broker = self.broker.clone();
        let verified = frame.transactional_id.is_some().then_some(txns);
        let caller = Caller::new(&broker, connection, PRODUCE);
        let by_admin = self.header.client_id.as_deref() == Some(ADMIN_CLIENT_ID);
        let count = frame.partitions.len();
        let mut pendings = Pendings::with_capacity(count);
        let mut by_shard = BatchesByShard::default();
        let mut partitions = frame.partitions.into_iter();
        let mut shards = SmallVec::<[_; 8]>::new();
        for group in &frame.topics {
            let topic = match caller.topic(Operation::Write, &group.key) {
                Ok(it) if it.name.is_internal() && !by_admin => {
                    Err(ErrorCode::InvalidTopicException)
                }
                other => other,
            };
            for left in (0..group.partitions).rev() {
                let sent = partitions.next().expect("the topics' counts add up");
                if let Ok(topic) = &topic {
                    let id = |index: i32| (topic.id, PartitionId(index.cast_unsigned()));
                    broker.prefetch(
                        partitions.as_slice()[..left]
                            .iter()
                            .map(|it| (id(it.index), it.batch.len())),
                    );
                }
                let header = BatchHeader::decode(&sent.batch).ok();
                let sequenced = header.and_then(|it| Sequenced::of(&group.key, sent.index, &it));
                let place = pendings.len();
                let routed = txns.check_routed(pendings.len());
                let location = routed.and_then(|()| broker.location(topic.as_deref(), sent.index));
                let deliver = |follows_gap| match (&topic, location) {
                    (Ok(topic), Ok(location)) => {
                        if !shards.contains(&location.shard) {
                            shards.push(location.shard);
                        }
                        match self.check(sent, topic, location, verified, follows_gap) {
                            Ok(it) if location.shard == broker.shard => it.append(&broker, now),
                            Ok(it) => by_shard.add(&broker, it, place, count),
                            Err(refused) => refused.into(),
                        }
                    }
                    (&Err(code), _) | (_, Err(code)) => {
                        PartitionResponse::refused(sent.index, code).into()
                    }
                };
                pendings.push(gaps::in_order(|| connection.notes(), sequenced, deliver));
            }
        }
        connection.wants(shards.iter().copied());
        by_shard.send(&broker, self.patience);
        let reply = self.reply(frame.topics, pendings, by_shard);
        shards.retain(|shard| *shard != broker.shard && broker.peers.channel.is_full(*shard));
        if shards.is_empty() {
            return reply;
        }
        // The socket isn't read until the full mailboxes have been emptied.
        Reply::Blocking(Box::pin(async move {
            broker.peers.caught_up(shards.into_iter()).await;
            reply
        }))
    }

    /// Checks what needs no partition, the CRC above all, here where the bytes are warm. `verified`
    /// is of a request with a transactional id.
    fn check(
        &self,
        ProducePartition { index, batch }: ProducePartition,
        topic: &Topic,
        location: Location,
        verified: Option<&Verified>,
        follows_gap: bool,
    ) -> Result<PartitionAppend, PartitionResponse> {
        let batch = RecordBatch::decode(batch).map_err(AppendError::from);
        let header = batch.as_ref().map(RecordBatch::header);
        let version = self.header.version;
        let name = || TopicPartition { topic: topic.name.clone(), partition: location.partition };
        let guard = if header.is_ok_and(|it| it.codec() == Ok(Codec::Zstd)) && version < ZSTD_FROM {
            Err(zstd_refused(version))
        } else if header.is_ok_and(BatchHeader::is_transactional) {
            verified.ok_or_else(no_transactional_id).and_then(|verified| verified.of(&name()))
        } else {
            Ok(None)
        };
        match guard {
            Ok(guard) => {
                let acks = Acks::of(&self.broker, self.acks);
                Ok(PartitionAppend { index, location, batch, guard, follows_gap, acks })
            }
            Err(refusal) => {
                let line = || format!("{}: {refusal}", name());
                super::transactions::log_refusal(&self.broker, refusal.code, line);
                let response = PartitionResponse::refused(index, refusal.code);
                Err(PartitionResponse { message: Some(refusal.message), ..response })
            }
        }
    }

    /// Waits until every batch is due, or has timed out. The frame counts against the
    /// limits of connection and shard until all are, answered or not: else a producer that is
    /// faster than the disk would fill the memory.
    fn reply(
        self,
        topics: TopicGroups,
        mut pendings: Pendings,
        mut by_shard: BatchesByShard,
    ) -> Reply {
        Reply::Later(Box::pin(async move {
            let is_due_here = pending::wait(&self.broker, &mut pendings, self.patience).await;
            let is_due = by_shard.wait(&mut pendings).await && is_due_here;
            if self.acks == 0 {
                let failed = pendings.iter().map(Pending::response).find(|it| !it.error.is_none());
                return failed.map_or(Response::Nothing, unanswered);
            }
            match self.encode(&topics, &pendings) {
                Response::Parts(parts) if !is_due => {
                    let rest = async move {
                        pending::released(&self.broker, pendings).await;
                        by_shard.released(&self.broker).await;
                    };
                    Response::Early(parts, Box::pin(rest))
                }
                other => other,
            }
        }))
    }

    fn encode(&self, topics: &TopicGroups, pendings: &[Pending]) -> Response {
        let mut partitions: SmallVec<[_; 1]> = pendings.iter().map(Pending::response).collect();
        let nodes = self.hints.for_produce(&self.broker, topics, &mut partitions);
        let response = ProduceResponse {
            version: self.header.version,
            correlation_id: self.header.correlation_id,
            topics,
            partitions: &partitions,
            nodes: &nodes,
            throttle_ms: self.throttle_ms,
        };
        match response.encode_sharing(&mut self.broker.spare.borrow_mut()) {
            Ok(frame) => Response::bytes(frame.freeze()),
            Err(error) => Response::Close(format!("Produce: {error}")),
        }
    }
}

/// How a producer that waits for no response learns of a failure.
fn unanswered(PartitionResponse { index, error, message, .. }: PartitionResponse) -> Response {
    let detail = message.map_or_else(String::new, |message| format!(": {message}"));
    Response::Close(format!("Produce with acks=0 failed for partition {index}: {error}{detail}"))
}

fn no_transactional_id() -> Refusal {
    let message = "a batch of a transaction came without a transactional id";
    Refusal::new(ErrorCode::TransactionalIdAuthorizationFailed, message)
}

fn zstd_refused(version: i16) -> Refusal {
    let message = format!(
        "zstd needs Produce version {ZSTD_FROM}, this request has {version}; use a newer client"
    );
    Refusal::new(ErrorCode::UnsupportedCompressionType, message)
}
