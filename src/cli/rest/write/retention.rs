//! Keeps a write from reporting success for records that the next retention check would delete.

use std::collections::{BTreeMap, BTreeSet};

use super::batches::Batch;
use super::destination::Destination;
use crate::client::{Asker, Client, NewTopic, TopicPartition};
use crate::ingest::expiry::{self, KEEP_ALL, Outlook};
use crate::internals::shell::shell_word;
use crate::logger;
use crate::rest::caller::Caller;
use crate::rest::error::RestError;
use crate::units::Timestamp;
use crate::wire::error::ErrorCode;

/// The query parameter that stores a load although retention would delete it.
pub const ALLOW_EXPIRED: &str = "allow_expired";

/// The cause of a record that is invalid because retention would delete it.
pub const CAUSE: &str = "the time is older than the topic's retention.ms, so the next retention \
                         check would delete the record; set retention.ms=-1 on the topic, or add \
                         allow_expired=true";

/// The records of a request that the next retention check may delete.
#[derive(Clone)]
pub struct Expiring {
    cutoff: Timestamp,
    /// The number of all records of the request.
    records: u64,
    /// The number of records before each partition's first batch with a current record. A partition
    /// without such records has no entry.
    by_partition: BTreeMap<i32, u64>,
}

impl Expiring {
    /// Finds the records that expire if their partitions are empty. `now` is the request's time.
    pub fn find(batches: &[Batch], destination: &Destination, now: Timestamp) -> Option<Expiring> {
        let cutoff = expiry::cutoff(destination.retention, now)?;
        if batches.iter().all(|batch| cutoff <= batch.max_timestamp) {
            return None;
        }
        let mut expiring = Expiring { cutoff, records: 0, by_partition: BTreeMap::new() };
        let mut safe_partitions = BTreeSet::new();
        for batch in batches {
            let records = u64::from(batch.records.unsigned_abs());
            expiring.records += records;
            if cutoff <= batch.max_timestamp {
                safe_partitions.insert(batch.partition);
            } else if !safe_partitions.contains(&batch.partition) {
                *expiring.by_partition.entry(batch.partition).or_default() += records;
            }
        }
        (!expiring.by_partition.is_empty()).then_some(expiring)
    }

    /// Leaves out the partitions that have a current record already.
    pub async fn confirm(
        mut self,
        client: &Client,
        destination: &Destination,
    ) -> Result<Option<Expiring>, RestError> {
        let partition_at = |index: &i32| TopicPartition::new(destination.name.as_str(), *index);
        let partitions: Vec<_> = self.by_partition.keys().map(partition_at).collect();
        for (at, found) in
            client.lookup_offsets(&partitions, self.cutoff.0, Asker::Consumer).await?
        {
            if 0 <= found?.offset {
                self.by_partition.remove(&at.partition);
            }
        }
        Ok((!self.by_partition.is_empty()).then_some(self))
    }

    pub fn outlook(&self) -> Outlook {
        Outlook { records: self.records, expiring: self.by_partition.values().sum() }
    }

    /// Whether a record is late, and its partition has expiring records.
    pub fn includes(&self, partition: i32, time: Timestamp) -> bool {
        time < self.cutoff && self.by_partition.contains_key(&partition)
    }

    /// Returns the 400 for the request. Shippers that are set up as the manual says drop the
    /// request after that status, and would repeat it for ever after any other.
    pub fn refusal(&self, caller: &Caller, destination: &Destination) -> RestError {
        RestError::bad_request(format!(
            "{}; nothing was stored; add {ALLOW_EXPIRED}=true to store them anyway, or keep them: \
             {} -b {}",
            self.outlook().describe(),
            expiry::keep_command(destination.name.as_str()),
            shell_word(&caller.shared.broker.address())
        ))
    }
}

/// Creates a missing topic so that it keeps records of any age. Returns false if the topic's
/// configs are somebody else's choice, because it is declared or has just been created.
pub async fn create_keeping(
    caller: &Caller,
    client: &Client,
    destination: &Destination,
) -> Result<bool, RestError> {
    let config = caller.shared.broker.config();
    let name = &destination.name;
    if config.declared_topic(name).is_some() {
        return Ok(false);
    }
    // A cluster's controller knows nothing of this broker's defaults for new topics.
    let defaults = config.cluster.as_ref().map(|cluster| cluster.new_topics);
    let topic = NewTopic {
        name: name.to_string(),
        partitions: defaults.and_then(|defaults| defaults.partitions).unwrap_or(-1),
        replication_factor: defaults.and_then(|defaults| defaults.replication_factor).unwrap_or(-1),
        configs: vec![(KEEP_ALL.0.to_owned(), KEEP_ALL.1.to_owned())],
    };
    let Err(error) = client.create_topic(&topic).await else {
        // A shipper shows no response to its operator.
        logger::warn!("a write over HTTP has created topic {name}: {}", expiry::KEPT);
        return Ok(true);
    };
    match error.code() {
        Some(ErrorCode::TopicAlreadyExists) => Ok(false),
        Some(ErrorCode::TopicAuthorizationFailed) => Err(destination.creation_denied()),
        _ => Err(RestError::unavailable(error.to_string())),
    }
}
