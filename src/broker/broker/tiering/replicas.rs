//! Tells which brokers use this broker's bucket. Any other broker can copy a partition only from
//! its leader's disk.

use md5::{Digest, Md5};

use super::Job;
use super::error::TieringError;
use crate::broker::state::BrokerShard;
use crate::bucket::Location;
use crate::log::PartitionLog;
use crate::units::BrokerId;

/// The feature with which a broker of this bucket and prefix registers. The endpoint is no part of
/// the name, because brokers may reach one store at different addresses.
pub fn feature_of(location: &Location) -> String {
    let md5 = u128::from_be_bytes(Md5::digest(location.to_string()).into());
    format!("uringlog.remote.{md5:032x}")
}

/// Whether this broker has a bucket, and `other` is registered with the same.
pub fn shares_bucket(broker: &BrokerShard, other: BrokerId) -> bool {
    let Some(tier) = &broker.shared.tier else { return false };
    let image = broker.image();
    let Some(registration) = image.broker(other) else { return false };
    let own = feature_of(tier.bucket.location());
    registration.features.iter().any(|feature| feature.0 == own)
}

/// Fails if the partition is assigned to a broker that cannot restart from the bucket.
pub(super) fn check(job: &Job) -> Result<(), TieringError> {
    let Some(other) = first_without_bucket(job) else { return Ok(()) };
    let location = job.tier.bucket.location().clone();
    let start = job.partition.cursors().log_start;
    let local_start = job.look(PartitionLog::local_start);
    if local_start <= start {
        return Err(TieringError::ReplicaWithoutBucket { other, location });
    }
    let topic = job.name.topic.clone();
    Err(TieringError::EvictedWithoutBucket { other, location, topic, start, local_start })
}

/// Whether this broker leads, and a replica on a running broker is outside the ISR.
pub(super) fn has_follower_catching_up(job: &Job) -> bool {
    if !job.broker.is_member() || job.partition.leadership().is_none() {
        return false;
    }
    let image = job.broker.image();
    let Some(topic) = image.topic_by_id(job.name.topic_id) else { return false };
    let Some(registration) = topic.registration(job.name.partition) else { return false };
    let is_running = |id: BrokerId| image.broker(id).is_some_and(|broker| !broker.is_fenced);
    let is_catching_up = |id: &BrokerId| !registration.isr().contains(id) && is_running(*id);
    registration.replicas().iter().any(is_catching_up)
}

fn first_without_bucket(job: &Job) -> Option<BrokerId> {
    let broker = &job.broker;
    if !broker.is_member() {
        return None;
    }
    let image = broker.image();
    let topic = image.topic_by_id(job.name.topic_id)?;
    let mut replicas = topic.registration(job.name.partition)?.replicas().iter().copied();
    replicas.find(|id| *id != broker.shared.node && !shares_bucket(broker, *id))
}
