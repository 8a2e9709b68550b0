//! The requests that a broker of a cluster sends to controllers and to leaders, and their
//! responses.
//!
//! All codecs here are handwritten, and use only flexible versions. [`Reader`] checks every length
//! against the remaining bytes before anything is allocated, and a list grows only as its elements
//! are read.

mod alter_partition;
mod broker_configs;
mod configs;
mod directories;
mod discovery;
mod envelope;
mod fetch;
mod high_watermarks;
mod list_offsets;
mod quorum;
mod registration;
mod share_state;
mod snapshot;
mod transactions;

use bytes::{Bytes, BytesMut};

pub use alter_partition::{AlterPartition, Altered, AlteredIsr, AlteredPartition, WantedIsr};
pub use broker_configs::{BrokerSetting, DescribeBroker, ValidateDefaults};
pub use configs::{AlterConfigs, AlteredResource, ConfigChange, ConfigsOutcome};
pub use directories::{AssignReplicasToDirs, Assigned, Assignment};
pub use discovery::{ClusterFacts, DescribeControllers, DescribeVoters, DescribeVotersAs};
pub use envelope::{
    CreateTopics, CreatedTopic, Envelope, EnvelopeResponse, OnBehalf, Origin, WantedTopic,
};
pub use fetch::{FetchedPartition, ReplicaFetch, ReplicaFetched, WantedPartition};
pub use high_watermarks::ListHighWatermarks;
pub use list_offsets::{EpochOffset, ListedOffset, LogEdge, ReplicaListOffsets};
pub use quorum::{DescribeQuorum, DescribedQuorum, QuorumReplica};
pub use registration::{
    AllocateProducerIds, BrokerHeartbeat, BrokerRegistration, HeartbeatResponse, Listener,
    ProducerIdBlock, Registered, SupportedFeature,
};
pub use share_state::StateCall;
pub use snapshot::{FetchSnapshot, SnapshotPiece};
pub use transactions::{AdditionEntry, MarkerEntry, PartitionErrors, TxnEntry, TxnRequest};

use super::error::{ErrorCode, WireError};
use super::frame::RequestHeader;
use super::guard::LIST_ELEMENTS_MAX;
use super::read::Reader;
use super::topics::{CurrentLeader, NodeEndpoint};
use super::versions::ApiRange;
use super::write::Writer;
use crate::format::properties::DirectoryId;
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, u64_of};

/// The size limit of a response that has no records and no list of partitions.
pub const SMALL_RESPONSE_BYTES_MAX: i32 = 1 << 20;

/// The most entries in a short list of a response, such as a list of controllers or leaders.
const NAMES_MAX: u64 = 10_000;

/// The most tagged fields in one response. Each of its partitions may have three.
const TAGS_MAX: u64 = 4 * LIST_ELEMENTS_MAX;

/// A reader of a response's body.
pub type Body = Reader<BytesMut>;

/// A request with its response.
pub trait Call: Sync {
    /// The decoded response.
    type Response: Send;

    /// The API, with the versions that are sent.
    const API: ApiRange;

    /// Whether a controller may be slow to respond, and would act twice if the request were
    /// repeated.
    const IS_ADMINISTRATIVE: bool = false;

    /// The highest version that this request may be sent in.
    fn version_max(&self) -> i16 {
        Self::API.max
    }

    /// The size limit of the response. A larger response is not read, and ends the connection.
    fn response_bytes_max(&self) -> i32 {
        SMALL_RESPONSE_BYTES_MAX
    }

    /// Writes the request's body.
    fn encode(&self, writer: &mut Writer, version: i16);

    /// Reads the response's body.
    ///
    /// # Errors
    /// [`WireError`]: a length or a number that doesn't fit.
    fn decode(body: &mut Body, version: i16) -> Result<Self::Response, WireError>;

    /// Whether the response says that the request belongs to another controller.
    fn is_misdirected(response: &Self::Response) -> bool {
        let _ = response;
        false
    }
}

/// Encodes a request as a whole frame, size prefix included.
///
/// # Errors
/// [`WireError::ResponseTooLarge`] from 2^31 bytes on.
pub fn encode<C: Call>(header: &RequestHeader, call: &C) -> Result<Bytes, WireError> {
    const USUAL_BODY_BYTES: usize = 256;
    let mut writer = header.start(&C::API, USUAL_BODY_BYTES);
    call.encode(&mut writer, header.version);
    Ok(writer.finish(ByteCount(0))?.freeze())
}

/// Reads the body of a response to `C`.
///
/// # Errors
/// As [`Call::decode`].
pub fn decode<C: Call>(body: BytesMut, version: i16) -> Result<C::Response, WireError> {
    let mut reader = Reader::new(body, true).with_tags_max(TAGS_MAX);
    C::decode(&mut reader, version)
}

/// Describes an API that is sent in the versions from `min` to `max`, which are all flexible.
pub(super) const fn api(key: i16, name: &'static str, min: i16, max: i16) -> ApiRange {
    ApiRange { key, name, min, max, served_min: min, flexible_from: min }
}

impl Body {
    /// Reads an error code. An unknown code counts as UNKNOWN_SERVER_ERROR, as in Kafka.
    fn error_code(&mut self) -> Result<ErrorCode, WireError> {
        let code = ErrorCode::from_wire(self.i16("error code")?);
        Ok(code.unwrap_or(ErrorCode::UnknownServerError))
    }

