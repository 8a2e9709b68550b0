//! Looks up the topic of a write, with the caller's right and the topic's limits, or creates it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use bytes::Bytes;

use crate::broker::state::write_rules::{TopicRules, WriteRules};
use crate::client::{Acks, Client, ClientError, Target, partition_of_key};
use crate::config::LoadRetention;
use crate::format::batch::Codec;
use crate::format::names::{CLUSTER_METADATA, TopicName};
use crate::internals::shell::{shell_command, shell_word};
use crate::log::LogConfig;
use crate::rest::caller::Caller;
use crate::rest::error::RestError;
use crate::units::usize_of;
use crate::wire::error::ErrorCode;

/// The size of a Produce request without its batch, with the longest topic name.
const REQUEST_OVERHEAD_BYTES: usize = 512;

/// The time to wait for a new topic in a cluster, where the controller creates it after the
/// Metadata response.
const CREATION_WAIT: Duration = Duration::from_secs(3);
const CREATION_PAUSE: Duration = Duration::from_millis(5);

/// Request counters for round-robin partitioning, indexed by a hash of the topic name. With a
/// single counter, a client that alternates between two topics would reach only every other
/// partition.
static REQUESTS: [AtomicUsize; 1024] = [const { AtomicUsize::new(0) }; 1024];

/// A topic that the caller may write to.
pub struct Destination {
    pub name: TopicName,
    /// Whether the topic has yet to be created. The other fields then have the broker's defaults.
    pub is_new: bool,
    pub partitions: usize,
    /// The partition for the request's records without a key, which stay together and in order.
    pub keyless_partition: i32,
    pub config: LogConfig,
    pub retention: LoadRetention,
    pub batch_bytes_max: usize,
    /// The setting that `batch_bytes_max` comes from.
    limited_by: &'static str,
    /// The value of the topic's request counter for this request.
    request_number: usize,
}

impl Destination {
    /// Looks up the topic without creating it.
    pub async fn find(caller: &Caller, name: &TopicName) -> Result<Destination, RestError> {
        if name.is_internal() || name.as_str() == CLUSTER_METADATA {
            let message = format!("topic {name} is internal: only the broker writes to it");
            return Err(RestError::bad_request(message));
        }
        let counter = &REQUESTS[partition_of_key(name.as_str().as_bytes(), REQUESTS.len())];
        let request_number = counter.fetch_add(1, Ordering::Relaxed);
        Destination::look_up(caller, name, request_number).await
    }

    /// Looks up a new topic until it exists, because the shards learn of it at different times.
    /// Returns whether its settings differ from those for which the batches were built.
    pub async fn await_creation(&mut self, caller: &Caller) -> Result<bool, RestError> {
        loop {
            let current = Destination::look_up(caller, &self.name, self.request_number).await?;
            if !current.is_new {
                let differs =
                    self.partitions != current.partitions || self.config != current.config;
                *self = current;
                return Ok(differs);
            }
            tokio::time::sleep(CREATION_PAUSE).await;
        }
    }

    async fn look_up(
        caller: &Caller,
        name: &TopicName,
        request_number: usize,
    ) -> Result<Self, RestError> {
        let rules = caller.write_rules(name).await;
        let (TopicRules { partitions, config }, is_new) = match rules {
            WriteRules::Exists(rules) => (rules, false),
            WriteRules::Creatable(rules) => (rules, true),
            WriteRules::Unavailable => {
                return Err(RestError::unavailable("the server is starting or stopping"));
            }
            WriteRules::Denied => return Err(denied(caller, name).await),
            WriteRules::Missing => return Err(missing(caller, name)),
            WriteRules::Collides(other) => {
                return Err(RestError::bad_request(format!(
                    "topic {name} cannot be created, because its name collides with {other}"
                )));
            }
        };
        // The smallest of three settings limits the size of a batch.
        let request_bytes_max = usize_of(caller.shared.broker.config().request_bytes_max.0);
        let limits = [
            (usize_of(config.batch_bytes_max.0), "max.message.bytes"),
            (usize_of(config.segment_bytes.0), "segment.bytes"),
            (request_bytes_max.saturating_sub(REQUEST_OVERHEAD_BYTES), "socket.request.max.bytes"),
        ];
        let (batch_bytes_max, limited_by) = limits.into_iter().min().expect("there are three");
        let partitions = usize_of(u64::from(partitions));
        Ok(Destination {
            name: name.clone(),
            is_new,
            partitions,
            keyless_partition: i32::try_from(request_number % partitions)
                .expect("partitions have 31 bits"),
            retention: LoadRetention::of(caller.shared.broker.config(), name, &config),
            config,
            batch_bytes_max,
            limited_by,
            request_number,
        })
    }

