//! The broker's side of ShareFetch and ShareAcknowledge, in versions 1 and 2. ShareAcknowledge has
//! the layout of ShareFetch without the fields that are marked with `*`.
//!
//! ```text
//! request: group | member | epoch i32 | max wait*, min bytes*, max bytes*, max records*,
//!     batch size* i32 | mode* i8, is renewal (2+) | topics { id | partitions { index i32
//!     | batches { first i64 | last i64 | types [i8] } } } | forgotten* { id | partitions [i32] }
//! response: throttle i32 | error | lock duration i32 (*, 2+)
//!     | topics { id | partitions { index i32
//!     | error* | acknowledgement's error | leader { id i32 | epoch i32 } | records*
//!     | acquired* { first i64 | last i64 | count i16 } } } | nodes { id | host | port | rack }
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::error::{ErrorCode, WireError};
use super::frame::RequestHeader;
use super::read::Reader;
use super::text::InvalidIds;
use super::topics::{CurrentLeader, NodeEndpoint};
use super::versions::api;
use super::write::Writer;
use crate::format::share_delivery::{Acknowledgement, Acquired, NamedPartition};
use crate::units::{ByteCount, u64_of};

/// The first version with renewals and exact limits.
const RENEWAL_FROM: i16 = 2;
/// The acquire mode in which the limit of records also applies within a batch.
const RECORD_LIMIT_MODE: i8 = 1;
/// The longest string that Kafka reads.
const TEXT_BYTES_MAX: usize = 0x7fff;

/// A request of either API.
#[derive(Default, Debug)]
pub struct ShareRequest {
    /// The share group.
    pub group: Option<Arc<str>>,
    /// The member.
    pub member: Option<Arc<str>>,
    /// The session's epoch: 0 opens it, and -1 closes it.
    pub epoch: i32,
    /// The limits of a ShareFetch.
    pub limits: Option<ShareLimits>,
    /// Whether the limit of records also applies within a batch.
    pub is_exact: bool,
    /// Whether the request may renew locks. Such a request fetches nothing.
    pub is_renewal: bool,
    /// The partitions that the request names, with their acknowledgements.
    pub partitions: BTreeMap<NamedPartition, Vec<Acknowledgement>>,
    /// The partitions that leave the session.
    pub forgotten: Vec<NamedPartition>,
}

/// The limits of a ShareFetch, over all partitions.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ShareLimits {
    /// The longest wait.
    pub wait_max_ms: i32,
    /// The bytes to wait for.
    pub bytes_min: i32,
    /// The most bytes in the response, unless the first batch alone is larger.
    pub bytes_max: i32,
    /// The most records.
    pub records_max: i32,
}

/// A response of either API.
#[derive(Default, Debug)]
pub struct ShareResponse {
    /// The time for which the client should pause because of a quota.
    pub throttle_ms: i32,
    /// The error of the whole request.
    pub error: Option<ErrorCode>,
    /// The duration of the group's locks.
    pub lock_duration_ms: i32,
    /// The partitions that have something to report.
    pub partitions: BTreeMap<NamedPartition, SharePartitionResponse>,
    /// The addresses of the leaders that `partitions` name.
    pub nodes: Vec<NodeEndpoint>,
}

/// One partition of a response.
#[derive(Default, Debug)]
pub struct SharePartitionResponse {
    /// The error of the fetch.
    pub error: Option<ErrorCode>,
    /// The error of the acknowledgements.
    pub acknowledge_error: Option<ErrorCode>,
    /// An explanation of `acknowledge_error`.
    pub acknowledge_message: Option<String>,
    /// The partition's leader, if that is another broker.
    pub leader: Option<CurrentLeader>,
    /// The size of the batches, which the caller sends.
    pub records_length: ByteCount,
    /// The offsets in the batches that the member has acquired, in ascending order.
    pub acquired: Vec<Acquired>,
}

/// A request's body, with a limit for the elements of all its arrays.
struct Body {
    reader: Reader<BytesMut>,
    elements: u64,
    elements_max: u64,
}

impl ShareRequest {
    /// Decodes a request that has at most `elements_max` topics, partitions and acknowledgements in
    /// all.
    ///
    /// # Errors
    /// [`WireError`].
    pub fn decode(
        header: &RequestHeader,
        body: BytesMut,
        elements_max: u64,
        ids: InvalidIds,
    ) -> Result<ShareRequest, WireError> {
        let mut body = Body { reader: Reader::new(body, true), elements: 0, elements_max };
        let group = body.id("group id", ids)?;
        let member = body.id("member id", InvalidIds::Replace)?;
        let reader = &mut body.reader;
        let is_fetch = header.api_key == api::SHARE_FETCH;
        let epoch = reader.i32("session epoch")?;
        let mut request = ShareRequest { group, member, epoch, ..ShareRequest::default() };

        if is_fetch {
            request.limits = Some(ShareLimits {
                wait_max_ms: reader.i32("max wait")?,
                bytes_min: reader.i32("min bytes")?,
                bytes_max: reader.i32("max bytes")?,
                records_max: reader.i32("max records")?,
            });
            reader.i32("batch size")?;
        }
        if header.version >= RENEWAL_FROM {
            request.is_exact = is_fetch && reader.i8("acquire mode")? == RECORD_LIMIT_MODE;
            request.is_renewal = reader.i8("is renewal")? != 0;
        }

        body.for_each_partition(&mut |body, name| {
            body.acknowledgements(request.partitions.entry(name).or_default())
        })?;
        if is_fetch {
            body.for_each_partition(&mut |_, name| {
                request.forgotten.push(name);
                Ok(())
            })?;
        }
        body.reader.skip_tags("request")?;
        Ok(request)
    }
}

