//! A Produce request for one batch, and its response.

use bytes::{Bytes, BytesMut};

use super::connection::{Connection, Encoded};
use super::error::ClientError;
use crate::units::{ByteCount, TopicId, byte_count};
use crate::wire::error::WireError;
use crate::wire::frame::RequestHeader;
use crate::wire::read::Reader;
use crate::wire::versions::{self, api};

/// The first version that names a topic by its id.
const BY_ID_FROM: i16 = 13;

/// The replicas that must have a batch before the leader responds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// The leader sends no response.
    None,
    /// The leader responds once it has the batch.
    Leader,
    /// The leader responds once every in-sync replica has the batch.
    All,
}

impl Acks {
    /// The value of the request's `acks` field.
    pub fn to_wire(self) -> i16 {
        match self {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        }
    }
}

/// The broker's acknowledgement of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Produced {
    /// Offset of its first record; -1 with [`Acks::None`].
    pub base_offset: i64,
    /// The timestamp that the broker gave the batch; -1 if it kept the producer's.
    pub log_append_time: i64,
    /// The partition's log start offset, -1 when the version doesn't say.
    pub log_start: i64,
}

impl Produced {
    /// The result for a batch that gets no response.
    pub const UNKNOWN: Produced = Produced { base_offset: -1, log_append_time: -1, log_start: -1 };
}

/// One batch and how to send it.
#[derive(Clone, Debug)]
pub(super) struct ProduceOne<'a> {
    pub topic: &'a str,
    pub topic_id: TopicId,
    pub partition: i32,
    pub batch: Bytes,
    pub acks: Acks,
    pub timeout_ms: i32,
}

/// Encodes a request with one batch; the batch is not copied.
///
/// # Errors
/// [`ClientError::Unsupported`]; [`ClientError::Encode`] for a batch beyond a frame;
/// [`ClientError::Argument`] for a topic name that no broker can have.
pub fn encode_produce(
    connection: &Connection,
    (topic, partition): (&str, i32),
    batch: Bytes,
    (acks, timeout_ms): (Acks, i32),
) -> Result<Encoded, ClientError> {
    encode_produce_by_id(connection, (topic, partition), TopicId::ZERO, batch, (acks, timeout_ms))
}

/// Like [`encode_produce`], but a broker that can refuses the batch if the topic has another id.
pub fn encode_produce_by_id(
    connection: &Connection,
    (topic, partition): (&str, i32),
    topic_id: TopicId,
    batch: Bytes,
    (acks, timeout_ms): (Acks, i32),
) -> Result<Encoded, ClientError> {
    check_topic(topic)?;
    let takes_ids =
        connection.spoken().iter().any(|&(key, _, max)| key == api::PRODUCE && BY_ID_FROM <= max);
    let header = if takes_ids && topic_id != TopicId::ZERO {
        connection.header_in(api::PRODUCE, BY_ID_FROM)
    } else {
        connection.header(api::PRODUCE)?
    };
    let request = ProduceOne { topic, topic_id, partition, batch, acks, timeout_ms };
    encode(header, &request).map_err(ClientError::Encode)
}

pub(super) fn check_topic(topic: &str) -> Result<(), ClientError> {
    const NAME_BYTES_MAX: usize = 249;
    if (1..=NAME_BYTES_MAX).contains(&topic.len()) {
        return Ok(());
    }
    let length = topic.len();
    let text = format!("a topic name has 1 to {NAME_BYTES_MAX} characters, not {length}");
    Err(ClientError::Argument(text))
}

pub(super) fn encode(header: RequestHeader, request: &ProduceOne) -> Result<Encoded, WireError> {
    /// Bytes that suffice for all the lengths and numbers of the body.
    const FIXED: usize = 64;
    let range = versions::check(api::PRODUCE, header.version)?;
    let mut writer = header.start(range, FIXED + request.topic.len());
    writer.text(None);
    writer.i16(request.acks.to_wire());
    writer.i32(request.timeout_ms);
    writer.array(Some(1));
    if header.version < BY_ID_FROM {
        writer.text(Some(request.topic));
    } else {
        writer.raw(&request.topic_id.0);
    }
    writer.array(Some(1));
    writer.i32(request.partition);
    writer.records_length(byte_count(request.batch.len()))?;
    let head_bytes = writer.len();
    // The partition, the topic and the body each end with empty tagged fields.
    for _ in 0..3 {
        writer.no_tags();
    }
    let batch_bytes: ByteCount = byte_count(request.batch.len());
    let mut head = writer.finish(batch_bytes)?;
    let tail = head.split_off(head_bytes).freeze();
    let parts = [head.freeze(), request.batch.clone(), tail];
    Ok(Encoded { header, parts, is_answered: request.acks != Acks::None })
}

