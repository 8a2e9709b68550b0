//! Carries the observer's requests to a controller, and translates the responses.

use std::sync::Arc;
use std::time::Duration;

use crate::client::{ControllerError, ControllerFault, Controllers, Peer};
use crate::config::QuorumConfig;
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::properties::DirectoryId;
use crate::replica::observer::{FetchTarget, LogEnd, ObserverResponse, Piece, Request};
use crate::units::{BrokerId, LeaderEpoch, Offset, Position};
use crate::wire::cluster::{FetchSnapshot, FetchedPartition, ReplicaFetch, WantedPartition};
use crate::wire::error::ErrorCode;

/// How long the leader may hold a Fetch that it has nothing for, as at Kafka's brokers.
const WAIT_MS_MAX: u16 = 500;

/// A response, and why it is not what was asked for.
type Outcome = (ObserverResponse, Option<ControllerError>);

pub(super) struct Link {
    pub(super) controllers: Arc<Controllers>,
    pub(super) cluster_id: String,
    /// `None` until the id is known to be no voter's: the leader would count a Fetch with that id
    /// as the voter's acknowledgement.
    pub(super) replica: Option<(BrokerId, DirectoryId)>,
    config: QuorumConfig,
    peer: Option<Peer>,
}

impl Link {
    pub(super) fn new(controllers: Arc<Controllers>, config: QuorumConfig) -> Link {
        Link { controllers, cluster_id: String::new(), replica: None, config, peer: None }
    }

    pub(super) async fn send(&mut self, request: &Request) -> Outcome {
        self.try_send(request).await.unwrap_or_else(|error| (ObserverResponse::Failed, Some(error)))
    }

    async fn try_send(&mut self, request: &Request) -> Result<Outcome, ControllerError> {
        let is_usable = |it: &Peer| it.address() == request.address && !it.is_closed();
        let peer = match self.peer.take().filter(is_usable) {
            Some(peer) => peer,
            None => Box::pin(self.controllers.connect(&request.address)).await?,
        };
        let outcome = match request.wanted {
            FetchTarget::Log { from, high_watermark } => {
                self.fetch(&peer, request.epoch, from, high_watermark).await?
            }
            FetchTarget::Snapshot { id, position } => {
                (self.fetch_piece(&peer, request.epoch, id, position).await?, None)
            }
        };
        self.peer = Some(peer);
        Ok(outcome)
    }

    async fn fetch(
        &self,
        peer: &Peer,
        leader_epoch: LeaderEpoch,
        from: LogEnd,
        high_watermark: Option<Offset>,
    ) -> Result<Outcome, ControllerError> {
        let wanted = WantedPartition {
            leader_epoch,
            offset: from.offset,
            last_fetched_epoch: from.epoch,
            bytes_max: self.config.fetch_bytes_max,
            directory: self.replica.map(|it| it.1),
            high_watermark: Some(high_watermark.map_or(-1, Offset::to_wire)),
            ..WantedPartition::METADATA
        };
        let fetch = ReplicaFetch {
            cluster_id: Some(&self.cluster_id),
            replica: self.replica_id(),
            wait_max_ms: WAIT_MS_MAX.into(),
            bytes_max: self.config.fetch_bytes_max,
            partitions: &[wanted],
            ..ReplicaFetch::WHO_IS_ACTIVE
        };
        let wait = Duration::from_millis(WAIT_MS_MAX.into());
        let response = peer.call(&fetch, self.controllers.request_timeout() + wait).await?;
        let named = self.controllers.note_leader(&response);
        let is_ours =
            |it: &FetchedPartition| (it.topic, it.partition) == (wanted.topic, wanted.partition);
        let partition = response.partitions.into_iter().find(is_ours);
        let Some(partition) = partition.filter(|_| response.error.is_none()) else {
            return Err(self.refusal(peer, response.error));
        };
        match partition.error {
            ErrorCode::None => {
                self.controllers.note_apis(peer);
                self.controllers.note_serving(leader_epoch, peer.address());
                Ok((served(partition), None))
            }
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch => {
                let epoch = partition.leader.map_or(LeaderEpoch::NONE, |it| it.epoch);
                // The address that the settings give to the leader may be another controller's.
                let named =
                    named.filter(|it| epoch != leader_epoch || it.address != peer.address());
                let failure = named.is_none().then(|| ControllerError::none_active(peer.address()));
                Ok((
                    ObserverResponse::NotLeader { epoch, leader: named.map(|it| it.address) },
                    failure,
                ))
            }
            code => Err(self.refusal(peer, code)),
        }
    }

    async fn fetch_piece(
        &self,
        peer: &Peer,
        leader_epoch: LeaderEpoch,
        id: SnapshotId,
        position: Position,
    ) -> Result<ObserverResponse, ControllerError> {
        let fetch = FetchSnapshot {
            cluster_id: Some(&self.cluster_id),
            replica: self.replica_id(),
            directory: self.replica.map(|it| it.1),
            leader_epoch,
            id,
            position,
            bytes_max: self.config.snapshot_bytes_max,
        };
        let cut_short = |why: String| {
            let address = peer.address();
            let text = format!(
                "the controller at {address}: its snapshot {id} is cut short at byte {position}, \
                 and is fetched again: {why}"
            );
            ControllerError::new(ControllerFault::Malformed, text)
        };
        let piece = peer.call(&fetch, self.controllers.request_timeout()).await;
        let piece = piece.map_err(|error| cut_short(error.to_string()))?;
        match (piece.error, piece.id, u64::try_from(piece.size), u64::try_from(piece.position)) {
            (ErrorCode::None, Some(id), Ok(size), Ok(at)) => Ok(ObserverResponse::Piece(Piece {
                id,
                size,
                position: Position(at),
                bytes: piece.bytes,
            })),
            (ErrorCode::None, ..) => Err(cut_short("a number of the piece is negative".to_owned())),
            (code, ..) => Err(cut_short(code.to_string())),
        }
    }

    fn replica_id(&self) -> BrokerId {
        self.replica.map_or(BrokerId(-1), |it| it.0)
    }

    fn refusal(&self, peer: &Peer, code: ErrorCode) -> ControllerError {
        let address = peer.address();
        let cluster_id = &self.cluster_id;
        let (fault, why) = match code {
            ErrorCode::ClusterAuthorizationFailed => {
                return ControllerError::not_authorized(address);
            }
            ErrorCode::InconsistentClusterId => {
                return ControllerError::other_cluster(address, cluster_id);
            }
            ErrorCode::None => (ControllerFault::Malformed, "leaves the metadata log out".into()),
            code => (ControllerFault::Unreachable, format!("answers a Fetch with {code}")),
        };
        ControllerError::new(fault, format!("the controller at {address} {why}"))
    }
}

/// With a divergence or a snapshot, nothing else of the response counts.
fn served(partition: FetchedPartition) -> ObserverResponse {
    let FetchedPartition { diverging, snapshot, records, high_watermark, .. } = partition;
    match (diverging, snapshot) {
        (Some(_), _) => ObserverResponse::Diverging,
        (None, Some(id)) => ObserverResponse::Snapshot(id),
        (None, None) => ObserverResponse::Records { records, high_watermark },
    }
}
