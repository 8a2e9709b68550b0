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

/// The longest time that the leader may hold a Fetch for which it has no records. Kafka's brokers
/// use the same value.
const WAIT_MS_MAX: u16 = 500;

/// The result of one request.
pub(super) struct Outcome {
    pub(super) response: ObserverResponse,
    /// The reason why the response does not have what was asked for.
    pub(super) failure: Option<ControllerError>,
}

/// The identity under which this node fetches the metadata log, as Kafka's `ReplicaKey`.
#[derive(Clone, Copy)]
pub(super) struct ReplicaKey {
    pub(super) node: BrokerId,
    pub(super) directory: DirectoryId,
}

/// The observer's connection to one controller at a time.
pub(super) struct Link {
    pub(super) controllers: Arc<Controllers>,
    pub(super) cluster_id: String,
    /// This is `None` until it is known that no voter has the node's id. The leader would count a
    /// Fetch with a voter's id as that voter's acknowledgement.
    pub(super) replica: Option<ReplicaKey>,
    config: QuorumConfig,
    peer: Option<Peer>,
}

impl Link {
    pub(super) fn new(controllers: Arc<Controllers>, config: QuorumConfig) -> Link {
        Link { controllers, cluster_id: String::new(), replica: None, config, peer: None }
    }

    pub(super) async fn send(&mut self, request: &Request) -> Outcome {
        match self.try_send(request).await {
            Ok(outcome) => outcome,
            Err(error) => Outcome { response: ObserverResponse::Failed, failure: Some(error) },
        }
    }

    async fn try_send(&mut self, request: &Request) -> Result<Outcome, ControllerError> {
        let is_usable = |peer: &Peer| peer.address() == request.address && !peer.is_closed();
        let peer = match self.peer.take().filter(is_usable) {
            Some(peer) => peer,
            None => Box::pin(self.controllers.connect(&request.address)).await?,
        };
        let outcome = match request.wanted {
            FetchTarget::Log { from, high_watermark } => {
                self.fetch(&peer, request.epoch, from, high_watermark).await?
            }
            FetchTarget::Snapshot { id, position } => {
                let response = self.fetch_piece(&peer, request.epoch, id, position).await?;
                Outcome { response, failure: None }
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
            directory: self.replica.map(|replica| replica.directory),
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
        let named_leader = self.controllers.note_leader(&response);
        if !response.error.is_none() {
            return Err(self.refusal(peer, response.error));
        }
        let is_metadata_log = |fetched: &FetchedPartition| {
            fetched.topic == wanted.topic && fetched.partition == wanted.partition
        };
        let Some(partition) = response.partitions.into_iter().find(is_metadata_log) else {
            return Err(self.refusal(peer, ErrorCode::None));
        };

        match partition.error {
            ErrorCode::None => {
                self.controllers.note_apis(peer);
                self.controllers.note_serving(leader_epoch, peer.address());
                Ok(Outcome { response: translate_success(partition), failure: None })
            }
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch => {
                let epoch = partition.leader.map_or(LeaderEpoch::NONE, |leader| leader.epoch);
                // The address that the settings give to the leader may be another controller's.
                // So a redirection to the same address in the same epoch is ignored.
                let leader = named_leader
                    .map(|leader| leader.address)
                    .filter(|address| epoch != leader_epoch || *address != peer.address());
                let failure = match leader {
                    Some(_) => None,
                    None => Some(ControllerError::none_active(peer.address())),
                };
                Ok(Outcome { response: ObserverResponse::NotLeader { epoch, leader }, failure })
            }
            code => Err(self.refusal(peer, code)),
        }
    }

    /// Fetches the part of a snapshot that begins at `position`.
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
            directory: self.replica.map(|replica| replica.directory),
            leader_epoch,
            id,
            position,
            bytes_max: self.config.snapshot_bytes_max,
        };
        let cut_short = |reason: String| {
            let address = peer.address();
            let text = format!(
                "the controller at {address}: its snapshot {id} is cut short at byte {position}, \
                 and is fetched again: {reason}"
            );
            ControllerError::new(ControllerFault::Malformed, text)
        };
        let piece = peer.call(&fetch, self.controllers.request_timeout()).await;
        let piece = piece.map_err(|error| cut_short(error.to_string()))?;
        if piece.error != ErrorCode::None {
            return Err(cut_short(piece.error.to_string()));
        }

        let negative = || cut_short("a number of the piece is negative".to_owned());
        let id = piece.id.ok_or_else(negative)?;
        let size = u64::try_from(piece.size).map_err(|_| negative())?;
        let position = u64::try_from(piece.position).map(Position).map_err(|_| negative())?;
        Ok(ObserverResponse::Piece(Piece { id, size, position, bytes: piece.bytes }))
    }

    fn replica_id(&self) -> BrokerId {
        self.replica.map_or(BrokerId(-1), |replica| replica.node)
    }

    /// Describes a failed Fetch. [`ErrorCode::None`] means that the response lacks the metadata
    /// log.
    fn refusal(&self, peer: &Peer, code: ErrorCode) -> ControllerError {
        let address = peer.address();
        let cluster_id = &self.cluster_id;
        let (fault, reason) = match code {
            ErrorCode::ClusterAuthorizationFailed => {
                return ControllerError::not_authorized(address);
            }
            ErrorCode::InconsistentClusterId => {
                return ControllerError::other_cluster(address, cluster_id);
            }
            ErrorCode::None => (ControllerFault::Malformed, "leaves the metadata log out".into()),
            code => (ControllerFault::Unreachable, format!("answers a Fetch with {code}")),
        };
        ControllerError::new(fault, format!("the controller at {address} {reason}"))
    }
}

/// Translates a response without an error. If it reports a divergence or names a snapshot, its
/// other fields are ignored.
fn translate_success(partition: FetchedPartition) -> ObserverResponse {
    let FetchedPartition { diverging, snapshot, records, high_watermark, .. } = partition;
    match (diverging, snapshot) {
        (Some(_), _) => ObserverResponse::Diverging,
        (None, Some(id)) => ObserverResponse::Snapshot(id),
        (None, None) => ObserverResponse::Records { records, high_watermark },
    }
}
