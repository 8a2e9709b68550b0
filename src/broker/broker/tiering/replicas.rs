//! Tells which brokers use this broker's bucket. Any other broker can copy a partition only from
//! its leader's disk.

use md5::{Digest, Md5};

use super::Job;
use crate::broker::state::BrokerShard;
use crate::bucket::Location;
use crate::units::BrokerId;

/// The feature with which a broker of this bucket and prefix registers. The endpoint is no part of
/// the name, because brokers may reach one store at different addresses.
pub fn feature_of(location: &Location) -> String {
    let md5 = u128::from_be_bytes(Md5::digest(location.to_string()).into());
    format!("uringlog.remote.{md5:032x}")
}

/// Whether this broker has a bucket, and `other` is registered with the same.
pub fn shares_bucket(broker: &BrokerShard, other: BrokerId) -> bool {
    broker.shared.tier.as_ref().is_some_and(|tier| {
        let own = feature_of(tier.bucket.location());
        broker.image().broker(other).is_some_and(|it| it.features.iter().any(|it| it.0 == own))
    })
}

/// Fails if the partition is assigned to a broker that cannot restart from the bucket.
pub(super) fn check(job: &Job) -> Result<(), String> {
    let Some(other) = first_without_bucket(job) else { return Ok(()) };
    let (location, topic) = (job.tier.bucket.location(), &job.name.topic);
    let cause =
        format!("broker {other} has a replica, and is no uringlog with --remote {location}");
    let (start, local_start) = job.look(|log| (log.cursors().log_start, log.local_start()));
    Err(match start < local_start {
        false => format!("{cause}; start it with that option, or move the replica away"),
        true => format!(
            "{cause}. The offsets {start} to before {local_start} have left this disk, so that \
             replica cannot join the ISR if it lacks them; start it with that option, move it \
             away, or stop this broker and run `uringlog remote download DIR --topic {topic}`"
        ),
    })
}

/// Whether this broker leads, and a replica on a running broker is outside the ISR.
pub(super) fn has_follower_catching_up(job: &Job) -> bool {
    let image = job.broker.image();
    let topic = image.topic_by_id(job.name.topic_id).filter(|_| job.broker.is_member());
    let is_running = |id: &BrokerId| image.broker(*id).is_some_and(|it| !it.is_fenced);
    job.partition.leadership().is_some()
        && topic.and_then(|it| it.registration(job.name.partition)).is_some_and(|it| {
            it.replicas().iter().any(|id| !it.isr().contains(id) && is_running(id))
        })
}

fn first_without_bucket(job: &Job) -> Option<BrokerId> {
    let (broker, image) = (&job.broker, job.broker.image());
    let topic = image.topic_by_id(job.name.topic_id).filter(|_| broker.is_member())?;
    let mut replicas = topic.registration(job.name.partition)?.replicas().iter().copied();
    replicas.find(|it| *it != broker.shared.node && !shares_bucket(broker, *it))
}
