//! Produce (0), versions 3 to 13 (advertised from 0, see the version table).
//!
//! - Before [`respond`] returns, the batches are appended or on their way to their shards. The
//!   response waits until all of them are as durable as their partitions promise, and as `acks`
//!   asks.
//! - The request's timeout bounds the wait for followers. A stalled disk has a limit of its own.
//! - A request with acks=0 gets no response. If anything fails, the connection is closed, which
//!   makes the client ask for metadata again.
//! - Topics are named by id from version 13 on.
//! - A partition whose shard is unresponsive gets REQUEST_TIMED_OUT.
//! - An internal topic gets INVALID_TOPIC_EXCEPTION unless the client id is `__admin_client`, as in
//!   Kafka (`ReplicaManager#appendRecordsToLeader`).
//! - A zstd batch gets UNSUPPORTED_COMPRESSION_TYPE before version 7.
//! - The batches of a transaction pass through `txn_verification`. The first one for a partition
//!   waits for the transaction's coordinator, and later requests on the connection wait with it.
//!   Without a transactional id they get TRANSACTIONAL_ID_AUTHORIZATION_FAILED.

mod acks;
mod advice;
mod append;
mod gaps;
mod memory;
mod pending;
mod ready_keys;
mod received_parts;
mod responses;
mod sent_parts;
mod shard_batches;
mod table;
mod transfer;
mod txn_verification;
mod unanswered;

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use smallvec::SmallVec;

use self::acks::Acks;
use self::append::PartitionAppend;
use self::pending::{Pending, Pendings, WaitLimit};
use self::sent_parts::RequestParts;
use self::shard_batches::BatchesByShard;
pub use self::table::ProduceTable;
use self::txn_verification::{VerificationRequest, Verified};
use self::unanswered::{Terms, Unanswered};
use crate::broker::api::caller::Caller;
use crate::broker::api::forward_group;
use crate::broker::api::leader_hints::Hints;
use crate::broker::clients::sequence_gaps::Sequenced;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::coordinator::transactions::TopicPartition;
use crate::format::acl::Operation;
use crate::format::batch::{BatchHeader, Codec, RecordBatch};
use crate::format::names::TopicName;
use crate::internals::Clocks;
use crate::log::AppendError;
use crate::net::{ConnectionInfo, Reply, Response};
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;
use crate::wire::frame::RequestHeader;
use crate::wire::produce::{PartitionResponse, ProduceFrame, ProducePartition};
use crate::wire::versions::api::PRODUCE;

/// First version whose batches may be compressed with zstd.
const ZSTD_FROM: i16 = 7;

/// The one client that may write to internal topics (`AdminUtils.ADMIN_CLIENT_ID`).
const ADMIN_CLIENT_ID: &str = "__admin_client";

/// The memory that a request takes beside its frame, until it is answered.
const REQUEST_MEMORY_BYTES: usize = 1536;
/// The additional memory for each batch of the request.
const BATCH_MEMORY_BYTES: usize = 768;

/// Appends the batches of a request.
pub fn respond(
    table: &Rc<ProduceTable>,
    header: RequestHeader,
    throttle_ms: i32,
    connection: &ConnectionInfo,
    body: BytesMut,
    now: Clocks,
) -> Reply {
    let broker = &table.broker;
    if !broker.is_serving() {
        let table = table.clone();
        let connection = connection.clone();
        return Reply::Blocking(Box::pin(async move {
            table.broker.served().await;
            respond(&table, header, throttle_ms, &connection, body, Clocks::read())
        }));
    }

    let frame = match ProduceFrame::walk(body, header.version, broker.invalid_ids()) {
        Ok(frame) => frame,
        Err(error) => return Reply::Ready(Response::Close(format!("Produce: {error}"))),
    };
    connection.note_memory(REQUEST_MEMORY_BYTES + BATCH_MEMORY_BYTES * frame.partitions.len());
    let timeout = Duration::from_millis(u64::try_from(frame.timeout_ms).unwrap_or(0));
    let acks = frame.acks;
    let wait_limit = (acks != 0).then(|| WaitLimit { arrival: now.steady.into(), timeout });
    let hints = Hints::of(broker, connection);
    let RequestHeader { version, correlation_id, client_id, .. } = header;
    let request = Request {
        table: table.clone(),
        is_admin_client: client_id.as_deref() == Some(ADMIN_CLIENT_ID),
        terms: Terms { version, correlation_id, throttle_ms, acks, wait_limit, hints },
    };
    if !(-1..=1).contains(&acks) {
        return request.refuse(frame, ErrorCode::InvalidRequiredAcks);
    }

    let caller = Caller::new(broker, connection, PRODUCE);
    match VerificationRequest::of(broker, caller, version, &frame) {
        Ok(None) => request.deliver(frame, &Verified::default(), connection, now),
        Ok(Some(verification)) => {
            let connection = connection.clone();
            Reply::Blocking(Box::pin(async move {
                let verified = verification.verify(&request.table.broker).await;
                request.deliver(frame, &verified, &connection, Clocks::read())
            }))
        }
        Err(code) => request.refuse(frame, code),
    }
}

/// A request without its batches.
struct Request {
    table: Rc<ProduceTable>,
    is_admin_client: bool,
    terms: Terms,
}

impl Request {
    fn refuse(self, frame: ProduceFrame, error: ErrorCode) -> Reply {
        let pendings = frame
            .partitions
            .iter()
            .map(|partition| Pending::from(PartitionResponse::refused(partition.index, error)))
            .collect();
        let parts = RequestParts::default();
        self.table.insert(Unanswered::new(self.terms, frame.topics, pendings, parts))
    }

