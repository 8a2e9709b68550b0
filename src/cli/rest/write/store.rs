//! Stores a request's dead letters, and then its valid records.
//!
//! A shipper repeats its request for as long as either topic is unavailable. In this order, an
//! outage of the dead-letter topic puts no duplicates among the valid records.

use std::sync::Arc;

use tokio::time::Instant;

use super::batches::Batch;
use super::intake::Batches;
use super::memory::Memory;
use super::send::{self, BROKER_WAIT_MAX, Stored};
use super::{dead_letters, resend};
use crate::client::Client;
use crate::format::names::TopicName;
use crate::rest::caller::Caller;
use crate::rest::error::RestError;
use crate::rest::gateway::Gateway;
use crate::rest::producers::Producer;

/// Writes the batches of one request.
pub struct Writer<'a> {
    pub client: Client,
    pub topic: &'a TopicName,
    /// The dead-letter topic, if the request has dead letters.
    pub dead_letter_topic: Option<TopicName>,
    pub memory: Arc<Memory>,
    /// The deadline for the next acknowledgement.
    pub deadline: Instant,
}

impl Writer<'_> {
    /// Stores all batches, and returns the offsets of the valid records. In a cluster the port
    /// writes as an idempotent producer, if a controller provides a producer id.
    pub async fn store(
        mut self,
        gateway: &Gateway,
        caller: &Caller,
        batches: Batches,
    ) -> Result<Vec<Stored>, RestError> {
        if !gateway.is_in_cluster() {
            return self.store_both(batches, None).await;
        }
        let producers = &gateway.shared.producers;
        let reaching = async {
            if let Some(topic) = &self.dead_letter_topic {
                let reaching =
                    send::reach_leaders(&self.client, topic.as_str(), &batches.dead_letters);
                reaching.await.map_err(dead_letters::mark_error)?;
            }
            send::reach_leaders(&self.client, self.topic.as_str(), &batches.valid).await?;
            // The id is requested through a second client. If the request times out, it then does
            // not delay the batches on the first client's link.
            let new_id = async {
                let client = caller.client().await.ok()?;
                client.init_producer_id().await.ok()
            };
            Ok(producers.take(new_id).await)
        };
        let mut producer = gateway.before_storing(reaching).await?;
        self.deadline = Instant::now() + BROKER_WAIT_MAX;
        let stored = self.store_both(batches, producer.as_mut()).await;
        if let Some(producer) = producer {
            let is_acknowledged = stored.is_ok();
            producers.give_back(producer, is_acknowledged);
        }
        stored
    }

    /// Stores the dead letters, if there are any, and then the valid records.
    async fn store_both(
        &mut self,
        batches: Batches,
        mut producer: Option<&mut Producer>,
    ) -> Result<Vec<Stored>, RestError> {
        let Some(topic) = &self.dead_letter_topic else {
            return self.store_in(self.topic, batches.valid, producer).await;
        };
        let stored = self.store_in(topic, batches.dead_letters, producer.as_deref_mut()).await;
        stored.map_err(dead_letters::mark_error)?;
        self.deadline = Instant::now() + BROKER_WAIT_MAX;
        match self.store_in(self.topic, batches.valid, producer).await {
            // A 4xx would promise that nothing is stored, but the dead letters are.
            Err(error) if error.status.is_client_error() => Err(send::in_doubt(&error.message)),
            stored => stored,
        }
    }

    async fn store_in(
        &self,
        topic: &TopicName,
        batches: Vec<Batch>,
        producer: Option<&mut Producer>,
    ) -> Result<Vec<Stored>, RestError> {
        let client = &self.client;
        let memory = self.memory.clone();
        match producer {
            Some(producer) => resend::store(client, topic, producer, batches, memory).await,
            None => send::store(client, topic.as_str(), batches, memory, self.deadline).await,
        }
    }
}