/// Reads the response to [`encode_produce`].
///
/// # Errors
/// [`ClientError::Wire`]; [`ClientError::Refused`] with the broker's code and words.
pub fn decode_produced(
    connection: &Connection,
    version: i16,
    body: BytesMut,
) -> Result<Produced, ClientError> {
    decode_produce_outcome(connection, version, body)?.result
}

/// All that a response says about its batch.
#[derive(Debug)]
pub struct ProduceOutcome {
    /// The acknowledgement, or [`ClientError::Refused`].
    pub result: Result<Produced, ClientError>,
    /// The lowest index of the records that the broker names as invalid.
    pub first_invalid: Option<i32>,
    /// The time for which a quota wants the client to send nothing, in milliseconds.
    pub throttle_ms: i32,
}

/// Like [`decode_produced`], but fails only if the response is malformed.
pub fn decode_produce_outcome(
    connection: &Connection,
    version: i16,
    body: BytesMut,
) -> Result<ProduceOutcome, ClientError> {
    let response = decode(version, body).map_err(|source| connection.wrong(source))?;
    let what = || format!("produce to partition {} of topic {:?}", response.index, response.topic);
    let refusal = &response.refusal;
    let checked = ClientError::check_message(response.error_code, refusal.message.as_deref(), what);
    Ok(ProduceOutcome {
        result: checked.map(|()| response.produced),
        first_invalid: refusal.first_invalid,
        throttle_ms: response.throttle_ms,
    })
}

/// A response's only partition.
#[derive(Debug)]
pub(super) struct OneResponse {
    pub topic: String,
    pub index: i32,
    pub error_code: i16,
    pub refusal: Refusal,
    pub produced: Produced,
    pub throttle_ms: i32,
}

/// The details of an error, which versions from 8 on have.
#[derive(Debug, Default)]
pub(super) struct Refusal {
    /// The message for the batch or, if there is none, the first message for a record.
    pub message: Option<String>,
    pub first_invalid: Option<i32>,
}

pub(super) fn decode(version: i16, body: BytesMut) -> Result<OneResponse, WireError> {
    let range = versions::check(api::PRODUCE, version)?;
    let mut reader = Reader::new(body, range.is_flexible(version));
    check_single(reader.array(1, "topics")?, "topics")?;
    let topic = if version < BY_ID_FROM {
        reader.text("topic name")?.to_string()
    } else {
        reader.topic_id("topic id")?.to_string()
    };
    check_single(reader.array(1, "partitions")?, "partitions")?;
    let index = reader.i32("partition index")?;
    let error_code = reader.i16("error code")?;
    let produced = Produced {
        base_offset: reader.i64("base offset")?,
        log_append_time: reader.i64("log append time")?,
        log_start: if version >= 5 { reader.i64("log start offset")? } else { -1 },
    };
    let refusal = if version >= 8 { decode_refusal(&mut reader)? } else { Refusal::default() };
    reader.skip_tags("partition tags")?;
    reader.skip_tags("topic tags")?;
    let throttle_ms = reader.i32("throttle time")?;
    Ok(OneResponse { topic, index, error_code, refusal, produced, throttle_ms })
}

