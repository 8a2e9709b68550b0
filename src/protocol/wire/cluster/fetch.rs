//! Fetch in versions 15 to 18, as a broker sends it. The broker is either a follower of partitions,
//! or an *observer*: a replica of the metadata log that does not vote. The layouts are those of
//! [`crate::wire::fetch`].

use bytes::BytesMut;

use super::{Body, Call, NAMES_MAX, api, check_limit};
use crate::format::id::CLUSTER_METADATA_ID;
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::properties::DirectoryId;
use crate::units::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::FRAME_BYTES_MAX;
use crate::wire::guard::LIST_ELEMENTS_MAX;
use crate::wire::topics::{CurrentLeader, NodeEndpoint};
use crate::wire::versions::{ApiRange, api::FETCH};
use crate::wire::write::Writer;

/// The most bytes by which a leader's response may exceed the requested limit. The first batch
/// always comes whole, and a cluster may allow batches above Kafka's default limit of a request.
const EXCESS_BYTES_MAX: i32 = 512 << 20;

const DIRECTORY_FROM: i16 = 17;
const HIGH_WATERMARK_FROM: i16 = 18;

// The tagged fields of the request and of its partitions.
const CLUSTER_ID_TAG: u64 = 0;
const REPLICA_STATE_TAG: u64 = 1;
const DIRECTORY_TAG: u64 = 0;
const HIGH_WATERMARK_TAG: u64 = 1;

// The tagged fields of the response and of its partitions.
const NODE_ENDPOINTS_TAG: u32 = 0;
const DIVERGING_EPOCH_TAG: u32 = 0;
const CURRENT_LEADER_TAG: u32 = 1;
const SNAPSHOT_ID_TAG: u32 = 2;

/// A Fetch request that a broker sends.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaFetch<'a> {
    /// The cluster's `metadata.version`, which limits the version of the request. This is `None`
    /// for a fetch of the metadata log, to which that limit does not apply.
    pub metadata_version: Option<i16>,
    /// The cluster id, which only controllers check.
    pub cluster_id: Option<&'a str>,
    /// This broker's id, or -1 to fetch as a consumer.
    pub replica: BrokerId,
    /// This broker's epoch; -1 for an observer.
    pub broker_epoch: i64,
    /// The longest time for which the leader may wait for `bytes_min`.
    pub wait_max_ms: i32,
    /// The leader responds as soon as it has this many bytes.
    pub bytes_min: i32,
    /// The most bytes of records in the response, unless the first batch alone is larger.
    pub bytes_max: i32,
    /// The fetch session; 0 for none.
    pub session_id: i32,
    /// The session's epoch. With 0 the broker starts a session, and with -1 it uses none.
    pub session_epoch: i32,
    /// The partitions, in the order in which the leader should serve them.
    pub partitions: &'a [WantedPartition],
    /// The partitions that leave the session.
    pub forgotten: &'a [(TopicId, PartitionId)],
}

/// One partition of a [`ReplicaFetch`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WantedPartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The epoch of the leader that is asked.
    pub leader_epoch: LeaderEpoch,
    /// The end of this replica's log.
    pub offset: Offset,
    /// The leader epoch of this replica's last batch.
    pub last_fetched_epoch: LeaderEpoch,
    /// The start of this replica's log; an observer sends none.
    pub log_start: Option<Offset>,
    /// The most bytes of records for this partition.
    pub bytes_max: i32,
    /// An observer's directory; a follower sends none.
    pub directory: Option<DirectoryId>,
    /// An observer's high watermark, -1 while it knows none; a follower sends none.
    pub high_watermark: Option<i64>,
}

/// The response to a [`ReplicaFetch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaFetched {
    /// An error of the whole request.
    pub error: ErrorCode,
    /// The fetch session; 0 for none.
    pub session_id: i32,
    /// The partitions as the leader lists them. The list may have duplicates, and partitions that
    /// were not requested.
    pub partitions: Vec<FetchedPartition>,
    /// The addresses of the leaders that `partitions` name.
    pub nodes: Vec<NodeEndpoint>,
}

