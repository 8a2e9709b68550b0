//! Records of `__transaction_state`, byte for byte as Kafka 4.3 writes them.
//!
//! ```text
//! key    type i16 = 0 | transactional id: length i16, text
//! value  version i16 = 1 | producer id i64 | epoch i16 | timeout i32 | state i8
//!        | partitions: count uvarint+1 or 0 (null: Empty) { topic compact | partitions compact i32
//!          | tags } | updated i64 | started i64
//!        | tags, -1 and 0 left out: 0 previous producer id i64, 1 next producer id i64,
//!          2 version of the client i16
//! ```
//!
//! Topics and partitions are written in the order in which Java iterates over its hash maps.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::compact;
use crate::format::java_text::{java_hash, java_rank};
use crate::format::names::TopicName;
use crate::format::schema::{SchemaError, TRANSACTIONS, Value};
use crate::format::transaction_state::{
    State, TopicPartition, Transaction, TransactionVersion, TransactionalId,
};
use crate::sorting::DynSort;
use crate::units::{PartitionId, ProducerEpoch, ProducerId, Timestamp};

const KEY_TYPE: i16 = 0;
const VALUE_VERSION: i16 = 1;

const PREVIOUS_PRODUCER_ID_TAG: u32 = 0;
const NEXT_PRODUCER_ID_TAG: u32 = 1;
const CLIENT_VERSION_TAG: u32 = 2;

/// A decoded record of the topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The transactional id, which is the record's key.
    pub id: TransactionalId,
    /// The state of the id, or `None` for a tombstone, which deletes the id.
    pub transaction: Option<Transaction>,
}