fn decode_refusal(reader: &mut Reader<BytesMut>) -> Result<Refusal, WireError> {
    let mut first_message = None;
    let mut first_invalid: Option<i32> = None;
    for _ in 0..reader.array(1, "record errors")? {
        let batch_index = reader.i32("batch index")?;
        let message = reader.nullable_text("record error message")?;
        reader.skip_tags("record error tags")?;
        first_invalid = Some(first_invalid.map_or(batch_index, |first| first.min(batch_index)));
        if first_message.is_none()
            && let Some(message) = message
        {
            first_message = Some(format!("record {batch_index}: {message}"));
        }
    }
    let message = reader.nullable_text("error message")?;
    let message = message.map(|message| message.to_string()).or(first_message);
    Ok(Refusal { message, first_invalid })
}

/// Fails unless `count` is 1.
fn check_single(count: usize, what: &'static str) -> Result<(), WireError> {
    if count == 1 {
        return Ok(());
    }
    Err(WireError::Length { what, length: i64::try_from(count).unwrap_or(i64::MAX) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{BrokerId, LeaderEpoch};
    use crate::wire::StrBytes;
    use crate::wire::error::ErrorCode;
    use crate::wire::frame;
    use crate::wire::produce::{PartitionResponse, ProduceFrame, ProduceResponse, RecordError};
    use crate::wire::text::InvalidIds;
    use crate::wire::topics::{CurrentLeader, TopicGroup, TopicKey};

    fn header(version: i16) -> RequestHeader {
        let client_id = Some(StrBytes::from_static_str("me"));
        RequestHeader { api_key: api::PRODUCE, version, correlation_id: 5, client_id }
    }

    #[test]
    fn the_broker_reads_what_the_client_writes() {
        for version in 3..=12 {
            let batch = Bytes::from(vec![9; 300]);
            let request = ProduceOne {
                topic_id: TopicId::ZERO,
                topic: "flights",
                partition: 4,
                batch: batch.clone(),
                acks: Acks::All,
                timeout_ms: 30,
            };
            let encoded = encode(header(version), &request).expect("small");
            let mut bytes = BytesMut::new();
            for part in &encoded.parts {
                bytes.extend_from_slice(part);
            }
            let size = bytes.split_to(4);
            assert_eq!(&size[..], i32::try_from(bytes.len()).expect("small").to_be_bytes());
            let (header, body) = frame::split(bytes).expect("a header");
            assert_eq!(header, encoded.header);
            let frame =
                ProduceFrame::walk(body, version, InvalidIds::Replace).expect("well-formed");
            assert_eq!((frame.acks, frame.timeout_ms), (-1, 30));
            assert_eq!(frame.topics[0].key, TopicKey::Name(StrBytes::from_static_str("flights")));
            assert_eq!(frame.partitions[0].index, 4);
            assert_eq!(frame.partitions[0].batch, batch);
        }
    }

    #[test]
    fn the_client_reads_what_the_broker_writes() {
        let key = TopicKey::Name(StrBytes::from_static_str("flights"));
        let partitions = [PartitionResponse {
            base_offset: 7,
            log_start: 3,
            record_errors: vec![RecordError { batch_index: 2, message: Some("bad".to_owned()) }],
            leader: Some(CurrentLeader { id: BrokerId(1), epoch: LeaderEpoch(0) }),
            ..PartitionResponse::refused(4, ErrorCode::InvalidRecord)
        }];
        for version in 3..=12 {
            let response = ProduceResponse {
                version,
                correlation_id: 5,
                topics: &[TopicGroup { key: key.clone(), partitions: 1 }],
                partitions: &partitions,
                nodes: &[],
                throttle_ms: 70,
            };
            let frame = response.encode().expect("small");
            let body = &frame[if version >= 9 { 9 } else { 8 }..];
            let read = decode(version, BytesMut::from(body)).expect("well-formed");
            assert_eq!((read.topic.as_str(), read.index, read.error_code), ("flights", 4, 87));
            assert_eq!(read.produced.base_offset, 7);
            assert_eq!(read.produced.log_start, if version >= 5 { 3 } else { -1 });
            assert_eq!(read.refusal.message.as_deref(), (version >= 8).then_some("record 2: bad"));
            assert_eq!(read.refusal.first_invalid, (version >= 8).then_some(2));
            assert_eq!(read.throttle_ms, 70);
            for cut in 0..body.len() - 8 {
                let _ = decode(version, BytesMut::from(&body[..cut]));
            }
        }
    }
}
