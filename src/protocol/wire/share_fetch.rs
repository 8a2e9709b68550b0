//! ShareFetch and ShareAcknowledge as the broker reads and answers them, in versions 1 and 2. The
//! second is the first without the fields that are marked with `*`.
//!
//! ```text
//! request: group | member | epoch i32 | max wait*, min bytes*, max bytes*, max records*,
//!     batch size* i32 | mode* i8, is renewal (2+) | topics { id | partitions { index i32
//!     | batches { first i64 | last i64 | types [i8] } } } | forgotten* { id | partitions [i32] }
//! answer: throttle i32 | error | lock duration i32 (*, 2+) | topics { id | partitions { index i32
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
    /// Whether the limit of records holds within a batch too.
    pub is_exact: bool,
    /// Whether the request may renew locks. It then fetches nothing.
    pub is_renewal: bool,
    /// The partitions that it names, with their acknowledgements.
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
    /// The most bytes, beside a first batch.
    pub bytes_max: i32,
    /// The most records.
    pub records_max: i32,
}

/// A response of either API.
#[derive(Default, Debug)]
pub struct ShareResponse {
    /// The time for which the client's quota holds it back.
    pub throttle_ms: i32,
    /// The error of the whole request.
    pub error: Option<ErrorCode>,
    /// The duration of the group's locks.
    pub lock_duration_ms: i32,
    /// The partitions about which there is something to say.
    pub partitions: BTreeMap<NamedPartition, SharePartitionResponse>,
    /// The addresses of the leaders that it names.
    pub nodes: Vec<NodeEndpoint>,
}

/// One partition of a response.
#[derive(Default, Debug)]
pub struct SharePartitionResponse {
    /// The error of the fetch.
    pub error: Option<ErrorCode>,
    /// The error of the acknowledgements.
    pub acknowledge_error: Option<ErrorCode>,
    /// An explanation of that error.
    pub acknowledge_message: Option<String>,
    /// The leader, if this broker is not.
    pub leader: Option<CurrentLeader>,
    /// The size of the batches, which the caller sends.
    pub records_length: ByteCount,
    /// The offsets in them that the member has acquired, in ascending order.
    pub acquired: Vec<Acquired>,
}

/// A request's body, with a limit for the elements of all its arrays.
struct Body {
    reader: Reader<BytesMut>,
    elements: u64,
    elements_max: u64,
}

impl ShareRequest {
    /// Decodes a request with at most so many topics, partitions and acknowledgements.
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
        if RENEWAL_FROM <= header.version {
            request.is_exact = is_fetch && reader.i8("acquire mode")? == RECORD_LIMIT_MODE;
            request.is_renewal = reader.i8("is renewal")? != 0;
        }
        body.partitions(&mut |body, name| {
            body.acknowledgements(request.partitions.entry(name).or_default())
        })?;
        if is_fetch {
            body.partitions(&mut |_, name| {
                request.forgotten.push(name);
                Ok(())
            })?;
        }
        body.reader.skip_tags("request").map(|()| request)
    }
}

impl Body {
    fn id(&mut self, what: &'static str, ids: InvalidIds) -> Result<Option<Arc<str>>, WireError> {
        match self.reader.nullable_id(what, ids)? {
            Some(text) if TEXT_BYTES_MAX < text.len() => {
                Err(WireError::Length { what, length: u64_of(text.len()).cast_signed() })
            }
            text => Ok(text.as_deref().map(Arc::from)),
        }
    }

    fn array(&mut self, what: &'static str) -> Result<usize, WireError> {
        let length = self.reader.array(size_of::<i32>(), what)?;
        self.elements += u64_of(length);
        let what = "array elements";
        let count = self.elements;
        let limit = self.elements_max;
        if count <= limit { Ok(length) } else { Err(WireError::TooMany { what, count, limit }) }
    }

    fn partitions(
        &mut self,
        rest: &mut dyn FnMut(&mut Body, NamedPartition) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        for _ in 0..self.array("topics")? {
            let topic = self.reader.topic_id("topic id")?;
            for _ in 0..self.array("partitions")? {
                let index = self.reader.i32("partition")?;
                rest(self, (topic, index))?;
            }
            self.reader.skip_tags("topic")?;
        }
        Ok(())
    }

    fn acknowledgements(&mut self, all: &mut Vec<Acknowledgement>) -> Result<(), WireError> {
        for _ in 0..self.array("acknowledgements")? {
            let first = self.reader.i64("first offset")?;
            let last = self.reader.i64("last offset")?;
            let types = self.reader.records("acknowledge types")?.freeze();
            all.push(Acknowledgement { first, last, types });
            self.reader.skip_tags("acknowledgement")?;
        }
        self.reader.skip_tags("partition")
    }
}

impl ShareResponse {
    /// The size of all batches.
    pub fn records_length(&self) -> ByteCount {
        ByteCount(self.partitions.values().map(|it| it.records_length.0).sum())
    }

    /// The frame in pieces. Between them belong the batches of each partition that has some.
    ///
    /// # Errors
    /// [`WireError::ResponseTooLarge`].
    pub fn encode(&self, header: &RequestHeader) -> Result<Vec<Bytes>, WireError> {
        let is_fetch = header.api_key == api::SHARE_FETCH;
        let mut cuts = vec![0];
        let mut writer =
            Writer::response(header.correlation_id, true, 64 * (1 + self.partitions.len()));
        writer.i32(self.throttle_ms);
        put_error(&mut writer, self.error, None);
        if is_fetch || RENEWAL_FROM <= header.version {
            writer.i32(self.lock_duration_ms);
        }
        let partitions = Vec::from_iter(&self.partitions);
        let topics = || partitions.chunk_by(|((one, _), _), ((other, _), _)| one == other);
        writer.array(Some(topics().count()));
        for topic in topics() {
            let ((id, _), _) = topic[0];
            writer.raw(&id.0);
            writer.array(Some(topic.len()));
            for ((_, index), partition) in topic {
                writer.i32(*index);
                let at = partition.encode(&mut writer, is_fetch)?;
                cuts.extend((partition.records_length.0 != 0).then_some(at));
            }
            writer.no_tags();
        }
        writer.node_list(&self.nodes);
        writer.no_tags();
        let written = writer.finish(self.records_length())?.freeze();
        cuts.push(written.len());
        Ok(cuts.windows(2).map(|it| written.slice(it[0]..it[1])).collect())
    }
}

impl SharePartitionResponse {
    /// Writes all but the batches, and returns their place.
    fn encode(&self, writer: &mut Writer, is_fetch: bool) -> Result<usize, WireError> {
        if is_fetch {
            put_error(writer, self.error, None);
        }
        put_error(writer, self.acknowledge_error, self.acknowledge_message.as_deref());
        writer.i32(self.leader.map_or(0, |it| it.id.0));
        writer.i32(self.leader.map_or(0, |it| it.epoch.0));
        writer.no_tags();
        let mut at = writer.len();
        if is_fetch {
            writer.records_length(self.records_length)?;
            at = writer.len();
            writer.array(Some(self.acquired.len()));
            for Acquired { offsets, count } in &self.acquired {
                writer.i64(offsets.start.to_wire());
                writer.i64(offsets.end.to_wire() - 1);
                writer.i16(*count);
                writer.no_tags();
            }
        }
        writer.no_tags();
        Ok(at)
    }
}

fn put_error(writer: &mut Writer, error: Option<ErrorCode>, message: Option<&str>) {
    writer.i16(error.unwrap_or(ErrorCode::None).to_wire());
    writer.text(message);
}
