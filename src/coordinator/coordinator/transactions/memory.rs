//! The memory that transactional ids take.

use crate::format::transaction_state::{TopicPartition, Transaction};

/// An id's entry in the coordinator's map, without the text of the id.
const ID_BYTES: usize = 512;

/// A partition in the transaction's set, and in the list of those that get a marker.
const PARTITION_BYTES: usize = 128;

/// The first node of a transaction's set of partitions, and the task that writes its markers.
const OPEN_BYTES: usize = 1024;

/// An id that has no open transaction. Listings and monitoring copy its text.
pub fn of_id(id: &str) -> usize {
    ID_BYTES + 2 * id.len()
}

/// An id with its transaction.
pub fn of_transaction(id: &str, transaction: &Transaction) -> usize {
    if transaction.partitions.is_empty() {
        return of_id(id);
    }
    let of_partition =
        |partition: &TopicPartition| PARTITION_BYTES + partition.topic.as_str().len();
    of_id(id) + OPEN_BYTES + transaction.partitions.iter().map(of_partition).sum::<usize>()
}