/// One partition of a [`ReplicaFetched`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedPartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The partition's error.
    pub error: ErrorCode,
    /// The leader's high watermark.
    pub high_watermark: Option<Offset>,
    /// The leader's log start offset.
    pub log_start: Option<Offset>,
    /// If the logs have diverged, the leader's largest epoch at or below the last fetched one, with
    /// that epoch's end offset.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// The leader as far as the peer knows. Its id is -1 during an election.
    pub leader: Option<CurrentLeader>,
    /// The snapshot that an observer has to fetch instead of the log.
    pub snapshot: Option<SnapshotId>,
    /// The batches, as a slice of the received frame. They are unchecked, and the last one may be
    /// incomplete.
    pub records: BytesMut,
}

impl WantedPartition {
    /// The metadata log from its start, in an epoch that is older than any leader's.
    pub const METADATA: WantedPartition = WantedPartition {
        topic: CLUSTER_METADATA_ID,
        partition: PartitionId(0),
        leader_epoch: LeaderEpoch(0),
        offset: Offset(0),
        last_fetched_epoch: LeaderEpoch(0),
        log_start: None,
        bytes_max: 0,
        directory: None,
        high_watermark: None,
    };

    fn encode(&self, writer: &mut Writer, version: i16) {
        writer.partition_id(self.partition);
        writer.i32(self.leader_epoch.0);
        writer.i64(self.offset.to_wire());
        writer.i32(self.last_fetched_epoch.0);
        writer.i64(self.log_start.map_or(-1, Offset::to_wire));
        writer.i32(self.bytes_max);

        let directory = if version >= DIRECTORY_FROM { self.directory } else { None };
        let high_watermark =
            if version >= HIGH_WATERMARK_FROM { self.high_watermark } else { None };
        writer.tag_count(u64::from(directory.is_some()) + u64::from(high_watermark.is_some()));
        if let Some(directory) = directory {
            writer.tag(DIRECTORY_TAG, directory.0.len());
            writer.raw(&directory.0);
        }
        if let Some(high_watermark) = high_watermark {
            writer.tag(HIGH_WATERMARK_TAG, size_of::<i64>());
            writer.i64(high_watermark);
        }
    }
}

impl ReplicaFetch<'static> {
    /// A request that finds the active controller. Every controller refuses it at once, and names
    /// the active one in the response.
    pub const WHO_IS_ACTIVE: ReplicaFetch<'static> = ReplicaFetch {
        metadata_version: None,
        cluster_id: None,
        replica: BrokerId(-1),
        broker_epoch: -1,
        wait_max_ms: 0,
        bytes_min: 0,
        bytes_max: 1,
        session_id: 0,
        session_epoch: -1,
        partitions: &[WantedPartition::METADATA],
        forgotten: &[],
    };
}

impl ReplicaFetch<'_> {
    fn encode_tags(&self, writer: &mut Writer) {
        // The replica state is always sent.
        writer.tag_count(1 + u64::from(self.cluster_id.is_some()));
        if self.cluster_id.is_some() {
            writer.tagged(CLUSTER_ID_TAG, |writer| writer.text(self.cluster_id));
        }
        // The field has the id, the epoch, and one byte for its own tag count.
        writer.tag(REPLICA_STATE_TAG, size_of::<i32>() + size_of::<i64>() + 1);
        writer.i32(self.replica.0);
        writer.i64(self.broker_epoch);
        writer.no_tags();
    }
}

