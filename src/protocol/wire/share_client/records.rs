//! ShareFetch and ShareAcknowledge, version 2.

use bytes::Bytes;

use super::{Status, for_each_struct};
use crate::units::TopicId;
use crate::wire::cluster::{Body, Call, api};
use crate::wire::error::WireError;
use crate::wire::versions::ApiRange;
use crate::wire::write::Writer;

/// A partition as share sessions name it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct PartitionKey {
    pub topic: TopicId,
    pub index: i32,
}

/// A share session, with the epoch that numbers a request within the session.
pub struct SessionStep<'a> {
    pub group: &'a str,
    pub member: &'a str,
    pub epoch: i32,
}

impl SessionStep<'_> {
    fn encode(&self, writer: &mut Writer) {
        writer.text(Some(self.group));
        writer.text(Some(self.member));
        writer.i32(self.epoch);
    }
}

/// ShareFetch, which acquires at most `records_max` offsets. `added` and `forgotten` change the
/// session's partitions, and must both be sorted.
pub struct Fetch<'a> {
    pub step: SessionStep<'a>,
    pub wait_max_ms: i32,
    pub bytes_max: i32,
    pub records_max: i32,
    pub added: &'a [PartitionKey],
    pub forgotten: &'a [PartitionKey],
}

pub struct FetchResponse {
    pub status: Status,
    pub lock_duration_ms: i32,
    pub partitions: Vec<AcquiredPartition>,
}

pub struct AcquiredPartition {
    pub key: PartitionKey,
    pub status: Status,
    /// Whole batches, which may also hold records that were not acquired.
    pub records: Bytes,
    pub ranges: Vec<AcquiredRange>,
}

/// Consecutive offsets that the member has acquired, from `first` to `last` inclusive.
#[derive(Clone, Copy)]
pub struct AcquiredRange {
    pub first: i64,
    pub last: i64,
    pub delivery_count: i16,
}

impl Call for Fetch<'_> {
    type Response = FetchResponse;
    const API: ApiRange = api(78, "ShareFetch", 2, 2);

    fn encode(&self, writer: &mut Writer, _: i16) {
        const EXACT_LIMIT: i8 = 1;
        let bytes_min = 1;
        let batch_size = self.records_max;
        let is_renewal = false;
        self.step.encode(writer);
        writer.i32(self.wait_max_ms);
        writer.i32(bytes_min);
        writer.i32(self.bytes_max);
        writer.i32(self.records_max);
        writer.i32(batch_size);
        writer.i8(EXACT_LIMIT);
        writer.i8(is_renewal.into());

        let topic_of = |key: &PartitionKey| key.topic;
        writer.grouped_list(self.added, topic_of, |writer, keys| {
            writer.raw(&keys[0].topic.0);
            writer.list(keys, |writer, key| {
                writer.i32(key.index);
                // The fetch carries no acknowledgements.
                writer.array(Some(0));
            });
        });
        writer.grouped_list(self.forgotten, topic_of, |writer, keys| {
            writer.raw(&keys[0].topic.0);
            writer.array(Some(keys.len()));
            for key in keys {
                writer.i32(key.index);
            }
        });
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<FetchResponse, WireError> {
        let status = Status::read_after_throttle(body)?;
        let lock_duration_ms = body.i32("lock duration")?;
        let mut partitions = Vec::new();
        for_each_struct(body, "topics", &mut |body| {
            let topic = body.topic_id("topic id")?;
            for_each_struct(body, "partitions", &mut |body| {
                partitions.push(decode_partition(body, topic)?);
                Ok(())
            })
        })?;
        Ok(FetchResponse { status, lock_duration_ms, partitions })
    }
}

fn decode_partition(body: &mut Body, topic: TopicId) -> Result<AcquiredPartition, WireError> {
    let key = PartitionKey { topic, index: body.i32("partition index")? };
    let mut status = Status::read(body)?;
    // The second status is that of the acknowledgements.
    status.merge(body)?;
    skip_leader(body)?;
    let records = body.records("records")?.freeze();
    let mut ranges = Vec::new();
    for_each_struct(body, "acquired records", &mut |body| {
        let first = body.i64("first offset")?;
        let last = body.i64("last offset")?;
        let delivery_count = body.i16("delivery count")?;
        ranges.push(AcquiredRange { first, last, delivery_count });
        Ok(())
    })?;
    Ok(AcquiredPartition { key, status, records, ranges })
}

/// Skips the current leader. The client asks for metadata after an error, so it has no use for this
/// hint.
fn skip_leader(body: &mut Body) -> Result<(), WireError> {
    body.skip(2 * size_of::<i32>(), "current leader")?;
    body.skip_tags("current leader")
}

/// The type of an acknowledgement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

/// One verdict for the offsets from `first` to `last` inclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acknowledgement {
    pub key: PartitionKey,
    pub first: i64,
    pub last: i64,
    pub verdict: Verdict,
}

/// ShareAcknowledge. `ranges` must be sorted by partition and offset.
pub struct Acknowledge<'a> {
    pub step: SessionStep<'a>,
    pub ranges: &'a [Acknowledgement],
}

impl Call for Acknowledge<'_> {
    /// The first error of the request or of a partition.
    type Response = Status;
    const API: ApiRange = api(79, "ShareAcknowledge", 2, 2);

    fn encode(&self, writer: &mut Writer, _: i16) {
        self.step.encode(writer);
        let is_renewal = self.ranges.iter().any(|range| range.verdict == Verdict::Renew);
        writer.i8(is_renewal.into());

        let topic_of = |range: &Acknowledgement| range.key.topic;
        let partition_of = |range: &Acknowledgement| range.key.index;
        writer.grouped_list(self.ranges, topic_of, |writer, topic_ranges| {
            writer.raw(&topic_ranges[0].key.topic.0);
            writer.grouped_list(topic_ranges, partition_of, |writer, partition_ranges| {
                writer.i32(partition_ranges[0].key.index);
                writer.list(partition_ranges, encode_range);
            });
        });
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Status, WireError> {
        let mut status = Status::read_after_throttle(body)?;
        body.i32("lock duration")?;
        for_each_struct(body, "topics", &mut |body| {
            body.topic_id("topic id")?;
            for_each_struct(body, "partitions", &mut |body| {
                body.i32("partition index")?;
                status.merge(body)?;
                skip_leader(body)
            })
        })?;
        Ok(status)
    }
}

fn encode_range(writer: &mut Writer, range: &Acknowledgement) {
    writer.i64(range.first);
    writer.i64(range.last);
    // A single type applies to all offsets of the range.
    writer.array(Some(1));
    writer.i8(match range.verdict {
        Verdict::Gap => 0,
        Verdict::Accept => 1,
        Verdict::Release => 2,
        Verdict::Reject => 3,
        Verdict::Renew => 4,
    });
}
