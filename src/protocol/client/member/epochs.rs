//! The task of a member in the protocol of KIP-848. The coordinator assigns and revokes partitions
//! in its heartbeat responses, and the member epoch shows which assignment the member has seen.

use std::time::Duration;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::consumer_group_heartbeat_response::Assignment;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use tokio::time::Instant;

use super::decide::{Change, Reaction, change, verdict};
use super::link::{Link, RETRY_PAUSE, Task};
use super::{Identity, Protocol, milliseconds};
use crate::client::error::ClientError;
use crate::client::groups::{TopicPartition, group_id, text};
use crate::sorting::DynSort;
use crate::units::TopicId;

/// The pause between the first `EAGER_BEATS` heartbeats of a member without partitions, which the
/// coordinator may assign shortly after the join. Later heartbeats use the coordinator's interval.
const EAGER_PAUSE: Duration = Duration::from_millis(500);
const EAGER_BEATS: u32 = 10;
/// Epochs with which a member joins, leaves, and leaves for a while (static membership).
const JOINING: i32 = 0;
const LEAVING: i32 = -1;
const LEAVING_FOR_A_WHILE: i32 = -2;

pub(super) struct Epochs {
    link: Link,
    member_id: String,
    epoch: i32,
    /// Whether the reader has received an assignment since the join, even an empty one.
    has_told_reader: bool,
    /// The number of heartbeats that may still be sent after only [`EAGER_PAUSE`].
    eager_beats_left: u32,
    /// Names of the topics by id, as far as they were looked up.
    topics: Vec<(TopicId, String)>,
    /// Whether the next heartbeat carries all fields, as it must at first and if the last may be
    /// lost.
    needs_full_heartbeat: bool,
}

impl Epochs {
    pub(super) fn new(link: Link) -> Epochs {
        Epochs {
            link,
            member_id: uuid::Uuid::new_v4().to_string(),
            epoch: JOINING,
            has_told_reader: false,
            eager_beats_left: EAGER_BEATS,
            topics: Vec::new(),
            needs_full_heartbeat: true,
        }
    }

    /// Sends one heartbeat and handles its response. Returns the pause before the next heartbeat.
    async fn beat(&mut self) -> Result<Duration, ClientError> {
        let connection = self.link.coordinator().await?;
        let response = connection.ask(&self.request(self.epoch)).await?;
        match verdict(response.error_code) {
            Reaction::Fine => return self.take(response).await,
            Reaction::Rejoin | Reaction::RejoinAs => {}
            Reaction::Lost | Reaction::Forgotten => self.join_again().await,
            Reaction::Elsewhere => self.link.forget_coordinator(),
            Reaction::Wait => {}
            Reaction::Fatal => {
                let what = || format!("keep alive in group {:?}", self.link.options.group);
                let message = response.error_message.as_deref();
                ClientError::check_message(response.error_code, message, what)?;
            }
        }
        self.needs_full_heartbeat = true;
        Ok(RETRY_PAUSE)
    }

    /// Passes the coordinator's assignment to the reader, and returns the pause before the next
    /// heartbeat. A change is acknowledged at once, because another member may be waiting for the
    /// revoked partitions.
    async fn take(
        &mut self,
        response: ConsumerGroupHeartbeatResponse,
    ) -> Result<Duration, ClientError> {
        self.needs_full_heartbeat = false;
        self.epoch = response.member_epoch;
        let identity = Identity { member_id: self.member_id.clone(), generation: self.epoch };
        self.link.set_identity(identity);
        let pause = u64::try_from(response.heartbeat_interval_ms).unwrap_or_default();
        let pause = self.paced(RETRY_PAUSE.max(Duration::from_millis(pause)));
        let assigned = match response.assignment {
            Some(assignment) => self.named(&assignment).await?,
            None if self.has_told_reader => return Ok(pause),
            None => Vec::new(),
        };
        let Change { revoked, added, .. } = change(&self.link.owned, &assigned, true);
        let has_changed = !revoked.is_empty() || !added.is_empty();
        self.link.revoke(revoked).await;
        if has_changed || !self.has_told_reader {
            self.has_told_reader = true;
            self.link.assign(assigned).await;
        }
        self.needs_full_heartbeat |= has_changed;
        Ok(if has_changed { Duration::ZERO } else { pause })
    }

