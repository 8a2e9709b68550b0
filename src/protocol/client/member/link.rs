//! The part of a member's task that both protocols share: the connection to the coordinator, and
//! the channel to the reader, which is the code that consumes the partitions.

use std::sync::PoisonError;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::{Happening, Identity, MemberOptions, Shared};
use crate::client::cluster::Client;
use crate::client::connection::Connection;
use crate::client::error::ClientError;
use crate::client::groups::TopicPartition;

/// Pause before the coordinator is asked again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A member's task between the coordinator and the reader.
pub(super) struct Link {
    pub(super) client: Client,
    pub(super) options: MemberOptions,
    /// The member id and generation that commits carry.
    shared: Shared,
    happenings: mpsc::Sender<Happening>,
    coordinator: Option<Connection>,
    /// The partitions that the reader currently owns.
    pub(super) owned: Vec<TopicPartition>,
}

impl Link {
    pub(super) fn new(
        client: Client,
        options: MemberOptions,
        shared: Shared,
        happenings: mpsc::Sender<Happening>,
    ) -> Link {
        Link { client, options, shared, happenings, coordinator: None, owned: Vec::new() }
    }

    /// The connection to the coordinator; looked up where there is none or it has been closed.
    pub(super) async fn coordinator(&mut self) -> Result<Connection, ClientError> {
        if let Some(connection) =
            self.coordinator.as_ref().filter(|connection| !connection.is_closed())
        {
            return Ok(connection.clone());
        }
        let connection = self.client.coordinator(&self.options.group).await?;
        self.coordinator = Some(connection.clone());
        Ok(connection)
    }

    /// The connection that was used last, even if it is closed.
    pub(super) fn known_coordinator(&self) -> Option<&Connection> {
        self.coordinator.as_ref()
    }

    /// Makes the next request look up the coordinator again.
    pub(super) fn forget_coordinator(&mut self) {
        self.coordinator = None;
    }

    /// Sets the identity that commits carry from now on.
    pub(super) fn set_identity(&self, identity: Identity) {
        *self.shared.lock().unwrap_or_else(PoisonError::into_inner) = identity;
    }

    /// Tells the reader its complete new assignment.
    pub(super) async fn assign(&mut self, assigned: Vec<TopicPartition>) {
        self.owned.clone_from(&assigned);
        self.tell(Happening::Assigned(assigned)).await;
    }

    /// Tells the reader to release partitions, and waits until it has committed.
    pub(super) async fn revoke(&self, partitions: Vec<TopicPartition>) {
        if partitions.is_empty() {
            return;
        }
        let (done, waiting) = oneshot::channel();
        self.tell(Happening::Revoked(partitions, done)).await;
        // A reader that takes too long loses its partitions to another member.
        let _ = tokio::time::timeout(self.options.rebalance_timeout, waiting).await;
    }

    /// Tells the reader that its partitions are lost, because the group has dropped the member.
    pub(super) async fn lose(&mut self) {
        if !self.owned.is_empty() {
            self.owned.clear();
            self.tell(Happening::Lost).await;
        }
    }

    /// Tells the reader that the membership has ended with an error.
    pub(super) async fn fail(&self, error: ClientError) {
        self.tell(Happening::Failed(error)).await;
    }

    async fn tell(&self, happening: Happening) {
        // A reader that no longer listens has ended, or is about to make the task leave.
        let _ = self.happenings.send(happening).await;
    }
}

/// The member's side of one group protocol.
pub(super) trait Task: Send + 'static {
    /// Its link.
    fn link(&self) -> &Link;
    /// Joins the group and sends heartbeats. Returns the error that ends the membership.
    fn live(&mut self) -> impl Future<Output = ClientError> + Send;
    /// Tells the coordinator that the member goes.
    fn leave(self) -> impl Future<Output = Result<(), ClientError>> + Send;
}

/// Runs the task until it fails, or until the sender of `leave` is dropped and the member leaves.
pub(super) async fn run<T: Task>(
    mut task: T,
    mut leave: oneshot::Receiver<()>,
) -> Result<(), ClientError> {
    let failed = tokio::select! {
        biased;
        _ = &mut leave => None,
        error = task.live() => Some(error),
    };
    match failed {
        None => task.leave().await,
        Some(error) => {
            task.link().fail(error).await;
            Ok(())
        }
    }
}
