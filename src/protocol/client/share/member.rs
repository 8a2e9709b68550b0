//! Membership of a share group. Joining makes the coordinator initialize the topics, and keeps an
//! operator from resetting the group under a running consumer.

use std::time::Duration;

use super::{call, check};
use crate::backoff::Backoff;
use crate::client::{Client, ClientError};
use crate::units::TopicId;
use crate::wire::error::ErrorCode;
use crate::wire::share_client::Heartbeat;

const JOINING: i32 = 0;
const LEAVING: i32 = -1;
/// The pause between heartbeats doubles from this up to the coordinator's interval, because Kafka
/// initializes a new topic only at a later heartbeat.
const PAUSE_MIN: Duration = Duration::from_millis(50);

pub struct ShareMember {
    client: Client,
    pub(super) group: String,
    pub(super) id: String,
    pub(super) topics: Vec<String>,
    epoch: i32,
}

impl ShareMember {
    /// The client should not fetch, since a waiting fetch would delay the heartbeats.
    pub fn new(client: Client, group: &str, topics: &[String]) -> ShareMember {
        // Kafka's own consumer writes its id as topic ids are written.
        let id = TopicId(uuid::Uuid::new_v4().into_bytes()).to_string();
        ShareMember { client, group: group.to_owned(), id, topics: topics.to_vec(), epoch: JOINING }
    }

    pub async fn join(&mut self) -> Result<(), ClientError> {
        self.beat(JOINING, "join").await.map(drop)
    }

    /// Sends heartbeats until one fails for good. It joins again if the group has dropped it.
    pub async fn keep_alive(&mut self) -> ClientError {
        use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
        let dropped = [FencedMemberEpoch, GroupIdNotFound, UnknownMemberId].map(Some);
        let mut pause = PAUSE_MIN;
        loop {
            tokio::time::sleep(pause).await;
            match self.beat(self.epoch, "stay in").await {
                Ok(interval) => {
                    let backoff = Backoff { first: PAUSE_MIN, limit: interval.max(PAUSE_MIN) };
                    pause = backoff.after(pause);
                }
                Err(error) if self.epoch != JOINING && dropped.contains(&error.code()) => {
                    self.epoch = JOINING;
                    pause = PAUSE_MIN;
                }
                Err(error) => return error,
            }
        }
    }

    /// A failure does no harm: the coordinator drops the member when its session times out.
    pub async fn leave(mut self) {
        let _ = self.beat(LEAVING, "leave").await;
    }

    /// Sends one heartbeat, and returns the interval that the coordinator asks for.
    async fn beat(&mut self, epoch: i32, action: &str) -> Result<Duration, ClientError> {
        let client = &self.client;
        let group = self.group.as_str();
        let request = &Heartbeat { group, member: &self.id, epoch, topics: &self.topics };
        let attempt = move || async move {
            let response = call(&client.try_coordinator(group).await?, request).await?;
            check(&response.status, action, group).map(|()| response)
        };
        let response = client.retried(format!("{action} share group {group:?}"), attempt).await?;
        self.epoch = response.epoch;
        Ok(Duration::from_millis(u64::try_from(response.interval_ms).unwrap_or(0)))
    }
}