    /// Whether this request may write to a topic, given the right. A record in `__consumer_offsets`
    /// could move the forwarder or plant a plan.
    fn may_write(&self, caller: Caller<'_>, topic: &TopicName) -> bool {
        if !topic.is_internal() {
            return true;
        }
        self.is_admin_client && !forward_group::is_protected_topic(caller, topic.as_str())
    }

    /// Appends each batch to its partition, or sends it to the shard that has the partition.
    fn deliver(
        self,
        mut frame: ProduceFrame,
        verified: &Verified,
        connection: &ConnectionInfo,
        now: Clocks,
    ) -> Reply {
        let broker = self.table.broker.clone();
        let transaction = frame.transactional_id.is_some().then_some(verified);
        let caller = Caller::new(&broker, connection, PRODUCE);
        let batch_count = frame.partitions.len();

        let mut pendings = Pendings::with_capacity(batch_count);
        let mut by_shard = BatchesByShard::new(batch_count);
        let mut shards = SmallVec::<_, 8>::new();
        let mut partitions = frame.partitions.into_iter();
        for group in &mut frame.topics {
            let topic = match caller.topic(Operation::Write, &group.key) {
                Ok(topic) if !self.may_write(caller, &topic.name) => {
                    Err(ErrorCode::InvalidTopicException)
                }
                other => other,
            };
            if let Ok(topic) = &topic {
                self.table.detach_name(&mut group.key, topic.id);
            }
            for left_in_topic in (0..group.partitions).rev() {
                let partition = partitions.next().expect("the topics' counts add up");
                if let Ok(topic) = &topic {
                    prefetch(&broker, topic, &partitions.as_slice()[..left_in_topic]);
                }

                let header = BatchHeader::decode(&partition.batch).ok();
                let sequenced =
                    header.and_then(|header| Sequenced::of(&group.key, partition.index, &header));
                let request_index = pendings.len();
                let location = verified
                    .check_routed(request_index)
                    .and_then(|()| broker.location(topic.as_deref(), partition.index));
                let deliver_batch = |follows_gap| {
                    let (topic, location) = match (&topic, location) {
                        (Ok(topic), Ok(location)) => (topic, location),
                        (&Err(code), _) | (_, Err(code)) => {
                            return PartitionResponse::refused(partition.index, code).into();
                        }
                    };
                    if !shards.contains(&location.shard) {
                        shards.push(location.shard);
                    }
                    match self.check_batch(partition, topic, location, transaction, follows_gap) {
                        Ok(append) if location.shard == broker.shard => append.append(&broker, now),
                        Ok(append) => by_shard.add(&broker, append, request_index),
                        Err(refusal) => refusal.into(),
                    }
                };
                let pending = gaps::in_order(|| connection.notes(), sequenced, deliver_batch);
                pendings.push(pending);
            }
        }
        connection.wants(shards.iter().copied());
        let parts = by_shard.send(&self.table.transfers, &self.table.sent, self.terms.wait_limit);
        let reply = self.table.insert(Unanswered::new(self.terms, frame.topics, pendings, parts));

        // While another shard's mailbox is full, the socket isn't read.
        shards.retain(|shard| *shard != broker.shard && broker.peers.channel.is_full(*shard));
        if shards.is_empty() {
            return reply;
        }
        Reply::Blocking(Box::pin(async move {
            broker.peers.caught_up(shards.into_iter()).await;
            reply
        }))
    }

    /// Makes the checks that need no partition, above all that of the CRC. They run on the
    /// connection's shard, where the bytes are still in the processor's cache.
    ///
    /// `transaction` is `None` if the request has no transactional id.
    fn check_batch(
        &self,
        ProducePartition { index, batch }: ProducePartition,
        topic: &Topic,
        location: Location,
        transaction: Option<&Verified>,
        follows_gap: bool,
    ) -> Result<PartitionAppend, PartitionResponse> {
        let batch = RecordBatch::decode(batch).map_err(AppendError::from);
        let header = batch.as_ref().map(RecordBatch::header);
        let version = self.terms.version;
        let name = || TopicPartition { topic: topic.name.clone(), partition: location.partition };

        let is_zstd = header.is_ok_and(|header| header.codec() == Ok(Codec::Zstd));
        let guard = if is_zstd && version < ZSTD_FROM {
            Err(zstd_refused(version))
        } else if header.is_ok_and(BatchHeader::is_transactional) {
            match transaction {
                Some(verified) => verified.guard_for(&name()),
                None => Err(no_transactional_id()),
            }
        } else {
            Ok(None)
        };

        match guard {
            Ok(guard) => {
                let acks = Acks::of(&self.table.broker, self.terms.acks);
                Ok(PartitionAppend { index, location, batch, guard, follows_gap, acks })
            }
            Err(refusal) => {
                let line = || format!("{}: {refusal}", name());
                super::transactions::log_refusal(&self.table.broker, refusal.code, line);
                let response = PartitionResponse::refused(index, refusal.code);
                Err(PartitionResponse { message: Some(refusal.message), ..response })
            }
        }
    }
}

/// Prepares the processor's caches for the appends to a topic's next partitions.
#[inline]
fn prefetch(broker: &BrokerShard, topic: &Topic, upcoming: &[ProducePartition]) {
    broker.prefetch(upcoming.iter().map(|partition| {
        let id = (topic.id, PartitionId(partition.index.cast_unsigned()));
        (id, partition.batch.len())
    }));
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