impl Body {
    fn id(&mut self, what: &'static str, ids: InvalidIds) -> Result<Option<Arc<str>>, WireError> {
        let Some(id) = self.reader.nullable_id(what, ids)? else { return Ok(None) };
        if id.len() > TEXT_BYTES_MAX {
            return Err(WireError::Length { what, length: u64_of(id.len()).cast_signed() });
        }
        Ok(Some(Arc::from(id.as_str())))
    }

    /// Reads the length of an array, and counts its elements against the limit.
    fn array(&mut self, what: &'static str) -> Result<usize, WireError> {
        let length = self.reader.array(size_of::<i32>(), what)?;
        self.elements += u64_of(length);
        if self.elements > self.elements_max {
            return Err(WireError::TooMany {
                what: "array elements",
                count: self.elements,
                limit: self.elements_max,
            });
        }
        Ok(length)
    }

    /// Reads an array of topics with their partitions. `read_rest` reads the fields that follow a
    /// partition's index.
    fn for_each_partition(
        &mut self,
        read_rest: &mut dyn FnMut(&mut Body, NamedPartition) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        for _ in 0..self.array("topics")? {
            let topic = self.reader.topic_id("topic id")?;
            for _ in 0..self.array("partitions")? {
                let index = self.reader.i32("partition")?;
                read_rest(self, (topic, index))?;
            }
            self.reader.skip_tags("topic")?;
        }
        Ok(())
    }

    /// Appends a partition's acknowledgements to the list, and skips the partition's tags.
    fn acknowledgements(&mut self, list: &mut Vec<Acknowledgement>) -> Result<(), WireError> {
        for _ in 0..self.array("acknowledgements")? {
            let first = self.reader.i64("first offset")?;
            let last = self.reader.i64("last offset")?;
            let types = self.reader.records("acknowledge types")?.freeze();
            list.push(Acknowledgement { first, last, types });
            self.reader.skip_tags("acknowledgement")?;
        }
        self.reader.skip_tags("partition")
    }
}

impl ShareResponse {
    /// The size of all batches.
    pub fn records_length(&self) -> ByteCount {
        ByteCount(self.partitions.values().map(|partition| partition.records_length.0).sum())
    }

    /// Encodes the frame without the batches, in pieces. The caller sends the batches of one
    /// partition between each two pieces, and passes over the partitions that have no batches.
    ///
    /// # Errors
    /// [`WireError::ResponseTooLarge`].
    pub fn encode(&self, header: &RequestHeader) -> Result<Vec<Bytes>, WireError> {
        let is_fetch = header.api_key == api::SHARE_FETCH;
        let capacity = 64 * (1 + self.partitions.len());
        let mut writer = Writer::response(header.correlation_id, true, capacity);
        writer.i32(self.throttle_ms);
        put_error(&mut writer, self.error, None);
        if is_fetch || header.version >= RENEWAL_FROM {
            writer.i32(self.lock_duration_ms);
        }

        // The positions in the written bytes at which one piece ends and the next begins.
        let mut boundaries = vec![0];
        let partitions: Vec<_> = self.partitions.iter().collect();
        let topics =
            || partitions.chunk_by(|((left_id, _), _), ((right_id, _), _)| left_id == right_id);
        writer.array(Some(topics().count()));
        for topic in topics() {
            let ((topic_id, _), _) = topic[0];
            writer.raw(&topic_id.0);
            writer.array(Some(topic.len()));
            for ((_, index), partition) in topic {
                writer.i32(*index);
                let records_position = partition.encode(&mut writer, is_fetch)?;
                if partition.records_length.0 != 0 {
                    boundaries.push(records_position);
                }
            }
            writer.no_tags();
        }

        writer.node_list(&self.nodes);
        writer.no_tags();

        let written = writer.finish(self.records_length())?.freeze();
        boundaries.push(written.len());
        Ok(boundaries.windows(2).map(|bounds| written.slice(bounds[0]..bounds[1])).collect())
    }
}

impl SharePartitionResponse {
    /// Writes all fields except the batches, and returns the position at which the batches belong.
    fn encode(&self, writer: &mut Writer, is_fetch: bool) -> Result<usize, WireError> {
        if is_fetch {
            put_error(writer, self.error, None);
        }
        put_error(writer, self.acknowledge_error, self.acknowledge_message.as_deref());
        writer.i32(self.leader.map_or(0, |leader| leader.id.0));
        writer.i32(self.leader.map_or(0, |leader| leader.epoch.0));
        writer.no_tags();

        let mut records_position = writer.len();
        if is_fetch {
            writer.records_length(self.records_length)?;
            records_position = writer.len();
            writer.array(Some(self.acquired.len()));
            for Acquired { offsets, count } in &self.acquired {
                writer.i64(offsets.start.to_wire());
                writer.i64(offsets.end.to_wire() - 1);
                writer.i16(*count);
                writer.no_tags();
            }
        }
        writer.no_tags();
        Ok(records_position)
    }
}

fn put_error(writer: &mut Writer, error: Option<ErrorCode>, message: Option<&str>) {
    writer.i16(error.unwrap_or(ErrorCode::None).to_wire());
    writer.text(message);
}