impl Call for ReplicaFetch<'_> {
    type Response = ReplicaFetched;
    const API: ApiRange = api(FETCH, "Fetch", 15, 18);

    /// The table is that of Kafka's `MetadataVersion.fetchRequestVersion`.
    fn version_max(&self) -> i16 {
        match self.metadata_version {
            None | Some(27..) => 18,
            Some(21..) => 17,
            Some(19..) => 16,
            Some(_) => 15,
        }
    }

    fn response_bytes_max(&self) -> i32 {
        let is_metadata_log = self.metadata_version.is_none();
        let excess = if is_metadata_log { FRAME_BYTES_MAX } else { EXCESS_BYTES_MAX };
        self.bytes_max.saturating_add(excess)
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        const READ_UNCOMMITTED: i8 = 0;
        writer.i32(self.wait_max_ms);
        writer.i32(self.bytes_min);
        writer.i32(self.bytes_max);
        writer.i8(READ_UNCOMMITTED);
        writer.i32(self.session_id);
        writer.i32(self.session_epoch);

        let topic_of = |partition: &WantedPartition| partition.topic;
        writer.grouped_list(self.partitions, topic_of, |writer, partitions| {
            writer.raw(&partitions[0].topic.0);
            writer.array(Some(partitions.len()));
            for partition in partitions {
                partition.encode(writer, version);
            }
        });

        let topic_of = |&(topic, _): &(TopicId, PartitionId)| topic;
        writer.grouped_list(self.forgotten, topic_of, |writer, partitions| {
            let (topic, _) = partitions[0];
            writer.raw(&topic.0);
            writer.array(Some(partitions.len()));
            for &(_, partition) in partitions {
                writer.partition_id(partition);
            }
        });

        // The rack is empty.
        writer.text(Some(""));
        self.encode_tags(writer);
    }

    fn decode(body: &mut Body, _: i16) -> Result<ReplicaFetched, WireError> {
        let error = body.throttle_and_error()?;
        let session_id = body.i32("session id")?;

        let mut partitions = Vec::new();
        body.for_each_element("topics", LIST_ELEMENTS_MAX, |body| {
            let topic = body.topic_id("topic id")?;
            body.for_each_element("partitions", LIST_ELEMENTS_MAX, |body| {
                partitions.push(FetchedPartition::decode(body, topic)?);
                check_limit("partitions", partitions.len(), LIST_ELEMENTS_MAX)
            })?;
            body.skip_tags("topic tags")
        })?;

        let mut nodes = Vec::new();
        body.for_each_tag(|tag, field| {
            if tag == NODE_ENDPOINTS_TAG {
                nodes = field.list("node endpoints", NAMES_MAX, Body::node_endpoint)?;
            }
            Ok(())
        })?;
        Ok(ReplicaFetched { error, session_id, partitions, nodes })
    }
}

impl FetchedPartition {
    fn decode(body: &mut Body, topic: TopicId) -> Result<FetchedPartition, WireError> {
        let partition = body.partition_id()?;
        let error = body.error_code()?;
        let high_watermark = body.offset("high watermark")?;
        body.i64("last stable offset")?;
        let log_start = body.offset("log start offset")?;
        body.for_each_struct("aborted transactions", LIST_ELEMENTS_MAX, |body| {
            body.skip(2 * size_of::<i64>(), "aborted transaction")
        })?;
        body.i32("preferred read replica")?;
        let records = body.records("records")?;

        let mut diverging = None;
        let mut leader = None;
        let mut snapshot = None;
        body.for_each_tag(|tag, field| {
            match tag {
                DIVERGING_EPOCH_TAG => {
                    let epoch = field.i32("epoch")?;
                    let end = field.i64("end offset")?;
                    diverging = epoch_end(epoch, end)?;
                }
                CURRENT_LEADER_TAG => {
                    let current = field.current_leader()?;
                    let is_known = current.epoch.0 >= 0;
                    leader = is_known.then_some(current);
                }
                SNAPSHOT_ID_TAG => snapshot = field.snapshot_id()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(FetchedPartition {
            topic,
            partition,
            error,
            high_watermark,
            log_start,
            diverging,
            leader,
            snapshot,
            records,
        })
    }
}

impl Body {
    pub(super) fn snapshot_id(&mut self) -> Result<Option<SnapshotId>, WireError> {
        let end = self.i64("end offset")?;
        let epoch = self.i32("epoch")?;
        Ok(epoch_end(epoch, end)?.map(|(epoch, end)| SnapshotId { end, epoch }))
    }
}

/// Validates an epoch with its end offset. A negative epoch means that the field is absent. An
/// epoch with a negative end is an error, so that it is not mistaken for logs that agree.
fn epoch_end(epoch: i32, end: i64) -> Result<Option<(LeaderEpoch, Offset)>, WireError> {
    if epoch < 0 {
        return Ok(None);
    }
    match Offset::from_wire(end) {
        Some(end) => Ok(Some((LeaderEpoch(epoch), end))),
        None => Err(WireError::Length { what: "end offset", length: end }),
    }
}
