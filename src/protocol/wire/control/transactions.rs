//! The requests about transactions, and their responses.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, DescribeProducersRequest, DescribeProducersResponse,
    DescribeTransactionsRequest, DescribeTransactionsResponse, EndTxnRequest, EndTxnResponse,
    ListTransactionsRequest, ListTransactionsResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse, WriteTxnMarkersResponse,
};

use super::{ControlResponse, decode_body};
use crate::wire::error::WireError;
use crate::wire::txn_markers::WriteTxnMarkersRequest;
use crate::wire::versions::api;

/// A decoded request about transactions.
#[derive(Clone, PartialEq, Debug)]
pub enum TransactionRequest {
    /// Adds the partitions that a transaction is about to write to.
    AddPartitions(AddPartitionsToTxnRequest),
    /// Announces that a transaction is about to commit offsets of a group.
    AddOffsets(AddOffsetsToTxnRequest),
    /// Commits or aborts a transaction.
    End(EndTxnRequest),
    /// Commits offsets of a group as part of a transaction.
    OffsetCommit(TxnOffsetCommitRequest),
    /// Ends transactions in individual partitions.
    WriteMarkers(WriteTxnMarkersRequest),
    /// Reads the state of transactional ids.
    Describe(DescribeTransactionsRequest),
    /// Lists transactional ids.
    List(ListTransactionsRequest),
    /// Reads the producer state of partitions.
    DescribeProducers(DescribeProducersRequest),
}

/// Whether the requests of this API decode to a [`TransactionRequest`].
pub(super) fn has(key: i16) -> bool {
    matches!(
        key,
        api::ADD_PARTITIONS_TO_TXN
            | api::ADD_OFFSETS_TO_TXN
            | api::END_TXN
            | api::WRITE_TXN_MARKERS
            | api::TXN_OFFSET_COMMIT
            | api::DESCRIBE_PRODUCERS
            | api::DESCRIBE_TRANSACTIONS
            | api::LIST_TRANSACTIONS
    )
}

/// Decodes a body that has passed the guard.
pub(super) fn decode(
    key: i16,
    version: i16,
    mut body: Bytes,
) -> Result<TransactionRequest, WireError> {
    use TransactionRequest as Request;
    let body = &mut body;
    Ok(match key {
        api::ADD_PARTITIONS_TO_TXN => Request::AddPartitions(decode_body(key, version, body)?),
        api::ADD_OFFSETS_TO_TXN => Request::AddOffsets(decode_body(key, version, body)?),
        api::END_TXN => Request::End(decode_body(key, version, body)?),
        api::TXN_OFFSET_COMMIT => Request::OffsetCommit(decode_body(key, version, body)?),
        api::WRITE_TXN_MARKERS => {
            let body = BytesMut::from(&body[..]);
            Request::WriteMarkers(WriteTxnMarkersRequest::decode(body, version)?)
        }
        api::DESCRIBE_TRANSACTIONS => Request::Describe(decode_body(key, version, body)?),
        api::LIST_TRANSACTIONS => Request::List(decode_body(key, version, body)?),
        api::DESCRIBE_PRODUCERS => Request::DescribeProducers(decode_body(key, version, body)?),
        _ => return Err(WireError::Unsupported { api_key: key, version }),
    })
}

impl ControlResponse for AddPartitionsToTxnResponse {
    const API: i16 = api::ADD_PARTITIONS_TO_TXN;
}

impl ControlResponse for AddOffsetsToTxnResponse {
    const API: i16 = api::ADD_OFFSETS_TO_TXN;
}

impl ControlResponse for EndTxnResponse {
    const API: i16 = api::END_TXN;

    fn fit(&mut self, version: i16) {
        if version < 5 {
            self.producer_id = (-1).into();
            self.producer_epoch = -1;
        }
    }
}

impl ControlResponse for TxnOffsetCommitResponse {
    const API: i16 = api::TXN_OFFSET_COMMIT;
}

impl ControlResponse for WriteTxnMarkersResponse {
    const API: i16 = api::WRITE_TXN_MARKERS;
}

impl ControlResponse for DescribeTransactionsResponse {
    const API: i16 = api::DESCRIBE_TRANSACTIONS;
}

impl ControlResponse for ListTransactionsResponse {
    const API: i16 = api::LIST_TRANSACTIONS;
}

impl ControlResponse for DescribeProducersResponse {
    const API: i16 = api::DESCRIBE_PRODUCERS;
}
