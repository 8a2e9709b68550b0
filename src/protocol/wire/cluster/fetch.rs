//! Fetch in versions 15 to 18, as a follower and as an observer of the metadata log. The layouts
//! are those of [`crate::wire::fetch`].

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

/// What a leader's response may have beyond the bytes asked for: a first batch always comes whole,
/// and a cluster may allow larger ones than Kafka's default limit of a request.
const EXCESS_BYTES_MAX: i32 = 512 << 20;

const DIRECTORY_FROM: i16 = 17;
const HIGH_WATERMARK_FROM: i16 = 18;

/// A Fetch of a broker.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaFetch<'a> {
    /// The cluster's `metadata.version`, which limits the version of the request. `None` for the
    /// metadata log, which it doesn't govern.
    pub metadata_version: Option<i16>,
    /// Only controllers compare it.
    pub cluster_id: Option<&'a str>,
    /// This broker; -1 fetches as a consumer does.
    pub replica: BrokerId,
    /// This broker's epoch; -1 for an observer.
    pub broker_epoch: i64,
    /// How long the leader may wait for `bytes_min`.
    pub wait_max_ms: i32,
    /// The leader answers as soon as it has so many bytes.
    pub bytes_min: i32,
    /// Limit of all records, but for a first batch that is larger.
    pub bytes_max: i32,
    /// The fetch session; 0 for none.
    pub session_id: i32,
    /// Its epoch: 0 starts a session, -1 wants none.
    pub session_epoch: i32,
    /// In the order in which they are to be served.
    pub partitions: &'a [WantedPartition],
    /// What leaves the session.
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
    /// Epoch of this replica's last batch.
    pub last_fetched_epoch: LeaderEpoch,
    /// The start of this replica's log; an observer sends none.
    pub log_start: Option<Offset>,
    /// Limit of this partition's records.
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
    /// As the leader lists them. It may name partitions twice, or some that were not asked for.
    pub partitions: Vec<FetchedPartition>,
    /// Where the leaders are that partitions name.
    pub nodes: Vec<NodeEndpoint>,
}

/// One partition of a [`ReplicaFetched`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedPartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// Its error.
    pub error: ErrorCode,
    /// The leader's high watermark.
    pub high_watermark: Option<Offset>,
    /// The leader's log start offset.
    pub log_start: Option<Offset>,
    /// The logs differ: the leader's largest epoch at or below the last fetched one, and its end.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// Who leads, as far as the peer knows; the id is -1 during an election.
    pub leader: Option<CurrentLeader>,
    /// The snapshot that an observer has to fetch instead of the log.
    pub snapshot: Option<SnapshotId>,
    /// Unchecked batches, the last of which may be cut: a slice of the received frame.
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
        let directory = self.directory.filter(|_| version >= DIRECTORY_FROM);
        let high_watermark = self.high_watermark.filter(|_| version >= HIGH_WATERMARK_FROM);
        writer.uvarint(u64::from(directory.is_some()) + u64::from(high_watermark.is_some()));
        if let Some(directory) = directory {
            writer.tag(0, directory.0.len());
            writer.raw(&directory.0);
        }
        if let Some(high_watermark) = high_watermark {
            writer.tag(1, size_of::<i64>());
            writer.i64(high_watermark);
        }
    }
}

impl ReplicaFetch<'static> {
    /// Any controller refuses this at once, and names the active one in its response.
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
        writer.uvarint(1 + u64::from(self.cluster_id.is_some()));
        if self.cluster_id.is_some() {
            writer.tagged(0, |writer| writer.text(self.cluster_id));
        }
        writer.tag(1, size_of::<i32>() + size_of::<i64>() + 1);
        writer.i32(self.replica.0);
        writer.i64(self.broker_epoch);
        writer.no_tags();
    }
}

impl Call for ReplicaFetch<'_> {
    type Response = ReplicaFetched;
    const API: ApiRange = api(FETCH, "Fetch", 15, 18);

    /// As `MetadataVersion.fetchRequestVersion`.
    fn version_max(&self) -> i16 {
        match self.metadata_version {
            None | Some(27..) => 18,
            Some(21..) => 17,
            Some(19..) => 16,
            Some(_) => 15,
        }
    }

    fn response_bytes_max(&self) -> i32 {
        let excess = self.metadata_version.map_or(FRAME_BYTES_MAX, |_| EXCESS_BYTES_MAX);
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
        let wanted = |writer: &mut Writer, run: &[WantedPartition]| {
            writer.raw(&run[0].topic.0);
            writer.array(Some(run.len()));
            run.iter().for_each(|it| it.encode(writer, version));
        };
        writer.runs(self.partitions, |it| it.topic, wanted);
        let forgotten = |writer: &mut Writer, run: &[(TopicId, PartitionId)]| {
            writer.raw(&run[0].0.0);
            writer.array(Some(run.len()));
            run.iter().for_each(|it| writer.partition_id(it.1));
        };
        writer.runs(self.forgotten, |it| it.0, forgotten);
        // No rack.
        writer.text(Some(""));
        self.encode_tags(writer);
    }

    fn decode(body: &mut Body, _: i16) -> Result<ReplicaFetched, WireError> {
        let error = body.throttle_and_error()?;
        let session_id = body.i32("session id")?;
        let mut partitions = Vec::new();
        let mut nodes = Vec::new();
        body.each("topics", LIST_ELEMENTS_MAX, |body| {
            let topic = body.topic_id("topic id")?;
            body.each("partitions", LIST_ELEMENTS_MAX, |body| {
                partitions.push(FetchedPartition::decode(body, topic)?);
                check_limit("partitions", partitions.len(), LIST_ELEMENTS_MAX)
            })?;
            body.skip_tags("topic tags")
        })?;
        body.each_tag(|number, field| {
            if number == 0 {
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
        let skip = |body: &mut Body| body.skip(2 * size_of::<i64>(), "aborted transaction");
        body.list("aborted transactions", LIST_ELEMENTS_MAX, skip)?;
        body.i32("preferred read replica")?;
        let records = body.records("records")?;
        let mut diverging = None;
        let mut leader = None;
        let mut snapshot = None;
        body.each_tag(|number, field| {
            match number {
                0 => diverging = epoch_end(field.i32("epoch")?, field.i64("end offset")?)?,
                1 => leader = Some(field.current_leader()?).filter(|it| 0 <= it.epoch.0),
                2 => snapshot = field.snapshot_id()?,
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

/// A negative epoch means none. An epoch without an end must not be taken for no divergence.
fn epoch_end(epoch: i32, end: i64) -> Result<Option<(LeaderEpoch, Offset)>, WireError> {
    match Offset::from_wire(end) {
        _ if epoch < 0 => Ok(None),
        Some(end) => Ok(Some((LeaderEpoch(epoch), end))),
        None => Err(WireError::Length { what: "end offset", length: end }),
    }
}
