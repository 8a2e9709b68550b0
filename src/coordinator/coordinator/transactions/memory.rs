//! The memory that transactional ids take.

use crate::format::transaction_state::{TopicPartition, Transaction};

/// The bytes of an id's entry in the coordinator's map, without the text of the id.
const ID_BYTES: usize = 512;

/// The bytes of one partition in the transaction's set, and in the list of partitions that get a
/// marker.
const PARTITION_BYTES: usize = 128;

/// The bytes of the first node of a transaction's set of partitions, and of the task that writes
/// its markers.
const OPEN_BYTES: usize = 1024;

/// Estimates the bytes of an id without an open transaction. The id's text counts twice, because
/// listings and monitoring copy it.
pub fn of_id(id: &str) -> usize {
    ID_BYTES + 2 * id.len()
}

/// Estimates the bytes of an id together with its transaction.
pub fn of_transaction(id: &str, transaction: &Transaction) -> usize {
    if transaction.partitions.is_empty() {
        return of_id(id);
    }
    let of_partition =
        |partition: &TopicPartition| PARTITION_BYTES + partition.topic.as_str().len();
    let partition_bytes: usize = transaction.partitions.iter().map(of_partition).sum();
    of_id(id) + OPEN_BYTES + partition_bytes
}
