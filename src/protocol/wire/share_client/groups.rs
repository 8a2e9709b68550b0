//! The requests that go to a share group's coordinator.

use super::{PartitionKey, Status, for_each_struct};
use crate::wire::StrBytes;
use crate::wire::cluster::{Body, Call, api};
use crate::wire::error::WireError;
use crate::wire::versions::ApiRange;
use crate::wire::write::Writer;

/// ShareGroupHeartbeat, with which a member joins, stays in or leaves its group.
pub struct Heartbeat<'a> {
    pub group: &'a str,
    pub member: &'a str,
    pub epoch: i32,
    pub topics: &'a [String],
}

/// The response without its assignment, which this client does not follow.
pub struct HeartbeatResponse {
    pub status: Status,
    pub epoch: i32,
    pub interval_ms: i32,
}

impl Call for Heartbeat<'_> {
    type Response = HeartbeatResponse;
    const API: ApiRange = api(76, "ShareGroupHeartbeat", 1, 1);

    fn encode(&self, writer: &mut Writer, _: i16) {
        let rack = None;
        writer.text(Some(self.group));
        writer.text(Some(self.member));
        writer.i32(self.epoch);
        writer.text(rack);
        writer.array(Some(self.topics.len()));
        for topic in self.topics {
            writer.text(Some(topic));
        }
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<HeartbeatResponse, WireError> {
        let status = Status::read_after_throttle(body)?;
        body.nullable_text("member id")?;
        let epoch = body.i32("member epoch")?;
        let interval_ms = body.i32("heartbeat interval")?;
        Ok(HeartbeatResponse { status, epoch, interval_ms })
    }
}

/// Asks for the state and the members of the groups with these ids.
pub struct DescribeGroups<'a>(pub &'a [&'a str]);

pub struct DescribedGroup {
    pub status: Status,
    pub id: StrBytes,
    pub state: StrBytes,
    pub assignor: StrBytes,
    pub members: Vec<DescribedMember>,
}

pub struct DescribedMember {
    pub id: StrBytes,
    pub client_id: StrBytes,
    pub host: StrBytes,
    /// The member's partitions, each as a topic name and a partition number.
    pub assigned: Vec<(StrBytes, i32)>,
}

impl Call for DescribeGroups<'_> {
    type Response = Vec<DescribedGroup>;
    const API: ApiRange = api(77, "ShareGroupDescribe", 1, 1);

    fn encode(&self, writer: &mut Writer, _: i16) {
        let includes_operations = false;
        writer.array(Some(self.0.len()));
        for group in self.0 {
            writer.text(Some(group));
        }
        writer.i8(includes_operations.into());
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        let mut groups = Vec::new();
        body.i32("throttle time")?;
        for_each_struct(body, "groups", &mut |body| {
            let status = Status::read(body)?;
            let id = body.text("group id")?;
            let state = body.text("group state")?;
            body.skip(2 * size_of::<i32>(), "epochs")?;
            let assignor = body.text("assignor")?;
            let mut members = Vec::new();
            for_each_struct(body, "members", &mut |body| {
                members.push(decode_member(body)?);
                Ok(())
            })?;
            groups.push(DescribedGroup { status, id, state, assignor, members });
            body.i32("authorized operations")?;
            Ok(())
        })?;
        Ok(groups)
    }
}

fn decode_member(body: &mut Body) -> Result<DescribedMember, WireError> {
    let id = body.text("member id")?;
    body.nullable_text("rack")?;
    body.i32("member epoch")?;
    let client_id = body.text("client id")?;
    let host = body.text("client host")?;
    for _ in 0..body.array(1, "subscribed topics")? {
        body.text("topic name")?;
    }

    let mut assigned = Vec::new();
    for_each_struct(body, "assigned topics", &mut |body| {
        body.topic_id("topic id")?;
        let topic = body.text("topic name")?;
        for _ in 0..body.array(size_of::<i32>(), "partitions")? {
            let partition = body.i32("partition index")?;
            assigned.push((topic.clone(), partition));
        }
        Ok(())
    })?;
    body.skip_tags("assignment")?;
    Ok(DescribedMember { id, client_id, host, assigned })
}