/// The reason why bytes are not a record of `__transaction_state`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LoadError {
    /// The key is too short for its type field, or the value for its version field.
    #[error("no key, or one without a type, or a value without a version")]
    Short,
    /// The key has an unknown type, which a newer broker has written.
    #[error("a key of type {0} is not known")]
    KeyType(i16),
    /// The key or the value does not match its schema.
    #[error(transparent)]
    Schema(#[from] SchemaError),
    /// The field of this name has an invalid value.
    #[error("field {0} has a value that it can't have")]
    Field(&'static str),
}

/// Encodes the key of a transactional id's records.
fn encode_key(id: &str) -> Vec<u8> {
    let mut key = KEY_TYPE.to_be_bytes().to_vec();
    // The length has 16 bits here, and also in the request that carried the id.
    let length = i16::try_from(id.len()).expect("requests carry no longer id");
    key.extend_from_slice(&length.to_be_bytes());
    key.extend_from_slice(id.as_bytes());
    key
}

/// Encodes a transaction's state as the value of a record.
pub fn encode_value(transaction: &Transaction) -> Vec<u8> {
    let mut value = VALUE_VERSION.to_be_bytes().to_vec();
    value.extend_from_slice(&transaction.producer_id.0.to_be_bytes());
    value.extend_from_slice(&transaction.epoch.0.to_be_bytes());
    value.extend_from_slice(&transaction.timeout_ms.to_be_bytes());
    value.extend_from_slice(&transaction.state.to_wire().to_be_bytes());
    if transaction.state == State::Empty {
        // A null array has the same encoding as a null string.
        compact::put_nullable_string(&mut value, None);
    } else {
        put_partitions(&mut value, &transaction.partitions);
    }
    value.extend_from_slice(&transaction.updated.0.to_be_bytes());
    value.extend_from_slice(&transaction.started.0.to_be_bytes());
    compact::put_tagged(&mut value, &tagged_fields(transaction));
    value
}

fn put_partitions(out: &mut Vec<u8>, partitions: &BTreeSet<TopicPartition>) {
    compact::put_items(out, &group_by_topic(partitions), |out, (topic, partition_ids)| {
        compact::put_string(out, topic.as_str());
        compact::put_items(out, partition_ids, |out, partition_id| {
            out.extend_from_slice(&partition_id.0.to_be_bytes());
        });
        compact::put_tagged(out, &[]);
    });
}

/// The tag and the bytes of each tagged field that differs from its default.
fn tagged_fields(transaction: &Transaction) -> Vec<(u32, Vec<u8>)> {
    let mut fields = Vec::new();
    if transaction.previous_producer_id != ProducerId::NONE {
        let bytes = transaction.previous_producer_id.0.to_be_bytes();
        fields.push((PREVIOUS_PRODUCER_ID_TAG, bytes.to_vec()));
    }
    if transaction.next_producer_id != ProducerId::NONE {
        let bytes = transaction.next_producer_id.0.to_be_bytes();
        fields.push((NEXT_PRODUCER_ID_TAG, bytes.to_vec()));
    }
    if transaction.version != TransactionVersion::Zero {
        let bytes = transaction.version.level().to_be_bytes();
        fields.push((CLIENT_VERSION_TAG, bytes.to_vec()));
    }
    fields
}

/// An upper bound for the size of [`encode_value`]'s result. It is cheaper than encoding.
pub fn value_bytes_max(transaction: &Transaction) -> usize {
    /// Covers 38 bytes of fixed fields, 5 for the number of topics, and up to 31 of tagged fields.
    const FIXED_BYTES: usize = 80;
    /// Assumes that each partition has its own topic, and so needs the length of the name, the
    /// length of the array, the partition's number, and a byte for the tagged fields.
    const BYTES_PER_PARTITION: usize = 2 + 5 + size_of::<i32>() + 1;

    let mut bytes = FIXED_BYTES;
    for partition in &transaction.partitions {
        bytes += BYTES_PER_PARTITION + partition.topic.as_str().len();
    }
    bytes
}

/// Groups the partitions by topic. Both the topics and their partitions are in Java's order.
fn group_by_topic(partitions: &BTreeSet<TopicPartition>) -> Vec<(&TopicName, Vec<PartitionId>)> {
    let partitions = in_java_order(partitions.iter().collect(), |name| java_partition_hash(name));
    let mut ids_by_topic: BTreeMap<&TopicName, Vec<PartitionId>> = BTreeMap::new();
    for TopicPartition { topic, partition } in partitions {
        ids_by_topic.entry(topic).or_default().push(*partition);
    }
    let topics = ids_by_topic.into_iter().collect();
    in_java_order(topics, |(topic, _)| java_hash(topic.as_str()))
}

/// Computes Kafka's `TopicPartition.hashCode`.
fn java_partition_hash(name: &TopicPartition) -> i32 {
    let number_hash = 31_u32.wrapping_add(name.partition.0).wrapping_mul(31);
    number_hash.cast_signed().wrapping_add(java_hash(name.topic.as_str()))
}

/// Sorts the items as a Java `HashMap` iterates over them, provided that no two share a bucket.
fn in_java_order<T>(items: Vec<T>, hash: impl Fn(&T) -> i32) -> Vec<T> {
    let count = items.len();
    let mut ranked_items = Vec::with_capacity(count);
    for item in items {
        let bucket = java_rank(hash(&item), count);
        ranked_items.push((bucket, item));
    }
    ranked_items.dyn_sort_by_key(|(bucket, _)| *bucket);
    ranked_items.into_iter().map(|(_, item)| item).collect()
}

impl Record {
    /// Returns the key and the value. A tombstone has no value.
    pub fn encode(&self) -> (Vec<u8>, Option<Vec<u8>>) {
        (encode_key(&self.id), self.transaction.as_ref().map(encode_value))
    }

    /// Reads a record of the topic.
    ///
    /// # Errors
    /// [`LoadError`].
    pub fn decode(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Record, LoadError> {
        let (key_type, key_bytes) = split_i16(key.unwrap_or_default())?;
        if key_type != KEY_TYPE {
            return Err(LoadError::KeyType(key_type));
        }
        let key_fields = TRANSACTIONS.keys[&KEY_TYPE].decode(0, key_bytes)?;
        let id = text_field(&key_fields, "transactionalId")?.into();

        let Some(value) = value else { return Ok(Record { id, transaction: None }) };
        let (version, value_bytes) = split_i16(value)?;
        let value_fields = TRANSACTIONS.values[&KEY_TYPE].decode(version, value_bytes)?;
        let transaction = read_transaction(&value_fields)?;
        Ok(Record { id, transaction: Some(transaction) })
    }
}

/// Splits off the number that a key or value begins with.
fn split_i16(bytes: &[u8]) -> Result<(i16, &[u8]), LoadError> {
    let (prefix, rest) = bytes.split_first_chunk().ok_or(LoadError::Short)?;
    Ok((i16::from_be_bytes(*prefix), rest))
}

fn read_transaction(value: &Value) -> Result<Transaction, LoadError> {
    let number = |name| number_field(value, name);
    let number_or = |name, default| match value.get(name) {
        Some(_) => number(name),
        None => Ok(default),
    };

    // These four fields are `None` if their number is out of range.
    let epoch = i16::try_from(number("producerEpoch")?).ok();
    let timeout_ms = i32::try_from(number("transactionTimeoutMs")?).ok();
    let status = number("transactionStatus")?;
    let state = i8::try_from(status).ok().and_then(State::from_wire);
    let level = number_or("clientTransactionVersion", 0)?;
    let version = i16::try_from(level).ok().and_then(TransactionVersion::of_level);

    Ok(Transaction {
        producer_id: ProducerId(number("producerId")?),
        previous_producer_id: ProducerId(number_or("previousProducerId", -1)?),
        next_producer_id: ProducerId(number_or("nextProducerId", -1)?),
        epoch: ProducerEpoch(epoch.ok_or(LoadError::Field("producerEpoch"))?),
        last_epoch: ProducerEpoch(-1),
        timeout_ms: timeout_ms.ok_or(LoadError::Field("transactionTimeoutMs"))?,
        state: state.ok_or(LoadError::Field("transactionStatus"))?,
        partitions: read_partitions(value)?,
        started: Timestamp(number("transactionStartTimestampMs")?),
        updated: Timestamp(number("transactionLastUpdateTimestampMs")?),
        version: version.ok_or(LoadError::Field("clientTransactionVersion"))?,
    })
}

fn read_partitions(value: &Value) -> Result<BTreeSet<TopicPartition>, LoadError> {
    const INVALID: LoadError = LoadError::Field("transactionPartitions");
    let topics = match value.get("transactionPartitions") {
        Some(Value::List(topics)) => topics.as_slice(),
        Some(Value::Null) | None => &[],
        Some(_) => return Err(INVALID),
    };

    let mut partitions = BTreeSet::new();
    for topic in topics {
        let name = TopicName::new(text_field(topic, "topic")?).map_err(|_| INVALID)?;
        let Some(Value::List(numbers)) = topic.get("partitionIds") else { return Err(INVALID) };
        for number in numbers {
            let Value::Number(number) = number else { return Err(INVALID) };
            let partition = PartitionId(u32::try_from(*number).map_err(|_| INVALID)?);
            partitions.insert(TopicPartition { topic: name.clone(), partition });
        }
    }
    Ok(partitions)
}

fn number_field(value: &Value, name: &'static str) -> Result<i64, LoadError> {
    match value.get(name) {
        Some(Value::Number(number)) => Ok(*number),
        _ => Err(LoadError::Field(name)),
    }
}

fn text_field<'a>(value: &'a Value, name: &'static str) -> Result<&'a str, LoadError> {
    match value.get(name) {
        Some(Value::Text(text)) => Ok(text),
        _ => Err(LoadError::Field(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_takes_more_than_is_said() {
        let mut transaction = Transaction::new(ProducerId(i64::MAX), i32::MAX, Timestamp(i64::MAX));
        transaction.state = State::Ongoing;
        transaction.epoch = ProducerEpoch(i16::MAX);
        transaction.previous_producer_id = transaction.producer_id;
        transaction.next_producer_id = transaction.producer_id;
        transaction.version = TransactionVersion::Two;
        assert!(encode_value(&transaction).len() <= value_bytes_max(&transaction));
        for (length, partition) in (1..=249).zip((0..300).rev().cycle()) {
            let topic = TopicName::new(&"t".repeat(length)).expect("a name");
            let add =
                |number| TopicPartition { topic: topic.clone(), partition: PartitionId(number) };
            transaction.partitions.extend([add(partition), add(u32::MAX >> 1)]);
            let bytes = encode_value(&transaction).len();
            let most = value_bytes_max(&transaction);
            assert!(bytes <= most, "{bytes} bytes, {most} at most");
        }
    }
}
