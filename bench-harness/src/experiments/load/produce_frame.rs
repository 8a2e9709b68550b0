//! Produce requests that can be sent again with other partitions, and that can have a batch for
//! each of several partitions. uringlog's client has neither.

use std::ops::Range;

use bytes::{BufMut, BytesMut};
use uringlog::client::{ClientError, Connection, Encoded};
use uringlog::wire::error::WireError;
use uringlog::wire::read::Reader;
use uringlog::wire::versions::api;

use super::idempotence::Sequencer;
use super::plan::Plan;
use super::send::PRODUCE_TIMEOUT_MS;
use super::socket::SIZE_BYTES;
use crate::failure::ExperimentError;

const FLEXIBLE_FROM: i16 = 9;
/// The correlation id follows the size, the API key and the version.
const CORRELATION_ID_AT: usize = SIZE_BYTES + 2 * size_of::<i16>();
/// The fields around a batch, or those around the topic's name, need no more than this.
const FIELDS_BYTES_MAX: usize = 40;

/// A request with [`Plan::request_batches`] copies of one batch.
pub struct ProduceFrame {
    bytes: BytesMut,
    slots: Vec<Slot>,
}

/// The positions of a batch and of its partition's number in the frame.
struct Slot {
    partition_at: usize,
    batch: Range<usize>,
}

impl ProduceFrame {
    /// Encodes a request, which [`ProduceFrame::address`] has to complete.
    pub fn new(plan: &Plan, version: i16, batch: &[u8]) -> ProduceFrame {
        assert!(FLEXIBLE_FROM <= version, "the harness's own servers have flexible versions");
        let batches_bytes = plan.request_batches * (FIELDS_BYTES_MAX + batch.len());
        let capacity = FIELDS_BYTES_MAX + plan.topic.len() + batches_bytes;
        let mut frame =
            ProduceFrame { bytes: BytesMut::with_capacity(capacity), slots: Vec::new() };
        let bytes = &mut frame.bytes;
        bytes.put_u32(0);
        bytes.put_i16(api::PRODUCE);
        bytes.put_i16(version);
        bytes.put_i32(0);
        // The client id and the header's tags are empty, and the transactional id is null.
        bytes.put_slice(&[0; 4]);
        bytes.put_i16(plan.acks.to_wire());
        bytes.put_i32(PRODUCE_TIMEOUT_MS);
        put_compact_length(bytes, 1);
        put_compact_length(bytes, plan.topic.len());
        bytes.put_slice(plan.topic.as_bytes());
        put_compact_length(bytes, plan.request_batches);
        for _ in 0..plan.request_batches {
            let partition_at = bytes.len();
            bytes.put_i32(0);
            put_compact_length(bytes, batch.len());
            frame.slots.push(Slot { partition_at, batch: bytes.len()..bytes.len() + batch.len() });
            bytes.put_slice(batch);
            bytes.put_u8(0);
        }
        // Like the partitions, the topic and the body have no tags.
        bytes.put_slice(&[0; 2]);
        let size = i32::try_from(bytes.len() - SIZE_BYTES).expect("a request is far below 2 GiB");
        set_i32(bytes, 0, size);
        frame
    }

    /// Sets the correlation id, and directs each batch to the next of `partitions`. An idempotent
    /// producer's `sequencer` numbers the batches.
    pub fn address(
        &mut self,
        correlation_id: i32,
        partitions: impl Iterator<Item = i32>,
        mut sequencer: Option<&mut Sequencer>,
    ) {
        set_i32(&mut self.bytes, CORRELATION_ID_AT, correlation_id);
        for (slot, partition) in self.slots.iter().zip(partitions) {
            set_i32(&mut self.bytes, slot.partition_at, partition);
            if let Some(sequencer) = &mut sequencer {
                sequencer.number(partition, &mut self.bytes[slot.batch.clone()]);
            }
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// Encodes a request with `batch` for the first [`Plan::request_batches`] of `partitions`.
pub fn encode(
    connection: &Connection,
    plan: &Plan,
    partitions: impl Iterator<Item = i32>,
    batch: &[u8],
) -> Result<Encoded, ClientError> {
    let header = connection.header(api::PRODUCE)?;
    let mut frame = ProduceFrame::new(plan, header.version, batch);
    frame.address(header.correlation_id, partitions, None);
    Ok(Encoded::whole(header, frame.bytes.freeze()))
}

/// Fails unless the response acknowledges so many batches.
pub fn check(body: &[u8], batches: usize) -> Result<(), ExperimentError> {
    let wrong = match outcome(body) {
        Ok(Outcome::Acknowledged(count)) if count == batches => return Ok(()),
        Ok(Outcome::Acknowledged(count)) => format!("{count} of {batches} batches were answered"),
        Ok(Outcome::Refused(code)) => format!("a batch was refused with error {code}"),
        Err(error) => error.to_string(),
    };
    Err(ExperimentError::Wrong(wrong))
}

enum Outcome {
    /// The number of batches in the response, none of which has an error.
    Acknowledged(usize),
    /// The first error code.
    Refused(i16),
}

fn outcome(body: &[u8]) -> Result<Outcome, WireError> {
    let skip_text = |reader: &mut Reader<&[u8]>, what| {
        let length = reader.text_length(what)?;
        reader.skip(length.unwrap_or(0), what)
    };
    let mut reader = Reader::new(body, true);
    reader.array(1, "topics")?;
    skip_text(&mut reader, "topic name")?;
    let count = reader.array(1, "partitions")?;
    for _ in 0..count {
        reader.i32("partition index")?;
        let code = reader.i16("error code")?;
        if code != 0 {
            return Ok(Outcome::Refused(code));
        }
        reader.skip(3 * size_of::<i64>(), "offsets and log append time")?;
        reader.array(1, "record errors")?;
        skip_text(&mut reader, "error message")?;
        reader.skip_tags("partition tags")?;
    }
    Ok(Outcome::Acknowledged(count))
}

fn set_i32(frame: &mut [u8], at: usize, value: i32) {
    frame[at..at + size_of::<i32>()].copy_from_slice(&value.to_be_bytes());
}

fn put_compact_length(frame: &mut BytesMut, length: usize) {
    let mut rest = length + 1;
    while 0x80 <= rest {
        frame.put_u8(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    frame.put_u8(rest.to_le_bytes()[0]);
}
