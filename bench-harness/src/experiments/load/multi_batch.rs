//! Produce requests with a batch for each of several partitions, which uringlog's client lacks.

use bytes::{BufMut, BytesMut};
use uringlog::client::{ClientError, Connection, Encoded};
use uringlog::wire::error::WireError;
use uringlog::wire::read::Reader;
use uringlog::wire::versions::api;

use super::drive::Plan;
use super::send::PRODUCE_TIMEOUT_MS;
use crate::failure::ExperimentError;

const FLEXIBLE_FROM: i16 = 9;
const SIZE_BYTES: usize = size_of::<u32>();
/// The fields around a batch, or those around the topic's name, need no more than this.
const FIELDS_BYTES_MAX: usize = 40;

/// Encodes a request with `batch` for the first [`Plan::request_batches`] of `partitions`.
pub fn encode(
    connection: &Connection,
    plan: &Plan,
    partitions: impl Iterator<Item = i32>,
    batch: &[u8],
) -> Result<Encoded, ClientError> {
    let header = connection.header(api::PRODUCE)?;
    assert!(FLEXIBLE_FROM <= header.version, "the harness's own servers have flexible versions");
    let batches_bytes = plan.request_batches * (FIELDS_BYTES_MAX + batch.len());
    let mut frame = BytesMut::with_capacity(FIELDS_BYTES_MAX + plan.topic.len() + batches_bytes);
    frame.put_u32(0);
    frame.put_i16(header.api_key);
    frame.put_i16(header.version);
    frame.put_i32(header.correlation_id);
    // The client id and the header's tags are empty, and the transactional id is null.
    frame.put_slice(&[0; 4]);
    frame.put_i16(plan.acks.to_wire());
    frame.put_i32(PRODUCE_TIMEOUT_MS);
    put_compact_length(&mut frame, 1);
    put_compact_length(&mut frame, plan.topic.len());
    frame.put_slice(plan.topic.as_bytes());
    put_compact_length(&mut frame, plan.request_batches);
    for partition in partitions.take(plan.request_batches) {
        frame.put_i32(partition);
        put_compact_length(&mut frame, batch.len());
        frame.put_slice(batch);
        frame.put_u8(0);
    }
    // Like the partitions, the topic and the body have no tags.
    frame.put_slice(&[0; 2]);
    let size = u32::try_from(frame.len() - SIZE_BYTES).expect("a request is far below 4 GiB");
    frame[..SIZE_BYTES].copy_from_slice(&size.to_be_bytes());
    Ok(Encoded::whole(header, frame.freeze()))
}

/// Fails unless the response acknowledges so many batches.
pub fn check(body: BytesMut, batches: usize) -> Result<(), ExperimentError> {
    let codes = error_codes(body).map_err(|error| ExperimentError::Wrong(error.to_string()))?;
    match codes.iter().find(|code| **code != 0) {
        Some(code) => Err(ExperimentError::Wrong(format!("a batch was refused with error {code}"))),
        None if codes.len() == batches => Ok(()),
        None => Err(ExperimentError::Wrong(format!(
            "{} of {batches} batches were answered",
            codes.len()
        ))),
    }
}

/// Reads the partitions' error codes, up to the first error.
fn error_codes(body: BytesMut) -> Result<Vec<i16>, WireError> {
    let mut reader = Reader::new(body, true);
    reader.array(1, "topics")?;
    reader.text("topic name")?;
    let mut codes = Vec::new();
    for _ in 0..reader.array(1, "partitions")? {
        reader.i32("partition index")?;
        let code = reader.i16("error code")?;
        codes.push(code);
        if code != 0 {
            break;
        }
        reader.skip(3 * size_of::<i64>(), "offsets and log append time")?;
        reader.array(1, "record errors")?;
        reader.nullable_text("error message")?;
        reader.skip_tags("partition tags")?;
    }
    Ok(codes)
}

fn put_compact_length(frame: &mut BytesMut, length: usize) {
    let mut rest = length + 1;
    while 0x80 <= rest {
        frame.put_u8(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    frame.put_u8(rest.to_le_bytes()[0]);
}
