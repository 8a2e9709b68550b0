//! FetchSnapshot 1: a snapshot of the metadata log, in pieces that ignore the bounds of batches.

use bytes::BytesMut;

use super::{Body, Call, SMALL_RESPONSE_BYTES_MAX, api};
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::CLUSTER_METADATA;
use crate::format::properties::DirectoryId;
use crate::units::{BrokerId, LeaderEpoch, Position};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::versions::ApiRange;
use crate::wire::write::Writer;

/// Asks for one piece.
#[derive(Clone, Copy, Debug)]
pub struct FetchSnapshot<'a> {
    /// The controller compares it with its own.
    pub cluster_id: Option<&'a str>,
    /// This broker.
    pub replica: BrokerId,
    /// Its directory.
    pub directory: Option<DirectoryId>,
    /// The epoch of the controller that is asked.
    pub leader_epoch: LeaderEpoch,
    /// The snapshot.
    pub id: SnapshotId,
    /// Where the piece begins.
    pub position: Position,
    /// Limit of the piece.
    pub bytes_max: i32,
}

/// The response to [`FetchSnapshot`]. Its numbers are as the controller says them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotPiece {
    /// The error of the request, or else of the partition.
    pub error: ErrorCode,
    /// The snapshot.
    pub id: Option<SnapshotId>,
    /// Bytes of the whole snapshot.
    pub size: i64,
    /// Where the piece begins.
    pub position: i64,
    /// A slice of the received frame.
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
        writer.array(Some(1));
        writer.text(Some(CLUSTER_METADATA));
        writer.array(Some(1));
        writer.i32(0);
        writer.i32(self.leader_epoch.0);
        writer.i64(self.id.end.to_wire());
        writer.i32(self.id.epoch.0);
        writer.no_tags();
        writer.i64(self.position.0.cast_signed());
        writer.uvarint(self.directory.is_some().into());
        if let Some(directory) = self.directory {
            writer.tagged(0, |writer| writer.raw(&directory.0));
        }
        writer.no_tags();
        writer.uvarint(self.cluster_id.is_some().into());
        if self.cluster_id.is_some() {
            writer.tagged(0, |writer| writer.text(self.cluster_id));
        }
    }

    fn decode(body: &mut Body, _: i16) -> Result<SnapshotPiece, WireError> {
        let error = body.throttle_and_error()?;
        let mut topics = body.list("topics", 1, |body| {
            body.text("topic name")?;
            body.list("partitions", 1, SnapshotPiece::decode)
        })?;
        body.skip_tags("tagged fields")?;
        let piece = topics.pop().and_then(|mut it| it.pop()).filter(|_| error.is_none());
        Ok(piece.unwrap_or_else(|| SnapshotPiece {
            error: if error.is_none() { ErrorCode::UnknownServerError } else { error },
            id: None,
            size: -1,
            position: -1,
            bytes: BytesMut::new(),
        }))
    }
}

impl SnapshotPiece {
    fn decode(body: &mut Body) -> Result<SnapshotPiece, WireError> {
        body.partition_id()?;
        let error = body.error_code()?;
        let id = body.snapshot_id()?;
        body.skip_tags("snapshot id tags")?;
        let size = body.i64("size")?;
        let position = body.i64("position")?;
        Ok(SnapshotPiece { error, id, size, position, bytes: body.records("records")? })
    }
}
