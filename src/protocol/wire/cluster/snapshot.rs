//! FetchSnapshot 1, which downloads a snapshot of the metadata log in pieces. A piece may begin or
//! end within a batch.

use bytes::BytesMut;

use super::{Body, Call, SMALL_RESPONSE_BYTES_MAX, api};
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::CLUSTER_METADATA;
use crate::format::properties::DirectoryId;
use crate::units::{BrokerId, LeaderEpoch, Position};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::versions::ApiRange;
use crate::wire::write::Writer;

const DIRECTORY_TAG: u64 = 0;
const CLUSTER_ID_TAG: u64 = 0;

/// Asks for one piece.
#[derive(Clone, Copy, Debug)]
pub struct FetchSnapshot<'a> {
    /// The cluster id, which the controller compares with its own.
    pub cluster_id: Option<&'a str>,
    /// This broker.
    pub replica: BrokerId,
    /// This broker's directory.
    pub directory: Option<DirectoryId>,
    /// The epoch of the controller that is asked.
    pub leader_epoch: LeaderEpoch,
    /// The snapshot.
    pub id: SnapshotId,
    /// The position in the snapshot at which the piece begins.
    pub position: Position,
    /// The size limit of the piece.
    pub bytes_max: i32,
}

/// The response to [`FetchSnapshot`]. Its size and position are unchecked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotPiece {
    /// The error of the whole request if there is one, and otherwise that of the partition.
    pub error: ErrorCode,
    /// The snapshot.
    pub id: Option<SnapshotId>,
    /// The size of the whole snapshot.
    pub size: i64,
    /// The position in the snapshot at which the piece begins.
    pub position: i64,
    /// The piece, as a slice of the received frame.
    pub bytes: BytesMut,
}

impl Call for FetchSnapshot<'_> {
    type Response = SnapshotPiece;
    const API: ApiRange = api(59, "FetchSnapshot", 1, 1);

    fn response_bytes_max(&self) -> i32 {
        self.bytes_max.saturating_add(SMALL_RESPONSE_BYTES_MAX)
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.i32(self.replica.0);
        writer.i32(self.bytes_max);

        // The request has one topic with one partition, which is partition 0 of the metadata log.
        writer.array(Some(1));
        writer.text(Some(CLUSTER_METADATA));
        writer.array(Some(1));
        writer.i32(0);
        writer.i32(self.leader_epoch.0);
        // The snapshot id is a struct, which ends in its own tags.
        writer.i64(self.id.end.to_wire());
        writer.i32(self.id.epoch.0);
        writer.no_tags();
        writer.i64(self.position.0.cast_signed());
        writer.tag_count(self.directory.is_some().into());
        if let Some(directory) = self.directory {
            writer.tagged(DIRECTORY_TAG, |writer| writer.raw(&directory.0));
        }

        // The topic ends, and the tags of the whole request follow.
        writer.no_tags();
        writer.tag_count(self.cluster_id.is_some().into());
        if self.cluster_id.is_some() {
            writer.tagged(CLUSTER_ID_TAG, |writer| writer.text(self.cluster_id));
        }
    }

    fn decode(body: &mut Body, _: i16) -> Result<SnapshotPiece, WireError> {
        let error = body.throttle_and_error()?;
        let mut topics = body.list("topics", 1, |body| {
            body.text("topic name")?;
            body.list("partitions", 1, SnapshotPiece::decode)
        })?;
        body.skip_tags("tagged fields")?;

        if !error.is_none() {
            return Ok(SnapshotPiece::failed(error));
        }
        let piece = topics.pop().and_then(|mut partitions| partitions.pop());
        Ok(piece.unwrap_or_else(|| SnapshotPiece::failed(ErrorCode::UnknownServerError)))
    }
}

impl SnapshotPiece {
    fn failed(error: ErrorCode) -> SnapshotPiece {
        SnapshotPiece { error, id: None, size: -1, position: -1, bytes: BytesMut::new() }
    }

    fn decode(body: &mut Body) -> Result<SnapshotPiece, WireError> {
        body.partition_id()?;
        let error = body.error_code()?;
        let id = body.snapshot_id()?;
        body.skip_tags("snapshot id tags")?;
        let size = body.i64("size")?;
        let position = body.i64("position")?;
        let bytes = body.records("records")?;
        Ok(SnapshotPiece { error, id, size, position, bytes })
    }
}
