//! The requests that brokers send each other about transactions: WriteTxnMarkers from a coordinator
//! to a leader, and AddPartitionsToTxn from a leader to a coordinator.
//!
//! Both carry many transactions. Their responses have an error code for each partition of each
//! transaction.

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

/// The first version of WriteTxnMarkers that says whether a marker has to raise the epoch.
const TRANSACTION_VERSION_FROM: i16 = 2;

/// The level of `transaction.version` at which every marker raises the epoch (KIP-890).
const EPOCH_RAISING_LEVEL: i8 = 2;

/// A response repeats the ids and topic names of its request.
const RESPONSE_BYTES_MAX: i32 = 16 << 20;

/// One transaction's part of a request.
pub trait TxnEntry: Sync {
    /// The key that identifies the transaction in the response. A request has each key only once.
    type Key: Ord + Send;

    /// The API, with the versions that are sent.
    const API: ApiRange;

    /// Whether the response begins with a throttle time and an error of the whole request.
    const HAS_COMMON_ERROR: bool;

    /// The transaction's key.
    fn key(&self) -> Self::Key;

    /// The entry's partitions. The partitions of a topic are adjacent.
    fn partitions(&self) -> &[TopicPartition];

    /// Writes the entry's fields.
    fn encode(&self, writer: &mut Writer, version: i16);

    /// Reads a key from the response.
    ///
    /// # Errors
    /// [`WireError`] if the key is truncated or is not a valid string.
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
    /// The marker that each partition gets.
    pub marker: Marker,
    /// The partitions to write the marker to.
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
    /// Whether the coordinator only checks that the transaction has the partitions, because the
    /// client has added them itself.
    pub verify_only: bool,
    /// The partitions to add or to check.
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
        let mut partition_count = 0;
        body.for_each_struct("transactions", REQUEST_ELEMENTS_MAX, |body| {
            let key = E::decode_key(body)?;
            let errors = transactions.entry(key).or_default();
            decode_topics(body, errors, &mut partition_count)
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
        if version >= TRANSACTION_VERSION_FROM {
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
    let topic_of = |name: &TopicPartition| name.topic.clone();
    writer.grouped_list(partitions, topic_of, |writer, names| {
        writer.text(Some(names[0].topic.as_str()));
        writer.array(Some(names.len()));
        for name in names {
            writer.partition_id(name.partition);
        }
    });
}

/// Reads the errors of one transaction's partitions into `errors`. `partition_count` counts the
/// partitions of the whole response.
fn decode_topics(
    body: &mut Body,
    errors: &mut PartitionErrors,
    partition_count: &mut usize,
) -> Result<(), WireError> {
    body.for_each_struct("topics", REQUEST_ELEMENTS_MAX, |body| {
        let topic = body.text("topic name")?;
        body.for_each_struct("partitions", REQUEST_ELEMENTS_MAX, |body| {
            let partition = body.partition_id()?;
            let error = body.error_code()?;
            errors.insert((topic.clone(), partition), error);
            *partition_count += 1;
            check_limit("partitions", *partition_count, REQUEST_ELEMENTS_MAX)
        })
    })
}