    /// Skips the throttle time, which brokers ignore, and reads the error code after it.
    fn throttle_and_error(&mut self) -> Result<ErrorCode, WireError> {
        self.i32("throttle time")?;
        self.error_code()
    }

    fn flag(&mut self, what: &'static str) -> Result<bool, WireError> {
        Ok(self.i8(what)? != 0)
    }

    /// Reads an offset. A negative offset is `None`.
    fn offset(&mut self, what: &'static str) -> Result<Option<Offset>, WireError> {
        self.i64(what).map(Offset::from_wire)
    }

    fn partition_id(&mut self) -> Result<PartitionId, WireError> {
        let index = self.i32("partition index")?;
        let negative_error = WireError::Length { what: "partition index", length: index.into() };
        u32::try_from(index).map(PartitionId).map_err(|_| negative_error)
    }

    /// Calls `read` for each element of an array. A null array counts as empty.
    fn for_each_element(
        &mut self,
        what: &'static str,
        limit: u64,
        mut read: impl FnMut(&mut Body) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        let count = self.array_length(1, what)?.unwrap_or(0);
        check_limit(what, count, limit)?;
        for _ in 0..count {
            read(self)?;
        }
        Ok(())
    }

    /// Calls `read` for each struct of an array, and skips each struct's tagged fields.
    fn for_each_struct(
        &mut self,
        what: &'static str,
        limit: u64,
        mut read: impl FnMut(&mut Body) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        self.for_each_element(what, limit, |body| {
            read(body)?;
            body.skip_tags(what)
        })
    }

    /// Collects the structs of an array, and skips their tagged fields.
    fn list<T>(
        &mut self,
        what: &'static str,
        limit: u64,
        mut read: impl FnMut(&mut Body) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let mut list = Vec::new();
        self.for_each_struct(what, limit, |body| {
            list.push(read(body)?);
            Ok(())
        })?;
        Ok(list)
    }

    /// Calls `read` with the tag and the bytes of each tagged field.
    fn for_each_tag(
        &mut self,
        mut read: impl FnMut(u32, &mut Body) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        for _ in 0..self.tags("tagged fields")? {
            let (tag, size) = self.tag("tagged field")?;
            let field = self.take(size, "tagged field")?;
            read(tag, &mut Reader::new(field, true))?;
        }
        Ok(())
    }

    fn current_leader(&mut self) -> Result<CurrentLeader, WireError> {
        let id = BrokerId(self.i32("leader id")?);
        let epoch = LeaderEpoch(self.i32("leader epoch")?);
        Ok(CurrentLeader { id, epoch })
    }

    /// Reads a node's id, its host and a four-byte port, and skips its rack.
    fn node_endpoint(&mut self) -> Result<NodeEndpoint, WireError> {
        let id = BrokerId(self.i32("node id")?);
        let host = self.name("host")?;
        let port = self.i32("port")?;
        self.nullable_text("rack")?;
        let Ok(port) = u16::try_from(port) else {
            return Err(WireError::Length { what: "port", length: port.into() });
        };
        Ok(NodeEndpoint { id, host, port, rack: None })
    }

    /// Reads a string that is safe to keep and to print on one line: its length is limited, and its
    /// control characters are replaced.
    fn name(&mut self, what: &'static str) -> Result<String, WireError> {
        const NAME_BYTES_MAX: u64 = 1_000;
        let text = self.text(what)?;
        check_limit(what, text.len(), NAME_BYTES_MAX)?;
        Ok(text.replace(char::is_control, "?"))
    }
}

fn check_limit(what: &'static str, count: usize, limit: u64) -> Result<(), WireError> {
    let count = u64_of(count);
    if count <= limit { Ok(()) } else { Err(WireError::TooMany { what, count, limit }) }
}

impl Writer {
    fn flag(&mut self, value: bool) {
        self.i8(value.into());
    }

    fn partition_id(&mut self, partition: PartitionId) {
        self.i32(partition.0.cast_signed());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.array(Some(bytes.len()));
        self.raw(bytes);
    }

    fn directory_ids(&mut self, ids: &[DirectoryId]) {
        self.array(Some(ids.len()));
        for id in ids {
            self.raw(&id.0);
        }
    }

    /// Writes an array of structs that have no tagged fields.
    pub(super) fn list<T>(&mut self, list: &[T], mut write: impl FnMut(&mut Writer, &T)) {
        self.array(Some(list.len()));
        for element in list {
            write(self, element);
            self.no_tags();
        }
    }

    /// Groups adjacent elements that have the same key, and writes an array with one struct for
    /// each group. `write` gets the elements of a group, of which there is at least one.
    pub(super) fn grouped_list<T, K: PartialEq>(
        &mut self,
        list: &[T],
        key: impl Fn(&T) -> K,
        mut write: impl FnMut(&mut Writer, &[T]),
    ) {
        let groups = || list.chunk_by(|left, right| key(left) == key(right));
        self.array(Some(groups().count()));
        for group in groups() {
            write(self, group);
            self.no_tags();
        }
    }

    /// Writes a tagged field whose size is not known in advance.
    fn tagged(&mut self, number: u64, write: impl FnOnce(&mut Writer)) {
        let mut field = Writer::new(true, 32);
        write(&mut field);
        self.tag(number, field.len());
        self.raw(&field.into_bytes());
    }
}
