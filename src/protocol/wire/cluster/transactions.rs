//! What brokers ask each other about transactions: WriteTxnMarkers from a coordinator to a leader,
//! and AddPartitionsToTxn from a leader to a coordinator.
//!
//! Both carry many transactions, and are answered with an error code for each partition of each.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Body, Call, api, check_limit};
use crate::format::names::TopicPartition;
use crate::log::producers::Marker;
use crate::units::{PartitionId, ProducerEpoch, ProducerId};
use crate::wire::StrBytes;
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::guard::REQUEST_ELEMENTS_MAX;
use crate::wire::versions::ApiRange;
use crate::wire::versions::api::{ADD_PARTITIONS_TO_TXN, WRITE_TXN_MARKERS};
use crate::wire::write::Writer;

/// First version of WriteTxnMarkers that says whether a marker has to raise the epoch.
const TRANSACTION_VERSION_FROM: i16 = 2;

/// The level of `transaction.version` at which every marker raises the epoch (KIP-890).
const EPOCH_RAISING_LEVEL: i8 = 2;

/// A response repeats the ids and topic names of its request.
const RESPONSE_BYTES_MAX: i32 = 16 << 20;

/// One transaction's part of a request.
pub trait TxnEntry: Sync {
    /// What the response knows it by. A request has each key once.
    type Key: Ord + Send;

    /// The API, with the versions that are sent.
    const API: ApiRange;

    /// Whether the response begins with a throttle time and an error of the whole request.
    const HAS_COMMON_ERROR: bool;

    /// Its key.
    fn key(&self) -> Self::Key;

    /// The partitions that it is about, those of one topic together.
    fn partitions(&self) -> &[TopicPartition];

    /// Writes its fields.
    fn encode(&self, writer: &mut Writer, version: i16);

    /// Reads a key from the response.
    ///
    /// # Errors
    /// [`WireError`]: it is cut short, or no text.
    fn decode_key(body: &mut Body) -> Result<Self::Key, WireError>;
}

/// A request for several transactions.
#[derive(Clone, Copy, Debug)]
pub struct TxnRequest<'a, E>(pub &'a [E]);

/// The error code of each partition that a response names for one transaction.
pub type PartitionErrors = BTreeMap<(StrBytes, PartitionId), ErrorCode>;

/// The marker of one transaction, for partitions that one broker leads (WriteTxnMarkers).
#[derive(Clone, Debug)]
pub struct MarkerEntry {
    /// What each partition gets.
    pub marker: Marker,
    /// Which ones.
    pub partitions: Vec<TopicPartition>,
}

/// Partitions that a producer is about to write to (AddPartitionsToTxn).
#[derive(Clone, Debug)]
pub struct AdditionEntry {
    /// The transactional id.
    pub id: Arc<str>,
    /// The producer's id.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: ProducerEpoch,
    /// Whether they are only looked up, because the client has added them itself.
    pub verify_only: bool,
    /// Which ones.
    pub partitions: Vec<TopicPartition>,
}

impl<E: TxnEntry> Call for TxnRequest<'_, E> {
    type Response = Result<BTreeMap<E::Key, PartitionErrors>, ErrorCode>;
    const API: ApiRange = E::API;

    fn response_bytes_max(&self) -> i32 {
        RESPONSE_BYTES_MAX
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        writer.list(self.0, |writer, entry| entry.encode(writer, version));
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        let error = if E::HAS_COMMON_ERROR { body.throttle_and_error()? } else { ErrorCode::None };
        let mut transactions = BTreeMap::new();
        let mut count = 0;
        body.list("transactions", REQUEST_ELEMENTS_MAX, |body| {
            let errors = transactions.entry(E::decode_key(body)?).or_default();
            decode_topics(body, errors, &mut count)
        })?;
        body.skip_tags("tagged fields")?;
        Ok(if error.is_none() { Ok(transactions) } else { Err(error) })
    }
}

impl TxnEntry for MarkerEntry {
    type Key = ProducerId;
    const API: ApiRange = api(WRITE_TXN_MARKERS, "WriteTxnMarkers", 1, 2);
    const HAS_COMMON_ERROR: bool = false;

    fn key(&self) -> ProducerId {
        self.marker.producer_id
    }

    fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        let Marker { producer_id, epoch, raises_epoch, coordinator_epoch, commits } = self.marker;
        writer.i64(producer_id.0);
        writer.i16(epoch.0);
        writer.flag(commits);
        encode_topics(writer, &self.partitions);
        writer.i32(coordinator_epoch);
        if TRANSACTION_VERSION_FROM <= version {
            writer.i8(if raises_epoch { EPOCH_RAISING_LEVEL } else { 0 });
        }
    }

    fn decode_key(body: &mut Body) -> Result<ProducerId, WireError> {
        body.i64("producer id").map(ProducerId)
    }
}

impl TxnEntry for AdditionEntry {
    type Key = Arc<str>;
    const API: ApiRange = api(ADD_PARTITIONS_TO_TXN, "AddPartitionsToTxn", 4, 5);
    const HAS_COMMON_ERROR: bool = true;

    fn key(&self) -> Arc<str> {
        self.id.clone()
    }

    fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.text(Some(&self.id));
        writer.i64(self.producer_id.0);
        writer.i16(self.producer_epoch.0);
        writer.flag(self.verify_only);
        encode_topics(writer, &self.partitions);
    }

    fn decode_key(body: &mut Body) -> Result<Arc<str>, WireError> {
        Ok(body.text("transactional id")?.as_str().into())
    }
}

fn encode_topics(writer: &mut Writer, partitions: &[TopicPartition]) {
    let topic = |writer: &mut Writer, run: &[TopicPartition]| {
        writer.text(Some(run[0].topic.as_str()));
        writer.array(Some(run.len()));
        run.iter().for_each(|it| writer.partition_id(it.partition));
    };
    writer.runs(partitions, |it| it.topic.clone(), topic);
}

/// `count` is the number of partitions in the whole response so far.
fn decode_topics(
    body: &mut Body,
    errors: &mut PartitionErrors,
    count: &mut usize,
) -> Result<(), WireError> {
    let topics = body.list("topics", REQUEST_ELEMENTS_MAX, |body| {
        let topic = body.text("topic name")?;
        let partitions = body.list("partitions", REQUEST_ELEMENTS_MAX, |body| {
            errors.insert((topic.clone(), body.partition_id()?), body.error_code()?);
            *count += 1;
            check_limit("partitions", *count, REQUEST_ELEMENTS_MAX)
        });
        partitions.map(drop)
    });
    topics.map(drop)
}
