//! ShareFetch and ShareAcknowledge, version 2.

use bytes::Bytes;

use super::{Status, structs};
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

/// A share session, and the place of a request in it.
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

/// Acquires at most `records_max` offsets. Both lists are sorted.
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
        for limit in [self.wait_max_ms, bytes_min, self.bytes_max, self.records_max, batch_size] {
            writer.i32(limit);
        }
        writer.i8(EXACT_LIMIT);
        writer.i8(is_renewal.into());
        let topic = |it: &PartitionKey| it.topic;
        writer.runs(self.added, topic, |writer, own| {
            writer.raw(&own[0].topic.0);
            writer.list(own, |writer, key| {
                writer.i32(key.index);
                writer.array(Some(0));
            });
        });
        writer.runs(self.forgotten, topic, |writer, own| {
            writer.raw(&own[0].topic.0);
            writer.array(Some(own.len()));
            own.iter().for_each(|key| writer.i32(key.index));
        });
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<FetchResponse, WireError> {
        let status = Status::after_throttle(body)?;
        let lock_duration_ms = body.i32("lock duration")?;
        let mut partitions = Vec::new();
        structs(body, "topics", &mut |body| {
            let topic = body.topic_id("topic id")?;
            structs(body, "partitions", &mut |body| {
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
    status.merge(body)?;
    skip_leader(body)?;
    let records = body.records("records")?.freeze();
    let mut ranges = Vec::new();
    structs(body, "acquired records", &mut |body| {
        let first = body.i64("first offset")?;
        let last = body.i64("last offset")?;
        ranges.push(AcquiredRange { first, last, delivery_count: body.i16("delivery count")? });
        Ok(())
    })?;
    Ok(AcquiredPartition { key, status, records, ranges })
}

/// The client asks for metadata after an error, so it has no use for this hint.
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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acknowledgement {
    pub key: PartitionKey,
    pub first: i64,
    pub last: i64,
    pub verdict: Verdict,
}

/// Acknowledges ranges, which are sorted by partition and offset.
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
        writer.i8(self.ranges.iter().any(|it| it.verdict == Verdict::Renew).into());
        let topic = |it: &Acknowledgement| it.key.topic;
        let partition = |it: &Acknowledgement| it.key.index;
        writer.runs(self.ranges, topic, |writer, own| {
            writer.raw(&own[0].key.topic.0);
            writer.runs(own, partition, |writer, own| {
                writer.i32(own[0].key.index);
                writer.list(own, encode_range);
            });
        });
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Status, WireError> {
        let mut status = Status::after_throttle(body)?;
        body.i32("lock duration")?;
        structs(body, "topics", &mut |body| {
            body.topic_id("topic id")?;
            structs(body, "partitions", &mut |body| {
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
    writer.array(Some(1));
    writer.i8(match range.verdict {
        Verdict::Gap => 0,
        Verdict::Accept => 1,
        Verdict::Release => 2,
        Verdict::Reject => 3,
        Verdict::Renew => 4,
    });
}
