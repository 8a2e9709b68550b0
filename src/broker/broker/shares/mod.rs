//! The leader's side of share groups. Everything here runs on the partition's shard.
//!
//! A `driver` task loads a share-partition, writes its changes and times its locks out. `fetch`
//! waits for records and acquires those that `read` finds, and `acknowledge` ends their deliveries.
//! `cuts` lowers a stored state that reaches beyond a cut of its log.

mod driver;

pub(crate) mod cuts;

mod batches;

mod read;

pub(crate) mod fetch;

pub(crate) mod acknowledge;

pub(crate) mod given_up;

use std::rc::Rc;
use std::sync::Arc;

use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::broker::state::share_partitions::Loaded;
use crate::coordinator::share::ShareKey;
use crate::internals::shell::{fits_argument, shell_command};
use crate::shard::Partition;
use crate::units::Timestamp;
use crate::wire::error::ErrorCode;

/// A partition that this shard leads, and the group's share-partition if it was loaded in the
/// current leader epoch. One from another epoch is unloaded.
fn find(
    broker: &BrokerShard,
    key: &ShareKey,
) -> Result<(Partition, Option<Rc<Loaded>>), ErrorCode> {
    let partition = broker.led_partition(broker.location_of(key.topic, key.partition));
    let epoch = partition.as_ref().ok().and_then(Partition::leadership);
    let mut loaded = broker.shares.get(key);
    if let Some(old) = loaded.take_if(|loaded| Some(loaded.leader_epoch) != epoch) {
        broker.shares.unload(&old);
    }
    Ok((partition?, loaded))
}

fn key_of(group: &Arc<str>, Location { topic, partition, .. }: Location) -> ShareKey {
    ShareKey { group: group.clone(), topic, partition }
}

/// The clock for acquisition locks. Locks are never stored, so they can use the uptime, which
/// nobody can set.
fn uptime(broker: &BrokerShard) -> Timestamp {
    Timestamp(broker.uptime_ms().cast_signed())
}

/// The name of a share-partition in log messages.
fn name(broker: &BrokerShard, key: &ShareKey) -> String {
    format!("share group {:?} in {}", key.group, broker.partition_name((key.topic, key.partition)))
}

/// The command that resets a share-partition of this topic to a `goal` such as `--to-earliest`.
pub fn reset_command(key: &ShareKey, topic: &str, goal: &str) -> String {
    /// A longer name gets a placeholder, because the log would cut it.
    const NAME_BYTES_MAX: usize = 300;
    let group = if fits_argument(&key.group, NAME_BYTES_MAX) { &key.group } else { "GROUP" };
    let options = format!(" --topic={topic}:{} {goal} --execute --share", key.partition);
    shell_command("group reset", group, &options)
}

/// The advice to reset a share-partition, which ends a line of the log.
fn reset_advice(broker: &BrokerShard, key: &ShareKey, goal: &str) -> String {
    let image = broker.image();
    let topic = image.topic_by_id(key.topic).map_or("TOPIC", |topic| topic.name.as_str());
    format!("stop its members and run: {}", reset_command(key, topic, goal))
}