    fn paced(&mut self, pause: Duration) -> Duration {
        if !self.link.owned.is_empty() || self.eager_beats_left == 0 {
            return pause;
        }
        self.eager_beats_left -= 1;
        pause.min(EAGER_PAUSE)
    }

    /// Resolves the topic ids of an assignment to names. A topic without a name is left out: it was
    /// deleted, and the coordinator will revoke its partitions.
    async fn named(&mut self, given: &Assignment) -> Result<Vec<TopicPartition>, ClientError> {
        let is_known = |id: TopicId| self.topics.iter().any(|(known_id, _)| *known_id == id);
        let mut ids =
            given.topic_partitions.iter().map(|topic| TopicId(topic.topic_id.into_bytes()));
        if !ids.all(is_known) {
            let names: Vec<&str> = self.link.options.topics.iter().map(String::as_str).collect();
            let cluster = self.link.client.metadata(Some(&names)).await?;
            self.topics = cluster.topics.into_iter().map(|topic| (topic.id, topic.name)).collect();
        }

        let mut partitions = Vec::new();
        for topic in &given.topic_partitions {
            let id = TopicId(topic.topic_id.into_bytes());
            let known = self.topics.iter().find(|(known_id, _)| *known_id == id);
            let Some((_, name)) = known else { continue };
            for number in &topic.partitions {
                partitions.push(TopicPartition::new(name, *number));
            }
        }
        partitions.dyn_sort();
        Ok(partitions)
    }

    fn request(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let instance = self.link.options.instance.as_deref();
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group_id(&self.link.options.group))
            .with_member_id(text(&self.member_id))
            .with_member_epoch(epoch)
            .with_instance_id(instance.map(text))
            .with_rebalance_timeout_ms(-1)
            .with_subscribed_topic_names(None)
            .with_topic_partitions(None);
        if !self.needs_full_heartbeat || epoch < JOINING {
            return request;
        }
        let Protocol::Consumer(assignor) = &self.link.options.protocol else { return request };
        let topics = self.link.options.topics.iter().map(|topic| text(topic).into()).collect();
        request
            .with_rebalance_timeout_ms(milliseconds(self.link.options.rebalance_timeout))
            .with_subscribed_topic_names(Some(topics))
            .with_server_assignor(assignor.as_deref().map(text))
            .with_topic_partitions(Some(self.owned_by_id()))
    }

    fn owned_by_id(&self) -> Vec<TopicPartitions> {
        let of_topic = |(id, topic): &(TopicId, String)| {
            let owned = self.link.owned.iter().filter(|at| at.topic == *topic);
            TopicPartitions::default()
                .with_topic_id(uuid::Uuid::from_bytes(id.0))
                .with_partitions(owned.map(|at| at.partition).collect())
        };
        let all = self.topics.iter().map(of_topic);
        all.filter(|topic| !topic.partitions.is_empty()).collect()
    }

    /// Resets the member after the group has dropped it, so that the next heartbeat joins.
    async fn join_again(&mut self) {
        self.epoch = JOINING;
        self.needs_full_heartbeat = true;
        self.has_told_reader = false;
        self.eager_beats_left = EAGER_BEATS;
        self.link.lose().await;
    }
}

impl Task for Epochs {
    fn link(&self) -> &Link {
        &self.link
    }

    /// Sends heartbeats.
    async fn live(&mut self) -> ClientError {
        let mut last_response = Instant::now();
        loop {
            let pause = match self.beat().await {
                Ok(pause) => {
                    last_response = Instant::now();
                    pause
                }
                Err(error) if error.is_retriable() => {
                    self.link.forget_coordinator();
                    self.needs_full_heartbeat = true;
                    if last_response.elapsed() > self.link.options.session_timeout {
                        self.join_again().await;
                    }
                    RETRY_PAUSE
                }
                Err(error) => return error,
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// A static member leaves only temporarily, and the coordinator expects it back.
    async fn leave(mut self) -> Result<(), ClientError> {
        if self.epoch == JOINING {
            return Ok(());
        }
        let epoch = match self.link.options.instance {
            Some(_) => LEAVING_FOR_A_WHILE,
            None => LEAVING,
        };
        let connection = self.link.coordinator().await?;
        let response = connection.ask(&self.request(epoch)).await?;
        let message = response.error_message.as_deref();
        let what = || format!("leave group {:?}", self.link.options.group);
        ClientError::check_message(response.error_code, message, what)
    }
}
