//! A state machine in memory. A real one must store its snapshots durably, because openraft purges
//! the entries that a snapshot covers.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, StoredMembership};
use tokio::sync::Mutex;

use crate::Register;

type Value = Option<String>;
type Snapshot = SnapshotOf<Register, Value>;

/// The register. A clone keeps the value of its moment, and builds the snapshot of that value.
#[derive(Clone, Default)]
pub struct StateMachine {
    value: Value,
    applied: SnapshotMetaOf<Register>,
    newest_snapshot: Arc<Mutex<Option<Snapshot>>>,
}

impl StateMachine {
    fn apply_entry(&mut self, entry: EntryOf<Register>) -> Value {
        let log_id = Some(entry.log_id);
        self.applied.last_log_id = log_id;
        match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(value) => self.value.replace(value),
            EntryPayload::Membership(membership) => {
                self.applied.last_membership = StoredMembership::new(log_id, membership);
                None
            }
        }
    }
}

impl RaftStateMachine<Register> for StateMachine {
    type SnapshotData = Value;
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Register>>, StoredMembershipOf<Register>)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Register>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let reply = self.apply_entry(entry);
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Register>,
        value: Value,
    ) -> io::Result<()> {
        self.value = value;
        self.applied = meta.clone();
        self.build_snapshot().await?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.newest_snapshot.lock().await.clone())
    }
}

impl RaftSnapshotBuilder<Register> for StateMachine {
    type SnapshotData = Value;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let snapshot = Snapshot { meta: self.applied.clone(), snapshot: self.value.clone() };
        let mut newest = self.newest_snapshot.lock().await;
        // The node may have installed a newer snapshot since it made this builder.
        if newest.as_ref().is_none_or(|kept| kept.meta.last_log_id <= snapshot.meta.last_log_id) {
            *newest = Some(snapshot.clone());
        }
        Ok(snapshot)
    }
}