    /// Asks for the topic's metadata as a producer does, which creates a new topic. Returns the
    /// cluster's id.
    pub async fn open(&self, client: &Client, is_in_cluster: bool) -> Result<String, RestError> {
        let name = &self.name;
        let began = Instant::now();
        let may_still_appear = || is_in_cluster && began.elapsed() < CREATION_WAIT;
        loop {
            let cluster = client.metadata(Some(&[name.as_str()])).await?;
            let code = cluster.topics.first().map_or(0, |topic| topic.error_code);
            match ErrorCode::from_wire(code) {
                Some(ErrorCode::TopicAuthorizationFailed) if self.is_new => {
                    return Err(self.creation_denied());
                }
                Some(ErrorCode::UnknownTopicOrPartition) if self.is_new && !may_still_appear() => {
                    return Err(RestError::unavailable(format!(
                        "topic {name} could not be created; the server's log has the cause"
                    )));
                }
                // A topic that has just been created is not shown by all shards at once.
                Some(ErrorCode::UnknownTopicOrPartition) => {
                    tokio::time::sleep(client.options().retry_pause).await;
                }
                _ => {
                    ClientError::check(code, || format!("looking for topic {name}"))?;
                    return Ok(cluster.id.unwrap_or_default());
                }
            }
        }
    }

    /// The size of a batch that is certain to stay within `limit` once it is compressed.
    pub fn before_compression(&self, limit: usize) -> usize {
        // Compression enlarges random bytes, by a sixth at worst.
        let margin = if self.codec() == Codec::None { 0 } else { limit / 6 + 64 };
        limit.saturating_sub(margin)
    }

    /// The codec that the topic's `compression.type` demands.
    pub fn codec(&self) -> Codec {
        self.config.compression.unwrap_or(Codec::None)
    }

    /// Returns the 403 for a missing topic that the caller may not create.
    pub fn creation_denied(&self) -> RestError {
        let name = &self.name;
        RestError::forbidden(format!("there is no topic {name}, and this user may not create it"))
    }

    /// Fails with 404 and Confluent's code for an unknown partition if the topic lacks `partition`.
    pub fn check_partition(&self, partition: i32) -> Result<(), RestError> {
        if usize::try_from(partition).is_ok_and(|index| index < self.partitions) {
            return Ok(());
        }
        let name = &self.name;
        let last = self.partitions - 1;
        let message =
            format!("topic {name} has no partition {partition}; its partitions are 0 to {last}");
        Err(RestError::new(StatusCode::NOT_FOUND, 40402, message))
    }

    /// Returns the 413 for a record that is too large for the topic.
    pub fn record_too_large(&self) -> RestError {
        RestError::too_large(format!(
            "the record is too large: with the header of a batch it exceeds the {} bytes of {}",
            self.batch_bytes_max, self.limited_by
        ))
    }
}

fn missing(caller: &Caller, name: &TopicName) -> RestError {
    let options = format!(" -b {}", shell_word(&caller.shared.broker.address()));
    let message = format!(
        "there is no topic {name}, and auto.create.topics.enable is off; create it: {}",
        shell_command("topic create", name.as_str(), &options)
    );
    RestError::new(StatusCode::NOT_FOUND, 40401, message)
}

/// Returns the 403 for a caller who may not write. An empty Produce request first makes the broker
/// log and count the denial, as it does for a Kafka client.
async fn denied(caller: &Caller, name: &TopicName) -> RestError {
    if let Ok(client) = caller.client().await {
        let to = Target { topic: name.as_str(), partition: 0, acks: Acks::All };
        let _ = client.try_produce(to, Bytes::new()).await;
    }
    let principal = &caller.login.principal;
    RestError::forbidden(format!("{principal} lacks the right Write on topic {name}"))
}
