//! What a broker of a cluster sends to controllers and to leaders, and their responses.
//!
//! All of it is handwritten and in flexible versions. [`Reader`] checks every length against the
//! bytes left before anything is allocated, and no list grows ahead of its elements.

mod alter_partition;
mod broker_configs;
mod configs;
mod directories;
mod discovery;
mod fetch;
mod forwarding;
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
pub use fetch::{FetchedPartition, ReplicaFetch, ReplicaFetched, WantedPartition};
pub use forwarding::{
    CreateTopics, CreatedTopic, Envelope, EnvelopeResponse, OnBehalf, Origin, WantedTopic,
};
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

/// Limit of a response that has no records and no list of partitions.
pub const SMALL_RESPONSE_BYTES_MAX: i32 = 1 << 20;

/// Controllers or leaders that one response may name.
const NAMES_MAX: u64 = 10_000;

/// Tagged fields of one response: each of its partitions may have three.
const TAGS_MAX: u64 = 4 * LIST_ELEMENTS_MAX;

/// The body of a response, being read.
pub type Body = Reader<BytesMut>;

/// A request with its response.
pub trait Call: Sync {
    /// What comes back.
    type Response: Send;

    /// The API, with the versions that are sent.
    const API: ApiRange;

    /// Whether a controller may be slow to answer, and would act twice if it were asked again.
    const IS_ADMINISTRATIVE: bool = false;

    /// The highest version that this request may be sent in.
    fn version_max(&self) -> i16 {
        Self::API.max
    }

    /// A larger response ends the connection before it is read.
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

/// A request's whole frame, size prefix included.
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
    C::decode(&mut Reader::new(body, true).with_tags_max(TAGS_MAX), version)
}

pub(super) const fn api(key: i16, name: &'static str, min: i16, max: i16) -> ApiRange {
    ApiRange { key, name, min, max, served_min: min, flexible_from: min }
}

impl Body {
    /// An unknown code counts as UNKNOWN_SERVER_ERROR, as in Kafka.
    fn error_code(&mut self) -> Result<ErrorCode, WireError> {
        let code = ErrorCode::from_wire(self.i16("error code")?);
        Ok(code.unwrap_or(ErrorCode::UnknownServerError))
    }

    /// The throttle time, which brokers ignore, and the error code after it.
    fn throttle_and_error(&mut self) -> Result<ErrorCode, WireError> {
        self.i32("throttle time")?;
        self.error_code()
    }

    fn flag(&mut self, what: &'static str) -> Result<bool, WireError> {
        Ok(self.i8(what)? != 0)
    }

    /// `None` for a negative one.
    fn offset(&mut self, what: &'static str) -> Result<Option<Offset>, WireError> {
        self.i64(what).map(Offset::from_wire)
    }

    fn partition_id(&mut self) -> Result<PartitionId, WireError> {
        let index = self.i32("partition index")?;
        let negative = WireError::Length { what: "partition index", length: index.into() };
        u32::try_from(index).map(PartitionId).map_err(|_| negative)
    }

    /// Calls `read` for each struct of an array, which may be null.
    fn each(
        &mut self,
        what: &'static str,
        limit: u64,
        mut read: impl FnMut(&mut Body) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        let count = self.array_length(1, what)?.unwrap_or(0);
        check_limit(what, count, limit)?;
        (0..count).try_for_each(|_| read(self))
    }

    /// The structs of an array, without their tagged fields.
    fn list<T>(
        &mut self,
        what: &'static str,
        limit: u64,
        mut read: impl FnMut(&mut Body) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let mut list = Vec::new();
        self.each(what, limit, |body| {
            list.push(read(body)?);
            body.skip_tags(what)
        })?;
        Ok(list)
    }

    /// Calls `read` with the number and the bytes of each tagged field.
    fn each_tag(
        &mut self,
        mut read: impl FnMut(u32, &mut Body) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        for _ in 0..self.tags("tagged fields")? {
            let (number, size) = self.tag("tagged field")?;
            read(number, &mut Reader::new(self.take(size, "tagged field")?, true))?;
        }
        Ok(())
    }

    fn current_leader(&mut self) -> Result<CurrentLeader, WireError> {
        let id = BrokerId(self.i32("leader id")?);
        Ok(CurrentLeader { id, epoch: LeaderEpoch(self.i32("leader epoch")?) })
    }

    /// Id, host, a port of four bytes and the rack, which is dropped.
    fn node_endpoint(&mut self) -> Result<NodeEndpoint, WireError> {
        let id = BrokerId(self.i32("node id")?);
        let host = self.name("host")?;
        let port = self.i32("port")?;
        let wrong = WireError::Length { what: "port", length: port.into() };
        self.nullable_text("rack")?;
        Ok(NodeEndpoint { id, host, port: u16::try_from(port).map_err(|_| wrong)?, rack: None })
    }

    /// A text that may be kept, and shown in one line of a message.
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

    fn ids(&mut self, ids: &[DirectoryId]) {
        self.array(Some(ids.len()));
        ids.iter().for_each(|it| self.raw(&it.0));
    }

    /// An array of structs that have no tagged fields.
    pub(super) fn list<T>(&mut self, list: &[T], mut write: impl FnMut(&mut Writer, &T)) {
        self.array(Some(list.len()));
        for one in list {
            write(self, one);
            self.no_tags();
        }
    }

    /// An array with one struct for each run of neighbours that have the same key.
    pub(super) fn runs<T, K: PartialEq>(
        &mut self,
        list: &[T],
        key: impl Fn(&T) -> K,
        mut write: impl FnMut(&mut Writer, &[T]),
    ) {
        let runs = || list.chunk_by(|a, b| key(a) == key(b));
        self.array(Some(runs().count()));
        for run in runs() {
            write(self, run);
            self.no_tags();
        }
    }

    /// A tagged field whose size is not known in advance.
    fn tagged(&mut self, number: u64, write: impl FnOnce(&mut Writer)) {
        let mut field = Writer::new(true, 32);
        write(&mut field);
        self.tag(number, field.len());
        self.raw(&field.into_bytes());
    }
}