/// Asks for all initialized partitions of these groups.
pub struct DescribeOffsets<'a>(pub &'a [&'a str]);

pub struct DescribedOffsets {
    pub status: Status,
    pub group: StrBytes,
    pub partitions: Vec<PartitionOffset>,
}

/// The progress of a share group in one partition.
pub struct PartitionOffset {
    pub status: Status,
    pub topic: StrBytes,
    pub key: PartitionKey,
    /// The start offset. It is `None` until the leader has stored one.
    pub start: Option<i64>,
    /// The lag. It is `None` without a start offset, and in responses of Kafka 4.1, which lack the
    /// field.
    pub lag: Option<i64>,
}

impl Call for DescribeOffsets<'_> {
    type Response = Vec<DescribedOffsets>;
    const API: ApiRange = api(90, "DescribeShareGroupOffsets", 0, 1);

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.list(self.0, |writer, group| {
            writer.text(Some(group));
            // A null list of topics means all topics.
            writer.array(None);
        });
        writer.no_tags();
    }

    fn decode(body: &mut Body, version: i16) -> Result<Self::Response, WireError> {
        let mut groups = Vec::new();
        body.i32("throttle time")?;
        for_each_struct(body, "groups", &mut |body| {
            let group = body.text("group id")?;
            let mut partitions = Vec::new();
            for_each_struct(body, "topics", &mut |body| {
                decode_offsets(body, version, &mut partitions)
            })?;
            let status = Status::read(body)?;
            groups.push(DescribedOffsets { status, group, partitions });
            Ok(())
        })?;
        Ok(groups)
    }
}

/// Reads one topic, and appends its partitions to `partitions`.
fn decode_offsets(
    body: &mut Body,
    version: i16,
    partitions: &mut Vec<PartitionOffset>,
) -> Result<(), WireError> {
    let name = body.text("topic name")?;
    let topic = body.topic_id("topic id")?;
    for_each_struct(body, "partitions", &mut |body| {
        let key = PartitionKey { topic, index: body.i32("partition index")? };
        let start = body.i64("start offset")?;
        body.i32("leader epoch")?;
        let lag = if version >= 1 { body.i64("lag")? } else { -1 };
        let status = Status::read(body)?;

        let is_success = status.code == 0;
        let start = (is_success && start >= 0).then_some(start);
        let lag = (is_success && lag >= 0).then_some(lag);
        partitions.push(PartitionOffset { status, topic: name.clone(), key, start, lag });
        Ok(())
    })
}

/// The start offset to set for one partition.
pub struct NewStart<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
}

/// Sets start offsets. `starts` must be sorted by topic.
pub struct AlterOffsets<'a> {
    pub group: &'a str,
    pub starts: &'a [NewStart<'a>],
}

impl<'a> Call for AlterOffsets<'a> {
    /// The first error of the request or of a partition.
    type Response = Status;
    const API: ApiRange = api(91, "AlterShareGroupOffsets", 0, 0);

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.text(Some(self.group));
        let topic_of = |start: &NewStart<'a>| start.topic;
        writer.grouped_list(self.starts, topic_of, |writer, starts| {
            writer.text(Some(starts[0].topic));
            writer.list(starts, |writer, start| {
                writer.i32(start.partition);
                writer.i64(start.offset);
            });
        });
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Status, WireError> {
        let mut status = Status::read_after_throttle(body)?;
        for_each_struct(body, "topics", &mut |body| {
            body.text("topic name")?;
            body.topic_id("topic id")?;
            for_each_struct(body, "partitions", &mut |body| {
                body.i32("partition index")?;
                status.merge(body)
            })
        })?;
        Ok(status)
    }
}

/// Deletes a group's state in these topics.
pub struct DeleteOffsets<'a> {
    pub group: &'a str,
    pub topics: &'a [&'a str],
}

impl Call for DeleteOffsets<'_> {
    /// The first error of the request or of a topic.
    type Response = Status;
    const API: ApiRange = api(92, "DeleteShareGroupOffsets", 0, 0);

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.text(Some(self.group));
        writer.list(self.topics, |writer, topic| writer.text(Some(topic)));
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Status, WireError> {
        let mut status = Status::read_after_throttle(body)?;
        for_each_struct(body, "topics", &mut |body| {
            body.text("topic name")?;
            body.topic_id("topic id")?;
            status.merge(body)
        })?;
        Ok(status)
    }
}
