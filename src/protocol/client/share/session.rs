//! A share session: the partitions that a member reads at one leader, and the order of requests.

use std::time::Duration;

use super::{call, check};
use crate::client::cluster_admin::milliseconds;
use crate::client::{ClientError, Connection};
use crate::wire::share_client::{
    Acknowledge, Acknowledgement, Fetch, FetchResponse, PartitionKey, SessionStep,
};

/// Bytes of one response, unless its first batch is larger.
const FETCH_BYTES_MAX: i32 = 1 << 20;
const CLOSING: i32 = -1;

/// Tells a consumer's sessions apart. A record's lock ends with the session that has acquired it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct SessionId(pub(super) u64);

pub(super) struct Session {
    pub(super) id: SessionId,
    connection: Connection,
    group: String,
    member: String,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions in the session, sorted.
    partitions: Vec<PartitionKey>,
}

impl Session {
    pub(super) fn new(id: SessionId, connection: Connection, group: &str, member: &str) -> Session {
        let group = group.to_owned();
        let member = member.to_owned();
        Session { id, connection, group, member, epoch: 0, partitions: Vec::new() }
    }

    /// Acquires records of the `wanted` partitions, which are sorted.
    pub(super) async fn fetch(
        &mut self,
        wanted: &[PartitionKey],
        records_max: usize,
        wait: Duration,
    ) -> Result<FetchResponse, ClientError> {
        let before = std::mem::replace(&mut self.partitions, wanted.to_vec());
        let epoch = self.take_epoch();
        let request = Fetch {
            step: self.step(epoch),
            wait_max_ms: milliseconds(wait),
            bytes_max: FETCH_BYTES_MAX,
            records_max: i32::try_from(records_max).unwrap_or(i32::MAX),
            added: &without(wanted, &before),
            forgotten: &without(&before, wanted),
        };
        let response = call(&self.connection, &request).await?;
        check(&response.status, "fetch for", &self.group).map(|()| response)
    }

    pub(super) async fn acknowledge(
        &mut self,
        ranges: &[Acknowledgement],
    ) -> Result<(), ClientError> {
        let epoch = self.take_epoch();
        let status =
            call(&self.connection, &Acknowledge { step: self.step(epoch), ranges }).await?;
        check(&status, "acknowledge records of", &self.group)
    }

    /// Releases the member's records. If the request fails, the connection's end releases them.
    pub(super) async fn close(&self) {
        let _ =
            call(&self.connection, &Acknowledge { step: self.step(CLOSING), ranges: &[] }).await;
    }

    /// Ends the session with its connection, when the leader's view of it is unknown.
    pub(super) fn abandon(self) {
        self.connection.close("its share session has failed");
    }

    /// The epoch rises before the response comes, so a request may follow one that was given up.
    fn take_epoch(&mut self) -> i32 {
        let next = self.epoch.checked_add(1).unwrap_or(1);
        std::mem::replace(&mut self.epoch, next)
    }

    fn step(&self, epoch: i32) -> SessionStep<'_> {
        SessionStep { group: &self.group, member: &self.member, epoch }
    }
}

fn without(all: &[PartitionKey], sorted: &[PartitionKey]) -> Vec<PartitionKey> {
    all.iter().filter(|key| sorted.binary_search(key).is_err()).copied().collect()
}
